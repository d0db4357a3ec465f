//! The files of sled 1.0.0-alpha.124, read without sled. sled serves written leaves from memory, so only this shows what
//! a restart would find.
//!
//! ```text
//! slabs/SIZE            slots of SIZE bytes: a compressed leaf, zeros, the leaf's length, a checksum
//! metadata/snapshot_N   one frame with the location of every leaf
//! metadata/log_M        for M > N, one frame for each flush, with the locations that it changed
//! frame                 length (6 bytes), checksum of the length (2), compressed entries, checksum
//! entry                 leaf id, collection, location, length of the low key (8 bytes each), low key
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::files::private_file;
use crate::state::StateError;

pub(super) const METADATA: &str = "metadata";
/// sled's settings, which end in a checksum like a slot.
pub(super) const COOKIE: &str = "durability_cookie";
const CHECKSUM_BYTES: usize = 4;
const FRAME_HEADER_BYTES: usize = 8;
/// sled's own thread replaces the logs with a snapshot at any time, so a listed file may be gone.
const LISTINGS_MAX: usize = 8;

/// The position of a leaf: the number of its slab plus one in the highest byte, and its slot in the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location(u64);

impl Location {
    fn new(slab: u64, slot: u64) -> Self {
        Self((slab + 1) << 56 | slot)
    }

    fn slab(self) -> u64 {
        (self.0 >> 56).saturating_sub(1)
    }

    pub(super) fn slot_bytes(self) -> usize {
        match self.slab() {
            slab @ ..=40 => (4 + slab as usize % 4) << (4 + slab / 4),
            slab @ 41..=44 => (slab as usize - 38) << 15,
            slab => (2 + (slab as usize - 45) % 2) << (17 + (slab.min(77) - 45) / 2),
        }
    }

    pub(super) fn file(self) -> PathBuf {
        format!("slabs/{}", self.slot_bytes()).into()
    }

    fn offset(self) -> u64 {
        (self.0 & (u64::MAX >> 8)).saturating_mul(self.slot_bytes() as u64)
    }

    /// Where the length of the leaf is in the slot.
    fn length_range(self) -> std::ops::Range<usize> {
        let width = match self.slot_bytes() as u64 {
            ..=0xFF => 1,
            0x100..=0xFFFF => 2,
            0x1_0000..=0xFFFF_FFFF => 4,
            _ => 8,
        };
        let end = self.slot_bytes() - CHECKSUM_BYTES;
        end - width..end
    }

    /// The length of the compressed leaf, without checking the slot.
    pub(super) fn leaf_bytes(self, dir: &Path) -> Result<usize, StateError> {
        let range = self.length_range();
        Ok(little_endian(&self.read_at(dir, range.start, range.len())?))
    }

    /// The compressed leaf.
    pub(super) fn read(self, dir: &Path) -> Result<Vec<u8>, StateError> {
        let mut slot = self.read_at(dir, 0, self.slot_bytes())?;
        if checked(&slot).is_none() {
            return Err(self.damaged("has a wrong checksum"));
        }
        slot.truncate(little_endian(&slot[self.length_range()]));
        Ok(slot)
    }

    fn read_at(self, dir: &Path, start: usize, len: usize) -> Result<Vec<u8>, StateError> {
        let mut bytes = vec![0; len];
        let offset = self.offset().saturating_add(start as u64);
        let read = File::open(dir.join(self.file())).and_then(|file| file.read_exact_at(&mut bytes, offset));
        read.map_err(StateError::unreadable(&self.file()))?;
        Ok(bytes)
    }

    /// Durably writes a compressed leaf to a new slot at the end of the next larger slab.
    pub(super) fn append_to_next_slab(self, dir: &Path, leaf: &[u8]) -> io::Result<Self> {
        let first = Self::new(self.slab() + 1, 0);
        let file = private_file().open(dir.join(first.file()))?;
        let location = Self::new(first.slab(), file.metadata()?.len().div_ceil(first.slot_bytes() as u64));
        let range = location.length_range();
        let mut slot = leaf.to_vec();
        slot.resize(range.start, 0);
        slot.extend(&(leaf.len() as u64).to_le_bytes()[..range.len()]);
        slot.extend(checksum(&slot));
        file.write_all_at(&slot, location.offset())?;
        file.sync_all()?;
        Ok(location)
    }

    pub(super) fn damaged(self, what: &str) -> StateError {
        StateError::Damaged(format!("the leaf at byte {} of its file {} {what}", self.offset(), self.file().display()))
    }
}

/// A leaf in sled's index. Entries sort by their keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    collection: u64,
    pub(super) low_key: Vec<u8>,
    id: u64,
    pub(super) location: Location,
}

/// The leaves that sled would find if it opened the directory now.
pub(super) struct Index {
    pub(super) entries: BTreeSet<Entry>,
    /// The logs after the snapshot.
    pub(super) logs: Vec<PathBuf>,
    /// A log that ends in an invalid frame. sled ignores the rest of such a log, as if a crash had torn it.
    pub(super) torn: Option<PathBuf>,
    next_log: u64,
}

impl Index {
    /// Reads the index. No flush may run meanwhile.
    pub(super) fn read(dir: &Path) -> Result<Self, StateError> {
        let mut listed = Self::list(dir)?;
        for _ in 1..LISTINGS_MAX {
            let read = Self::read_listed(dir, &listed);
            let now = Self::list(dir)?;
            if read.is_ok() || now == listed {
                return read;
            }
            listed = now;
        }
        Err(StateError::io("read")(io::ErrorKind::ResourceBusy.into()))
    }

