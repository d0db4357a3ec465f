//! The document scenarios pass.

use polyarch_sim::documents::SEEDS;
use polyarch_sim::run::run_seeds;

/// Seeds of the default test run; `POLYARCH_SIM_SEEDS` asks for more.
const COUNT: u64 = 3;

#[test]
fn every_seed_keeps_all_invariants() {
    let count = std::env::var("POLYARCH_SIM_SEEDS").ok().and_then(|count| count.parse().ok()).unwrap_or(COUNT);
    let jobs = std::thread::available_parallelism().map_or(1, |processors| processors.get());
    let totals = run_seeds(SEEDS.start..SEEDS.start + count, jobs, None, 3, &|_| {});
    let failures: Vec<String> = totals.failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    assert_eq!(totals.passed, count);
}

/// These remove an object beside a sum of changes alone, and write or convert after a read whose conflict has ended.
#[test]
fn the_ledger_lists_each_removed_shape() {
    for seed in [13, 15, 21].map(|offset| SEEDS.start + offset) {
        assert_eq!(run_seeds(seed..seed + 1, 1, None, 3, &|_| {}).passed, 1, "{seed}");
    }
}
