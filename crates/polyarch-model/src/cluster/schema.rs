//! The part of the catalog that concerns the whole cluster's features and the life cycle of keyspaces.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::Dot;
use serde::{Deserialize, Serialize};

use crate::cluster::level::Level;
use crate::cluster::revocation::Revocation;
use crate::model::keyspace::KeyspaceId;
use crate::model::write_set::Change;

/// A pause of client writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quiesce {
    /// The keyspace, or `None` for all.
    pub keyspace: Option<KeyspaceId>,
    /// Each member resumes writes when its own clock passes this time, in Unix milliseconds.
    pub until_ms: u64,
}

/// The feature level, dropped and expiring keyspaces, quiesces and revocations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schema {
    pub(super) level: Level,
    /// With the name that each had.
    pub(super) dropped: BTreeMap<KeyspaceId, String>,
    /// The write sets that created or redefined a keyspace concurrently with its drop, with the name that each gave it.
    pub(super) dropped_creations: BTreeMap<Dot, String>,
    /// The write sets that created a keyspace concurrently with its renaming, with the name that each gave it.
    pub(super) renamed_creations: BTreeMap<Dot, (KeyspaceId, String)>,
    pub(super) expiring: BTreeSet<KeyspaceId>,
    pub(super) marked: BTreeSet<KeyspaceId>,
    pub(super) absent: BTreeMap<u32, Dot>,
    pub(super) quiesces: BTreeMap<Dot, Quiesce>,
    pub(super) revoked: BTreeMap<[u8; 32], Revocation>,
    pub(super) blocked: BTreeSet<String>,
}

impl Schema {
    /// The cluster's upgrade level.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Whether the cluster has the level of this release.
    pub fn is_upgrade_finished(&self) -> bool {
        self.level >= Level::NEWEST
    }

    /// The name that a dropped keyspace had, or `None` if the keyspace was not dropped.
    pub fn dropped_name(&self, keyspace: KeyspaceId) -> Option<&str> {
        self.dropped.get(&keyspace).map(String::as_str)
    }

    /// All keyspaces that were ever dropped.
    pub fn dropped(&self) -> impl ExactSizeIterator<Item = KeyspaceId> {
        self.dropped.keys().copied()
    }

    /// The write sets that created or redefined a keyspace concurrently with its drop.
    pub fn dropped_creations(&self) -> &BTreeMap<Dot, String> {
        &self.dropped_creations
    }

    /// The write sets that created a keyspace concurrently with its renaming.
    pub fn renamed_creations(&self) -> &BTreeMap<Dot, (KeyspaceId, String)> {
        &self.renamed_creations
    }

    /// The keyspaces in which a key was ever given a deadline, a mark or a position, and all `redis` keyspaces.
    pub fn expiring(&self) -> &BTreeSet<KeyspaceId> {
        &self.expiring
    }

    /// The keyspaces in which a delete has ever left a marker.
    pub fn marked(&self) -> &BTreeSet<KeyspaceId> {
        &self.marked
    }

    /// The keyspaces that the sweeper scans, in order.
    pub fn swept(&self) -> impl Iterator<Item = KeyspaceId> {
        self.expiring.union(&self.marked).copied()
    }

    /// The members whose long absence the sweeper has recorded, each with the write set of that record.
    pub fn absent(&self) -> &BTreeMap<u32, Dot> {
        &self.absent
    }

    /// Whether a `redis` keyspace exists.
    pub fn has_redis_keyspaces(&self) -> bool {
        self.expiring.iter().any(|keyspace| keyspace.is_redis())
    }

    /// The logins whose JWTs are rejected.
    pub fn blocked(&self) -> &BTreeSet<String> {
        &self.blocked
    }

    /// The revoked keys, by their hashes.
    pub fn revoked(&self) -> &BTreeMap<[u8; 32], Revocation> {
        &self.revoked
    }

    /// The quiesces that were not released, by their GTIDs. Some may be past their time limit.
    pub fn quiesces(&self) -> &BTreeMap<Dot, Quiesce> {
        &self.quiesces
    }

    /// Until when writes to a keyspace are rejected, if they are at `now_ms`. With `None`, writes to all keyspaces.
    pub fn quiesced_until(&self, keyspace: Option<KeyspaceId>, now_ms: u64) -> Option<u64> {
        let covering = self.quiesces.values().filter(|held| held.keyspace.is_none() || held.keyspace == keyspace);
        covering.map(|held| held.until_ms).filter(|until_ms| *until_ms > now_ms).max()
    }
}

/// The key of the feature level.
pub fn level_key() -> Bytes {
    Bytes::from_static(b"level")
}

/// The key of the record of a keyspace's drop, which is never deleted.
pub fn dropped_key(id: KeyspaceId) -> Bytes {
    format!("dropped/{id}").into()
}

/// The key of the record that makes the sweeper scan a keyspace for expired values.
pub fn expiring_key(id: KeyspaceId) -> Bytes {
    format!("expiring/{id}").into()
}

/// The key of the record that makes the sweeper scan a keyspace for markers.
pub fn marked_key(id: KeyspaceId) -> Bytes {
    format!("marked/{id}").into()
}

/// The key of the record of a member's long absence.
pub fn absent_key(server_id: u32) -> Bytes {
    format!("absent/{server_id:010}").into()
}

/// The key of a quiesce.
pub fn quiesce_key(gtid: Dot) -> Bytes {
    format!("quiesce/{gtid}").into()
}

/// The keyspace that a change drops, if any.
pub fn dropped_keyspace(change: &Change) -> Option<KeyspaceId> {
    keyspace_after(b"dropped/", change)
}

/// The keyspace that a change defines for the first time, if any.
pub fn created_keyspace(change: &Change) -> Option<KeyspaceId> {
    keyspace_after(b"keyspace/", change).filter(|_| change.supersedes.is_empty())
}

fn keyspace_after(prefix: &[u8], change: &Change) -> Option<KeyspaceId> {
    if change.keyspace != KeyspaceId::SYSTEM || change.effect.value().is_none() {
        return None;
    }
    str::from_utf8(change.key.strip_prefix(prefix)?).ok()?.parse().ok()
}
