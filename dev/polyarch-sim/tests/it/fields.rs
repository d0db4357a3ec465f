//! Documents with declared forms and required fields follow their specification, which detects its seeded bugs.

use polyarch_sim::fields::{BUGS, run};

/// Seeds of the default test run; `POLYARCH_SIM_SEEDS` asks for more.
const COUNT: u64 = 100;
/// Seeds within which each bug must be detected.
const BUG_SEEDS_MAX: u64 = 2_000;

#[test]
fn every_history_follows_the_specification() {
    let count = std::env::var("POLYARCH_SIM_SEEDS").ok().and_then(|count| count.parse().ok()).unwrap_or(COUNT);
    let writes: usize = (0..count).map(|seed| run(seed).unwrap_or_else(|violation| panic!("{violation}"))).sum();
    assert!(writes as u64 > 15 * count, "only {writes} writes were accepted");
}

#[test]
fn a_patch_inherits_no_deadline_from_an_empty_document_that_a_concurrent_write_keeps() {
    assert_eq!(run(906).err(), None);
}

#[test]
fn a_write_of_a_list_places_an_item_whose_insertion_its_read_did_not_have() {
    assert_eq!(run(1_269).err(), None);
    assert_eq!(run(2_107).err(), None);
}

#[test]
fn a_concurrent_value_in_another_form_is_no_conversion() {
    assert_eq!(run(541).err(), None);
}

#[test]
fn a_current_read_of_an_array_in_two_forms_is_not_outdated() {
    assert_eq!(run(1_102).err(), None);
    assert_eq!(run(1_206).err(), None);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn each_seeded_bug_is_detected() {
        for bug in BUGS {
            polyarch_crdt::switch_on(Some(bug));
            let is_detected = (0..BUG_SEEDS_MAX).any(|seed| run(seed).is_err());
            polyarch_crdt::switch_on(None);
            assert!(is_detected, "{bug} is not detected");
        }
    }
}
