//! The types of keys.

mod hash;
mod list;
mod set;
pub(crate) mod sorted_set;
mod stream;

use std::fmt::Debug;

use bytes::Bytes;
use polyarch_crdt::FieldPath;

use crate::{Draft, Part, field_of_path, path_of_field};

/// The hash.
pub const HASH: CollectionType = &hash::Hash;
/// The set.
pub const SET: CollectionType = &set::Set;
/// The list.
pub const LIST: CollectionType = &list::List;
/// The sorted set.
pub const SORTED_SET: CollectionType = &sorted_set::SortedSet;
/// The stream.
pub const STREAM: CollectionType = &stream::Stream;
/// All types that have elements. Appended only: this is the order of their markers in a write set.
pub const COLLECTIONS: [CollectionType; 5] = [HASH, SET, LIST, SORTED_SET, STREAM];

/// A type whose *elements* each have a record of their own. Deletes, copies, the sweeper, the conflict ledger, watches and
/// native reads know a type only through this trait.
pub trait Collection: Debug + Sync {
    /// The name that `TYPE` returns.
    fn name(&self) -> &'static str;

    /// The index of the equal type in [`COLLECTIONS`], or 0 if there is none. The types there save the search.
    fn position(&self) -> usize {
        COLLECTIONS.iter().position(|of| of.key_tag() == self.key_tag()).unwrap_or(0)
    }

    /// The path of the type's marker in a head. It extends the path of the previous type in [`COLLECTIONS`], so the ledger
    /// records concurrent types as it records concurrent shapes of a document.
    fn marker_path(&self) -> &'static str;

    /// The first byte of the record key of an element.
    fn key_tag(&self) -> u8;

    /// The byte that ends the escaped key in the record key of an element.
    fn key_terminator(&self) -> u8;

    /// Whether an element has a value. Otherwise it is only present or absent, and concurrent writes cannot conflict.
    fn has_values(&self) -> bool;

    /// Whether clients name the elements, with up to the length of a value.
    fn has_long_names(&self) -> bool {
        false
    }

    /// Whether commands look for elements by their values.
    fn is_searched(&self) -> bool {
        false
    }

    /// The key of an element in the second order of the index, if it has one. No two elements may have the same.
    fn sort_key(&self, _element: &[u8], _record: &Draft) -> Option<Vec<u8>> {
        None
    }

    /// The element that has a [sort key](Collection::sort_key).
    fn element_of_sort_key(&self, sort_key: Bytes) -> Bytes {
        sort_key
    }

    /// The prefix of the elements that native reads show.
    fn shown_prefix(&self) -> &'static [u8] {
        b""
    }

    /// An element's name outside the Redis protocol.
    fn shown_name(&self, element: &[u8]) -> Vec<u8> {
        element.to_vec()
    }

    /// The inverse of [`Collection::shown_name`]. `None` if no element can have the name.
    fn element_named(&self, name: &[u8]) -> Option<Vec<u8>> {
        Some(name.to_vec())
    }

    /// The inverse of [`Collection::shown_value`], for an element whose stored value is `current`.
    ///
    /// # Errors
    /// A description of the write, if the type does not allow it.
    fn stored_value(&self, shown: Bytes, _current: Option<&[u8]>) -> Result<Bytes, &'static str> {
        Ok(shown)
    }

    /// An element's stored value as it is shown outside the Redis protocol.
    fn shown_value(&self, value: Bytes) -> Bytes {
        value
    }

    /// The type's name, followed by the [path](path_of_field) of an element's [name](Collection::shown_name). A value that
    /// is restored from the ledger thus has its type, even if the key is gone.
    fn path_of(&self, element: &[u8]) -> FieldPath {
        format!("/{}{}", self.name(), path_of_field(&self.shown_name(element)).as_str()).as_str().into()
    }

    /// The name and the content of the JSON member under which a native read shows these elements with their values.
    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value);
}

/// One of [`COLLECTIONS`].
pub type CollectionType = &'static dyn Collection;

impl PartialEq for dyn Collection {
    fn eq(&self, other: &Self) -> bool {
        self.key_tag() == other.key_tag()
    }
}

impl Eq for dyn Collection {}

/// The type of a key's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyType {
    /// Bytes, or an integer. The head holds the value.
    String,
    /// A type with elements.
    Collection(CollectionType),
}

impl KeyType {
    /// The name that `TYPE` returns.
    pub fn name(self) -> &'static str {
        self.collection().map_or("string", Collection::name)
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        COLLECTIONS.into_iter().map(Self::Collection).chain([Self::String]).find(|of| of.name() == name)
    }

    pub(crate) fn collection(self) -> Option<CollectionType> {
        match self {
            Self::String => None,
            Self::Collection(of) => Some(of),
        }
    }

    /// The part of a head that shows this type.
    pub(crate) fn part(self) -> Part {
        self.collection().map_or(Part::Value, Part::Marker)
    }
}

/// The inverse of [`Collection::path_of`], for the types whose elements have values.
pub fn element_of_path(path: &FieldPath) -> Option<(CollectionType, Bytes)> {
    if let Some(field) = field_of_path(path) {
        return Some((HASH, field));
    }
    let (type_name, name) = path.as_str().strip_prefix('/')?.split_once('/')?;
    let of = KeyType::named(type_name)?.collection().filter(|of| of.has_values() && *of != HASH)?;
    let name = field_of_path(&format!("/{name}").as_str().into())?;
    Some((of, of.element_named(&name)?.into()))
}

/// Escapes the bytes unless they are UTF-8.
pub(crate) fn as_text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned)
}

fn to_hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

fn from_hex(text: &[u8]) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16).map(|digit| digit as u8);
    text.chunks(2).map(|pair| Some(digit(&pair[0])? * 16 + digit(pair.get(1)?)?)).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_collection_has_its_own_records_and_extends_the_previous_marker() {
        let tags: BTreeSet<u8> = COLLECTIONS.iter().map(|of| of.key_tag()).chain(*b"k").collect();
        assert_eq!(tags.len(), COLLECTIONS.len() + 1);
        assert!(COLLECTIONS.iter().all(|of| of.key_terminator() != 0xff));
        for pair in COLLECTIONS.windows(2) {
            assert!(pair[1].marker_path().starts_with(&format!("{}/", pair[0].marker_path())));
        }
    }
}
