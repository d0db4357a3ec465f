//! Bundles: records that are stored together under a common key prefix, as one value of a backend.
//!
//! ```text
//! plain        1 | in postcard, a map from each key's suffix to the record, encoded as outside a bundle
//! compressed   2 | length (4) | the entire plain form, as an LZ4 block
//! ```
//!
//! The backends compress too, but cache values uncompressed.
//!
//! fjall limits keys to 65,535 bytes. Records whose key has at least that length, including the prefix `r`, are stored
//! together under the first 65,535 bytes. A bundle of at least 1,024 bytes is compressed if that saves an eighth. Its
//! length is little-endian.

use std::borrow::Cow;

use polyarch_crdt::append_encoded;
use polyarch_model::compression::{compress, decompress};

use super::StateError;
use super::layout::{decode, encode};

const COMPRESSED_VERSION: u8 = 2;
/// Shorter bundles are not worth compressing.
const COMPRESSED_BYTES_MIN: usize = 1 << 10;

/// The rest of a record's key, and the record as in [`BatchRecord::Encoded`](super::BatchRecord::Encoded).
pub(super) type BundleEntry<'a> = (&'a [u8], &'a [u8]);

/// Encodes bundles into a reused buffer.
#[derive(Default)]
pub(super) struct Packer {
    plain: Vec<u8>,
    compressed: Vec<u8>,
}

impl Packer {
    /// Encodes a bundle of entries that are sorted by key.
    pub(super) fn pack(&mut self, entries: &[BundleEntry<'_>]) -> &[u8] {
        self.plain.clear();
        encode(&entries.len(), &mut self.plain);
        // Serde would process a slice byte by byte.
        for bytes in entries.iter().flat_map(|(rest, record)| [rest, record]) {
            append_encoded(&bytes.len(), &mut self.plain);
            self.plain.extend_from_slice(bytes);
        }
        match self.plain.len() {
            ..COMPRESSED_BYTES_MIN => &self.plain,
            _ => compress(&[COMPRESSED_VERSION], &self.plain, &mut self.compressed).unwrap_or(&self.plain),
        }
    }
}

/// A bundle that is not compressed.
pub(super) struct Unpacked<'a>(Cow<'a, [u8]>);

impl<'a> Unpacked<'a> {
    /// Unpacks the output of a [`Packer`].
    pub(super) fn of(packed: &'a [u8]) -> Result<Self, StateError> {
        let [COMPRESSED_VERSION, compressed @ ..] = packed else { return Ok(Self(packed.into())) };
        let plain = decompress(compressed, usize::MAX).ok_or_else(|| damaged("cannot be decompressed"))?;
        Ok(Self(plain.into()))
    }

    /// All entries, in order.
    pub(super) fn entries(&self) -> Result<Vec<BundleEntry<'_>>, StateError> {
        let entries: Vec<BundleEntry<'_>> = decode(&self.0, damaged)?;
        match entries.is_sorted_by(|one, next| one.0 < next.0) {
            true => Ok(entries),
            false => Err(damaged("is not in order")),
        }
    }

    /// The record with this key suffix.
    pub(super) fn get(&self, rest: &[u8]) -> Result<Option<&[u8]>, StateError> {
        Ok(self.entries()?.into_iter().find(|entry| entry.0 == rest).map(|(_, record)| record))
    }
}

fn damaged(what: &str) -> StateError {
    StateError::Damaged(format!("a bundle of records {what}"))
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::state::layout::VERSION;

    fn read(packed: &[u8]) -> Result<(), StateError> {
        Unpacked::of(packed)?.entries().map(drop)
    }

    #[test]
    fn entries_that_are_not_in_order_are_damage() {
        for rests in [[b"b", b"a"], [b"a", b"a"]] {
            let error = read(Packer::default().pack(&rests.map(|rest| (&rest[..], &b"record"[..])))).unwrap_err();
            assert_eq!(error.to_string(), "the state store is damaged: a bundle of records is not in order");
        }
    }

    proptest! {
        #[test]
        fn a_bundle_is_a_map_in_postcard_and_a_truncated_one_is_invalid(
            map in btree_map(vec(any::<u8>(), 0..20), (0..400usize).prop_map(|len| vec![7u8; len]), 0..12),
            cut in any::<prop::sample::Index>(),
        ) {
            let entries: Vec<BundleEntry<'_>> = map.iter().map(|(rest, record)| (&rest[..], &record[..])).collect();
            let packed = Packer::default().pack(&entries).to_vec();
            let plain = postcard::to_vec(&(VERSION, &map)).unwrap();
            prop_assert_eq!(packed[0] == COMPRESSED_VERSION, plain.len() >= COMPRESSED_BYTES_MIN);
            prop_assert_eq!(&*Unpacked::of(&packed).unwrap().0, &plain[..]);
            prop_assert!(Unpacked::of(&packed).unwrap().entries().unwrap() == entries);
            prop_assert!(read(&packed[..cut.index(packed.len())]).is_err());
        }
    }
}
