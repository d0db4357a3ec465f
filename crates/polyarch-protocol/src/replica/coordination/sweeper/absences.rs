//! What each member has confirmed, and the keys that an absent member can have.
//!
//! A member that is away can renew a value, or write a key that has been deleted since. So it holds back whatever it has not
//! confirmed. That would fill the disks, so after the grace period it holds back only the keys that it can have:
//!
//! 1. The sweeper writes the system record `absent/SERVER`. Any member that has both this record and a link with the server
//!    deletes it.
//! 2. After a barrier, the sweeper has every key that a member without the record can have sent to the server.
//! 3. It lists the keys of a keyspace before it next sweeps there. The list holds as long as that record does.
//! 4. It lists them again when a member that had missed that barrier responds, because that member can have sent more.
//!
//! The period is measured by the monotonic clock, because no wall clock and no stored data show how long a member has been
//! away: the data can be an old backup. A new sweeper finds the record, and lists the keys again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Dot, append_encoded};
use polyarch_model::cluster::schema::Schema;
use polyarch_model::model::keyspace::KeyspaceId;
use xxhash_rust::xxh3::xxh3_64;

use crate::horizon::{Holds, Horizon, KeyList};
use crate::replica::Now;

/// What this process knows of each member.
#[derive(Debug, Default)]
pub(super) struct Absences {
    members: BTreeMap<u32, Member>,
    /// The result of the last barrier.
    latest: Horizon,
}

#[derive(Debug, Default)]
struct Member {
    /// The result of the last barrier to which it has responded.
    horizon: Horizon,
    /// Since when it has been unreachable, in [`Now::mono_ms`].
    absent_since_ms: Option<u64>,
    /// Each with the record of the absence for which it was made.
    lists: BTreeMap<KeyspaceId, (Dot, KeyList)>,
}

impl Absences {
    /// Notes which members are unreachable, and discards the lists of the absences that have ended.
    pub(super) fn note_unreachable(&mut self, unreachable: &BTreeSet<u32>, schema: &Schema, now: Now) {
        for server_id in unreachable {
            self.members.entry(*server_id).or_default().absent_since_ms.get_or_insert(now.mono_ms);
        }
        for (server_id, member) in &mut self.members {
            member.absent_since_ms.take_if(|_| !unreachable.contains(server_id));
            let record = schema.absent().get(server_id);
            member.lists.retain(|keyspace, (dot, _)| record == Some(dot) && schema.dropped_name(*keyspace).is_none());
        }
    }

    /// Begins the absence of a member again, because it has had a link.
    pub(super) fn note_return(&mut self, server_id: u32) {
        self.members.entry(server_id).or_default().absent_since_ms = None;
    }

    /// The members that have been unreachable for the grace period, and have no record of that.
    pub(super) fn unrecorded(&self, schema: &Schema, grace_ms: u64, now: Now) -> Vec<u32> {
        let is_over =
            |member: &Member| member.absent_since_ms.is_some_and(|since_ms| now.mono_ms - since_ms >= grace_ms);
        let over = self.members.iter().filter(|(_, member)| is_over(member)).map(|(server_id, _)| *server_id);
        over.filter(|server_id| !schema.absent().contains_key(server_id)).collect()
    }

    /// Takes the result of a barrier. `expired_by_ms` is the earliest clock of the members that have responded.
    pub(super) fn note_barrier(
        &mut self,
        responded: impl Iterator<Item = u32>,
        reached: AppliedSet,
        expired_by_ms: u64,
    ) {
        // The clocks were ahead, so their earlier times prove nothing.
        for member in self.members.values_mut().filter(|member| member.horizon.expired_by_ms > expired_by_ms) {
            member.horizon.expired_by_ms = 0;
        }
        self.latest = Horizon { expired_by_ms, barrier: self.latest.barrier + 1, reached: Arc::new(reached) };
        for server_id in responded {
            let horizon = &mut self.members.entry(server_id).or_default().horizon;
            let earlier = std::mem::replace(horizon, self.latest.clone());
            for member in self.members.values_mut() {
                member.lists.retain(|_, (record, _)| earlier.reached.includes(*record));
            }
        }
    }

    /// The recorded absences of some members that have no list for a keyspace.
    pub(super) fn unlisted(&self, members: &BTreeSet<u32>, keyspace: KeyspaceId, schema: &Schema) -> Vec<(u32, Dot)> {
        let recorded = schema.absent().iter().filter(|(server_id, _)| members.contains(server_id));
        let unlisted = recorded.filter(|(server_id, _)| self.list(**server_id, keyspace, schema).is_none());
        unlisted.map(|(server_id, record)| (*server_id, *record)).collect()
    }

    /// Whether a barrier has followed the record of an absence.
    pub(super) fn can_list(&self, record: Dot) -> bool {
        self.latest.reached.includes(record)
    }

    pub(super) fn note_list(&mut self, absences: &[(u32, Dot)], keyspace: KeyspaceId, list: &KeyList) {
        for (server_id, record) in absences {
            self.members.entry(*server_id).or_default().lists.insert(keyspace, (*record, list.clone()));
        }
    }

    /// What some members hold back in a keyspace.
    pub(super) fn holds(&self, members: &BTreeSet<u32>, keyspace: KeyspaceId, schema: &Schema) -> Holds {
        let unconfirmed = Horizon::default();
        let mut holds = Holds::default();
        for server_id in members {
            let horizon = self.members.get(server_id).map_or(&unconfirmed, |member| &member.horizon);
            holds.add(self.list(*server_id, keyspace, schema), horizon);
        }
        holds
    }

    /// A hash that changes when some members may hold back less.
    pub(super) fn fingerprint(&self, members: &BTreeSet<u32>, schema: &Schema) -> u64 {
        let mut bytes = Vec::new();
        for server_id in members {
            let barrier = self.members.get(server_id).map_or(0, |member| member.horizon.barrier);
            append_encoded(&(server_id, barrier, schema.absent().get(server_id)), &mut bytes);
        }
        xxh3_64(&bytes)
    }

    fn list(&self, server_id: u32, keyspace: KeyspaceId, schema: &Schema) -> Option<&KeyList> {
        let (record, list) = self.members.get(&server_id)?.lists.get(&keyspace)?;
        (schema.absent().get(&server_id) == Some(record)).then_some(list)
    }
}
