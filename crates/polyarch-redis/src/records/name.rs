//! Long fields and members.
//!
//! A record key holds a name as it is, unless the name and its key exceed [`NAME_BYTES_MAX`]. A longer name is
//! *abbreviated*: the record key has as much of it as fits, `#` and its digest, and the record has the whole name.
//!
//! An abbreviation is longer than any plain name, so the two cannot be confused. It sorts as its name does, except among
//! the abbreviations of the same beginning.
//!
//! (Rejected: a lower threshold. Release 0.4 can store every name up to this one, and does so while an upgrade is finished.
//! A member would then have two records, whose increments and conflicts would not merge.)

use std::borrow::Cow;

use bytes::Bytes;

use crate::CollectionType;
use crate::records::draft::Draft;
use crate::records::part::Part;

/// The most bytes of a key and the name of an element that a record key holds. Escaping can double them.
pub const NAME_BYTES_MAX: usize = 32_766;
/// BLAKE3 in hexadecimal digits, because clients see abbreviations outside the Redis protocol.
pub(crate) const DIGEST_BYTES: usize = 64;

/// Whether a name needs an abbreviation, or is one.
pub fn is_long_name(key: &[u8], of: CollectionType, name: &[u8]) -> bool {
    key.len() + name.len() > NAME_BYTES_MAX && of.has_long_names()
}

/// A name as its record key has it.
pub(crate) fn stored_name<'a>(key: &[u8], of: CollectionType, name: &'a [u8]) -> Cow<'a, [u8]> {
    if !is_long_name(key, of, name) {
        return name.into();
    }
    [&name[..kept_bytes(key)], b"#", blake3::hash(name).to_hex().as_bytes()].concat().into()
}

/// Whether a name has the form of an abbreviation.
pub(crate) fn is_abbreviation(key: &[u8], of: CollectionType, name: &[u8]) -> bool {
    let digest = name.get(kept_bytes(key)..).and_then(|rest| rest.strip_prefix(b"#"));
    of.has_long_names()
        && digest.is_some_and(|digest| digest.len() == DIGEST_BYTES && digest.iter().all(u8::is_ascii_hexdigit))
}

fn kept_bytes(key: &[u8]) -> usize {
    NAME_BYTES_MAX.saturating_sub(key.len())
}

impl Draft {
    /// The whole name of an element whose record key has an abbreviation.
    pub(crate) fn long_name(&self) -> Option<Bytes> {
        self.get(Part::Name).first().map(|name| name.value.clone())
    }

    /// **Architecture Invariant:** a long element has its name. Every write of the element repeats the name, because a
    /// concurrent removal supersedes the earlier one.
    pub(crate) fn set_long_name(&mut self, name: Bytes) {
        self.remove(Part::Name);
        self.put(Part::Name, name);
    }

    pub(crate) fn remove_unused_name(&mut self) {
        if self.has(Part::Name) && !self.has_value() && !self.has_hidden() {
            self.remove(Part::Name);
        }
    }
}
