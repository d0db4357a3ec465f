//! The cluster's level, and members whose release is too old.
//!
//! After a barrier has reached every member, `upgrade finish` writes the record `level`. A placement has its own record,
//! and its holders copy the level of the root to it.

use crate::api::event::Event;
use crate::api::{Refusal, Written};
use crate::cluster::catalog::{Catalog, SystemRecord};
use crate::cluster::level::Level;
use crate::cluster::schema::level_key;
use crate::replica::{Now, Output, Replica};
use crate::replication::LinkId;
use crate::replication::peer::OUTDATED_PEER;
use crate::storage::Storage;

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn raise_level(&mut self, level: Level, now: Now) -> Result<Written, Refusal> {
        self.admission().check_administrable()?;
        if self.catalog.schema().level() >= level {
            return Ok(self.nothing_written());
        }
        self.write_system_at(level_key(), &SystemRecord::Level(level.number()), now)
    }

    pub(super) fn follow_level(&mut self, before: &Catalog, after: &Catalog) {
        if after.schema().is_upgrade_finished() && !before.schema().is_upgrade_finished() {
            self.event(Event::UpgradeFinished);
        }
    }

    /// Closes the new link of a member whose release is too old. Both ends report the member and the reason.
    pub(in crate::replica) fn reject_outdated(&mut self, link: LinkId, server_id: u32, now: Now) {
        let event = self.peers.rejections.add(server_id, OUTDATED_PEER, now.mono_ms);
        self.event(event);
        self.output(Output::CloseLink(link, OUTDATED_PEER.to_owned()));
    }
}
