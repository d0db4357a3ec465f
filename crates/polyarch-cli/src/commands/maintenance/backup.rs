//! `polyarch backup`: back up a running node to a directory or to standard output.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use polyarch_client::{Client, MemberStatus, NodeAddress, Obstacle, PlacementName, SnapshotStream, StatusView};
use polyarch_protocol::{SnapshotPart, plural};
use polyarch_store::files::Directory;
use polyarch_store::{BackupDirectory, BackupDirectoryError, BackupManifest, BackupOrigin, SnapshotReceiver};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::archive;
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::json::BackupObject;
use crate::signals::StopSignals;
use crate::terminal::{Output, note, shell_word};

/// The number of received frames that can wait for the disk.
const FRAMES_AHEAD: usize = 8;
const KEY_WARNING: &str = "the backup contains the cluster key; protect it like a node's data directory";

/// Back up a running node into a new directory, or to standard output
#[derive(Debug, Args)]
#[command(after_help = "\
Backs up the responding node: a snapshot of its records, plus the write sets that it applied while the records were \
read. Writes are not blocked. Requires the admin role.

The command creates the directory, and writes manifest.toml when the backup is complete. Run the same command again \
to resume an interrupted backup. The backup starts over if the node has restarted or more than 10 minutes have passed.

With `-`, the backup goes to standard output as a tar archive, which `restore` and `verify` read. It is first \
completed and verified in a temporary directory under $TMPDIR, so a failed transfer prints nothing. It cannot be resumed.

A backup covers the root or one placement. --all-placements writes DIRECTORY/root, and DIRECTORY/placements/NAME for each \
placement that a node of the profile holds. These backups are of different moments.

The backup contains the cluster key, which can be used to forge contexts. Its files are readable only by their \
owner. Protect it like a node's data directory.

With --json:
  {\"directory\", \"cluster\", \"cluster_id\", \"donor\", \"version\", \"time\", \"records\", \"write_sets\",
   \"bytes\", \"blake3\", \"began_with\": [GTID..], \"holds\": [GTID..], \"log_end\": SEGMENT:OFFSET,
   \"authority\": SHA-256 of the CA certificate}

Examples:
  polyarch backup monday --node 127.0.0.1:7401
  polyarch verify monday && polyarch restore monday --config certs/node-1.toml
  polyarch backup - | zstd > monday.tar.zst")]
pub(crate) struct Backup {
    /// The directory to create, or - for standard output
    directory: PathBuf,
    /// Back up the root and each placement, into subdirectories
    #[arg(long)]
    all_placements: bool,
    /// Print one JSON object for each backup
    #[arg(long)]
    json: bool,
}

/// The receiver of the backup's file.
type Incoming = SnapshotReceiver<Directory>;

impl Backup {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        if self.directory.as_os_str() == "-" {
            return self.run_to_stdout(connection);
        }
        connection.run(async |connection| {
            let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
            if self.all_placements {
                return self.back_up_all(connection, &mut stop_signals).await;
            }
            self.back_up_into(connection, &self.directory, &mut stop_signals).await?;
            note_key_and_placements(connection, !self.json).await;
            Ok(())
        })
    }

    async fn back_up_into(
        &self,
        connection: &Connection,
        path: &Path,
        stop_signals: &mut StopSignals,
    ) -> Result<(), Failure> {
        let directory = BackupDirectory::open(path)?;
        let progress = progress_bar();
        let ended = tokio::select! {
            ended = back_up(connection, directory, &progress) => ended,
            signal = stop_signals.next() => Err(Failure::stopped(signal, signal.name())),
        };
        progress.finish_and_clear();
        let manifest = ended.map_err(|failure| not_complete(failure, path, &self.directory))?;
        print(path, &manifest, self.json)
    }

    /// A placement that fails does not keep the others from being backed up. The root is last, and marks the end.
    async fn back_up_all(&self, connection: &Connection, stop_signals: &mut StopSignals) -> Result<(), Failure> {
        connection.require_root()?;
        let root = self.directory.join("root");
        if BackupManifest::is_in(&root) || BackupManifest::is_in(&self.directory) {
            return Err(BackupDirectoryError::Complete(self.directory.clone()).into());
        }
        let views = connection.placements().await?;
        let parent = self.directory.join("placements");
        for directory in [&self.directory, &parent] {
            Directory::open(directory).map_err(|error| Failure::file(directory, &error))?;
        }
        let mut failed = Vec::new();
        for placement in views.iter().filter_map(|view| view.name.parse::<PlacementName>().ok()) {
            let path = parent.join(placement.as_str());
            let connection = connection.in_placement(Some(&placement));
            if BackupManifest::is_in(&path) {
                note(&format!("kept the backup of placement `{placement}` from an earlier run"));
            } else if connection.client.status().await.is_err_and(|error| error.obstacle() == Some(Obstacle::NotHeld)) {
                note(&format!("omitted placement `{placement}`, which none of these nodes holds"));
            } else if let Err(failure) = self.back_up_into(&connection, &path, stop_signals).await {
                if failure.is_stop() {
                    return Err(failure);
                }
                failure.after(format_args!("placement `{placement}`")).report();
                failed.push(placement.to_string());
            }
        }
        self.back_up_into(connection, &root, stop_signals).await?;
        if !self.json {
            note(KEY_WARNING);
        }
        if failed.is_empty() {
            return Ok(());
        }
        Err(Failure::refused(format_args!("these placements were not backed up: {}", failed.join(", ")))
            .hint(format_args!("repeat each with `polyarch backup {}/NAME --placement NAME`", shell_word(&parent))))
    }

    fn run_to_stdout(self, connection: ConnectionArguments) -> Result<(), Failure> {
        if self.all_placements {
            return Err(Failure::usage(
                "--all-placements cannot be used with `-`, because an archive holds one backup",
            )
            .hint("back up each placement with --placement"));
        }
        if self.json {
            return Err(Failure::usage("--json cannot be used with `-`, because the backup is the output")
                .hint("`polyarch verify - --json` describes the archive"));
        }
        if io::stdout().is_terminal() {
            return Err(Failure::usage("standard output is a terminal, and a backup is binary")
                .hint("redirect it to a file, or pipe it to another program"));
        }
        connection.run(async |connection| {
            let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
            let directory = archive::temporary_directory()?;
            let progress = progress_bar();
            let ended = tokio::select! {
                ended = back_up_to_stdout(connection, directory.path(), &progress) => ended,
                signal = stop_signals.next() => Err(Failure::stopped(signal, signal.name())),
            };
            progress.finish_and_clear();
            let manifest = ended.map_err(|failure| failure.after("the backup is incomplete"))?;
            note(&summary("to standard output", &manifest));
            note_key_and_placements(connection, true).await;
            Ok(())
        })
    }
}

