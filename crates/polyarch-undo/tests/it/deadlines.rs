//! Wrong deadlines among good writes.

use crate::case::{Case, expect};
use crate::sites::Data::{Doc, Lww, Mv, Redis};

/// The two sites have the writes in different orders.
#[test]
fn a_wrong_deadline_is_reverted_although_a_write_at_another_site_hides_it() {
    for site in [0, 1] {
        for (script, ttl) in [
            (r#"put {"a":1,"b":1}; sync; bad ttl 1h; @1 put {"a":2,"b":1}"#, ""),
            (r#"put {"a":1,"b":1}; sync; bad ttl 1ms; @1 patch {"a":2}"#, ""),
            (r#"put {"a":1,"b":1} ttl 5h; sync; bad ttl 1h; @1 patch {"a":2}"#, " for 5h"),
        ] {
            let mut case = Case::new(Doc);
            assert_eq!(case.run(script).undo(site), format!(r#"kept, uncertain: {{"a":2,"b":1}}{ttl}"#));
            // The key now has the deadline of `b`.
            assert_eq!(case.run(r#"patch {"a":null}"#).read(), format!(r#"{{"b":1}}{ttl}"#));
        }
        let extended = "put old ttl 5h; sync; bad ttl 9h; @1 put good ttl 2h";
        assert_eq!(Case::new(Lww).run(extended).undo(site), "kept, uncertain: good for 2h");
    }
}

/// A write removes the expired values of its key, as the sweeper does.
#[test]
fn a_field_that_was_swept_at_a_wrong_deadline_returns() {
    let script = r#"put {"a":1,"b":1}; sync; @1 patch {"a":2}; bad ttl 1ms; sync; patch {"c":3}"#;
    expect(Doc, script, r#"kept, uncertain: {"a":2,"b":1,"c":3}"#);
}

#[test]
fn the_sweep_of_a_deleted_keys_deadline_is_not_a_later_write() {
    expect(Redis, "RPUSH a b; EXPIRE 18000; bad DEL; sweep", "reverted: a b for 5h");
    expect(Redis, "SET 7 EX 18000; bad DEL; sweep", "reverted: 7 for 5h");
    expect(Redis, "SADD a; bad EXPIRE 3600; bad SREM a; sweep", "reverted: a");
    expect(Redis, "HSET a 1; bad EXPIRE 3600; bad DEL; sweep", "reverted: a 1");
    expect(Lww, "put old ttl 5h; sync; bad delete; @1 bad ttl 1h; sweep", "reverted: old for 5h");
}

#[test]
fn a_key_is_listed_if_the_log_does_not_determine_its_deadline() {
    expect(Lww, "put old ttl 5h; bad persist", "reverted: old for 5h");
    expect(Doc, r#"put {"a":1} ttl 5h; bad persist; put {"a":2}"#, r#"kept, uncertain: {"a":2} for 5h"#);
    expect(Mv, "put old; bad ttl 1h; blind put new", "kept, uncertain: new old");
    expect(Mv, "put one ttl 2h; blind put two ttl 5h; bad replace delete", "kept, uncertain: one two for 5h");
    expect(Redis, "SET a; bad EXPIRE 3600; APPEND b", "kept, uncertain: ab");
    expect(Redis, "SET a EX 18000; bad PERSIST; APPEND b", "kept, uncertain: ab");
}

#[test]
fn a_delete_at_a_site_that_has_not_seen_the_wrong_deadline_stays() {
    for site in [0, 1] {
        assert_eq!(Case::new(Redis).run("SADD a; sync; bad PEXPIRE 1; @1 DEL").undo(site), "kept, uncertain: absent");
        assert_eq!(Case::new(Lww).run("put a; sync; bad ttl 1ms; @1 delete").undo(site), "kept, uncertain: absent");
    }
}

#[test]
fn a_value_that_a_later_write_has_found_expired_is_listed() {
    expect(Mv, "put old; bad ttl 1ms; blind put new", "kept: new");
    expect(Redis, "INCRBY 8; sync; @1 bad PEXPIRE 1; @1 INCRBY 64", "kept: 64");
}

#[test]
fn a_mistake_that_a_concurrent_deadline_has_ended_needs_no_write() {
    let script = "HINCRBY b 2; sync; @1 PEXPIRE 1; @2 bad HINCRBY a 16; PEXPIRE 1";
    assert_eq!(Case::new(Redis).run(script).undo(1), "kept, uncertain: absent");
}

#[test]
fn two_concurrent_wrong_deadlines_are_simply_reverted() {
    expect(Lww, "put old; sync; bad ttl 1ms; @1 bad ttl 1h", "reverted: old");
}

#[test]
fn a_field_that_has_expired_on_time_does_not_return() {
    let script = r#"put {"a":1}; sync; @1 ttl 1ms; patch {"b":2}; sync; bad patch {"b":3}"#;
    expect(Doc, script, r#"reverted: {"b":2}"#);
    expect(Redis, "RPUSH a; sync; @1 PEXPIRE 1; RPUSH b; sync; bad LPOP", "reverted: b");
}

#[test]
fn a_wrong_field_that_has_expired_does_not_stop_the_revert() {
    expect(Doc, r#"bad put {"a":1}; sync; @1 ttl 1ms; patch {"b":2}"#, r#"kept, uncertain: {"b":2}"#);
    expect(Redis, "@2 bad HINCRBY a 1; @2 PEXPIRE 1; @1 bad HSET b 2", "kept, uncertain: absent");
    expect(Redis, "@1 bad RPUSH a; @1 bad PEXPIRE 1; RPUSH b", "kept, uncertain: b");
    expect(Redis, "HSET c 1; @1 bad HSET c 2; PEXPIRE 1; bad HINCRBY a 4", "kept, uncertain: absent");
}

#[test]
fn the_push_that_restores_an_expired_list_is_not_a_later_write() {
    expect(Redis, "RPUSH old; bad LSET 0 wrong; bad PEXPIRE 1", "reverted: old");
}

#[test]
fn a_list_of_which_a_wrong_deadline_has_ended_a_part_is_unresolved() {
    expect(Redis, "@1 RPUSH a; @1 bad LSET 0 wrong; @1 bad PEXPIRE 1; RPUSH b", "unresolved: b");
}

#[test]
fn a_new_key_does_not_get_the_deadline_of_one_that_a_mistake_had_created() {
    expect(Redis, "bad SET a; PEXPIRE 5000; bad DEL; RPUSH b; sweep", "kept: b");
}

/// Site 0 has the renewal last in its log, and site 2 first.
#[test]
fn a_value_that_another_site_has_renewed_is_not_deleted_as_expired() {
    let renewed = "sync; ttl 5000ms; @2 ttl 5h; wait";
    for (data, script, unchanged, reverted) in [
        (Mv, format!("put a; {renewed}; @1 blind put b; @1 bad blind put c"), "a b c", "a b"),
        (Mv, format!("put a; {renewed}; @1 bad blind put c"), "a c", "a"),
        (Doc, format!(r#"put {{"a":1}}; {renewed}; @1 bad patch {{"b":2}}"#), r#"{"a":1,"b":2}"#, r#"{"a":1}"#),
    ] {
        assert_eq!(Case::new(data).run(&script).undo(0), format!("unresolved: {unchanged}"));
        assert!(Case::new(data).run(&script).undo(2).contains(&format!(": {reverted}")), "{script}");
    }
}

#[test]
fn a_renewal_that_returns_the_fields_of_a_restarted_document_is_not_reverted() {
    let script = r#"put {"a":1} ttl 5000ms; sync; @2 ttl 5h; wait; bad patch {"b":2}; patch {"c":3}"#;
    for site in [0, 2] {
        let outcome = Case::new(Doc).run(script).undo(site);
        assert!(outcome.contains(r#""a":1"#) && outcome.contains(r#""c":3"#), "at site {site}: {outcome}");
    }
}
