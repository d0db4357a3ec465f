//! The transfer of one backup, full or incremental, from a node into a directory.

use std::sync::Arc;

use bytes::Bytes;
use indicatif::ProgressBar;
use jiff::Timestamp;
use polyarch_client::{Error, MemberStatus, NodeAddress, SnapshotStream, StatusView};
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::replication::snapshot::{SnapshotId, SnapshotPart};
use polyarch_model::text::plural;
use polyarch_store::files::Directory;
use polyarch_store::{BackupDirectory, BackupOrigin, SnapshotReceiver};
use tokio::sync::mpsc;
use tokio::task::{JoinError, spawn_blocking};

use super::donors::{Donors, Gaps};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::terminal::note;

/// The number of received frames that can wait for the disk.
const FRAMES_AHEAD: usize = 8;

/// The receiver of the backup's file.
type Incoming = SnapshotReceiver<Directory>;

struct Transfer<'a> {
    connection: &'a Connection,
    donors: Donors,
    directory: Arc<BackupDirectory>,
    progress: &'a ProgressBar,
}

/// Takes an increment that continues from `since`, or else a full backup. `may_be_full`: whether a full backup replaces an
/// increment that no node can send.
pub(super) async fn back_up(
    connection: &Connection,
    directory: BackupDirectory,
    since: Option<&ChainHeads>,
    may_be_full: bool,
    progress: &ProgressBar,
) -> Result<Gaps, Failure> {
    let donors = Donors::find(connection).await?;
    let transfer = Transfer { connection, donors, directory: Arc::new(directory), progress };
    let status = match since {
        Some(since) => transfer.fetch_increment(since, may_be_full).await?,
        None => transfer.fetch_full().await?,
    };
    let directory = Arc::into_inner(transfer.directory).expect("the writing thread has ended");
    let origin = BackupOrigin {
        cluster: connection.client.cluster().to_owned(),
        authority: connection.client.authority_sha256().to_owned(),
        version: status.version.clone(),
        time: format!("{:.0}", Timestamp::now()),
    };
    progress.set_message("verifying the backup");
    let completed = spawn_blocking(move || directory.complete(origin)).await;
    let manifest = completed.map_err(|error| interrupted(&error))??;
    Ok(transfer.donors.gaps(&status, &manifest))
}

/// The responding member, or the node of `--node`.
pub(super) async fn responding(connection: &Connection) -> Result<(NodeAddress, StatusView), Failure> {
    let (node, status) = connection.member_status().await?;
    if status.status == Some(MemberStatus::Removed) && !connection.is_picked {
        return Err(Failure::refused(format_args!("only {node} responds, which is removed and has outdated data"))
            .hint("start a member, or choose the removed node with --node"));
    }
    Ok((node, status))
}

pub(super) fn is_member(status: &StatusView) -> bool {
    status.status.is_some_and(|own| own != MemberStatus::Removed)
}

impl Transfer<'_> {
    /// Fetches the missing parts, and returns the donor's status.
    async fn fetch_full(&self) -> Result<StatusView, Failure> {
        let begun = self.directory.begun()?.filter(|begun| begun.id() != SnapshotId::INCREMENT);
        let (node, status) = self.donor(begun.as_ref())?;
        let client = &self.connection.client;
        let stream = match &begun {
            Some(begun) if begun.is_whole() => return Ok(status.clone()),
            Some(begun) => client.resume_snapshot(node, begun.resume(), begun.fetch_rest().log_held).await?,
            None => client.snapshot_of(node, None).await?,
        };
        match self.receive(stream, begun).await? {
            Some(error) => Err(error.into()),
            None => Ok(status.clone()),
        }
    }

    /// Tries one member after another, because their logs reach back differently far. It always starts over.
    async fn fetch_increment(&self, since: &ChainHeads, may_be_full: bool) -> Result<StatusView, Failure> {
        let client = &self.connection.client;
        let mut reasons = Vec::new();
        for (node, status) in &self.donors.nodes {
            let error = match client.increment_of(node, since.clone()).await {
                Ok(stream) => self.receive(stream, None).await?,
                Err(error) => Some(error),
            };
            match error {
                None => return Ok(status.clone()),
                Some(Error::SnapshotGivenUp { node, reason }) => reasons.push(format!("{node}: {reason}")),
                Some(error) => return Err(error.into()),
            }
        }
        let problem = format!("no node can continue the earlier backup: {}", reasons.join("; "));
        if may_be_full {
            let place = client.placement_name().map(|name| format!(" of placement `{name}`")).unwrap_or_default();
            self.progress.suspend(|| note(&format!("taking a full backup{place}, because {problem}")));
            return self.fetch_full().await;
        }
        Err(Failure::refused(problem).hint(
            "take a full backup without --since, and continue from that. If the logs were too short, take increments \
             more often or raise `log_hours_min` and `log_mib_max`",
        ))
    }

    /// The node to back up: the best one or, for an incomplete backup, its donor.
    fn donor(&self, begun: Option<&Incoming>) -> Result<&(NodeAddress, StatusView), Failure> {
        let Some(begun) = begun.map(Incoming::begun) else { return Ok(&self.donors.nodes[0]) };
        let is_it =
            |status: &StatusView| status.server_id == begun.donor && status.cluster_id == begun.cluster_id.to_string();
        if let Some(donor) = self.donors.nodes.iter().find(|(_, status)| is_it(status)) {
            return Ok(donor);
        }
        let donor = begun.donor;
        Err(Failure::refused(format_args!(
            "the directory contains an incomplete backup of server {donor}, which is not the responding node"
        ))
        .hint("choose that node with --node, or use a new directory"))
    }

    /// Stores a stream, and returns the node's error if it has one. A disk error takes precedence, because it also
    /// interrupts the transfer.
    async fn receive(&self, mut stream: SnapshotStream, begun: Option<Incoming>) -> Result<Option<Error>, Failure> {
        let (frames, incoming) = mpsc::channel(FRAMES_AHEAD);
        let directory = Arc::clone(&self.directory);
        let progress = self.progress.clone();
        let storing = spawn_blocking(move || store(&directory, begun, incoming, &progress));
        let forwarded = forward(&mut stream, frames).await;
        storing.await.map_err(|error| interrupted(&error))??;
        Ok(forwarded.err())
    }
}

/// Forwards frames to the writer. It ends early if the writer has stopped, which then reports the error.
async fn forward(stream: &mut SnapshotStream, frames: mpsc::Sender<Bytes>) -> Result<(), Error> {
    while let Some(frame) = stream.next().await? {
        if frames.send(frame).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Writes frames to the disk, on its own thread.
fn store(
    directory: &BackupDirectory,
    mut begun: Option<Incoming>,
    mut incoming: mpsc::Receiver<Bytes>,
    progress: &ProgressBar,
) -> Result<(), Failure> {
    let Some(first) = incoming.blocking_recv() else { return Ok(()) };
    let resumes = matches!(SnapshotPart::decode(&first), Ok(SnapshotPart::Resumed(_)));
    let mut receiver = match begun.take().filter(|_| resumes) {
        Some(mut begun) => {
            begun.push(&first)?;
            begun
        }
        None => directory.begin(&first)?,
    };
    while let Some(frame) = incoming.blocking_recv() {
        receiver.push(&frame)?;
        let so_far = receiver.progress();
        progress.set_message(format!(
            "{}, {}",
            plural(so_far.records, "record"),
            plural(so_far.write_sets, "write set")
        ));
        progress.set_position(so_far.bytes);
    }
    Ok(())
}

fn interrupted(error: &JoinError) -> Failure {
    Failure::refused(format_args!("the backup was interrupted: {error}"))
}
