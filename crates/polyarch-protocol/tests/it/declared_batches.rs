//! Batches of new documents in a keyspace with declarations.

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::cluster::catalog::{FieldRule, KeyspaceKind};

use crate::support::{Node, commit_of};

fn node() -> Node {
    let mut node = Node::founded(1);
    node.create_keyspace("d", KeyspaceKind::Doc).unwrap();
    for (fields, rule) in [("/items", "@list:id"), ("/tags", "@set"), ("/n", "@integer")] {
        node.command(Command::AssignRule { keyspace: "d".into(), assignment: FieldRule::new(fields, rule) }).unwrap();
    }
    node
}

fn edit(key: &str, action: Action) -> Edit {
    commit_of(&format!("d/{key}"), action).edits.remove(0)
}

#[test]
fn an_array_counts_as_one_value_in_any_form() {
    let order = r#"{"items":[{"id":1,"n":1},{"id":2,"n":1}],"n":1,"note":"","tags":["a","b"]}"#;
    let batch = |len: usize| Vec::from_iter((0..len).map(|key| edit(&key.to_string(), Action::Put(order.into()))));
    let mut node = node();
    assert_eq!(node.commit(batch(1_025).into()).unwrap_err(), Refusal::TooManyChanges { len: 4_100, max: 4_096 });
    node.commit(batch(1_024).into()).unwrap();
    assert_eq!(node.record("d/1023").fields().len(), 12);
}

#[test]
fn another_edit_of_a_new_document_is_checked_against_the_types() {
    let mut edits = vec![edit("k", Action::Put(r#"{"a":1}"#.into())), edit("k", Action::Patch(r#"{"n":"x"}"#.into()))];
    let error = node().commit(edits.clone().into()).unwrap_err().to_string();
    assert!(error.contains("/n"), "{error}");
    edits.reverse();
    assert_eq!(node().commit(edits.into()).unwrap_err(), Refusal::DuplicateKey);
}
