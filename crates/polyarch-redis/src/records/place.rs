//! The record keys of a `redis` keyspace.
//!
//! ```text
//! head        'k'  key
//! hash field  'h'  escaped key  00 02  field
//! set member  's'  escaped key  00 01  member
//! ```
//!
//! Escaping replaces each byte `00` with `00 FF`. Heads are adjacent, so a scan of keys reads no elements.

use std::borrow::Cow;

use bytes::Bytes;
use polyarch_crdt::FieldPath;
use serde::{Deserialize, Serialize};

/// The type of a key's value. A counter is a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Type {
    /// Bytes, or an integer.
    String,
    /// Fields with string values.
    Hash,
    /// Distinct members.
    Set,
}

impl Type {
    /// The name that `TYPE` returns.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Set => "set",
        }
    }
}

/// The logical key and element that a record stores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place<'a> {
    /// The key that clients use.
    pub key: Cow<'a, [u8]>,
    /// The hash field or set member. `None` for the head.
    pub element: Option<(Type, &'a [u8])>,
}

impl<'a> Place<'a> {
    /// The record key of a key's head.
    pub fn head(key: &[u8]) -> Bytes {
        [b"k", key].concat().into()
    }

    /// The record key of a hash field or a set member. With an empty `element`, it is the prefix of all of them.
    pub fn element(key: &[u8], of: Type, element: &[u8]) -> Bytes {
        let (tag, end) = if of == Type::Hash { (b'h', 2) } else { (b's', 1) };
        let mut bytes = Vec::with_capacity(key.len() + element.len() + 3);
        bytes.push(tag);
        for byte in key {
            bytes.push(*byte);
            bytes.extend((*byte == 0).then_some(0xff));
        }
        bytes.extend_from_slice(&[0, end]);
        bytes.extend_from_slice(element);
        bytes.into()
    }

    /// Parses a record key. Returns `None` if it has none of the three forms.
    pub fn parse(record_key: &'a [u8]) -> Option<Self> {
        let (of, end, mut rest) = match record_key {
            [b'k', key @ ..] => return Some(Self { key: key.into(), element: None }),
            [b'h', rest @ ..] => (Type::Hash, 2, rest),
            [b's', rest @ ..] => (Type::Set, 1, rest),
            _ => return None,
        };
        let mut key = Vec::new();
        loop {
            match rest {
                [0, last, element @ ..] if *last == end => {
                    return Some(Self { key: key.into(), element: Some((of, element)) });
                }
                [byte @ 0, 0xff, tail @ ..] | [byte @ 1..=0xff, tail @ ..] => {
                    key.push(*byte);
                    rest = tail;
                }
                _ => return None,
            }
        }
    }

    /// Whether a record key is that of a set member.
    pub fn is_member(record_key: &[u8]) -> bool {
        record_key.starts_with(b"s")
    }
}

/// The JSON Pointer that names a hash field outside the Redis protocol. `%` and invalid UTF-8 are percent-encoded.
pub fn path_of_field(field: &[u8]) -> FieldPath {
    let mut path = String::from("/");
    for chunk in field.utf8_chunks() {
        path.push_str(&chunk.valid().replace('%', "%25").replace('~', "~0").replace('/', "~1"));
        path.extend(chunk.invalid().iter().map(|byte| format!("%{byte:02X}")));
    }
    path.as_str().into()
}

/// The inverse of [`path_of_field`]. Returns `None` for a path that names no hash field.
pub fn field_of_path(path: &FieldPath) -> Option<Bytes> {
    let name = path.as_str().strip_prefix('/').filter(|name| !name.contains('/'))?;
    let name = name.replace("~1", "/").replace("~0", "~");
    let mut runs = name.split('%');
    let mut field = runs.next()?.as_bytes().to_vec();
    for run in runs {
        let (hex, rest) = run.split_at_checked(2)?;
        field.push(u8::from_str_radix(hex, 16).ok()?);
        field.extend_from_slice(rest.as_bytes());
    }
    Some(field.into())
}
