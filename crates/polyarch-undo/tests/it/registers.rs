//! Markers, expired winners, the writers of `mv` values, and the puts of counters.

use polyarch_crdt::document::Required;
use polyarch_model::cluster::level::Level;

use crate::case::{Case, expect};
use crate::rounds::Undo;
use crate::sites::Data::{Counter, Lww, Mv, Redis};

/// The values and deadlines that the undo would export.
fn old_values(case: &Case) -> Vec<(String, Option<u64>)> {
    let undo = Undo::plan(case.node(0), &case.bad, false);
    let required = Required::default();
    let mut values = Vec::new();
    for (view, deadline_ms) in undo.replay.keys.values().flat_map(|key| key.old_values(&required)) {
        values.extend(view.siblings.iter().map(|one| (one.value.escape_ascii().to_string(), deadline_ms)));
    }
    values
}

#[test]
fn a_delete_that_has_left_a_marker_is_reverted_also_after_its_sweep() {
    for data in [Lww, Mv] {
        for delete in ["delete", "seen delete", "replace delete"] {
            expect(data, &format!("put old; bad {delete}"), "reverted: old");
            expect(data, &format!("put old ttl 5h; bad {delete}; sweep"), "reverted: old for 5h");
        }
    }
}

#[test]
fn a_put_over_a_marker_is_reverted_by_a_delete() {
    for data in [Lww, Mv] {
        let mut case = Case::new(data);
        assert_eq!(old_values(case.run("put old; delete; bad put wrong")), []);
        assert_eq!(case.undo(0), "reverted: absent");
    }
}

#[test]
fn a_value_that_a_wrong_delete_of_an_absent_key_has_hidden_returns() {
    for sweep in ["sync", "sweep"] {
        let script = format!("put good ttl 5h; @1 bad delete; {sweep}");
        for site in [0, 1] {
            let outcome = Case::new(Lww).run(&script).undo(site);
            assert!(outcome.ends_with(": good for 5h"), "{script} at site {site}: {outcome}");
        }
    }
    assert_eq!(Case::new(Lww).run("put good; @1 bad delete").undo(0), "reverted: good");
    assert_eq!(Case::new(Lww).run("put good; @1 bad delete").undo(1), "kept: good");
}

#[test]
fn a_wrong_delete_that_has_hidden_nothing_needs_no_write() {
    expect(Lww, "bad delete", "unchanged: absent");
    expect(Lww, "put old; delete; bad delete", "unchanged: absent");
    expect(Lww, "put old ttl 1ms; bad delete", "unchanged: absent");
    expect(Lww, "@1 bad delete; put good", "unchanged: good");
}

#[test]
fn a_good_delete_of_a_key_that_a_mistake_has_made_absent_stays() {
    expect(Lww, "put old; bad delete; delete", "kept: absent");
    expect(Lww, "put old; bad ttl 1ms; delete", "kept: absent");
    expect(Mv, "put old; bad ttl 1ms; delete", "kept: absent");
}

#[test]
fn a_value_that_a_good_delete_or_an_expired_winner_has_hidden_does_not_return() {
    for hiding in ["delete", "put winner ttl 1ms"] {
        let mut case = Case::new(Lww);
        assert_eq!(old_values(case.run(&format!("put loser; @1 {hiding}; sync; bad put wrong"))), []);
        assert_eq!(case.undo(0), "reverted: absent", "{hiding}");
    }
}

#[test]
fn a_loser_that_arrives_after_the_mistake_stays_hidden() {
    for hiding in ["delete", "put winner ttl 1ms"] {
        let outcome = Case::new(Lww).run(&format!("@1 put loser; {hiding}; bad put wrong")).undo(0);
        assert!(outcome.ends_with(": absent"), "{hiding}: {outcome}");
    }
}

#[test]
fn a_value_that_a_wrong_winner_hides_after_its_deadline_returns() {
    for site in [0, 1] {
        assert_eq!(Case::new(Lww).run("put good; @1 bad put wrong ttl 1ms").undo(site), "kept, uncertain: good");
    }
}

#[test]
fn the_old_value_has_the_deadline_of_the_winner() {
    let mut case = Case::new(Lww);
    case.run("put loser; @1 put winner ttl 5h; sync; bad delete");
    assert!(matches!(&old_values(&case)[..], [(value, Some(_))] if value == "winner"));
    assert_eq!(case.undo(0), "kept, uncertain: winner for 5h");
}

