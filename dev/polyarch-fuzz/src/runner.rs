//! The command line, which builds the targets, runs the processes and reports their results.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::thread;

use clap::{Parser, Subcommand};
use polyarch_fuzz::corpus::Corpus;
use polyarch_fuzz::{TARGET_VARIABLE, TARGETS, Target};

use crate::instrumented::{build, fuzz_directory};

/// The wall-clock seconds after which an input counts as hanging. The CPU time bound detects inputs that are merely
/// slow.
const HANGS_AFTER: u32 = 30;
/// The memory limit of a whole process, including libFuzzer.
const PROCESS_MIB_MAX: u32 = 1_024;
/// The maximum number of inputs in a corpus, which is committed and must stay small enough to review.
const INPUTS_MAX: usize = 150;
/// The number of log lines printed for a failed process.
const LINES_SHOWN: usize = 40;

/// Fuzz the code that parses external input
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the targets
    List,
    /// Build the instrumented targets; `run` also does this first
    Build,
    /// Build the instrumented targets, and run each for a fixed time
    Run {
        /// Seconds for each target
        #[arg(long, default_value_t = 20)]
        seconds: u32,
        /// Only this target; can be repeated
        #[arg(long = "target", value_parser = target_named)]
        targets: Vec<&'static Target>,
        /// Number of parallel processes
        #[arg(long, default_value_t = 2)]
        jobs: usize,
    },
    /// Run a target on inputs, without libFuzzer
    Replay {
        /// The target
        #[arg(value_parser = target_named)]
        target: &'static Target,
        /// Input files, one input each
        files: Vec<PathBuf>,
    },
    /// Add an input to the corpus of a target; `minimise` never removes it
    Keep {
        /// The target
        #[arg(value_parser = target_named)]
        target: &'static Target,
        /// The file that contains the input
        file: PathBuf,
        /// A name that describes the input, such as `unknown-key-of-two-lines`
        name: String,
    },
    /// Add to `corpus/` a small set of the inputs found that gives the most coverage
    Minimise {
        /// Only this target; can be repeated
        #[arg(long = "target", value_parser = target_named)]
        targets: Vec<&'static Target>,
    },
}

fn target_named(name: &str) -> Result<&'static Target, String> {
    let names = || TARGETS.iter().map(|target| target.name).collect::<Vec<_>>().join(", ");
    Target::find(name).ok_or_else(|| format!("there is no target `{name}`; there are {}", names()))
}

