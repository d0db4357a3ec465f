//! Two clients edit one document in every possible way, and the result matches both intentions.

use polyarch_crdt::document::{
    DocumentError, FieldEdit, checked, conflicting, difference, field_writes, latest, leaves, normalized, parse,
    patching, replacing_held, replacing_shown, show,
};
use polyarch_crdt::{AppliedSet, CausalContext, Dot, FieldChange, FieldPath, Hlc, Record};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::support::{cases, dot};

/// What a writer does to a field that was 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Intent {
    Set,
    Delete,
    Keep,
    Reshape,
}

const INTENTS: [Intent; 4] = [Intent::Set, Intent::Delete, Intent::Keep, Intent::Reshape];
const FIELDS: [&str; 3] = ["a", "b", "c"];

/// The expected value of a field after the first writer and the second, later one, and its number of siblings.
fn intended(first: Intent, second: Intent) -> (Option<Value>, usize) {
    match (first, second) {
        (Intent::Keep, Intent::Keep) => (Some(json!(0)), 1),
        (Intent::Delete, Intent::Keep | Intent::Delete) | (Intent::Keep, Intent::Delete) => (None, 0),
        // A change survives a delete that did not see it.
        (Intent::Set, Intent::Keep | Intent::Delete) => (Some(json!(1)), 1),
        (Intent::Reshape, Intent::Keep | Intent::Delete) => (Some(json!({"x": 1})), 1),
        (Intent::Keep | Intent::Delete, Intent::Set) => (Some(json!(2)), 1),
        (Intent::Keep | Intent::Delete, Intent::Reshape) => (Some(json!({"x": 2})), 1),
        // Both stay, and the later one is returned, whatever their shapes.
        (Intent::Set | Intent::Reshape, Intent::Set) => (Some(json!(2)), 2),
        (Intent::Set | Intent::Reshape, Intent::Reshape) => (Some(json!({"x": 2})), 2),
    }
}

#[test]
fn two_writers_of_three_fields_get_what_both_meant() {
    let base = written(&Record::default(), 1, &difference(&Value::Null, &json!({"a": 0, "b": 0, "c": 0})).unwrap());
    let shown = shown(&base).unwrap();
    for number in 0..4_usize.pow(6) {
        let intent = |at: u32| INTENTS[number / 4_usize.pow(at) % 4];
        let (first, second) = ([0, 1, 2].map(intent), [3, 4, 5].map(intent));
        let (one, two) = (edited(&shown, first, 1), edited(&shown, second, 2));
        let context = context_of(&base);
        let writes = [(2, replacing_shown(&context, &one).unwrap()), (3, replacing_shown(&context, &two).unwrap())];
        for (edits, after) in writes.iter().map(|(_, edits)| edits).zip([&one, &two]) {
            assert_eq!(*edits, difference(&shown, after).unwrap(), "only what was changed travels");
        }
        let merged = concurrent(&base, &context, &writes);

        let mut expected = serde_json::Map::new();
        let mut siblings = 0;
        for (at, field) in FIELDS.iter().enumerate() {
            let (value, count) = intended(first[at], second[at]);
            siblings += count;
            expected.extend(value.map(|value| ((*field).to_owned(), value)));
        }
        // Removing the last field leaves an empty document, which yields to any field.
        siblings += [&one, &two].iter().filter(|document| **document == &json!({})).count();
        let actual = merged.fields().iter().map(|field| field.siblings().len()).sum::<usize>();
        assert_eq!(actual, siblings, "{first:?} {second:?}");
        let expected = (siblings > 0).then_some(Value::Object(expected));
        assert_eq!(self::shown(&merged), expected, "{first:?} {second:?}");
    }
}

