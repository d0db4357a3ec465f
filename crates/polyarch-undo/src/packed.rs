//! A record that is kept encoded while it is not in use.
//!
//! An undo has three versions of each selected document, and even a short field takes 200 bytes when decoded.

use std::cell::OnceCell;
use std::ops::{Deref, DerefMut};

use polyarch_crdt::Record;

/// Decoded versions share their values, so a record whose average field is larger gains nothing.
const FIELD_BYTES_MAX: usize = 256;
/// A record that changes more often stays decoded, so that each of its writes does not cost a pass over all fields.
const ENCODINGS_MAX: u8 = 64;

/// Any access decodes the record, until the next [`PackedRecord::pack`].
#[derive(Default)]
pub(crate) struct PackedRecord {
    decoded: OnceCell<Record>,
    /// `None` after a change. A record with neither form is empty.
    encoded: Option<Box<[u8]>>,
    encodings: u8,
}

impl PackedRecord {
    /// Frees the decoded form, if that saves memory.
    pub(crate) fn pack(&mut self) {
        let Some(record) = self.decoded.get() else { return };
        if self.encoded.is_none() && self.encodings < ENCODINGS_MAX {
            self.encodings += 1;
            self.encoded = encode(record);
        }
        if self.encoded.is_some() {
            self.decoded = OnceCell::new();
        }
    }
}

impl From<Record> for PackedRecord {
    fn from(record: Record) -> Self {
        Self { decoded: OnceCell::from(record), encoded: None, encodings: 0 }
    }
}

impl Deref for PackedRecord {
    type Target = Record;

    fn deref(&self) -> &Record {
        self.decoded.get_or_init(|| decode(self.encoded.as_deref()))
    }
}

impl DerefMut for PackedRecord {
    fn deref_mut(&mut self) -> &mut Record {
        let encoded = self.encoded.take();
        self.decoded.get_or_init(|| decode(encoded.as_deref()));
        self.decoded.get_mut().expect("it was just decoded")
    }
}

fn encode(record: &Record) -> Option<Box<[u8]>> {
    let fields = record.fields().len();
    if fields < 2 || record.encoded_bytes() > fields * FIELD_BYTES_MAX || record.validate().is_err() {
        return None;
    }
    // A copy has the exact size, whereas an allocator can shrink a buffer without freeing anything.
    let bytes = postcard::to_vec(record).ok()?;
    Some(Box::from(bytes.as_slice()))
}

fn decode(encoded: Option<&[u8]>) -> Record {
    encoded.map_or_else(Record::default, |bytes| postcard::from_bytes(bytes).expect("a valid record was encoded"))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_crdt::{FieldPath, Sibling};

    use super::*;
    use crate::cell::UNKNOWN;

    #[test]
    fn packing_frees_the_decoded_record_and_loses_no_change() {
        let sibling = Sibling { dot: "2-9f2c01ab:7".parse().unwrap(), hlc: UNKNOWN, value: Bytes::new() };
        let mut expected = Record::default();
        let mut packed = PackedRecord::default();
        for number in 0..100_u8 {
            let path = FieldPath::from(format!("/{number}").as_str());
            expected.add_siblings(&path, [sibling.clone()]);
            packed.add_siblings(&path, [sibling.clone()]);
            packed.pack();
            // The record of one field has used two attempts.
            assert_eq!(packed.decoded.get().is_none(), (1..ENCODINGS_MAX - 1).contains(&number));
            assert_eq!(*packed, expected);
            packed.pack();
        }
    }
}
