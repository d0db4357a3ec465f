//! `polyarch verify` of backups: each by itself, and then their chains.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use polyarch_client::PlacementName;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::text::plural;
use polyarch_store::{BackupLink, BackupManifest, BackupReport, BackupSurvey, ChainError, verify_backup};
use tokio::runtime::Builder;

use super::chains;
use super::set::{self, BackupSet, Part};
use crate::commands::maintenance::archive;
use crate::failure::Failure;
use crate::json::BackupReportObject;
use crate::terminal::{Output, note, shell_word};

/// What the verification of all backups found.
struct Findings {
    /// The first is that of the first argument's root.
    reports: Vec<(Part, BackupReport)>,
    broken_chain: Option<ChainError>,
    /// The placements that the last backup was meant to cover, and does not have.
    missing: Vec<PlacementName>,
}

/// Verifies at least one directory or archive.
pub(crate) fn run(arguments: &[PathBuf], allows_partial: bool, json: bool) -> Result<(), Failure> {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::system("start a runtime", &error))?;
    let opened = runtime.block_on(archive::open(arguments.to_vec(), |_| true, Findings::of));
    // After a signal, a thread can still be waiting for standard input.
    runtime.shutdown_background();
    let (_unpacked, findings) = opened?;
    let mut output = Output::stdout();
    if json {
        output.json(&findings.object(&arguments[0]))?;
    } else {
        findings.print(&mut output)?;
    }
    output.flush()?;
    findings.conclude(allows_partial)
}

impl Findings {
    fn of(sets: &[BackupSet]) -> Result<Self, Failure> {
        let mut reports = Vec::new();
        let mut links: BTreeMap<Option<&PlacementName>, Vec<BackupLink>> = BTreeMap::new();
        for set in sets {
            let placements = set.placements.iter().map(|(name, part)| (Some(name), part));
            for (placement, part) in [(None, &set.top)].into_iter().chain(placements) {
                let report = verify_backup(&part.directory)?;
                let link = BackupLink::of(&part.directory, &part.name, report.clone());
                links.entry(placement).or_default().extend(link.ok());
                reports.push((part.clone(), report));
            }
        }
        let mut broken_chain = None;
        if sets.len() > 1 && reports.iter().all(|(_, report)| report.is_clean()) {
            broken_chain = links.into_values().find_map(|links| chains::linked(links).err());
        } else if sets.len() == 1 && reports[0].1.manifest.as_ref().is_some_and(|manifest| manifest.incremental) {
            note("this is an increment; to verify its chain too, pass the full backup and the increments before it");
        }
        let missing = sets.last().into_iter().flat_map(BackupSet::missing).collect();
        Ok(Self { reports, broken_chain, missing })
    }

    fn object(&self, argument: &Path) -> BackupReportObject<'_> {
        let mut object = BackupReportObject::of(argument, &self.reports[0].1);
        for (part, report) in &self.reports[1..] {
            object.add(BackupReportObject::of(&part.name, report));
        }
        if let Some(error) = &self.broken_chain {
            object.add_problem("chain", error.to_string());
        }
        object.missing_placements = self.missing.iter().map(ToString::to_string).collect();
        object
    }

    fn print(&self, output: &mut Output) -> Result<(), Failure> {
        for (part, report) in &self.reports {
            if self.reports.len() > 1 {
                output.line(format_args!("{}:", part.name.display()))?;
            }
            print_backup(report, output)?;
        }
        let is_clean = self.reports.iter().all(|(_, report)| report.is_clean());
        if is_clean && self.broken_chain.is_none() && self.missing.is_empty() {
            output.line("no problems found")?;
        }
        Ok(())
    }

    fn conclude(self, allows_partial: bool) -> Result<(), Failure> {
        if let Some((Part { name, .. }, report)) = self.reports.iter().find(|(_, report)| !report.is_clean()) {
            if report.is_unfinished {
                let word = shell_word(name);
                return Err(Failure::refused(format_args!("{} is an incomplete backup", name.display()))
                    .hint(format_args!("repeat its `polyarch backup` to resume it, or remove {word} to discard it")));
            }
            let problems = report.problems.len();
            let name = name.display();
            return Err(Failure::refused(format_args!("{name} failed verification; problems found: {problems}")));
        }
        if let Some(error) = self.broken_chain {
            return Err(error.into());
        }
        if self.missing.is_empty() || allows_partial {
            return Ok(());
        }
        Err(set::left_out("the backup has", &self.missing).hint("the rest is intact; --allow-partial accepts that"))
    }
}

fn print_backup(report: &BackupReport, output: &mut Output) -> Result<(), Failure> {
    if let Some(manifest) = &report.manifest {
        let BackupManifest { cluster, cluster_id, donor, version, time, incremental, .. } = manifest;
        let kind = if *incremental { ", incremental" } else { "" };
        output.line(format_args!("backup  of server {donor} of cluster {cluster} ({cluster_id}){kind}"))?;
        output.line(format_args!("        completed at {time}; the server ran polyarch {version}"))?;
    }
    if let Some(BackupSurvey { begin, end, records, write_sets, log_end, bytes, .. }) = &report.survey {
        let gtids =
            |heads: &ChainHeads| heads.applied().iter().map(|dot| dot.to_string()).collect::<Vec<_>>().join(", ");
        output.line(format_args!(
            "content {records}, {write_sets}, {bytes} bytes",
            records = plural(records, "record"),
            write_sets = plural(write_sets, "write set")
        ))?;
        output.line(format_args!("start   applied-set {}", gtids(&begin.start.heads)))?;
        output.line(format_args!("end     applied-set {}", gtids(end)))?;
        if let Some(log_end) = log_end {
            output.line(format_args!("log     of the server, up to {log_end}"))?;
        }
    }
    report.problems.iter().try_for_each(|problem| output.line(format_args!("problem {problem}")))
}
