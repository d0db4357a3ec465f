//! The causal delivery buffer, for write sets that arrive before their dependencies.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::model::write_set::{Change, WriteSet};

/// The write sets of one link that arrived before one of their dependencies.
///
/// Each origin has its own queue, so that a waiting origin blocks no other. Two streams both make progress even if the
/// head of each waits for a later write set of the other.
#[derive(Debug, Default)]
pub(crate) struct CausalBuffer {
    queues: BTreeMap<Origin, VecDeque<WaitingWriteSet>>,
    bytes: usize,
}

#[derive(Debug)]
pub(crate) struct WaitingWriteSet {
    pub(crate) write_set: WriteSet,
    pub(crate) bytes: Bytes,
    pub(crate) since_ms: u64,
}

impl CausalBuffer {
    /// The last buffered seq of this origin.
    pub(crate) fn last_seq(&self, origin: Origin) -> Option<u64> {
        self.queues.get(&origin)?.back().map(|last| last.write_set.dot.seq)
    }

    /// The memory of the buffered write sets in bytes, slightly overestimated.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(crate) fn push(&mut self, mut waiting: WaitingWriteSet) {
        // A slice would keep the whole frame that it came in.
        waiting.bytes = Bytes::copy_from_slice(&waiting.bytes);
        self.bytes += waiting.memory_bytes();
        self.queues.entry(waiting.write_set.dot.origin).or_default().push_back(waiting);
    }

    /// Removes and returns a write set whose dependencies are in `applied`. Drops write sets that are already applied.
    pub(crate) fn pop_due(&mut self, applied: &AppliedSet) -> Option<WaitingWriteSet> {
        let origins: Vec<Origin> = self.queues.keys().copied().collect();
        for origin in origins {
            while self.front(origin).is_some_and(|w| applied.includes(w.write_set.dot)) {
                self.pop(origin);
            }
            if self.front(origin).is_some_and(|w| is_due(&w.write_set, applied)) {
                return self.pop(origin);
            }
        }
        None
    }

    /// Origins that some write set has waited for since before `since_ms`.
    pub(crate) fn awaited(&self, applied: &AppliedSet, since_ms: u64) -> impl Iterator<Item = Origin> {
        let heads = self.queues.values().filter_map(VecDeque::front).filter(move |w| w.since_ms <= since_ms);
        heads
            .flat_map(|w| w.write_set.dependencies.applied().iter())
            .filter(|dot| !applied.includes(*dot))
            .map(|dot| dot.origin)
    }

    /// The origins whose next write set has an unapplied dependency in a quarantined origin, each with that origin.
    pub(crate) fn behind(&self, is_stopped: impl Fn(Origin) -> bool, applied: &AppliedSet) -> Vec<(Origin, Origin)> {
        let missing = |w: &WaitingWriteSet| {
            let mut needs = w.write_set.dependencies.applied().iter();
            needs.find(|dot| is_stopped(dot.origin) && !applied.includes(*dot)).map(|dot| dot.origin)
        };
        let fronts = self.queues.iter().filter_map(|(origin, queue)| Some((*origin, missing(queue.front()?)?)));
        fronts.collect()
    }

    fn front(&self, origin: Origin) -> Option<&WaitingWriteSet> {
        self.queues.get(&origin)?.front()
    }

    fn pop(&mut self, origin: Origin) -> Option<WaitingWriteSet> {
        let queue = self.queues.get_mut(&origin)?;
        let popped = queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(&origin);
        }
        self.bytes -= popped.as_ref().map_or(0, WaitingWriteSet::memory_bytes);
        popped
    }
}

impl WaitingWriteSet {
    /// The size of its bytes and of their decoded form.
    fn memory_bytes(&self) -> usize {
        let dots: usize = self.write_set.changes.iter().map(|change| change.supersedes.len()).sum();
        let dots = dots + self.write_set.dependencies.applied().len();
        2 * self.bytes.len()
            + size_of::<Self>()
            + self.write_set.changes.len() * size_of::<Change>()
            + dots * size_of::<Dot>()
    }
}

