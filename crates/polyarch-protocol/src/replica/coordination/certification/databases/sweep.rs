//! The leader's passes over the certified databases, which delete expired keys by proposals.
//!
//! They need no barrier, because no write is concurrent with them.

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

use crate::background_scan::{BackgroundScan, GarbageSearch, Goal};

/// After a page with this much garbage, the next one does not wait for a tick.
const BEHIND_KEYS: usize = 256;

#[derive(Debug, Default)]
pub(in crate::replica) struct DatabaseSweep {
    /// The databases that the pass has not finished. It is in the last one.
    pass: Vec<KeyspaceId>,
    after: Option<RecordKey>,
    /// The id of the running scan.
    scan: Option<u64>,
    next_pass_ms: u64,
    /// The last deletes. No page follows before they are applied, so that clients' writes do not queue up behind many.
    proposed: Option<Dot>,
    is_behind: bool,
}

impl DatabaseSweep {
    pub(in crate::replica) fn awaits(&self, scan: u64) -> bool {
        self.scan == Some(scan)
    }

    pub(in crate::replica) fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Begins a pass if the last one has ended long enough ago.
    pub(in crate::replica) fn begin_pass_if_due(
        &mut self,
        databases: impl Iterator<Item = KeyspaceId>,
        interval_ms: u64,
        now_ms: u64,
    ) {
        if self.pass.is_empty() && now_ms >= self.next_pass_ms {
            self.pass = databases.collect();
        }
        if !self.pass.is_empty() {
            self.next_pass_ms = now_ms + interval_ms;
        }
    }

    /// The scan of the next page for keys that have expired by `time_ms`, unless it has to wait.
    pub(in crate::replica) fn next_scan(
        &mut self,
        id: u64,
        applied: &AppliedSet,
        time_ms: u64,
    ) -> Option<BackgroundScan> {
        if self.scan.is_some() || self.proposed.is_some_and(|dot| !applied.includes(dot)) {
            return None;
        }
        let keyspace = *self.pass.last()?;
        self.scan = Some(id);
        Some(BackgroundScan {
            id,
            keyspace,
            prefix: Bytes::new(),
            after: self.after.clone(),
            goal: Goal::Garbage(GarbageSearch { now_ms: time_ms, ..GarbageSearch::default() }),
        })
    }

    /// Ends the running scan, and returns its database.
    pub(in crate::replica) fn end_scan(&mut self) -> Option<KeyspaceId> {
        self.scan = None;
        self.is_behind = false;
        self.pass.last().copied()
    }

    /// Notes the deletes of a page in which `keys` records had garbage.
    pub(in crate::replica) fn note_deletes(&mut self, dot: Dot, keys: usize, has_more: bool) {
        self.proposed = Some(dot);
        self.is_behind = has_more || keys >= BEHIND_KEYS;
    }

    /// Continues after the key `next`, or with the next database.
    pub(in crate::replica) fn move_past(&mut self, next: Option<RecordKey>) {
        if next.is_none() {
            self.pass.pop();
            self.is_behind = false;
        }
        self.after = next;
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.after.as_ref().is_some_and(|after| Some(&after.keyspace()) != self.pass.last()) {
            return Err("the leader's sweep continues in another database");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixture::{dot, keyspace_id};

    #[test]
    fn a_page_waits_for_the_previous_deletes_and_a_pass_for_its_interval() {
        let database = keyspace_id("redis-1");
        let mut sweep = DatabaseSweep::default();
        sweep.begin_pass_if_due([database].into_iter(), 1_000, 0);
        assert_eq!(sweep.next_scan(1, &AppliedSet::new(), 5).map(|scan| scan.keyspace), Some(database));
        assert_eq!(sweep.next_scan(2, &AppliedSet::new(), 5), None);
        assert_eq!(sweep.end_scan(), Some(database));
        sweep.note_deletes(dot(1), BEHIND_KEYS, false);
        sweep.move_past(Some(RecordKey::new(database, b"k")));
        assert!(sweep.is_behind());
        assert_eq!(sweep.next_scan(3, &AppliedSet::new(), 5), None);
        let applied = [dot(1)].into_iter().collect();
        assert_eq!(sweep.next_scan(4, &applied, 5).unwrap().after, Some(RecordKey::new(database, b"k")));
        sweep.end_scan();
        sweep.move_past(None);
        for (now_ms, is_due) in [(999, false), (1_000, true)] {
            sweep.begin_pass_if_due([database].into_iter(), 1_000, now_ms);
            assert_eq!(sweep.next_scan(5, &applied, 5).is_some(), is_due);
        }
    }
}