#[test]
fn a_selected_sweep_reverts_nothing() {
    for data in [Lww, Mv] {
        let mut case = Case::new(data);
        case.run("put old; delete; sync");
        let written = case.node(0).replica.storage().write_sets().len();
        let log = case.run("sweep").node(0).replica.storage().write_sets();
        let sweeps = log[written..].iter().filter(|one| one.changes.iter().any(|change| change.key == "k"));
        case.bad = sweeps.map(|sweep| sweep.dot).collect();
        assert_ne!(case.bad, []);
        assert!(Undo::plan(case.node(0), &case.bad, false).replay.keys.is_empty());
    }
}

#[test]
fn a_revert_in_mv_restores_the_values_of_all_writers() {
    let two = "put one; sync; @1 put two; sync";
    expect(Mv, &format!("{two}; bad put wrong"), "reverted: one two");
    expect(Mv, &format!("{two}; @2 bad put wrong"), "reverted: one two");
    expect(Mv, &format!("{two}; bad replace put wrong"), "reverted: one two");
    expect(Mv, &format!("{two}; ttl 5h; bad seen delete"), "reverted: one two for 5h");
    expect(Mv, &format!("{two}; ttl 5h; bad update wrong"), "reverted: one two for 5h");
}

#[test]
fn a_later_plain_put_replaces_only_the_old_value_of_its_writer() {
    let deleted = "put one; sync; @1 put two; sync; bad seen delete; sync";
    expect(Mv, &format!("{deleted}; @1 put new"), "kept: new one");
    expect(Mv, &format!("{deleted}; @2 put new"), "kept: new one two");
    expect(Mv, &format!("{deleted}; @1 save new"), "kept: new");
    expect(Mv, "put one; bad put wrong; sync; @1 replace put new", "kept: new");
    expect(Mv, "put one; sync; bad delete; @1 replace put new", "kept: new");
    expect(Mv, "put one ttl 5h; bad delete; sync; @1 put new", "unresolved: new");
}

#[test]
fn a_repetition_keeps_a_restored_value_next_to_a_later_plain_put() {
    let mut case = Case::new(Mv);
    assert_eq!(case.run("put old; bad delete").undo(0), "reverted: old");
    assert_eq!(case.run("@1 put new").undo(0), "kept: new old");
}

#[test]
fn a_wrong_deadline_that_an_update_has_kept_is_reverted() {
    expect(Mv, "put old; bad ttl 1h; update new", "kept, uncertain: new");
}

#[test]
fn increments_add_to_the_put_that_wins_without_the_mistake() {
    expect(Counter, "put 10; increment 2; bad put 5; increment -1", "reverted: 11");
    expect(Counter, "put 10; bad increment 100; increment 2", "reverted: 12");
    expect(Counter, "put 10; bad delete", "reverted: 10");
    expect(Counter, "bad put 5", "reverted: absent");
    expect(Counter, "put 10; @1 bad put 50", "reverted: 10");
    expect(Counter, "put 10; @1 put 20; sync; bad increment 1", "reverted: 20");
}

#[test]
fn the_revert_of_a_put_does_not_add_to_a_put_that_arrives_later() {
    let mut case = Case::new(Counter);
    case.run("put 10; sync; bad put 100; @1 put 50").force_undo(0);
    assert!(matches!(&*case.read(), "10" | "50"), "{}", case.read());
}

#[test]
fn the_greatest_of_concurrent_scores_returns() {
    expect(Redis, "ZADD GT 900 a; @1 ZADD GT 700 a; sync; bad ZADD 5 a", "reverted: a 900");
    expect(Redis, "ZADD GT 700 a; @1 bad ZADD GT 900 a", "reverted: a 700");
}

/// Without a marker, the delete of an expired key has the write set of a sweep.
#[test]
fn two_concurrent_sweeps_of_the_previous_release_are_not_later_writes() {
    let mut case = Case::at_level(Lww, Level::FLOOR);
    assert_eq!(case.run("put old; bad ttl 1ms; sync; delete; @1 delete").undo(0), "reverted: old");
}

#[test]
fn a_history_can_begin_before_the_upgrade() {
    for (data, old, mistake, expected) in [
        (Lww, "put old ttl 5h", "delete", "old for 5h"),
        (Lww, "put old ttl 5h", "ttl 1ms", "old for 5h"),
        (Mv, "put old", "put wrong", "old"),
        (Counter, "put 10", "put 50", "10"),
    ] {
        for script in [format!("{old}; upgrade; bad {mistake}"), format!("{old}; bad {mistake}; upgrade")] {
            let outcome = Case::at_level(data, Level::FLOOR).run(&script).undo(0);
            assert_eq!(outcome, format!("reverted: {expected}"), "{script}");
        }
    }
}
