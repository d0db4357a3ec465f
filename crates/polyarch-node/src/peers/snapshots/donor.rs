//! Sends snapshots to members and backups to clients, each on a stream of its own.

use std::sync::Arc;
use std::time::Duration;

use polyarch_crdt::AppliedSet;
use polyarch_model::replication::increment::{IncrementError, IncrementFetch, IncrementSource};
use polyarch_model::replication::snapshot::{SnapshotBegin, SnapshotId, SnapshotPart, SnapshotSource, SnapshotStep};
use polyarch_model::replication::snapshot_transfer::{SnapshotFetch, compress_part};
use polyarch_model::replication::undo_filter::{FilteredLog, UndoFilter};
use polyarch_protocol::LinkId;
use polyarch_protocol::peer::ClusterId;
use polyarch_store::DonorRecords;
use polyarch_transport::{Alpn, CloseCode, FrameWriter};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;
use tracing::{info, warn};

use super::filtered::FilteredRecords;
use super::resumable::{ResumableSnapshot, ResumableSnapshots};
use crate::channels::{Pinned, SentBackup, ToDriver, ToDriverSender};
use crate::config::CompressionConfig;
use crate::random::random_u128;
use crate::view::{LogReader, View};

/// The most concurrent snapshot scans. A member that is rejected retries.
pub(super) const SNAPSHOTS_MAX: usize = 4;
/// Parts that are read before they are sent.
const PARTS_AHEAD: usize = 4;
/// How long a client may read nothing before its transfer is abandoned.
const STALL_MAX: Duration = Duration::from_secs(30);
/// The same for a member. Its reads are visible here only as flow-control credit, which comes once per MiB.
const MEMBER_STALL_MAX: Duration = Duration::from_secs(600);

/// Why a snapshot or an increment is requested.
pub(crate) enum Purpose {
    Member,
    Backup,
    Undo(Option<Box<UndoFilter>>),
}

impl Purpose {
    fn into_filter(self) -> Option<UndoFilter> {
        if let Self::Undo(filter) = self { filter.map(|filter| *filter) } else { None }
    }
}

/// Serves snapshots.
pub(crate) struct Donor {
    pub(crate) view: Arc<View>,
    pub(crate) log: LogReader,
    pub(crate) driver: ToDriverSender,
    pub(crate) cluster_id: ClusterId,
    pub(crate) server_id: u32,
    compression: CompressionConfig,
    /// One permit for each transfer that may run.
    transfers: Arc<Semaphore>,
    snapshots: Arc<ResumableSnapshots>,
}

impl Donor {
    pub(crate) fn new(
        view: Arc<View>,
        log: LogReader,
        driver: ToDriverSender,
        cluster_id: ClusterId,
        server_id: u32,
        compression: CompressionConfig,
    ) -> Self {
        let (transfers, snapshots) = (Arc::new(Semaphore::new(SNAPSHOTS_MAX)), Arc::default());
        Self { view, log, driver, cluster_id, server_id, compression, transfers, snapshots }
    }

    /// Serves a snapshot request on the stream that it arrived on. `to` describes the receiver, for the log. `site` is
    /// its server id if it is a restricted site.
    pub(crate) async fn serve(
        self: Arc<Self>,
        frame: &[u8],
        mut writer: FrameWriter,
        to: String,
        site: Option<u32>,
        purpose: Purpose,
    ) {
        let (request, accepts_compression) = match SnapshotFetch::decode(frame) {
            Ok(request) => request,
            Err(error) => return give_up(&mut writer, error.to_string()).await,
        };
        let Ok(_permit) = self.transfers.clone().try_acquire_owned() else {
            return give_up(&mut writer, format!("the donor is already sending {SNAPSHOTS_MAX} snapshots")).await;
        };
        let (snapshot, mut source) = match self.resume_or_begin(request, site).await {
            Ok(snapshot) => snapshot,
            Err(reason) => return give_up(&mut writer, reason).await,
        };
        let id = snapshot.begin.id;
        info!(%to, %id, "sending a snapshot");
        let compresses = accepts_compression && self.compression.applies_to(writer.connection().remote_address());
        let donor = self.clone();
        let scanned = snapshot.clone();
        let is_backup = matches!(purpose, Purpose::Backup);
        let filter = purpose.into_filter();
        let read = move |parts: &_| donor.read(&scanned, &mut source, filter.as_ref(), parts, compresses);
        match send(&mut writer, read).await {
            Ok(records) => {
                info!(%to, %id, records, "sent a snapshot");
                self.snapshots.release(id);
                if is_backup {
                    self.note_backup(snapshot.begin.start.heads.applied().clone(), false);
                }
            }
            Err(reason) => {
                warn!(%to, %id, %reason, "a snapshot transfer was interrupted");
                writer.reset(CloseCode::NONE);
                self.snapshots.hold(snapshot);
            }
        }
    }

