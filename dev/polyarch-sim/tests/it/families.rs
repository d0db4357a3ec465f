//! What the tests of all families of scenarios check.

use std::fmt::Debug;

use polyarch_sim::Sink;
use polyarch_sim::bugs::{BUGS, Bug};
use polyarch_sim::run::{run_seed, run_seeds};

/// Runs `count` seeds, or as many as `POLYARCH_SIM_SEEDS` asks for. Each outcome must occur.
pub(crate) fn assert_seeds_pass(first: u64, count: u64, outcomes: &[impl Debug]) {
    let count = std::env::var("POLYARCH_SIM_SEEDS").ok().and_then(|count| count.parse().ok()).unwrap_or(count);
    let jobs = std::thread::available_parallelism().map_or(1, |processors| processors.get());
    let totals = run_seeds(first..first + count, jobs, None, 3, &|_| {});
    let failures: Vec<String> = totals.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    assert_eq!((totals.passed, totals.twice > 0), (count, true));
    let missing: Vec<_> = outcomes.iter().filter(|outcome| totals.coverage.times(outcome) == 0).collect();
    assert!(missing.is_empty(), "{missing:?} in {}", totals.coverage);
}

/// The invariant of each bug that has one detects it within `seeds_max` seeds. It prints the number for
/// [`Bug::first_seed`], because each seed before that one takes about a second.
pub(crate) fn assert_bugs_are_detected(invariant_of: fn(Bug) -> Option<&'static str>, seeds_max: u64) {
    for (bug, invariant) in BUGS.into_iter().filter_map(|bug| Some((bug, invariant_of(bug)?))) {
        let is_detected = |seed: &u64| {
            let result = run_seed(bug.seeds_begin() + seed, Some(bug), Sink::Nowhere);
            result.is_err_and(|failure| failure.violation.invariant == invariant)
        };
        let first = bug.first_seed();
        let seed = (first..first + seeds_max).find(is_detected);
        println!("{}: {}", bug.name, seed.unwrap_or_else(|| panic!("{} is not detected", bug.name)));
    }
}
