//! The scenarios for certified keyspaces.

use polyarch_sim::Sink;
use polyarch_sim::certified::{BUGS, Counts, run};

#[test]
fn a_seed_gives_the_same_trace_twice() {
    assert_eq!(run(0, None, Sink::Nowhere).trace_hash, run(0, None, Sink::Nowhere).trace_hash);
}

#[test]
fn the_first_seeds_break_no_invariant() {
    let mut counts = Counts::default();
    for seed in 0..8 {
        let run = run(seed, None, Sink::Nowhere);
        assert!(run.violation.is_none(), "polyarch-sim certify --replay {seed}: {:?}", run.violation);
        counts += run.counts;
    }
    assert!(counts.commits > 0 && counts.reads > 0 && counts.restores > 0 && counts.leaderships > 8, "{counts}");
}

#[test]
fn every_seeded_bug_is_detected() {
    for bug in BUGS {
        let is_detected = |seed| run(seed, Some(bug), Sink::Nowhere).violation.is_some();
        assert!((0..100).any(is_detected), "{}", bug.name);
    }
}
