use std::convert::Infallible;

use postcard::ser_flavors::Flavor;
use serde::Serialize;

use crate::{Record, Sibling};

/// Appends a value in postcard. (Rejected: `postcard::to_extend`, which copies byte by byte.)
///
/// # Panics
/// If postcard cannot encode the value, such as a sequence of unknown length.
pub fn append_encoded(value: &(impl Serialize + ?Sized), buffer: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, Appended(buffer)).expect("a Vec takes all that is written");
}

impl Record {
    /// Like [`append_encoded`], but it encodes a dot and a timestamp once for adjacent values.
    pub fn append_encoded(&self, buffer: &mut Vec<u8>) {
        let mut stamp = None;
        let mut encoded_stamp = 0..0;
        append_len(self.fields().len(), buffer);
        for field in self.fields() {
            append_len(field.path().as_str().len(), buffer);
            buffer.extend_from_slice(field.path().as_str().as_bytes());
            append_len(field.siblings().len(), buffer);
            for Sibling { dot, hlc, value } in field.siblings() {
                if stamp.replace((dot, hlc)) == Some((dot, hlc)) {
                    buffer.extend_from_within(encoded_stamp.clone());
                } else {
                    let start = buffer.len();
                    append_encoded(&(dot, hlc), buffer);
                    encoded_stamp = start..buffer.len();
                }
                append_len(value.len(), buffer);
                buffer.extend_from_slice(value);
            }
            append_len(field.absorb().len(), buffer);
            field.absorb().iter().for_each(|dot| append_encoded(dot, buffer));
        }
    }
}

#[inline]
fn append_len(len: usize, buffer: &mut Vec<u8>) {
    match u8::try_from(len) {
        Ok(byte @ ..0x80) => buffer.push(byte),
        _ => append_encoded(&len, buffer),
    }
}

struct Appended<'a>(&'a mut Vec<u8>);

impl Flavor for Appended<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_extend(&mut self, data: &[u8]) -> Result<(), Infallible> {
        match data {
            // Most numbers are one byte, for which a call to copy a slice is expensive.
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(data),
        }
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, data: u8) -> Result<(), Infallible> {
        self.0.push(data);
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}