    /// Serves a client's request for an incremental backup, as [`Donor::serve`] does for a full one.
    pub(crate) async fn serve_increment(
        self: Arc<Self>,
        frame: &[u8],
        mut writer: FrameWriter,
        to: String,
        purpose: Purpose,
    ) {
        let Ok(_permit) = self.transfers.clone().try_acquire_owned() else {
            return give_up(&mut writer, format!("the donor is already sending {SNAPSHOTS_MAX} snapshots")).await;
        };
        let mut source = match self.increment(frame).await {
            Ok(source) => source,
            Err(reason) => return give_up(&mut writer, reason).await,
        };
        let compresses = self.compression.applies_to(writer.connection().remote_address());
        let applied = source.target().applied().clone();
        let donor = self.clone();
        let is_backup = matches!(purpose, Purpose::Backup);
        let filtered = purpose.into_filter().map(FilteredLog::new);
        match send(&mut writer, move |parts| donor.read_increment(&mut source, filtered, parts, compresses)).await {
            Ok(()) => {
                info!(%to, "sent an incremental backup");
                if is_backup {
                    self.note_backup(applied, true);
                }
            }
            Err(reason) => {
                warn!(%to, %reason, "an incremental backup was interrupted");
                writer.reset(CloseCode::NONE);
            }
        }
    }

    fn note_backup(&self, applied: AppliedSet, is_increment: bool) {
        // The driver may have stopped.
        let _ = self.driver.send(ToDriver::BackedUp(SentBackup { applied, is_increment }));
    }

    async fn increment(&self, frame: &[u8]) -> Result<IncrementSource, String> {
        let IncrementFetch { since } = IncrementFetch::decode(frame).map_err(|error| error.to_string())?;
        let Pinned { pin } = self.pin().await?;
        // The catalog is read after the pin, so it has every mark that the increment would have.
        let published = self.view.published();
        if let Some(dot) = published.catalog.restores().discarded(since.applied(), &published.applied) {
            return Err(IncrementError::Discarded(dot).to_string());
        }
        let source = IncrementSource::new(self.cluster_id, self.server_id, pin.start(), since, &self.log);
        source.map_err(|error| error.to_string())
    }

    fn read_increment(
        &self,
        source: &mut IncrementSource,
        mut filtered: Option<FilteredLog>,
        parts: &mpsc::Sender<Vec<u8>>,
        compresses: bool,
    ) -> Result<(), String> {
        while let Some(part) = source.next_part(&self.log).map_err(|error| error.to_string())? {
            let sent = match &mut filtered {
                Some(log) => log.apply(part).map_err(|error| error.to_string())?,
                None => vec![part],
            };
            sent.into_iter().try_for_each(|part| queue(parts, part.encode(), compresses))?;
        }
        Ok(())
    }

    /// The requested scan, if it is still held, or else a new scan.
    async fn resume_or_begin(
        &self,
        request: SnapshotFetch,
        site: Option<u32>,
    ) -> Result<(Arc<ResumableSnapshot>, SnapshotSource), String> {
        if let Some((snapshot, resume)) = self.snapshots.resume(&request).zip(request.resume) {
            let source = SnapshotSource::resumed(snapshot.begin.clone(), snapshot.pin.position(), resume.keys);
            return Ok((snapshot, source.without_log(request.log_held)));
        }
        let Pinned { pin } = self.pin().await?;
        let start = pin.start().outline();
        let id = SnapshotId(random_u128());
        let begin = SnapshotBegin { id, cluster_id: self.cluster_id, donor: self.server_id, start };
        let source = SnapshotSource::new(begin.clone(), pin.position());
        Ok((self.snapshots.begin(begin, pin, site), source))
    }

