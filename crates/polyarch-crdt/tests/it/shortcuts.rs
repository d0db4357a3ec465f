//! The fast forms of reads, writes and conditions, each compared with the plain one that works on a whole tree.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::document::{
    self, Basis, Declarations, DocumentError, Draft, FieldEdit, FieldWrite, InPlace, Layout, Operation, ParsedWrite,
    Required, WritingNode, sums,
};
use polyarch_crdt::query::{Condition, Document, DocumentSource, Filter, Operator, Parser, QueryPath, Screen};
use polyarch_crdt::{
    AppliedSet, CausalContext, ClusterKey, ContextSource, Dot, FieldChange, FieldPath, Hlc, Origin, Record, Sibling,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select, subsequence};
use serde_json::{Value, json};

/// The order of their paths differs from that of the names.
const ODD_NAMES: [&str; 9] = ["a-b", "a b", "", "~", "a/", "é", "\"\\", "\n", "a~"];
const FORMS: [(&str, &str); 7] = [
    ("/a", "@sum"),
    ("/b", "@list:id"),
    ("/b/*/a", "@sum"),
    ("/c/a", "@whole"),
    ("/c", "@set"),
    ("/*/b", "@list:id"),
    ("/*/c", "@sum"),
];
const TYPES: [(&str, &str); 7] = [
    ("/b/0/a", "string"),
    ("/a", "integer"),
    ("/b/*/a", "number"),
    ("/b/*/id", "string"),
    ("/c/*", "text"),
    ("/*/a", "boolean"),
    ("/c/a/b", "time"),
];
const REQUIRED: [&str; 6] = ["/a", "/c/a", "/b/*/id", "/a/b", "/*/c", "/c/b/a"];

fn name() -> impl Strategy<Value = &'static str> {
    prop_oneof![5 => select(&["a", "b", "c"][..]), 1 => select(&ODD_NAMES[..])]
}

fn value() -> impl Strategy<Value = Value> {
    let scalars = json!([null, true, 1, 2, 2.0, -0.5, 1e-7, 1e19, u64::MAX, "x", "\u{1}\"é", [], {}, [3, "x", 1.0]]);
    select(scalars.as_array().unwrap().clone()).prop_recursive(3, 24, 4, |inner| {
        let object = vec((name(), inner), 1..4).prop_map(Value::from_iter).boxed();
        let items = subsequence(vec![json!(1), json!("x/"), json!("y")], 1..3).prop_shuffle();
        let list = (items, object.clone()).prop_map(|(ids, mut item)| {
            let with_id = |id| {
                item["id"] = id;
                item.clone()
            };
            ids.into_iter().map(with_id).collect()
        });
        prop_oneof![3 => object, 1 => list]
    })
}

fn object() -> impl Strategy<Value = Value> {
    vec((name(), value()), 0..5).prop_map(Value::from_iter)
}

/// Its names need no escapes, and its values have their normal spelling.
fn plain_object() -> impl Strategy<Value = Value> {
    let object = |inner| vec((select(&["a", "ab", "b", "c", "", "é"][..]), inner), 1..4).prop_map(Value::from_iter);
    object(select(vec![json!(1), json!("x"), json!({}), json!([2])]).prop_recursive(3, 12, 3, object).boxed())
}

fn path() -> impl Strategy<Value = String> {
    let elements = ["~[]", "~[]1", "~[]2.0", "~[id]", "~[id]1", "~[id]\"y\"", "id", "~x"];
    let escaped = name().prop_map(|name| name.replace('~', "~0").replace('/', "~1"));
    let part = prop_oneof![6 => escaped, 1 => select(elements.to_vec()).prop_map(str::to_owned)];
    vec(part, 1..4).prop_map(|parts| format!("/{}", parts.join("/")))
}

fn declarations() -> impl Strategy<Value = Declarations> {
    let declared = (subsequence(&FORMS[..], 0..5), subsequence(&REQUIRED[..], 0..3)).prop_map(|(forms, required)| {
        let mut declarations = Declarations::NONE;
        declarations.required = required.into_iter().map(str::to_owned).collect::<Required>();
        declarations.forms = forms.iter().map(|(path, form)| (path.parse().unwrap(), form.parse().unwrap())).collect();
        declarations
    });
    prop_oneof![1 => Just(Declarations::NONE), 2 => declared]
}

