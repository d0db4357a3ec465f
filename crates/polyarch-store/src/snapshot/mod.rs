//! The file of an incoming snapshot, which stores the parts as the donor sent them.
//!
//! ```text
//! file "incoming.snapshot"
//! +--------+------+-----------------------------------------------------------------+
//! | offset | size |                                                                 |
//! +--------+------+-----------------------------------------------------------------+
//! |      0 |    8 | magic: "polysnap"                                               |
//! |      8 |    4 | format version: 1                                               |
//! |     12 |    4 | CRC of bytes 0..12                                              |
//! +--------+------+-----------------------------------------------------------------+
//!
//! frame, repeated
//! +--------+------+-----------------------------------------------------------------+
//! |      0 |    4 | L, the length of the part                                       |
//! |      4 |    4 | CRC of bytes 0..4 and then of the part, begun with the CRC of   |
//! |        |      | the frame before, for the first with that of the file's header  |
//! |      8 |    L | the part, as the donor sent it                                  |
//! +--------+------+-----------------------------------------------------------------+
//! ```
//!
//! Numbers are little-endian, checksums CRC-32C. The first part is a `Begin`. The file ends at the first frame that is
//! not valid, and a resumed fetch overwrites the rest. Losing any of it costs only time, so it is synced only every few
//! MiB and at the end.
//!
//! A backup's file has the same format and the name `backup.snapshot`. It is not removed after a merge.
//!
//! A part has at most 641 MiB. A `Resumed` part marks a resumed transfer, and cancels the pieces of an incomplete
//! record directly before it. An incoming snapshot is deleted after its merge or, if the node crashes first, at the
//! next start.

mod donor;
pub(crate) mod merge;
mod read;
mod sequence;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_model::codec::CodecError;
use polyarch_model::limits::wire;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::replication::snapshot::{KeysHeld, Resume, SnapshotBegin, SnapshotId, SnapshotPart};
use polyarch_model::replication::snapshot_transfer::SnapshotFetch;

use crate::files::{Files, LogFile};
pub use sequence::SequenceError;

pub use donor::DonorRecords;
use read::Read;
pub(crate) use read::{Frames, SnapshotRecordReader};
use sequence::Phase;
pub(crate) use sequence::Sequence;

/// The file of a snapshot that this node will merge.
pub(crate) const INCOMING: &str = "incoming.snapshot";
/// The file of a backup.
pub(crate) const BACKUP: &str = "backup.snapshot";
const MAGIC: [u8; 8] = *b"polysnap";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 16;
const FRAME_HEADER_BYTES: usize = 8;
/// The bytes written between syncs, which a power failure can lose.
const SYNC_BYTES: u64 = 8 << 20;

/// Writes a snapshot to a file, part by part, and resumes an interrupted fetch.
///
/// One thread owns it, and blocks on the disk in [`SnapshotReceiver::push`]. Dropping it leaves the file for
/// [`SnapshotReceiver::open`].
pub struct SnapshotReceiver<F: Files> {
    files: F,
    name: &'static str,
    file: F::File,
    // Boxed, because a receiver is passed by value.
    sequence: Box<Sequence>,
    /// The offset of the next frame, and its initial CRC.
    end: u64,
    crc: u32,
    synced: u64,
    // A failed sync is never retried.
    sync_failed: bool,
}

/// The progress of a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotProgress {
    /// The part that is expected next.
    pub phase: SnapshotPhase,
    /// The number of completely received client records.
    pub records: u64,
    /// The number of received write sets of the donor's log. After a resume, some can be counted twice.
    pub write_sets: u64,
    /// Bytes of the file.
    pub bytes: u64,
}

/// The part of a snapshot that is expected next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotPhase {
    /// Records, or the log.
    Records,
    /// The log, or the end.
    Log,
    /// Nothing: the snapshot is complete.
    Whole,
}

