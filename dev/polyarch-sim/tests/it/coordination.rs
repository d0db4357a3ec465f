//! The coordination scenarios pass, exercise every mechanism, and detect their seeded bugs.

use polyarch_sim::Sink;
use polyarch_sim::bugs::Bug;
use polyarch_sim::coordination::{Outcome, SEEDS};
use polyarch_sim::run::{run_seed, run_seeds};

use crate::families::assert_bugs_are_detected;

/// Seeds of the default test run; `POLYARCH_SIM_SEEDS` asks for more.
const COUNT: u64 = 20;
/// Seeds within which an invariant must detect its bug.
const BUG_SEEDS_MAX: u64 = 200;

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
    assert!(totals.snapshots.joined > 0, "no member returned by snapshot");
}

#[test]
fn each_seeded_bug_is_detected_by_the_invariant_of_its_mechanism() {
    assert_bugs_are_detected(Bug::coordination_invariant, BUG_SEEDS_MAX);
}

/// In these runs a member reports write sets to a barrier and then loses them with its disk.
#[test]
fn a_process_is_confirmed_although_a_member_is_restored_after_its_report() {
    for seed in [87, 155] {
        assert_eq!(run_seed(SEEDS.start + seed, None, Sink::Nowhere).err(), None);
    }
}
