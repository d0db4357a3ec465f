//! Replays a case, and creates cases from failing seeds.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use polyarch_sim::Sink;
use polyarch_sim::bugs::Bug;
use polyarch_sim::case::{Case, CaseFile};
use polyarch_sim::run::{capture_panics, run_case};
use polyarch_sim::shrink::{self, ShrunkCase};

use super::outside;

/// Runs a seed or a case again.
pub(crate) fn replay(which: &str, trace: bool, bug: Option<Bug>) -> ExitCode {
    let (case, file) = match which.parse() {
        Ok(seed) => (Case::of_seed(seed, bug), None),
        Err(_) => match CaseFile::read(Path::new(which)) {
            Ok(file) => (file.case.clone(), Some(file)),
            Err(error) => return refuse(&format!("`{which}` is neither a seed nor a case: {error}")),
        },
    };
    let known = match case.known_bug() {
        Ok(known) => bug.or(known),
        Err(error) => return refuse(&error.to_string()),
    };
    let run = run_case(&case, known, if trace { Sink::Stdout } else { Sink::Nowhere });
    let script = shrink::narrate(&case, &run);
    if let Some(file) = file {
        println!("{script}");
        if !file.matches_script(&script) {
            println!("This is not what happened when the case was written, at {}:\n{}", file.commit, file.script);
        }
    } else if !trace {
        println!("{:#?}", run.report);
    }
    match run.violation {
        None => {
            println!("{which} passes, trace hash {:016x}", run.report.trace_hash);
            ExitCode::SUCCESS
        }
        Some(violation) => {
            println!("{which} breaks {violation}\n  trace hash {:016x}", run.report.trace_hash);
            ExitCode::FAILURE
        }
    }
}

/// Shrinks a failing seed and writes the resulting case.
pub(crate) fn shrink(seed: u64, bug: Option<Bug>, seconds: u64, out: Option<PathBuf>) -> ExitCode {
    capture_panics();
    let Some(shrunken) = shrink_within(seed, bug, Duration::from_secs(seconds)) else {
        println!("seed {seed} passes");
        return ExitCode::SUCCESS;
    };
    let path = out.unwrap_or_else(|| regressions().join(name(&shrunken)));
    print!("{}", describe_shrunk(&shrunken));
    match keep(&shrunken, &path) {
        Ok(()) => {
            println!("written to {}", path.display());
            ExitCode::FAILURE
        }
        Err(error) => refuse(&error),
    }
}

/// Shrinks a seed within a time limit. Returns `None` if the seed passes.
pub(crate) fn shrink_within(seed: u64, bug: Option<Bug>, time: Duration) -> Option<ShrunkCase> {
    let begun = Instant::now();
    shrink::shrink(&Case::of_seed(seed, bug), bug, &|_| begun.elapsed() < time)
}

/// Describes the result of shrinking and the remaining events.
pub(crate) fn describe_shrunk(shrunken: &ShrunkCase) -> String {
    let (before, after) = (shrunken.before, shrunken.after);
    format!(
        "{} nodes, {} faults and {} steps of clients before; {} nodes, {} faults and {} steps after {} runs:\n\n{}\n",
        before.nodes,
        before.faults,
        before.steps,
        after.nodes,
        after.faults,
        after.steps,
        shrunken.runs,
        shrink::narrate(&shrunken.case, &shrunken.run)
    )
}

/// Writes a case to a file.
pub(crate) fn keep(shrunken: &ShrunkCase, path: &Path) -> Result<(), String> {
    let file = CaseFile {
        invariant: shrunken.violation.invariant.to_owned(),
        what: shrunken.violation.what.clone(),
        commit: outside::commit(),
        script: shrink::narrate(&shrunken.case, &shrunken.run),
        case: shrunken.case.clone(),
    };
    file.write(path).map_err(|error| error.to_string())
}

/// The directory of the regression cases, which must pass.
pub(crate) fn regressions() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions")
}

/// A file name that identifies the bug or the violated invariant.
pub(crate) fn name(shrunken: &ShrunkCase) -> String {
    let (case, invariant) = (&shrunken.case, shrunken.violation.invariant);
    match &case.bug {
        Some(bug) => format!("{bug}.toml"),
        None => format!("{invariant}-{}.toml", case.seed),
    }
}

fn refuse(why: &str) -> ExitCode {
    eprintln!("{why}");
    ExitCode::from(2)
}
