//! The ownership scenarios pass, exercise every mechanism, and detect their seeded bugs.

use polyarch_sim::bugs::Bug;
use polyarch_sim::ownership::{Outcome, SEEDS};

use crate::families::{assert_bugs_are_detected, assert_seeds_pass};

/// Seeds of the default test run; `POLYARCH_SIM_SEEDS` asks for more.
const COUNT: u64 = 8;
/// Seeds within which an invariant must detect its bug.
const BUG_SEEDS_MAX: u64 = 200;

#[test]
fn every_seed_keeps_all_invariants_and_every_outcome_occurs() {
    assert_seeds_pass(SEEDS.start, COUNT, &Outcome::ALL);
}

#[test]
fn each_seeded_bug_is_detected_by_the_invariant_of_its_mechanism() {
    assert_bugs_are_detected(Bug::ownership_invariant, BUG_SEEDS_MAX);
}
