//! The state machine of `openraft`, which passes committed write sets to the replica.
//!
//! A snapshot holds no data. It is built or accepted only when the replica has all its write sets on disk, so each
//! committed write set is always in the replica or in the Raft log.
//!
//! A snapshot has only a log id, the voters and the last GTID. A voter whose log reaches 128 MiB accepts no more
//! entries until its replica has all committed write sets. If a follower keeps the leader from compacting a log of 32
//! MiB, the leader stops sending it entries. That follower then catches up by feeds and a snapshot.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use parking_lot::Mutex;
use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::api::voter::FromVoter;
use polyarch_model::model::write_set::WriteSet;
use tokio::sync::watch;

use crate::journal::{Contents, Journal};
use crate::parts::{self, Joined, Partial};
use crate::types::{Batch, Entry, LogId, Outbox, StoredMembership, Summary, Types, voter_set};

/// Bytes of write sets that are sent to the replica again at one time.
const REPEATED_BYTES: usize = 4 << 20;

/// A snapshot, whose data is its last write set.
pub(crate) type Snapshot = SnapshotOf<Types, Option<Dot>>;

impl Summary {
    pub(crate) fn of(meta: &SnapshotMetaOf<Types>, last: Option<Dot>) -> Self {
        Self { log_id: meta.last_log_id, membership: meta.last_membership.clone(), last }
    }

    pub(crate) fn into_snapshot(self) -> Snapshot {
        let meta = SnapshotMetaOf::<Types> { last_log_id: self.log_id, last_membership: self.membership };
        Snapshot { meta, snapshot: self.last }
    }
}

#[derive(Clone)]
pub(crate) struct Machine {
    state: Arc<Mutex<State>>,
    journal: Journal,
    outbox: Outbox,
    /// What the replica has on disk.
    applied: watch::Receiver<AppliedSet>,
}

struct State {
    summary: Summary,
    /// The committed write sets that the replica is not known to have on disk.
    unapplied: VecDeque<(Dot, Bytes)>,
    /// The first of them at the last call of [`Machine::repeat_if_stalled`].
    first: Option<Dot>,
    /// Each leadership's first write set that had no effect, since the last one that had.
    void: BTreeMap<Origin, Dot>,
    partial: Option<Partial>,
}

impl State {
    fn new(summary: Summary) -> Self {
        Self { summary, unapplied: VecDeque::new(), first: None, void: BTreeMap::new(), partial: None }
    }

    fn snapshot_summary(&self) -> &Summary {
        self.partial.as_ref().map_or(&self.summary, |partial| &partial.before)
    }

    /// Returns whether the entry takes effect, and adds its write sets to `committed`.
    fn apply(&mut self, entry: Entry, committed: &mut Vec<Bytes>) -> bool {
        let mut has_effect = true;
        match entry.payload {
            // A leadership begins with it, so no further part of an earlier proposal follows.
            EntryPayload::Blank => self.partial = None,
            EntryPayload::Membership(membership) => {
                self.summary.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            EntryPayload::Normal(batch) => has_effect = self.apply_batch(batch, committed),
        }
        self.summary.log_id = Some(entry.log_id);
        has_effect
    }

    fn apply_batch(&mut self, batch: Batch, committed: &mut Vec<Bytes>) -> bool {
        let earlier = self.partial.take();
        let part = parts::part_of(&batch);
        if batch.after != self.summary.last {
            let first = || batch.write_sets.first().and_then(|bytes| WriteSet::peek_dot(bytes).ok());
            if let Some(dot) = part.map(|(header, _)| header.dot).or_else(first) {
                self.void.entry(dot.origin).or_insert(dot);
            }
            return false;
        }
        let write_sets = match part.map(|(header, bytes)| parts::join(earlier, &header, bytes, &self.summary)) {
            None => batch.write_sets,
            Some(Joined::Complete(write_set)) => vec![write_set],
            Some(Joined::Incomplete(partial)) => {
                self.partial = Some(partial);
                return true;
            }
            Some(Joined::Void) => return false,
        };
        self.void.clear();
        for (dot, bytes) in write_sets.into_iter().filter_map(|bytes| Some((WriteSet::peek_dot(&bytes).ok()?, bytes))) {
            self.summary.last = Some(dot);
            committed.push(bytes.clone());
            self.unapplied.push_back((dot, bytes));
        }
        true
    }
}

/// The latest snapshot that a log permits, given the write sets that the replica has on disk. The replica has only
/// committed write sets, so the entry of each is committed, and so are the entries before it.
pub(crate) fn stored_summary(contents: &Contents, applied: &AppliedSet) -> Option<Summary> {
    let mut stored = contents.header.snapshot.clone();
    let mut state = State::new(stored.clone().unwrap_or_default());
    let first = state.summary.log_id.map_or(0, |last| last.index + 1);
    for (_, entry) in contents.entries.range(first..) {
        let mut committed = Vec::new();
        state.apply(entry.clone(), &mut committed);
        if committed.is_empty() {
            continue;
        }
        if !state.summary.last.is_some_and(|last| applied.includes(last)) {
            break;
        }
        stored = Some(state.summary.clone());
    }
    stored
}

impl Machine {
    pub(crate) fn new(journal: Journal, outbox: Outbox, applied: watch::Receiver<AppliedSet>) -> Self {
        let summary = journal.contents().header.snapshot.clone().unwrap_or_default();
        outbox(FromVoter::Voters(voter_set(&summary.membership)));
        let state = Arc::new(Mutex::new(State::new(summary)));
        Self { state, journal, outbox, applied }
    }

