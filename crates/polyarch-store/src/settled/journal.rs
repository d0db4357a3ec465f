//! Parts on their way to a state, in the order in which they came: those of a generation of the memtable, or of a batch of
//! a join.

use std::array;
use std::collections::HashMap;
use std::sync::Arc;

use polyarch_crdt::{Hlc, SiblingRef};
use polyarch_protocol::{RecordKey, Settled, SettledCopy, SettledField, SettledFields};

use crate::forgetting::Extent;
use crate::hashing::BuildKeyHasher;

/// A piece with so many bytes takes no more. It is what the writer copies at most because a reader has the last one.
const PIECE_BYTES: usize = 32 << 10;

/// Parts, in pieces that its clones share: a reader takes one, and holds no lock while it looks through it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Journal {
    pieces: Vec<Arc<SettledFields>>,
    bytes: usize,
    /// When they were settled.
    times: Extent,
}

/// Where a part is in a journal, and what orders it.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartIndex {
    /// Of its record, among those of the journal.
    pub(super) rank: u32,
    pub(super) hlc: Hlc,
    piece: u32,
    at: u32,
}

impl Journal {
    /// Takes all of `settled`; without a copy, where that is enough for a piece.
    pub(crate) fn append(&mut self, settled: &mut SettledFields) {
        if settled.filled_bytes() < PIECE_BYTES {
            return settled.drain(|field| self.push(field));
        }
        self.times = settled.iter().map(|part| Extent::at(part.hlc.millis())).fold(self.times, Extent::united);
        let piece = settled.take();
        self.bytes += piece.memory_bytes();
        self.pieces.push(Arc::new(piece));
    }

    pub(crate) fn push_entry(&mut self, Settled { key, dot, hlc, values }: &Settled) {
        for field in values.fields() {
            let values: Vec<SiblingRef<'_>> = field.siblings().iter().map(SiblingRef::from).collect();
            self.push(SettledField { key, dot: *dot, hlc: *hlc, path: field.path(), values: &values });
        }
    }

    pub(super) fn parts(&self) -> impl DoubleEndedIterator<Item = SettledCopy<'_>> {
        self.pieces.iter().flat_map(|piece| piece.iter())
    }

    /// Of all parts: by their records, and of each record the newest first.
    pub(super) fn sorted(&self) -> Vec<PartIndex> {
        let len = self.pieces.iter().map(|piece| piece.len()).sum();
        // Records are fewer than parts, and their keys are dear to compare: so each gets a number first.
        let mut numbers = HashMap::with_capacity_and_hasher(len, BuildKeyHasher::default());
        let (mut keys, mut indexes) = (Vec::new(), Vec::with_capacity(len));
        for (piece, parts) in (0..).zip(&self.pieces) {
            for (at, part) in (0..).zip(parts.iter()) {
                let number = *numbers.entry(part.key).or_insert_with(|| {
                    keys.push(part.key);
                    keys.len() as u32 - 1
                });
                indexes.push(PartIndex { rank: number, hlc: part.hlc, piece, at });
            }
        }
        let ranks = ranks_of(&keys);
        indexes.iter_mut().for_each(|index| index.rank = ranks[index.rank as usize]);
        indexes.sort_unstable_by_key(|PartIndex { rank, hlc, piece, at }| {
            let stamp = u64::from_be_bytes(Settled::falling(*hlc));
            (u128::from(*rank) << 64 | u128::from(stamp), u64::from(*piece) << 32 | u64::from(*at))
        });
        indexes
    }

    pub(super) fn part(&self, PartIndex { piece, at, .. }: PartIndex) -> SettledCopy<'_> {
        self.pieces[piece as usize].get(at as usize).expect("it is an index of this journal")
    }

    /// With the bytes that they take here, which are more than in a state.
    pub(crate) fn extent(&self) -> Extent {
        self.times.with_bytes(self.bytes)
    }

    /// About how many bytes of memory they take.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn push(&mut self, field: SettledField<'_>) {
        let mut last = self.pieces.pop_if(|last| last.filled_bytes() < PIECE_BYTES).unwrap_or_default();
        self.bytes -= last.memory_bytes();
        Arc::make_mut(&mut last).push(field);
        self.bytes += last.memory_bytes();
        self.pieces.push(last);
        self.times = self.times.united(Extent::at(field.hlc.millis()));
    }
}

/// Of each of some different keys, how many of them come before it.
///
/// They are compared by the first bytes in which any of them differ, as a number, and only where those are the same as they
/// are (abbreviated keys, as PostgreSQL sorts).
fn ranks_of(keys: &[&RecordKey]) -> Vec<u32> {
    let shared = keys.iter().map(|key| key.as_bytes()).reduce(|shared, key| match key.starts_with(shared) {
        true => shared,
        false => &shared[..shared.iter().zip(key).take_while(|(one, other)| one == other).count()],
    });
    let abbreviated = |key: &RecordKey| {
        let rest = &key.as_bytes()[shared.map_or(0, <[u8]>::len)..];
        u64::from_be_bytes(array::from_fn(|at| rest.get(at).copied().unwrap_or_default()))
    };
    let mut sorted: Vec<(u64, &RecordKey, usize)> =
        keys.iter().enumerate().map(|(number, key)| (abbreviated(key), *key, number)).collect();
    sorted.sort_unstable();
    let mut ranks = vec![0; keys.len()];
    (0..).zip(sorted).for_each(|(rank, (.., number))| ranks[number] = rank);
    ranks
}
