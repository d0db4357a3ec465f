//! `polyarch backup`: back up the root and the placements to a directory or to standard output.

pub(crate) mod chains;
mod donors;
mod position;
pub(crate) mod set;
mod transfer;
pub(crate) mod verify;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use polyarch_client::{PlacementName, PlacementView, StatusView};
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::text::plural;
use polyarch_store::files::Directory;
use polyarch_store::{BackupDirectory, BackupManifest};
use polyarch_transport::PlacementPattern;
use tokio::task::spawn_blocking;

use self::donors::Gaps;
use self::position::Position;
use self::set::{BackupSet, LIST, PLACEMENTS, PlacementList};
use super::archive;
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::fan_out::FanOut;
use crate::json::{BackupObject, BackupSetObject};
use crate::signals::StopSignals;
use crate::terminal::{Output, note, shell_word};

/// Back up a running cluster into a new directory, or to standard output
#[derive(Debug, Args)]
#[command(after_help = "\
Backs up the root and every placement, each from one node and as of its own moment: a snapshot of the records, plus \
the write sets that the node applied while they were read. Writes are not blocked. Requires the admin role. \
--placement backs up only that placement.

If a placement cannot be backed up, for example because no node of the profile holds it, the rest is backed up and \
the exit status is 6. --except-placement leaves one out on purpose. To keep one region's data out of another \
region's backups, leave it out there, and back it up separately with --placement.

The backup comes from the node of the profile that has the writes of all the others, and the command waits up to 5 \
seconds for such a node. --node selects the node instead.

The exit status is also 6 if no node has all writes, if the backup's node is a minute behind, or if more than half \
of the members are unreachable. This applies with --node too. The backup is then intact, but may be missing writes, \
and --allow-partial makes the status 0. If fewer members are unreachable, such as one of three, the backup succeeds \
without their latest writes, and prints a note.

With --since, the backup is an increment: it has only the write sets that the earlier backup is missing. Any member \
whose log reaches back far enough can send it. If there is none, the exit status is 3. Increments may overlap, so \
all of them can continue from the same full backup. A backup chain is rejected if it has a gap, or an increment from \
another cluster or from a branch that a restore has discarded.

A placement that the earlier backup omits, for example because its holder was down, continues from its last backup \
in the chain. You can then restore the placement to any time in that gap. It is backed up in full if the chain has \
no backup of it, or if no log reaches back that far.

The command creates the directory, and writes manifest.toml when the backup is complete. Run the same command again \
to resume an interrupted backup. It starts over if it is an increment, the node has restarted, or more than 10 \
minutes have passed.

With `-`, the backup goes to standard output as a tar archive, which `restore`, `verify` and `export` read. It is first \
completed and verified in a temporary directory under $TMPDIR, so a failed transfer prints nothing. It cannot be resumed.

`tar -x` turns an archive into a backup directory, and the archives of a chain can be concatenated. `verify` and \
`restore` reject an empty or truncated archive. Use the file of --write-position only if its backup was stored, or \
the chain has a gap.

The backup contains the cluster key, which can be used to forge contexts. Its files are readable only by their \
owner. Protect it like a node's data directory.

