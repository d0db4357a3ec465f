//! The rule scenarios pass, exercise every mechanism, and detect their seeded bugs.

use polyarch_sim::Sink;
use polyarch_sim::bugs::BUGS;
use polyarch_sim::rules::{Outcome, SEEDS};
use polyarch_sim::run::{run_seed, run_seeds};

/// Seeds of the default test run; `POLYARCH_SIM_SEEDS` asks for more.
const COUNT: u64 = 6;
/// Seeds within which the invariant must detect its bug.
const BUG_SEEDS_MAX: u64 = 20;

#[test]
fn every_seed_keeps_all_invariants_and_every_outcome_occurs() {
    let count = std::env::var("POLYARCH_SIM_SEEDS").ok().and_then(|count| count.parse().ok()).unwrap_or(COUNT);
    let jobs = std::thread::available_parallelism().map_or(1, |processors| processors.get());
    let totals = run_seeds(SEEDS.start..SEEDS.start + count, jobs, None, 3, &|_| {});
    let failures: Vec<String> = totals.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    assert_eq!((totals.passed, totals.twice > 0), (count, true));
    let missing: Vec<_> = Outcome::ALL.into_iter().filter(|outcome| totals.coverage.times(*outcome) == 0).collect();
    assert_eq!(missing, [], "{}", totals.coverage);
}

#[test]
fn each_seeded_bug_is_detected_by_the_invariant_of_its_mechanism() {
    for (bug, invariant) in BUGS.into_iter().filter_map(|bug| Some((bug, bug.rule_invariant()?))) {
        let first = bug.seeds_begin() + bug.first_seed();
        let mut failures =
            (first..first + BUG_SEEDS_MAX).filter_map(|seed| run_seed(seed, Some(bug), Sink::Nowhere).err());
        assert!(failures.any(|failure| failure.violation.invariant == invariant), "{} is not detected", bug.name);
    }
}
