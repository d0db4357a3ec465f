//! Documents, sets and counters on replicas that are linked, partitioned and restarted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::document::{self, FieldEdit};
use polyarch_crdt::merge::{MergeRules, Merged};
use polyarch_crdt::{CausalContext, FieldPath, SealedContext, Sibling};
use polyarch_model::api::causes::SupersedeError;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Supersede, Written};
use polyarch_model::cluster::catalog::{FieldRule, FieldRules, KeyspaceKind};
use polyarch_model::limits::Limits;
use polyarch_protocol::Input;
use serde_json::{Value, json};

use crate::support::{Cluster, Node, config, split};

const KINDS: [(&str, KeyspaceKind); 3] =
    [("d", KeyspaceKind::Doc), ("s", KeyspaceKind::Set), ("c", KeyspaceKind::Counter)];

#[test]
fn ten_thousand_edits_of_disjoint_fields_under_partitions_never_conflict() {
    let mut cluster = cluster(3);
    let mut written: BTreeMap<(usize, String), Value> = BTreeMap::new();
    for number in 0..10_000_usize {
        let (document, at) = (number * 7 % 100, number % 3);
        // Each writer has fields of its own, and rewrites them.
        let field = format!("w{at}-{}", number / 3 % 4);
        let value = json!(number);
        let key = format!("d/{document}");
        let patch = json!({ field.as_str(): value }).to_string();
        edit(&mut cluster.nodes[at], &key, Action::Patch(patch.into()), Supersede::Held).expect("it is writable");
        written.insert((document, field), value);
        match number % 1_000 {
            200 => cluster.part(&[number / 1_000 % 3]),
            700 => cluster.end_partition(),
            _ => {}
        }
    }
    heal(&mut cluster);
    for number in 0..100 {
        let key = format!("d/{number}");
        let fields = written.range((number, String::new())..(number + 1, String::new()));
        let expected: Value = fields.map(|((_, field), value)| (field.clone(), value.clone())).collect();
        for node in &mut cluster.nodes {
            let record = node.record(&key);
            assert!(record.fields().iter().all(|field| field.siblings().len() == 1), "{key} has a conflict");
            assert_eq!(shown(node, &key), Some(expected.clone()));
        }
    }
    assert!(cluster.nodes.iter_mut().all(|node| node.status().counters.conflicts == 0));
}

#[test]
fn a_field_keeps_the_values_that_no_writer_saw() {
    let mut cluster = cluster(3);
    let mut writes: Vec<(Written, BTreeSet<polyarch_crdt::Dot>)> = Vec::new();
    for number in 0..600_usize {
        let (key, at) = (format!("d/{}", number % 10), number / 10 % 3);
        let node = &mut cluster.nodes[at];
        node.settle();
        let saw = node.record(&key).siblings(&"/x".into()).iter().map(|sibling| sibling.dot).collect();
        let put = Action::SetFields(vec![FieldEdit { path: "/x".into(), put: Some(number.to_string().into()) }]);
        let context = context(node, &key);
        writes.push((edit(node, &key, put, Supersede::Shown(context)).expect("it is writable"), saw));
        match number % 100 {
            20 => cluster.part(&[number / 100 % 3]),
            70 => cluster.end_partition(),
            _ => {}
        }
    }
    heal(&mut cluster);
    let superseded: BTreeSet<_> = writes.iter().flat_map(|(_, saw)| saw).copied().collect();
    for key in 0..10 {
        let of_key = writes.iter().skip(key).step_by(10).filter_map(|(written, _)| written.dot);
        let expected: BTreeSet<_> = of_key.filter(|dot| !superseded.contains(dot)).collect();
        for node in &mut cluster.nodes {
            let record = node.record(&format!("d/{key}"));
            let live: BTreeSet<_> = record.siblings(&"/x".into()).iter().map(|sibling| sibling.dot).collect();
            assert_eq!(live, expected);
        }
    }
}

