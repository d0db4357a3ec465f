//! The format of a cache file: a header, and the blocks of each index.
//!
//! A frame is the length of a block, a hash, and the block. Each hash is keyed with the previous one, so the frames of
//! two files cannot be mixed.
//!
//! The file begins with the magic `polyaidx` and the format version 1 (4 bytes). In a frame, the length has 4 bytes and
//! the hash 32. The hash is the block's BLAKE3, and the first one is keyed with zeros. Numbers are little-endian. The
//! first block is the `Header` in postcard, and `polyarch_query::IndexImage` writes the others.
//!
//! `index-cache/ID.idx` has the indexes of one keyspace. `ID` is the keyspace's id, with `-` for `:`. The file is
//! written as `unfinished`, synced and renamed. A start deletes every file in that directory that it does not use.
//! Backups and snapshots contain no such file.

use std::io;

use bytes::Bytes;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::LogPosition;
use polyarch_store::files::LogFile;
use serde::{Deserialize, Serialize};

/// The magic and the format version.
const PREFIX: &[u8; 12] = b"polyaidx\x01\0\0\0";
/// A damaged length must not cause a larger allocation.
const BLOCK_BYTES_MAX: usize = 128 << 20;
/// More unsynced data could delay a sync of the log.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;

/// The first block.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Header {
    /// A hash of all that determines the entries of a record, apart from the paths.
    pub(super) fingerprint: u64,
    /// The entries are those of the records after exactly these write sets, except for `stale_keys`.
    pub(super) heads: ChainHeads,
    pub(super) stale_keys: Vec<Bytes>,
    /// It only affects when the file is written again.
    pub(super) log_end: LogPosition,
    pub(super) indexes: Vec<IndexHeader>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct IndexHeader {
    pub(super) paths: Vec<String>,
    pub(super) entries: usize,
    pub(super) memory_bytes: usize,
}

/// A file that is either written or read, from its beginning.
pub(super) struct CacheFile<F> {
    file: F,
    offset: u64,
    synced: u64,
    hash: [u8; 32],
}

impl<F: LogFile> CacheFile<F> {
    pub(super) fn create(file: F, header: &Header) -> io::Result<Self> {
        let mut file = Self { file, offset: 0, synced: 0, hash: [0; 32] };
        file.append(PREFIX)?;
        file.write_block(&postcard::to_vec(header).map_err(io::Error::other)?)?;
        Ok(file)
    }

    /// `None` if the file is unreadable, damaged or of another version.
    pub(super) fn open(file: F) -> Option<(Self, Header)> {
        let mut file = Self { file, offset: 0, synced: 0, hash: [0; 32] };
        file.read(PREFIX.len()).filter(|prefix| prefix == PREFIX)?;
        let header = postcard::from_bytes(&file.read_block()?).ok()?;
        Some((file, header))
    }

    pub(super) fn write_block(&mut self, block: &[u8]) -> io::Result<()> {
        if block.len() > BLOCK_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.hash = blake3::keyed_hash(&self.hash, block).into();
        self.append(&[&(block.len() as u32).to_le_bytes()[..], &self.hash[..]].concat())?;
        self.append(block)?;
        if self.offset - self.synced >= UNSYNCED_BYTES_MAX {
            self.sync()?;
        }
        Ok(())
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.synced = self.offset;
        self.file.sync()
    }

    /// `None` if the block is missing, unreadable or damaged.
    pub(super) fn read_block(&mut self) -> Option<Vec<u8>> {
        let len = u32::from_le_bytes(self.read(size_of::<u32>())?.try_into().ok()?);
        let hash = self.read(self.hash.len())?;
        let block = self.read(len as usize)?;
        self.hash = blake3::keyed_hash(&self.hash, &block).into();
        (hash == self.hash).then_some(block)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(bytes, self.offset)?;
        self.offset += bytes.len() as u64;
        Ok(())
    }

    fn read(&mut self, len: usize) -> Option<Vec<u8>> {
        let mut bytes = (len <= BLOCK_BYTES_MAX).then(|| vec![0; len])?;
        let read = self.file.read_at(&mut bytes, self.offset).ok()?;
        self.offset += read as u64;
        (read == len).then_some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use polyarch_store::files::{Directory, Files};

    use super::*;

    #[test]
    fn a_changed_byte_a_truncation_and_the_frames_of_another_file_are_detected() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = Directory::unopened(temporary.path());
        let [intact, other] = [1, 2].map(|fingerprint: u64| {
            let name = fingerprint.to_string();
            let header = Header { fingerprint, ..Header::default() };
            let mut file = CacheFile::create(directory.create(&name).unwrap(), &header).unwrap();
            file.write_block(b"block").unwrap();
            fs::read(temporary.path().join(name)).unwrap()
        });
        let read = |bytes: &[u8]| {
            let file = tempfile::NamedTempFile::new_in(temporary.path()).unwrap();
            fs::write(&file, bytes).unwrap();
            let name = file.path().file_name().unwrap().to_str().unwrap();
            CacheFile::open(directory.open(name).unwrap())?.0.read_block()
        };
        assert_eq!(read(&intact).unwrap(), b"block");
        for at in 0..intact.len() {
            let mut changed = intact.clone();
            changed[at] ^= 0x80;
            assert_eq!(read(&changed), None);
            assert_eq!(read(&intact[..at]), None);
        }
        let last_frame = intact.len() - 4 - 32 - b"block".len();
        assert_eq!(read(&[&intact[..last_frame], &other[last_frame..]].concat()), None);
    }
}
