//! The upgrade gate.
//!
//! Members of older releases store and relay records that they cannot read, but ignore them. Features that depend on such
//! records stay disabled until a barrier, which only current members can answer, has reached every member.
//!
//! After that barrier, `upgrade finish` writes the record `level`. Each feature names the level that it needs, so a new
//! release disables nothing during its own upgrade. A placement has its own record, and its holders copy the level of
//! the root to it.

use polyarch_crdt::seeded_bug;

use crate::api::event::Event;
use crate::api::{Refusal, Written};
use crate::cluster::catalog::{Catalog, SystemRecord};
use crate::cluster::level::{Feature, Level};
use crate::cluster::schema::level_key;
use crate::replica::{Now, Replica};
use crate::replication::LinkId;
use crate::replication::peer::PeerVersion;
use crate::storage::Storage;

/// Rejects `feature` until the cluster has its level.
pub(in crate::replica) fn check_feature(catalog: &Catalog, feature: Feature) -> Result<(), Refusal> {
    if catalog.schema().supports(feature) || seeded_bug("gate-open") {
        return Ok(());
    }
    Err(Refusal::UpgradeNotFinished { feature: feature.name().to_owned() })
}

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn check_feature(&self, feature: Feature) -> Result<(), Refusal> {
        check_feature(&self.catalog, feature)
    }

    pub(in crate::replica) fn raise_level(&mut self, level: Level, now: Now) -> Result<Written, Refusal> {
        self.admission().check_administrable()?;
        if self.catalog.schema().level() >= level {
            return Ok(self.nothing_written());
        }
        self.write_system_at(level_key(), &SystemRecord::Level(level.number()), now)
    }

    pub(super) fn follow_level(&mut self, before: &Catalog, after: &Catalog) {
        if after.schema().level() <= before.schema().level() {
            return;
        }
        if after.schema().is_upgrade_finished() {
            self.event(Event::UpgradeFinished);
        }
        for link in self.peers.links() {
            if let Some(session) = self.peers.session(link) {
                self.reject_outdated(link, session.server_id, session.version);
            }
        }
    }

    /// Closes a link to a member whose release is older than the cluster's level. Returns whether it did.
    pub(in crate::replica) fn reject_outdated(&mut self, link: LinkId, server_id: u32, version: PeerVersion) -> bool {
        let level = self.catalog.schema().level();
        let is_outdated = version < oldest_version(level);
        if is_outdated {
            let release = oldest_release(level);
            let reason =
                format!("the cluster's upgrade is finished, so every member must run polyarch {release} or later");
            let event = self.peers.rejections.add(server_id, &reason, self.ticks.handled_ms());
            self.event(event);
            self.close(link, &reason);
        }
        is_outdated
    }
}

/// The oldest peer protocol that a member may speak.
fn oldest_version(level: Level) -> PeerVersion {
    match level.number() {
        ..3 => PeerVersion::V1,
        3 => PeerVersion::V3,
        4 => PeerVersion::V4,
        5 => PeerVersion::V5,
        6 => PeerVersion::V6,
        7 => PeerVersion::V7,
        8 => PeerVersion::V8,
        9.. => PeerVersion::V9,
    }
}

/// The oldest release that a member may run once an upgrade was finished.
fn oldest_release(level: Level) -> &'static str {
    match level.number() {
        ..4 => "0.3",
        4 => "0.4",
        5 => "0.5",
        6 => "0.6",
        7 => "0.7",
        8 => "0.8",
        9.. => "0.9",
    }
}