/// Whether all that the write set depends on, its origin's previous one included, is applied.
pub(crate) fn is_due(write_set: &WriteSet, applied: &AppliedSet) -> bool {
    if polyarch_crdt::seeded_bug("apply-out-of-order") {
        return write_set.dot.seq == applied.seq(write_set.dot.origin) + 1;
    }
    write_set.dot.seq == applied.seq(write_set.dot.origin) + 1 && applied.includes_all(write_set.dependencies.applied())
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{FieldPath, Hlc};
    use polyarch_model::model::keyspace::KeyspaceId;
    use polyarch_model::model::write_set::{Dependencies, Effect};

    use super::*;

    const A: Origin = Origin::new(1, 1);
    const B: Origin = Origin::new(2, 1);
    const C: Origin = Origin::new(3, 1);

    fn applied(last: &[(Origin, u64)]) -> AppliedSet {
        last.iter().map(|(origin, seq)| Dot::new(*origin, *seq)).collect()
    }

    /// A write set with these dependencies and `changes` changes, each of which supersedes `changes` dots.
    fn sent(origin: Origin, seq: u64, after: &[(Origin, u64)], changes: usize) -> WaitingWriteSet {
        let change = Change {
            keyspace: KeyspaceId::SYSTEM,
            key: Bytes::from_static(b"k"),
            field: FieldPath::opaque(),
            supersedes: vec![Dot::new(B, 1); changes],
            effect: Effect::Put(Bytes::from_static(b"v")),
        };
        let dependencies = Dependencies::Changed(applied(after));
        let (dot, changes) = (Dot::new(origin, seq), vec![change; changes]);
        let write_set = WriteSet { dot, hlc: Hlc::default(), dependencies, changes };
        WaitingWriteSet { bytes: write_set.encode(), write_set, since_ms: 100 }
    }

    fn waiting(sent: Vec<WaitingWriteSet>) -> CausalBuffer {
        let mut waiting = CausalBuffer::default();
        sent.into_iter().for_each(|write_set| waiting.push(write_set));
        waiting
    }

    fn due(waiting: &mut CausalBuffer, last: &[(Origin, u64)]) -> Option<Dot> {
        waiting.pop_due(&applied(last)).map(|due| due.write_set.dot)
    }

    #[test]
    fn a_waiting_origin_blocks_no_other_and_keeps_its_order() {
        let mut waiting = waiting(vec![sent(A, 1, &[(C, 1)], 1), sent(A, 2, &[], 1), sent(B, 1, &[], 1)]);
        assert_eq!((waiting.last_seq(A), waiting.last_seq(B), waiting.last_seq(C)), (Some(2), Some(1), None));
        assert_eq!(due(&mut waiting, &[]), Some(Dot::new(B, 1)));
        assert_eq!(due(&mut waiting, &[(B, 1)]), None);
        assert_eq!(due(&mut waiting, &[(B, 1), (C, 1)]), Some(Dot::new(A, 1)));
        assert!(!waiting.is_empty());
        assert_eq!(due(&mut waiting, &[(A, 1), (B, 1), (C, 1)]), Some(Dot::new(A, 2)));
        assert!(waiting.is_empty());
    }

    #[test]
    fn a_write_set_that_arrived_from_another_source_is_dropped() {
        let mut waiting = waiting(vec![sent(A, 1, &[(C, 1)], 1), sent(A, 2, &[(C, 1)], 1), sent(A, 3, &[(C, 2)], 1)]);
        assert_eq!(due(&mut waiting, &[(A, 2), (C, 1)]), None);
        assert_eq!(due(&mut waiting, &[(A, 3), (C, 2)]), None);
        assert!(waiting.is_empty());
        assert_eq!(waiting.bytes(), 0);
    }

    #[test]
    fn memory_is_counted_while_a_write_set_waits_and_no_longer() {
        let after: Vec<_> = (10..70).map(|server_id| (Origin::new(server_id, 1), 1)).collect();
        let long = sent(A, 1, &after, 30);
        // The bytes, the values copied from them, and the decoded form of the rest.
        let taken = 2 * long.bytes.len() + 30 * size_of::<Change>() + (30 * 30 + 60) * size_of::<Dot>();
        let mut waiting = waiting(vec![long]);
        assert!((taken..taken + 500).contains(&waiting.bytes()), "{} for {taken}", waiting.bytes());
        let alone = waiting.bytes();
        waiting.push(sent(B, 1, &[], 1));
        assert!(waiting.bytes() > alone);
        assert_eq!(due(&mut waiting, &[]), Some(Dot::new(B, 1)));
        assert_eq!(waiting.bytes(), alone);
        assert_eq!(due(&mut waiting, &after), Some(Dot::new(A, 1)));
        assert_eq!(waiting.bytes(), 0);
    }

    #[test]
    fn an_awaited_origin_is_reported_after_a_long_wait_or_its_quarantine() {
        let waiting = waiting(vec![sent(A, 1, &[(B, 1), (C, 2)], 1), sent(A, 2, &[(B, 9)], 1)]);
        let awaited = |last, since_ms| waiting.awaited(&applied(last), since_ms).collect::<Vec<_>>();
        assert_eq!(awaited(&[(B, 1)], 99), []);
        assert_eq!(awaited(&[(B, 1)], 100), [C]);
        assert_eq!(awaited(&[(C, 1)], 101), [B, C]);
        let behind = |stopped: Origin, last| waiting.behind(|origin| origin == stopped, &applied(last));
        assert_eq!(behind(C, &[(B, 1)]), [(A, C)]);
        assert_eq!(behind(C, &[(C, 2)]), [], "all that it needs of it is here");
        assert_eq!(behind(A, &[]), []);
    }
}
