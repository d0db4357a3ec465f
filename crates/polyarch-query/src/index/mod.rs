//! One index: the keys of a keyspace's documents, in the order of their values at up to four paths.
//!
//! An entry is the concatenated order keys and the document's key. Two trees share the entries. One is ordered by
//! value, for queries. The other is ordered by key, because a changed record no longer has the values under which it
//! was indexed. A search that meets more than about 16,000 entries by value uses the second tree instead, so paging
//! through a wide range is not quadratic.

pub(crate) mod image;
pub(crate) mod indexer;
pub(crate) mod journal;
pub(crate) mod search;

use std::borrow::{Borrow, Cow};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::{Bound, Range};
use std::sync::atomic::{self, AtomicBool};

use inline_array::InlineArray;
use parking_lot::RwLock;
use polyarch_crdt::document::Declarations;
use polyarch_crdt::query::{ABSENT, Evaluation, QueryPath, Spelling, TIME_BYTES_MAX, key_len};
use polyarch_model::model::index::INDEX_PATHS_MAX;
use serde_json::Value;

use self::journal::Journals;

/// The part of a value's order key that an index keeps. Values that share it are ordered by reading their documents.
pub(crate) const STEM_BYTES_MAX: usize = 255;
/// A longer key is followed by its hash, so that an equality finds it.
const HASH_BYTES: usize = 8;
const HEADER_BYTES: usize = 3;
/// The memory of an entry in addition to its bytes: its length and reference count, the allocator's rounding, and its places
/// in two trees.
const ENTRY_OVERHEAD_BYTES: usize = 8 + 2 * 16;

/// The ordered part of an order key or of its column.
pub(crate) fn stem(key: &[u8]) -> &[u8] {
    &key[..key.len().min(STEM_BYTES_MAX)]
}

/// The column of an order key.
pub(crate) fn column(key: &[u8]) -> Cow<'_, [u8]> {
    if key.len() <= STEM_BYTES_MAX {
        return key.into();
    }
    [stem(key), &blake3::hash(key).as_bytes()[..HASH_BYTES]].concat().into()
}

/// The first of some concatenated columns.
pub(crate) fn first_column(columns: &[u8]) -> &[u8] {
    let len = key_len(columns);
    &columns[..if len > STEM_BYTES_MAX { STEM_BYTES_MAX + HASH_BYTES } else { len }]
}

/// An index in memory. Queries can read it while an [`Indexer`](crate::Indexer) changes it.
pub struct Index {
    pub(crate) paths: Vec<QueryPath>,
    pub(crate) entries: RwLock<Entries>,
    has_overflowed: AtomicBool,
}

impl Index {
    /// An empty index, whose order follows the declared types.
    pub fn new(paths: Vec<QueryPath>, declarations: &Declarations) -> Self {
        debug_assert!(paths.len() <= INDEX_PATHS_MAX, "the flags have two bits for each path");
        debug_assert!(paths.iter().filter(|path| path.has_wildcard()).count() <= 1);
        let paths = paths.into_iter().map(|path| path.typed(declarations)).collect();
        Self { paths, entries: RwLock::default(), has_overflowed: AtomicBool::new(false) }
    }

    /// The number of its entries, and their memory in bytes.
    pub fn size(&self) -> (usize, usize) {
        let entries = self.entries.read();
        (entries.by_value.len(), entries.bytes)
    }