    fn list(dir: &Path) -> Result<BTreeSet<String>, StateError> {
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().display().to_string());
        let names = fs::read_dir(dir.join(METADATA)).and_then(|entries| entries.map(name).collect());
        names.map_err(StateError::unreadable(Path::new(METADATA)))
    }

    fn read_listed(dir: &Path, names: &BTreeSet<String>) -> Result<Self, StateError> {
        let numbers = |prefix: &'static str| {
            names.iter().filter_map(move |name| u64::from_str_radix(name.strip_prefix(prefix)?, 16).ok())
        };
        let snapshot = numbers("snapshot_").max().ok_or_else(|| StateError::Damaged("its index is missing".into()))?;
        let mut by_id = BTreeMap::new();
        let file = metadata_file("snapshot", snapshot);
        if !apply_frames(dir, &file, &mut by_id)? {
            return Err(invalid_frame(&file));
        }
        let mut index = Self { entries: BTreeSet::new(), logs: Vec::new(), torn: None, next_log: snapshot + 1 };
        for number in numbers("log_").filter(|number| *number > snapshot) {
            let file = metadata_file("log", number);
            if !apply_frames(dir, &file, &mut by_id)? {
                index.torn = Some(file.clone());
            }
            index.logs.push(file);
            index.next_log = number + 1;
        }
        index.entries = by_id.into_values().collect();
        Ok(index)
    }

    /// Durably adds a log that changes these entries. A crash leaves all changes or none.
    pub(super) fn append_log(&self, dir: &Path, entries: &[Entry]) -> io::Result<()> {
        // A killed process may have left its last frame in the page cache only.
        for log in &self.logs {
            File::open(dir.join(log))?.sync_all()?;
        }
        let mut file = private_file().create_new(true).open(dir.join(metadata_file("log", self.next_log)))?;
        file.write_all(&encode_frame(entries)?)?;
        file.sync_all()?;
        File::open(dir.join(METADATA))?.sync_all()
    }
}

pub(super) fn invalid_frame(file: &Path) -> StateError {
    StateError::Damaged(format!("its file {} has an invalid frame", file.display()))
}

/// The bytes before the checksum at the end, if it matches.
pub(super) fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (body, stored) = bytes.split_last_chunk()?;
    (checksum(body) == *stored).then_some(body)
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    (crc32fast::hash(bytes) ^ 0xAF).to_le_bytes()
}

fn metadata_file(kind: &str, number: u64) -> PathBuf {
    format!("{METADATA}/{kind}_{number:016x}").into()
}

/// Applies the frames of a file up to the first invalid one. Returns whether all are valid.
fn apply_frames(dir: &Path, file: &Path, by_id: &mut BTreeMap<u64, Entry>) -> Result<bool, StateError> {
    let bytes = fs::read(dir.join(file)).map_err(StateError::unreadable(file))?;
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        let Some(entries) = decode_frame(&mut rest) else { return Ok(false) };
        for entry in entries {
            if entry.location.0 == 0 {
                by_id.remove(&entry.id);
            } else {
                by_id.insert(entry.id, entry);
            }
        }
    }
    Ok(true)
}

fn decode_frame(bytes: &mut &[u8]) -> Option<Vec<Entry>> {
    let frame_bytes = FRAME_HEADER_BYTES + little_endian(bytes.get(..6)?) + CHECKSUM_BYTES;
    let frame = checked(bytes.split_off(..frame_bytes)?)?;
    let plain = zstd::decode_all(&frame[FRAME_HEADER_BYTES..]).ok()?;
    let mut rest = &plain[..];
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let id = take_number(&mut rest)?;
        let collection = take_number(&mut rest)?;
        let location = Location(take_number(&mut rest)?);
        let low_key = take_bytes(&mut rest)?.to_vec();
        entries.push(Entry { collection, low_key, id, location });
    }
    Some(entries)
}

fn encode_frame(entries: &[Entry]) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    for Entry { collection, low_key, id, location } in entries {
        plain.extend([*id, *collection, location.0, low_key.len() as u64].into_iter().flat_map(u64::to_le_bytes));
        plain.extend(low_key);
    }
    let compressed = zstd::encode_all(&plain[..], 0)?;
    let mut frame = (compressed.len() as u64).to_le_bytes()[..6].to_vec();
    frame.extend((crc32fast::hash(&frame) as u16).to_le_bytes());
    frame.extend(compressed);
    frame.extend(checksum(&frame));
    Ok(frame)
}

/// Removes a number of 8 bytes from the front.
pub(super) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?))
}

/// Removes a length and that many bytes from the front.
pub(super) fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(take_number(bytes)?).ok()?;
    bytes.split_off(..len)
}

fn little_endian(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{DiskState, StateConfig};

    #[test]
    fn the_slot_sizes_are_those_of_sleds_slabs() {
        let dir = tempfile::tempdir().unwrap();
        drop(DiskState::open(dir.path(), &StateConfig::default()).unwrap());
        let size = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name().to_str().unwrap().parse().unwrap();
        let sizes: BTreeSet<usize> = fs::read_dir(dir.path().join("slabs")).unwrap().map(size).collect();
        let computed: Vec<_> = (0..78).map(|slab| Location::new(slab, 3).slot_bytes()).collect();
        assert_eq!(computed, Vec::from_iter(sizes));
    }
}
