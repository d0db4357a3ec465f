//! Writes at the limits of the readers: whatever a node accepts, every release can read.

use std::collections::BTreeSet;

use polyarch_crdt::CausalContext;
use polyarch_crdt::document::{self, Directive, FieldEdit, ReadId, member_path};
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::controls::HistorySetting;
use polyarch_model::api::edit::Action;
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::cluster::catalog::{FieldRule, KeyspaceKind};
use polyarch_model::limits::wire;
use polyarch_model::model::write_set::WriteSet;
use polyarch_protocol::Work;
use polyarch_redis::Invocation;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use crate::support::{Cluster, Node, commit_of, pin, with_ttl};

pub(crate) const KEY: &str = "d/k";

/// The rules of the readers up to 0.8.0, without their code.
fn assert_readable_by_every_release(node: &Node) {
    for WriteSet { dot, changes, .. } in node.replica.storage().write_sets() {
        let places: BTreeSet<_> = changes.iter().map(|change| (change.keyspace, &change.key, &change.field)).collect();
        assert_eq!(places.len(), changes.len(), "{dot} changes a field twice");
        assert!(changes.iter().all(|change| change.key.len() <= 65_536), "{dot} has a long key");
        assert!(changes.iter().all(|change| change.field.as_str().len() <= 4_096), "{dot} has a long field");
    }
}

/// The document, or null, and its context.
pub(crate) fn read(node: &mut Node) -> (Value, Supersede) {
    let record = node.record(KEY);
    let declarations = node.replica.catalog().declarations(node.place(KEY).unwrap().keyspace());
    let split = declarations.required.split(&record);
    let shown = document::show(&split.kept, |_, all| document::latest(all));
    let context = CausalContext::of(&record).with_read(declarations, &record, &split, shown.as_ref());
    (shown.map_or(Value::Null, |shown| shown.value), Supersede::Shown(node.seal(KEY, &context)))
}

pub(crate) fn put(document: &Value) -> Commit {
    commit_of(KEY, Action::Put(document.to_string().into()))
}

pub(crate) fn patch(patch: &Value) -> Commit {
    commit_of(KEY, Action::Patch(patch.to_string().into()))
}

pub(crate) fn set_field(path: &str, value: Option<&Value>) -> Commit {
    commit_of(KEY, Action::SetFields(vec![FieldEdit { path: path.into(), put: value.map(document::text) }]))
}

fn with_documents() -> Node {
    let mut node = Node::founded(1);
    node.create_keyspace("d", KeyspaceKind::Doc).unwrap();
    node
}

#[test]
fn a_name_is_measured_in_its_escaped_form() {
    let mut node = with_documents();
    let name = "/".repeat(2_048);
    let document = json!({&name: 1});
    for commit in [put(&document), patch(&document), set_field("", Some(&document))] {
        let refusal = node.commit(commit).unwrap_err();
        assert!(
            matches!(&refusal, Refusal::Document(text) if text.to_string().contains("4097 bytes, the limit is 4096")),
            "{refusal}"
        );
    }
    let longest = json!({format!("a{}", &name[1..]): 1});
    node.commit(put(&longest)).unwrap();
    assert!(matches!(node.commit(put(&document)), Err(Refusal::Document(_))));
    assert_eq!(read(&mut node).0, longest);
}

#[test]
fn long_remnants_share_the_marker_of_their_parent() {
    let mut node = with_documents();
    node.commit(put(&json!({"a".repeat(4_095): [{}], "b": [{}], "c".repeat(4_095): [{}]}))).unwrap();
    node.command(Command::Require { keyspace: "d".into(), members: vec!["/*/*/id".into()] }).unwrap();
    node.commit(commit_of(KEY, Action::Delete)).unwrap();
    assert!(node.record(KEY).is_empty());
    assert_readable_by_every_release(&node);
}

#[test]
fn a_long_redis_key_is_rejected_even_if_only_its_deadline_would_remain() {
    let mut node = Node::founded(1);
    let key = "k".repeat(wire::KEY_BYTES_MAX);
    let lines = [vec!["SET", &key, "1", "EX", "100"], vec!["DEL", &key]];
    let invocation = |line: Vec<&str>| Invocation::new(line.into_iter().map(str::to_owned)).unwrap();
    let commands = Commands::of(Mode::Transaction, lines.map(|line| (DatabaseId::default(), invocation(line))).into());
    let request = node.submit(Work::Commands(commands).into());
    assert_eq!(node.answer(request), Some(Err(Refusal::KeyTooLong { len: 65_536, max: 16_384 })));
}

