//! `polyarch export`: write a keyspace as JSON Lines, from a node or from a backup.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use polyarch_client::{Client, Error, Refusal};
use polyarch_node::{BackupReadError, NodeBuilder};
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::destination::Destination;
use crate::commands::data::text::is_redis;
use crate::connection::{ConnectionArguments, ReadArguments};
use crate::failure::Failure;
use crate::json::RecordObject;
use crate::signals::{StopSignal, StopSignals};
use crate::terminal::counted;
use crate::terminal::{Place, note};

/// After a signal, how long to wait for a write to a pipe that nobody may be reading.
const STALLED_WAIT: Duration = Duration::from_secs(1);

/// Write all records of a keyspace as JSON Lines
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is a record: {\"key\", \"siblings\": [{\"value\", \"gtid\", \"hlc\", \"server_id\"}], \"context\"}
Keys and values that are not UTF-8 are written as \"key_base64\" and \"value_base64\". A document is exported as a read \
returns it, without the concurrent values of its fields. A set has one line per element. Expired values are \
omitted, and deadlines are not exported. A keyspace of kind redis cannot be exported; use `polyarch backup`.

A regular file is replaced atomically, and symbolic links are followed. A pipe or a device is written to directly.

An export from a node may or may not include concurrent writes. For a consistent snapshot, make a backup and use \
--from-backup, which unpacks the backup into $TMPDIR and does not change it.

Examples:
  polyarch export notes notes.jsonl
  polyarch export notes | gzip > notes.jsonl.gz
  polyarch export notes --from-backup monday | polyarch import notes -")]
pub(crate) struct Export {
    /// The keyspace's name or id
    keyspace: String,
    /// The file to write, or `-` for standard output
    #[arg(default_value = "-")]
    file: OsString,
    /// Read the backup in this directory, without contacting a node
    #[arg(long, value_name = "DIR")]
    from_backup: Option<PathBuf>,
    #[command(flatten)]
    read: ReadArguments,
}

impl Export {
    pub(crate) fn run(self, connection: ConnectionArguments, node: NodeBuilder) -> Result<(), Failure> {
        let place = Place::from(self.file.as_os_str());
        if let Some(extension) = misleading_extension(&place) {
            note(&format!("the export is uncompressed JSON Lines, although the file's name ends with .{extension}"));
        }
        match self.from_backup {
            Some(backup) => {
                check_outside(&place, &backup)?;
                from_backup(node, backup, self.keyspace, Exporter::open(place)?)
            }
            None => {
                let exporter = Exporter::open(place)?;
                connection.run(async |connection| {
                    from_node(&self.read.client(&connection.client), &self.keyspace, exporter).await
                })
            }
        }
    }
}

async fn from_node(client: &Client, keyspace: &str, mut exporter: Exporter) -> Result<(), Failure> {
    // Only a temporary file needs cleaning up. A write to a pipe can block, and then a signal must end the process.
    let mut stop_signals = match exporter.destination.is_temporary() {
        true => Some(StopSignals::listen()?.and_hang_up()?),
        false => None,
    };
    let exported = async {
        match is_redis(client, keyspace).await {
            Ok(true) => return Err(BackupReadError::Redis(keyspace.to_owned()).into()),
            // The scan reports whether an unlisted keyspace is absent or not granted.
            Ok(false) | Err(Error::Refused(Refusal::UnknownKeyspace(_))) => {}
            Err(error) => return Err(error.into()),
        }
        // In a session no page is older than the previous one.
        let mut scan = client.session().scan(keyspace, "");
        while let Some((key, record)) = scan.next().await? {
            exporter.write(&RecordObject::exported(&key, &record))?;
        }
        exporter.finish()
    };
    let Some(stop_signals) = &mut stop_signals else { return exported.await };
    tokio::select! {
        ended = exported => ended,
        signal = stop_signals.next() => Err(stopped(signal)),
    }
}

fn from_backup(node: NodeBuilder, backup: PathBuf, keyspace: String, mut exporter: Exporter) -> Result<(), Failure> {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::system("start", &error))?;
    let ended = runtime.block_on(async {
        let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
        let (scratch, is_stopped) = (private_directory()?, Arc::new(AtomicBool::new(false)));
        let (directory, stop) = (scratch.path().to_owned(), Arc::clone(&is_stopped));
        let can_stall = !exporter.destination.is_temporary();
        let mut working = spawn_blocking(move || {
            let proceeds = || !stop.load(Ordering::Relaxed);
            let reader = node.read_backup(&backup, &directory, |_| proceeds())?;
            reader.scan(&keyspace, |key, record| match proceeds() {
                true => exporter.write(&RecordObject::exported_view(key, record)),
                false => Err(stopped(StopSignal::Interrupt)),
            })?;
            exporter.finish()
        });
        let signal = tokio::select! {
            ended = &mut working => {
                return ended.map_err(|error| Failure::refused(format_args!("the export failed: {error}")))?;
            }
            signal = stop_signals.next() => signal,
        };
        is_stopped.store(true, Ordering::Relaxed);
        match timeout(if can_stall { STALLED_WAIT } else { Duration::MAX }, working).await {
            Ok(Ok(Ok(()))) => Ok(()),
            _ => Err(stopped(signal)),
        }
    });
    // The thread may still be blocked in a write.
    runtime.shutdown_background();
    ended
}