    /// The last committed write set.
    pub(crate) fn last(&self) -> Option<Dot> {
        self.state.lock().summary.last
    }

    /// Whether the replica has all write sets of a snapshot on disk.
    pub(crate) fn has_data_of(&self, summary: &Summary) -> bool {
        summary.last.is_none_or(|last| self.applied.borrow().includes(last))
    }

    /// Whether the replica has all committed write sets on disk.
    pub(crate) fn is_stored(&self) -> bool {
        self.last().is_none_or(|last| self.applied.borrow().includes(last))
    }

    /// Whether the replica has received a write set that had no effect here. It had an effect on another voter, so the two
    /// logs differ before it, although their log ids match.
    pub(crate) fn has_missed_a_commit(&self) -> bool {
        self.state.lock().void.values().any(|dot| self.applied.borrow().includes(*dot))
    }

    /// Sends write sets again if the replica has stored none since the last call. Its disk may have been full.
    pub(crate) fn repeat_if_stalled(&self) {
        let (mut state, applied) = (self.state.lock(), self.applied.borrow().clone());
        while state.unapplied.pop_front_if(|(dot, _)| applied.includes(*dot)).is_some() {}
        let first = state.unapplied.front().map(|(dot, _)| *dot);
        if first.is_some() && std::mem::replace(&mut state.first, first) == first {
            let mut bytes = 0;
            let has_room = |write_set: &Bytes| {
                bytes += write_set.len();
                bytes - write_set.len() < REPEATED_BYTES
            };
            let write_sets = state.unapplied.iter().map(|(_, bytes)| bytes.clone()).take_while(has_room);
            (self.outbox)(FromVoter::Committed(write_sets.collect()));
        }
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Option<Dot>;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let Summary { log_id, membership, .. } = self.state.lock().summary.clone();
        Ok((log_id, membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let (mut committed, mut responses) = (Vec::new(), Vec::new());
        while let Some((entry, responder)) = entries.try_next().await? {
            // After a restart, hundreds of parts can follow each other.
            if self.state.lock().partial.is_some() {
                tokio::task::yield_now().await;
            }
            let (mut state, is_membership) = (self.state.lock(), matches!(entry.payload, EntryPayload::Membership(_)));
            let had_partial = state.partial.is_some();
            let has_effect = state.apply(entry, &mut committed);
            if had_partial || state.partial.is_some() {
                (self.outbox)(FromVoter::PartCommitted { continues: state.partial.is_some() });
            }
            responses.extend(responder.map(|responder| (responder, has_effect)));
            if is_membership {
                (self.outbox)(FromVoter::Voters(voter_set(&state.summary.membership)));
            }
        }
        if !committed.is_empty() {
            (self.outbox)(FromVoter::Committed(committed));
        }
        responses.into_iter().for_each(|(responder, has_effect)| responder.send(has_effect));
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        let is_between_parts = self.state.lock().partial.is_some();
        if is_between_parts && !force { None } else { Some(self.get_snapshot_builder().await) }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { summary: self.state.lock().snapshot_summary().clone(), machine: self.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, last: Option<Dot>) -> io::Result<()> {
        let summary = Summary::of(meta, last);
        self.journal.update_header(|header| header.snapshot = Some(summary.clone())).await?;
        (self.outbox)(FromVoter::Voters(voter_set(&summary.membership)));
        *self.state.lock() = State::new(summary);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.journal.contents().header.snapshot.clone().map(Summary::into_snapshot))
    }
}

pub(crate) struct Builder {
    summary: Summary,
    machine: Machine,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Option<Dot>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let Self { summary, machine } = self;
        while !machine.has_data_of(summary) {
            machine.applied.changed().await.map_err(io::Error::other)?;
        }
        // A newer snapshot may have been installed meanwhile.
        let stored = machine.journal.update_header(|header| {
            header.snapshot.take_if(|held| held.log_id < summary.log_id);
            header.snapshot.get_or_insert_with(|| summary.clone());
        });
        stored.await?;
        Ok(summary.clone().into_snapshot())
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;
    use polyarch_crdt::Hlc;
    use polyarch_model::model::write_set::Dependencies;
    use polyarch_store::files::simulated::SimulatedDisk;

    use super::*;
    use crate::VoterConfig;

    fn dot(epoch: u32, seq: u64) -> Dot {
        Dot::new(Origin::new(0, epoch), seq)
    }

    fn apply(machine: &Machine, after: Option<Dot>, dot: Dot) -> bool {
        let dependencies = Dependencies::Changed(AppliedSet::new());
        let write_set = WriteSet { dot, hlc: Hlc::default(), dependencies, changes: Vec::new() };
        let payload = EntryPayload::Normal(Batch { after, write_sets: vec![write_set.encode()] });
        machine.state.lock().apply(Entry { log_id: log_id::<Types>(1, 1, 1), payload }, &mut Vec::new())
    }

    #[test]
    fn a_write_set_in_parts_takes_effect_only_with_all_of_them_and_no_snapshot_ends_between_them() {
        let dependencies = Dependencies::Changed(AppliedSet::new());
        let start = WriteSet { dot: dot(1, 1), hlc: Hlc::default(), dependencies, changes: Vec::new() }.encode();
        let write_set: Bytes = start.into_iter().chain((0..600_000).map(|at| (at / 999) as u8)).collect();
        let payloads: Vec<_> = parts::split(None, &write_set).map(EntryPayload::Normal).collect();
        let blank = EntryPayload::Blank;
        let [first, second, last] = [0, 1, 2].map(|index| &payloads[index]);
        // Each entry, whether it takes effect, and the index at which a snapshot ends then.
        let log = [
            (&blank, true, 0),
            (first, true, 0),
            (last, false, 2),
            (first, true, 2),
            (&blank, true, 4),
            (second, false, 5),
            (first, true, 5),
            (second, true, 5),
            (last, true, 8),
        ];
        let mut state = State::new(Summary::default());
        let mut committed = Vec::new();
        for (index, (payload, has_effect, snapshot_index)) in (0..).zip(log) {
            assert!(committed.is_empty());
            let entry = Entry { log_id: log_id::<Types>(1, 1, index), payload: payload.clone() };
            assert_eq!(state.apply(entry, &mut committed), has_effect, "{index}");
            assert_eq!(state.snapshot_summary().log_id.map(|at| at.index), Some(snapshot_index));
        }
        assert!(committed == [write_set]);
    }

    #[tokio::test]
    async fn a_write_set_without_effect_is_a_missed_commit_only_once_the_replica_has_it() {
        let disk = Arc::new(SimulatedDisk::new(1, 512));
        let journal = Journal::open(&disk, &VoterConfig::new(1, 1), true).await.unwrap().unwrap();
        let applied = watch::Sender::new(AppliedSet::new());
        let machine = Machine::new(journal, Arc::new(drop), applied.subscribe());
        assert!(apply(&machine, None, dot(1, 1)));
        // A proposal of a deposed leader, and one that follows a write set of another log.
        assert!(!apply(&machine, Some(dot(1, 2)), dot(1, 3)));
        assert!(!apply(&machine, Some(dot(2, 1)), dot(2, 2)));
        applied.send_modify(|applied| applied.reach(dot(1, 1)));
        assert!(!machine.has_missed_a_commit());
        applied.send_modify(|applied| applied.reach(dot(2, 2)));
        assert!(machine.has_missed_a_commit());
    }
}
