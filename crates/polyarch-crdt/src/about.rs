//! The field `about`, which has the writer of each value of an `mv` register.
//!
//! A sibling has the dot of its value, and is removed with it. Its bytes are a version (1), and then an optional
//! [`WriterId`] in postcard. Nodes write the field from upgrade level 10.

use bytes::Bytes;

use crate::{Dot, Record, Sibling, append_encoded};

/// The name of the field. It is the path of no document.
pub const FIELD: &str = "about";

const VERSION: u8 = 1;

/// A hash of the cluster, the login and the home, so that records hold no names.
pub type WriterId = [u8; 8];

/// The author of plain puts: a login at its *home*, which is the node that its client first reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Writer {
    /// What its values store.
    pub id: WriterId,
    /// The server id of its home.
    pub home: u32,
}

impl Writer {
    /// Whether the value with this dot is one of its plain puts. A value that has no `about` belongs to every login at
    /// the server that accepted it.
    pub(crate) fn owns(self, record: &Record, dot: Dot) -> bool {
        match siblings(record).iter().find(|about| about.dot == dot) {
            Some(about) => decode(&about.value) == Some(self.id),
            None => dot.origin.server_id == self.home,
        }
    }
}

/// Whether the value with this dot is a plain put of the writer whose new value stores `about`.
pub fn has_same_writer(record: &Record, dot: Dot, about: &[u8]) -> bool {
    decode(about).is_some() && siblings(record).iter().any(|stored| stored.dot == dot && stored.value == about)
}

/// The stored bytes for a value of this writer, or of nobody.
pub(crate) fn encode(writer: Option<Writer>) -> Bytes {
    let mut bytes = Vec::with_capacity(2 + size_of::<WriterId>());
    bytes.push(VERSION);
    append_encoded(&writer.map(|writer| writer.id), &mut bytes);
    bytes.into()
}

fn decode(stored: &[u8]) -> Option<WriterId> {
    postcard::from_bytes(stored.strip_prefix(&[VERSION])?).ok()?
}

pub(crate) fn siblings(record: &Record) -> &[Sibling] {
    // Only the deadlines sort after it.
    let mut last = record.fields().iter().rev().take(2);
    last.find(|field| field.path().as_str() == FIELD).map_or(&[], |field| field.siblings())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_forms_are_frozen() {
        assert_eq!(encode(None), &b"\x01\x00"[..]);
        assert_eq!(encode(Some(Writer { id: *b"abcdefgh", home: 1 })), &b"\x01\x01abcdefgh"[..]);
    }
}
