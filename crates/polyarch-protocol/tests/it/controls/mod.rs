//! History and guards.

mod entries;
mod guards;
mod mistakes;
mod model;
mod property;
mod repetitions;
mod replay;
mod settings;

use std::sync::Arc;

use polyarch_crdt::document::{self, FieldEdit};
use polyarch_crdt::merge::{MergeRules, candidates};
use polyarch_crdt::{CausalContext, FieldPath, Sibling};
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::controls::{HistorySetting, Login};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Refusal, Supersede, Written};
use polyarch_model::cluster::catalog::{Catalog, FieldRule, KeyspaceKind};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::storage::Storage;
use polyarch_protocol::{FieldMerger, Submission, Work};
use serde_json::Value;

use crate::support::{Node, commit_of};

const KEY: &str = "d/k";

/// `max` is a manager.
fn login(name: &str) -> Login {
    let groups = Vec::from_iter((name == "max").then(|| "managers".to_owned()));
    Login::new(name.to_owned(), groups, name == "admin")
}

fn guard(name: &str, definition: Value) -> Command {
    Command::SetGuard { keyspace: "d".into(), name: name.into(), guard: serde_json::from_value(definition).unwrap() }
}

fn history(into: &str, keep_ms: Option<u64>) -> Command {
    Command::SetHistory { keyspace: "d".into(), history: Some(HistorySetting::new(into, keep_ms)) }
}

/// Creates the keyspaces `d`, with declarations such as `/n=@sum`, and `h`.
fn create(node: &mut Node, declarations: &str) {
    for name in ["d", "h"] {
        node.create_keyspace(name, KeyspaceKind::Doc).unwrap();
    }
    for declaration in declarations.split_whitespace() {
        let keyspace = "d".to_owned();
        let command = match declaration.split_once('=') {
            Some((pattern, rule)) => Command::AssignRule { keyspace, assignment: FieldRule::new(pattern, rule) },
            None => Command::Require { keyspace, members: vec![declaration.to_owned()] },
        };
        node.command(command).unwrap();
    }
}

fn merge_by_built_in_rules(node: &mut Node) {
    #[derive(Debug)]
    struct BuiltIn;
    impl FieldMerger for BuiltIn {
        fn merged(&self, catalog: &Catalog, id: KeyspaceId, path: &FieldPath, all: &[Sibling]) -> Option<Value> {
            MergeRules::default().find(&catalog.field_rule(id, path)?.rule)?.merge(path.as_str(), &candidates(all))
        }
    }
    node.replica.set_merger(Arc::new(BuiltIn));
}

fn with_history(declarations: &str) -> Node {
    let mut node = Node::founded(1);
    create(&mut node, declarations);
    node.command(history("h", None)).unwrap();
    node
}

fn put(text: &str) -> Commit {
    commit_of(KEY, Action::Put(text.to_owned().into()))
}

fn patch(text: &str) -> Commit {
    commit_of(KEY, Action::Patch(text.to_owned().into()))
}

fn set(path: &str, text: Option<&str>) -> Commit {
    commit_of(
        KEY,
        Action::SetFields(vec![FieldEdit { path: path.into(), put: text.map(|text| text.to_owned().into()) }]),
    )
}

fn delete() -> Commit {
    commit_of(KEY, Action::Delete)
}

fn over(mut commit: Commit, supersede: &Supersede) -> Commit {
    commit.edits.iter_mut().take(1).for_each(|edit| edit.supersede = supersede.clone());
    commit
}

fn resolution(mut commit: Commit) -> Work {
    let Edit { keyspace, key, action, supersede } = commit.edits.remove(0);
    Work::Review(ReviewRequest { keyspace, key, action: ReviewAction::Resolve { action, supersede } })
}

fn submission(name: &str, work: Work) -> Submission {
    Submission { login: Some(login(name).into()), ..work.into() }
}

fn write(node: &mut Node, name: &str, commit: Commit) -> Result<Written, Refusal> {
    let request = node.submit(submission(name, Work::Commit(commit)));
    node.written(request)
}

/// The document, or null, and its context.
fn read(node: &mut Node) -> (Value, Supersede) {
    let stored = node.record(KEY);
    let record = stored.visible(node.now.wall_ms);
    let declarations = node.replica.catalog().declarations(node.place(KEY).unwrap().keyspace());
    let split = declarations.required.split(&record);
    let shown = document::show(&split.kept, |_, all| document::latest(all));
    let context = CausalContext::of(&record).with_read(declarations, &record, &split, shown.as_ref());
    (shown.map_or(Value::Null, |shown| shown.value), Supersede::Shown(node.seal(KEY, &context)))
}

fn entries(node: &mut Node) -> Vec<Value> {
    let keyspace = node.place("h/k").unwrap().keyspace();
    let records = node.replica.storage_mut().keyspace_records(keyspace).unwrap();
    let shown = records.iter().filter_map(|(_, record)| document::show(record, |_, all| document::latest(all)));
    shown.map(|shown| shown.value).collect()
}
