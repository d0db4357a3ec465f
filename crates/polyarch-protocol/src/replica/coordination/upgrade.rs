//! The upgrade gate.
//!
//! Members of older releases store and relay system records that they cannot read, but ignore them. Features that depend
//! on such records stay disabled until a barrier, which only current members can answer, has reached every member.

use polyarch_crdt::seeded_bug;

use crate::api::event::Event;
use crate::api::{Refusal, Written};
use crate::cluster::catalog::{Catalog, SystemRecord};
use crate::cluster::schema::{LEVEL, level_key};
use crate::replica::{Now, Replica};
use crate::replication::LinkId;
use crate::replication::peer::PeerVersion;
use crate::storage::Storage;

impl<S: Storage> Replica<S> {
    /// Rejects `feature` until the upgrade is finished.
    pub(in crate::replica) fn check_upgraded(&self, feature: &str) -> Result<(), Refusal> {
        match self.catalog.schema().is_upgraded() || seeded_bug("gate-open") {
            true => Ok(()),
            false => Err(Refusal::UpgradeNotFinished { feature: feature.to_owned() }),
        }
    }

    pub(super) fn raise_level(&mut self, now: Now) -> Result<Written, Refusal> {
        self.check_administrable()?;
        match self.catalog.schema().is_upgraded() {
            true => Ok(self.nothing_written()),
            false => self.write_system_at(level_key(), &SystemRecord::Level(LEVEL), now),
        }
    }

    pub(super) fn follow_level(&mut self, before: &Catalog, after: &Catalog) {
        if after.schema().is_upgraded() && !before.schema().is_upgraded() {
            self.event(Event::UpgradeFinished);
            for link in self.peers.links() {
                let outdated = self.peers.session(link).map(|session| (session.server_id, session.version));
                outdated
                    .into_iter()
                    .for_each(|(server_id, version)| _ = self.reject_outdated(link, server_id, version));
            }
        }
    }

    /// Closes a link to a member of an older release if the upgrade is finished. Returns whether it did.
    pub(in crate::replica) fn reject_outdated(&mut self, link: LinkId, server_id: u32, version: PeerVersion) -> bool {
        let is_outdated = version < PeerVersion::V3 && self.catalog.schema().is_upgraded();
        if is_outdated {
            let reason = "the cluster's upgrade is finished, so every member must run polyarch 0.3 or later";
            self.event(Event::Refused { server_id, reason: reason.to_owned() });
            self.close(link, reason);
        }
        is_outdated
    }
}
