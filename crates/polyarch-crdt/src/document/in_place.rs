//! Documents that are read from their stored bytes. The decoded record is the oracle of their property tests.
//!
//! A query evaluates a path on the stored bytes, and parses only its value. If the path meets siblings, changes of a
//! sum or elements, its top-level field is decoded. A record with a deadline or a possible remnant is decoded
//! completely.
//!
//! Reads print a document from the stored bytes too, unless it has conflicts or changed sums.

use super::Required;
use crate::Record;
use crate::encoded::EncodedRecord;

/// What precedes a path in its fields, in order: the prefixes of totals and marks, nothing for values, and that of positions.
pub(super) const PREFIXES: [&str; 4] = ["+", "-", "", "@"];

/// A stored object that exists and has neither deadlines nor remnants, so each member depends only on its own fields.
#[derive(Debug)]
pub struct InPlace<'a> {
    pub(crate) record: EncodedRecord<'a>,
}

impl<'a> InPlace<'a> {
    /// Reads a [`Record`] in postcard. Returns `None` if it has to be decoded.
    pub fn new(bytes: &'a [u8], required: &Required) -> Option<Self> {
        let record = EncodedRecord::parse(bytes)?;
        // Deadlines sort after positions, and elements after most members.
        let mut last = record.fields.iter().rev().skip_while(|field| field.path.starts_with(b"@/"));
        let is_object = match last.next()?.path {
            [b'/', b'~'..=u8::MAX, ..] => record.fields_from("/~[").next().is_none(),
            path => path.starts_with(b"/"),
        };
        let has_other_shape = match record.fields[0].path {
            [] => true,
            [b'/', ..] => false,
            _ => record.fields_from("+/~[").next().is_some(),
        };
        (is_object && !has_other_shape && required.is_certainly_met(&record)).then_some(Self { record })
    }

    /// Whether a sum at a path or below it has changes.
    pub(crate) fn has_totals_within(&self, path: &str) -> bool {
        !self.record.fields[0].path.starts_with(b"/")
            && self.record.fields_within(&["+", path].concat()).next().is_some()
    }

    /// Decodes all fields of one member, or of the document for an empty path.
    pub(crate) fn decode_member(&self, path: &str) -> Record {
        self.record.decode_within(&PREFIXES.map(|prefix| [prefix, path].concat()))
    }
}