    /// Whether the entries of one document did not fit in memory. No further query may use the index.
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed.load(atomic::Ordering::Relaxed)
    }

    /// Visits the concatenated columns of each entry that a document has, until `is_enough`.
    fn visit_rows(&self, document: &Evaluation<'_>, mut is_enough: impl FnMut(Vec<u8>, Flags) -> bool) {
        let mut flags = Flags::default();
        let mut columns = |places: Range<usize>| {
            let mut row = Vec::new();
            for place in places {
                let path = &self.paths[place];
                let is_present = document.any_keyed(path, None, &mut |value, key| {
                    row.extend_from_slice(&column(key));
                    flags = flags.with(place, path, value, key);
                    true
                });
                if !is_present {
                    row.extend_from_slice(ABSENT);
                }
            }
            row
        };
        // Only one path can have several values.
        let place = self.paths.iter().position(QueryPath::has_wildcard).unwrap_or(0);
        let before = columns(0..place);
        let after = columns(place + 1..self.paths.len());
        let path = &self.paths[place];
        let mut is_absent = true;
        document.any_keyed(path, None, &mut |value, key| {
            is_absent = false;
            is_enough([&before, &*column(key), &after].concat(), flags.with(place, path, value, key))
        });
        if is_absent {
            is_enough([&before, ABSENT, &after].concat(), flags);
        }
    }
}

/// What the entries of a document show besides its order keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Flags {
    /// Whether only the document shows its values. With a deadline, it may not have those of its entries now.
    pub(crate) is_uncertain: bool,
    /// Two bits for each column.
    spellings: u8,
}

impl Flags {
    fn with(self, place: usize, path: &QueryPath, value: &Value, key: &[u8]) -> Self {
        let spelling = if key.len() > STEM_BYTES_MAX { Spelling::Other } else { Spelling::of(path, value, key) };
        // A report does not take such a text for a time, although it has the key of one.
        let is_long_time = key.len() < TIME_BYTES_MAX
            && spelling != Spelling::Exact
            && value.as_str().is_some_and(|text| text.len() > TIME_BYTES_MAX);
        Self {
            is_uncertain: self.is_uncertain || is_long_time,
            spellings: self.spellings | (spelling as u8) << (2 * place),
        }
    }

    /// Those of two rows of one document.
    fn joined(self, other: Self) -> Self {
        let spellings = if self.spellings == other.spellings { self.spellings } else { u8::MAX };
        Self { is_uncertain: self.is_uncertain || other.is_uncertain, spellings }
    }

    pub(crate) fn spelling(self, place: usize) -> Spelling {
        Spelling::ALL[usize::from(self.spellings >> (2 * place) & 3)]
    }
}

/// A header, the columns, and the document's key. It is ordered by the last two. The header has the length of the columns
/// and the [`Flags`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Entry(InlineArray);

impl Entry {
    fn new(columns: &[u8], key: &[u8], flags: Flags) -> Self {
        let len = 2 * columns.len() + usize::from(flags.is_uncertain);
        let [low, high] = u16::try_from(len).expect("four columns have about 1 KiB").to_le_bytes();
        Self([&[low, high, flags.spellings], columns, key].concat().into())
    }

    pub(crate) fn flags(&self) -> Flags {
        self.parts().0
    }

    fn is_irregular(&self) -> bool {
        self.flags() != Flags::default()
    }

    /// Its flags, its columns and its key.
    #[inline]
    pub(crate) fn parts(&self) -> (Flags, &[u8], &[u8]) {
        let ([low, high, spellings], rest) = self.0.split_first_chunk().expect("an entry has a header");
        let (columns, key) = rest.split_at(usize::from(u16::from_le_bytes([*low, *high]) / 2));
        (Flags { is_uncertain: low & 1 == 1, spellings: *spellings }, columns, key)
    }

    pub(crate) fn columns(&self) -> &[u8] {
        self.parts().1
    }

    /// The column of the path at this place in the index.
    pub(crate) fn column(&self, place: usize) -> &[u8] {
        first_column((0..place).fold(self.columns(), |rest, _| &rest[first_column(rest).len()..]))
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.parts().2
    }

    fn key_start(&self) -> usize {
        HEADER_BYTES + usize::from(u16::from_le_bytes([self.0[0], self.0[1]]) / 2)
    }

    fn memory_bytes(&self) -> usize {
        self.0.len() + ENTRY_OVERHEAD_BYTES
    }
}

