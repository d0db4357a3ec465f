//! The journal: ledger parts of one memtable generation or one snapshot merge batch, in arrival order, until they are
//! written to the state store.

use std::array;
use std::cmp::Reverse;
use std::sync::Arc;

use polyarch_crdt::{Hlc, SiblingRef};
use polyarch_model::ledger::Settled;
use polyarch_model::ledger::pending::{SettledCopy, SettledField, SettledFields};

use crate::ledger::retention::Extent;

/// The size beyond which nothing is added to a piece. It bounds what the writer copies when a reader shares the last
/// piece.
const PIECE_BYTES: usize = 32 << 10;
/// The number of key bytes that are compared as one integer. The integer's last byte holds the number of bytes present,
/// or indicates that the key is longer.
const ABBREVIATED_BYTES: usize = 7;
/// The longest common prefix that is skipped in one step. Without a limit, each step could read the entire remainder of
/// long keys.
const SHARED_BYTES_MAX: usize = 64;

/// A sequence of parts, stored in pieces that clones share. A reader takes a clone, and holds no lock while scanning
/// it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Journal {
    pieces: Vec<Arc<SettledFields>>,
    bytes: usize,
    /// The time range in which the parts were resolved.
    times: Extent,
}

/// The location of a part in a journal, and its sort key.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartIndex {
    /// Equal exactly for the parts of one record. During sorting, it is the [`abbreviated`] key.
    pub(super) rank: u64,
    pub(super) hlc: Hlc,
    piece: u32,
    at: u32,
}

impl Journal {
    /// Moves all parts out of `settled`.
    pub(crate) fn append(&mut self, settled: &mut SettledFields) {
        if settled.is_empty() {
            return;
        }
        self.times = settled.iter().map(|part| Extent::at(part.hlc.millis())).fold(self.times, Extent::united);
        let piece = match self.pieces.pop_if(|last| last.filled_bytes() + settled.filled_bytes() <= PIECE_BYTES) {
            Some(mut last) => {
                self.bytes -= last.memory_bytes();
                Arc::make_mut(&mut last).append(settled);
                last
            }
            None => Arc::new(settled.take()),
        };
        self.bytes += piece.memory_bytes();
        self.pieces.push(piece);
    }

    /// Adds the parts of a later journal.
    pub(crate) fn extend(&mut self, later: &Self) {
        self.pieces.extend(later.pieces.iter().cloned());
        self.bytes += later.bytes;
        self.times = self.times.united(later.times);
    }

    pub(crate) fn push_entry(&mut self, Settled { key, dot, hlc, values }: &Settled) {
        let mut parts = SettledFields::default();
        for field in values.fields() {
            let values: Vec<SiblingRef<'_>> = field.siblings().iter().map(SiblingRef::from).collect();
            parts.push(SettledField { key, dot: *dot, hlc: *hlc, path: field.path(), values: &values });
        }
        self.append(&mut parts);
    }

    pub(super) fn parts(&self) -> impl DoubleEndedIterator<Item = SettledCopy<'_>> {
        self.pieces.iter().flat_map(|piece| piece.iter())
    }

    /// The indexes of all parts, sorted by record and then newest first.
    ///
    /// Comparing keys is expensive. They are therefore sorted by the first bytes in which any of them differ, read as
    /// an integer, and ties are sorted by the following bytes (PostgreSQL's abbreviated keys, applied repeatedly as in
    /// a radix sort).
    pub(super) fn sorted(&self) -> Vec<PartIndex> {
        let mut indexes = Vec::with_capacity(self.pieces.iter().map(|piece| piece.len()).sum());
        for (piece, parts) in (0..).zip(&self.pieces) {
            indexes.extend((0..).zip(parts.iter()).map(|(at, part)| PartIndex { rank: 0, hlc: part.hlc, piece, at }));
        }
        // The ranges that are still unsorted, each with the length of its keys' known common prefix.
        let mut unsorted = vec![(0..indexes.len(), 0)];
        while let Some((range, known)) = unsorted.pop() {
            let (mut start, alike) = (range.start, &mut indexes[range]);
            let shared = known + shared_len(alike.iter().map(|index| &self.part(*index).key[known..]));
            alike.iter_mut().for_each(|index| index.rank = abbreviated(&self.part(*index).key[shared..]));
            alike.sort_unstable_by_key(|index| index.rank);
            for same in alike.chunk_by_mut(|one, next| one.rank == next.rank) {
                if same.len() > 1 && has_more(same[0].rank) {
                    unsorted.push((start..start + same.len(), shared + ABBREVIATED_BYTES));
                } else {
                    same.sort_unstable_by_key(|index| (Reverse(index.hlc), index.piece, index.at));
                    same.iter_mut().for_each(|index| index.rank = start as u64);
                }
                start += same.len();
            }
        }
        indexes
    }

    pub(super) fn part(&self, PartIndex { piece, at, .. }: PartIndex) -> SettledCopy<'_> {
        self.pieces[piece as usize].at(at as usize)
    }

    /// The time range and the size in memory, which exceeds the size in the state store.
    pub(crate) fn extent(&self) -> Extent {
        self.times.with_bytes(self.bytes)
    }

    /// The approximate memory use in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The length of the keys' common prefix, up to [`SHARED_BYTES_MAX`].
