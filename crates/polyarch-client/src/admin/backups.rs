//! Requests for backups.

use polyarch_crdt::AppliedSet;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::replication::increment::IncrementFetch;
use polyarch_model::replication::snapshot::Resume;
use polyarch_model::replication::snapshot_transfer::SnapshotFetch;
use polyarch_model::replication::undo_filter::UndoFilter;

use super::snapshot::{Fetch, SnapshotStream};
use crate::address::NodeAddress;
use crate::client::Client;
use crate::error::Error;

/// # Operations: backups
impl Client {
    /// Streams a snapshot of a running node, for a backup: its records, and the write sets that arrive during the
    /// transfer. Requires the role `admin`.
    ///
    /// With `resume`, the node continues an earlier transfer if it still has the required data, and otherwise starts
    /// over. The first frame shows which. Frames are encoded like those between nodes (`SnapshotPart` of
    /// polyarch-model).
    ///
    /// # Errors
    /// [`Error::Unreachable`] or [`Error::TimedOut`]. [`Error::SnapshotGivenUp`] if the node rejects the request.
    /// [`Error::SnapshotBrokeOff`] if the connection is lost.
    pub async fn snapshot_of(&self, node: &NodeAddress, resume: Option<Resume>) -> Result<SnapshotStream, Error> {
        SnapshotStream::open(&self.only(node), Fetch::Snapshot(SnapshotFetch { resume, ..SnapshotFetch::default() }))
            .await
    }

    /// Resumes a snapshot like [`snapshot_of`](Self::snapshot_of), without repeating the write sets in `log_held`, which
    /// the earlier transfer delivered.
    ///
    /// # Errors
    /// As [`snapshot_of`](Self::snapshot_of).
    pub async fn resume_snapshot(
        &self,
        node: &NodeAddress,
        resume: Resume,
        log_held: AppliedSet,
    ) -> Result<SnapshotStream, Error> {
        SnapshotStream::open(&self.only(node), Fetch::Snapshot(SnapshotFetch { resume: Some(resume), log_held })).await
    }

    /// Streams the write sets that a node has and an earlier backup is missing, as a snapshot without records. `since`
    /// is the content of that backup's last frame, and must be of the same cluster or placement.
    ///
    /// # Errors
    /// As [`snapshot_of`](Self::snapshot_of). [`Error::SnapshotGivenUp`], also from the stream, if the node's log does
    /// not continue that backup.
    pub async fn increment_of(&self, node: &NodeAddress, since: ChainHeads) -> Result<SnapshotStream, Error> {
        SnapshotStream::open(&self.only(node), Fetch::Increment(IncrementFetch { since })).await
    }

    /// Like [`increment_of`](Self::increment_of), or without `since` like [`snapshot_of`](Self::snapshot_of), but the
    /// node does not count it as its last backup.
    #[doc(hidden)]
    pub async fn read_for_undo(&self, node: &NodeAddress, since: Option<ChainHeads>) -> Result<SnapshotStream, Error> {
        self.read_part_for_undo(node, since, None).await
    }

    /// Like [`read_for_undo`](Self::read_for_undo), for the write sets and records that a filter selects.
    #[doc(hidden)]
    pub async fn read_part_for_undo(
        &self,
        node: &NodeAddress,
        since: Option<ChainHeads>,
        filter: Option<UndoFilter>,
    ) -> Result<SnapshotStream, Error> {
        let fetch = match since {
            Some(since) => Fetch::Increment(IncrementFetch { since }),
            None => Fetch::Snapshot(SnapshotFetch::default()),
        };
        SnapshotStream::open(&self.only(node), Fetch::ForUndo(Box::new(fetch), filter.map(Box::new))).await
    }
}