impl Borrow<[u8]> for Entry {
    fn borrow(&self) -> &[u8] {
        &self.0[HEADER_BYTES..]
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0[HEADER_BYTES..].cmp(&other.0[HEADER_BYTES..])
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
pub(crate) struct Entries {
    by_value: BTreeSet<Entry>,
    /// The same entries, for their removal. A changed record no longer has the values under which it was indexed.
    by_key: BTreeSet<ByKey>,
    bytes: usize,
    /// The number of entries whose flags are not the default. Without any, equal columns stand for equal values.
    irregular: usize,
    pub(crate) journals: Journals,
}

impl Entries {
    pub(crate) fn len(&self) -> usize {
        self.by_value.len()
    }

    pub(crate) fn are_regular(&self) -> bool {
        self.irregular == 0
    }

    pub(crate) fn last_key(&self) -> &[u8] {
        self.by_key.last().map_or(&[], |last| last.0.key())
    }

    /// Replaces the entries of a key.
    pub(crate) fn set(&mut self, key: &[u8], mut rows: BTreeSet<Vec<u8>>, flags: Flags) {
        let mut outdated = Vec::new();
        // A build adds keys in order.
        if self.by_key.last().is_some_and(|last| last.0.key() >= key) {
            let is_outdated = |entry: &&Entry| entry.flags() != flags || !rows.remove(entry.columns());
            outdated.extend(self.of_key(key).filter(is_outdated).cloned());
        }
        for entry in outdated {
            self.bytes -= entry.memory_bytes();
            self.irregular -= usize::from(entry.is_irregular());
            self.journals.note_removed(&entry);
            let was_present = self.by_value.remove::<Entry>(&entry);
            debug_assert!(was_present);
            self.by_key.remove(&ByKey(entry));
        }
        rows.iter().for_each(|columns| self.insert(Entry::new(columns, key, flags)));
        debug_assert_eq!(self.by_key.len(), self.by_value.len());
        debug_assert_eq!(self.bytes == 0, self.by_value.is_empty());
        debug_assert!(self.irregular <= self.by_value.len());
    }

    pub(crate) fn insert(&mut self, entry: Entry) {
        self.bytes += entry.memory_bytes();
        self.irregular += usize::from(entry.is_irregular());
        self.journals.note_added(&entry);
        let is_new = self.by_value.insert(entry.clone());
        debug_assert!(is_new, "its memory would count twice");
        self.by_key.insert(ByKey(entry));
    }

    pub(crate) fn of_key<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Entry> {
        let rest = self.by_key.range(ByKey(Entry::new(&[], key, Flags::default()))..);
        rest.map(|entry| &entry.0).take_while(move |entry| entry.key() == key)
    }

    /// The entries whose keys are in a range, in the order of their keys or its reverse.
    pub(crate) fn of_keys(&self, keys: &Range<Vec<u8>>, is_reverse: bool) -> impl Iterator<Item = &Entry> + use<'_> {
        let first_of = |key: &[u8]| ByKey(Entry::new(&[], key, Flags::default()));
        let mut entries = self.by_key.range(first_of(keys.start.as_slice().min(&keys.end))..first_of(&keys.end));
        std::iter::from_fn(move || if is_reverse { entries.next_back() } else { entries.next() }).map(|entry| &entry.0)
    }

    /// The entries whose columns and key are in a range, in either direction.
    pub(crate) fn range(&self, range: &Range<Vec<u8>>, is_reverse: bool) -> impl Iterator<Item = &Entry> + use<'_> {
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
            entries.set(key, rows.iter().map(|row| vec![*row]).collect(), Flags::default());
            let all = entries.range(&(vec![]..vec![9]), false).map(|entry| [entry.columns(), entry.key()].concat());
            (all.collect::<Vec<_>>(), entries.bytes > 0)
        };
        set(b"ab", &[2]);
        set(b"a", &[1, 2]);
        assert_eq!(set(b"a", &[2, 3]).0, [&b"\x02a"[..], b"\x02ab", b"\x03a"]);
        set(b"ab", &[]);
        assert_eq!(set(b"a", &[]), (Vec::new(), false));
    }
}
