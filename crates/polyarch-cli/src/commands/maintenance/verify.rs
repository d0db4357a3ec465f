//! `polyarch verify`: check a backup, or the data directory of a stopped node.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use polyarch_model::text::plural;
use polyarch_node::{NodeIdentity, StartError, placement_directories, restore_is_unfinished};
use polyarch_store::{Problem, VerifyConfig, VerifyReport, verify};

use super::backup::set::BackupSet;
use super::{archive, backup};
use crate::failure::Failure;
use crate::json::VerifyObject;
use crate::json::placements::{PartObject, WholeObject};
use crate::terminal::{Output, PathOrStdio};

const IDENTITY: &str = "identity.toml";

/// Check a stopped node's data directory, or a backup, without changing it
#[derive(Debug, Args)]
#[command(after_help = "\
For a data directory, checks the log's checksums, running hashes and positions, and compares the log with a copy of \
the state store. The directory can be read-only. With --json:
  {\"clean\", \"segments\", \"write_sets\", \"log_end\", \"unsynced_bytes\", \"from_the_beginning\",
   \"state_position\", \"state_records\", \"applied\": [GTID..], \"digest\",
   \"chain_heads\": [{\"gtid\", \"hash\"}], \"problems\": [{\"place\", \"what\"}],
   \"problems_unlisted\", \"placements\": [{\"placement\", and the same keys}] (if there are any)}
Each placement in the directory is checked too, and its problems are also listed among those of the root.

For a backup, checks the checksum, all records and write sets, and that manifest.toml matches them, for the root and \
each placement. A backup without a manifest is reported as incomplete. Several backups must be a chain: a full backup \
and its increments, in order. If the last one is missing a placement that it was meant to cover, the exit status is 6. \
Archives are first unpacked under $TMPDIR. With --json, where \"others\" has such an object for each further backup:
  {\"clean\", \"backup\": {as `polyarch backup --json`}, \"chain_heads\": [{\"gtid\", \"hash\"}],
   \"problems\": [{\"place\", \"what\"}], \"others\": [{..}], \"missing_placements\": [NAME..]}

Exit status: 0 if no problems are found, 3 if there are problems or a node is using the directory, 2 if the \
directory is not a data directory or cannot be read.

Examples:
  polyarch verify certs/data/node-1
  polyarch verify monday tuesday.tar")]
pub(crate) struct Verify {
    /// A node's data directory, or a backup: a directory, a tar archive, or - for an archive on standard input
    dir: PathBuf,
    /// The increments of that backup, oldest first
    #[arg(value_name = "INCREMENT")]
    increments: Vec<PathBuf>,
    /// Exit with status 0 even if a placement is left out
    #[arg(long)]
    allow_partial: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Verify {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        if archive::named_by(&self.dir).is_some() || BackupSet::is_in(&self.dir) || !self.increments.is_empty() {
            let backups: Vec<PathBuf> = [&self.dir].into_iter().chain(&self.increments).cloned().collect();
            return backup::verify::run(&backups, self.allow_partial, self.json);
        }
        self.verify_data()
    }

    fn verify_data(&self) -> Result<(), Failure> {
        let mut report = verify_directory(&self.dir)?;
        let mut placements = Vec::new();
        for (placement, directory) in placement_directories(&self.dir)? {
            let part = verify_directory(&directory);
            let part = part.map_err(|failure| failure.after(format_args!("placement `{placement}`")))?;
            for Problem { place, what } in &part.problems {
                report.problems.push(Problem { place: format!("placement {placement}, {place}"), what: what.clone() });
            }
            report.problems_unlisted += part.problems_unlisted;
            placements.push((placement, part));
        }
        let mut output = Output::stdout();
        if self.json {
            let parts = placements.iter().map(|(name, part)| PartObject::of(Some(name), VerifyObject::from(part)));
            output.json(&WholeObject { root: VerifyObject::from(&report), placements: parts.collect() })?;
        } else {
            print(&report, &mut output)?;
            for (placement, part) in &placements {
                output.line(format_args!("\nplacement {placement}"))?;
                print(part, &mut output)?;
            }
            print_problems(&report, &mut output)?;
        }
        output.flush()?;
        self.ended(report.problems.len() as u64 + report.problems_unlisted)
    }

    fn ended(&self, problems: u64) -> Result<(), Failure> {
        match problems {
            0 => Ok(()),
            _ => Err(Failure::refused(format_args!(
                "{} failed verification; problems found: {problems}",
                PathOrStdio::from(self.dir.as_os_str()).name()
            ))),
        }
    }
}

/// Verifies the root or one placement.
fn verify_directory(directory: &Path) -> Result<VerifyReport, Failure> {
    let mut report = verify(directory, &VerifyConfig::default())?;
    check_identity(directory, &mut report)?;
    Ok(report)
}

/// Checks that a directory which contains data also has an identity.
fn check_identity(directory: &Path, report: &mut VerifyReport) -> Result<(), Failure> {
    let path = directory.join(IDENTITY);
    let is_unfinished = restore_is_unfinished(directory).unwrap_or(false);
    let problem = match fs::metadata(&path).and_then(|_| fs::File::open(&path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && is_unfinished => {
            "the file is missing because a restore into this directory was interrupted. Run `polyarch restore` again"
                .to_owned()
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            "the file is missing, and no other file identifies the owner of this data; restore it from a backup of \
             this directory"
                .to_owned()
        }
        Err(error) => return Err(Failure::file(&path, &error)),
        Ok(_) => match NodeIdentity::read(directory) {
            Ok(_) => return Ok(()),
            Err(StartError::Identity { problem, .. }) => problem,
            Err(error) => error.to_string(),
        },
    };
    report.problems.insert(0, Problem { place: IDENTITY.to_owned(), what: problem });
    Ok(())
}

fn print(report: &VerifyReport, output: &mut Output) -> Result<(), Failure> {
    output.line(format_args!(
        "log     {}, {} segment{}, up to {}{}",
        plural(report.write_sets, "write set"),
        report.segments,
        if report.segments == 1 { "" } else { "s" },
        report.log_end,
        match report.from_the_beginning || report.segments == 0 {
            true => "",
            false => "; earlier write sets are not in the log",
        }
    ))?;
    if report.unsynced_bytes > 0 {
        output.line(format_args!(
            "        {} of unsynced or damaged data after that position; the next start truncates the log there",
            plural(report.unsynced_bytes, "byte")
        ))?;
    }
    if let Some(number) = report.unborn_segment {
        output
            .line(format_args!("        segment {number} was created but never synced; the next start removes it"))?;
    }
    match report.state_position {
        Some(position) => {
            output.line(format_args!(
                "state   {}, up to log position {position}",
                plural(report.state_records, "record")
            ))?;
        }
        None if report.from_the_beginning => output.line("state   none; the next start rebuilds it from the log")?,
        None if report.segments == 0 => output.line("state   none")?,
        None => output.line("state   missing or unreadable, and the log cannot rebuild it")?,
    }
    if let Some(frontier) = &report.frontier {
        let applied: Vec<String> = frontier.heads.applied().iter().map(|dot| dot.to_string()).collect();
        output.line(format_args!("applied {}", applied.join(", ")))?;
        output.line(format_args!("digest  {:032x}", frontier.digest.total()))?;
    }
    Ok(())
}

fn print_problems(report: &VerifyReport, output: &mut Output) -> Result<(), Failure> {
    report.problems.iter().try_for_each(|problem| output.line(format_args!("problem {problem}")))?;
    if report.problems_unlisted > 0 {
        output.line(format_args!("        and {} more", report.problems_unlisted))?;
    }
    if report.is_clean() {
        output.line("no problems found")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Status;

    #[test]
    fn a_directory_without_an_identity_has_a_problem() {
        let dir = tempfile::tempdir().unwrap();
        let mut report = VerifyReport::default();
        check_identity(dir.path(), &mut report).unwrap();
        assert!(report.problems[0].to_string().starts_with("identity.toml: the file is missing"), "{report:?}");
        fs::write(dir.path().join("restoring.toml"), "").unwrap();
        report = VerifyReport::default();
        check_identity(dir.path(), &mut report).unwrap();
        assert!(report.problems[0].to_string().contains("`polyarch restore` again"), "{report:?}");
        fs::write(dir.path().join(IDENTITY), "format = 1").unwrap();
        report = VerifyReport::default();
        check_identity(dir.path(), &mut report).unwrap();
        assert!(!report.is_clean());
    }

    #[test]
    fn an_unrelated_directory_is_not_reported_as_damaged() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("empty")).unwrap();
        fs::write(dir.path().join("file"), "").unwrap();
        for dir in [dir.path().join("empty"), dir.path().join("none"), dir.path().join("file")] {
            let failure = Verify { dir: dir.clone(), increments: Vec::new(), allow_partial: false, json: false }
                .run()
                .unwrap_err();
            assert!(
                matches!(failure, Failure::Reported { status: Status::Usage, .. }),
                "{}: {failure:?}",
                dir.display()
            );
        }
    }
}
