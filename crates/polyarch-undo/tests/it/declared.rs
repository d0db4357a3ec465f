//! Documents with required fields, whole objects, sums, sets and lists.

use crate::case::{Case, expect, expect_doubt};
use crate::sites::Data::Declared;

/// Both sites have changed the stock, to 8.9.
const STOCKED: &str = r#"put {"name":1,"stock":10}; increment /stock -1; sync; @1 increment /stock -0.1; sync"#;

fn stock(outcome: &str, stock: &str) -> String {
    format!(r#"{outcome}: {{"name":1,"stock":{stock}}}"#)
}

#[test]
fn a_bad_change_of_a_sum_is_subtracted_and_later_ones_stay() {
    for (mistake, expected) in
        [("bad increment /stock 100.2", stock("reverted", "3.9")), ("bad set /stock 0", stock("reverted", "3.9"))]
    {
        expect_doubt(
            Declared,
            &format!("{STOCKED}; {mistake}; sync; increment /stock -2; @1 increment /stock -3"),
            &expected,
        );
    }
}

#[test]
fn no_later_undo_subtracts_a_change_of_a_sum_again() {
    let mut case = Case::new(Declared);
    assert_eq!(case.run(STOCKED).run("bad increment /stock 100").undo(0), stock("reverted", "8.9"));
    assert_eq!(case.run("increment /stock 1").undo(0), stock("unchanged", "9.9"));
    assert_eq!(case.run("bad increment /stock 7").undo(0), stock("unresolved", "16.9"));
    case.bad.remove(0);
    assert_eq!(case.undo(0), stock("reverted", "9.9"));
}

#[test]
fn deleted_and_expired_documents_return_with_concurrent_changes() {
    for (mistake, expected) in [
        ("bad delete", stock("reverted", "8.9")),
        ("bad increment /stock 100; increment /stock 1; set /stock 50; increment /stock -5", stock("kept", "45")),
        ("bad ttl 1ms", stock("reverted", "8.9")),
        ("bad delete; @1 increment /stock -2", stock("merged", "6.9")),
        ("bad increment /stock 100; @1 set /stock 50", stock("kept", "50")),
    ] {
        expect(Declared, &format!("{STOCKED}; {mistake}"), &expected);
    }
}

#[test]
fn a_change_of_a_removed_sum_adds_to_its_old_value() {
    for before in [STOCKED, r#"put {"name":1,"stock":8.9}"#] {
        let script = format!(r#"{before}; bad put {{"name":1}}; sync; increment /stock -2; @1 increment /stock -3"#);
        expect_doubt(Declared, &script, &stock("reverted", "3.9"));
    }
}