/// A record, and all that was written to it.
#[derive(Debug, Clone, Default)]
struct History {
    declarations: Declarations,
    record: Record,
    applied: AppliedSet,
}

impl History {
    fn node(&self, server_id: u32) -> WritingNode<'_> {
        let origin = Origin::new(server_id, 1);
        let dot = Dot::new(origin, self.applied.seq(origin) + 1);
        WritingNode { declarations: &self.declarations, applied: &self.applied, dot, now_ms: 1 }
    }

    fn apply(&mut self, dot: Dot, writes: &[FieldWrite]) {
        for FieldWrite { path, supersedes, put } in writes {
            let change = FieldChange { path, supersedes, put: put.as_ref() };
            let _ = self.record.apply(dot, Hlc::new(dot.seq, 0), &change, &self.applied);
        }
        self.applied.reach(dot);
    }

    fn context(&self) -> CausalContext {
        let split = self.declarations.required.split(&self.record);
        self.read(&split).context(document::show(&split.kept, merge))
    }

    fn read<'a>(&'a self, split: &'a document::Split<'a>) -> ContextSource<'a> {
        ContextSource { declarations: &self.declarations, record: &self.record, split, expiry_dots: &[] }
    }
}

fn merge(_: &FieldPath, siblings: &[Sibling]) -> Value {
    document::latest(siblings)
}

fn writes(draft: &Draft<'_>, operation: Operation<'_>) -> Result<Vec<FieldWrite>, DocumentError> {
    let edits = draft.edits(operation, &|_| false)?;
    Ok(draft.complete(&edits, draft.field_writes(&edits)))
}

/// Declarations in which `/b` is a list.
fn lists() -> impl Strategy<Value = Declarations> {
    declarations().prop_map(|mut declarations| {
        declarations
            .forms
            .extend(FORMS[1..3].iter().map(|(path, form)| (path.parse().unwrap(), form.parse().unwrap())));
        declarations
    })
}

fn with_list() -> impl Strategy<Value = Value> {
    let item = |id, number, other| json!({"id": id, "a": number, "c": other});
    let items = (subsequence(vec![1, 10, 2], 0..4), 0..3, value()).prop_map(move |(ids, number, other)| {
        ids.into_iter().map(|id| item(id, number, other.clone())).collect::<Value>()
    });
    (object(), prop_oneof![5 => items, 1 => value()]).prop_map(|(mut document, list)| {
        document["b"] = list;
        document
    })
}

fn cart_declarations() -> Declarations {
    let mut declarations = Declarations::NONE;
    let forms = FORMS.iter().chain(&[("/b/*/c", "@set")]);
    declarations.forms = forms.map(|(path, form)| (path.parse().unwrap(), form.parse().unwrap())).collect();
    declarations
}

/// A list whose elements have sums and sets.
fn cart() -> impl Strategy<Value = Value> {
    let among = |values: Value, len| subsequence(values.as_array().unwrap().clone(), 0..len).prop_shuffle();
    let set = among(json!(["a", "a b", "a!", "b", "\n", 2, 10, 1.5, 2.0, "2", {"a": 1}]), 4).boxed();
    let items =
        (among(json!([1, 1.5, 10, "x", "x y", 1.0, "a/"]), 4), set.clone(), select(vec![json!(1), json!("2.5")]));
    (items, set).prop_map(|((ids, inner, number), set)| {
        let items: Value = ids.into_iter().map(|id| json!({"a": number, "c": inner, "id": id})).collect();
        json!({"a": 1, "b": items, "c": set, "bb": {}})
    })
}

fn history() -> impl Strategy<Value = History> {
    history_of(declarations().boxed(), object().boxed())
}

/// Rounds in which up to two sites write concurrently. The declarations change after the first.
fn history_of(declarations: BoxedStrategy<Declarations>, put: BoxedStrategy<Value>) -> impl Strategy<Value = History> {
    let round = vec((put, any::<bool>()), 1..3);
    (declarations.clone(), declarations, vec(round, 1..4), any::<bool>()).prop_map(|(first, later, rounds, changes)| {
        let mut history = History { declarations: first, ..History::default() };
        for round in rounds {
            let before = history.clone();
            let context = before.context();
            for (server_id, (value, is_patch)) in (1..).zip(round) {
                let draft = Draft::new(before.node(server_id), &before.record, Basis::Context(&context));
                let operation = if is_patch { Operation::Patch(&value) } else { Operation::Put(&value) };
                history.apply(before.node(server_id).dot, &writes(&draft, operation).unwrap_or_default());
            }
            if changes {
                history.declarations = later.clone();
            }
        }
        history
    })
}

