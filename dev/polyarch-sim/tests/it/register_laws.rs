//! Registers follow their laws under cuts, restarts and long absences. The laws reject the behaviour of the previous release.

use std::collections::BTreeSet;

use polyarch_crdt::register::Kind;
use polyarch_model::cluster::level::Level;
use polyarch_sim::register_laws::{BUGS, Outcome, laws, long_absence, run};

/// Seeds of the default test run; `POLYARCH_SIM_SEEDS` asks for more.
const COUNT: u64 = 30;
/// Seeds within which a law must detect a defect.
const DEFECT_SEEDS_MAX: u64 = 1_000;

/// Returns the number of acknowledged requests.
fn assert_lawful(outcomes: &[Outcome]) -> usize {
    let violations: Vec<_> = outcomes.iter().flat_map(|outcome| &outcome.violations).collect();
    for violation in &violations {
        println!("{}, {}\n", violation.invariant, violation.what);
    }
    assert_eq!(violations.len(), 0);
    outcomes.iter().map(|outcome| outcome.requests).sum()
}

#[test]
fn every_history_follows_the_laws() {
    let count = std::env::var("POLYARCH_SIM_SEEDS").ok().and_then(|count| count.parse().ok()).unwrap_or(COUNT);
    let outcomes: Vec<_> = (0..count).map(|seed| run(seed, Level::NEWEST)).collect();
    let requests = assert_lawful(&outcomes);
    assert!(requests as u64 > 25 * count, "only {requests} requests were acknowledged");
}

#[test]
fn an_absent_member_holds_back_no_new_keys_until_it_returns() {
    assert_lawful(&[Kind::Lww, Kind::Mv].map(long_absence));
}

#[test]
fn a_cluster_that_has_not_finished_its_upgrade_violates_four_laws() {
    let mut unviolated = BTreeSet::from([
        laws::LWW_IS_SERIAL,
        laws::UNREAD_VALUES_STAY,
        laws::RENEWALS_EXTEND_THEIR_LIVES,
        laws::LOSERS_ARE_LISTED,
    ]);
    for seed in 0..DEFECT_SEEDS_MAX {
        for violation in run(seed, Level::FLOOR).violations {
            unviolated.remove(violation.invariant);
        }
        if unviolated.is_empty() {
            return;
        }
    }
    panic!("no history violates {unviolated:?}");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn each_seeded_bug_is_detected_by_its_law() {
        for (bug, law) in BUGS {
            polyarch_sim::bugs::switch_on(Some(bug));
            let stories = [Kind::Lww, Kind::Mv].into_iter().map(long_absence);
            let outcomes = stories.chain((0..DEFECT_SEEDS_MAX).map(|seed| run(seed, Level::NEWEST)));
            let is_detected = outcomes.flat_map(|outcome| outcome.violations).any(|found| found.invariant == law);
            polyarch_sim::bugs::switch_on(None);
            assert!(is_detected, "{} is not detected", bug.name);
        }
    }
}
