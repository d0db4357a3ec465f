//! The index of one collection.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Key, Order, fingerprint};
use crate::CollectionType;
use crate::records::draft::Draft;
use crate::records::horizon::Horizon;

/// What an index counts in addition to its keys. It is more than it uses, which limits the number of tiny indexes.
const INDEX_BYTES: usize = 4 << 10;
/// What an element and a sort key use in addition to their lengths.
const ELEMENT_BYTES: usize = 68;
const SORT_KEY_BYTES: usize = 124;

/// One of the two orders of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum By {
    /// All elements, in the order of their records.
    Element,
    /// The [sort keys](crate::Collection::sort_key) of those elements that have one.
    SortKey,
}

/// The part of a collection that an index has read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Coverage {
    Nothing,
    UpTo(Bytes),
    All,
    /// Nothing, because the index outgrew the cache, and no command has needed its ranks.
    Abandoned,
}

/// The visible elements that a collection has within the index's coverage.
#[derive(Debug, Clone)]
pub(crate) struct Index {
    pub(crate) of: CollectionType,
    pub(crate) horizon: Option<Horizon>,
    pub(crate) coverage: Coverage,
    /// Whether the horizon may hide stored elements.
    pub(crate) has_hidden: bool,
    /// Whether a command has needed ranks, for which a scan is no substitute.
    pub(crate) is_ranked: bool,
    /// The abbreviated elements that commands had to compare, in the order of their whole names.
    pub(crate) by_long_name: Vec<Key>,
    pub(super) used_tick: u64,
    pub(super) bytes: usize,
    elements: Order,
    sorted: Order,
    sort_keys: BTreeMap<Key, Key>,
}

impl Index {
    pub(crate) fn new(of: CollectionType, horizon: Option<Horizon>, coverage: Coverage) -> Self {
        Self {
            of,
            horizon,
            coverage,
            has_hidden: false,
            is_ranked: false,
            by_long_name: Vec::new(),
            used_tick: 0,
            bytes: INDEX_BYTES,
            elements: Order::default(),
            sorted: Order::default(),
            sort_keys: BTreeMap::new(),
        }
    }

    pub(crate) fn order(&self, by: By) -> &Order {
        match by {
            By::Element => &self.elements,
            By::SortKey => &self.sorted,
        }
    }

    pub(crate) fn covers(&self, element: &[u8]) -> bool {
        match &self.coverage {
            Coverage::Nothing | Coverage::Abandoned => false,
            Coverage::UpTo(last) => element <= &last[..],
            Coverage::All => true,
        }
    }

    /// The index's own key of an element.
    pub(crate) fn element(&self, element: &[u8]) -> Option<&Key> {
        self.elements.find(element)
    }

    /// Makes the index agree with an element's record, whatever it had before.
    pub(super) fn set(&mut self, element: &[u8], draft: &Draft) {
        if !self.covers(element) {
            return;
        }
        if !draft.is_visible(self.horizon.as_ref()) {
            self.has_hidden |= draft.has_value();
            if self.remove(element) {
                // Abbreviations differ at their ends.
                self.by_long_name.retain(|other| !other.iter().rev().eq(element.iter().rev()));
            }
            return;
        }
        let (sort_key, fingerprint) = self.derive(element, draft);
        if let Some(held) = self.elements.find(element) {
            if held.fingerprint == fingerprint && self.sort_keys.get(element).map(|key| &key[..]) == sort_key.as_deref()
            {
                return;
            }
            self.remove(element);
        }
        self.insert(element, sort_key.map(|key| Key::new(&key, 0)), fingerprint);
    }

    fn insert(&mut self, element: &[u8], sort_key: Option<Key>, fingerprint: u32) {
        debug_assert!(self.elements.find(element).is_none(), "its bytes would count twice");
        let shared = sort_key.as_ref().and_then(|key| key.suffix(element, fingerprint));
        let element = shared.unwrap_or_else(|| Key::new(element, fingerprint));
        self.bytes += ELEMENT_BYTES + element.len();
        if let Some(key) = sort_key {
            self.bytes += sort_key_bytes(&key, &element);
            self.sorted.insert(key.clone());
            self.sort_keys.insert(element.clone(), key);
        }
        self.elements.insert(element);
        debug_assert_eq!(self.sorted.len(), self.sort_keys.len(), "each element has its own sort key");
    }

    fn remove(&mut self, element: &[u8]) -> bool {
        if let Some(key) = self.sort_keys.remove(element) {
            self.sorted.remove(&key);
            self.bytes -= sort_key_bytes(&key, element);
        }
        let is_removed = self.elements.remove(element);
        if is_removed {
            self.bytes -= ELEMENT_BYTES + element.len();
        }
        debug_assert!(self.elements.len() > 0 || self.sort_keys.is_empty());
        is_removed
    }

    /// The sort key and the fingerprint of a visible element.
    fn derive(&self, element: &[u8], draft: &Draft) -> (Option<Vec<u8>>, u32) {
        let mut visible = Cow::Borrowed(draft);
        if self.horizon.is_some() {
            visible.to_mut().hide(self.horizon.as_ref());
        }
        let value = if self.of.is_searched() { visible.value() } else { None };
        (self.of.sort_key(element, &visible), value.map_or(0, |value| fingerprint(&value)))
    }
}

fn sort_key_bytes(sort_key: &[u8], element: &[u8]) -> usize {
    SORT_KEY_BYTES + sort_key.strip_suffix(element).unwrap_or(sort_key).len()
}
