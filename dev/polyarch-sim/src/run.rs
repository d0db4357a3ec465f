//! Running seeds: one, or many on several threads.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use crate::bugs::{self, Bug};
use crate::case::Case;
use crate::checkers::CHECKERS;
use crate::coverage::Coverage;
use crate::invariants::{Violation, replays_exactly};
use crate::scenario::Act;
use crate::trace::Sink;
use crate::world::{RecordedEvent, Report, SnapshotReport, World};

/// A seed whose run violated an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// The enabled bug, if any.
    pub bug: Option<&'static str>,
    /// The violation.
    pub violation: Violation,
    /// The hash of the trace up to the violation.
    pub trace_hash: u64,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bug = self.bug.map(|bug| format!(" --bug {bug}")).unwrap_or_default();
        write!(
            f,
            "seed {} breaks {}\n  replay: cargo run --release -p polyarch-sim -- replay {} --trace{bug}",
            self.seed, self.violation, self.seed
        )
    }
}

/// Runs one seed.
///
/// # Errors
/// If an invariant is violated, or the code under test panics.
pub fn run_seed(seed: u64, bug: Option<Bug>, sink: Sink) -> Result<Report, Box<Failure>> {
    let run = run_case(&Case::of_seed(seed, bug), bug, sink);
    match run.violation {
        None => Ok(run.report),
        Some(violation) => {
            Err(Box::new(Failure { seed, bug: bug.map(|bug| bug.name), violation, trace_hash: run.report.trace_hash }))
        }
    }
}

/// A run that has ended, normally or with a violation.
#[derive(Debug)]
pub struct Run {
    /// The statistics of the run.
    pub report: Report,
    /// The events that a case could omit.
    pub happened: Vec<RecordedEvent>,
    /// When all faults ended, if the run got that far.
    pub healed_at_us: Option<u64>,
    /// When it ended.
    pub ended_at_us: u64,
    /// The violation, if any.
    pub violation: Option<Violation>,
}

/// Runs seeds with only the [history checkers](crate::checkers) until one fails. Returns the number of seeds and the
/// violation.
pub fn first_checker_failure(seeds: Range<u64>, bug: Option<Bug>) -> Option<(u64, Violation)> {
    seeds.clone().find_map(|seed| {
        let case = Case { judges_alone: true, ..Case::of_seed(seed, bug) };
        let violation = run_case(&case, bug, Sink::Nowhere).violation?;
        Some((seed - seeds.start + 1, violation))
    })
}

/// Runs a case with a bug enabled.
pub fn run_case(case: &Case, bug: Option<Bug>, sink: Sink) -> Run {
    bugs::switch_on(bug);
    let mut world = World::new(case, sink);
    let outcome = catch_unwind(AssertUnwindSafe(|| world.run()));
    bugs::switch_on(None);
    let violation = match outcome {
        Ok(Ok(_)) => None,
        Ok(Err(violation)) => Some(violation),
        Err(panic) => Some(Violation::new(NO_PANIC, message(&*panic))),
    };
    let counts = |violation: &Violation| !case.judges_alone || CHECKERS.contains(&violation.invariant);
    let violation = violation.filter(counts);
    Run {
        report: world.finished_report(),
        happened: world.take_happened(),
        healed_at_us: world.healed_at_us(),
        ended_at_us: world.now_us(),
        violation,
    }
}

/// The invariant that a panic of the code under test violates.
pub const NO_PANIC: &str = "no_panic";

thread_local! {
    static PANICKED_AT: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Suppresses the output of panics from now on. Each panic becomes a violation that includes its location.
pub fn capture_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let location = panic.location().map(|at| format!(" ({}:{})", at.file(), at.line()));
        PANICKED_AT.with_borrow_mut(|at| *at = location.unwrap_or_default());
    }));
}

pub(crate) fn message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    let at = PANICKED_AT.take();
    format!("{}{at}", text.unwrap_or("without a message"))
}

