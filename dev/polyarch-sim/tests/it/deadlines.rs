//! Lifetimes follow their laws under wrong clocks, cuts, restarts and restores.

use polyarch_sim::deadlines::run;

/// Seeds of the default test run; `POLYARCH_SIM_SEEDS` asks for more.
const COUNT: u64 = 50;
/// Seeds of rare cases: a short lifetime after one that a fast clock has ended, a step right after a probe, a renewal that
/// an undated write outlives, undated writes and stream ids after a restore, and five that the oracle must accept.
const RARE: [u64; 11] = [668, 899, 1_933, 2_297, 3_979, 4_210, 4_553, 5_295, 6_497, 7_176, 7_559];

#[test]
fn every_history_follows_the_laws() {
    let count = std::env::var("POLYARCH_SIM_SEEDS").ok().and_then(|count| count.parse().ok()).unwrap_or(COUNT);
    let results: Vec<_> = (0..count).chain(RARE).map(run).collect();
    let violations: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    for violation in &violations {
        println!("{}, {}\n", violation.invariant, violation.what);
    }
    assert_eq!(violations.len(), 0);
    let requests: usize = results.into_iter().flatten().sum();
    assert!(requests as u64 > 15 * count, "only {requests} requests were acknowledged");
}