#[test]
fn the_receipts_of_a_read_that_two_nodes_saved_are_swept() {
    let mut cluster = Cluster::connected(2);
    cluster.nodes[0].create_keyspace("d", KeyspaceKind::Doc).unwrap();
    cluster.settle();
    let edits = vec![FieldEdit { path: "/a".into(), put: Some("1".into()) }, Directive::Read(ReadId::new(1, 7)).into()];
    cluster.isolate(&[0]);
    for at in 0..2 {
        cluster.run_ms(100);
        cluster.nodes[at].commit(commit_of(KEY, Action::SetFields(edits.clone()))).unwrap();
    }
    cluster.heal();
    cluster.live_ms(31_000);
    cluster.nodes.iter_mut().for_each(|node| node.advance(25 * 3_600_000));
    cluster.live_ms(60_000);
    assert_eq!(cluster.nodes[0].coordination().counters.swept_receipts, 3);
    assert_readable_by_every_release(&cluster.nodes[0]);
    cluster.assert_equal();
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Route {
    Plain,
    Forwarded,
    Certified,
}

/// A name whose path is near the limit, before or after it is escaped.
#[derive(Debug, Clone, Copy)]
struct Name {
    letter: char,
    path_bytes: usize,
    is_escaped: bool,
}

impl Name {
    fn text(self) -> String {
        let letter = self.letter.to_string();
        let letter_bytes = if self.is_escaped { document::escaped(&letter).len() } else { letter.len() };
        let bytes = self.path_bytes - "/".len();
        letter.repeat(bytes / letter_bytes) + &"x".repeat(bytes % letter_bytes)
    }
}

#[derive(Debug, Clone)]
struct Step {
    node: usize,
    names: [Name; 2],
    shape: usize,
    way: usize,
    has_context: bool,
    is_cut_off: bool,
}

impl Step {
    /// The path of one long name, and a document with both.
    fn document(&self) -> (String, Value) {
        let [one, other] = self.names.map(Name::text);
        let members = json!({&one: 1, "m": 1, &other: 2});
        let document = match self.shape {
            0 => members,
            1 => json!({&one: [{}], "m": [{}], &other: [{}]}),
            2 => json!({"a": 1}),
            3 => return (member_path("/a", &one), json!({"a": members})),
            4 => return (member_path("/whole", &one), json!({"whole": members})),
            5 => return (member_path("/sums", &one), json!({"sums": members})),
            6 => json!({"set": [one, other]}),
            _ => json!({"list": [{"id": one}, {"id": 1, other: 1}]}),
        };
        (member_path("", &self.names[0].text()), document)
    }

    fn commit(&self) -> Commit {
        let (path, document) = self.document();
        match self.way {
            0 => put(&document),
            1 => with_ttl(put(&document), KEY, Some(3_600_000)),
            2 => patch(&document),
            3 => set_field("", Some(&document)),
            4 => set_field(&path, Some(&json!({"": 1}))),
            5 => set_field(&format!("+{path}"), Some(&json!(-1.5e-300))),
            6 => set_field(&path, None),
            _ => commit_of(KEY, Action::Delete),
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let path_bytes = prop_oneof![4_090..4_099_usize, 4_055..4_090_usize];
    let name = (select(&['A', 'z', '/', '~', '"', 'é', '\u{1}'][..]), path_bytes, any::<bool>())
        .prop_map(|(letter, path_bytes, is_escaped)| Name { letter, path_bytes, is_escaped });
    (0..2_usize, [name.clone(), name], 0..8_usize, 0..8_usize, any::<[bool; 2]>()).prop_map(
        |(node, names, shape, way, [has_context, is_cut_off])| Step {
            node,
            names,
            shape,
            way,
            has_context,
            is_cut_off,
        },
    )
}

fn start(route: Route, has_forms: bool, has_history: bool) -> Cluster {
    let mut cluster = Cluster::connected(2);
    if route == Route::Certified {
        cluster.command(1, Command::SetVoters { voters: vec![2], is_new_group: false }).unwrap();
    }
    for name in ["d", "h"] {
        let kind = KeyspaceKind::Doc;
        if route == Route::Certified {
            cluster
                .command(1, Command::CreateCertified { name: name.into(), kind, sequence: Default::default() })
                .unwrap();
        } else {
            cluster.nodes[1].create_keyspace(name, kind).unwrap();
        }
    }
    let mut commands = Vec::new();
    if route == Route::Forwarded {
        commands.push(pin("d", 2));
    }
    if has_forms && route != Route::Certified {
        for (pattern, form) in [("/whole", "@whole"), ("/sums/*", "@sum"), ("/set", "@set"), ("/list", "@list:id")] {
            commands.push(Command::AssignRule { keyspace: "d".into(), assignment: FieldRule::new(pattern, form) });
        }
    }
    if has_history {
        commands.push(Command::SetHistory { keyspace: "d".into(), history: Some(HistorySetting::new("h", None)) });
    }
    for command in commands {
        cluster.command(1, command).unwrap();
    }
    cluster.heal();
    cluster
}

proptest! {
    #[test]
    fn every_accepted_document_replicates_and_restarts(
        route in select(&[Route::Plain, Route::Plain, Route::Forwarded, Route::Certified][..]),
        [has_forms, has_history, requires] in any::<[bool; 3]>(),
        steps in prop::collection::vec(step(), 1..8),
    ) {
        let mut cluster = start(route, has_forms, has_history);
        for step in steps {
            if step.is_cut_off && route == Route::Plain {
                cluster.isolate(&[0]);
            } else {
                cluster.heal();
            }
            let mut commit = step.commit();
            if step.has_context {
                commit.edits[0].supersede = read(&mut cluster.nodes[step.node]).1;
            }
            // The last check of a write set would report its error as malformed.
            let result = cluster.commit(step.node, commit);
            prop_assert!(!matches!(result, Err(Refusal::Malformed(_))), "{result:?}");
        }
        cluster.heal();
        if requires && route != Route::Certified {
            cluster.command(1, Command::Require { keyspace: "d".into(), members: vec!["/*/*/id".into()] }).unwrap();
        }
        let record = cluster.nodes[0].record(KEY);
        cluster.crash(0);
        cluster.heal();
        prop_assert_eq!(cluster.nodes[0].record(KEY), record);
        cluster.commit(1, commit_of(KEY, Action::Delete)).unwrap();
        cluster.heal();
        cluster.assert_equal();
        assert_readable_by_every_release(&cluster.nodes[0]);
    }
}