/// The totals of many seeds.
#[derive(Debug, Clone, Default)]
pub struct Totals {
    /// Seeds that were run.
    pub seeds: Range<u64>,
    /// How many of them were run twice and compared.
    pub twice: u64,
    /// Seeds that passed.
    pub passed: u64,
    /// Completed client operations.
    pub operations: u64,
    /// Faults.
    pub faults: u64,
    /// Fewest operations of a seed.
    pub operations_min: Option<usize>,
    /// Fewest faults of a seed.
    pub faults_min: Option<usize>,
    /// Virtual time.
    pub virtual_ms: u64,
    /// Starts of nodes.
    pub starts: u64,
    /// Acknowledged writes.
    pub acked: u64,
    /// Acknowledged writes that were lost in crashes under interval durability.
    pub acked_and_lost: u64,
    /// Seeds in which a node joined late.
    pub late_joins: u64,
    /// Operator actions, by kind.
    pub acts: BTreeMap<Act, u64>,
    /// Times that all others knew of a member's removal.
    pub removals: u64,
    /// Log segments removed.
    pub segments_removed: u64,
    /// Log segments that were removed while the node had no link to some member.
    pub segments_removed_from_afar: u64,
    /// Log segments that were deleted even if a member was missing them.
    pub segments_cut: u64,
    /// Bases that were published.
    pub bases: u64,
    /// Seeds in which a base was published.
    pub seeds_with_bases: u64,
    /// The outcomes of snapshots.
    pub snapshots: SnapshotReport,
    /// Seeds by the first word of their final topology.
    pub topologies: BTreeMap<String, u64>,
    /// How often each kind of event was selected and occurred, in the seeds that passed.
    pub coverage: Coverage,
    /// The failures, in the order of seeds.
    pub failures: Vec<Failure>,
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let snapshots = self.snapshots;
        writeln!(
            f,
            "{} of the acked writes lost by interval nodes, {} late joins, {} node starts, {} removals known to all",
            self.acked_and_lost, self.late_joins, self.starts, self.removals
        )?;
        writeln!(
            f,
            "{} log segments removed, {} of them by nodes without a link to some member; {} bases of closed epochs, in {} of the seeds",
            self.segments_removed, self.segments_removed_from_afar, self.bases, self.seeds_with_bases
        )?;
        write!(
            f,
            "{} log segments cut; {} snapshots begun, {} resumed, {} failed, {} joined, {} crashes within",
            self.segments_cut,
            snapshots.begun,
            snapshots.resumed,
            snapshots.failed,
            snapshots.joined,
            snapshots.crashes_within
        )?;
        match (self.operations_min, self.faults_min) {
            (Some(operations), Some(faults)) => {
                write!(f, "\neach seed: at least {operations} operations and {faults} faults")
            }
            _ => Ok(()),
        }
    }
}

impl Totals {
    /// How many seeds were run.
    pub fn count(&self) -> u64 {
        self.passed + self.failures.len() as u64
    }

    fn add(&mut self, report: &Report) {
        self.passed += 1;
        self.operations += report.operations as u64;
        self.faults += report.fault_count() as u64;
        self.starts += report.starts as u64;
        self.acked += report.acked as u64;
        self.acked_and_lost += report.acked_and_lost as u64;
        self.late_joins += u64::from(report.joined_after > 0);
        self.virtual_ms += report.virtual_ms;
        self.segments_removed += report.segments_removed as u64;
        self.segments_removed_from_afar += report.segments_removed_from_afar as u64;
        self.segments_cut += report.segments_cut as u64;
        self.bases += report.bases as u64;
        self.seeds_with_bases += u64::from(report.bases > 0);
        self.snapshots += report.snapshots;
        self.removals += report.removals as u64;
        report.acts.iter().for_each(|(act, times)| *self.acts.entry(*act).or_default() += *times as u64);
        let word = report.topology.split(':').next().unwrap_or_default();
        *self.topologies.entry(word.to_owned()).or_default() += 1;
        self.coverage.add(&report.kinds);
        let least = |old: Option<usize>, new: usize| Some(old.map_or(new, |old| old.min(new)));
        self.operations_min = least(self.operations_min, report.operations);
        self.faults_min = least(self.faults_min, report.fault_count());
    }
}