/// The extension of an output file, if it suggests another format than plain JSON Lines.
fn misleading_extension(place: &Place) -> Option<String> {
    let Place::File(path) = place else { return None };
    let extension = path.extension()?.to_str()?.to_lowercase();
    ["csv", "tsv", "xlsx", "xml", "yaml", "yml", "sql", "gz", "zip"].contains(&extension.as_str()).then_some(extension)
}

/// A backup contains the cluster's key, so other users must not be able to read its unpacked copy.
fn private_directory() -> Result<tempfile::TempDir, Failure> {
    let owner_only = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let created = tempfile::Builder::new().prefix("polyarch-export-").permissions(owner_only).tempdir();
    created.map_err(|error| Failure::system("create a temporary directory", &error))
}

/// Rejects an output file in the backup's directory, where it could replace a part of the backup.
fn check_outside(place: &Place, backup: &Path) -> Result<(), Failure> {
    let (Place::File(path), Ok(backup)) = (place, backup.canonicalize()) else { return Ok(()) };
    let resolved = path.canonicalize().or_else(|_| Path::new(".").join(path).with_file_name("").canonicalize());
    match resolved.is_ok_and(|resolved| resolved.starts_with(&backup)) {
        true => {
            Err(Failure::usage(format_args!("{} is inside the backup; write the export elsewhere", path.display())))
        }
        false => Ok(()),
    }
}

fn stopped(signal: StopSignal) -> Failure {
    Failure::stopped(signal, format_args!("the export is incomplete: {}", signal.name()))
}

impl From<BackupReadError> for Failure {
    fn from(error: BackupReadError) -> Self {
        match error {
            BackupReadError::Verify(_) => {
                Self::usage(error).hint("--from-backup needs a directory from `polyarch backup`")
            }
            BackupReadError::Redis(_) => {
                Self::refused(error).hint("`polyarch backup` and `polyarch restore` keep all of it")
            }
            BackupReadError::Snapshot(error) => error.into(),
            BackupReadError::Damaged { .. } | BackupReadError::UnknownKeyspace { .. } => Self::refused(error),
            _ => Self::usage(error).hint("the backup is unpacked into $TMPDIR, which needs enough free space"),
        }
    }
}

/// A destination with a record count and a progress display.
struct Exporter {
    destination: Destination,
    progress: ProgressBar,
}

impl Exporter {
    fn open(place: Place) -> Result<Self, Failure> {
        let destination = Destination::open(place)?;
        // Standard output and the progress display could share a terminal.
        let progress = if destination.is_stdout() { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
        let style = ProgressStyle::with_template("{spinner} records: {human_pos}  {elapsed}");
        let progress = progress.with_style(style.expect("the template is valid")).with_finish(ProgressFinish::AndClear);
        if !progress.is_hidden() {
            progress.enable_steady_tick(Duration::from_millis(100));
        }
        Ok(Self { destination, progress })
    }

    fn write(&mut self, record: &RecordObject) -> Result<(), Failure> {
        self.progress.inc(1);
        self.destination.write(record)
    }

    fn finish(self) -> Result<(), Failure> {
        let (records, is_stdout) = (self.progress.position(), self.destination.is_stdout());
        self.destination.finish()?;
        self.progress.finish_and_clear();
        if !is_stdout {
            note(&format!("exported {}", counted(records, "record")));
        }
        Ok(())
    }
}
