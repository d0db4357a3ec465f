//! Runs the scenarios for certified keyspaces and Redis databases.

use std::ops::Range;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;

use clap::Args;
use polyarch_sim::Sink;
use polyarch_sim::bugs::Bug;
use polyarch_sim::certified::{self, Counts, Workload};
use polyarch_sim::invariants::{Violation, replays_exactly};
use polyarch_sim::run::capture_panics;

use super::{clear_progress, processors, show_progress};

/// Every seed that is a multiple of this runs twice, and the traces are compared.
const TWICE_EACH: u64 = 10;

/// The seeds to run.
#[derive(Args)]
pub(crate) struct CertifyArguments {
    /// Use a certified Redis database, and check that the history is linearizable.
    #[arg(long)]
    redis: bool,
    /// Restore a voter so that no member notices, and check the history after the members have met.
    #[arg(long, conflicts_with = "redis")]
    three_faults: bool,
    /// The seeds, as FIRST..END.
    #[arg(long, value_parser = crate::parse_range, default_value = "0..100")]
    seeds: Range<u64>,
    /// Print the full trace of this one seed.
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "minutes", "jobs", "failures"])]
    replay: Option<u64>,
    /// Start no new seed after this many minutes.
    #[arg(long)]
    minutes: Option<f64>,
    /// Number of threads [default: one per CPU].
    #[arg(long)]
    jobs: Option<usize>,
    /// A seeded bug to enable.
    #[arg(long, value_parser = parse_bug)]
    bug: Option<Bug>,
    /// Stop after this many failures.
    #[arg(long, default_value_t = 5)]
    failures: usize,
}

fn parse_bug(name: &str) -> Result<Bug, String> {
    let names = |workload: Workload| workload.bugs().iter().map(|bug| bug.name).collect::<Vec<_>>().join(", ");
    let workloads = [Workload::Lists, Workload::Databases, Workload::ThreeFaults];
    let found = workloads.into_iter().flat_map(Workload::bugs).find(|bug| bug.name == name);
    found.copied().ok_or_else(|| {
        let (lists, databases) = (names(Workload::Lists), names(Workload::Databases));
        let three = names(Workload::ThreeFaults);
        format!(
            "there is no bug `{name}`; there are {lists}, with --redis {databases}, and with --three-faults {three}"
        )
    })
}

struct Totals {
    remaining: Range<u64>,
    done: u64,
    failed: usize,
    counts: Counts,
}

/// Runs seeds, and fails if one of them does.
pub(crate) fn certify(arguments: &CertifyArguments) -> ExitCode {
    let (workload, flag) = if arguments.redis {
        (Workload::Databases, " --redis")
    } else if arguments.three_faults {
        (Workload::ThreeFaults, " --three-faults")
    } else {
        (Workload::Lists, "")
    };
    if let Some(seed) = arguments.replay {
        return replay(workload, seed, arguments.bug);
    }
    // A panic is reported as the failure of its seed.
    capture_panics();
    let begun = Instant::now();
    let totals =
        Mutex::new(Totals { remaining: arguments.seeds.clone(), done: 0, failed: 0, counts: Counts::default() });
    let lock = || totals.lock().expect("a run catches its panics");
    let next_seed = || {
        let (mut totals, minutes) = (lock(), begun.elapsed().as_secs_f64() / 60.0);
        let continues = totals.failed < arguments.failures && arguments.minutes.is_none_or(|max| minutes < max);
        totals.remaining.next().filter(|_| continues)
    };
    let work = || {
        while let Some(seed) = next_seed() {
            let (counts, violation) = run_seed(workload, seed, arguments.bug);
            let mut totals = lock();
            totals.counts += counts;
            totals.done += 1;
            if let Some(violation) = violation {
                totals.failed += 1;
                let bug = arguments.bug.map(|bug| format!(" --bug {}", bug.name)).unwrap_or_default();
                clear_progress();
                println!("seed {seed} breaks {violation}\n  replay: polyarch-sim certify{flag} --replay {seed}{bug}");
            }
            show_progress(totals.done, &|| format!("{} seeds, {} failed", totals.done, totals.failed));
        }
    };
    std::thread::scope(|scope| {
        (0..arguments.jobs.unwrap_or_else(processors).max(1)).for_each(|_| _ = scope.spawn(work));
    });
    clear_progress();
    let Totals { done, failed, counts, .. } = *lock();
    println!("{done} seeds in {:.0} s, {failed} failed\n{counts}", begun.elapsed().as_secs_f64());
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_seed(workload: Workload, seed: u64, bug: Option<Bug>) -> (Counts, Option<Violation>) {
    let run = certified::run(workload, seed, bug, Sink::Nowhere);
    let differs = || {
        seed.is_multiple_of(TWICE_EACH)
            && certified::run(workload, seed, bug, Sink::Nowhere).trace_hash != run.trace_hash
    };
    let unrepeatable = || differs().then(|| Violation::new(replays_exactly::NAME, "a second run has another trace"));
    (run.counts, run.violation.clone().or_else(unrepeatable))
}

fn replay(workload: Workload, seed: u64, bug: Option<Bug>) -> ExitCode {
    let run = certified::run(workload, seed, bug, Sink::Stdout);
    println!("{}\ntrace hash {:016x}", run.counts, run.trace_hash);
    run.violation.map_or(ExitCode::SUCCESS, |violation| {
        println!("seed {seed} breaks {violation}");
        ExitCode::FAILURE
    })
}
