//! What people do between a mistake and its undo. The oracle is the value that they mean the key to have.

use serde_json::json;

use crate::case::{Case, expect, expect_doubt};
use crate::sites::Data::{self, Counter, Declared, Doc, Lww, Mv, Redis, Set};

/// Runs a script that ends with the right value, which the undo must not change.
#[track_caller]
fn expect_no_change(data: Data, script: &str) {
    let mut case = Case::new(data);
    let right = case.run(script).read();
    assert_eq!(case.undo(2).split_once(": ").unwrap().1, right, "{script}");
}

#[test]
fn a_stock_that_was_typed_in_again_or_corrected_by_hand_stays() {
    let product = |stock: u32| json!({"name": 1, "stock": stock});
    let stocktake = format!("save {}", product(100));
    for mistake in ["delete", "ttl 1ms", "set /stock 5", "increment /stock 90", r#"put {"name":1}"#, &stocktake] {
        for repair in ["save", "put", "@1 save"] {
            for count in [3, 10, 12] {
                let old = format!("put {}; increment /stock -1", product(11));
                expect_no_change(Declared, &format!("{old}; bad {mistake}; sync; {repair} {}", product(count)));
            }
        }
    }
}

#[test]
fn a_document_or_a_line_that_was_typed_in_again_is_not_doubled() {
    let order = r#"put {"name":1,"items":[{"id":1}]}"#;
    expect_no_change(Declared, &format!(r#"{order}; bad delete; save {{"name":1,"items":[{{"id":2}}]}}"#));
    expect_no_change(Declared, &format!(r#"{order}; bad pull items 1; push items {{"id":2}}"#));
    expect_doubt(Doc, r#"put {"a":1,"b":1}; bad delete; save {"a":1}"#, r#"merged: {"a":1,"b":1}"#);
}

#[test]
fn no_fragment_remains_of_a_document_or_a_line_that_a_colleague_has_edited() {
    expect_doubt(Doc, r#"bad put {"a":1,"b":1}; set /a 2"#, r#"kept: {"a":2}"#);
    expect(Doc, r#"bad put {"a":1}; set /a 2"#, r#"kept: {"a":2}"#);
    let line = r#"put {"name":1,"items":[]}; bad push items {"id":1,"n":1}; save {"name":1,"items":[{"id":1,"n":2}]}"#;
    expect(Declared, line, r#"unresolved: {"items":[{"id":1,"n":2}],"name":1}"#);
}

#[test]
fn a_counter_that_was_corrected_by_hand_stays() {
    expect_doubt(Counter, "increment 10; bad increment 100; increment -90", "reverted: -80");
    expect_doubt(Counter, "increment 10; bad delete; increment 10", "reverted: 20");
    expect_doubt(Redis, "SET 10; bad DEL; INCRBY 10", "reverted: 20");
    expect_doubt(Redis, "HSET a 10; bad HINCRBY a 5; HINCRBY a -5", "reverted: a 5");
    expect_doubt(Counter, "increment 10; bad delete; increment 5; increment 5", "reverted: 20");
    expect(Counter, "increment 10; bad increment 100; increment -1; increment 7", "reverted: 16");
}

#[test]
fn a_sale_does_not_hold_up_the_revert_of_another_field() {
    let script = r#"put {"name":1,"stock":10}; bad set /name 2; increment /stock -1"#;
    expect(Declared, script, r#"reverted: {"name":1,"stock":9}"#);
}

#[test]
fn a_mistake_that_a_later_write_of_an_array_has_copied_is_reported() {
    expect_doubt(Doc, r#"put {"a":[1]}; bad set /a [2]; prepend a 3"#, r#"kept: {"a":[3,2]}"#);
    expect_doubt(Doc, r#"put {"a":[1,2]}; bad pull a 2; push a 3"#, r#"kept: {"a":[1,3]}"#);
    let moved = r#"put {"a":[{"p":1,"q":1}]}; bad set /a [{"p":99,"q":1}]; set /a [7,{"p":99,"q":2}]"#;
    expect_doubt(Doc, moved, r#"kept: {"a":[7,{"p":99,"q":2}]}"#);
    expect(Doc, r#"put {"a":[1]}; bad set /a [2]; push a 3; set /a [4,3]"#, r#"kept: {"a":[4,3]}"#);
}

#[test]
fn a_conversion_is_no_later_write() {
    for (form, [right, wrong, later]) in [
        ("@list:id", [5, 50, 6].map(|price| json!([{"id": 2, "price": price}, {"id": 1}]))),
        ("@set", [json!([1, 2]), json!([3, 1]), json!([1, 4])]),
        ("@whole", [5, 50, 6].map(|price| json!({"id": 1, "price": price}))),
    ] {
        let script = format!("set /a {right}; set /b {right}; bad set /a {wrong}; declare /* {form}; convert");
        let mut case = Case::new(Doc);
        assert_eq!(case.run(&script).undo(1), format!("reverted: {}", json!({"a": right, "b": right})));
        let edit = format!("set /a {later}");
        let edited = json!({"a": later, "b": right});
        assert_eq!(case.run(&edit).undo(0), format!("unchanged: {edited}"));
        expect(Doc, &format!("{script}; {edit}"), &format!("unresolved: {edited}"));
        expect(Doc, &format!("{script}; delete"), "kept: absent");
    }
}

#[test]
fn undoing_two_mistakes_oldest_first_does_not_restore_the_first() {
    for (data, [old, first, second]) in [
        (Lww, ["put 10", "put 20", "put 30"]),
        (Lww, ["put 10", "ttl 1h", "ttl 2h"]),
        (Mv, ["put 10", "delete", "put 30"]),
        (Doc, [r#"put {"a":10,"b":10}"#, r#"put {"a":20,"b":20}"#, "set /a 30"]),
        (Declared, [r#"put {"name":1,"stock":10}"#, "increment /stock 10", "set /stock 30"]),
        (Set, ["add a", "add b", "remove b"]),
        (Counter, ["put 10", "increment 10", "put 30"]),
        (Redis, ["HSET a 10", "HSET a 20", "HSET a 30"]),
    ] {
        let mut case = Case::new(data);
        let right = case.run(old).read();
        case.run(&format!("bad {first}; bad {second}"));
        let both = case.bad.clone();
        case.bad = vec![both[0]];
        case.undo(1);
        let before = case.read();
        case.bad = vec![both[1]];
        for trusts in [true, false] {
            case.trusts = trusts;
            assert_eq!(case.undo(2), format!("unresolved: {before}"), "{data:?} {first}");
        }
        case.bad = both;
        assert_eq!(case.undo(0).split_once(": ").unwrap().1, right, "{data:?} {first}");
    }
}

#[test]
fn a_mistake_that_a_good_write_has_replaced_does_not_hold_up_a_later_undo() {
    let mut case = Case::new(Doc);
    assert_eq!(case.run(r#"put {"a":1,"b":1}; bad put {"a":2,"b":2}; set /a 3"#).undo(0), r#"kept: {"a":3,"b":1}"#);
    case.bad.clear();
    assert_eq!(case.run("bad delete").undo(0), r#"reverted: {"a":3,"b":1}"#);
}

#[test]
fn a_correction_that_was_concurrent_with_the_revert_is_reported() {
    let mut case = Case::new(Declared);
    case.run(r#"put {"name":1,"stock":10}; bad set /stock 15; sync; @1 save {"name":1,"stock":10}"#).force_undo(0);
    assert_eq!(case.undo(0), r#"unresolved: {"name":1,"stock":5}"#);
}
