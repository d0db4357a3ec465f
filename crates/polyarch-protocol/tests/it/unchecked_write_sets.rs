//! The write sets that releases up to 0.8.0 logged and could not read.

use polyarch_crdt::document::member_path;
use polyarch_crdt::{Dot, Origin};
use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::edit::Action;
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::write_set::{Change, Effect, WriteSet};
use serde_json::json;

use crate::limits::{KEY, patch, put, read, set_field};
use crate::support::{Node, commit_of, foreign, with_ttl};

const ORIGIN: Origin = Origin::new(11, 9);

/// The longest name that 0.8.0 accepted.
fn long_name() -> String {
    "/".repeat(4_095)
}

/// A node that has received these changes of the document, and then restarted.
fn having(changes: &[(&str, Effect)]) -> Node {
    let mut node = Node::founded(1);
    node.create_keyspace("d", KeyspaceKind::Doc).unwrap();
    let place = node.place(KEY).unwrap();
    let change = |(field, effect): &(&str, Effect)| Change {
        keyspace: place.keyspace(),
        key: place.key_bytes(),
        field: (*field).into(),
        supersedes: Vec::new(),
        effect: effect.clone(),
    };
    let first = WriteSet { changes: changes.iter().map(change).collect(), ..foreign(Dot::new(ORIGIN, 1), &[], "") };
    let later = foreign(Dot::new(ORIGIN, 2), &[], "later");
    node.meet(1, 11);
    node.receive_applied(1, &[later.dot]);
    node.feed(1, &[first, later]);
    node.crash();
    assert_eq!(node.applied().seq(ORIGIN), 2);
    node
}

/// One node without declarations, and one with them.
fn with_long_field() -> [Node; 2] {
    let path = member_path("", &long_name());
    let fields = [(&*path, Effect::Put("1".into())), ("/b", Effect::Put("2".into()))];
    let mut declared = having(&fields);
    declared.command(Command::Require { keyspace: "d".into(), members: vec!["/b".into()] }).unwrap();
    [having(&fields), declared]
}

#[test]
fn a_repeated_delete_is_applied() {
    let mut node = having(&[("!", Effect::Delete), ("/b", Effect::Put("2".into())), ("!", Effect::Delete)]);
    assert_eq!(read(&mut node).0, json!({"b": 2}));
}

#[test]
fn a_long_field_is_kept_by_edits_of_others_but_gets_no_new_value() {
    for mut node in with_long_field() {
        node.commit(patch(&json!({"b": 3}))).unwrap();
        node.commit(with_ttl(put(&json!({long_name(): 1, "b": 4})), KEY, Some(60_000))).unwrap();
        for commit in [put(&json!({long_name(): 2, "b": 4})), patch(&json!({long_name(): 1}))] {
            assert!(matches!(node.commit(commit), Err(Refusal::Document(_))));
        }
        assert_eq!(read(&mut node).0, json!({long_name(): 1, "b": 4}));
    }
}

#[test]
fn a_long_field_can_be_removed() {
    let removals = [
        (put(&json!({"b": 2})), json!({"b": 2})),
        (patch(&json!({long_name(): null})), json!({"b": 2})),
        (set_field(&member_path("", &long_name()), None), json!({"b": 2})),
        (commit_of(KEY, Action::Delete), json!(null)),
    ];
    for (removal, rest) in removals {
        for mut node in with_long_field() {
            node.commit(removal.clone()).unwrap();
            node.crash();
            assert_eq!(read(&mut node).0, rest);
        }
    }
}
