//! The write sets that a leader has proposed and not yet applied.
//!
//! Later transactions are certified against them, so a key can be written many times in one round trip. That is safe
//! because a proposal takes effect only directly after the one before it.
//!
//! Above 32 MiB or 65,536 pending proposals, the leader rejects requests with `Busy`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use polyarch_crdt::{AppliedSet, Dot, FieldChange, Record};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::WriteSet;

/// No further transaction starts while proposals have this many bytes.
const BYTES_MAX: usize = 32 << 20;

#[derive(Debug, Default)]
pub(in crate::replica) struct Proposals {
    queue: VecDeque<Proposal>,
    /// Each changed record, with the last proposal that changes it.
    records: BTreeMap<RecordKey, (Dot, Record)>,
    bytes: usize,
    /// The number of marked proposals, which are the first in the queue.
    marked: usize,
}

#[derive(Debug)]
struct Proposal {
    dot: Dot,
    keys: Vec<RecordKey>,
    bytes: usize,
}

impl Proposals {
    /// Marks all present proposals.
    pub(super) fn mark(&mut self) {
        self.marked = self.queue.len();
    }

    pub(super) fn has_marked(&self) -> bool {
        self.marked > 0
    }

    /// Whether a transaction can be certified now. The catalog does not include proposals, so one that changes it must be
    /// applied first.
    pub(super) fn has_room(&self) -> bool {
        let changes_catalog = |last: &Proposal| last.keys.iter().any(|key| key.keyspace() == KeyspaceId::SYSTEM);
        self.bytes < BYTES_MAX && !self.queue.back().is_some_and(changes_catalog)
    }

    pub(in crate::replica) fn record(&self, key: &RecordKey) -> Option<&Record> {
        self.records.get(key).map(|(_, record)| record)
    }

    /// The changed records with a prefix, in key order, starting after the key `after`.
    pub(in crate::replica) fn records(
        &self,
        keyspace: KeyspaceId,
        prefix: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&RecordKey, &Record)> {
        let first = RecordKey::new(keyspace, prefix);
        let start = match after.filter(|after| *after >= prefix) {
            Some(after) => Bound::Excluded(RecordKey::new(keyspace, after)),
            None => Bound::Included(first.clone()),
        };
        let following = self.records.range((start, Bound::Unbounded)).map(|(key, (_, record))| (key, record));
        following.take_while(move |(key, _)| key.as_bytes().starts_with(first.as_bytes()))
    }

    /// Adds a write set of `bytes` bytes, with its [`changed_records`].
    pub(super) fn push(&mut self, dot: Dot, bytes: usize, changed: BTreeMap<RecordKey, Record>) {
        let keys = changed.keys().cloned().collect();
        self.records.extend(changed.into_iter().map(|(key, record)| (key, (dot, record))));
        self.bytes += bytes;
        self.queue.push_back(Proposal { dot, keys, bytes });
    }

    /// Removes the proposals that are applied.
    pub(super) fn prune(&mut self, applied: &AppliedSet) {
        while let Some(proposal) = self.queue.pop_front_if(|proposal| applied.includes(proposal.dot)) {
            self.bytes -= proposal.bytes;
            self.marked = self.marked.saturating_sub(1);
            for key in &proposal.keys {
                if self.records.get(key).is_some_and(|(last, _)| *last == proposal.dot) {
                    self.records.remove(key);
                }
            }
        }
    }
}

/// The records that a write set changes, after it. Each is changed as it is read, so deleted values do not accumulate.
pub(super) fn changed_records<E>(
    write_set: &WriteSet,
    mut read: impl FnMut(&RecordKey) -> Result<Record, E>,
) -> Result<BTreeMap<RecordKey, Record>, E> {
    let mut changed = BTreeMap::new();
    for change in &write_set.changes {
        let record = match changed.entry(change.record_key()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let record = read(entry.key())?;
                entry.insert(record)
            }
        };
        // It supersedes only values that are in the record, so none of them is still to arrive.
        let applied: AppliedSet = change.supersedes.iter().copied().collect();
        let change = FieldChange { path: &change.field, supersedes: &change.supersedes, put: change.effect.value() };
        let _ = record.apply(write_set.dot, write_set.hlc, &change, &applied);
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_crdt::{FieldPath, Hlc, Origin};
    use polyarch_model::model::write_set::{Change, Dependencies, Effect};

    use super::*;

    fn dot(seq: u64) -> Dot {
        Dot::new(Origin::new(0, 7), seq)
    }

    fn put(seq: u64, keyspace: KeyspaceId, supersedes: &[Dot]) -> WriteSet {
        let (key, effect) = (Bytes::from_static(b"k"), Effect::Put(seq.to_string().into()));
        let change = Change { keyspace, key, field: FieldPath::opaque(), supersedes: supersedes.to_vec(), effect };
        let dependencies = Dependencies::Changed(AppliedSet::new());
        WriteSet { dot: dot(seq), hlc: Hlc::default(), dependencies, changes: vec![change] }
    }

    fn push(proposals: &mut Proposals, write_set: &WriteSet, bytes: usize) {
        let read = |key: &RecordKey| Ok::<_, ()>(proposals.record(key).cloned().unwrap_or_default());
        let changed = changed_records(write_set, read).unwrap();
        proposals.push(write_set.dot, bytes, changed);
    }

    #[test]
    fn a_record_shows_its_last_proposal_until_that_is_applied() {
        let (mut proposals, keyspace) = (Proposals::default(), KeyspaceId::RECEIPTS);
        push(&mut proposals, &put(2, keyspace, &[]), 1);
        proposals.mark();
        push(&mut proposals, &put(3, keyspace, &[dot(2)]), 1);
        assert!(proposals.has_marked());
        let values = |proposals: &Proposals| {
            let record = proposals.record(&RecordKey::new(keyspace, b"k"))?;
            Some(record.siblings(&FieldPath::opaque()).iter().map(|sibling| sibling.dot).collect::<Vec<_>>())
        };
        proposals.prune(&[dot(2)].into_iter().collect());
        assert_eq!((values(&proposals), proposals.has_marked()), (Some(vec![dot(3)]), false));
        proposals.prune(&[dot(3)].into_iter().collect());
        assert_eq!(values(&proposals), None);
    }

    #[test]
    fn a_catalog_change_or_too_many_bytes_delay_the_next_transaction() {
        for (keyspace, bytes) in [(KeyspaceId::SYSTEM, 1), (KeyspaceId::RECEIPTS, BYTES_MAX)] {
            let mut proposals = Proposals::default();
            push(&mut proposals, &put(2, keyspace, &[]), bytes);
            assert!(!proposals.has_room());
            proposals.prune(&[dot(2)].into_iter().collect());
            assert!(proposals.has_room());
        }
    }
}
