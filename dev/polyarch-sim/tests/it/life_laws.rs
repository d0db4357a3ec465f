//! The laws of lives accept a cluster without faults, and reject the behaviour of the previous release.

use std::collections::BTreeSet;

use polyarch_model::cluster::level::Level;
use polyarch_sim::life_laws::{Faults, Subject, churn, laws, run};

/// Seeds of the default test run; `POLYARCH_SIM_SEEDS` asks for more.
const COUNT: u64 = 3;
/// Seeds within which a law must detect a defect.
const DEFECT_SEEDS_MAX: u64 = 300;

#[test]
fn every_history_without_faults_follows_the_laws() {
    let count = std::env::var("POLYARCH_SIM_SEEDS").ok().and_then(|count| count.parse().ok()).unwrap_or(COUNT);
    for (seed, subject) in (0..count).flat_map(|seed| Subject::ALL.map(|subject| (seed, subject))) {
        let writes = run(seed, subject, Faults::None, Level::NEWEST)
            .unwrap_or_else(|violations| panic!("{}, {}", violations[0].invariant, violations[0].what));
        assert!(writes > 20, "only {writes} writes were acknowledged");
    }
    assert_eq!(churn(Subject::Document, Level::NEWEST), Ok(()));
}

#[test]
fn tombstones_violate_the_law_of_cost() {
    assert_eq!(churn(Subject::Model, Level::FLOOR).unwrap_err().invariant, laws::COST_FOLLOWS_CONTENTS);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_cluster_that_has_not_finished_its_upgrade_violates_all_other_laws() {
        let mut unviolated = BTreeSet::from([
            laws::CREATIONS_STAY,
            laws::EDITS_OF_THE_REMOVED_ARE_REMNANTS,
            laws::EDITS_STAY_WITH_THEIR_LIVES,
            laws::SWEEPS_CHANGE_NO_READ,
            laws::WRITES_END_WITH_THEIR_LIVES,
            laws::DEADLINES_NEED_NO_CLOCK,
        ]);
        for (seed, subject) in (0..DEFECT_SEEDS_MAX).flat_map(|seed| Subject::ALL.map(|subject| (seed, subject))) {
            for violation in run(seed, subject, Faults::All, Level::FLOOR).err().unwrap_or_default() {
                assert_ne!(violation.invariant, "script", "{}", violation.what);
                if unviolated.remove(violation.invariant) {
                    println!("{}, {}\n", violation.invariant, violation.what);
                }
            }
            if unviolated.is_empty() {
                return;
            }
        }
        panic!("no history violates {unviolated:?}");
    }
}