pub(crate) fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Action::List => {
            TARGETS.iter().for_each(|target| println!("{}", target.name));
            Ok(true)
        }
        Action::Build => build().map(|_| true),
        Action::Run { seconds, targets, jobs } => run(&chosen(targets), seconds, jobs),
        Action::Replay { target, files } => replay(target, &files),
        Action::Keep { target, file, name } => keep(target, &file, &name),
        Action::Minimise { targets } => minimise(&chosen(targets)),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn chosen(targets: Vec<&'static Target>) -> Vec<&'static Target> {
    match targets.is_empty() {
        true => TARGETS.iter().collect(),
        false => targets,
    }
}

fn replay(target: &Target, files: &[PathBuf]) -> io::Result<bool> {
    for path in files {
        let data = fs::read(path).map_err(|error| named(path, &error))?;
        let cost = target.check(&data);
        println!("{}: {} bytes, {} held, {:?}", path.display(), data.len(), cost.peak_bytes, cost.time);
    }
    Ok(true)
}

fn keep(target: &Target, file: &Path, name: &str) -> io::Result<bool> {
    if !is_named(name) {
        return Err(io::Error::other(format!("`{name}` is a number or a hash; use a name that describes the input")));
    }
    let data = fs::read(file).map_err(|error| named(file, &error))?;
    if data.len() > target.len_max {
        return Err(io::Error::other(format!("input is {} bytes, the limit is {}", data.len(), target.len_max)));
    }
    let path = Corpus::path(target.name);
    let mut corpus = Corpus::read(&path)?;
    corpus.insert(name, data)?;
    corpus.write(&path)?;
    println!("added `{name}` to {}", path.display());
    Ok(true)
}

/// The paths of a target's files.
struct TargetPaths {
    /// The committed inputs, unpacked for libFuzzer.
    corpus: PathBuf,
    /// The inputs that libFuzzer has found, kept between runs.
    found: PathBuf,
    seeds: PathBuf,
    artifacts: PathBuf,
    log: PathBuf,
}

impl TargetPaths {
    fn of(target: &Target) -> io::Result<Self> {
        let place = |what: &str| fuzz_directory().join(what).join(target.name);
        let places = Self {
            corpus: place("corpus"),
            found: place("found"),
            seeds: place("seeds"),
            artifacts: place("artifacts"),
            log: fuzz_directory().join(format!("{}.log", target.name)),
        };
        Corpus::read(&Corpus::path(target.name))?.unpack(&places.corpus)?;
        for directory in [&places.found, &places.seeds, &places.artifacts] {
            fs::create_dir_all(directory).map_err(|error| named(directory, &error))?;
        }
        for (number, seed) in (target.seeds)().iter().enumerate() {
            fs::write(places.seeds.join(format!("{number:03}")), seed)?;
        }
        Ok(places)
    }
}

/// The result of a run.
struct Outcome {
    target: &'static Target,
    succeeded: bool,
    executions: String,
    executions_per_second: String,
    new_inputs: String,
    peak_mib: String,
    log: PathBuf,
    artifacts: Vec<PathBuf>,
}

fn run(targets: &[&'static Target], seconds: u32, jobs: usize) -> io::Result<bool> {
    let program = build()?;
    let queue: Mutex<VecDeque<_>> = Mutex::new(targets.iter().copied().collect());
    let outcomes = Mutex::new(Vec::new());
    let next = || queue.lock().expect("no worker panics with it").pop_front();
    let work = || -> io::Result<()> {
        while let Some(target) = next() {
            println!("{}: {seconds} s", target.name);
            let outcome = fuzz(&program, target, seconds)?;
            outcomes.lock().expect("no worker panics with it").push(outcome);
        }
        Ok(())
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker does not panic"))
    })?;
    let outcomes = outcomes.into_inner().expect("no worker panicked with it");
    println!("\n| target | executions | per second | new inputs | MiB |\n|---|---:|---:|---:|---:|");
    for Outcome { target, executions, executions_per_second, new_inputs, peak_mib, .. } in &outcomes {
        println!("| `{}` | {executions} | {executions_per_second} | {new_inputs} | {peak_mib} |", target.name);
    }
    outcomes.iter().filter(|outcome| !outcome.succeeded).try_for_each(explain)?;
    Ok(outcomes.iter().all(|outcome| outcome.succeeded))
}

fn fuzz(program: &Path, target: &'static Target, seconds: u32) -> io::Result<Outcome> {
    let places = TargetPaths::of(target)?;
    let log = File::create(&places.log).map_err(|error| named(&places.log, &error))?;
    let mut artifact_prefix = places.artifacts.clone().into_os_string();
    artifact_prefix.push("/");
    let status = Command::new(program)
        .arg(format!("-max_total_time={seconds}"))
        .arg(format!("-max_len={}", target.len_max))
        .arg(format!("-timeout={HANGS_AFTER}"))
        .arg(format!("-rss_limit_mb={PROCESS_MIB_MAX}"))
        .arg(format!("-artifact_prefix={}", artifact_prefix.display()))
        .args(["-print_final_stats=1", "-len_control=20"])
        .args([&places.found, &places.corpus, &places.seeds])
        .env(TARGET_VARIABLE, target.name)
        .env("RUST_BACKTRACE", "1")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .status()?;
    let said = fs::read(&places.log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())?;
    let statistic = |name: &str| {
        let line = said.lines().find_map(|line| line.strip_prefix("stat::")?.strip_prefix(name)?.strip_prefix(':'));
        line.unwrap_or("?").trim().to_owned()
    };
    let artifact = |line: &str| line.split_once("Test unit written to ").map(|(_, path)| PathBuf::from(path.trim()));
    Ok(Outcome {
        target,
        succeeded: status.success(),
        executions: statistic("number_of_executed_units"),
        executions_per_second: statistic("average_exec_per_sec"),
        new_inputs: statistic("new_units_added"),
        peak_mib: statistic("peak_rss_mb"),
        artifacts: said.lines().filter_map(artifact).collect(),
        log: places.log,
    })
}

/// Prints why a run failed, and how to reproduce it.
fn explain(outcome: &Outcome) -> io::Result<()> {
    let name = outcome.target.name;
    let said = fs::read(&outcome.log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())?;
    let lines: Vec<&str> = said.lines().collect();
    println!("\n{name} failed; the end of {}:", outcome.log.display());
    lines[lines.len().saturating_sub(LINES_SHOWN)..].iter().for_each(|line| println!("    {line}"));
    for path in &outcome.artifacts {
        println!("replay it:  cargo run -p polyarch-fuzz -- replay {name} {}", path.display());
        println!("keep it:    cargo run -p polyarch-fuzz -- keep {name} {} WHAT-IT-SHOWS", path.display());
    }
    Ok(())
}

/// Replaces each corpus with those of its inputs, seeds and new finds that together give the most coverage. Named
/// inputs stay too, because an input that exposed a bug may add no coverage after the fix.
fn minimise(targets: &[&'static Target]) -> io::Result<bool> {
    let program = build()?;
    for target in targets {
        let places = TargetPaths::of(target)?;
        let chosen = chosen_inputs(&merged(&program, target, &places)?);
        let path = Corpus::path(target.name);
        let corpus = minimised(&Corpus::read(&path)?, &chosen)?;
        corpus.write(&path)?;
        let bytes: usize = corpus.inputs().map(|(_, data)| data.len()).sum();
        println!("{}: {} inputs, {bytes} bytes", target.name, corpus.inputs().len());
    }
    Ok(true)
}

/// A corpus of the named inputs of `old` and the `chosen` files.
fn minimised(old: &Corpus, chosen: &[PathBuf]) -> io::Result<Corpus> {
    let kept = old.inputs().filter(|(name, _)| is_named(name));
    let mut inputs: BTreeMap<_, _> = kept.map(|(name, data)| (name.into(), data.to_vec())).collect();
    for path in chosen {
        let name = path.file_name().ok_or_else(|| io::Error::other("an input has a name"))?;
        inputs.insert(name.to_string_lossy(), fs::read(path).map_err(|error| named(path, &error))?);
    }
    let mut corpus = Corpus::default();
    inputs.into_iter().try_for_each(|(name, data)| corpus.insert(&name, data))?;
    Ok(corpus)
}

/// Whether an input was named with `keep`. libFuzzer names its finds by their hash, and seeds have numbers.
fn is_named(name: &str) -> bool {
    let is_hash = name.len() == 40 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    !is_hash && !name.bytes().all(|byte| byte.is_ascii_digit())
}

/// Runs a libFuzzer merge, and returns its control file with the coverage of each input.
fn merged(program: &Path, target: &Target, places: &TargetPaths) -> io::Result<String> {
    let directory = fuzz_directory().join("merged").join(target.name);
    let control = fuzz_directory().join(format!("{}.merge", target.name));
    for path in [&directory, &control] {
        match fs::metadata(path) {
            Ok(found) if found.is_dir() => fs::remove_dir_all(path)?,
            Ok(_) => fs::remove_file(path)?,
            Err(_) => {}
        }
    }
    fs::create_dir_all(&directory)?;
    let log = File::create(&places.log).map_err(|error| named(&places.log, &error))?;
    // Edge counters help to search for inputs, but not to select a few of them.
    let status = Command::new(program)
        .args(["-merge=1", "-use_counters=0"])
        .arg(format!("-merge_control_file={}", control.display()))
        .arg(format!("-max_len={}", target.len_max))
        .args([&directory, &places.corpus, &places.found, &places.seeds])
        .env(TARGET_VARIABLE, target.name)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .status()?;
    match status.success() {
        true => fs::read_to_string(&control).map_err(|error| named(&control, &error)),
        false => Err(io::Error::other(format!("{} was not merged: see {}", target.name, places.log.display()))),
    }
}

/// The inputs of a control file that add the most coverage beyond shorter inputs, at most [`INPUTS_MAX`].
///
/// The file has the number of inputs, an irrelevant number and the inputs' paths. Among the lines after them, each `FT`
/// line has an input's number and the features that no earlier input covered. Shorter inputs come first.
fn chosen_inputs(control: &str) -> Vec<PathBuf> {
    let mut lines = control.lines();
    let count: usize = lines.next().and_then(|line| line.parse().ok()).unwrap_or(0);
    let paths: Vec<&str> = lines.by_ref().skip(1).take(count).collect();
    let adds = |line: &str| -> Option<(usize, usize)> {
        let mut numbers = line.strip_prefix("FT ")?.split_whitespace();
        Some((numbers.next()?.parse().ok()?, numbers.count()))
    };
    let mut inputs: Vec<(usize, usize)> = lines.filter_map(adds).filter(|(_, added)| *added > 0).collect();
    inputs.sort_by_key(|(_, added)| std::cmp::Reverse(*added));
    inputs.truncate(INPUTS_MAX);
    inputs.iter().filter_map(|(at, _)| paths.get(*at)).map(PathBuf::from).collect()
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_inputs_that_add_most_are_chosen() {
        let control = "3\n0\n/a\n/b\n/c\nSTARTED 0 1\nFT 0 7\nCOV 0 7\nSTARTED 1 2\nFT 1\nSTARTED 2 3\nFT 2 8 9 \n";
        assert_eq!(chosen_inputs(control), [Path::new("/c"), Path::new("/a")]);
        assert!(chosen_inputs("").is_empty());
    }

    #[test]
    fn inputs_that_libfuzzer_found_count_as_unnamed() {
        assert!(is_named("a-log-that-opens") && is_named("abc"));
        assert!(!is_named("0087447d153ed2413bf7dcbaaf9ea396e774b415") && !is_named("012"));
    }

    #[test]
    fn minimising_keeps_the_named_and_the_chosen_inputs() {
        let mut old = Corpus::default();
        for name in ["001", "002", "chosen", "not-chosen"] {
            old.insert(name, name.into()).unwrap();
        }
        let directory = tempfile::tempdir().unwrap();
        old.unpack(directory.path()).unwrap();
        fs::write(directory.path().join("003"), "003").unwrap();
        let corpus = minimised(&old, &["003", "chosen", "002"].map(|name| directory.path().join(name))).unwrap();
        assert!(corpus.inputs().eq(["002", "003", "chosen", "not-chosen"].map(|name| (name, name.as_bytes()))));
    }

    #[test]
    fn an_unknown_target_is_reported_with_the_known_ones() {
        assert!(target_named("x").unwrap_err().contains("wire_frames, "));
    }
}
