//! `polyarch repair`: repair a damaged data directory, keeping all intact data.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use polyarch_model::text::plural;
use polyarch_node::{NodeConfig, PlacementName, RepairDataError, abandon_salvage, repair, survey};
use polyarch_store::{Problem, RepairError, RepairReport};
use tokio::runtime::Builder;

use crate::commands::maintenance::dropped_writes::DroppedWritesFile;
use crate::coverage::{Coverage, CoverageArguments, note_root_only};
use crate::failure::Failure;
use crate::json::placements::{PartObject, WholeObject};
use crate::json::{AbandonedObject, RepairedObject};
use crate::node_config::ConfigArguments;
use crate::signals::{StopSignal, stoppable};
use crate::terminal::{Output, note};

/// Rebuild a stopped node's corrupt data directory, keeping all intact data
#[derive(Debug, Args)]
#[command(after_help = "\
The command verifies the directory first, and changes nothing if it finds no problem. Otherwise it recovers every \
intact write set from the log and starts a new log. An intact state store is kept; a corrupt one is replaced with \
an empty one. Nothing is deleted: the old files are kept as log.damaged-N and state.damaged-N.

After a restart, the node fetches missing write sets from the other members, and applies each recovered write set \
once its dependencies are applied. `polyarch status` shows how many are waiting. Only write sets that were corrupt \
and had not been replicated are lost.

The node serves no data until no recovered write set is waiting and it has caught up with a member, if there is \
another. If a node without links must serve its clients nevertheless, stop it and delete the file `loading` in its \
data directory. The node keeps the recovered write sets, but can return older values than it had acknowledged.