/// Fails for the directory of `--all-placements`, which is no backup itself.
pub(super) fn reject_collection(directory: &Path) -> Result<(), Failure> {
    if !BackupManifest::is_in(&directory.join("root")) {
        return Ok(());
    }
    let word = shell_word(directory);
    Err(Failure::usage(format_args!("{} has several backups", directory.display())).hint(format_args!(
        "use {word}/root, and then each {word}/placements/NAME; a restore of those needs --placement NAME"
    )))
}

/// After a backup of the root, names the placements that it omits.
async fn note_key_and_placements(connection: &Connection, warns_of_key: bool) {
    if warns_of_key {
        note(KEY_WARNING);
    }
    if connection.client.placement_name().is_some() {
        return;
    }
    // The backup is complete, whatever this request returns.
    let names: Vec<String> = connection.client.placements().await.into_iter().flatten().map(|view| view.name).collect();
    if !names.is_empty() {
        note(&format!("the backup omits these placements: {}; use --placement or --all-placements", names.join(", ")));
    }
}

async fn back_up_to_stdout(
    connection: &Connection,
    directory: &Path,
    progress: &ProgressBar,
) -> Result<BackupManifest, Failure> {
    let manifest = back_up(connection, BackupDirectory::open(directory)?, progress).await?;
    progress.set_message("writing the archive");
    progress.set_position(0);
    let (directory, output) = (directory.to_owned(), progress.wrap_write(io::stdout()));
    let packed = spawn_blocking(move || archive::pack(&directory, output)).await;
    // Unlike for other commands, a closed pipe is an error: the reader does not have the backup.
    packed
        .unwrap_or_else(|error| Err(error.into()))
        .map_err(|error| Failure::system("write to standard output", &error))?;
    Ok(manifest)
}

/// Keeps the received data for another attempt. If nothing was received, the directory is removed.
fn not_complete(failure: Failure, directory: &Path, argument: &Path) -> Failure {
    // The directory may not have been empty before, or may be a mount point.
    let _ = BackupDirectory::remove_unbegun(directory);
    if !directory.exists() {
        return failure;
    }
    let word = shell_word(argument);
    failure.after("the backup is incomplete").or_hint(format_args!(
        "run `polyarch backup {word}` with the same options to resume it, or remove {word} to discard it"
    ))
}

async fn back_up(
    connection: &Connection,
    directory: BackupDirectory,
    progress: &ProgressBar,
) -> Result<BackupManifest, Failure> {
    let begun = directory.begun()?;
    let (node, status) = donor(connection, begun.as_ref()).await?;
    let origin = BackupOrigin {
        cluster: connection.client.cluster().to_owned(),
        authority: connection.client.authority_sha256().to_owned(),
        version: status.version.clone(),
        time: String::new(),
    };
    let directory = match begun {
        Some(begun) if begun.is_whole() => directory,
        begun => fetch(&connection.client, &node, directory, begun, progress).await?,
    };
    progress.set_message("verifying the backup");
    let completed =
        spawn_blocking(move || directory.complete(BackupOrigin { time: now()?, ..origin }).map_err(Failure::from));
    completed.await.map_err(|error| Failure::refused(format_args!("the backup was interrupted: {error}")))?
}