#[test]
fn a_whole_document_without_a_context_resolves_all_conflicts() {
    let base = written(&Record::default(), 1, &difference(&Value::Null, &json!({"a": 0, "b": 0})).unwrap());
    let edit = |value| vec![FieldEdit { path: "/a".into(), put: Some(json!(value).to_string().into()) }];
    let contested = concurrent(&base, &context_of(&base), &[(2, edit(1)), (3, edit(2))]);
    assert_eq!(contested.siblings(&"/a".into()).len(), 2);
    let settled = replacing_held(&contested, &json!({"a": 2, "b": 0})).unwrap();
    assert_eq!(settled, edit(2), "b is as it was");
    assert_eq!(patching(&contested, &json!({"a": 2})).unwrap(), edit(2), "who names a field settles it");
    let equal = FieldEdit { path: "/b".into(), put: Some("0".into()) };
    assert_eq!(patching(&contested, &json!({"b": 0})).unwrap(), [equal], "and no other");
    let context = context_of(&contested);
    assert_eq!(replacing_shown(&context, &json!({"a": 2, "b": 0})).unwrap(), [], "nothing was changed");
}

#[test]
fn an_object_that_replaces_a_leaf_does_not_revive_fields_that_the_leaf_hid() {
    let base = written(&Record::default(), 1, &difference(&Value::Null, &json!({"a": 0})).unwrap());
    let context = context_of(&base);
    let below = replacing_shown(&context, &json!({"a": {"b": 1}})).unwrap();
    let clash = concurrent(&base, &context, &[(2, below), (3, replacing_shown(&context, &json!({"a": 5})).unwrap())]);
    assert_eq!(shown(&clash), Some(json!({"a": 5})));
    let after = json!({"a": {"c": 2}});
    let update = checked(&difference(&json!({"a": 5}), &after).unwrap()).unwrap();
    for edits in [update, patching(&clash, &after).unwrap(), replacing_shown(&context_of(&clash), &after).unwrap()] {
        assert_eq!(shown(&written(&clash, 4, &edits)), Some(after.clone()));
    }
}

#[test]
fn putting_the_returned_document_again_keeps_it() {
    for (one, two, put) in [
        (json!({}), json!({"b": 1}), json!({})),
        (json!({"a": {}}), json!({"a": {"b": 1}}), json!({"a": {}})),
        (json!({"a": {"b": 1}}), json!({"a": 5, "z": 1}), json!({"a": 5, "z": 1})),
    ] {
        let (nothing, context) = (Record::default(), CausalContext::empty());
        let new = |document: &Value| replacing_held(&nothing, document).unwrap();
        let both = concurrent(&nothing, &context, &[(1, new(&one)), (2, new(&two))]);
        assert_eq!(shown(&written(&both, 3, &replacing_held(&both, &put).unwrap())), Some(put));
    }
}

#[test]
fn a_patch_with_an_empty_object_removes_nothing() {
    let base = written(&Record::default(), 1, &difference(&Value::Null, &json!({"a": {"x": 0}})).unwrap());
    let context = context_of(&base);
    let emptied = || replacing_shown(&context, &json!({"a": {}})).unwrap();
    let added = replacing_shown(&context, &json!({"a": {"x": 0, "b": 1}})).unwrap();
    let record = concurrent(&base, &context, &[(2, emptied()), (3, emptied()), (4, added)]);
    assert_eq!(shown(&record), Some(json!({"a": {"b": 1}})));
    assert_eq!(patching(&record, &json!({"a": {}})).unwrap(), []);
}

#[test]
fn a_document_beyond_a_limit_is_rejected_before_it_is_built() {
    let members: serde_json::Map<_, _> = (0..60_000).map(|at| (at.to_string(), json!(1))).collect();
    assert_eq!(leaves(&json!({ "x".repeat(4_000): members })), Err(DocumentError::TooManyFields));
    let long = "/".repeat(8 << 20);
    let edit = |path: &str, put: &str| FieldEdit { path: path.into(), put: Some(put.to_owned().into()) };
    assert_eq!(checked(&[edit(&long, "1")]), Err(DocumentError::PathTooLong { len: 8 << 20 }));
    let list = "[".repeat(60) + &"]".repeat(60);
    assert!(matches!(checked(&[edit(&"/a".repeat(100), &list)]), Err(DocumentError::TooDeep { .. })));
    let text = "[110.18267275002911,0.1,1e-7]";
    assert_eq!(document_text(text), text, "numbers come back as they were written");
}

fn document_text(text: &str) -> String {
    String::from_utf8(polyarch_crdt::document::text(&parse(text.as_bytes()).unwrap()).to_vec()).unwrap()
}

