//! A leaf of sled as it is on disk, and the recovery of the byte that sled overwrites in some leaves.
//!
//! sled chooses the slab of 65,536 bytes for a leaf that compresses to 65,529, because it expects a length of two bytes.
//! That slab stores four. The length overwrites the leaf's last byte, and the checksum is computed afterwards.

use std::io::{self, Write};
use std::path::Path;

use polyarch_crdt::Record;
use polyarch_model::model::digest::Digest;
use polyarch_model::model::keyspace::RecordKey;

use super::files::{Entry, take_bytes, take_number};
use super::{COMPRESSION_LEVEL, LAYOUT, METADATA_KEY};
use crate::state::check::add_to_digest;
use crate::state::run_files::Pointer;
use crate::state::{Checkpoint, ScanBudget, ScanRange, StateError};

/// The compressed size of a *clipped* leaf, whose last byte is lost, and the size of its slot.
pub(super) const CLIPPED_BYTES: usize = 65_529;
pub(super) const CLIPPED_SLOT_BYTES: usize = 65_536;

/// The decoded contents of a leaf.
pub(super) struct Leaf {
    pub(super) compressed: Vec<u8>,
    pub(super) checkpoint: Option<Checkpoint>,
    pub(super) pointers: Vec<Pointer>,
    records: Vec<(RecordKey, Record)>,
}

/// sled's `Leaf`, without the two counters at its end.
struct StoredLeaf<'a> {
    low_key: &'a [u8],
    high_key: Option<&'a [u8]>,
    prefix_len: u64,
    entries: Vec<(&'a [u8], &'a [u8])>,
}

impl Leaf {
    /// Reads the leaves that a slot can stand for, the most likely first. There is at least one, and only a clipped leaf
    /// can have more.
    pub(super) fn read(dir: &Path, entry: &Entry) -> Result<Vec<Self>, StateError> {
        let stored = entry.location.read(dir)?;
        let is_clipped = stored.len() == CLIPPED_BYTES && entry.location.slot_bytes() == CLIPPED_SLOT_BYTES;
        let leaves =
            if is_clipped { Self::candidates(&stored, entry) } else { Vec::from_iter(Self::decode(stored, entry)) };
        if leaves.is_empty() {
            return Err(entry.location.damaged("cannot be decoded"));
        }
        Ok(leaves)
    }

    /// The well-formed leaves that differ from `stored` at most in the last byte.
    fn candidates(stored: &[u8], entry: &Entry) -> Vec<Self> {
        let kept = &stored[..stored.len() - 1];
        let decoded = (0..=u8::MAX).filter_map(|last| Self::decode([kept, &[last]].concat(), entry));
        let mut leaves: Vec<Self> = decoded.collect();
        // The digest does not cover everything in a leaf. Only a preference: another version of zstd may have written it.
        leaves.sort_by_cached_key(|leaf| !leaf.is_compressed_as_by_sled().unwrap_or(false));
        leaves
    }

    fn decode(compressed: Vec<u8>, entry: &Entry) -> Option<Self> {
        let plain = zstd::decode_all(&compressed[..]).ok()?;
        let stored = StoredLeaf::parse(&plain)?;
        if !stored.is_well_formed(entry) {
            return None;
        }
        let mut leaf = Self { compressed, checkpoint: None, pointers: Vec::new(), records: Vec::new() };
        let mut records = Vec::new();
        for (key, value) in stored.entries {
            if key == METADATA_KEY {
                leaf.checkpoint = Some(Checkpoint::decode(value).ok()?);
            } else if let Some(pointer) = Pointer::of(value) {
                leaf.pointers.push(pointer);
            } else {
                records.push(Ok((key, value)));
            }
        }
        leaf.records = LAYOUT.scan(&ScanRange::with_ledger(), ScanBudget::UNLIMITED, records.into_iter()).ok()?.records;
        Some(leaf)
    }

    fn is_compressed_as_by_sled(&self) -> io::Result<bool> {
        let mut encoder = zstd::Encoder::new(Vec::new(), COMPRESSION_LEVEL)?;
        encoder.write_all(&zstd::decode_all(&self.compressed[..])?)?;
        Ok(encoder.finish()? == self.compressed)
    }

    pub(super) fn add_to(&self, digest: &mut Digest) {
        self.records.iter().for_each(|(key, record)| add_to_digest(digest, key, record));
    }

    /// The digest of the leaf's records, minus that in its checkpoint. The balances of all leaves add up to zero.
    pub(super) fn balance(&self) -> u128 {
        let mut digest = Digest::default();
        self.add_to(&mut digest);
        digest.total().wrapping_sub(self.checkpoint.as_ref().map_or(0, |held| held.frontier.digest.total()))
    }
}

impl<'a> StoredLeaf<'a> {
    fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        const COUNTER_BYTES: usize = 16;
        let low_key = take_bytes(&mut bytes)?;
        let high_key = match bytes.split_off_first()? {
            0 => None,
            1 => Some(take_bytes(&mut bytes)?),
            _ => return None,
        };
        let prefix_len = take_number(&mut bytes)?;
        let mut entries = Vec::new();
        for _ in 0..take_number(&mut bytes)? {
            entries.push((take_bytes(&mut bytes)?, take_bytes(&mut bytes)?));
        }
        (bytes.len() == COUNTER_BYTES).then_some(Self { low_key, high_key, prefix_len, entries })
    }

    fn is_well_formed(&self, entry: &Entry) -> bool {
        let is_inside = |key: &[u8]| key >= self.low_key && self.high_key.is_none_or(|high_key| key < high_key);
        self.low_key == entry.low_key
            && self.prefix_len == 0
            && self.entries.is_sorted_by(|one, next| one.0 < next.0)
            && self.entries.iter().all(|(key, _)| is_inside(key))
    }
}
