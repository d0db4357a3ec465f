//! The scenarios for certified keyspaces.

use polyarch_sim::Sink;
use polyarch_sim::bugs::Bug;
use polyarch_sim::certified::{BUGS, Counts, Workload, databases, run, three_faults};

/// Where the search for a bug begins, because each seed that misses it takes seconds. If a change of the scenarios moves
/// the seed that exposes it, the search continues with the following ones.
fn first_seed(bug: Bug) -> u64 {
    match bug.name {
        "read-barrier-skipped" | "acknowledged-before-commit" | "raft-log-not-synced" | "voter-restart-unchecked" => 1,
        "restore-evidence-ignored" => 3,
        "invited-voter-votes-for-anyone" => 7,
        "restored-voter-keeps-its-term" | "evidence-not-stored" => 9,
        "restarted-voter-awaits-all" => 10,
        "restored-voter-votes-for-anyone" => 11,
        "receipt-omits-earlier-replies" => 30,
        "outdated-batch-runs" => 40,
        "unconfirmed-clock-trusted" => 52,
        "session-not-replaced" => 71,
        _ => 0,
    }
}

#[test]
fn a_seed_gives_the_same_trace_twice() {
    assert_eq!(
        run(Workload::Lists, 0, None, Sink::Nowhere).trace_hash,
        run(Workload::Lists, 0, None, Sink::Nowhere).trace_hash
    );
}

#[test]
fn the_first_seeds_break_no_invariant() {
    let mut counts = Counts::default();
    for seed in 0..8 {
        let run = run(Workload::Lists, seed, None, Sink::Nowhere);
        assert!(run.violation.is_none(), "polyarch-sim certify --replay {seed}: {:?}", run.violation);
        counts += run.counts;
    }
    assert!(counts.commits > 0 && counts.reads > 0 && counts.restores > 0 && counts.leaderships > 8, "{counts}");
}

#[test]
fn after_the_three_faults_the_group_is_safe_or_stops_until_its_repair() {
    let mut counts = Counts::default();
    for seed in 0..3 {
        let run = run(Workload::ThreeFaults, seed, None, Sink::Nowhere);
        assert!(run.violation.is_none(), "polyarch-sim certify --three-faults --replay {seed}: {:?}", run.violation);
        counts += run.counts;
    }
    assert!(counts.repairs > 0 && counts.commits > 0, "{counts}");
}

#[test]
fn a_group_that_continues_after_either_form_of_the_three_faults_is_detected() {
    let [bug] = three_faults::BUGS;
    for is_sole in [false, true] {
        let mut seeds = (0..60).filter(|seed| three_faults::restores_a_sole_voter(*seed) == is_sole);
        let is_detected = |seed| run(Workload::ThreeFaults, seed, Some(bug), Sink::Nowhere).violation.is_some();
        assert!(seeds.any(is_detected), "sole voter: {is_sole}");
    }
}

#[test]
fn the_first_redis_seeds_break_no_invariant() {
    let mut counts = Counts::default();
    for seed in 1..3 {
        let run = run(Workload::Databases, seed, None, Sink::Nowhere);
        assert!(run.violation.is_none(), "polyarch-sim certify --redis --replay {seed}: {:?}", run.violation);
        counts += run.counts;
    }
    assert!(counts.replies > 0 && counts.watched > 0 && counts.shared > 0 && counts.leaderships > 2, "{counts}");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn every_seeded_bug_is_detected() {
        for bug in BUGS {
            let is_detected = |seed| run(Workload::Lists, seed, Some(bug), Sink::Nowhere).violation.is_some();
            assert!((first_seed(bug)..100).any(is_detected), "{}", bug.name);
        }
    }

    #[test]
    #[ignore = "long"]
    fn every_seeded_bug_of_redis_databases_is_detected() {
        for bug in databases::BUGS {
            let is_detected = |seed| run(Workload::Databases, seed, Some(bug), Sink::Nowhere).violation.is_some();
            let seeds = databases::seeds_for(bug).skip_while(|seed| *seed < first_seed(bug));
            assert!(seeds.take(20).any(is_detected), "{}", bug.name);
        }
    }
}
