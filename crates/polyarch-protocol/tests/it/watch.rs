//! Cursors and the scan of the log for a watch.

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::edit::Action;
use polyarch_model::api::watch::{Cursor, Operation, WatchPage, WatchRequest};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::watch::{WatchStep, Watcher};
use polyarch_protocol::peer::ClusterId;

use crate::support::{CLUSTER, Cluster, Node, SEGMENT_WRITE_SETS, commit_of, put_of, with_ttl};

fn request(keyspace: &str, after: Option<&Cursor>) -> WatchRequest {
    let mut request = WatchRequest::default();
    (request.keyspace, request.prefix, request.after) = (keyspace.into(), "k".into(), after.cloned());
    request
}

/// All changes of the keys that begin with `k`, to the end of the node's log.
pub(crate) fn watch(node: &Node, keyspace: &str, after: Option<&Cursor>) -> Result<WatchPage, Refusal> {
    let (catalog, applied) = (node.replica.catalog(), node.replica.durable_applied());
    let (mut watcher, mut events) = (Watcher::new(&request(keyspace, after), CLUSTER, catalog, applied)?, Vec::new());
    for _ in 0..1_000 {
        match watcher.poll(node.replica.storage(), catalog, applied)? {
            WatchStep::Events(found) => events.extend(found),
            WatchStep::Again => {}
            WatchStep::Idle => return Ok(watcher.page(events)),
        }
    }
    panic!("the watcher does not reach the end of the log");
}

pub(crate) fn present(node: &Node, keyspace: &str) -> Cursor {
    watch(node, keyspace, None).expect("the keyspace exists").cursor
}

fn keys(page: Result<WatchPage, Refusal>) -> Vec<String> {
    let changes = page.expect("the log has all changes").events.into_iter().flat_map(|event| event.changes);
    changes.map(|change| String::from_utf8_lossy(&change.key).into_owned()).collect()
}