/// The cases of RFC 7396, appendix A.
#[test]
fn a_merge_patch_follows_rfc_7396() {
    for (before, patch, after) in [
        (json!({"a": "b"}), json!({"a": "c"}), json!({"a": "c"})),
        (json!({"a": "b"}), json!({"b": "c"}), json!({"a": "b", "b": "c"})),
        (json!({"a": "b"}), json!({"a": null}), json!({})),
        (json!({"a": "b", "b": "c"}), json!({"a": null}), json!({"b": "c"})),
        (json!({"a": ["b"]}), json!({"a": "c"}), json!({"a": "c"})),
        (json!({"a": "c"}), json!({"a": ["b"]}), json!({"a": ["b"]})),
        (json!({"a": {"b": "c"}}), json!({"a": {"b": "d", "c": null}}), json!({"a": {"b": "d"}})),
        (json!({"a": [{"b": "c"}]}), json!({"a": [1]}), json!({"a": [1]})),
        (json!(["a", "b"]), json!(["c", "d"]), json!(["c", "d"])),
        (json!({"a": "b"}), json!(["c"]), json!(["c"])),
        (json!({"a": "foo"}), json!(null), json!(null)),
        (json!({"a": "foo"}), json!("bar"), json!("bar")),
        (json!({"e": null}), json!({"a": 1}), json!({"e": null, "a": 1})),
        (json!([1, 2]), json!({"a": "b", "c": null}), json!({"a": "b"})),
        (json!({}), json!({"a": {"bb": {"ccc": null}}}), json!({"a": {"bb": {}}})),
    ] {
        let record = written(&Record::default(), 1, &difference(&json!(0), &before).unwrap());
        let patched = written(&record, 2, &patching(&record, &patch).unwrap());
        assert_eq!(shown(&patched), Some(after), "{before} {patch}");
    }
}

/// Removing the other shape must not also remove the value that should stay.
#[test]
fn a_document_that_is_put_stays_where_another_shape_was_hidden() {
    let document = json!({"a": {"b": 1}, "c": 2});
    let base = written(&Record::default(), 1, &difference(&json!(0), &document).unwrap());
    for path in ["", "/a"] {
        let blind = vec![FieldEdit { path: path.into(), put: Some("[]".into()) }];
        let both = concurrent(&base, &CausalContext::empty(), &[(2, blind)]);
        let put = written(&both, 3, &replacing_held(&both, &document).unwrap());
        assert_eq!(shown(&put), Some(document.clone()), "{path:?}");
    }
}

#[test]
fn removing_a_member_also_removes_its_hidden_shapes() {
    let document = json!({"a": {"b": 1}, "c": 2});
    let base = written(&Record::default(), 1, &difference(&json!(0), &json!({"a": []})).unwrap());
    let later = difference(&json!(0), &document).unwrap();
    let both = concurrent(&base, &CausalContext::empty(), &[(2, later)]);
    assert_eq!(shown(&both), Some(document));
    let without = json!({"c": 2});
    for edits in [
        patching(&both, &json!({"a": null})).unwrap(),
        replacing_held(&both, &without).unwrap(),
        replacing_shown(&context_of(&both), &without).unwrap(),
    ] {
        assert_eq!(shown(&written(&both, 3, &edits)), Some(without.clone()), "{edits:?}");
    }
}

#[test]
fn removing_the_last_member_does_not_conflict_with_a_new_member() {
    for (before, one, two, conflicts) in [
        (json!({"t": {"a": 1}}), json!({"t": {}}), json!({"t": {"a": 1, "b": 1}}), vec![]),
        (json!({"a": 1}), json!({}), json!({"a": 1, "b": {}}), vec![]),
        (json!({"t": {"a": 1}}), json!({"t": {}}), json!({"t": {"a": {"b": 1}}}), vec![]),
        (json!({"t": {"a": 1}}), json!({"t": {}}), json!({"t": 5}), vec!["/t"]),
        (json!({"t": {"a": 1}}), json!({"t": 5}), json!({"t": {"a": {}}}), vec!["/t", "/t/a"]),
        (json!({"t": {"a": 1}}), json!({"t": []}), json!({"t": {"a": 1, "b": 1}}), vec!["/t", "/t/b"]),
    ] {
        let base = written(&Record::default(), 1, &difference(&Value::Null, &before).unwrap());
        let context = context_of(&base);
        let writes = [(2, replacing_shown(&context, &one).unwrap()), (3, replacing_shown(&context, &two).unwrap())];
        let record = concurrent(&base, &context, &writes);
        let found: Vec<&str> = conflicting(&record).map(|field| field.path().as_str()).collect();
        assert_eq!(found, conflicts, "{one} and {two}");
    }
}