#[test]
fn ten_thousand_conflicts_are_merged_alike_on_five_nodes_and_no_node_writes_them_back() {
    let mut cluster = cluster(5);
    cluster.unlink_all();
    for number in 0..2_500 {
        for (at, node) in cluster.nodes.iter_mut().enumerate() {
            let patch = json!({ "best": (number * 31 + at * 17) % 101, "tags": [at, number % 3] }).to_string();
            let key = format!("d/{number}");
            edit(node, &key, Action::Patch(patch.into()), Supersede::Held).expect("it is writable");
        }
    }
    for one in 0..5 {
        (0..one).for_each(|other| _ = cluster.link(one, other));
    }
    cluster.run_ms(5_000);
    cluster.assert_equal();
    let written = cluster.nodes[0].applied().write_sets();
    let rules = MergeRules::default();
    let merged = |node: &mut Node, key: &str| {
        let merge = |path: &FieldPath, siblings: &[Sibling]| {
            let rule = if path.as_str() == "/best" { "max" } else { "union" };
            match Merged::of(path, siblings, rules.rule(rule).map(|rule| &**rule)) {
                Merged::Kept(_) => panic!("a rule is for each field"),
                merged => merged.into_value(),
            }
        };
        document::show(&node.record(key), merge).map(|shown| document::text(&shown.value))
    };
    for number in 0..2_500 {
        let key = format!("d/{number}");
        let shown: Vec<_> = cluster.nodes.iter_mut().map(|node| merged(node, &key)).collect();
        let best = (0..5).map(|at| (number * 31 + at * 17) % 101).max();
        let tags: BTreeSet<usize> = (0..5).chain([number % 3]).collect();
        let expected = json!({ "best": best, "tags": tags }).to_string();
        assert!(shown.iter().all(|shown| shown.as_deref() == Some(expected.as_bytes())), "{key}: {shown:?}");
    }
    // 2,500 documents, two fields, four values in addition to the first.
    let conflicts = cluster.nodes[0].status().counters.conflicts;
    assert!(conflicts >= 10_000, "{conflicts}");
    cluster.run_ms(5_000);
    assert_eq!(cluster.nodes[0].applied().write_sets(), written, "reading writes nothing");
}

/// KeyDB's issue 111: `INCR` on two masters, one restarts in between, and the sum is wrong.
#[test]
fn increments_on_two_masters_count_once_each_over_restarts_and_resets() {
    let mut cluster = cluster(2);
    let add = |cluster: &mut Cluster, at: usize, amount: i64| {
        edit(&mut cluster.nodes[at], "c/n", Action::Increment(amount), Supersede::Held).expect("it is writable");
    };
    let mut sum = 0;
    for round in 0..30 {
        cluster.part(&[0]);
        for amount in 1..=5 {
            add(&mut cluster, 0, amount);
            add(&mut cluster, 1, -2 * amount);
            sum -= amount;
        }
        match round % 3 {
            0 => cluster.crash(round % 2),
            1 => cluster.nodes[round % 2].restart(),
            _ => {}
        }
        heal(&mut cluster);
        for node in &mut cluster.nodes {
            assert_eq!(node.shown("c/n"), [sum.to_string()], "round {round}");
        }
    }
    // A reset removes the increments that it saw, and no others.
    cluster.part(&[0]);
    edit(&mut cluster.nodes[0], "c/n", Action::Delete, Supersede::Held).expect("it is writable");
    add(&mut cluster, 1, 40);
    edit(&mut cluster.nodes[1], "c/n", Action::Delete, Supersede::Held).expect("it is writable");
    add(&mut cluster, 1, 2);
    add(&mut cluster, 0, 5);
    heal(&mut cluster);
    cluster.nodes.iter_mut().for_each(|node| assert_eq!(node.shown("c/n"), ["7"]));
    edit(&mut cluster.nodes[1], "c/n", Action::Put("100".into()), Supersede::Held).expect("it is writable");
    heal(&mut cluster);
    cluster.nodes.iter_mut().for_each(|node| assert_eq!(node.shown("c/n"), ["100"]));
    let text = edit(&mut cluster.nodes[0], "c/n", Action::Put("many".into()), Supersede::Held);
    assert_eq!(text, Err(Refusal::NotANumber("many".to_owned())));
}

#[test]
fn an_element_that_is_added_and_removed_at_the_same_time_stays() {
    let mut cluster = cluster(2);
    let elements = |names: &[&str]| names.iter().map(|name| Bytes::copy_from_slice(name.as_bytes())).collect();
    let on = |cluster: &mut Cluster, at: usize, action| {
        edit(&mut cluster.nodes[at], "s/t", action, Supersede::Held).expect("it is writable");
    };
    on(&mut cluster, 0, Action::Add(elements(&["a", "b", "c"])));
    heal(&mut cluster);
    cluster.part(&[0]);
    on(&mut cluster, 0, Action::Remove(elements(&["a", "b", "not there"])));
    on(&mut cluster, 1, Action::Add(elements(&["a", "d"])));
    heal(&mut cluster);
    cluster.nodes.iter_mut().for_each(|node| assert_eq!(node.shown("s/t"), ["a", "c", "d"]));
    on(&mut cluster, 0, Action::Delete);
    on(&mut cluster, 0, Action::Put("e".into()));
    heal(&mut cluster);
    cluster.nodes.iter_mut().for_each(|node| assert_eq!(node.shown("s/t"), ["e"]));
}

