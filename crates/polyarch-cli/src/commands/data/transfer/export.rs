//! `polyarch export`: write a keyspace as JSON Lines or CSV, from a node or from a backup.

use std::collections::HashSet;
use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use polyarch_client::{Client, Error, KeyspaceKind, PlacementName, Record, Refusal, Survey, SurveySubject};
use polyarch_crdt::document;
use polyarch_node::{BackupReadError, BackupReader, NodeBuilder};
use polyarch_transfer::export;
use polyarch_transfer::json::{RedisLine, RedisPage};
use polyarch_transfer::sheet::{DocumentSheet, Origin, Style};
use serde::Serialize;
use tokio::runtime::{Builder, Handle};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::destination::Destination;
use crate::commands::data::declarations::if_available;
use crate::commands::data::forms::survey;
use crate::commands::data::text::view_of;
use crate::commands::maintenance::archive;
use crate::commands::maintenance::backup::chains::{self, StopArguments};
use crate::commands::maintenance::backup::set::BackupSet;
use crate::connection::{ConnectionArguments, ReadArguments};
use crate::coverage::CoverageArguments;
use crate::failure::Failure;
use crate::json::RecordObject;
use crate::placements::Absences;
use crate::placements::each::Each;
use crate::signals::{StopSignal, StopSignals};
use crate::terminal::{PathOrStdio, counted, note, quoted};

/// After a signal, how long to wait for a write to a pipe that may have no reader.
const STALLED_WAIT: Duration = Duration::from_secs(1);

