//! Relays with a full or hanging disk, and restarts in a cut with any clock.

use polyarch_sim::Sink;
use polyarch_sim::invariants::sound_sites_keep_working;
use polyarch_sim::world::World;

#[test]
fn sound_sites_keep_working_in_every_topology() {
    let seeds = std::env::var("POLYARCH_SIM_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(8);
    let failures: Vec<_> =
        (0..seeds).filter_map(|seed| Some((seed, World::run_bad_days(seed, Sink::Nowhere).err()?))).collect();
    assert_eq!(failures, []);
}

#[test]
fn a_full_hub_that_keeps_its_place_is_detected() {
    polyarch_crdt::switch_on(Some("sick-member-relays"));
    let violation = World::run_bad_days(0, Sink::Nowhere).unwrap_err();
    assert_eq!(violation.invariant, sound_sites_keep_working::NAME);
}
