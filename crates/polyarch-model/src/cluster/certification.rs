//! The part of the catalog that concerns certified keyspaces: their Raft group, its leader and its voters.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{Dot, Sibling, seeded_bug};
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::SystemRecord;
use crate::model::keyspace::KeyspaceId;

/// The server id in the GTIDs of certified write sets. Each leadership has its own epoch of this server.
pub const CERTIFIED_SERVER_ID: u32 = 0;
/// The most voters in a group.
pub const VOTERS_MAX: usize = 9;

/// One configuration of the Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterSet {
    /// The term and index of its Raft log entry. A later configuration has a greater version.
    pub version: Option<(u64, u64)>,
    /// The voters. Until a change is complete, those of the old configuration.
    pub voters: BTreeSet<u32>,
    /// The other members that receive the Raft log, because they are becoming voters.
    pub learners: BTreeSet<u32>,
}

impl VoterSet {
    /// The voters and the learners.
    pub fn nodes(&self) -> BTreeSet<u32> {
        &self.voters | &self.learners
    }

    /// Whether both have the same single node, so that there is only one Raft log.
    pub fn shares_sole_node(&self, other: &Self) -> bool {
        self.nodes().len() == 1 && self.nodes() == other.nodes()
    }
}

/// The record that a leader writes before its first transaction, and whenever the voters change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The group that it leads.
    pub group: Dot,
    /// The leader.
    pub server_id: u32,
    /// Its Raft term.
    pub term: u64,
    /// The committed configuration.
    pub voters: VoterSet,
}

/// The Raft group and the certified keyspaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Certification {
    pub(super) group: Option<Dot>,
    leader: Option<(Dot, Leader)>,
    /// The newest voters, if concurrent leaderships of the group have written records.
    diverged: Option<BTreeSet<u32>>,
    pub(super) keyspaces: BTreeSet<KeyspaceId>,
    /// The names that only a certified Redis database may have.
    pub(super) reserved: BTreeSet<String>,
    /// The active-active databases that still have such a name, and their unfinished copies.
    pub(super) converting: BTreeSet<KeyspaceId>,
}

impl Certification {
    /// The group in force, named by the write set that started it.
    pub fn group(&self) -> Option<Dot> {
        self.group
    }

    /// The last known leader of that group.
    pub fn leader(&self) -> Option<&Leader> {
        self.leader.as_ref().map(|(_, leader)| leader)
    }

    /// The write set of [`Certification::leader`].
    pub fn leader_dot(&self) -> Option<Dot> {
        self.leader.as_ref().map(|(dot, _)| *dot)
    }

    /// The last voters of a group that has two histories, and therefore certifies nothing more.
    ///
    /// A leader's record supersedes only those of its own Raft history. The records of two histories remain siblings until
    /// a new group starts, so every member that has both finds this, also after a restart or a snapshot.
    pub fn diverged_voters(&self) -> Option<&BTreeSet<u32>> {
        self.diverged.as_ref()
    }

    /// The certified keyspaces.
    pub fn keyspaces(&self) -> &BTreeSet<KeyspaceId> {
        &self.keyspaces
    }

    /// Whether a keyspace is certified.
    #[inline]
    pub fn certifies(&self, keyspace: KeyspaceId) -> bool {
        self.keyspaces.contains(&keyspace)
    }

    /// Whether a keyspace is a certified Redis database.
    #[inline]
    pub fn certifies_database(&self, keyspace: KeyspaceId) -> bool {
        keyspace.is_redis() && self.certifies(keyspace)
    }

    /// The certified Redis databases.
    pub fn databases(&self) -> impl Iterator<Item = KeyspaceId> {
        self.keyspaces.iter().copied().filter(|keyspace| keyspace.is_redis())
    }

    /// Whether only a certified Redis database may have this name. That begins with its conversion, and outlasts a drop.
    #[inline]
    pub fn is_reserved(&self, name: &str) -> bool {
        self.reserved.contains(name)
    }

    /// Whether a keyspace is being replaced with a certified copy, or is that copy.
    #[inline]
    pub fn is_converting(&self, keyspace: KeyspaceId) -> bool {
        self.converting.contains(&keyspace)
    }

    /// Whether a Redis database is certified or being converted.
    pub fn has_databases(&self) -> bool {
        !self.reserved.is_empty() || self.databases().next().is_some()
    }

    /// The record of an earlier group can return as a sibling. `certifier` sorts before `leader`.
    pub(super) fn read_leader(&mut self, siblings: &[Sibling]) {
        let leaders = siblings.iter().filter_map(|sibling| match SystemRecord::decode(&sibling.value) {
            Ok(SystemRecord::Leader(leader)) if Some(leader.group) == self.group => Some((sibling, leader)),
            _ => None,
        });
        let latest = leaders.clone().max_by_key(|(sibling, _)| (sibling.hlc, sibling.dot));
        self.leader = latest.map(|(sibling, leader)| (sibling.dot, leader));
        let Some((dot, latest)) = &self.leader else { return };
        let is_foreign = |(sibling, leader): (&Sibling, Leader)| {
            sibling.dot.origin != dot.origin && !leader.voters.shares_sole_node(&latest.voters)
        };
        if leaders.clone().any(is_foreign) && !seeded_bug("divergence-ignored") {
            let newest = leaders.map(|(_, leader)| leader.voters).max_by_key(|voters| voters.version);
            self.diverged = newest.map(|voters| voters.voters);
        }
    }
}

/// The key of the record that starts a group.
pub fn certifier_key() -> Bytes {
    Bytes::from_static(b"certifier")
}

/// The key of the leader's record.
pub fn leader_key() -> Bytes {
    Bytes::from_static(b"leader")
}

/// Follows the name of a database in the name of its unfinished copy.
pub const COPY_SUFFIX: &str = ".certifying";

/// The key of the record that reserves a name for a certified Redis database.
pub fn reservation_key(name: &str) -> Bytes {
    format!("certified-database/{name}").into()
}