#[test]
fn a_number_is_changed_exactly_if_its_decimal_value_is() {
    for (before, after, is_changed) in [
        ("20.0", "20", false),
        ("20", "2e1", false),
        ("-0.0", "0", false),
        ("[1.0,{\"a\":2.0}]", "[1,{\"a\":2}]", false),
        ("1.2345678901234567e19", "12345678901234567000", false),
        ("1e20", "100000000000000000000", false),
        ("20.5", "20", true),
        ("20", "\"20\"", true),
        ("9007199254740993", "9007199254740992", true),
        ("9007199254740993", "9007199254740992.0", true),
    ] {
        let [before, after] = [before, after].map(|text| parse(text.as_bytes()).unwrap());
        let record = written(&Record::default(), 1, &replacing_held(&Record::default(), &before).unwrap());
        let edits = replacing_shown(&context_of(&record), &after).unwrap();
        assert_eq!(!edits.is_empty(), is_changed, "{before} and {after}");
    }
}

#[test]
fn a_context_of_an_older_release_still_recognizes_its_floats() {
    let document = json!({"price": 20.0});
    let context = CausalContext::empty().with_document(&document).unwrap();
    assert_eq!(replacing_shown(&context, &document).unwrap(), []);
}

#[test]
fn members_with_odd_names_keep_them() {
    let odd = json!({"": 1, "a/b": {"~1": [], "/": {}}, "é": null, "a": {"b": 2}});
    let record = written(&Record::default(), 1, &difference(&json!(0), &odd).unwrap());
    assert_eq!(shown(&record), Some(odd.clone()));
    leaves(&odd).unwrap().keys().for_each(|path| path.check_pointer().unwrap());
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn any_document_becomes_any_other(before in document(), after in document()) {
        let record = written(&Record::default(), 1, &difference(&json!({"?": 0}), &before).unwrap());
        prop_assert_eq!(shown(&record), Some(before.clone()));
        let edits = [
            difference(&before, &after).unwrap(),
            replacing_held(&record, &after).unwrap(),
            replacing_shown(&context_of(&record), &after).unwrap(),
        ];
        for edits in edits {
            prop_assert_eq!(shown(&written(&record, 2, &edits)), Some(after.clone()));
        }
    }

    #[test]
    fn a_document_that_javascript_writes_back_changes_only_the_edited_fields(
        fields in prop::collection::btree_map("[a-e]", (numbers(), any::<bool>()), 1..5),
    ) {
        let before: Value = fields.iter().map(|(name, (value, _))| (name.clone(), value.clone())).collect();
        let record = written(&Record::default(), 1, &difference(&Value::Null, &before).unwrap());
        let mut edited = before.clone();
        let mut expected = Vec::new();
        for (name, _) in fields.iter().filter(|(_, (_, is_edited))| *is_edited) {
            edited[name] = json!("edited");
            expected.push(FieldEdit { path: format!("/{name}").as_str().into(), put: Some(r#""edited""#.into()) });
        }
        let after = parse(stringify(&edited).as_bytes()).unwrap();
        prop_assert_eq!(&replacing_shown(&context_of(&record), &after).unwrap(), &expected);
        prop_assert_eq!(&replacing_held(&record, &after).unwrap(), &expected);
    }

    #[test]
    fn a_record_with_hostile_fields_can_be_read(paths in prop::collection::vec("[/~01a]{0,12}", 1..6), deep in 0..4_096_usize) {
        let mut paths: Vec<FieldPath> = paths.iter().map(|path| path.as_str().into()).collect();
        paths.push("/a".repeat(deep / 2).as_str().into());
        let edits: Vec<_> = paths.into_iter().map(|path| FieldEdit { path, put: Some("[".into()) }).collect();
        let _ = shown(&written(&Record::default(), 1, &edits));
    }
}

fn document() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(json!(null)),
        any::<bool>().prop_map(Value::from),
        (0..3).prop_map(Value::from),
        Just(json!([1, {"a": 2}])),
        Just(json!({})),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop::collection::btree_map("[ab/~]{1,2}", inner, 0..3).prop_map(|members| members.into_iter().collect())
    })
}

