//! `polyarch storage purge`: remove deleted and replaced values from a stopped node's files.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::sync::atomic::Ordering;

use clap::Args;
use polyarch_node::{NodeConfig, PlacementName, PurgeDataError, StartError, purge};
use polyarch_store::{ConvertError, PurgeError, Purged};
use serde::Serialize;
use tokio::runtime::Builder;

use super::{ProgressDisplay, check_owner};
use crate::coverage::{Coverage, CoverageArguments};
use crate::failure::Failure;
use crate::json::placements::{PartObject, WholeObject};
use crate::node_config::ConfigArguments;
use crate::signals::stoppable;
use crate::terminal::{Output, answer, counted, note};

const WARNING: &str = "a purge deletes this node's log and its resolved conflicts, and cannot be undone";

/// Remove all deleted and replaced values from a stopped node's files
#[derive(Debug, Args)]
#[command(after_help = "\
A deleted value stays in the log, the conflict ledger, the Raft log, the index cache and unused parts of the state \
store. The command deletes the log, the resolved conflicts, the applied part of the Raft log and the index cache. It \
copies the current values, including those of open conflicts, to a new state store, and needs disk space for that \
copy. Run it as the user that runs the node.

The purge affects all keys. Afterwards `conflicts list` has no resolved conflicts, `log find` has no earlier writes, \
and `undo` cannot revert those writes. The node cannot continue an older backup, a watch with an older cursor gets a \
reset, and a member that is behind needs a snapshot. A damaged state store can be rebuilt only from another member \
or a backup. The next start builds the indexes again.

A deleted or expired key stays stored, with its expired values and the losers of its conflicts, until every member has \
confirmed it and the sweeper of the running cluster has removed it. The command names the keyspaces with such registers \
or documents, and exits with status 6. A member that is away delays the sweep, so remove a member that will not return.

To erase a record from a cluster, delete it, wait until all members are equal, and purge one node after another: see \
docs/operations/backup.md.

The command purges the root and every placement, or with --placement one placement. It keeps what a repair has set \
aside, names it, and exits with status 6. If it is interrupted, the node can start. Run it again to finish.

With --json: {\"segments\", \"absent_keys\": {KEYSPACE: COUNT}, \"kept\": [PATH..], \"placements\": [{\"placement\", \
and the same keys}] (if there are any)}

Example:
  polyarch storage purge --config certs/node-1.toml")]
pub(crate) struct Purge {
    #[command(flatten)]
    config: ConfigArguments,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Succeed even if a placement, a key that waits for the sweep, or what a repair has set aside, is not purged
    #[arg(long)]
    allow_partial: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct PurgedObject {
    segments: u64,
    absent_keys: BTreeMap<String, u64>,
    kept: Vec<String>,
}

impl Purge {
    pub(super) fn run(&self, placement: Option<&PlacementName>) -> Result<(), Failure> {
        let config = self.config.load_for(placement)?;
        check_owner(&config.data_dir)?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::system("start", &error))?;
        if !self.yes {
            runtime.block_on(confirm())?;
        }
        let first = runtime.block_on(purge_until_signal(config))?;
        let mut coverage = Coverage::default();
        let mut others = Vec::new();
        for (name, config) in self.config.load_placements(placement)? {
            let part = runtime.block_on(purge_until_signal(config));
            others.extend(coverage.keep(&name, part)?.map(|part| (name, part)));
        }
        self.print(&first, &others)?;
        let parts = [&first].into_iter().chain(others.iter().map(|(_, part)| part));
        let mut remedies = Vec::new();
        if note_absent_keys(parts.clone()) {
            remedies.push("let the node run until the keys are swept, which waits for every member, and purge again");
        }
        if note_set_aside(parts) {
            remedies.push("let the node finish its recovery, and delete what it has set aside once it has all data");
        }
        coverage.finish(CoverageArguments { allow_partial: self.allow_partial })?;
        if remedies.is_empty() || self.allow_partial {
            return Ok(());
        }
        remedies.push("--allow-partial accepts the result");
        Err(Failure::incomplete("the purge left out the data named above").hint(remedies.join("; ")))
    }

    fn print(&self, first: &Purged, others: &[(PlacementName, Purged)]) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if self.json {
            let parts = others.iter().map(|(name, part)| PartObject::of(Some(name), PurgedObject::of(part)));
            output.json(&WholeObject { root: PurgedObject::of(first), placements: parts.collect() })?;
        } else {
            output.line(summary(first))?;
            for (name, part) in others {
                output.line(format_args!("placement {name}: {}", summary(part)))?;
            }
        }
        output.flush()
    }
}

/// Names the keyspaces with keys that wait for the sweep. Returns whether there are any.
fn note_absent_keys<'a>(parts: impl Iterator<Item = &'a Purged>) -> bool {
    let keyspaces: Vec<_> = parts.flat_map(|part| &part.absent_keys).collect();
    for (keyspace, count) in &keyspaces {
        let keys = counted(**count, "deleted or expired key");
        note(&format!("kept {keys} of keyspace {keyspace}, with any expired values and losers of conflicts"));
    }
    !keyspaces.is_empty()
}

/// Names what repairs have set aside. Returns whether there is anything.
fn note_set_aside<'a>(parts: impl Iterator<Item = &'a Purged>) -> bool {
    let paths: Vec<_> = parts.flat_map(|part| &part.kept).collect();
    for path in &paths {
        note(&format!("kept {}, which is from a repair and can have deleted values", path.display()));
    }
    !paths.is_empty()
}

impl PurgedObject {
    fn of(purged: &Purged) -> Self {
        Self {
            segments: purged.segments,
            absent_keys: purged.absent_keys.clone(),
            kept: purged.kept.iter().map(|path| path.display().to_string()).collect(),
        }
    }
}

async fn confirm() -> Result<(), Failure> {
    if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
        return Err(Failure::usage(format_args!("{WARNING}; nothing was changed")).hint("pass --yes to proceed"));
    }
    note(&format!("{WARNING}. Type `purge` to proceed:"));
    if answer().await?.is_some_and(|line| line.trim() == "purge") {
        return Ok(());
    }
    Err(Failure::usage("not confirmed; nothing was changed"))
}

async fn purge_until_signal(config: NodeConfig) -> Result<Purged, Failure> {
    let (purged, signal) = stoppable("purge", move |is_stopped| {
        let mut display = ProgressDisplay::default();
        purge(&config, &mut |progress| {
            display.show(progress);
            !is_stopped.load(Ordering::Relaxed)
        })
    })
    .await?;
    // A signal during the last steps must still keep the next placement from beginning.
    if let Some(signal) = signal {
        return Err(Failure::stopped(signal, format_args!("the purge is incomplete: {}", signal.name())));
    }
    purged.map_err(|error| match error {
        PurgeDataError::Start(error) => error.into(),
        PurgeDataError::Purge(PurgeError::Open(error) | PurgeError::Rewrite(ConvertError::Open(error))) => {
            StartError::Open(error).into()
        }
        error => Failure::refused(error)
            .after("the purge is incomplete")
            .hint("the current values are unchanged; fix the cause and run the command again"),
    })
}

fn summary(purged: &Purged) -> String {
    format!(
        "rewrote the state store without resolved conflicts, and deleted {}",
        counted(purged.segments, "log segment")
    )
}
