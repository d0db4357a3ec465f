//! The index of one collection.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::Order;
use crate::CollectionType;
use crate::records::draft::Draft;
use crate::records::horizon::Horizon;

/// What an index counts in addition to its keys. It is more than it uses, which limits the number of tiny indexes.
const INDEX_BYTES: usize = 4 << 10;
/// What an element and a sort key use in addition to their lengths.
const ELEMENT_BYTES: usize = 56;
const SORT_KEY_BYTES: usize = 112;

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
    pub(super) used_tick: u64,
    pub(super) bytes: usize,
    elements: Order,
    sorted: Order,
    sort_keys: BTreeMap<Arc<[u8]>, Arc<[u8]>>,
}

impl Index {
    pub(crate) fn new(of: CollectionType, horizon: Option<Horizon>, coverage: Coverage) -> Self {
        Self {
            of,
            horizon,
            coverage,
            has_hidden: false,
            is_ranked: false,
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

    /// Makes the index agree with an element's record, whatever it had before.
    pub(super) fn set(&mut self, element: &[u8], draft: &Draft) {
        if !self.covers(element) {
            return;
        }
        if let Some(old) = self.sort_keys.remove(element) {
            self.sorted.remove(&old);
            self.bytes -= SORT_KEY_BYTES + old.len();
        }
        if !draft.is_visible(self.horizon.as_ref()) {
            self.has_hidden |= draft.has_value();
            if self.elements.remove(element) {
                self.bytes -= ELEMENT_BYTES + element.len();
            }
            return;
        }
        let element: Arc<[u8]> = element.into();
        if self.elements.insert(element.clone()) {
            self.bytes += ELEMENT_BYTES + element.len();
        }
        if let Some(key) = self.sort_key(&element, draft) {
            self.bytes += SORT_KEY_BYTES + key.len();
            self.sorted.insert(key.clone());
            self.sort_keys.insert(element, key);
        }
    }

    fn sort_key(&self, element: &[u8], draft: &Draft) -> Option<Arc<[u8]>> {
        if self.horizon.is_none() {
            return self.of.sort_key(element, draft).map(Arc::from);
        }
        let mut visible = draft.clone();
        visible.hide(self.horizon.as_ref());
        self.of.sort_key(element, &visible).map(Arc::from)
    }
}
