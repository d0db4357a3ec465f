//! The order of a query's documents.
//!
//! A *sort value* is the concatenated order keys of the paths. Those that differ from the first in their direction are
//! complemented. A *window* is the beginning of sort values that an index has.

use polyarch_crdt::query::{Parser, QueryPath, key_len};
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{Query, QueryFault};

const PATHS_MAX: usize = 8;

#[derive(Default)]
pub(crate) struct Order {
    pub(crate) paths: Vec<QueryPath>,
    descends: Vec<bool>,
    /// The direction of sort values, and of the keys that order their ties.
    pub(crate) is_reverse: bool,
}

impl Order {
    pub(crate) fn of(query: &Query, parser: &Parser<'_>) -> Result<Self, Refusal> {
        if query.options.then_by.len() >= PATHS_MAX {
            return Err(QueryFault::Limit.refusal(format_args!("a sort can have at most {PATHS_MAX} paths")));
        }
        let mut order = Self::default();
        for text in query.sort.iter().flat_map(|first| [first].into_iter().chain(&query.options.then_by)) {
            let path = parser.path(text.strip_prefix('-').unwrap_or(text))?;
            if path.has_wildcard() {
                let cause = "the path of a sort cannot have `*`, because a document needs one value to be sorted by";
                return Err(QueryFault::Invalid.refusal(cause));
            }
            order.paths.push(path.without_defaults());
            order.descends.push(text.starts_with('-') != query.is_reverse);
        }
        order.is_reverse = order.descends.first().copied().unwrap_or(query.is_reverse);
        Ok(order)
    }

    pub(crate) fn is_by_key(&self) -> bool {
        self.paths.is_empty()
    }

    pub(crate) fn descends(&self, place: usize) -> bool {
        self.descends[place]
    }

    /// Converts between the order key of a path and its part of a sort value.
    pub(crate) fn directed(&self, place: usize, bytes: &[u8]) -> Vec<u8> {
        let mask = if self.descends[place] == self.is_reverse { 0 } else { u8::MAX };
        bytes.iter().map(|byte| byte ^ mask).collect()
    }

    /// The order keys in a window. The last can be incomplete.
    pub(crate) fn split(&self, mut window: &[u8]) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        while !window.is_empty() && keys.len() < self.paths.len() {
            let mut key = self.directed(keys.len(), window);
            key.truncate(key_len(&key));
            window = &window[key.len()..];
            keys.push(key);
        }
        keys
    }

    /// Whether all documents in a window have the same sort value.
    pub(crate) fn is_one_value(&self, window: &[u8]) -> bool {
        let keys = self.split(window);
        keys.len() == self.paths.len() && keys.last().is_none_or(|last| is_complete(last))
    }
}

/// Whether bytes are an order key, and not only its beginning.
pub(crate) fn is_complete(key: &[u8]) -> bool {
    key_len(&[key, &[1]].concat()) == key.len()
}