/// Also with fields that only a faulty peer writes.
fn damaged_history() -> impl Strategy<Value = History> {
    let texts =
        [&b"1"[..], b"{}", br#"{"b":1,"a":2}"#, br#"{"id":1}"#, b"[1, 2]", b"not JSON", b"\"\xff\"", b"1.50", b"0 "];
    let field = (prop_oneof![9 => path(), 1 => Just(String::new())], select(texts.to_vec()));
    (history(), vec(field, 0..4)).prop_map(|(mut history, fields)| {
        for (path, text) in fields {
            let write = FieldWrite { path: path.as_str().into(), supersedes: Vec::new(), put: Some(text.into()) };
            history.apply(history.node(3).dot, &[write]);
        }
        history
    })
}

fn field_edit() -> impl Strategy<Value = FieldEdit> {
    (path(), proptest::option::of(value()), 0..4).prop_map(|(path, value, kind)| match kind {
        0 => FieldEdit { path: sums::totals_field(&path), put: Some(Bytes::from_static(b"1")) },
        _ => FieldEdit { path: path.as_str().into(), put: value.as_ref().map(document::text) },
    })
}

fn condition() -> impl Strategy<Value = Condition> {
    let names = vec(select(&["a", "b", "c", "a", "b", "c", "a-b", "a~1", "*", "0", "id", ""][..]), 1..3);
    let operators = select(&[Operator::Equal, Operator::NotEqual, Operator::AtLeast, Operator::NoneOf][..]);
    (names, operators, select(vec![json!(1), json!(2), json!("x")])).prop_map(|(names, operator, value)| {
        let value = if operator == Operator::NoneOf { json!([value]) } else { value };
        Condition::new(format!("/{}", names.join("/")), operator, &value)
    })
}

fn values_at<'a>(value: &'a Value, names: &[&str]) -> Vec<&'a Value> {
    let Some((name, rest)) = names.split_first() else { return vec![value] };
    let members: Vec<&Value> = match value {
        Value::Array(items) if *name == "*" => items.iter().collect(),
        Value::Object(members) if *name == "*" => members.values().collect(),
        _ => value.pointer(&format!("/{name}")).into_iter().collect(),
    };
    members.into_iter().flat_map(|member| values_at(member, rest)).collect()
}