With --json; \"placements\" is omitted if there are none:
  {\"directory\", \"cluster\", \"cluster_id\", \"donor\", \"version\", \"time\", \"records\", \"write_sets\",
   \"bytes\", \"blake3\", \"began_with\": [GTID..], \"holds\": [GTID..], \"log_end\": SEGMENT:OFFSET or null,
   \"authority\": SHA-256 of the CA certificate, \"incremental\", \"placements\": {NAME: {..}}}

Examples:
  polyarch backup monday
  polyarch backup tuesday --since monday
  polyarch verify monday tuesday && polyarch restore monday tuesday --config certs/node-1.toml
  polyarch backup - --write-position monday.position | zstd > monday.tar.zst
  polyarch backup monday-other --except-placement 'eu-*' && polyarch backup monday-eu --placement eu-1")]
pub(crate) struct Backup {
    /// The directory to create, or - for standard output
    directory: PathBuf,
    /// Make an increment to this backup: its directory, its archive, or its file from --write-position
    #[arg(long, value_name = "EARLIER")]
    since: Option<PathBuf>,
    /// If the command succeeds, write a small file that --since accepts instead of this backup
    #[arg(long, value_name = "FILE")]
    write_position: Option<PathBuf>,
    /// Leave out this placement, or all that match a pattern such as 'shop-*'; can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    except_placement: Vec<PlacementPattern>,
    /// Exit with status 0 even if a placement cannot be backed up, or the backup may be missing writes
    #[arg(long)]
    allow_partial: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// One run of the command.
struct Run<'a> {
    options: &'a Backup,
    connection: &'a Connection,
    /// The directory of the argument, or the temporary one of an archive.
    directory: &'a Path,
    since: Option<Position>,
    progress: ProgressBar,
    /// Whether the directory is known to be this backup's.
    is_opened: Cell<bool>,
    /// Why the parts so far may be missing writes.
    gaps: RefCell<Gaps>,
    /// The complete backups of placements that have a failure among those gaps.
    with_gaps: RefCell<Vec<PathBuf>>,
}

impl Backup {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        if self.is_to_stdout() {
            self.check_stdout()?;
        }
        if let Some(path) = &self.write_position {
            archive::check_is_no_backup(path)?;
        }
        let since = self.since.as_deref().map(Position::read).transpose()?;
        connection.run(async |connection| {
            let connection = &donors::without_silent_nodes(connection).await;
            let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
            let temporary = self.is_to_stdout().then(archive::temporary_directory).transpose()?;
            let directory = temporary.as_ref().map_or(self.directory.as_path(), |temporary| temporary.path());
            let run = Run {
                options: &self,
                connection,
                directory,
                since,
                progress: progress_bar(),
                is_opened: Cell::new(false),
                gaps: RefCell::default(),
                with_gaps: RefCell::default(),
            };
            let ended = tokio::select! {
                ended = run.back_up() => ended,
                signal = stop_signals.next() => Err(run.not_complete(Failure::stopped(signal, signal.name()))),
            };
            run.progress.finish_and_clear();
            run.conclude(&ended?)
        })
    }

    fn is_to_stdout(&self) -> bool {
        self.directory.as_os_str() == "-"
    }

    fn check_stdout(&self) -> Result<(), Failure> {
        if self.json {
            return Err(Failure::usage("--json cannot be used with `-`, because the backup is the output")
                .hint("`polyarch verify - --json` describes the archive"));
        }
        if io::stdout().is_terminal() {
            return Err(Failure::usage("standard output is a terminal, and a backup is binary")
                .hint("redirect it to a file, or pipe it to another program"));
        }
        Ok(())
    }
}