A recovered write set that depends on a lost one waits indefinitely, and the node raises an alarm. --abandon FILE \
removes the waiting write sets and writes them to FILE as JSON lines for review:
  {\"gtid\", \"hlc\", \"dependencies\",
   \"changes\": [{\"op\", \"keyspace\", \"key\", \"field\", \"supersedes\", \"value\"}]}

The command covers the root and every placement in the data directory, or with --placement one placement. Without that \
option, --force and --abandon apply only to the root.

If a repair is interrupted, run the same command again. With --json:
  {\"problems\": [{\"place\", \"what\"}], \"repaired\", \"resumed\", \"segments\", \"write_sets\",
   \"damaged_places\", \"waiting\", \"state_lost\", \"set_aside\": [..],
   \"placements\": [{\"placement\", and the same keys}] (if there are any)}
With --json and --abandon: {\"abandoned\": COUNT}

Examples:
  polyarch repair --config certs/node-1.toml && polyarch start --config certs/node-1.toml
  polyarch repair --config certs/node-1.toml --abandon left-out.jsonl")]
pub(crate) struct Repair {
    #[command(flatten)]
    config: ConfigArguments,
    /// Repair without verifying first, even if the directory is intact
    #[arg(long)]
    force: bool,
    /// Instead of repairing, move the write sets that still wait from an earlier repair to this file, which must not
    /// exist
    #[arg(long, value_name = "FILE", conflicts_with = "force")]
    abandon: Option<PathBuf>,
    #[command(flatten)]
    coverage: CoverageArguments,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The repair of the root or of one placement.
struct Outcome {
    problems: Vec<Problem>,
    /// `None` if no repair was needed.
    report: Option<RepairReport>,
}

impl Outcome {
    fn of(config: NodeConfig, force: bool) -> Result<Self, Failure> {
        let found = if force { None } else { Some(survey(&config)?) };
        if found.as_ref().is_some_and(|report| report.is_clean()) {
            return Ok(Self { problems: Vec::new(), report: None });
        }
        let problems = found.into_iter().flat_map(|report| report.problems).collect();
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::system("start", &error))?;
        Ok(Self { problems, report: Some(runtime.block_on(repaired(config))?) })
    }

    fn object(&self) -> RepairedObject<'_> {
        match &self.report {
            Some(report) => RepairedObject::of(&self.problems, report),
            None => RepairedObject::unneeded(),
        }
    }

    fn lines(&self) -> Vec<String> {
        const LISTED_MAX: usize = 10;
        let Self { problems, report: Some(report) } = self else {
            return vec!["no problems found; nothing was changed".to_owned()];
        };
        let mut lines: Vec<String> =
            problems.iter().take(LISTED_MAX).map(|problem| format!("problem  {problem}")).collect();
        if problems.len() > LISTED_MAX {
            lines.push(format!("problem  and {} more", problems.len() - LISTED_MAX));
        }
        if report.is_resumed {
            lines.push("completed an interrupted repair".to_owned());
        } else {
            lines.push(format!(
                "log      segments: {}, intact write sets: {}, damaged regions: {}",
                report.log.segments, report.log.frames, report.log.damaged_places
            ));
            lines.push(match &report.state_lost {
                None => "records  kept".to_owned(),
                Some(why) => format!("records  not kept: {why}"),
            });
            lines
                .push(format!("waiting  {}, to be applied after the node starts", plural(report.waiting, "write set")));
        }
        lines.extend(report.set_aside.iter().map(|path| format!("moved    {}", path.display())));
        lines
    }
}

impl Repair {
    pub(crate) fn run(self, selected: Option<&PlacementName>) -> Result<(), Failure> {
        let config = self.config.load_for(selected)?;
        let placements = self.config.load_placements(selected)?;
        if let Some(file) = &self.abandon {
            note_root_only("--abandon covers", placements.iter().map(|(placement, _)| placement));
            return self.discard_salvage(&config, file);
        }
        let first = Outcome::of(config, self.force)?;
        let mut coverage = Coverage::default();
        let mut others = Vec::new();
        for (placement, config) in &placements {
            let outcome = Outcome::of(config.clone(), false);
            others.extend(coverage.keep(placement, outcome)?.map(|outcome| (placement, outcome)));
        }
        self.print(&first, &others, !placements.is_empty())?;
        coverage.finish(self.coverage)
    }

    fn print(&self, first: &Outcome, others: &[(&PlacementName, Outcome)], has_parts: bool) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if self.json {
            let parts = others.iter().map(|(placement, outcome)| PartObject::of(Some(*placement), outcome.object()));
            output.json(&WholeObject { root: first.object(), placements: parts.collect() })?;
            return output.flush();
        }
        let label = if has_parts { "root: " } else { "" };
        for line in first.lines() {
            output.line(format_args!("{label}{line}"))?;
        }
        for (placement, outcome) in others {
            for line in outcome.lines() {
                output.line(format_args!("placement {placement}: {line}"))?;
            }
        }
        if first.report.is_some() || others.iter().any(|(_, outcome)| outcome.report.is_some()) {
            output.line(format_args!("now run `{}`", self.config.start_command()))?;
        }
        output.flush()
    }

    fn discard_salvage(&self, config: &NodeConfig, file: &Path) -> Result<(), Failure> {
        let mut left_out = DroppedWritesFile::create(file)?;
        let given = abandon_salvage(config, &mut left_out);
        match given {
            Ok(Some(count)) if self.json => {
                let mut output = Output::stdout();
                output.json(&AbandonedObject { abandoned: count })?;
                output.flush()
            }
            Ok(Some(count)) => {
                note(&format!("moved {count} to {}", file.display(), count = plural(count, "waiting write set")));
                Ok(())
            }
            Ok(None) => {
                left_out.remove();
                Err(Failure::refused("no recovered write sets are waiting"))
            }
            Err(error) => {
                left_out.remove();
                Err(error.into())
            }
        }
    }
}

/// Runs the repair until it is done or a signal stops it. After a signal it waits for the repair, which leaves the
/// directory consistent.
async fn repaired(config: NodeConfig) -> Result<RepairReport, Failure> {
    let progress = progress_bar();
    let shown = progress.clone();
    let (ended, signal) = stoppable("repair", move |is_stopped| {
        repair(&config, None, |write_sets| {
            shown.set_position(write_sets);
            !is_stopped.load(Ordering::Relaxed)
        })
    })
    .await?;
    progress.finish_and_clear();
    match (ended, signal) {
        (Err(RepairDataError::Repair(RepairError::Stopped)), Some(signal)) => Err(nothing_changed(signal)),
        (ended, _) => Ok(ended?),
    }
}

/// It was stopped before the first step that changes anything.
pub(in crate::commands) fn nothing_changed(signal: StopSignal) -> Failure {
    Failure::stopped(signal, format_args!("nothing was changed: {}", signal.name()))
}

/// Shown on stderr, and only on a terminal.
fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {human_pos} write sets  {elapsed}");
    ProgressBar::new_spinner().with_style(style.expect("the template is well formed"))
}
