//! One index: the keys of a keyspace's documents, in the order of their values at up to four paths.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::{Bound, Range};
use std::sync::Arc;

use parking_lot::RwLock;
use polyarch_crdt::query::{ABSENT, Document, QueryPath};

/// The part of a value's order key that an index keeps. Values that share it are ordered by reading their documents.
pub(super) const COLUMN_BYTES_MAX: usize = 63;
/// The memory of an entry in addition to its bytes: its reference counts, and its places in two trees.
const ENTRY_OVERHEAD_BYTES: usize = 16 + 2 * 28;

/// The column of an order key.
pub(super) fn column(key: &[u8]) -> &[u8] {
    &key[..key.len().min(COLUMN_BYTES_MAX)]
}

pub(super) struct Index {
    pub(super) paths: Vec<QueryPath>,
    pub(super) entries: RwLock<Entries>,
}

impl Index {
    pub(super) fn new(paths: Vec<QueryPath>) -> Self {
        Self { paths, entries: RwLock::default() }
    }

    /// Adds the concatenated columns of each entry that a document has.
    pub(super) fn add_rows(&self, document: Document<'_>, all: &mut BTreeSet<Vec<u8>>) {
        if !document.exists() {
            return;
        }
        let mut rows = vec![Vec::new()];
        for path in &self.paths {
            let keys: Vec<Vec<u8>> = path.values(document).iter().map(|value| path.key(value)).collect();
            match &keys[..] {
                [] => rows.iter_mut().for_each(|row| row.extend_from_slice(ABSENT)),
                [only] => rows.iter_mut().for_each(|row| row.extend_from_slice(column(only))),
                // Only one path has several values, so there is one row so far.
                keys => rows = keys.iter().map(|key| [&rows[0], column(key)].concat()).collect(),
            }
        }
        all.extend(rows);
    }
}

/// The length of the columns (1 byte), the columns, and the document's key. It is ordered by the last two.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Entry(Arc<[u8]>);

impl Entry {
    fn new(columns: &[u8], key: &[u8]) -> Self {
        let len = u8::try_from(columns.len()).expect("four columns have at most 252 bytes");
        Self([&[len], columns, key].concat().into())
    }

    pub(super) fn columns(&self) -> &[u8] {
        &self.0[1..=usize::from(self.0[0])]
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.0[1 + usize::from(self.0[0])..]
    }

    fn memory_bytes(&self) -> usize {
        self.0.len().next_multiple_of(8) + ENTRY_OVERHEAD_BYTES
    }
}

impl Borrow<[u8]> for Entry {
    fn borrow(&self) -> &[u8] {
        &self.0[1..]
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0[1..].cmp(&other.0[1..])
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// An entry that is ordered by its key first.
#[derive(PartialEq, Eq)]
struct ByKey(Entry);

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key().cmp(other.0.key()).then_with(|| self.0.columns().cmp(other.0.columns()))
    }
}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[derive(Default)]
pub(super) struct Entries {
    by_value: BTreeSet<Entry>,
    /// The same entries, for their removal. A changed record no longer has the values under which it was indexed.
    by_key: BTreeSet<ByKey>,
    bytes: usize,
}

impl Entries {
    pub(super) fn len(&self) -> usize {
        self.by_value.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn last_key(&self) -> &[u8] {
        self.by_key.last().map_or(&[], |last| last.0.key())
    }

    /// Replaces the entries of a key.
    pub(super) fn set(&mut self, key: &[u8], mut rows: BTreeSet<Vec<u8>>) {
        let mut outdated = Vec::new();
        // A build adds keys in order.
        if self.by_key.last().is_some_and(|last| last.0.key() >= key) {
            let held = self.by_key.range(ByKey(Entry::new(&[], key))..).take_while(|entry| entry.0.key() == key);
            outdated.extend(held.filter(|entry| !rows.remove(entry.0.columns())).map(|entry| entry.0.clone()));
        }
        for entry in outdated {
            self.bytes -= entry.memory_bytes();
            self.by_value.remove::<Entry>(&entry);
            self.by_key.remove(&ByKey(entry));
        }
        for entry in rows.iter().map(|columns| Entry::new(columns, key)) {
            self.bytes += entry.memory_bytes();
            self.by_value.insert(entry.clone());
            self.by_key.insert(ByKey(entry));
        }
        debug_assert_eq!(self.by_key.len(), self.by_value.len());
    }

    /// The entries whose keys are in a range, in the order of their keys or its reverse.
    pub(super) fn of_keys(&self, keys: &Range<Vec<u8>>, is_reverse: bool) -> impl Iterator<Item = &Entry> + use<'_> {
        let first_of = |key: &[u8]| ByKey(Entry::new(&[], key));
        let mut entries = self.by_key.range(first_of(keys.start.as_slice().min(&keys.end))..first_of(&keys.end));
        std::iter::from_fn(move || if is_reverse { entries.next_back() } else { entries.next() }).map(|entry| &entry.0)
    }

    /// The entries whose columns and key are in a range, in either direction.
    pub(super) fn range(&self, range: &Range<Vec<u8>>, is_reverse: bool) -> impl Iterator<Item = &Entry> + use<'_> {
        let start = range.start.as_slice().min(&range.end);
        let mut entries = self.by_value.range::<[u8], _>((Bound::Included(start), Bound::Excluded(&*range.end)));
        std::iter::from_fn(move || if is_reverse { entries.next_back() } else { entries.next() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_only_its_latest_entries_and_a_removed_one_uses_no_memory() {
        let mut entries = Entries::default();
        let mut set = |key: &[u8], rows: &[u8]| {
            entries.set(key, rows.iter().map(|row| vec![*row]).collect());
            let all = entries.range(&(vec![]..vec![9]), false).map(|entry| [entry.columns(), entry.key()].concat());
            (all.collect::<Vec<_>>(), entries.memory_bytes() > 0)
        };
        set(b"ab", &[2]);
        set(b"a", &[1, 2]);
        assert_eq!(set(b"a", &[2, 3]).0, [&b"\x02a"[..], b"\x02ab", b"\x03a"]);
        set(b"ab", &[]);
        assert_eq!(set(b"a", &[]), (Vec::new(), false));
    }
}
