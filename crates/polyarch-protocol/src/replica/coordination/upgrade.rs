//! The cluster's level, and members whose release is too old.
//!
//! The node decides when an upgrade is finished, and the replica then writes the record `level`. A placement has its own
//! record, and its holders copy the level of the root to it.

use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Written};
use polyarch_model::cluster::catalog::{Catalog, SystemRecord};
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::schema::level_key;
use polyarch_model::storage::Storage;

use crate::replica::{Now, Output, Replica};
use crate::replication::LinkId;
use crate::replication::peer::{OUTDATED_PEER, PeerVersion, UPGRADE_FINISHED};

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn raise_level(&mut self, level: Level, now: Now) -> Result<Written, Refusal> {
        self.admission().check_administrable()?;
        if self.catalog.schema().level() >= level {
            return Ok(self.nothing_written());
        }
        self.write_system_at(level_key(), &SystemRecord::Level(level.number()), now)
    }

    /// Any node confirms an upgrade that is finished, also one that cannot write.
    pub(super) fn finish_upgrade(&mut self, now: Now) -> Result<Written, Refusal> {
        if self.catalog.schema().is_upgrade_finished() {
            return Ok(self.nothing_written());
        }
        self.raise_level(Level::NEWEST, now)
    }

    pub(super) fn follow_level(&mut self, before: &Catalog, after: &Catalog) {
        if before.schema().is_upgrade_finished() || !after.schema().is_upgrade_finished() {
            return;
        }
        self.event(Event::UpgradeFinished);
        for link in self.peers.links() {
            let outdated = self.peers.session(link).filter(|session| session.version < PeerVersion::NEWEST);
            if let Some(server_id) = outdated.map(|session| session.server_id) {
                self.report_outdated(server_id, UPGRADE_FINISHED);
                self.close(link, UPGRADE_FINISHED);
            }
        }
        // A restricted site writes nothing in the root, but would misread it.
        for (link, server_id) in self.followers.outdated() {
            self.report_outdated(server_id, UPGRADE_FINISHED);
            self.close_follower(link, UPGRADE_FINISHED);
        }
    }

    /// Closes the new link of a member or a site whose release is too old, and returns whether it did. Both ends report
    /// the reason.
    pub(in crate::replica) fn reject_outdated(&mut self, link: LinkId, server_id: u32, version: PeerVersion) -> bool {
        let reason = match version {
            PeerVersion::NEWEST => return false,
            _ if self.catalog.schema().is_upgrade_finished() => UPGRADE_FINISHED,
            PeerVersion::Outdated => OUTDATED_PEER,
            _ => return false,
        };
        self.report_outdated(server_id, reason);
        self.output(Output::CloseLink(link, reason.to_owned()));
        true
    }

    fn report_outdated(&mut self, server_id: u32, reason: &str) {
        let event = self.peers.rejections.add(server_id, reason, self.ticks.handled_ms());
        self.event(event);
    }
}