/// Write all records of a keyspace as JSON Lines or CSV
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is a record: {\"key\", \"siblings\": [{\"value\", \"gtid\", \"hlc\", \"server_id\", \"deadline_ms\"}], \"context\"}
Keys and values that are not UTF-8 are written as \"key_base64\" and \"value_base64\". A document is exported as a read \
returns it, without the concurrent values of its fields and without its remnants. A note counts the \
documents with remnants. A set has one line per element. Expired values are \
omitted, and only a value that expires has a \"deadline_ms\", in Unix milliseconds. A document gets \
the deadline of its last field to expire.

A keyspace of kind redis has these lines, where \"more\" means that the next line continues the key:
  {\"key\", \"redis_type\": \"string\", \"deadline_ms\", \"value\"}
  {\"key\", \"redis_type\": \"hash\", \"deadline_ms\", \"elements\": [{\"name\", \"value\"}], \"more\"}
  {\"key\", \"redis_type\": \"set\", \"deadline_ms\", \"elements\": [{\"name\"}], \"more\"}
  {\"key\", \"redis_type\": \"list\", \"deadline_ms\", \"elements\": [{\"value\"}], \"more\"}
  {\"key\", \"redis_type\": \"zset\", \"deadline_ms\", \"elements\": [{\"name\", \"score\"}], \"more\"}
  {\"key\", \"redis_type\": \"stream\", \"deadline_ms\", \"items\", \"more\"}

These lines have what a Redis client reads, so a counter is a string, and values that lost a conflict are omitted.

--csv writes the column `key` and one column for each field, without contexts and deadlines. `polyarch import` reads \
it. The file is UTF-8 with a byte order mark; select that encoding if your spreadsheet asks. An empty cell is an \
absent field, and arrays and null are JSON. Binary data and the siblings of an mv keyspace are errors. The rows pass \
through $TMPDIR.
  /home/zip    the field at this path
  /price~text  the numbers in this column are stored as strings
  /born~time   dates and times; any other cell in this column needs an apostrophe
  ~value       the values that are not objects
  ~base        hashes of the row, so that an import writes only the edited cells; not for counters and sets

In CSV, an apostrophe precedes text that a spreadsheet could turn into a formula, a number or a date, as in '007 and \
'=Ada. That includes dates in keys and in mixed columns, and text after a comma, semicolon, tab or line break inside \
a cell. The spreadsheet shows the apostrophe, and an import removes it.

A regular file is replaced atomically, and symbolic links are followed. A pipe or a device is written to directly. An \
export never overwrites a backup.

An export from a node may or may not include concurrent writes. For a consistent snapshot, make a backup and use \
--from-backup, which unpacks the backup into $TMPDIR and does not change it. --placement selects a placement in it. \
Reading a backup needs no node, profile or certificate.

--until and --before stop within the backup's increments. No write is kept without the writes that it depends on, and \
no batch or transaction is split. The export has the values that had not expired at that point, with their deadlines. \
With --set-aside, an import of the export brings back nothing that the increments \
show was written and deleted again after that point. It also has the writes that were concurrent with a truncation.

Examples:
  polyarch export notes notes.jsonl
  polyarch export products products.csv --csv
  polyarch export notes | gzip > notes.jsonl.gz
  polyarch export notes --from-backup monday | polyarch import notes -
  polyarch export notes --from-backup monday.tar --from-backup tuesday.tar --until 14:03")]
pub(crate) struct Export {
    /// The keyspace's name or id
    keyspace: String,
    /// The file to write, or `-` for standard output. For several placements, the directory for each NAME.jsonl
    #[arg(default_value = "-")]
    file: OsString,
    /// Write CSV for a spreadsheet. --csv=semicolon writes semicolons and decimal commas
    #[arg(long, value_name = "STYLE", num_args = 0..=1, require_equals = true, default_missing_value = "comma")]
    #[arg(conflicts_with = "from_backup")]
    csv: Option<Style>,
    /// Read this backup instead of a node: a directory, a tar archive, or - for standard input. Repeat it for each
    /// increment
    #[arg(long, value_name = "BACKUP")]
    from_backup: Vec<PathBuf>,
    #[command(flatten)]
    stop: StopArguments,
    /// Name the keys with a value that was written and deleted after --before, and export them to this file instead
    #[arg(long, value_name = "FILE", requires = "before")]
    set_aside: Option<PathBuf>,
    /// Accept a placement whose holder is away, one that the last backup omits, and an --until after the end of the backups or after a fast clock
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    read: ReadArguments,
}

impl Export {
    /// For several placements, the destination is a directory with one file for each.
    pub(crate) fn for_each(&self) -> Result<Each, Failure> {
        if self.file == "-" || !self.from_backup.is_empty() {
            return Err(Failure::usage(
                "an export of several placements needs a directory as FILE, and cannot read a backup",
            ));
        }
        std::fs::create_dir_all(&self.file).map_err(|error| Failure::file(self.file.as_ref(), &error))?;
        Ok(Each::reading(&self.keyspace, self.coverage()))
    }

    fn coverage(&self) -> CoverageArguments {
        CoverageArguments { allow_partial: self.allow_partial }
    }

    pub(crate) fn run(mut self, connection: ConnectionArguments, node: NodeBuilder) -> Result<(), Failure> {
        if let Some(placement) = &connection.part {
            self.file.push(format!("/{placement}.{}", if self.csv.is_some() { "csv" } else { "jsonl" }));
        }
        let place = PathOrStdio::from(self.file.as_os_str());
        for backup in &self.from_backup {
            check_outside(&place, backup)?;
        }
        if let PathOrStdio::File(path) = &place {
            let hint = "to read a chain, repeat --from-backup before each backup; otherwise choose another file";
            archive::check_is_no_backup(path).map_err(|failure| failure.hint(hint))?;
        }
        self.set_aside.as_deref().map_or(Ok(()), archive::check_is_no_backup)?;
        if let Some(extension) =
            misleading_extension(&place).filter(|extension| self.csv.is_none() || extension != "csv")
        {
            let format = if self.csv.is_some() { "CSV" } else { "JSON Lines" };
            note(&format!("the export is uncompressed {format}, although the file's name ends with .{extension}"));
            if extension == "csv" {
                note("--csv writes a table");
            }
        }
        if self.from_backup.is_empty() {
            if self.stop.is_given() {
                return Err(Failure::usage("--until and --before need --from-backup"));
            }
            let mut exporter = Exporter::open(place)?;
            exporter.sheet = self.csv.map(DocumentSheet::new).transpose()?;
            let is_part = connection.part.is_some();
            return connection.run(async |connection| {
                let (client, absences) = Absences::asked_if(!is_part, &connection.client).await?;
                from_node(&self.read.client(&client), &self.keyspace, exporter).await?;
                absences.warn(&connection.client).await;
                absences.check("the export may be incomplete", self.coverage())
            });
        }
        let aside = self.set_aside.clone().map(PathOrStdio::File);
        if aside.as_ref() == Some(&place) {
            return Err(Failure::usage("--set-aside needs another file than the export"));
        }
        for backup in &self.from_backup {
            aside.iter().try_for_each(|place| check_outside(place, backup))?;
        }
        let mut exporter = Exporter::open(place)?;
        exporter.aside = aside.map(Aside::open).transpose()?;
        from_backup(node, self, connection.placement()?, exporter)
    }
}

async fn from_node(client: &Client, keyspace: &str, mut exporter: Exporter) -> Result<(), Failure> {
    // Only a temporary file needs cleaning up. A write to a pipe can block, and then a signal must end the process.
    let mut stop_signals = match exporter.destination.is_temporary() {
        true => Some(StopSignals::listen()?.and_hang_up()?),
        false => None,
    };
    let exported = async {
        // In a session no page is older than the previous one.
        let session = client.session();
        let view = view_of(client, keyspace).await;
        let has_documents = view.as_ref().is_ok_and(|view| view.kind == KeyspaceKind::Doc);
        let is_csv = exporter.sheet.is_some();
        if let (Some(sheet), Ok(view)) = (&mut exporter.sheet, &view) {
            sheet.set_origin(Origin::of(client, view));
        }
        let is_set = view.as_ref().is_ok_and(|view| view.kind == KeyspaceKind::Set);
        let mut expiring = 0;
        let mut in_conflict = 0;
        let mut write = |key: &[u8], record: &Record, deadline_ms: Option<u64>| {
            in_conflict += u64::from(has_documents && !record.conflicts().is_empty());
            if is_csv {
                expiring += u64::from(deadline_ms.is_some());
                if record.is_conflict() && !is_set {
                    return Err(not_for_csv(key, "concurrent values").into());
                }
                return Ok(exporter.write_rows(key, record, has_documents)?);
            }
            let deadlines = record.siblings().iter().map(|sibling| record.early_deadline_ms(sibling).or(deadline_ms));
            let line = RecordObject::exported(key, record).with_deadlines(deadlines);
            Ok(exporter.write(key, &line)?)
        };
        match view {
            Ok(view) if view.id.is_redis() && is_csv => {
                return Err(Failure::usage("a Redis database is no table").hint("omit --csv"));
            }
            Ok(view) if view.id.is_redis() => {
                export::database(&session, &view, &mut |page| Ok(exporter.write_redis(page)?)).await?;
            }
            Ok(view) => {
                export::records(&session, keyspace, export::can_expire(client, &view).await, &mut write).await?;
            }
            // The scan reports whether an unlisted keyspace is absent or not granted.
            Err(Error::Refused(Refusal::UnknownKeyspace(_))) => {
                export::records(&session, keyspace, true, &mut write).await?;
            }
            Err(error) => return Err(error.into()),
        }
        exporter.finish()?;
        if expiring > 0 {
            note(&format!("omitted the deadlines of {}; an export without --csv keeps them", counted(expiring, "key")));
        }
        if in_conflict > 0 {
            let documents = counted(in_conflict, "document");
            note(&format!("omitted the hidden values of open conflicts in {documents}; `polyarch backup` keeps them"));
        }
        if has_documents {
            note_remnants(&session, keyspace).await;
        }
        Ok(())
    };
    let Some(stop_signals) = &mut stop_signals else { return exported.await };
    tokio::select! {
        ended = exported => ended,
        signal = stop_signals.next() => Err(stopped(signal)),
    }
}

fn not_for_csv(key: &[u8], content: &str) -> Failure {
    Failure::refused(format_args!("key {} has {content}, which a cell cannot hold", quoted(key))).hint("omit --csv")
}

/// The export is complete, so an error does not fail it.
async fn note_remnants(client: &Client, keyspace: &str) {
    let count = async {
        if client.required(keyspace).await?.is_empty() {
            return Ok(0);
        }
        Ok(survey(client, Survey::new(keyspace, SurveySubject::Remnants)).await?.found)
    };
    match if_available(count.await) {
        Ok(0) => {}
        Ok(count) => note(&format!(
            "omitted the remnants of {}; `polyarch conflicts list` shows them",
            counted(count, "document")
        )),
        Err(error) => note(&format!("the omitted remnants were not counted: {error}")),
    }
}

/// Blocks, and calls `check_running` before each line.
fn export_backup(
    reader: &BackupReader,
    keyspace: &str,
    exporter: &mut Exporter,
    check_running: impl Fn() -> Result<(), Failure>,
) -> Result<(), Failure> {
    if let Some(aside) = &mut exporter.aside {
        reader.deleted_later(keyspace, &mut |key| aside.add(key))?;
    }
    if reader.is_redis(keyspace) {
        let run = |commands| Ok(reader.redis_call(keyspace, commands).map_err(Failure::from)?);
        let mut write = |page: &RedisPage| Ok(check_running().and_then(|()| exporter.write_redis(page))?);
        return Ok(Handle::current().block_on(export::local_database(&run, &mut write))?);
    }
    reader.scan_with_deadlines(keyspace, |key, record, deadlines_ms| {
        check_running()?;
        exporter.write(key, &RecordObject::exported_view(key, record).with_deadlines(deadlines_ms.iter().copied()))
    })?;
    let count = reader.count_remnants(keyspace)?;
    if count > 0 {
        note(&format!("omitted the remnants of {}; a restore keeps them", counted(count, "document")));
    }
    Ok(())
}

fn from_backup(
    node: NodeBuilder,
    export: Export,
    placement: Option<PlacementName>,
    mut exporter: Exporter,
) -> Result<(), Failure> {
    let Export { keyspace, from_backup: backups, stop: mut point, allow_partial, .. } = export;
    point.allows_partial = allow_partial;
    point.undoes = exporter.aside.is_some();
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::system("start", &error))?;
    let ended = runtime.block_on(async {
        let wanted = placement.clone();
        let select = move |sets: &[BackupSet]| -> Result<_, Failure> {
            let parts = chains::selected(sets, placement.as_ref())?;
            let mut chains = chains::verified(&parts).map_err(BackupReadError::from)?;
            point.apply(vec![&mut chains])?;
            let placement = placement.filter(|_| !chains.reaches_stop());
            if let Some(name) = &placement
                && sets.last().is_some_and(|last| last.shows_deletion(name))
            {
                note(&format!("placement `{name}` was deleted before the last backup"));
            }
            Ok((chains.chosen, placement.filter(|name| chains::is_outdated(sets, name))))
        };
        let (_unpacked, (chain, outdated)) =
            archive::open(backups, move |name| Some(name) == wanted.as_ref(), select).await?;
        let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
        let (scratch, is_stopped) = (private_directory()?, Arc::new(AtomicBool::new(false)));
        let (directory, stop) = (scratch.path().to_owned(), Arc::clone(&is_stopped));
        let can_stall = !exporter.destination.is_temporary();
        let mut working = spawn_blocking(move || {
            let proceeds = || !stop.load(Ordering::Relaxed);
            let reader = node.read_backup_chain(chain, &directory, &mut |_| proceeds())?;
            let check_running = || if proceeds() { Ok(()) } else { Err(stopped(StopSignal::Interrupt)) };
            export_backup(&reader, &keyspace, &mut exporter, check_running)?;
            exporter.finish()?;
            outdated.map_or(Ok(()), |name| report_outdated(&name, allow_partial))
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

fn report_outdated(placement: &PlacementName, is_accepted: bool) -> Result<(), Failure> {
    let problem = format!("placement `{placement}` {}", chains::OUTDATED);
    if is_accepted {
        note(&problem);
        return Ok(());
    }
    Err(Failure::incomplete(problem).hint("the export has the data of its last backup; --allow-partial accepts that"))
}

/// The extension of an output file, if it suggests another format than plain JSON Lines.
fn misleading_extension(place: &PathOrStdio) -> Option<String> {
    let PathOrStdio::File(path) = place else { return None };
    let extension = path.extension()?.to_str()?.to_lowercase();
    ["csv", "tsv", "xlsx", "xml", "yaml", "yml", "sql", "gz", "tar", "zip"]
        .contains(&extension.as_str())
        .then_some(extension)
}

/// A backup contains the cluster's key, so other users must not be able to read its unpacked copy.
fn private_directory() -> Result<tempfile::TempDir, Failure> {
    let owner_only = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let created = tempfile::Builder::new().prefix("polyarch-export-").permissions(owner_only).tempdir();
    created.map_err(|error| Failure::system("create a temporary directory", &error))
}

/// Rejects an output file in the backup's directory, where it could replace a part of the backup.
fn check_outside(place: &PathOrStdio, backup: &Path) -> Result<(), Failure> {
    let (PathOrStdio::File(path), Ok(backup)) = (place, backup.canonicalize()) else { return Ok(()) };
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
                Self::usage(error).hint("--from-backup needs a directory or an archive from `polyarch backup`")
            }
            BackupReadError::Snapshot(error) => error.into(),
            BackupReadError::Chain(error) => error.into(),
            BackupReadError::Damaged { .. } | BackupReadError::UnknownKeyspace { .. } => Self::refused(error),
            _ => Self::usage(error).hint("the backup is unpacked into $TMPDIR, which needs enough free space"),
        }
    }
}

/// A destination with a record count and a progress display.
struct Exporter {
    destination: Destination,
    progress: ProgressBar,
    aside: Option<Aside>,
    /// The rows of `--csv`, which are written at the end.
    sheet: Option<DocumentSheet>,
}

/// The file of `--set-aside`, and the hashes of the keys that belong there.
struct Aside {
    destination: Destination,
    hasher: RandomState,
    keys: HashSet<u64>,
    /// The key of the last line, because a key can have several.
    last_key: Option<Vec<u8>>,
}

impl Aside {
    fn open(place: PathOrStdio) -> Result<Self, Failure> {
        let destination = Destination::open(place)?;
        Ok(Self { destination, hasher: RandomState::new(), keys: HashSet::new(), last_key: None })
    }

    fn add(&mut self, key: &[u8]) {
        self.keys.insert(self.hasher.hash_one(key));
    }

    fn has(&self, key: &[u8]) -> bool {
        self.keys.contains(&self.hasher.hash_one(key))
    }
}

impl Exporter {
    fn open(place: PathOrStdio) -> Result<Self, Failure> {
        let destination = Destination::open(place)?;
        // Standard output and the progress display could share a terminal.
        let progress = if destination.is_stdout() { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
        let style = ProgressStyle::with_template("{spinner} records: {human_pos}  {elapsed}");
        let progress = progress.with_style(style.expect("the template is valid")).with_finish(ProgressFinish::AndClear);
        if !progress.is_hidden() {
            progress.enable_steady_tick(Duration::from_millis(100));
        }
        Ok(Self { destination, progress, aside: None, sheet: None })
    }

    fn write(&mut self, key: &[u8], record: &RecordObject) -> Result<(), Failure> {
        self.write_line(key, record, 1)
    }

    fn write_rows(&mut self, key: &[u8], record: &Record, is_document: bool) -> Result<(), Failure> {
        let sheet = self.sheet.as_mut().expect("only --csv has rows");
        for sibling in record.siblings() {
            let text = str::from_utf8(&sibling.value).map_err(|_| not_for_csv(key, "a binary value"))?;
            let value = if is_document { document::read(&sibling.value) } else { text.into() };
            sheet.push_written(key, &value, sibling.hlc)?;
        }
        self.progress.inc(1);
        Ok(())
    }

    fn write_redis(&mut self, page: &RedisPage) -> Result<(), Failure> {
        self.write_line(&page.key, &RedisLine::of(page), u64::from(!page.has_more))
    }

    fn write_line(&mut self, key: &[u8], line: &impl Serialize, records: u64) -> Result<(), Failure> {
        let Some(aside) = self.aside.as_mut().filter(|aside| aside.has(key)) else {
            self.progress.inc(records);
            return self.destination.write(line);
        };
        if aside.last_key.as_deref() != Some(key) {
            aside.last_key = Some(key.to_vec());
            self.progress.suspend(|| note(&format!("set key {} aside, because it has a later delete", quoted(key))));
        }
        aside.destination.write(line)
    }

    fn finish(mut self) -> Result<(), Failure> {
        if let Some(sheet) = self.sheet {
            sheet.finish(&mut |line| Ok(self.destination.write_line(line)?))?;
        }
        let (records, is_stdout) = (self.progress.position(), self.destination.is_stdout());
        self.aside.map(|aside| aside.destination.finish()).transpose()?;
        self.destination.finish()?;
        self.progress.finish_and_clear();
        if !is_stdout {
            note(&format!("exported {}", counted(records, "record")));
        }
        Ok(())
    }
}