#[test]
fn a_field_of_fifty_costs_what_a_small_write_costs() {
    let mut node = founded();
    let document: Value = (0..50).map(|at| (format!("field-{at:02}"), json!("v".repeat(40)))).collect();
    edit(&mut node, "d/k", Action::Put(document.to_string().into()), Supersede::Held).expect("it is writable");
    node.put("l/k", &"v".repeat(40)).expect("it is writable");
    node.put("l/k", "new").expect("it is writable");
    let small = node.last_own().encode().len();
    println!("a write of an lww value: {small} bytes");
    let mut changed = document.clone();
    changed["field-07"] = json!("new");
    let context = context(&mut node, "d/k");
    for supersede in [Supersede::Shown(context), Supersede::Held] {
        edit(&mut node, "d/k", Action::Put(changed.to_string().into()), supersede).expect("it is writable");
        let last = node.last_own();
        assert_eq!(last.changes.len(), 1, "only the field that changed travels");
        println!("a write of one field of fifty: {} bytes", last.encode().len());
        assert!(last.encode().len() <= small + 20, "{} bytes, an lww write has {small}", last.encode().len());
        changed["field-07"] = json!("newer");
    }
}

#[test]
fn an_action_that_a_keyspace_does_not_support_is_rejected_with_a_message() {
    let mut node = founded();
    for (key, action) in [
        ("l/k", Action::Increment(1)),
        ("m/k", Action::Patch("{}".into())),
        ("d/k", Action::Add(vec!["x".into()])),
        ("s/k", Action::Increment(1)),
        ("c/k", Action::Patch("{}".into())),
    ] {
        let refused = edit(&mut node, key, action, Supersede::Held);
        assert!(matches!(refused, Err(Refusal::WrongKind { .. })), "{key}: {refused:?}");
    }
    let deep = "[".repeat(200) + &"]".repeat(200);
    let field = |path: &str, text: &str| FieldEdit { path: path.into(), put: Some(text.to_owned().into()) };
    for action in [
        Action::Put("{".into()),
        Action::Put(deep.into()),
        Action::SetFields(vec![field("a", "1")]),
        Action::SetFields(vec![field("/a", "1"), field("/a/b", "1")]),
        Action::SetFields(vec![field(&"/a".repeat(200), "1")]),
        Action::SetFields(vec![field(&format!("/{}", "a".repeat(5_000)), "1")]),
    ] {
        let refused = edit(&mut node, "d/k", action, Supersede::Held);
        assert!(matches!(refused, Err(Refusal::Document(_))), "{refused:?}");
    }
    assert_eq!(shown(&mut node, "d/k"), None, "nothing was written");
    let long = edit(&mut node, "s/k", Action::Add(vec![vec![b'x'; 5_000].into()]), Supersede::Held);
    assert!(matches!(long, Err(Refusal::ElementTooLong { .. })), "{long:?}");
}

