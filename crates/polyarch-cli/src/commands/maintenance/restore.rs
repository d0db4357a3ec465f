//! `polyarch restore`: create a node's data directory from a backup and its increments.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use clap::Args;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use polyarch_model::text::plural;
use polyarch_node::{
    NodeIdentity, NodeSettings, PlacementName, RestoreError, Restored, check_restore_target, restore_node,
    restore_placement_chain,
};
use polyarch_store::files::{Directory, Files};
use polyarch_store::{BackupChain, JoinProgress};
use polyarch_transport::{Credentials, PlacementPattern};
use tokio::runtime::Builder;

use super::archive;
use super::backup::chains::{self, StopArguments};
use super::backup::set::{self, BackupSet};
use crate::failure::Failure;
use crate::json::RestoredObject;
use crate::node_config::ConfigArguments;
use crate::signals::stoppable;
use crate::terminal::{Output, note, warn};

/// Restore a backup and its increments into an empty data directory
#[derive(Debug, Args)]
#[command(after_help = "\
The configured data directory must be empty or absent. It is restored for the server id in the node's certificate, \
whichever node the backup was taken from. The backups are verified first and are never modified.

The root and the placements are restored together. If the backup has a placement that the node's certificate does not \
permit, or omits one that it permits, the rest is restored and the exit status is 6. A placement that the data \
directory already has is kept. --placement restores only that placement, into a node that has the root.

To restore one placement, stop the node first. If the node has begun to join the placement, delete placements/NAME \
in its data directory. The backup can be one of that placement or one of all placements.

If the last backup of a chain omits a placement, `restore` and `export --from-backup` use the placement's older \
data, name it, and exit with status 6. An earlier stop point or --allow-partial avoids that status.

If other members are running, the restored node fetches all missing write sets from them, including its own later \
writes, so nothing is lost. If all nodes are restored, writes made after the backups are lost; \
docs/operations/backup.md describes the effect on clients. Sequence ids of that time are then issued again, unless you \
run `polyarch id skip`.

--until and --before stop within the increments. They take effect only if every node is restored to the same point or \
emptied. No write is kept without the writes that it depends on, and no batch or transaction is split. A placement \
that does not have the GTID stops at its time.

If the stop point precedes the end of the full backup, use an older chain. If only one placement is newer than the \
stop point, leave it out with --except-placement. An --until after the end of the backups is rejected, and changes \
nothing. Check for a missing increment or a wrong time zone.

A backup records the fingerprint of its cluster's certificate authority (CA), so a backup of another cluster with \
the same name is rejected. To restore a backup that was taken before the CA was replaced, use --other-ca.

Plan a disk of three times the size of the backups. With less free space, the command warns before it writes, and \
continues.

Archives are first unpacked into a temporary directory under $TMPDIR.

If a restore is interrupted, run the same command again. Until then, the node does not start with the directory.

