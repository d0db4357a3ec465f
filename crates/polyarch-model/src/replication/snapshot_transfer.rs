//! Snapshot requests and framing since peer protocol 3 and client protocol 2.
//!
//! The parts are those of [`SnapshotPart`](crate::replication::snapshot::SnapshotPart). They may be compressed on the wire; the receiver
//! decompresses them before it stores them, so the files of snapshots and backups are the same in all versions.

use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, Kind};
use crate::compression::{compress, decompress};
use crate::limits::wire;
use crate::replication::snapshot::{Resume, SnapshotRequest};

/// A request for a snapshot from a receiver that accepts compressed parts.
///
/// Frame: kind (1), version (1), then this in postcard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFetch {
    /// Where an earlier transfer was interrupted.
    pub resume: Option<Resume>,
    /// The write sets of the donor's log that the earlier transfer delivered. A resumed transfer omits them.
    pub log_held: AppliedSet,
}

impl SnapshotFetch {
    /// The bytes of its frame.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::SnapshotFetch, self)
    }

    /// Decodes a request in either form. Also returns whether the receiver accepts compressed parts.
    ///
    /// # Errors
    /// When the frame is neither this nor a [`SnapshotRequest`].
    pub fn decode(frame: &[u8]) -> Result<(Self, bool), CodecError> {
        if frame.first() == Some(&(Kind::SnapshotFetch as u8)) {
            return Ok((codec::decode(Kind::SnapshotFetch, frame)?, true));
        }
        let SnapshotRequest { resume } = SnapshotRequest::decode(frame)?;
        Ok((Self { resume, log_held: AppliedSet::new() }, false))
    }
}

/// The frame of a part, compressed if that makes it at least an eighth shorter.
///
/// Frame: kind (1), version (1), length of the part (4, little endian), then the part as one LZ4 block.
pub fn compress_part(part: Vec<u8>) -> Vec<u8> {
    let mut buffer = Vec::new();
    compress(&[Kind::CompressedSnapshotPart as u8, 1], &part, &mut buffer).map_or(part, <[u8]>::to_vec)
}

/// The part in a frame, whether it was compressed or not.
///
/// # Errors
/// When a compressed frame is damaged, or expands beyond the limit of a frame.
pub fn decompress_part(frame: Bytes) -> Result<Bytes, CodecError> {
    if frame.first() != Some(&(Kind::CompressedSnapshotPart as u8)) {
        return Ok(frame);
    }
    let body = codec::body(Kind::CompressedSnapshotPart, &frame)?;
    decompress(body, wire::LARGE_FRAME_BYTES_MAX).map(Bytes::from).ok_or(CodecError::Malformed)
}
