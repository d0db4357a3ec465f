use polyarch_client::{Controls, OpenConflict};
use polyarch_crdt::document::{Declarations, ValueType};
use polyarch_crdt::query::{Condition, Filter, Operator};
use serde_json::{Value, json};

use super::Operation::{self, Convert, Fill, Set, Unset};
use super::rename::Obstacle;
use super::{Existing, Update};

fn update(operations: &[(&str, Operation)]) -> Result<Update, String> {
    let mut declarations = Declarations::NONE;
    let forms =
        [("/qty", "@sum"), ("/tags", "@set"), ("/items", "@list:id"), ("/items/*/n", "@sum"), ("/box", "@whole")];
    declarations.forms.extend(forms.map(|(pattern, form)| (pattern.parse().unwrap(), form.parse().unwrap())));
    declarations.types = [("/total".parse().unwrap(), ValueType::Number)].into_iter().collect();
    declarations.required = ["/parts/*/id".to_owned()].into_iter().collect();
    Update::new(
        operations.iter().map(|(path, operation)| ((*path).to_owned(), operation.clone())).collect(),
        declarations,
    )
}

fn to(path: &str) -> Operation {
    Operation::Rename(path.to_owned())
}

#[test]
fn a_second_application_changes_nothing() {
    for (path, operation, before, after) in [
        ("/a/b", Set(json!(1)), json!({"a": null}), json!({"a": {"b": 1}})),
        ("/l/*/b", Fill(json!(1)), json!({"l": [{}, {"b": null}]}), json!({"l": [{"b": 1}, {"b": null}]})),
        ("/a/b", Fill(json!(1)), json!({"a": null}), json!({"a": null})),
        ("/a/b", Fill(json!(1)), json!({}), json!({})),
        ("/a/b", Fill(json!(1)), json!({"a": {}}), json!({"a": {"b": 1}})),
        ("/m/*/b", Unset, json!({"m": {"x": {"b": 1}, "y": 2}}), json!({"m": {"x": {}, "y": 2}})),
        ("/a~1b", to("/c/d"), json!({"a/b": null}), json!({"c": {"d": null}})),
        ("/a", to("/b"), json!({"a": {"x": 1, "y": 2}, "b": {"x": 1.0}}), json!({"b": {"x": 1.0, "y": 2}})),
        ("/l/*/a", to("/l/*/b"), json!({"l": [{"a": 1}, {}]}), json!({"l": [{"b": 1}, {}]})),
        ("/tags", to("/labels"), json!({"tags": [1, 2], "labels": [2]}), json!({"labels": [2, 1]})),
        ("/total", Convert(None), json!({"total": "(1,234.50)"}), json!({"total": -1234.5})),
        ("/l/*", Convert(Some(ValueType::Boolean)), json!({"l": ["t", 0, ""]}), json!({"l": [true, false, null]})),
        ("/zip", Convert(Some(ValueType::String)), json!({"zip": 8001}), json!({"zip": "8001"})),
    ] {
        let update = update(&[(path, operation)]).unwrap();
        assert_eq!(update.applied(&before, None).unwrap(), after);
        assert_eq!(update.edits(&after, &[], None), Ok(Vec::new()), "{path}");
    }
}

#[test]
fn operations_that_cannot_be_right_are_rejected() {
    for (operations, cause) in [
        (vec![("/a", to("/b")), ("/b", to("/a"))], "overlap"),
        (vec![("/a", to("/b")), ("/b", Set(json!(1)))], "overlap"),
        (vec![("/a", to("/a/b"))], "overlap"),
        (vec![("/l/*/a", to("/a"))], "up to their last *"),
        (vec![("/l/*", Unset)], "end with a name"),
        (vec![("/qty", to("/tags"))], "is declared `@sum`"),
        (vec![("/qty", to("/box/qty"))], "whole object"),
        (vec![("/parts", to("/b"))], "is required"),
        (vec![("/items/*/id", to("/items/*/sku"))], "identifies"),
        (vec![("/total", Set(json!("many")))], "number"),
        (vec![("/a", Convert(None))], "no declared type"),
    ] {
        assert!(update(&operations).unwrap_err().contains(cause), "{operations:?}");
    }
}

#[test]
fn a_document_that_would_lose_a_value_is_skipped() {
    let conflicts = [OpenConflict::new("/open/x".into(), Vec::new())];
    let document = json!({"a": "x", "b": "y", "l": [1], "open": {"x": 1}, "parts": [{"id": 1}]});
    for (path, operation, cause) in [
        ("/a", to("/b"), "--existing"),
        ("/a", to("/b/c"), "no object"),
        ("/a", to("/l/c"), "into an array"),
        ("/a", to("/total"), "number"),
        ("/l/0", Unset, "into an array"),
        ("/a", Convert(Some(ValueType::Time)), "converted to the type time"),
        ("/open", to("/c"), "open conflict"),
        ("/parts/*/id", Unset, "is required"),
    ] {
        let result = update(&[(path, operation)]).unwrap().edits(&document, &conflicts, None);
        assert!(matches!(&result, Err(Obstacle::Cause(text)) if text.contains(cause)), "{path}: {result:?}");
    }
}