impl Run<'_> {
    /// Returns the placements that failed.
    async fn back_up(&self) -> Result<Vec<PlacementName>, Failure> {
        let (_, status) = transfer::responding(self.connection).await?;
        if let Some(earlier) = self.options.since.as_ref().filter(|_| self.since_for(&status).is_none()) {
            return Err(Failure::usage(format_args!(
                "{} is no complete backup of this cluster or placement",
                earlier.display()
            ))
            .hint("name an earlier backup of it, or take a full backup without --since"));
        }
        let list = self.list(&status).await?;
        let top = BackupDirectory::open(self.directory)?;
        self.is_opened.set(true);
        let failed = self.back_up_parts(top, &status, list).await.map_err(|failure| self.not_complete(failure))?;
        if self.options.is_to_stdout() {
            self.write_archive().await.map_err(|failure| self.not_complete(failure))?;
        }
        Ok(failed)
    }

    /// The placements of the cluster. `None` for the backup of one placement.
    async fn list(&self, status: &StatusView) -> Result<Option<PlacementList>, Failure> {
        let Self { connection, options, .. } = self;
        if connection.client.placement_name().is_some() {
            return Ok(None);
        }
        let mut views = if transfer::is_member(status) {
            connection.placements().await?
        } else {
            connection.client.placements().await?
        };
        // Only the node that stores a placement knows it if the root does not list it.
        for other in FanOut::of_profile(connection).await.answered.values() {
            if transfer::is_member(&other.status) && other.status.cluster_id == status.cluster_id {
                match other.client.placements().await {
                    Ok(theirs) => views.extend(theirs.into_iter().filter(is_stored)),
                    Err(error) => {
                        note(&format!("member {} did not list its placements: {error}", other.status.server_id));
                    }
                }
            }
        }
        let is_held =
            |view: &&PlacementView| is_stored(view) || view.holders.iter().any(|holder| !holder.status.has_left());
        let names: BTreeSet<PlacementName> =
            views.iter().filter(is_held).filter_map(|view| view.name.parse().ok()).collect();
        let mut list = PlacementList::default();
        for name in names {
            if options.except_placement.iter().any(|pattern| pattern.matches(&name)) {
                list.excepted.push(name.to_string());
            } else {
                list.placements.push(name.to_string());
            }
        }
        Ok(Some(list))
    }

    /// A placement that fails does not keep the others from being backed up. The root is last, and marks the end.
    async fn back_up_parts(
        &self,
        top: BackupDirectory,
        status: &StatusView,
        list: Option<PlacementList>,
    ) -> Result<Vec<PlacementName>, Failure> {
        let mut failed = Vec::new();
        if let Some(mut list) = list {
            list.write(self.directory)?;
            let mut covered = vec![status.cluster_id.clone()];
            for name in list.placements.iter().filter_map(|name| name.parse::<PlacementName>().ok()) {
                match self.back_up_placement(&name).await {
                    Ok(cluster_id) => covered.push(cluster_id),
                    Err(failure) => {
                        let _status =
                            self.progress.suspend(|| failure.after(format_args!("placement `{name}`")).report());
                        self.discard_incomplete(&name);
                        failed.push(name);
                    }
                }
            }
            if let Some(since) = &self.since {
                list.omitted = since.omitted_by(&covered);
                list.write(self.directory)?;
            }
        }
        let since = self.since_for(status);
        self.add_gaps("", transfer::back_up(self.connection, top, since, false, &self.progress).await?);
        Ok(failed)
    }

    /// Returns the placement's id.
    async fn back_up_placement(&self, name: &PlacementName) -> Result<String, Failure> {
        let connection = self.connection.in_placement(Some(name));
        let (_, status) = transfer::responding(&connection).await?;
        let since = self.since_for(&status);
        let may_be_full = self.since.as_ref().is_none_or(|position| position.omits(&status.cluster_id));
        let parent = self.directory.join(PLACEMENTS);
        Directory::open(&parent).map_err(|error| Failure::file(&parent, &error))?;
        let path = parent.join(name.as_str());
        if let Ok(Some(manifest)) = BackupManifest::read(&path)
            && manifest.cluster_id == status.cluster_id
            && (if manifest.incremental { Some(manifest.began_with) == since.map(gtids) } else { may_be_full })
        {
            let message = format!("kept the backup of placement `{name}` that was completed at {}", manifest.time);
            self.progress.suspend(|| note(&message));
            return Ok(status.cluster_id);
        }
        let directory = BackupDirectory::open(&path)?;
        let gaps = transfer::back_up(&connection, directory, since, may_be_full, &self.progress).await?;
        if !gaps.failures.is_empty() {
            self.with_gaps.borrow_mut().push(path);
        }
        self.add_gaps(&format!("in placement `{name}`, "), gaps);
        Ok(status.cluster_id)
    }

    fn add_gaps(&self, place: &str, found: Gaps) {
        let mut gaps = self.gaps.borrow_mut();
        gaps.failures.extend(found.failures.into_iter().map(|reason| format!("{place}{reason}")));
        gaps.notes.extend(found.notes.into_iter().map(|reason| format!("{place}{reason}")));
    }

    /// An incomplete backup of a placement would make the whole backup fail its verification.
    fn discard_incomplete(&self, name: &PlacementName) {
        let path = self.directory.join(PLACEMENTS).join(name.as_str());
        if path.exists() && BackupDirectory::open(&path).is_ok() {
            let _ = fs::remove_file(path.join(archive::SNAPSHOT));
            let _ = BackupDirectory::remove_unbegun(&path);
        }
    }

    fn since_for(&self, status: &StatusView) -> Option<&ChainHeads> {
        self.since.as_ref()?.heads(&status.cluster_id)
    }

    async fn write_archive(&self) -> Result<(), Failure> {
        self.progress.set_message("writing the archive");
        self.progress.set_position(0);
        let directory = self.directory.to_owned();
        let set = BackupSet::at(&directory, &directory)?;
        let output = self.progress.wrap_write(io::stdout());
        let packed = spawn_blocking(move || archive::pack(&directory, &set, output)).await;
        // Unlike for other commands, a closed pipe is an error: the reader does not have the backup.
        let packed = packed.unwrap_or_else(|error| Err(error.into()));
        packed.map_err(|error| Failure::system("write to standard output", &error))
    }

    /// Keeps the received data for another attempt. If nothing was received, the directory is removed.
    fn not_complete(&self, failure: Failure) -> Failure {
        if self.options.is_to_stdout() || !self.is_opened.get() {
            return failure.after("the backup is incomplete");
        }
        // Another attempt would keep them without knowing of their gaps.
        for path in self.with_gaps.take() {
            let _ = fs::remove_dir_all(path);
        }
        if !BackupManifest::is_in(self.directory) && !self.directory.join(PLACEMENTS).exists() {
            // The directory may not have been empty before, or may be a mount point.
            let _ = fs::remove_file(self.directory.join(LIST));
            let _ = BackupDirectory::remove_unbegun(self.directory);
        }
        if !self.directory.exists() {
            return failure;
        }
        let word = shell_word(self.directory);
        failure.after("the backup is incomplete").or_hint(format_args!(
            "run `polyarch backup {word}` with the same options to resume it, or remove {word} to discard it"
        ))
    }

    /// Reports a complete backup, and writes its position.
    fn conclude(&self, failed: &[PlacementName]) -> Result<(), Failure> {
        let set = BackupSet::at(self.directory, self.directory)?;
        // A closed output must not hide a missing placement, or keep the position from being written.
        let printed = self.print(&set);
        let Gaps { failures, notes } = self.gaps.take();
        for reason in failures.iter().chain(&notes) {
            note(&format!("the backup may be missing writes: {reason}"));
        }
        if !failed.is_empty() && !self.options.allow_partial {
            return Err(set::left_out("the backup", failed).hint(
                "the rest is complete. Fix the causes above and take a new backup, leave the placements out with \
                 --except-placement, or accept the result with --allow-partial",
            ));
        }
        if !failures.is_empty() && !self.options.allow_partial {
            return Err(Failure::incomplete("the backup is intact, but its node is cut off or behind").hint(
                "check `polyarch status --all` and take a new backup, or accept the result with --allow-partial",
            ));
        }
        if let Some(path) = &self.options.write_position {
            let written = Position::of(&set)?.write(path);
            written
                .map_err(|error| Failure::file(path, &error).after("the backup is complete, but has no position"))?;
        }
        printed
    }

    fn print(&self, set: &BackupSet) -> Result<(), Failure> {
        let mut parts = Vec::new();
        let placements = set.placements.iter().map(|(name, part)| (Some(name), part));
        for (placement, part) in placements.chain([(None, &set.top)]) {
            let manifest = BackupManifest::read(&part.directory).map_err(|error| Failure::file(&part.name, &error))?;
            parts.extend(manifest.map(|manifest| (placement, part.name.as_path(), manifest)));
        }
        let mut output = Output::stdout();
        let mut object = BackupSetObject::default();
        for (placement, path, manifest) in &parts {
            if self.options.is_to_stdout() {
                note(&summary(*placement, "to standard output", manifest));
            } else if !self.options.json {
                output.line(summary(*placement, &format!("into {}", path.display()), manifest))?;
            } else if let Some(name) = placement {
                object.placements.insert(name.as_str(), BackupObject::of(path, manifest));
            } else {
                object.top = Some(BackupObject::of(path, manifest));
                output.json(&object)?;
            }
        }
        output.flush()?;
        if let Some(list) = set.list.as_ref().filter(|list| !list.excepted.is_empty()) {
            note(&format!("left out these placements as requested: {}", list.excepted.join(", ")));
        }
        if !self.options.json && self.since.is_none() {
            note("the backup contains the cluster key; protect it like a node's data directory");
        }
        Ok(())
    }
}

/// Whether the node has the placement, or should have it.
fn is_stored(view: &PlacementView) -> bool {
    view.is_open || view.closed_because.is_some()
}

fn gtids(heads: &ChainHeads) -> Vec<String> {
    heads.applied().iter().map(|dot| dot.to_string()).collect()
}

/// Shown on stderr, and only on a terminal. The total size is unknown.
fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {msg}  {bytes}  {bytes_per_sec}  {elapsed}");
    ProgressBar::new_spinner().with_style(style.expect("the template is well formed"))
}

fn summary(placement: Option<&PlacementName>, destination: &str, manifest: &BackupManifest) -> String {
    let BackupManifest { donor, cluster, records, write_sets, bytes, incremental, .. } = manifest;
    let subject = placement.map_or_else(|| format!("cluster {cluster}"), |name| format!("placement `{name}`"));
    let contents =
        if *incremental { "an increment of".to_owned() } else { format!("{} and", plural(records, "record")) };
    let write_sets = plural(write_sets, "write set");
    format!("backed up server {donor} of {subject} {destination}: {contents} {write_sets}, {bytes} bytes")
}
