//! Shrinking reduces a failing run to its cause.

use polyarch_sim::Sink;
use polyarch_sim::bugs;
use polyarch_sim::case::Case;
use polyarch_sim::run::{run_case, run_seeds};
use polyarch_sim::shrink::{ShrunkCase, shrink};

/// The maximum number of runs for shrinking.
const RUNS_MAX: usize = 600;

fn shrunken(name: &str) -> ShrunkCase {
    let bug = bugs::find(name);
    assert!(bug.is_some(), "there is no bug `{name}`");
    let seed = run_seeds(0..200, 2, bug, 1, &|_| {}).failures.first().map(|failure| failure.seed);
    let seed = seed.unwrap_or_else(|| panic!("no seed shows `{name}`"));
    shrink(&Case::of_seed(seed, bug), bug, &|runs| runs < RUNS_MAX).expect("it failed just now")
}

#[test]
fn a_failing_run_shrinks_to_a_few_faults_and_steps() {
    for name in ["drop-by-origin", "amnesia-unnoticed", "drained-takes-writes"] {
        let ShrunkCase { case, run, violation, before, after, .. } = shrunken(name);
        assert!(after.faults <= 5 && after.steps <= 20, "{name}: {before:?} became {after:?}");
        let again = run_case(&case, bugs::find(name), Sink::Nowhere);
        assert_eq!((again.violation, again.report.trace_hash), (Some(violation), run.report.trace_hash), "{name}");
        assert_eq!(run_case(&case, None, Sink::Nowhere).violation, None, "{name}: it fails without the bug");
    }
}

#[test]
fn a_nondeterministic_run_is_detected() {
    let failures = run_seeds(0..1, 1, bugs::find("order-of-a-hash-set"), 1, &|_| {}).failures;
    let found: Vec<&str> = failures.iter().map(|failure| failure.violation.invariant).collect();
    assert_eq!(found, ["replays_exactly"]);
    assert_eq!(failures[0].violation.what.matches("trace hash").count(), 2, "{}", failures[0].violation);
}