/// Why a part was rejected, or the file cannot be read. The earlier parts are still stored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The disk is full or has failed. A write can be retried once there is space. After a failed sync, open the file
    /// again to find its valid part.
    #[error("cannot {operation} the snapshot: {source}")]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The system error.
        source: io::Error,
    },
    /// An earlier sync failed. Open the file again.
    #[error("the snapshot file accepts no more data because a sync failed")]
    Poisoned,
    /// The received bytes are not a part of a snapshot.
    #[error("the donor sent an invalid snapshot part: {0}")]
    Codec(#[from] CodecError),
    /// The received part is too long.
    #[error("the donor sent a part of {0} bytes")]
    TooLong(usize),
    /// The received part is out of sequence.
    #[error("the donor sent a snapshot part out of sequence: {0}")]
    Sequence(#[from] SequenceError),
    /// The donor cannot continue.
    #[error("the donor aborted the transfer: {0}")]
    GivenUp(String),
    /// The file is damaged. Fetch the snapshot again.
    #[error("the snapshot is damaged at byte {0}")]
    Damaged(u64),
    /// A newer version of polyarch wrote the file.
    #[error("the snapshot has format version {0}, which this version of polyarch does not support")]
    Version(u32),
}

impl SnapshotError {
    pub(crate) fn io(operation: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { operation, source }
    }
}

impl<F: Files> SnapshotReceiver<F> {
    /// Begins a snapshot with its first part, a `Begin`, and replaces an existing snapshot.
    ///
    /// # Errors
    /// If the part is not a `Begin`; nothing was changed. If the disk fails; the old snapshot, the new one or neither
    /// remains.
    pub fn begin(files: F, begin: &[u8]) -> Result<Self, SnapshotError> {
        Self::begin_as(INCOMING, files, begin)
    }

    /// Begins a backup: as [`SnapshotReceiver::begin`], in a directory of its own.
    ///
    /// # Errors
    /// As [`SnapshotReceiver::begin`].
    pub fn begin_backup(files: F, begin: &[u8]) -> Result<Self, SnapshotError> {
        Self::begin_as(BACKUP, files, begin)
    }

    fn begin_as(name: &'static str, files: F, begin: &[u8]) -> Result<Self, SnapshotError> {
        let SnapshotPart::Begin(first) = decode(begin)? else {
            return Err(SequenceError::NoBegin.into());
        };
        remove(&files, name)?;
        let file = files.create(name).map_err(SnapshotError::io("create"))?;
        let header = header();
        file.write_at(&header, 0).map_err(SnapshotError::io("write"))?;
        let crc = crc32c::crc32c(&header[..12]);
        let sequence = Box::new(Sequence::new(first));
        let end = HEADER_BYTES as u64;
        let mut receiver = Self { files, name, file, sequence, end, crc, synced: 0, sync_failed: false };
        receiver.write(begin)?;
        receiver.sync()?;
        receiver.files.sync_directory().map_err(SnapshotError::io("sync the directory with"))?;
        Ok(receiver)
    }

    /// Opens a partly or fully received snapshot; `None` if there is none. Reads the entire file.
    ///
    /// # Errors
    /// When it cannot be read, or a newer version wrote it.
    pub fn open(files: F) -> Result<Option<Self>, SnapshotError> {
        let file = files.open(INCOMING);
        Self::open_as(INCOMING, files, file)
    }

    /// Opens the received part of a backup, to resume it.
    ///
    /// # Errors
    /// As [`SnapshotReceiver::open`].
    pub fn open_backup(files: F) -> Result<Option<Self>, SnapshotError> {
        let file = files.open(BACKUP);
        Self::open_as(BACKUP, files, file)
    }

    /// Opens a backup only to read and merge it. The file need not be writable, and accepts no more parts.
    ///
    /// # Errors
    /// As [`SnapshotReceiver::open`].
    pub fn read_backup(files: F) -> Result<Option<Self>, SnapshotError> {
        let file = files.open_to_read(BACKUP);
        Self::open_as(BACKUP, files, file)
    }

    fn open_as(name: &'static str, files: F, file: io::Result<F::File>) -> Result<Option<Self>, SnapshotError> {
        let file = match file {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(SnapshotError::io("open"))?,
        };
        let seen = files.open_to_read(name).map_err(SnapshotError::io("open"))?;
        let Some(Read { sequence, end, crc }) = read::read(seen)? else { return Ok(None) };
        let sequence = Box::new(sequence);
        Ok(Some(Self { files, name, file, sequence, end, crc, synced: end, sync_failed: false }))
    }

    /// The first part of the snapshot.
    pub fn begun(&self) -> &SnapshotBegin {
        self.sequence.begin()
    }

    /// The id of the donor's scan.
    pub fn id(&self) -> SnapshotId {
        self.begun().id
    }

    /// The point from which the donor should resume.
    pub fn resume(&self) -> Resume {
        let keys = match self.sequence.phase() {
            Phase::Records => {
                KeysHeld::Through(self.sequence.last_key().map(|key| Bytes::copy_from_slice(key.as_bytes())))
            }
            Phase::Log | Phase::Whole => KeysHeld::All,
        };
        Resume { id: self.id(), keys }
    }

    /// The request that resumes the transfer without repeating records or write sets.
    pub fn fetch_rest(&self) -> SnapshotFetch {
        SnapshotFetch { resume: Some(self.resume()), log_held: self.sequence.log_held().clone() }
    }

    /// Stores the next part, as the donor sent it. After the last part, the entire file is durable when this returns.
    ///
    /// # Errors
    /// If the part is out of sequence, the donor has aborted, or the disk is full or fails. The part was not stored.
    pub fn push(&mut self, part: &[u8]) -> Result<(), SnapshotError> {
        if self.sync_failed {
            return Err(SnapshotError::Poisoned);
        }
        let decoded = decode(part)?;
        if let SnapshotPart::GivenUp(reason) = decoded {
            return Err(SnapshotError::GivenUp(reason));
        }
        let next = self.sequence.followed_by(&decoded)?;
        self.write(part)?;
        *self.sequence = next;
        match self.is_whole() || self.end - self.synced >= SYNC_BYTES {
            true => self.sync(),
            false => Ok(()),
        }
    }

    /// Whether the snapshot is complete.
    pub fn is_whole(&self) -> bool {
        self.sequence.phase() == Phase::Whole
    }

    /// W: the chain heads at the end of the snapshot, once it is complete.
    pub fn heads(&self) -> Option<&ChainHeads> {
        self.sequence.end().map(Arc::as_ref)
    }

    /// The progress of the fetch.
    pub fn progress(&self) -> SnapshotProgress {
        progress(&self.sequence, self.end)
    }

    /// Removes the snapshot durably.
    ///
    /// # Errors
    /// If the file may still exist.
    pub fn remove(self) -> Result<(), SnapshotError> {
        remove(&self.files, self.name)
    }

    /// Releases the snapshot after its merge. An incoming snapshot is removed, and a backup stays.
    pub(crate) fn joined(self) -> Result<(), SnapshotError> {
        match self.name {
            BACKUP => Ok(()),
            _ => self.remove(),
        }
    }

    /// Reads it from the beginning.
    pub(crate) fn reader(&self) -> Result<SnapshotRecordReader<F::File>, SnapshotError> {
        let file = self.files.open_to_read(self.name).map_err(SnapshotError::io("open"))?;
        Ok(SnapshotRecordReader::new(Frames::new(file, Some(self.end))?))
    }

    fn write(&mut self, part: &[u8]) -> Result<(), SnapshotError> {
        let len = (part.len() as u32).to_le_bytes();
        let crc = crc32c::crc32c_append(crc32c::crc32c_append(self.crc, &len), part);
        let mut frame = Vec::with_capacity(FRAME_HEADER_BYTES + part.len());
        frame.extend_from_slice(&len);
        frame.extend_from_slice(&crc.to_le_bytes());
        frame.extend_from_slice(part);
        self.file.write_at(&frame, self.end).map_err(SnapshotError::io("write"))?;
        self.end += frame.len() as u64;
        self.crc = crc;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), SnapshotError> {
        let synced = self.file.sync();
        self.sync_failed = synced.is_err();
        synced.map_err(SnapshotError::io("sync"))?;
        self.synced = self.end;
        Ok(())
    }
}

/// Durably removes a snapshot's file, if it exists.
fn remove<F: Files>(files: &F, name: &str) -> Result<(), SnapshotError> {
    match files.remove(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        removed => removed.map_err(SnapshotError::io("remove"))?,
    }
    files.sync_directory().map_err(SnapshotError::io("sync the directory without"))
}

fn decode(part: &[u8]) -> Result<SnapshotPart, SnapshotError> {
    match part.len() > wire::LARGE_FRAME_BYTES_MAX {
        true => Err(SnapshotError::TooLong(part.len())),
        false => Ok(SnapshotPart::decode(part)?),
    }
}

fn header() -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(&MAGIC);
    header[8..12].copy_from_slice(&VERSION.to_le_bytes());
    let crc = crc32c::crc32c(&header[..12]);
    header[12..].copy_from_slice(&crc.to_le_bytes());
    header
}

