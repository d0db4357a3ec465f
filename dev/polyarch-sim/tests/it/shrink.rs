//! Shrinking reduces a failing run to its cause.

use polyarch_sim::Sink;
use polyarch_sim::bugs;
use polyarch_sim::case::Case;
use polyarch_sim::run::{run_case, run_seeds};
use polyarch_sim::shrink::{ShrunkCase, shrink};

/// The maximum number of runs for shrinking.
const RUNS_MAX: usize = 600;
/// These take minutes to shrink.
const SLOW_BUGS: [&str; 2] = ["drop-by-origin", "drained-takes-writes"];

fn failing_seed(name: &str) -> u64 {
    let bug = bugs::find(name);
    assert!(bug.is_some(), "there is no bug `{name}`");
    let seed = run_seeds(0..200, 2, bug, 1, &|_| {}).failures.first().map(|failure| failure.seed);
    seed.unwrap_or_else(|| panic!("no seed shows `{name}`"))
}

fn assert_shrinks(name: &str) {
    let bug = bugs::find(name);
    let shrunk = shrink(&Case::of_seed(failing_seed(name), bug), bug, &|runs| runs < RUNS_MAX);
    let ShrunkCase { case, run, violation, before, after, .. } = shrunk.expect("it failed just now");
    assert!(after.faults <= 5 && after.steps <= 20, "{name}: {before:?} became {after:?}");
    let again = run_case(&case, bug, Sink::Nowhere);
    assert_eq!((again.violation, again.report.trace_hash), (Some(violation), run.report.trace_hash), "{name}");
    assert_eq!(run_case(&case, None, Sink::Nowhere).violation, None, "{name}: it fails without the bug");
}

#[test]
fn a_failing_run_shrinks_to_a_few_faults_and_steps() {
    assert_shrinks("amnesia-unnoticed");
}

#[test]
fn the_first_seeds_expose_the_bugs_that_are_slow_to_shrink() {
    for name in SLOW_BUGS {
        assert!(failing_seed(name) < 10, "{name}");
    }
}

#[test]
fn a_nondeterministic_run_is_detected() {
    let failures = run_seeds(0..1, 1, bugs::find("order-of-a-hash-set"), 1, &|_| {}).failures;
    let found: Vec<&str> = failures.iter().map(|failure| failure.violation.invariant).collect();
    assert_eq!(found, ["replays_exactly"]);
    assert_eq!(failures[0].violation.what.matches("trace hash").count(), 2, "{}", failures[0].violation);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_failure_that_needs_steps_of_clients_shrinks_too() {
        SLOW_BUGS.into_iter().for_each(assert_shrinks);
    }
}