fn check_excerpt(history: &History, operation: Operation<'_>) -> Result<(), TestCaseError> {
    let History { declarations, record, .. } = history;
    let Some(excerpt) = document::excerpt(declarations, record, operation) else { return Ok(()) };
    let whole = Draft::new(history.node(1), record, Basis::Held);
    let part = Draft::on_excerpt(history.node(1), record, &excerpt);
    let expected = writes(&whole, operation);
    prop_assert_eq!(&writes(&part, operation), &expected, "{:?} on {:?}", operation, excerpt);
    let written = expected.iter().flatten().map(|write| &write.path);
    prop_assert_eq!(whole.remnants_of(written), BTreeSet::new());
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000.max(ProptestConfig::default().cases)))]

    #[test]
    fn a_printed_document_has_the_text_context_and_conflicts_of_the_assembled_one(
        history in prop_oneof![3 => damaged_history(), 1 => history_of(lists().boxed(), with_list().boxed())],
    ) {
        let split = history.declarations.required.split(&history.record);
        let Some(printed) = document::print(&split.kept, merge) else { return Ok(()) };
        let shown = document::show(&split.kept, merge).unwrap();
        prop_assert_eq!((Bytes::from(printed.text.clone()), printed.last), (document::text(&shown.value), shown.last));

        let key = ClusterKey { id: 1, secret: [7; 32] };
        let read = history.read(&split);
        prop_assert_eq!(read.seal(&printed, &key, &[b"k"]), read.context(Some(shown)).seal(&key, &[b"k"]));
        prop_assert!(document::conflicting(&split.kept).all(|field| printed.may_conflict(field)));
    }

    #[test]
    fn a_document_without_conflicts_is_printed_and_no_field_is_merged(declarations in declarations(), put in object()) {
        let mut history = History { declarations, ..History::default() };
        let written = writes(&Draft::new(history.node(1), &history.record, Basis::Held), Operation::Put(&put));
        let Ok(written) = written else { return Ok(()) };
        history.apply(history.node(1).dot, &written);
        let printed = document::print(&history.record, |path, _| panic!("{path:?} was merged")).unwrap();
        prop_assert!(!history.record.fields().iter().any(|field| printed.may_conflict(field)));
    }

    #[test]
    fn an_excerpt_yields_the_writes_of_the_whole_record(
        history in history(),
        patch in object(),
        edits in vec(field_edit(), 1..3),
    ) {
        check_excerpt(&history, Operation::Patch(&patch))?;
        check_excerpt(&history, Operation::Fields(&edits))?;
    }

    #[test]
    fn an_excerpt_of_elements_yields_the_writes_of_the_whole_record(
        history in history_of(lists().boxed(), with_list().boxed()),
        edits in vec((any::<Index>(), 0..3, field_edit()), 1..3),
    ) {
        let paths = history.record.fields_from("/b/~[");
        if paths.is_empty() {
            return Ok(());
        }
        let near_a_field = |(index, kind, edit): (Index, i32, FieldEdit)| {
            let stored = index.get(paths).path();
            let parent = stored.ancestors().next().unwrap();
            let (prefix, other) = edit.path.as_str().split_once('/').unwrap();
            let path = match kind {
                0 => stored.as_str().to_owned(),
                1 => parent.to_owned(),
                _ => format!("{parent}/{other}"),
            };
            FieldEdit { path: format!("{prefix}{path}").as_str().into(), put: edit.put.clone() }
        };
        check_excerpt(&history, Operation::Fields(&edits.into_iter().map(near_a_field).collect::<Vec<_>>()))?;
    }

    #[test]
    fn a_document_in_place_has_the_values_text_and_context_of_the_decoded_one(
        history in prop_oneof![
            history(),
            damaged_history(),
            history_of(lists().boxed(), with_list().boxed()),
            history_of(Just(Declarations::NONE).boxed(), plain_object().boxed()),
            history_of(Just(cart_declarations()).boxed(), cart().boxed()),
        ],
        paths in vec(vec(select(&["a", "b", "c", "a-b", "*", "0", "id", ""][..]), 0..4), 8),
        defaults in subsequence(&["/a", "/b/a", "/b/*/c", "/c/a/b"][..], 0..3),
    ) {
        let History { declarations, record, .. } = &history;
        let bytes = postcard::to_vec(record).unwrap();
        prop_assert!(InPlace::new(&bytes[..bytes.len() - 1], &declarations.required).is_none());
        let Some(stored) = InPlace::new(&bytes, &declarations.required) else { return Ok(()) };
        let split = declarations.required.split(record);
        let decoded = Document { kept: &split.kept, merge: &merge };
        prop_assert!(decoded.exists() && split.remnants.is_empty());
        let defaults: Vec<_> = defaults.into_iter().map(|path| (path.to_owned(), r#"{"a":7}"#.into())).collect();
        for names in paths {
            let text: String = names.iter().flat_map(|name| ["/", name]).collect();
            let path = Parser::new(declarations, &defaults).unwrap().path(&text).unwrap();
            prop_assert_eq!(DocumentSource::InPlace(&stored, &merge).values(&path), path.values(decoded), "{}", text);
        }

        let Some(printed) = stored.print() else { return Ok(()) };
        let shown = document::show(&split.kept, merge).unwrap();
        let positions = split.kept.fields_from("@/").iter().flat_map(|field| field.siblings());
        let last = positions.map(|position| (position.hlc, position.dot)).fold(shown.last, Ord::max);
        prop_assert_eq!((Bytes::from(printed.text.clone()), printed.last), (document::text(&shown.value), last));
        prop_assert_eq!(document::conflicting(&split.kept).count(), 0);
        let key = ClusterKey { id: 1, secret: [7; 32] };
        let expected = history.read(&split).context(Some(shown)).seal(&key, &[b"k"]);
        prop_assert_eq!(stored.seal(&printed, declarations, &key, &[b"k"]), Some(expected));
    }

    #[test]
    fn a_screen_sees_the_value_of_the_decoded_document_and_excludes_no_match(
        history in prop_oneof![history(), damaged_history(), history_of(lists().boxed(), with_list().boxed())],
        conditions in vec(condition(), 24),
    ) {
        let History { declarations, record, .. } = &history;
        let bytes = postcard::to_vec(record).unwrap();
        let decoded = Document { kept: &declarations.required.split(record).kept, merge: &merge };
        for pair in conditions.windows(2) {
            let filter = Parser::new(declarations, &[]).unwrap().filter(pair).unwrap();
            let is_excluded = Screen::of(&filter).excludes(&bytes, &|path, _, key| {
                let values = path.values(decoded);
                assert!(values.iter().all(|value| path.key(value) == key), "{path:?} has {values:?}");
                true
            });
            prop_assert!(!is_excluded || !filter.matches(decoded), "{:?}", pair);
        }
    }

    #[test]
    fn a_record_appends_its_bytes_in_postcard(mut history in history(), len in 0..300_usize) {
        let unseen = vec![Dot::new(Origin::new(9, 1), 1)];
        let write = FieldWrite { path: "/b".into(), supersedes: unseen, put: Some(vec![b'1'; len].into()) };
        history.apply(history.node(3).dot, &[write]);
        let mut bytes = vec![7];
        history.record.append_encoded(&mut bytes);
        prop_assert_eq!(bytes, postcard::to_vec(&(7_u8, &history.record)).unwrap());
    }

    #[test]
    fn a_creation_has_the_writes_of_a_put(put in value()) {
        let history = History::default();
        let draft = Draft::new(history.node(1), &history.record, Basis::Held);
        let text = put.to_string().into();
        for mut parsed in [ParsedWrite::new(&text).unwrap().with_leaves(), ParsedWrite::of_creation(&text).unwrap()] {
            prop_assert_eq!(parsed.value(), &put);
            prop_assert_eq!(draft.creation(&mut parsed), Some(writes(&draft, Operation::Put(&put)).unwrap()));
        }
    }

    #[test]
    fn a_creation_by_a_layout_has_the_writes_and_the_checks_of_a_put(
        (mut declarations, put) in prop_oneof![
            (declarations(), value()),
            (lists(), with_list()),
            (Just(cart_declarations()), cart()),
        ],
        types in subsequence(&TYPES[..], 0..3),
    ) {
        declarations.types = types.iter().map(|(path, name)| (path.parse().unwrap(), name.parse().unwrap())).collect();
        let layout = Arc::new(Layout::of(&declarations).unwrap());
        let history = History { declarations, ..History::default() };
        let node = history.node(1);
        let has_types = |writes: &Vec<FieldWrite>| {
            let mut values = writes.iter().filter(|write| write.path.is_of_the_application());
            let types = &history.declarations.types;
            values.all(|one| types.check_field(one.path.as_str(), one.put.as_ref().unwrap(), || &Value::Null).is_ok())
        };
        let expected = writes(&Draft::new(node, &history.record, Basis::Held), Operation::Put(&put)).ok().filter(has_types);
        let mut parsed = ParsedWrite::of_declared_creation(&format!("{put:#}").into(), &layout).unwrap();
        let created = parsed.declared_creation(&layout, node.dot, node.now_ms);
        // The parser leaves an array to the draft if a type names an index.
        if created.is_some() || !types.contains(&TYPES[0]) {
            prop_assert_eq!(created, expected);
        }
    }

    #[test]
    fn a_query_path_has_the_values_of_the_assembled_document(
        history in history(),
        names in vec(select(&["a", "b", "c", "*", "*", "0", "id", "a~1", ""][..]), 0..4),
    ) {
        let kept = history.declarations.required.split(&history.record).kept;
        let path = QueryPath::parse(&names.iter().flat_map(|name| ["/", name]).collect::<String>()).unwrap();
        let shown = document::show(&kept, merge);
        let expected: Vec<Value> = shown.iter().flat_map(|shown| values_at(&shown.value, &names)).cloned().collect();
        prop_assert_eq!(path.values(Document { kept: &kept, merge: &merge }), expected);
    }
}

#[test]
fn the_excerpt_of_a_patch_does_not_grow_with_the_document() {
    let wide: Value = (0..4_000).map(|number| (format!("field-{number}"), json!(number))).collect();
    let mut history = History::default();
    history.declarations.required = Required::from_iter(["/name".to_owned()]);
    let put = json!({"data": wide, "name": "x"});
    let written = writes(&Draft::new(history.node(1), &history.record, Basis::Held), Operation::Put(&put)).unwrap();
    history.apply(history.node(1).dot, &written);
    let patch = json!({"data": {"field-7": 0, "field-8": null}});
    let excerpt = document::excerpt(&history.declarations, &history.record, Operation::Patch(&patch)).unwrap();
    let paths: Vec<&str> = excerpt.fields().iter().map(|field| field.path().as_str()).collect();
    assert_eq!(paths, ["/data/field-0", "/data/field-7", "/data/field-8", "/name"]);
}

#[test]
fn a_context_has_the_other_shape_of_an_object_that_hides_a_set() {
    let mut history = History::default();
    for (server_id, path) in [(1, "/c/~[]"), (2, "/c/b")] {
        let write = FieldWrite { path: path.into(), supersedes: Vec::new(), put: Some("true".into()) };
        history.apply(history.node(server_id).dot, &[write]);
    }
    for path in ["/c/~[]", "/c/b"].map(FieldPath::from) {
        assert!(history.record.has_another_shape(&path) && history.context().has_another_shape(&path), "{path:?}");
    }
}

fn stored_cart(forms: &[(&str, &str)]) -> History {
    let mut history = History::default();
    history.declarations.required = ["/name", "/b/*/id"].map(str::to_owned).into_iter().collect();
    history.declarations.forms =
        forms.iter().map(|(path, form)| (path.parse().unwrap(), form.parse().unwrap())).collect();
    let put = json!({"name": "x", "b": (0..500).map(|id| json!({"id": id, "a": 1})).collect::<Value>()});
    let written = writes(&Draft::new(history.node(1), &history.record, Basis::Held), Operation::Put(&put)).unwrap();
    history.apply(history.node(1).dot, &written);
    history
}

#[test]
fn the_excerpt_of_an_addition_has_one_element_of_its_list() {
    let history = stored_cart(&FORMS);
    let edits = [FieldEdit { path: sums::totals_field("/b/~[id]7/a"), put: Some("1".into()) }];
    let excerpt = document::excerpt(&history.declarations, &history.record, Operation::Fields(&edits)).unwrap();
    let paths: Vec<&str> = excerpt.fields().iter().map(|field| field.path().as_str()).collect();
    assert_eq!(paths, ["/b/~[id]", "/b/~[id]7/a", "/b/~[id]7/id", "/name", "@/b/~[id]7"]);
}

#[test]
fn a_complete_document_is_read_in_place_unless_it_has_a_deadline() {
    for forms in [&[][..], &FORMS] {
        let mut history = stored_cart(forms);
        let is_printed = |history: &History| {
            let bytes = postcard::to_vec(&history.record).unwrap();
            InPlace::new(&bytes, &history.declarations.required).map(|stored| stored.print().is_some())
        };
        assert_eq!(is_printed(&history), Some(true));
        let path = polyarch_crdt::expiry::FIELD.into();
        history.apply(history.node(1).dot, &[FieldWrite { path, supersedes: Vec::new(), put: Some("1".into()) }]);
        assert_eq!(is_printed(&history), None);
    }
}

#[test]
fn a_screen_excludes_a_document_with_another_value_or_none() {
    let bytes = postcard::to_vec(&stored_cart(&FORMS).record).unwrap();
    for (path, value, is_excluded) in
        [("/name", "x", false), ("/name", "y", true), ("/nam", "x", true), ("/b", "x", false)]
    {
        let filter = Filter::new(&[Condition::new(path, Operator::Equal, &value.into())]).unwrap();
        assert_eq!(Screen::of(&filter).excludes(&bytes, &|_, _, _| true), is_excluded, "{path}");
        assert!(!Screen::of(&filter).excludes(&bytes, &|_, _, _| false));
    }
}

#[test]
fn the_removal_of_an_element_is_named_if_the_other_shape_has_only_an_empty_object() {
    let mut history = History::default();
    for (server_id, path, value) in [(1, "/c/~[]", "true"), (1, "/c/~[]1", "true"), (2, "/c/b", "{}")] {
        let write = FieldWrite { path: path.into(), supersedes: Vec::new(), put: Some(value.into()) };
        history.apply(history.node(server_id).dot, &[write]);
    }
    let context = history.context();
    let draft = Draft::new(history.node(1), &history.record, Basis::Context(&context));
    let removal = [FieldEdit { path: "/c/~[]1".into(), put: None }];
    let edits = draft.edits(Operation::Resolve(&removal), &|_| false).unwrap();
    let writes = draft.complete(&edits, draft.field_writes(&edits));
    assert_eq!(draft.removed_shapes(&edits, &writes), BTreeSet::from(["/c/~[]1".into()]));
}