/// The progress of a stored snapshot, without opening it for writing; `None` if there is none.
pub(crate) fn inspect<F: Files>(files: &F) -> Result<Option<SnapshotProgress>, SnapshotError> {
    let file = match files.open_to_read(INCOMING) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(SnapshotError::io("open"))?,
    };
    Ok(read::read(file)?.map(|Read { sequence, end, .. }| progress(&sequence, end)))
}

fn progress(sequence: &Sequence, bytes: u64) -> SnapshotProgress {
    let phase = match sequence.phase() {
        Phase::Records => SnapshotPhase::Records,
        Phase::Log => SnapshotPhase::Log,
        Phase::Whole => SnapshotPhase::Whole,
    };
    SnapshotProgress { phase, records: sequence.records(), write_sets: sequence.write_sets(), bytes }
}

#[cfg(test)]
mod tests {
    use polyarch_model::model::cluster_id::ClusterId;

    use super::*;
    use crate::files::simulated::SimulatedDisk;

    #[test]
    fn the_bytes_are_frozen() {
        let disk = SimulatedDisk::new(1, 512);
        let start = polyarch_model::replication::snapshot::FrontierOutline::default();
        let begin = SnapshotBegin { id: SnapshotId(1), cluster_id: ClusterId(2), donor: 3, start };
        let part = SnapshotPart::Begin(begin).encode();
        drop(SnapshotReceiver::begin(disk.clone(), &part).unwrap());
        let file = disk.contents(INCOMING).unwrap();
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(hex(&file[..HEADER_BYTES]), "706f6c79736e61700100000094d28a80");
        assert_eq!(hex(&file[HEADER_BYTES..][..FRAME_HEADER_BYTES]), "0a000000f02c7e98");
        assert_eq!(file[HEADER_BYTES + FRAME_HEADER_BYTES..], part);
    }
}
