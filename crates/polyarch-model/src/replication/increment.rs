//! Incremental backups: the write sets of a donor's log that an earlier backup is missing.
//!
//! An increment is a snapshot without records. Its V is the end of the earlier backup, and its W is the union of V and
//! the donor's frontier. Both are chain heads and not log positions, so any member can be the donor.
//!
//! The donor responds with `GivenUp` in three cases:
//!
//! - The donor's log is missing a write set after V.
//! - The donor's running hash at one of its heads differs from that of W.
//! - V has a write set whose own server has lost it. The cluster may then have been restored to an earlier state.

use bytes::Bytes;
use polyarch_crdt::Dot;
use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, Kind};
use crate::frontier::Frontier;
use crate::model::chain::ChainHeads;
use crate::model::cluster_id::ClusterId;
use crate::model::write_set::WriteSet;
use crate::replication::snapshot::{FrontierOutline, PART_BYTES, SnapshotBegin, SnapshotId, SnapshotPart};
use crate::storage::{LogPosition, LogReadError, LogSource};

impl SnapshotId {
    /// The id of every increment. It distinguishes an increment from the snapshot of a node without records.
    pub const INCREMENT: Self = Self(u128::from_be_bytes(*b"polyarch-incrmnt"));
}

/// A client's request for an increment, sent on its own stream.
///
/// Frame: kind (1), version (1), then this in postcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementFetch {
    /// The end of the earlier backup.
    pub since: ChainHeads,
}

/// Precedes a client's request for a snapshot or an increment that an undo reads. The node does not count it as a backup.
pub const UNDO_READ_HEADER: [u8; 2] = [Kind::UndoRead as u8, 1];

impl IncrementFetch {
    /// The bytes of its frame.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::IncrementFetch, self)
    }

    /// Reads a frame.
    ///
    /// # Errors
    /// When the bytes are not this request.
    pub fn decode(frame: &[u8]) -> Result<Self, CodecError> {
        codec::decode(Kind::IncrementFetch, frame)
    }

    /// Whether a frame requests an increment.
    pub fn is_kind(frame: &[u8]) -> bool {
        frame.first() == Some(&(Kind::IncrementFetch as u8))
    }
}

/// Why a donor cannot continue an earlier backup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IncrementError {
    /// The log was pruned, or a snapshot brought write sets that the earlier backup is missing.
    #[error("its log does not reach back to the earlier backup")]
    Unlogged,
    /// The donor and the earlier backup have different write sets with one GTID.
    #[error("it has another history than the earlier backup up to {0}")]
    Fork(Dot),
    /// The cluster was restored to an earlier state. The chain would bring back what that restore discarded.
    #[error("the earlier backup has {0}, which the cluster has lost or discarded in a restore")]
    Discarded(Dot),
    /// The log cannot be read.
    #[error("{0}")]
    Unreadable(String),
}

/// The donor's side of an increment. It stores only its position.
#[derive(Debug)]
pub struct IncrementSource {
    /// The first part, until it is sent.
    begin: Option<SnapshotBegin>,
    /// The earlier backup and the write sets that were sent.
    sent: ChainHeads,
    /// What the donor had when the transfer began.
    target: ChainHeads,
    /// `None` after the last part.
    next: Option<LogPosition>,
}

impl IncrementSource {
    /// An increment from `since` up to `frontier`, all of which must be durable in `log`.
    ///
    /// # Errors
    /// [`IncrementError::Unlogged`] and [`IncrementError::Discarded`].
    pub fn new(
        cluster_id: ClusterId,
        donor: u32,
        frontier: &Frontier,
        since: ChainHeads,
        log: &impl LogSource,
    ) -> Result<Self, IncrementError> {
        // A donor can lag. But a write set is gone if its own server is missing it, or has continued without it.
        let is_discarded = |dot: &Dot| {
            let newest = frontier.newest_epoch(dot.origin.server_id);
            dot.origin.server_id == donor || newest.is_some_and(|epoch| since.applied().seq(epoch) == 0)
        };
        if let Some(dot) = since.applied().since(frontier.heads.applied()).iter().find(is_discarded) {
            return Err(IncrementError::Discarded(dot));
        }
        let mark = log.last_mark(&|heads| since.applied().includes_all(heads.applied()));
        let next = Some(mark.ok_or(IncrementError::Unlogged)?.position);
        let start = FrontierOutline { heads: since.clone(), ..FrontierOutline::default() };
        let begin = Some(SnapshotBegin { id: SnapshotId::INCREMENT, cluster_id, donor, start });
        Ok(Self { begin, sent: since, target: frontier.heads.clone(), next })
    }

    /// What the donor had when the transfer began.
    pub fn target(&self) -> &ChainHeads {
        &self.target
    }

    /// The next part, or `None` after the last.
    ///
    /// # Errors
    /// See [`IncrementError`]. The parts so far are then useless.
    pub fn next_part(&mut self, log: &impl LogSource) -> Result<Option<SnapshotPart>, IncrementError> {
        if let Some(begin) = self.begin.take() {
            return Ok(Some(SnapshotPart::Begin(begin)));
        }
        while let Some(from) = self.next {
            if self.sent.applied().includes_all(self.target.applied()) {
                self.next = None;
                return self.end().map(Some);
            }
            let write_sets = self.read(log, from)?;
            if !write_sets.is_empty() {
                return Ok(Some(SnapshotPart::Log(write_sets)));
            }
        }
        Ok(None)
    }

    /// The missing write sets in the next part of the log.
    fn read(&mut self, log: &impl LogSource, from: LogPosition) -> Result<Vec<Bytes>, IncrementError> {
        let batch = log.read(from, PART_BYTES).map_err(|error| match error {
            LogReadError::Removed(_) => IncrementError::Unlogged,
            error => IncrementError::Unreadable(error.to_string()),
        })?;
        if batch.next == from {
            return Err(IncrementError::Unlogged);
        }
        self.next = Some(batch.next);
        let mut missing = Vec::new();
        for bytes in batch.write_sets {
            let dot = WriteSet::peek_dot(&bytes).map_err(|error| IncrementError::Unreadable(error.to_string()))?;
            if self.sent.applied().includes(dot) || !self.target.applied().includes(dot) {
                continue;
            }
            if dot.seq != self.sent.applied().seq(dot.origin) + 1 {
                return Err(IncrementError::Unlogged);
            }
            self.sent.extend(dot, &bytes);
            missing.push(bytes);
        }
        Ok(missing)
    }

    /// The hashes continue those of the earlier backup, so they equal the donor's only if both have one history.
    fn end(&self) -> Result<SnapshotPart, IncrementError> {
        match self.sent.fork_from(&self.target) {
            Some(dot) => Err(IncrementError::Fork(dot)),
            None => Ok(SnapshotPart::End(self.sent.clone())),
        }
    }
}