#[test]
fn each_kind_reports_its_operations_and_no_expiry() {
    let mut node = Node::founded(1);
    let put = |value: &'static str| Operation::Put(value.into());
    let kinds = [
        (KeyspaceKind::Lww, "1", [("", put("1")), ("", Operation::Delete)]),
        (KeyspaceKind::Doc, r#"{"a":1}"#, [("/a", put("1")), ("/a", Operation::Delete)]),
        (KeyspaceKind::Set, "1", [("", Operation::Add("1".into())), ("", Operation::Remove("1".into()))]),
        (KeyspaceKind::Counter, "1", [("", Operation::Count), ("", Operation::Count)]),
    ];
    for (kind, value, expected) in kinds {
        let (name, key) = (kind.as_str(), format!("{}/k", kind.as_str()));
        node.create_keyspace(name, kind).expect("the name is free");
        let cursor = present(&node, name);
        node.put(&format!("{name}/other"), value).expect("it is writable");
        node.put("m/k", value).expect("it is writable");
        if matches!(kind, KeyspaceKind::Lww | KeyspaceKind::Doc) {
            node.commit(with_ttl(put_of(&key, value), &key, Some(100))).expect("it is writable");
            node.run_ms(15_000);
        } else {
            node.put(&key, value).expect("it is writable");
            node.commit(commit_of(&key, Action::Delete)).expect("it is writable");
        }
        let page = watch(&node, name, Some(&cursor)).expect("the log has all changes");
        let changes = page.events.iter().flat_map(|event| &event.changes);
        let seen: Vec<_> = changes.map(|change| (change.field.as_str(), change.operation.clone())).collect();
        assert_eq!(seen, expected, "{name}");
    }
}

#[test]
fn the_keys_of_a_write_set_include_those_whose_deadline_alone_changes() {
    let mut node = Node::founded(1);
    node.put("m/k", "v").expect("it is writable");
    let cursor = present(&node, "m");
    node.put("m/other", "v").expect("it is writable");
    node.commit(with_ttl(Commit::default(), "m/k", Some(60_000))).expect("it is writable");
    assert!(keys(watch(&node, "m", Some(&cursor))).is_empty());
    let applied = node.replica.durable_applied();
    let watcher = Watcher::new(&request("m", Some(&cursor)), CLUSTER, node.replica.catalog(), applied);
    let mut watcher = watcher.expect("the keyspace exists");
    let mut write_sets = Vec::new();
    for _ in 0..100 {
        let step = watcher.poll_keys(node.replica.storage(), KeyspaceKind::Mv, applied).expect("the log is complete");
        write_sets.extend(step.write_sets);
    }
    assert_eq!(write_sets, [["k"]]);
}

#[test]
fn a_cursor_resumes_on_a_node_with_another_order_or_one_that_is_behind() {
    let mut cluster = Cluster::of(2);
    let start = present(&cluster.nodes[0], "m");
    cluster.nodes[0].put("k0", "v").expect("it is writable");
    cluster.nodes[1].put("k1", "v").expect("it is writable");
    let page = watch(&cluster.nodes[0], "m", Some(&start)).expect("the log has all changes");
    let cursor = &page.events[0].cursor;
    assert_eq!(keys(watch(&cluster.nodes[1], "m", Some(cursor))), ["k1"]);
    cluster.heal();
    assert_eq!(keys(watch(&cluster.nodes[1], "m", Some(&start))), ["k1", "k0"]);
    assert_eq!(keys(watch(&cluster.nodes[1], "m", Some(cursor))), ["k1"]);
}

#[test]
fn a_removed_log_and_a_snapshot_are_gaps() {
    let mut cluster = Cluster::of(2);
    let start = present(&cluster.nodes[0], "m");
    for number in 0..3 * SEGMENT_WRITE_SETS {
        cluster.nodes[0].put(&format!("k{number}"), "v").expect("it is writable");
    }
    let later = present(&cluster.nodes[0], "m");
    cluster.cut_log(0);
    cluster.link(0, 1);
    cluster.live_ms(20_000);
    assert_eq!(cluster.joins, 1);
    cluster.nodes[0].put("k", "v").expect("it is writable");
    cluster.live_ms(1_000);
    for node in &cluster.nodes {
        assert_eq!(watch(node, "m", Some(&start)), Err(Refusal::WatchGap));
        assert_eq!(keys(watch(node, "m", Some(&later))), ["k"]);
    }
}

#[test]
fn a_cursor_follows_a_rename_and_fits_no_other_keyspace_or_cluster() {
    let mut node = Node::founded(1);
    let cursor = present(&node, "m");
    assert_eq!(watch(&node, "x", None), Err(Refusal::UnknownKeyspace("x".into())));
    assert_eq!(watch(&node, "l", Some(&cursor)), Err(Refusal::ForeignCursor));
    let foreign = Watcher::new(&request("m", Some(&cursor)), ClusterId(1), node.replica.catalog(), &node.applied());
    assert_eq!(foreign.err(), Some(Refusal::ForeignCursor));
    assert!(matches!(watch(&Node::new(2), "m", Some(&cursor)), Err(Refusal::Behind { .. })));
    let request = node.ask_command(Command::Rename { keyspace: "m".into(), name: "n".into() });
    node.run_ms(200);
    node.written(request).expect("the name is free");
    node.put("n/k", "v").expect("it is writable");
    assert_eq!(keys(watch(&node, "m", Some(&cursor))), ["k"]);
    node.command(Command::Truncate { keyspace: "n".into() }).expect("it exists");
    assert_eq!(watch(&node, "n", Some(&cursor)), Err(Refusal::KeyspaceDropped("n".into())));
}

#[test]
fn an_altered_cursor_is_rejected() {
    let cursor = present(&Node::founded(1), "m");
    let bytes = cursor.to_bytes();
    assert_eq!(Cursor::from_bytes(&bytes), Some(cursor));
    for at in 0..bytes.len() {
        let mut altered = bytes.clone();
        altered[at] ^= 1;
        assert_eq!([&altered[..], &bytes[..at]].map(Cursor::from_bytes), [None, None], "byte {at}");
    }
}
