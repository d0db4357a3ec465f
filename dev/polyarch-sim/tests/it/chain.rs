//! Restricted sites follow the root, and deliver all their sales.

use polyarch_sim::chain::run;

/// Seeds of the default test run; `POLYARCH_SIM_SEEDS` asks for more.
const COUNT: u64 = 35;

#[test]
fn every_history_ends_with_all_sales_and_one_root() {
    let count = std::env::var("POLYARCH_SIM_SEEDS").ok().and_then(|count| count.parse().ok()).unwrap_or(COUNT);
    let results: Vec<_> = (0..count).map(run).collect();
    let violations: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    for violation in &violations {
        println!("{}, {}\n", violation.invariant, violation.what);
    }
    assert_eq!(violations.len(), 0);
    let covered: Vec<_> = results.into_iter().flatten().collect();
    assert!(covered.iter().map(|one| one.sales as u64).sum::<u64>() > 5 * count);
    assert!(covered.iter().any(|one| one.snapshots > 0) && covered.iter().any(|one| one.reloads > 0));
}