/// The node to back up: the responding node or, for an incomplete backup, its donor.
async fn donor(connection: &Connection, begun: Option<&Incoming>) -> Result<(NodeAddress, StatusView), Failure> {
    let (node, status) = connection.member_status().await?;
    if status.status == Some(MemberStatus::Removed) && !connection.is_picked {
        return Err(Failure::refused(format_args!("only {node} responds, which is removed and has outdated data"))
            .hint("start a member, or choose the removed node with --node"));
    }
    let Some(begun) = begun.map(Incoming::begun) else { return Ok((node, status)) };
    let is_it =
        |status: &StatusView| status.server_id == begun.donor && status.cluster_id == begun.cluster_id.to_string();
    if is_it(&status) {
        return Ok((node, status));
    }
    for other in connection.nodes.iter().filter(|other| **other != node) {
        if let Ok(status) = connection.client.status_of(other).await
            && is_it(&status)
        {
            return Ok((other.clone(), status));
        }
    }
    let donor = begun.donor;
    Err(Failure::refused(format_args!(
        "the directory contains an incomplete backup of server {donor}, which is not the responding node"
    ))
    .hint("choose that node with --node, or use a new directory"))
}

/// Fetches the missing parts, and returns the directory with the complete file.
async fn fetch(
    client: &Client,
    node: &NodeAddress,
    directory: BackupDirectory,
    begun: Option<Incoming>,
    progress: &ProgressBar,
) -> Result<BackupDirectory, Failure> {
    let mut stream = match &begun {
        Some(begun) => client.resume_snapshot(node, begun.resume(), begun.fetch_rest().log_held).await?,
        None => client.snapshot_of(node, None).await?,
    };
    let (frames, incoming) = mpsc::channel(FRAMES_AHEAD);
    let shown = progress.clone();
    let taking = spawn_blocking(move || take(directory, begun, incoming, &shown));
    let sent = send(&mut stream, frames).await;
    let taken = taking.await.map_err(|error| Failure::refused(format_args!("the backup was interrupted: {error}")))?;
    // A disk error takes precedence, because it also interrupts the transfer from the node.
    let directory = taken?;
    sent.map(|()| directory)
}

/// Forwards frames to the writer. It ends early if the writer has stopped, which then reports the error.
async fn send(stream: &mut SnapshotStream, frames: mpsc::Sender<Bytes>) -> Result<(), Failure> {
    while let Some(frame) = stream.next().await? {
        if frames.send(frame).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Writes frames to the disk, on its own thread.
fn take(
    directory: BackupDirectory,
    mut begun: Option<Incoming>,
    mut incoming: mpsc::Receiver<Bytes>,
    progress: &ProgressBar,
) -> Result<BackupDirectory, Failure> {
    let Some(first) = incoming.blocking_recv() else { return Ok(directory) };
    let goes_on = matches!(SnapshotPart::decode(&first), Ok(SnapshotPart::Resumed(_)));
    let mut receiver = match begun.take().filter(|_| goes_on) {
        Some(mut begun) => {
            begun.push(&first)?;
            begun
        }
        None => directory.begin(&first)?,
    };
    while let Some(frame) = incoming.blocking_recv() {
        receiver.push(&frame)?;
        let so_far = receiver.progress();
        progress.set_message(plural(so_far.records, "record"));
        progress.set_position(so_far.bytes);
    }
    Ok(directory)
}

fn now() -> Result<String, Failure> {
    let now = OffsetDateTime::now_utc();
    let now = now.replace_nanosecond(0).unwrap_or(now);
    now.format(&Rfc3339).map_err(|error| Failure::usage(format_args!("cannot format the current time: {error}")))
}

/// Shown on stderr, and only on a terminal. The total size is unknown.
fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {msg}  {bytes}  {bytes_per_sec}  {elapsed}");
    ProgressBar::new_spinner().with_style(style.expect("the template is well formed"))
}

fn print(directory: &Path, manifest: &BackupManifest, json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    if json {
        output.json(&BackupObject::of(directory, manifest))?;
    } else {
        output.line(summary(&format!("into {}", directory.display()), manifest))?;
    }
    output.flush()
}

fn summary(destination: &str, manifest: &BackupManifest) -> String {
    let BackupManifest { donor, cluster, records, write_sets, bytes, .. } = manifest;
    format!(
        "backed up server {donor} of cluster {cluster} {destination}: {records} and {write_sets}, {bytes} bytes",
        records = plural(records, "record"),
        write_sets = plural(write_sets, "write set")
    )
}
