//! The entries of an index as blocks of bytes, for its cache file.
//!
//! The first blocks have the entries in the order of their keys, each after its length. The others have the numbers of
//! those entries in the order of their values. Both trees are therefore loaded from sorted input.
//!
//! An entry is its length (4 bytes), a header (3 bytes), the order keys of its values, and the document's key. The
//! header begins with twice the length of the order keys, plus 1 if only the document shows its values. Its last byte
//! has the spelling of each value in two bits. The number of an entry has 8 bytes, and counts from 0. All numbers are
//! little-endian.

use std::ops::Bound;

use super::{ByKey, Entries, Entry, HEADER_BYTES, Index};

/// The entries that are copied under one lock.
const STEP_ENTRIES: usize = if cfg!(test) { 3 } else { 4_096 };
/// A block ends when it has reached this size.
const BLOCK_BYTES: usize = if cfg!(test) { 16 } else { 256 << 10 };
/// Raise it if a record can get other entries, as after a change of order keys or of a built-in merge rule.
const ENTRY_VERSION: u32 = 2;

/// A copy of an index, which shares the memory of its entries.
///
/// The index can change between the steps of the copy. The entries of the changed keys are then arbitrary, and need an
/// [update](crate::Indexer::update) after a load.
#[derive(Default)]
pub struct IndexImage {
    by_key: Vec<ByKey>,
    memory_bytes: usize,
}

impl IndexImage {
    /// Binaries with the same version compute the same entries.
    pub fn version() -> String {
        let unicode = (caseless::UNICODE_VERSION, unicode_normalization::UNICODE_VERSION);
        format!("{} {ENTRY_VERSION} {unicode:?}", env!("CARGO_PKG_VERSION"))
    }

    /// Copies the next entries, and returns whether more may follow.
    pub fn copy_step(&mut self, index: &Index) -> bool {
        let entries = index.entries.read();
        let before = self.by_key.len();
        let start = self.by_key.last().map_or(Bound::Unbounded, |last| Bound::Excluded(ByKey(last.0.clone())));
        for ByKey(entry) in entries.by_key.range((start, Bound::Unbounded)).take(STEP_ENTRIES) {
            self.memory_bytes += entry.memory_bytes();
            self.by_key.push(ByKey(entry.clone()));
        }
        self.by_key.len() == before + STEP_ENTRIES
    }

    /// As [`Index::size`]. The blocks are smaller than that memory.
    pub fn size(&self) -> (usize, usize) {
        (self.by_key.len(), self.memory_bytes)
    }

    /// Passes each block to `write`.
    ///
    /// # Errors
    /// The first error of `write`.
    pub fn write_blocks<E>(&self, mut write: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let mut block = Vec::new();
        for (at, ByKey(entry)) in self.by_key.iter().enumerate() {
            block.extend_from_slice(&(entry.0.len() as u32).to_le_bytes());
            block.extend_from_slice(&entry.0);
            if block.len() >= BLOCK_BYTES || at + 1 == self.by_key.len() {
                write(&block)?;
                block.clear();
            }
        }
        let mut numbers: Vec<usize> = (0..self.by_key.len()).collect();
        // The sort is stable, so equal values stay in the order of their keys.
        numbers.sort_by_key(|number| self.by_key[*number].0.columns());
        for part in numbers.chunks(BLOCK_BYTES / size_of::<u64>()) {
            block.clear();
            block.extend(part.iter().flat_map(|number| (*number as u64).to_le_bytes()));
            write(&block)?;
        }
        Ok(())
    }
}

impl Index {
    /// This index with the `count` entries of an [`IndexImage`]. `None` if a block is missing or malformed. The caller must
    /// verify the blocks with a checksum.
    pub fn load(mut self, count: usize, mut next_block: impl FnMut() -> Option<Vec<u8>>) -> Option<Self> {
        let mut by_key = Vec::new();
        // Cloning an entry is cheapest while it is in the processor's cache.
        let mut unplaced = Vec::new();
        let mut bytes = 0;
        let mut irregular = 0;
        while by_key.len() < count {
            let block = next_block()?;
            let mut rest = block.as_slice();
            while !rest.is_empty() {
                let entry = take_entry(&mut rest)?;
                bytes += entry.memory_bytes();
                irregular += usize::from(entry.is_irregular());
                unplaced.push(Some(entry.clone()));
                by_key.push(ByKey(entry));
            }
        }
        let mut by_value = Vec::with_capacity(by_key.len());
        while by_value.len() < by_key.len() {
            for number in next_block()?.chunks(size_of::<u64>()) {
                let number = usize::try_from(u64::from_le_bytes(number.try_into().ok()?)).ok()?;
                by_value.push(unplaced.get_mut(number)?.take()?);
            }
        }
        drop(unplaced);
        // From sorted input, `collect` builds a tree in linear time.
        let by_value = by_value.into_iter().collect();
        let entries =
            Entries { by_value, by_key: by_key.into_iter().collect(), bytes, irregular, ..Entries::default() };
        let is_complete = entries.by_value.len() == count && entries.by_key.len() == count;
        *self.entries.get_mut() = entries;
        is_complete.then_some(self)
    }
}