    /// Whether the member on this link has sent its hello and was accepted.
    pub(crate) async fn knows(&self, link: LinkId) -> bool {
        let (sender, known) = oneshot::channel();
        let _ = self.driver.send(ToDriver::IsEstablished(link, sender));
        known.await.unwrap_or(false)
    }

    /// Pins what is durable now.
    async fn pin(&self) -> Result<Pinned, String> {
        let (sender, pinned) = oneshot::channel();
        let _ = self.driver.send(ToDriver::Pin(sender));
        pinned.await.map_err(|_| "the donor's log no longer accepts writes".to_owned())
    }

    fn read(
        &self,
        snapshot: &ResumableSnapshot,
        source: &mut SnapshotSource,
        filter: Option<&UndoFilter>,
        parts: &mpsc::Sender<Vec<u8>>,
        compresses: bool,
    ) -> Result<u64, String> {
        let published_end = || self.view.published().position;
        let all = DonorRecords { records: &self.view.records, log: &self.log, published_end };
        let records = FilteredRecords { all, records: &self.view.records, filter };
        loop {
            if !snapshot.pin.is_valid() {
                return Err("the donor merged another snapshot during the transfer".to_owned());
            }
            match source.poll(&records) {
                SnapshotStep::Part(part) => queue(parts, part, compresses)?,
                SnapshotStep::AwaitDurable => self.sync()?,
                SnapshotStep::Done => return Ok(source.records()),
                SnapshotStep::Failed(reason) => return Err(reason),
            }
        }
    }

    /// Returns when all that is published now is durable.
    fn sync(&self) -> Result<(), String> {
        let (sender, pinned) = oneshot::channel();
        let _ = self.driver.send(ToDriver::Pin(sender));
        pinned.blocking_recv().map(drop).map_err(|_| "the donor's log no longer accepts writes".to_owned())
    }
}

/// Runs `read` on its own thread, and sends its parts at the receiver's pace.
async fn send<T: Send + 'static>(
    writer: &mut FrameWriter,
    read: impl FnOnce(&mpsc::Sender<Vec<u8>>) -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let (sender, mut parts) = mpsc::channel(PARTS_AHEAD);
    let reading = tokio::task::spawn_blocking(move || read(&sender));
    let stall_max = if writer.connection().alpn() == Alpn::Peer { MEMBER_STALL_MAX } else { STALL_MAX };
    while let Some(part) = parts.recv().await {
        writer.queue(&part);
        writer.flush_unless_stalled(stall_max).await.map_err(|error| error.to_string())?;
    }
    match reading.await.map_err(|error| error.to_string())? {
        Ok(result) => {
            writer.finish().await.map_err(|error| error.to_string())?;
            // Megabytes may still be buffered. They are within the receiver's window, so they wait only for the link.
            writer.delivered().await.map_err(|error| error.to_string())?;
            Ok(result)
        }
        Err(reason) => {
            give_up(writer, reason.clone()).await;
            Err(reason)
        }
    }
}

fn queue(parts: &mpsc::Sender<Vec<u8>>, part: Vec<u8>, compresses: bool) -> Result<(), String> {
    let part = if compresses { compress_part(part) } else { part };
    parts.blocking_send(part).map_err(|_| "the receiver disconnected".to_owned())
}

pub(crate) async fn give_up(writer: &mut FrameWriter, reason: String) {
    writer.queue(&SnapshotPart::GivenUp(reason).encode());
    // The receiver may be gone.
    let _ = timeout(STALL_MAX, async {
        writer.flush().await?;
        writer.finish().await?;
        writer.delivered().await
    })
    .await;
}
