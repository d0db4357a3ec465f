//! Ledger entries of settled conflicts, from their publication to the next checkpoint.
//!
//! Where many write the same keys at once nearly each write makes one, and hardly any is ever read. So they are kept in
//! the bundles that the state will have them in: those that one record settled at about the same time. Bundles are few
//! beside entries, and an entry mostly comes at the end of one. So all are in order at once, and neither the first
//! reader nor the checkpoint has anything to sort.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use polyarch_crdt::Record;
use polyarch_protocol::{RecordKey, Settled};

use super::arena::{Arena, Cell, Stored};
use super::{batch_bytes, whole_key};
use crate::forgetting::Extent;
use crate::hashing::BuildKeyHasher;
use crate::state::{BatchEntry, BatchRecord, BundleEntry, ScanRange};

/// What a bundle takes beside its head, and an entry beside its cell.
const BUNDLE_BYTES: usize = 192;
const ENTRY_BYTES: usize = 16 + size_of::<BundleEntry>();

/// The entries of one generation.
#[derive(Debug, Default)]
pub(super) struct SettledEntries {
    /// Its keys are what entries' keys have behind the head of their bundle.
    arena: Arena,
    /// In each the greatest key comes first, which is the oldest entry. Of a member whose stamps stand still they
    /// come at the other end.
    bundles: Vec<VecDeque<Cell>>,
    /// Their places by their heads: in order, and for whoever looks for one. Heads are long and alike, so dear to compare.
    ordered: BTreeMap<Arc<[u8]>, usize>,
    hashed: HashMap<Arc<[u8]>, usize, BuildKeyHasher>,
    len: usize,
    bundles_bytes: usize,
    /// When they were settled.
    span: Extent,
}

impl SettledEntries {
    pub(super) fn get(&self, key: &RecordKey) -> Option<Stored<'_>> {
        let (head, rest) = parted(key);
        let cells = &self.bundles[*self.hashed.get(head)?];
        search(cells, rest, &self.arena).ok().map(|at| self.arena.record(cells[at]))
    }

    pub(super) fn insert(&mut self, key: &RecordKey, entry: Arc<Record>) {
        let (head, rest) = parted(key);
        let at = self.hashed.get(head).copied().unwrap_or_else(|| self.begin_bundle(key, head.into()));
        let cells = &mut self.bundles[at];
        match search(cells, rest, &self.arena) {
            Ok(at) => cells[at] = self.arena.put(rest, Some(cells[at]), entry),
            Err(at) => {
                cells.insert(at, self.arena.put(rest, None, entry));
                self.len += 1;
            }
        }
    }

    /// Those of a range, in order.
    pub(super) fn range(&self, range: &ScanRange) -> impl Iterator<Item = (RecordKey, Stored<'_>)> {
        let first = match range.start() {
            Bound::Included(key) | Bound::Excluded(key) => parted(key).0,
            Bound::Unbounded => &[],
        };
        let bundles = self.ordered.range::<[u8], _>((Bound::Included(first), Bound::Unbounded));
        let entries = bundles.flat_map(|(head, at)| self.entries(head, &self.bundles[*at]));
        entries.skip_while(|(key, _)| range.starts_behind(key)).take_while(|(key, _)| range.reaches(key.as_bytes()))
    }

    /// All bundles, as a state takes them, in order.
    pub(super) fn batch(&self) -> impl Iterator<Item = BatchEntry<'_>> {
        self.ordered.iter().map(|(head, at)| {
            let (head, cells) = (whole_key(head), &self.bundles[*at]);
            let entry = |cell: &Cell| (self.arena.key(*cell), self.arena.record(*cell).to_bytes());
            match Settled::coarse_key_len(&head) {
                Some(_) => (head, Some(BatchRecord::Bundle(cells.iter().map(entry).collect()))),
                None => (head, self.arena.record(cells[0]).to_batch()),
            }
        })
    }

    /// Calls `visit` with the head of each bundle, and about how many bytes the state will have of it.
    pub(super) fn weigh(&self, mut visit: impl FnMut(RecordKey, usize)) {
        let bytes = |cell: &Cell| self.arena.key(*cell).len() + self.arena.record(*cell).encoded_bytes();
        for (head, at) in &self.ordered {
            visit(whole_key(head), head.len() + self.bundles[*at].iter().map(bytes).sum::<usize>());
        }
    }

    /// With the bytes that they take here, which are more than in the state.
    pub(super) fn extent(&self) -> Extent {
        self.span.with_bytes(self.bytes())
    }

    pub(super) fn bundles_len(&self) -> usize {
        self.bundles.len()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// About how many bytes of memory they take.
    pub(super) fn bytes(&self) -> usize {
        self.arena.bytes() + self.bundles_bytes + self.len * ENTRY_BYTES
    }

    /// That of the entry `key`; returns its place.
    fn begin_bundle(&mut self, key: &RecordKey, head: Arc<[u8]>) -> usize {
        let at = self.bundles.len();
        self.bundles_bytes += BUNDLE_BYTES + head.len() + batch_bytes(key);
        self.span = self.span.united(Extent::of(key));
        self.bundles.push(VecDeque::new());
        self.ordered.insert(Arc::clone(&head), at);
        self.hashed.insert(head, at);
        at
    }

    /// Those of a bundle, in order.
    fn entries<'a>(
        &'a self,
        head: &'a [u8],
        cells: &'a VecDeque<Cell>,
    ) -> impl Iterator<Item = (RecordKey, Stored<'a>)> {
        let mut key = head.to_vec();
        cells.iter().rev().map(move |cell| {
            key.truncate(head.len());
            key.extend_from_slice(self.arena.key(*cell));
            (whole_key(&key), self.arena.record(*cell))
        })
    }
}

/// The head of a key's bundle, and the rest. What is no key of an entry is alone in its own.
fn parted(key: &RecordKey) -> (&[u8], &[u8]) {
    key.as_bytes().split_at(Settled::coarse_key_len(key).unwrap_or(key.as_bytes().len()))
}

fn search(cells: &VecDeque<Cell>, rest: &[u8], arena: &Arena) -> Result<usize, usize> {
    match cells.back() {
        Some(newest) if rest < arena.key(*newest) => Err(cells.len()),
        _ => cells.binary_search_by(|cell| rest.cmp(arena.key(*cell))),
    }
}
