//! `polyarch restore`: create a node's data directory from a backup.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use polyarch_node::{
    NodeSettings, PlacementName, RestoreError, RestoreSource, Restored, check_restore_target, restore,
    restore_placement,
};
use polyarch_protocol::plural;
use polyarch_store::JoinProgress;
use tokio::runtime::Builder;

use super::archive;
use crate::failure::Failure;
use crate::json::RestoredObject;
use crate::node_config::ConfigArguments;
use crate::signals::stoppable;
use crate::terminal::{Output, note};

/// Restore a backup into an empty data directory
#[derive(Debug, Args)]
#[command(after_help = "\
The configured data directory must be empty or absent. It is restored for the server id in the node's certificate, \
whichever node the backup was taken from. The backup is verified first and is never modified.

If other members are running, the restored node fetches all missing write sets from them, including its own later \
writes, so nothing is lost. If all nodes are restored, writes made after the backups are lost; \
docs/operations/backup.md describes the effect on clients. Sequence ids of that time are then issued again, unless you \
run `polyarch id skip`.

A backup records the fingerprint of its cluster's certificate authority (CA), so a backup of another cluster with \
the same name is rejected. To restore a backup that was taken before the CA was replaced, use --other-ca.

A restore of the root leaves the placements as they are. After it, --placement restores one placement.

An archive from `polyarch backup -` is first unpacked into a temporary directory under $TMPDIR.

If a restore is interrupted, run the same command again. Until then, the node does not start with the directory.

With --json: {\"cluster\", \"cluster_id\", \"server_id\", \"backup\": {as `polyarch backup --json`}}

Example:
  polyarch restore monday --config certs/node-1.toml && polyarch serve --config certs/node-1.toml")]
pub(crate) struct Restore {
    /// The backup: a directory, a tar archive, or - for an archive on standard input
    backup: PathBuf,
    #[command(flatten)]
    config: ConfigArguments,
    /// Accept a backup that was taken under a different CA from the configured `ca`
    #[arg(long)]
    other_ca: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Restore {
    pub(crate) fn run(self, placement: Option<PlacementName>) -> Result<(), Failure> {
        super::backup::reject_collection(&self.backup)?;
        let settings = self.config.load_with(|warning| note(&warning))?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::system("start", &error))?;
        let progress = progress_bar();
        let restored = runtime.block_on(self.restore(settings, placement, &progress));
        progress.finish_and_clear();
        // After a signal, a thread can still be waiting for standard input.
        runtime.shutdown_background();
        self.print(&restored?)
    }

    /// Runs the restore until it is done or a signal stops it. After a signal it waits for the restore, which leaves
    /// the directory consistent.
    async fn restore(
        &self,
        settings: NodeSettings,
        placement: Option<PlacementName>,
        progress: &ProgressBar,
    ) -> Result<Restored, Failure> {
        let archive = archive::named_by(&self.backup);
        let mut unpacked = None;
        if let Some(archive) = &archive {
            let target = placement.as_ref().map(|placement| settings.for_placement(placement));
            check_restore_target(&target.as_ref().unwrap_or(&settings).config)?;
            unpacked = Some(archive::unpack(archive.clone(), |_| Ok(())).await?.0);
        }
        let backup = unpacked.as_ref().map_or(self.backup.as_path(), |directory| directory.path()).to_owned();
        let source = RestoreSource { backup, of_any_authority: self.other_ca };
        let shown = progress.clone();
        let (ended, signal) = stoppable("restore", move |is_stopped| {
            let may_continue = |so_far: &JoinProgress| {
                shown.set_position(so_far.records);
                !is_stopped.load(Ordering::Relaxed)
            };
            match &placement {
                Some(placement) => restore_placement(&settings, placement, &source, may_continue),
                None => restore(&settings.config, &source, may_continue),
            }
        })
        .await?;
        match (ended, signal) {
            (Err(error), Some(signal)) if error.is_stopped() => {
                Err(Failure::stopped(signal, format_args!("the restore is incomplete: {}", signal.name()))
                    .hint("run the same command again; until then, the node does not start with this data directory"))
            }
            (Err(error), _) if let Some(archive) = archive => Err(with_backup_name(error, archive.name()).into()),
            (ended, _) => Ok(ended?),
        }
    }

    fn print(&self, restored: &Restored) -> Result<(), Failure> {
        let Restored { identity, manifest } = restored;
        let mut output = Output::stdout();
        if self.json {
            output.json(&RestoredObject::of(&self.backup, restored))?;
        } else {
            output.line(format_args!(
                "restored server {} of cluster {} from a backup of server {} taken at {}: {}",
                identity.server_id,
                identity.cluster,
                manifest.donor,
                manifest.time,
                plural(manifest.records, "record")
            ))?;
            if self.backup.ends_with("root") && self.backup.with_file_name("placements").is_dir() {
                note("restore each placement with --placement before you start the node");
            }
            output.line(format_args!("now run `{}`", self.config.serve_command()))?;
            note("if all members are restored, sequence ids can repeat; see `polyarch id skip --help`");
        }
        output.flush()
    }
}

/// Names the archive instead of its temporary directory.
fn with_backup_name(mut error: RestoreError, name: String) -> RestoreError {
    if let RestoreError::Backup { backup, .. }
    | RestoreError::OtherCluster { backup, .. }
    | RestoreError::OtherPlacement { backup, .. }
    | RestoreError::OtherAuthority { backup, .. } = &mut error
    {
        *backup = name.into();
    }
    error
}

/// Shown on stderr, and only on a terminal.
fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {human_pos} records  {elapsed}");
    ProgressBar::new_spinner().with_style(style.expect("the template is well formed"))
}