/// Numbers that a double represents, also within arrays and objects.
fn numbers() -> impl Strategy<Value = Value> {
    let number = prop_oneof![
        (-(1_i64 << 53)..=1 << 53).prop_map(Value::from),
        (-400..400_i32).prop_map(|quarters| json!(f64::from(quarters) / 4.0)),
        any::<i64>().prop_map(|integer| json!(integer as f64)),
        any::<u64>().prop_map(|integer| json!(integer as f64)),
        (-30..30_i32).prop_map(|exponent| json!(10_f64.powi(exponent))),
        any::<u64>().prop_map(|bits| json!(f64::from_bits(bits))),
        Just(json!(-0.0)),
    ];
    number.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map("[ab]", inner, 1..3).prop_map(|members| members.into_iter().collect::<Value>()),
        ]
    })
}

/// What JavaScript's `JSON.stringify` prints for a value that its `JSON.parse` has read.
fn stringify(value: &Value) -> String {
    match value {
        Value::Number(number) => match number.as_f64().expect("every number has a nearest double") {
            0.0 => "0".to_owned(),
            // Between two equally close decimals, JavaScript and serde choose the even one, and Rust does not.
            float if float.fract() != 0.0 => number.to_string(),
            float if float.abs() < 1e21 => float.to_string(),
            float => format!("{float:e}").replace('e', "e+"),
        },
        Value::Array(items) => format!("[{}]", items.iter().map(stringify).collect::<Vec<_>>().join(",")),
        Value::Object(members) => {
            // Its order of members is not sorted either.
            let members = members.iter().rev().map(|(name, member)| format!("{name:?}:{}", stringify(member)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(","))
        }
        other => other.to_string(),
    }
}

fn shown(record: &Record) -> Option<Value> {
    show(record, |_, siblings| latest(siblings)).map(|shown| shown.value)
}

fn context_of(record: &Record) -> CausalContext {
    let shown = show(record, |_, siblings| latest(siblings)).expect("it has fields");
    CausalContext::of(record).with_document(&normalized(shown.value)).unwrap()
}

fn edited(shown: &Value, intents: [Intent; 3], value: u32) -> Value {
    let mut document = shown.as_object().cloned().expect("an object");
    for (field, intent) in FIELDS.iter().zip(intents) {
        match intent {
            Intent::Set => _ = document.insert((*field).to_owned(), json!(value)),
            Intent::Delete => _ = document.remove(*field),
            Intent::Keep => {}
            Intent::Reshape => _ = document.insert((*field).to_owned(), json!({"x": value})),
        }
    }
    Value::Object(document)
}

/// The record after one write of `server`, which saw all of it.
fn written(record: &Record, server: u32, edits: &[FieldEdit]) -> Record {
    concurrent(record, &CausalContext::of(record), &[(server, edits.to_vec())])
}

/// The record after writes that saw `context` and not one another, in either order.
fn concurrent(record: &Record, context: &CausalContext, writes: &[(u32, Vec<FieldEdit>)]) -> Record {
    let after = |writes: &mut dyn Iterator<Item = &(u32, Vec<FieldEdit>)>| {
        let (mut record, mut applied) = (record.clone(), context.iter().collect::<AppliedSet>());
        for (server, edits) in writes {
            let dot: Dot = dot(*server, 1);
            for write in field_writes(edits.clone(), context.fields()) {
                let change = FieldChange { path: &write.path, supersedes: &write.supersedes, put: write.put.as_ref() };
                let _ = record.apply(dot, Hlc::new(u64::from(*server), 0), &change, &applied);
            }
            applied.add(dot);
        }
        record.drop_void_absorb(&applied);
        record
    };
    let (one, other) = (after(&mut writes.iter()), after(&mut writes.iter().rev()));
    assert_eq!(one, other, "the order in which writes come makes no difference");
    assert!(
        one.fields().iter().all(|field| field.siblings().iter().all(|s| parse(&s.value).is_ok() || s.value == "["))
    );
    one
}