With --json; \"omitted\" counts the write sets after the stop point:
  {\"cluster\", \"cluster_id\", \"server_id\", \"backup\": {as `polyarch backup --json`}, \"increments\", \"omitted\",
   \"placements\": [NAME..], \"left_out\": [NAME..]}

Examples:
  polyarch restore monday --config certs/node-1.toml && polyarch start --config certs/node-1.toml
  cat monday.tar tuesday.tar | polyarch restore - --until '2026-03-03 14:03' --config certs/node-1.toml")]
pub(crate) struct Restore {
    /// A full backup and then its increments: directories, tar archives, or - for archives on standard input
    #[arg(required = true, value_name = "BACKUP")]
    backups: Vec<PathBuf>,
    #[command(flatten)]
    config: ConfigArguments,
    #[command(flatten)]
    stop: StopArguments,
    /// Leave out this placement, or all that match a pattern such as 'shop-*'; can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    except_placement: Vec<PlacementPattern>,
    /// Exit with status 0 even if a placement is left out, and accept an --until after the end of the backups or after a fast clock
    #[arg(long)]
    allow_partial: bool,
    /// Accept a backup that was taken under a different CA from the configured `ca`
    #[arg(long)]
    other_ca: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The source and the target node of a restore.
struct Selection {
    settings: NodeSettings,
    credentials: Credentials,
    only: Option<PlacementName>,
    excepted: Vec<PlacementPattern>,
    stop: StopArguments,
    of_any_authority: bool,
}

/// The verified chains.
struct Plan {
    /// The root, or the placement of `--placement`.
    top: BackupChain,
    placements: Vec<(PlacementName, BackupChain)>,
    /// The placements that are not restored as requested, each with the reason.
    left_out: BTreeMap<PlacementName, &'static str>,
    last: BackupSet,
}

impl Restore {
    pub(crate) fn run(self, placement: Option<PlacementName>) -> Result<(), Failure> {
        let settings = self.config.load_with(|warning| note(&warning))?;
        let target = placement.as_ref().map(|placement| settings.for_placement(placement));
        let config = &target.as_ref().unwrap_or(&settings).config;
        check_restore_target(config)?;
        let mut stop = self.stop.clone();
        stop.allows_partial = self.allow_partial;
        let selection = Selection {
            credentials: Credentials::load(&config.ca, &config.cert, &config.key)?,
            settings,
            only: placement,
            excepted: self.except_placement.clone(),
            stop,
            of_any_authority: self.other_ca,
        };
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::system("start", &error))?;
        let progress = progress_bar();
        let ended = runtime.block_on(self.restore(Arc::new(selection), &progress));
        progress.finish_and_clear();
        // After a signal, a thread can still be waiting for standard input.
        runtime.shutdown_background();
        let (plan, restored) = ended?;
        let left_out: Vec<PlacementName> = plan.left_out.keys().cloned().collect();
        let printed = self.print(&plan, &restored);
        if left_out.is_empty() || self.allow_partial {
            return printed;
        }
        Err(set::left_out("the restore", &left_out).hint(
            "the rest is restored. Add a placement with --placement, or let the node fetch it from another holder. \
             --except-placement and --allow-partial accept such a result",
        ))
    }

    /// Runs the restore until it is done or a signal stops it. After a signal it waits for the restore, which leaves
    /// the directory consistent.
    async fn restore(&self, selection: Arc<Selection>, progress: &ProgressBar) -> Result<(Plan, Restored), Failure> {
        let filter = Arc::clone(&selection);
        let planner = Arc::clone(&selection);
        let opening =
            archive::open(self.backups.clone(), move |name| filter.wants(name), move |sets| planner.plan(sets));
        let (_unpacked, mut plan) = opening.await?;
        if let Some(warning) = selection.space_warning(&plan) {
            progress.suspend(|| warn(&warning));
        }
        let shown = progress.clone();
        let (ended, signal) = stoppable("restore", move |is_stopped| {
            let mut may_continue = |so_far: &JoinProgress| {
                shown.set_position(so_far.records);
                shown.set_message(plural(so_far.write_sets, "write set"));
                !is_stopped.load(Ordering::Relaxed)
            };
            selection.restore(&mut plan, &mut may_continue).map(|restored| (plan, restored))
        })
        .await?;
        match (ended, signal) {
            (Err(error), Some(signal)) if error.is_stopped() => {
                Err(Failure::stopped(signal, format_args!("the restore is incomplete: {}", signal.name()))
                    .hint("run the same command again; until then, the node does not start with this data directory"))
            }
            (ended, _) => Ok(ended?),
        }
    }

    fn print(&self, plan: &Plan, restored: &Restored) -> Result<(), Failure> {
        for (name, reason) in &plan.left_out {
            note(&format!("placement `{name}` {reason}"));
        }
        let mut output = Output::stdout();
        if self.json {
            let mut object = RestoredObject::of(&self.backups[0], restored, &plan.top);
            object.placements = plan.placements.iter().map(|(name, _)| name.as_str()).collect();
            object.left_out = plan.left_out.keys().map(PlacementName::as_str).collect();
            output.json(&object)?;
            return output.flush();
        }
        let NodeIdentity { server_id, cluster, .. } = &restored.identity;
        output.line(format_args!("restored server {server_id} of cluster {cluster} {}", source(&plan.top)))?;
        for (name, chain) in &plan.placements {
            output.line(format_args!("restored placement `{name}` {}", source(chain)))?;
        }
        output.line(format_args!("now run `{}`", self.config.start_command()))?;
        if self.stop.is_given() {
            note("first restore or empty every other node, or the omitted writes are replicated again");
        }
        note("if all voters are restored, certified data then needs `polyarch certify voters IDS --new-group`");
        note("if all members are restored, sequence ids can repeat; see `polyarch id skip --help`");
        output.flush()
    }
}

impl Selection {
    /// An archive's other placements are not even unpacked on this machine.
    fn wants(&self, name: &PlacementName) -> bool {
        match &self.only {
            Some(only) => only == name,
            None => self.credentials.permits(name) && !self.is_excepted(name),
        }
    }

    fn is_excepted(&self, name: &PlacementName) -> bool {
        self.excepted.iter().any(|pattern| pattern.matches(name))
    }

    fn plan(&self, sets: &[BackupSet]) -> Result<Plan, Failure> {
        let mut top = chains::verified(&chains::selected(sets, self.only.as_ref())?).map_err(RestoreError::from)?;
        let last = sets.last().expect("each argument has a backup").clone();
        let mut placements = Vec::new();
        let mut left_out = BTreeMap::new();
        let names: BTreeSet<&PlacementName> = sets.iter().flat_map(|set| set.placements.keys()).collect();
        for name in names.into_iter().filter(|_| self.only.is_none()) {
            if self.is_excepted(name) {
                note(&format!("left out placement `{name}` as requested"));
            } else if last.shows_deletion(name) && !self.stop.is_given() {
                note(&format!("left out placement `{name}`, which was deleted before the last backup"));
            } else if !self.credentials.permits(name) {
                left_out.insert(name.clone(), "is not restored, because the node's certificate does not permit it");
            } else {
                let chains = chains::verified(&chains::parts_of(sets, Some(name))).map_err(RestoreError::from)?;
                placements.push((name, chains));
            }
        }
        self.stop.apply([&mut top].into_iter().chain(placements.iter_mut().map(|(_, chains)| chains)).collect())?;
        let only = self.only.iter().map(|name| (name, &top));
        for (name, chains) in placements.iter().map(|(name, chains)| (*name, chains)).chain(only) {
            if chains::is_outdated(sets, name) && !chains.reaches_stop() {
                left_out.insert(name.clone(), chains::OUTDATED);
            }
        }
        let placements = placements.into_iter().map(|(name, chains)| (name.clone(), chains.chosen)).collect();
        Ok(Plan { top: top.chosen, placements, left_out, last })
    }

    fn space_warning(&self, plan: &Plan) -> Option<String> {
        let chains = plan.placements.iter().map(|(_, chain)| chain).chain([&plan.top]);
        let backup_bytes = chains.flat_map(|chain| chain.links()).map(|link| link.manifest().bytes).sum();
        // The data directory need not exist yet.
        let data_dir = std::path::absolute(&self.settings.config.data_dir).ok()?;
        let free_bytes = data_dir.ancestors().find_map(|path| Directory::unopened(path).free_bytes())?;
        small_disk_warning(backup_bytes, free_bytes)
    }

    /// Also updates the plan to what was done.
    fn restore(
        &self,
        plan: &mut Plan,
        may_continue: &mut dyn FnMut(&JoinProgress) -> bool,
    ) -> Result<Restored, RestoreError> {
        if let Some(name) = &self.only {
            return restore_placement_chain(&self.settings, name, &plan.top, self.of_any_authority, may_continue);
        }
        let restored = restore_node(&self.settings, &plan.top, &plan.placements, self.of_any_authority, may_continue)?;
        plan.placements.retain(|(name, _)| !restored.kept.contains(name));
        for name in restored.kept {
            note(&format!("kept placement `{name}`, which the data directory already has"));
            if self.stop.is_given() {
                plan.left_out.insert(name, "was not restored again, and can have writes after the stop point");
            }
        }
        let Plan { last, left_out, .. } = plan;
        let listed = last.list.iter().flat_map(|list| list.all());
        let known: BTreeSet<PlacementName> = listed.chain(restored.advertised).collect();
        for name in known.into_iter().filter(|name| self.wants(name) && !self.has(name)) {
            // Scripts for release 0.4 restore the parts of an `--all-placements` directory one by one.
            if last.has_beside(&name) {
                note(&format!(
                    "this backup omits placement `{name}`; restore it with --placement before you start the node"
                ));
            } else {
                left_out.insert(name, "is not restored, because the backup omits it");
            }
        }
        Ok(restored.root)
    }

    fn has(&self, name: &PlacementName) -> bool {
        NodeIdentity::read(&self.settings.for_placement(name).config.data_dir).is_ok_and(|identity| identity.is_some())
    }
}

fn small_disk_warning(backup_bytes: u64, free_bytes: u64) -> Option<String> {
    let advised_bytes = backup_bytes.saturating_mul(3);
    let [backup, free, advised] = [backup_bytes, free_bytes, advised_bytes].map(HumanBytes);
    (free_bytes < advised_bytes).then(|| {
        format!(
            "the backups have {backup}, and only {free} are free. Without space for a copy of its data, a node can \
             fill its disk by overwrites alone, and deletes may not free it. Give the node {advised} before its start"
        )
    })
}

fn source(chain: &BackupChain) -> String {
    let full = chain.full().manifest();
    let records = plural(full.records, "record");
    let text = format!("from a backup of server {} taken at {}: {records}", full.donor, full.time);
    match chain.links().count() - 1 {
        0 => text,
        increments => format!("{text}, and {}", plural(increments, "increment")),
    }
}

/// Shown on stderr, and only on a terminal.
fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {human_pos} records  {msg}  {elapsed}");
    ProgressBar::new_spinner().with_style(style.expect("the template is well formed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_of_less_than_three_times_the_backups_gets_a_warning() {
        assert!(small_disk_warning(60 << 20, 100 << 20).unwrap().contains("Give the node 180.00 MiB"));
        assert_eq!(small_disk_warning(60 << 20, 180 << 20), None);
    }
}