#[test]
fn only_additions_are_added_without_a_choice() {
    let mut update = update(&[("/qty", to("/stock"))]).unwrap();
    let both = json!({"qty": 0.1, "stock": 0.2});
    assert_eq!(update.applied(&both, None), Err(Obstacle::NeedsExplanation));
    for (existing, counted) in [
        (None, None),
        (Some(Existing::Keep), Some(0.2)),
        (Some(Existing::Replace), Some(0.1)),
        (Some(Existing::Add), Some(0.3)),
    ] {
        update.existing = existing;
        assert_eq!(update.applied(&both, Some(&["/qty".to_owned()])), Ok(json!({"stock": 0.3})));
        let expected: Option<Value> = counted.map(|stock| json!({"stock": stock}));
        assert_eq!(update.applied(&both, Some(&[])).ok(), expected);
    }
}

#[test]
fn a_conversion_guesses_neither_the_decimal_mark_nor_the_currency() {
    let mut update = update(&[("/a", Convert(Some(ValueType::Number))), ("/total", Convert(None))]).unwrap();
    update.currency = Some('€');
    for (amount, cause) in [("1.200", "--decimal-mark"), ("1.200 €", "--decimal-mark"), ("$5", "--currency")] {
        let result = update.applied(&json!({"a": amount}), None);
        assert!(matches!(&result, Err(Obstacle::Cause(text)) if text.contains(cause)), "{amount}: {result:?}");
    }
    update.typing.decimal_mark = Some(',');
    let before = json!({"a": "1.200 €", "total": "1.250"});
    assert_eq!(update.applied(&before, None), Ok(json!({"a": 1200, "total": "1.250"})));
}

#[test]
fn a_guarded_path_is_renamed_only_to_a_guarded_one() {
    let guard = json!({"when": ["/stage=paid"], "protect": ["/a/b", "/c"], "becomes": ["/by!={sub}"]});
    let mut controls = Controls::default();
    controls.guards.insert("final".to_owned(), serde_json::from_value(guard).unwrap());
    let check = |old: &str, new: &str| update(&[(old, to(new))]).unwrap().check_guards(&controls);
    for old in ["/stage", "/by", "/a", "/a/b", "/a/b/c"] {
        assert!(check(old, "/new").unwrap_err().contains("`final`"), "{old}");
        assert_eq!(check(old, "/c"), Ok(()));
    }
    assert_eq!(check("/a/other", "/new"), Ok(()));
}

fn selecting(path: &str, conditions: &[Condition]) -> Update {
    let mut update = update(&[(path, Set(json!(5)))]).unwrap();
    update.elements = Filter::new(conditions).unwrap();
    update
}

#[test]
fn a_condition_on_elements_selects_elements() {
    let equal = |path: &str, value: &str| Condition::new(path, Operator::Equal, &json!(value));
    let tea = || equal("/l/*/sku", "tea");
    let order = json!({"shop": "a", "l": [{"sku": "tea", "m": {"x": {}}}, {"sku": "mug", "m": {"x": {}}}], "o": [{}]});
    for (path, conditions, changed) in [
        ("/l/*/p", vec![tea(), equal("/shop", "a")], &["/l/0/p"][..]),
        ("/l/*/p", vec![Condition::element("/l", &[equal("/sku", "mug")])], &["/l/1/p"]),
        ("/l/*/p", vec![Condition::any_of(&[vec![tea()], vec![equal("/shop", "b")]])], &["/l/0/p"]),
        ("/l/*/p", vec![Condition::any_of(&[vec![tea()], vec![equal("/shop", "a")]])], &["/l/0/p", "/l/1/p"]),
        ("/l/*/m/*/p", vec![tea()], &["/l/0/m/x/p"]),
        ("/o/*/p", vec![tea()], &["/o/0/p"]),
    ] {
        let mut expected = order.clone();
        for (outer, name) in changed.iter().filter_map(|path| path.rsplit_once('/')) {
            expected.pointer_mut(outer).unwrap()[name] = json!(5);
        }
        assert_eq!(selecting(path, &conditions).applied(&order, None), Ok(expected), "{changed:?}");
    }
    assert!(selecting("/l/*/p", &[tea(), equal("/l/*/sku", "mug")]).applied(&order, None).is_err());
}

#[test]
fn only_a_filled_value_is_a_default() {
    let update = update(&[("/a", Fill(json!({"b": 1}))), ("/l/*/c", Fill(json!(2))), ("/d", Set(json!(3)))]).unwrap();
    let edits = update.edits(&json!({"l": [{}]}), &[], None).unwrap();
    assert_eq!(Vec::from_iter(edits.iter().map(|edit| edit.path.as_str())), ["/a/b", "/d", "/l", "?/a/b"]);
}