#[test]
fn a_custom_rule_is_applied_once_every_member_has_it() {
    let mut nodes: Vec<Node> = (1..=2)
        .map(|server_id| {
            let merge_rules = vec![("stock".to_owned(), server_id)];
            Node::with(polyarch_protocol::ReplicaConfig { merge_rules, ..config(server_id, 1) })
        })
        .collect();
    nodes[0].found();
    let mut cluster = Cluster::over(nodes);
    cluster.link(0, 1);
    cluster.run_ms(3_000);
    cluster.nodes[0].create_keyspace("d", KeyspaceKind::Doc).expect("it is new");
    let rule = FieldRule { pattern: "/n".to_owned(), rule: "stock".to_owned(), is_unlawful: false };
    let rules = FieldRules { rules: vec![rule] };
    let asked = cluster.nodes[0].ask(|tag| Input::SetFieldRules(tag, "d".to_owned(), rules));
    cluster.nodes[0].written(asked).expect("they are rules");
    cluster.run_ms(1_000);
    for node in &cluster.nodes {
        assert_eq!(node.replica.catalog().members_without("stock"), [1], "of two versions the newer counts");
        assert_eq!(node.replica.catalog().members_without("max"), [0; 0]);
        assert_eq!(node.count(|event| matches!(event, Event::RuleNotApplied { .. })), 1);
        assert_eq!(node.alarms(), ["rule-not-applied"]);
    }
    // The older one is upgraded.
    cluster.nodes[0].config.merge_rules = vec![("stock".to_owned(), 2)];
    cluster.nodes[0].restart();
    cluster.unlink_all();
    cluster.link(0, 1);
    cluster.run_ms(3_000);
    for node in &cluster.nodes {
        assert_eq!(node.replica.catalog().members_without("stock"), [0; 0]);
        assert_eq!(node.count(|event| matches!(event, Event::RuleApplied { .. })), 1);
        assert!(node.alarms().is_empty());
    }
}

/// A node with the rule `review` for `/note`, and these documents written concurrently to `d/k`.
fn under_review(documents: [Value; 2]) -> Node {
    let mut node = founded();
    let rule = FieldRule { pattern: "/note".to_owned(), rule: "review".to_owned(), is_unlawful: false };
    let asked = node.ask(|tag| Input::SetFieldRules(tag, "d".to_owned(), FieldRules { rules: vec![rule] }));
    node.written(asked).expect("they are rules");
    for document in documents {
        edit(&mut node, "d/k", Action::Put(document.to_string().into()), Supersede::Nothing).expect("it is writable");
    }
    node
}

fn values(node: &mut Node, path: &str) -> Vec<Value> {
    node.record("d/k").siblings(&path.into()).iter().map(document::value_of).collect()
}

