//! State: data of an element that its type merges when it reads it.
//!
//! Each sibling is a sequence of *items*, and a write leaves one. Concatenated siblings therefore have the same meaning
//! as separate ones, and a key can be copied without knowing how its items merge.

use bytes::Bytes;
use polyarch_crdt::append_encoded;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::records::draft::Draft;
use crate::records::part::Part;

/// The first byte of an item.
const VERSION: u8 = 1;
/// A buffer of this size holds most items without growing.
const ITEM_BYTES_EXPECTED: usize = 96;

impl Draft {
    /// The readable items of all siblings.
    pub(crate) fn state_items<T: DeserializeOwned>(&self) -> impl Iterator<Item = T> {
        self.get(Part::State).iter().flat_map(|sibling| {
            let mut rest = &sibling.value[..];
            std::iter::from_fn(move || take_item(&mut rest))
        })
    }

    /// The one part and value that a copy of this element needs.
    pub(crate) fn content(&self) -> (Part, Bytes) {
        match self.get(Part::State) {
            [] => (Part::Value, self.value().unwrap_or_default()),
            siblings => (Part::State, siblings.iter().flat_map(|sibling| sibling.value.iter().copied()).collect()),
        }
    }
}

pub(crate) fn encode_item(item: &impl Serialize) -> Bytes {
    let mut bytes = Vec::with_capacity(ITEM_BYTES_EXPECTED);
    bytes.push(VERSION);
    append_encoded(item, &mut bytes);
    bytes.into()
}

pub(crate) fn take_item<'a, T: Deserialize<'a>>(input: &mut &'a [u8]) -> Option<T> {
    let (item, rest) = postcard::take_from_bytes(input.strip_prefix(&[VERSION])?).ok()?;
    *input = rest;
    Some(item)
}
