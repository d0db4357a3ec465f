//! Write sets that take several log entries.
//!
//! In one entry, a large write set would delay the heartbeats and syncs behind it, and a lost message would repeat all of
//! it. The [`Batch`] of a part has two items: a [`Header`], and the next bytes of the write set. It takes effect with its
//! last part.
//!
//! Since data format 4, a write set above 1 MiB takes one entry for each 256 KiB. A header is the byte `L`, the version
//! 1, and the GTID, the offset and the length of the write set. No Raft snapshot ends between the parts of a write set.

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_model::limits::wire::LARGE_WRITE_SET_BYTES_MAX;
use polyarch_model::model::write_set::WriteSet;
use serde::{Deserialize, Serialize};

use crate::format::{decode, encode};
use crate::types::{Batch, Summary};

const PART_BYTES: usize = 256 << 10;
/// The first byte of a header. No write set begins with it.
const KIND: u8 = b'L';

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) dot: Dot,
    offset: usize,
    /// The length of the write set.
    len: usize,
}

/// The first parts of a write set, as far as they are committed.
pub(crate) struct Partial {
    /// The state before the first part. A snapshot ends there, so that the log keeps all parts.
    pub(crate) before: Summary,
    dot: Dot,
    bytes: Vec<u8>,
}

/// What a committed part does.
pub(crate) enum Joined {
    Incomplete(Partial),
    Complete(Bytes),
    /// The parts before it are missing.
    Void,
}

/// The entries for a write set.
pub(crate) fn split(after: Option<Dot>, write_set: &Bytes) -> impl Iterator<Item = Batch> {
    let dot = WriteSet::peek_dot(write_set).expect("the replica has encoded it");
    (0..write_set.len()).step_by(PART_BYTES).map(move |offset| {
        let end = write_set.len().min(offset + PART_BYTES);
        let header = [vec![KIND], encode(&Header { dot, offset, len: write_set.len() })].concat();
        Batch { after, write_sets: vec![header.into(), write_set.slice(offset..end)] }
    })
}

/// The header and the bytes of a part, if the entry is one.
pub(crate) fn part_of(batch: &Batch) -> Option<(Header, &Bytes)> {
    let [header, bytes] = &batch.write_sets[..] else { return None };
    Some((decode(header.strip_prefix(&[KIND])?)?, bytes))
}

/// Appends a part to the earlier ones. `summary` is the state before its entry.
pub(crate) fn join(earlier: Option<Partial>, header: &Header, bytes: &[u8], summary: &Summary) -> Joined {
    let mut partial = match earlier {
        _ if header.offset == 0 => Partial { before: summary.clone(), dot: header.dot, bytes: Vec::new() },
        Some(partial) if partial.dot == header.dot && partial.bytes.len() == header.offset => partial,
        _ => return Joined::Void,
    };
    // Growing in steps would copy all earlier parts, and delay heartbeats.
    partial.bytes.reserve_exact(header.len.min(LARGE_WRITE_SET_BYTES_MAX).saturating_sub(header.offset));
    partial.bytes.extend_from_slice(bytes);
    if partial.bytes.len() < header.len {
        return Joined::Incomplete(partial);
    }
    Joined::Complete(partial.bytes.into())
}