/// One in this many seeds is run twice and compared.
pub const TWICE_EACH: u64 = 100;

/// Which seeds are run, and how.
pub struct Plan<'a> {
    /// The seeds.
    pub seeds: Range<u64>,
    /// The number of threads.
    pub jobs: usize,
    /// The enabled bug.
    pub bug: Option<Bug>,
    /// The number of failures after which no further seed is started.
    pub failures_max: usize,
    /// One in this many seeds is run twice and compared. 0 disables that.
    pub twice_each: u64,
    /// Returns whether to start another seed.
    pub should_continue: &'a (dyn Fn() -> bool + Sync),
    /// Called after each seed.
    pub progress: &'a (dyn Fn(&Totals) + Sync),
}

impl Plan<'_> {
    /// Runs the seeds. Every started seed is finished, so the completed seeds are a prefix of the range.
    pub fn run(&self) -> Totals {
        let (next, is_enough) = (AtomicU64::new(self.seeds.start), AtomicBool::new(false));
        let (seeds, coverage) = (self.seeds.start..self.seeds.start, Coverage::required_from(self.seeds.start));
        let totals = Mutex::new(Totals { seeds, coverage, ..Totals::default() });
        let work = || {
            while !is_enough.load(Ordering::Relaxed) && (self.should_continue)() {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= self.seeds.end {
                    return;
                }
                let is_twice = self.twice_each > 0 && seed.is_multiple_of(self.twice_each);
                let outcome =
                    if is_twice { run_twice(seed, self.bug) } else { run_seed(seed, self.bug, Sink::Nowhere) };
                let mut totals = totals.lock().expect("no thread panics while it holds the lock");
                totals.seeds.end = totals.seeds.end.max(seed + 1);
                totals.twice += u64::from(is_twice);
                match outcome {
                    Ok(report) => totals.add(&report),
                    Err(failure) => totals.failures.push(*failure),
                }
                is_enough.fetch_or(totals.failures.len() >= self.failures_max, Ordering::Relaxed);
                (self.progress)(&totals);
            }
        };
        thread::scope(|scope| {
            for _ in 0..self.jobs.max(1) {
                scope.spawn(work);
            }
        });
        let mut totals = totals.into_inner().expect("all threads have ended");
        totals.failures.sort_by_key(|failure| failure.seed);
        totals
    }
}

/// Runs a seed twice, to detect anything that does not depend on the seed alone.
fn run_twice(seed: u64, bug: Option<Bug>) -> Result<Report, Box<Failure>> {
    let one = run_seed(seed, bug, Sink::Nowhere);
    let other = run_seed(seed, bug, Sink::Nowhere);
    match replays_exactly::check(&one, &other) {
        Ok(()) => one,
        Err(violation) => {
            let trace_hash = one.map_or_else(|failure| failure.trace_hash, |report| report.trace_hash);
            Err(Box::new(Failure { seed, bug: bug.map(|bug| bug.name), violation, trace_hash }))
        }
    }
}

/// Runs seeds on `jobs` threads, reports the completed count to `progress`, and stops after `failures_max` failures.
pub fn run_seeds(
    seeds: Range<u64>,
    jobs: usize,
    bug: Option<Bug>,
    failures_max: usize,
    progress: &(dyn Fn(u64) + Sync),
) -> Totals {
    let progress = |totals: &Totals| progress(totals.count());
    Plan { seeds, jobs, bug, failures_max, twice_each: TWICE_EACH, should_continue: &|| true, progress: &progress }
        .run()
}