#[test]
fn under_review_an_application_replaces_only_the_value_that_it_was_shown() {
    let actions = [
        Action::Put(r#"{"note": "door, please", "n": 3}"#.into()),
        Action::Patch(r#"{"note": "door, please", "n": 3}"#.into()),
        Action::SetFields(vec![FieldEdit { path: "".into(), put: Some(r#"{"note": "door, please", "n": 3}"#.into()) }]),
    ];
    for (action, has_context) in actions.iter().flat_map(|action| [(action, true), (action, false)]) {
        let mut node = under_review([json!({"note": "nuts", "n": 1}), json!({"note": "door", "n": 2})]);
        let supersede = if has_context { Supersede::Shown(context(&mut node, "d/k")) } else { Supersede::Held };
        if !has_context && matches!(action, Action::Put(_)) {
            let rejected = edit(&mut node, "d/k", action.clone(), Supersede::Held);
            let open = SupersedeError::OpenConflict { key: "k".into(), path: "/n".to_owned() };
            assert_eq!(rejected, Err(open.into()), "a plain put discards no value");
            edit(&mut node, "d/k", Action::Patch(r#"{"n": 2}"#.into()), Supersede::Held).expect("it is writable");
        }
        edit(&mut node, "d/k", action.clone(), supersede).expect("it is writable");
        assert_eq!(values(&mut node, "/note"), ["nuts", "door, please"], "{action:?}");
        assert_eq!(values(&mut node, "/n"), [3], "a write resolves a field without that rule");
    }
}

#[test]
fn under_review_a_hidden_shape_is_kept() {
    let mut node = under_review([json!({"note": "nuts"}), json!({"note": {"text": "door"}})]);
    edit(&mut node, "d/k", Action::Put(r#"{"note": {"text": "gate"}}"#.into()), Supersede::Held)
        .expect("it is writable");
    assert_eq!(values(&mut node, "/note"), ["nuts"]);
    assert_eq!(values(&mut node, "/note/text"), ["gate"]);
}

#[test]
fn under_review_a_conflicting_field_is_removed_only_with_its_document() {
    let mut node = under_review([json!({"note": "nuts"}), json!({"note": "door"})]);
    for action in [
        Action::Patch(r#"{"note": null}"#.into()),
        Action::Put(r#"{"n": 1}"#.into()),
        Action::Put(r#"{"note": {"text": "door"}}"#.into()),
    ] {
        let result = edit(&mut node, "d/k", action, Supersede::Held);
        assert!(matches!(&result, Err(Refusal::Document(text)) if text.to_string().contains("`review`")), "{result:?}");
        assert_eq!(values(&mut node, "/note"), ["nuts", "door"]);
    }
    edit(&mut node, "d/k", Action::Delete, Supersede::Held).expect("it is writable");
    assert_eq!(shown(&mut node, "d/k"), None);
}

#[test]
fn under_review_equal_values_are_replaced_and_removed_as_usual() {
    for (patch, expected) in [(r#"{"note": "gate"}"#, vec![json!("gate")]), (r#"{"note": null}"#, Vec::new())] {
        let mut node = under_review([json!({"note": "door"}), json!({"note": "door"})]);
        edit(&mut node, "d/k", Action::Patch(patch.into()), Supersede::Held).expect("it is writable");
        assert_eq!(values(&mut node, "/note"), expected);
    }
}

fn founded() -> Node {
    let mut node = Node::founded(1);
    KINDS.iter().for_each(|(name, kind)| _ = node.create_keyspace(name, *kind).expect("it is new"));
    node
}

/// Nodes that are linked, and know a keyspace of each kind.
fn cluster(nodes: u32) -> Cluster {
    let mut cluster = Cluster::of(nodes);
    KINDS.iter().for_each(|(name, kind)| _ = cluster.nodes[0].create_keyspace(name, *kind).expect("it is new"));
    heal(&mut cluster);
    cluster
}

fn heal(cluster: &mut Cluster) {
    cluster.end_partition();
    cluster.live_ms(6_000);
    cluster.assert_equal();
}

fn edit(node: &mut Node, key: &str, action: Action, supersede: Supersede) -> Result<Written, Refusal> {
    let (keyspace, key) = split(key);
    let edit = Edit { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key.as_bytes()), action, supersede };
    let request = node.ask(|tag| Input::Edit(tag, vec![edit], None));
    node.written(request)
}

fn shown(node: &mut Node, key: &str) -> Option<Value> {
    let record = node.record(key);
    document::show(&record, |_: &FieldPath, siblings| document::latest(siblings)).map(|shown| shown.value)
}

fn context(node: &mut Node, key: &str) -> SealedContext {
    let context = CausalContext::of(&node.record(key));
    let shown = shown(node, key).unwrap_or(Value::Null);
    let context = context.with_document(&shown).expect("it is no deeper than it may be");
    node.seal(key, &context)
}

#[test]
fn a_document_does_not_grow_beyond_what_one_write_can_delete_and_put_again() {
    let mut config = config(1, 1);
    config.limits = Limits { changes_max: 8, value_bytes_max: 300, write_set_bytes_max: 2_000, ..Limits::default() };
    let mut node = Node::with(config);
    node.found();
    node.create_keyspace("d", KeyspaceKind::Doc).expect("it is new");
    let mut patch =
        |patch: Value, supersede: Supersede| edit(&mut node, "d/k", Action::Patch(patch.to_string().into()), supersede);
    let names = |from: usize| -> Value { (from..from + 4).map(|at| (format!("f{at}"), json!(0))).collect() };
    patch(names(0), Supersede::Held).expect("four fields");
    patch(names(4), Supersede::Held).expect("eight fields");
    patch(json!({"f0": "x".repeat(200)}), Supersede::Held).expect("it is short enough");
    for (change, supersede) in [
        (json!({"more": 0}), Supersede::Held),
        (json!({"f1": "x".repeat(200)}), Supersede::Held),
        // What is not replaced stays.
        (json!({"more": 0, "f0": null}), Supersede::Nothing),
    ] {
        let refused = patch(change.clone(), supersede);
        assert!(matches!(refused, Err(Refusal::Document(_))), "{change}: {refused:?}");
    }
    patch(json!({"more": 0, "f0": null}), Supersede::Held).expect("one goes for it");
    edit(&mut node, "d/k", Action::Delete, Supersede::Held).expect("it can be deleted");
    let put = |path: &str| Edit {
        keyspace: "d".to_owned(),
        key: "k".into(),
        action: Action::SetFields(vec![FieldEdit { path: path.into(), put: Some("0".into()) }]),
        supersede: Supersede::Held,
    };
    let edits = (0..7).map(|at| put(&format!("/f{at}/{}", "x".repeat(60)))).collect();
    let request = node.ask(|tag| Input::Edit(tag, edits, None));
    let refused = node.written(request);
    assert!(matches!(refused, Err(Refusal::Document(_))), "all edits of a batch count: {refused:?}");
}
