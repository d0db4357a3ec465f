//! `polyarch storage`: maintenance of a stopped node's state store.

mod purge;

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::Ordering;

use clap::{Args, Subcommand, ValueEnum};
use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use polyarch_node::{ConvertDataError, NodeConfig, NodeSettings, PlacementName, StartError, StateBackend, convert};
use polyarch_store::state::StateError;
use polyarch_store::{ConvertError, ConvertPhase, ConvertProgress, Converted};
use tokio::runtime::Builder;

use crate::commands::maintenance::repair::nothing_changed;
use crate::coverage::{Coverage, CoverageArguments};
use crate::failure::Failure;
use crate::json::disk::ConvertedObject;
use crate::json::placements::{PartObject, WholeObject};
use crate::node_config::ConfigArguments;
use crate::signals::stoppable;
use crate::terminal::{Output, counted, note};

/// The subcommands of `storage`.
#[derive(Debug, Subcommand)]
pub(crate) enum Storage {
    Convert(Convert),
    Purge(purge::Purge),
}

/// Convert a stopped node's state store to another backend, in place
#[derive(Debug, Args)]
#[command(after_help = "\
The command copies all records and the conflict ledger to a new state store, verifies the copy, and replaces the old \
state store in one step. It needs disk space for a copy of the node's largest state store. The log and all other \
files stay as they are. Run it as the user that runs the node.

If the command is interrupted or killed, the node has either the old or the new state store. Run it again to finish.

A configuration without `storage.state_backend` needs no change afterwards. The command converts the root and every \
placement, or with --placement one placement.

With --json:
  {\"converted\", \"from\", \"to\", \"records\", \"bytes_before\", \"bytes_after\",
   \"placements\": [{\"placement\", and the same keys}] (if there are any)}

Example:
  polyarch storage convert --config certs/node-1.toml --to fjall")]
pub(crate) struct Convert {
    #[command(flatten)]
    config: ConfigArguments,
    /// The new backend
    #[arg(long, value_enum, value_name = "BACKEND")]
    to: Backend,
    #[command(flatten)]
    coverage: CoverageArguments,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Backend {
    /// For data of any size
    Fjall,
    /// For data that fits in memory
    Sled,
}

impl Storage {
    pub(crate) fn run(self, placement: Option<&PlacementName>) -> Result<(), Failure> {
        match self {
            Self::Convert(convert) => convert.run(placement),
            Self::Purge(purge) => purge.run(placement),
        }
    }
}

impl Convert {
    fn run(&self, placement: Option<&PlacementName>) -> Result<(), Failure> {
        let config = self.config.load_for(placement)?;
        check_owner(&config.data_dir)?;
        let to = match self.to {
            Backend::Fjall => StateBackend::Fjall,
            Backend::Sled => StateBackend::Sled,
        };
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::system("start", &error))?;
        let converted = runtime.block_on(convert_until_signal(config, to))?;
        let mut coverage = Coverage::default();
        let mut others = Vec::new();
        for (name, config) in self.config.load_placements(placement)? {
            let part = runtime.block_on(convert_until_signal(config, to));
            others.extend(coverage.keep(&name, part)?.map(|part| (name, part)));
        }
        self.print(&converted, &others, to)?;
        let differs = |root: NodeSettings| {
            let is_other = |settings: NodeSettings| settings.config.storage.state_backend != to;
            others.iter().any(|(name, _)| is_other(root.for_placement(name)))
                || is_other(placement.map_or_else(|| root.clone(), |placement| root.for_placement(placement)))
        };
        if self.config.source().load().is_ok_and(differs) {
            let file = self.config.name();
            note(&format!("before you start the node, remove `state_backend` from {file} or set it to \"{to}\""));
        }
        coverage.finish(self.coverage)
    }

    fn print(&self, first: &Converted, others: &[(PlacementName, Converted)], to: StateBackend) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if self.json {
            let parts = others.iter().map(|(name, part)| PartObject::of(Some(name), ConvertedObject::of(part, to)));
            output.json(&WholeObject { root: ConvertedObject::of(first, to), placements: parts.collect() })?;
        } else {
            output.line(summary(first, to))?;
            for (name, part) in others {
                output.line(format_args!("placement {name}: {}", summary(part, to)))?;
            }
        }
        output.flush()
    }
}

async fn convert_until_signal(config: NodeConfig, to: StateBackend) -> Result<Converted, Failure> {
    let (converted, signal) = stoppable("conversion", move |is_stopped| {
        let mut display = ProgressDisplay::default();
        convert(&config, to, |progress| {
            display.show(progress);
            !is_stopped.load(Ordering::Relaxed)
        })
    })
    .await?;
    converted.map_err(|error| match (error, signal) {
        (ConvertDataError::Convert(ConvertError::Stopped), Some(signal)) => nothing_changed(signal),
        (ConvertDataError::Start(error), _) => error.into(),
        (ConvertDataError::Convert(ConvertError::Open(error)), _) => StartError::Open(error).into(),
        (ConvertDataError::Convert(ConvertError::State(error)), _) => state_failure(&error),
        (error, _) => Failure::usage(error),
    })
}

fn state_failure(error: &StateError) -> Failure {
    match (error.host_fault(), error) {
        (Some(fault), _) => Failure::refused(error).host_hint(fault),
        (None, StateError::NotBuilt(_) | StateError::Version(_)) => Failure::usage(error),
        (None, _) => Failure::refused(error).hint("run `polyarch repair` first, then convert again"),
    }
}

fn summary(converted: &Converted, to: StateBackend) -> String {
    match converted.from {
        None => format!("there was no state store yet; created one in {to}"),
        Some(from) if from == to => format!("the state store already uses {to}"),
        Some(from) => format!(
            "converted {} from {from} ({}) to {to} ({}); writes since the last checkpoint stay in the log",
            counted(converted.records, "record"),
            HumanBytes(converted.bytes_before),
            HumanBytes(converted.bytes_after)
        ),
    }
}

/// The new files are private to their creator, so a conversion by root would lock the node's user out.
fn check_owner(data_dir: &Path) -> Result<(), Failure> {
    match std::fs::metadata(data_dir.join("identity.toml")).map(|metadata| metadata.uid()) {
        Ok(owner) if rustix::process::geteuid().is_root() && owner != 0 => Err(Failure::usage(format_args!(
            "{} belongs to user {owner}, who could not read files that root creates; nothing was changed",
            data_dir.display()
        ))
        .hint(format_args!("run the command as that user, for example with `sudo -u '#{owner}'`"))),
        _ => Ok(()),
    }
}

/// One progress bar for each phase, on standard error. It is drawn only on a terminal.
#[derive(Default)]
struct ProgressDisplay(Option<(ConvertPhase, ProgressBar)>);

impl ProgressDisplay {
    fn show(&mut self, progress: ConvertProgress) {
        self.0.take_if(|(phase, _)| *phase != progress.phase);
        let (_, bar) = self.0.get_or_insert_with(|| (progress.phase, progress_bar(progress)));
        bar.set_position(progress.records);
    }
}

fn progress_bar(progress: ConvertProgress) -> ProgressBar {
    let Some(total) = progress.total else { return crate::commands::spinner("counting records") };
    let style = ProgressStyle::with_template("{msg:9} {wide_bar} {human_pos}/{human_len} records  {eta} left");
    let bar = ProgressBar::new(total)
        .with_style(style.expect("the template is valid"))
        .with_message(if progress.phase == ConvertPhase::Copying { "copying" } else { "verifying" })
        .with_finish(ProgressFinish::AndClear);
    bar.tick();
    bar
}