fn shared_len<'a>(keys: impl Iterator<Item = &'a [u8]>) -> usize {
    let shared =
        keys.map(|key| &key[..key.len().min(SHARED_BYTES_MAX)]).reduce(|shared, key| match key.starts_with(shared) {
            true => shared,
            false => &shared[..shared.iter().zip(key).take_while(|(one, other)| one == other).count()],
        });
    shared.map_or(0, <[u8]>::len)
}

/// An integer that sorts like the key. Equal integers mean equal keys, unless [`has_more`] is true.
fn abbreviated(key: &[u8]) -> u64 {
    u64::from_be_bytes(array::from_fn(|at| match at {
        ABBREVIATED_BYTES => key.len().min(ABBREVIATED_BYTES + 1) as u8,
        _ => key.get(at).copied().unwrap_or_default(),
    }))
}

/// Whether a key is longer than its [`abbreviated`] form.
fn has_more(abbreviated: u64) -> bool {
    usize::from(abbreviated as u8) > ABBREVIATED_BYTES
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Dot, FieldPath, Origin};
    use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Many keys share a prefix that is longer than the abbreviation, or differ only in the number of trailing zeros.
    fn key() -> impl Strategy<Value = RecordKey> {
        let stretch = (prop::sample::select(&[0, 1, 255][..]), prop_oneof![4 => 0..10usize, 1 => 60..80usize])
            .prop_map(|(byte, len)| vec![byte; len]);
        (1..3u64, vec(stretch, 0..4)).prop_map(|(seq, stretches)| {
            RecordKey::new(KeyspaceId { dot: Dot::new(Origin::new(1, 1), seq), index: 0 }, &stretches.concat())
        })
    }

    proptest! {
        #[test]
        fn parts_are_sorted_by_key_timestamp_and_arrival_and_each_record_has_its_own_rank(
            keys in vec(key(), 1..40),
            publications in vec(vec((any::<prop::sample::Index>(), 0..3u64), 0..30), 0..8),
        ) {
            let (mut journal, mut settled, mut wanted) = (Journal::default(), SettledFields::default(), Vec::new());
            for parts in publications {
                for (key, ms) in parts {
                    let (key, hlc, seq) = (key.get(&keys), Hlc::new(ms, 0), wanted.len() as u64);
                    let dot = Dot::new(Origin::new(2, 1), seq);
                    // Some publications fill a piece.
                    let values = &[SiblingRef { dot, hlc, value: &[7; PIECE_BYTES / 20] }];
                    settled.push(SettledField { key, dot, hlc, path: &FieldPath::opaque(), values });
                    wanted.push((key.as_bytes(), Reverse(hlc), seq));
                }
                // A reader's clone.
                let _shared = journal.clone();
                journal.append(&mut settled);
                prop_assert_eq!(journal.bytes(), journal.pieces.iter().map(|piece| piece.memory_bytes()).sum::<usize>());
            }
            wanted.sort();
            let indexes = journal.sorted();
            let parts = indexes.iter().map(|index| journal.part(*index));
            let found: Vec<_> = parts.map(|part| (part.key, Reverse(part.hlc), part.dot().seq)).collect();
            prop_assert_eq!(found, &wanted[..]);
            let ranks = indexes.chunk_by(|one, next| one.rank == next.rank).map(<[_]>::len);
            prop_assert!(ranks.eq(wanted.chunk_by(|one, next| one.0 == next.0).map(<[_]>::len)));
        }
    }
}