fn take_entry(block: &mut &[u8]) -> Option<Entry> {
    let (len, rest) = block.split_first_chunk::<4>()?;
    let (bytes, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *block = rest;
    let entry = Entry(bytes.into());
    (bytes.len() >= HEADER_BYTES && entry.key_start() <= bytes.len()).then_some(entry)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use polyarch_crdt::document::Declarations;
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::index::Flags;

    /// A key, its rows, and whether it expires.
    type Write = (Vec<u8>, (BTreeSet<Vec<u8>>, bool));

    fn writes() -> impl Strategy<Value = Vec<Write>> {
        vec((vec(0..4_u8, 0..3), (btree_set(vec(1..6_u8, 1), 0..4), any::<bool>())), 0..20)
    }

    fn empty() -> Index {
        Index::new(Vec::new(), &Declarations::default())
    }

    fn apply(index: &Index, writes: impl IntoIterator<Item = Write>) {
        for (key, (rows, expires)) in writes {
            index.entries.write().set(&key, rows, Flags { is_uncertain: expires, spellings: 0 });
        }
    }

    fn blocks(image: &IndexImage) -> Vec<Vec<u8>> {
        let mut blocks = Vec::new();
        let written = image.write_blocks(|block| {
            blocks.push(block.to_vec());
            Ok::<(), ()>(())
        });
        written.map(|()| blocks).unwrap()
    }

    fn load(count: usize, blocks: Vec<Vec<u8>>) -> Option<Index> {
        let mut blocks = blocks.into_iter();
        empty().load(count, || blocks.next())
    }

    fn contents(index: &Index) -> (Vec<Vec<u8>>, usize) {
        let entries = index.entries.read();
        let both = entries.by_value.iter().chain(entries.by_key.iter().map(|entry| &entry.0));
        (both.map(|entry| entry.0.to_vec()).collect(), entries.bytes)
    }

    proptest! {
        #[test]
        fn a_copy_of_a_changing_index_equals_a_new_index_once_the_changed_keys_are_updated(
            earlier in writes(),
            later in writes(),
        ) {
            let index = empty();
            apply(&index, earlier.clone());
            let mut image = IndexImage::default();
            let mut concurrent = later.iter().cloned();
            while image.copy_step(&index) {
                apply(&index, concurrent.next());
            }
            let loaded = load(image.size().0, blocks(&image)).unwrap();
            prop_assert_eq!(loaded.size(), image.size());

            let mut latest = BTreeMap::new();
            latest.extend(earlier.into_iter().chain(later.clone()));
            apply(&loaded, later.iter().map(|(key, _)| (key.clone(), latest[key].clone())));
            let fresh = empty();
            apply(&fresh, latest);
            prop_assert_eq!(contents(&loaded), contents(&fresh));
        }
    }

    #[test]
    fn blocks_have_both_orders_and_malformed_ones_are_rejected() {
        let index = empty();
        apply(&index, [(vec![1], ([vec![9]].into(), false)), (vec![2], ([vec![8]].into(), true))]);
        let mut image = IndexImage::default();
        assert!(!image.copy_step(&index));
        let entries = vec![5, 0, 0, 0, 2, 0, 0, 9, 1, 5, 0, 0, 0, 3, 0, 0, 8, 2];
        let numbers = |numbers: [u64; 2]| numbers.map(u64::to_le_bytes).concat();
        assert_eq!(blocks(&image), [entries.clone(), numbers([1, 0])]);

        for order in [numbers([1, 1]), numbers([2, 0]), vec![1], Vec::new()] {
            assert!(load(2, vec![entries.clone(), order]).is_none());
        }
        for entry in [vec![9, 0, 0, 0, 0], vec![1, 0, 0, 0, 0], vec![3, 0, 0, 0, 8, 0, 0]] {
            assert!(load(1, vec![entry, vec![0; 8]]).is_none());
        }
    }
}
