//! Receives a snapshot into a file.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use polyarch_model::limits::wire;
use polyarch_model::replication::snapshot::SnapshotPart;
use polyarch_model::replication::snapshot_transfer::{SnapshotFetch, decompress_part};
use polyarch_protocol::peer::ClusterId;
use polyarch_store::files::Directory;
use polyarch_transport::Connection;
use tokio::sync::mpsc;
use tracing::warn;

use crate::channels::{FetchError, Incoming};

/// The most frames that are read ahead of the disk writes.
const FRAMES_AHEAD: usize = 8;
/// How long a donor may send no byte, on a LAN.
const SILENT_MAX: Duration = Duration::from_secs(30);

/// The progress of a fetch, for status requests.
#[derive(Debug, Default)]
pub(crate) struct SnapshotProgress {
    pub(crate) records: AtomicU64,
    pub(crate) bytes: AtomicU64,
}

/// A snapshot that is to be fetched.
pub(crate) struct Fetch {
    pub(crate) connection: Connection,
    /// The donor's server id.
    pub(crate) donor: u32,
    pub(crate) cluster_id: ClusterId,
    pub(crate) files: Directory,
    /// The disk space that stays free for the log and the checkpoints.
    pub(crate) floor_bytes: u64,
    pub(crate) progress: Arc<SnapshotProgress>,
}

impl Fetch {
    /// Fetches the complete snapshot, or resumes an earlier fetch.
    pub(crate) async fn run(self) -> Result<Incoming, FetchError> {
        let Self { connection, donor, cluster_id, files, floor_bytes, progress } = self;
        let opened = files.clone();
        let held = tokio::task::spawn_blocking(move || Incoming::open(opened)).await;
        // An unreadable partial snapshot is fetched from the start.
        let held = held.map_err(|error| error.to_string())?.unwrap_or_else(|error| {
            warn!(%error, "cannot resume a partially received snapshot");
            None
        });
        let is_first = held.is_none();
        let mut held = held.filter(|held| held.begun().donor == donor && held.begun().cluster_id == cluster_id);
        if let Some(whole) = held.take_if(|held| held.is_whole()) {
            return Ok(whole);
        }
        let rest = held.as_ref().map_or_else(SnapshotFetch::default, Incoming::fetch_rest);
        let (mut writer, mut reader) = connection.open_bi().await.map_err(|reason| reason.to_string())?;
        writer.queue(&rest.encode());
        writer.flush().await.map_err(|error| error.to_string())?;

        let (frames, incoming) = mpsc::channel(FRAMES_AHEAD);
        let mut part_writer =
            PartWriter { held, files, floor_bytes, donor, cluster_id, progress, is_first, has_advanced: false };
        let written = tokio::task::spawn_blocking(move || (part_writer.all(incoming), part_writer.has_advanced));
        let broken = loop {
            match reader.next_unless_stalled(wire::LARGE_FRAME_BYTES_MAX, SILENT_MAX + connection.delay_max()).await {
                Ok(Some(frame)) => {
                    // After an error the writer accepts no more frames, and returns that error.
                    if frames.send(frame).await.is_err() {
                        break None;
                    }
                }
                Ok(None) => break None,
                Err(error) => break Some(error.to_string()),
            }
        };
        drop(frames);
        let (written, has_advanced) = written.await.map_err(|error| error.to_string())?;
        written.map_err(|reason| match broken {
            Some(broken) if has_advanced => FetchError::Interrupted(broken),
            broken => FetchError::Failed(broken.unwrap_or(reason)),
        })
    }
}

/// Writes frames to the disk, on its own thread.
struct PartWriter {
    held: Option<Incoming>,
    files: Directory,
    floor_bytes: u64,
    donor: u32,
    cluster_id: ClusterId,
    progress: Arc<SnapshotProgress>,
    /// Whether no earlier transfer left a file.
    is_first: bool,
    /// Whether the file has more than before. Starting over does not count: a donor that cannot resume must be abandoned.
    has_advanced: bool,
}

impl PartWriter {
    fn all(&mut self, mut incoming: mpsc::Receiver<Bytes>) -> Result<Incoming, String> {
        let Some(first) = incoming.blocking_recv() else { return Err("the donor sent no data".to_owned()) };
        let held_id = self.held.as_ref().map(Incoming::id);
        let mut receiver = self.begin(&decompress_part(first).map_err(|error| error.to_string())?)?;
        let begun_at = receiver.fetch_rest();
        while let Some(frame) = incoming.blocking_recv() {
            if let Some(free) = polyarch_store::unclaimed_bytes(&self.files).filter(|free| *free < self.floor_bytes) {
                // The partial snapshot would otherwise occupy that space until an operator frees more.
                receiver.remove().map_err(|error| error.to_string())?;
                return Err(format!(
                    "the snapshot leaves {free} bytes of free disk space, below the minimum of {}",
                    self.floor_bytes
                ));
            }
            let part = decompress_part(frame).map_err(|error| error.to_string())?;
            receiver.push(&part).map_err(|error| error.to_string())?;
            let progress = receiver.progress();
            self.progress.records.store(progress.records, Ordering::Relaxed);
            self.progress.bytes.store(progress.bytes, Ordering::Relaxed);
        }
        self.has_advanced = (self.is_first || held_id == Some(receiver.id())) && receiver.fetch_rest() != begun_at;
        match receiver.is_whole() {
            true => Ok(receiver),
            false => Err("the transfer ended before the snapshot was complete".to_owned()),
        }
    }

    /// The first part shows whether the donor resumes the stored transfer.
    fn begin(&mut self, frame: &Bytes) -> Result<Incoming, String> {
        match SnapshotPart::decode(frame).map_err(|error| error.to_string())? {
            SnapshotPart::Begin(begin) if begin.cluster_id != self.cluster_id || begin.donor != self.donor => {
                Err(format!("the snapshot is from server {} of cluster {}", begin.donor, begin.cluster_id))
            }
            SnapshotPart::Begin(_) => Incoming::begin(self.files.clone(), frame).map_err(|error| error.to_string()),
            SnapshotPart::GivenUp(reason) => Err(reason),
            _ => {
                let mut held =
                    self.held.take().ok_or_else(|| "the donor resumed a transfer that was not requested".to_owned())?;
                held.push(frame).map_err(|error| error.to_string())?;
                Ok(held)
            }
        }
    }
}
