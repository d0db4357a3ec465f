//! Cursors and the scan of the log for a watch.

use bytes::Bytes;
use polyarch_crdt::{Dot, Hlc, Origin};
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::edit::Action;
use polyarch_model::api::watch::{Current, Cursor, Operation, WatchPage, WatchRequest};
use polyarch_model::api::{ClientResponse, RecordView, Refusal, Response, SiblingView, WireLayout};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::limits::wire::FRAME_BYTES_MAX;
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

fn operations(node: &Node, keyspace: &str, after: &Cursor) -> Vec<Operation> {
    let events = watch(node, keyspace, Some(after)).expect("the log has all changes").events;
    events.into_iter().flat_map(|event| event.changes).map(|change| change.operation).collect()
}

/// Lets time pass until the first node has no record of the key.
fn sweep(cluster: &mut Cluster, key: &str) {
    for _ in 0..60 {
        cluster.live_ms(5_000);
        if cluster.nodes[0].record(key).is_empty() {
            return;
        }
    }
    panic!("{key} is not swept");
}

/// A page with one event for each batch of keys.
fn page_of(batches: &[&[&str]]) -> WatchPage {
    let mut node = Node::founded(1);
    let cursor = present(&node, "l");
    for batch in batches {
        let edits = batch.iter().flat_map(|key| put_of(&format!("l/{key}"), "v").edits);
        node.write(edits.collect()).expect("it is writable");
    }
    watch(&node, "l", Some(&cursor)).expect("the log has all changes")
}

/// A key with one value of this size.
fn current_of(len: usize) -> Current {
    let value = Bytes::from(vec![b'x'; len]);
    let sibling = SiblingView { dot: Dot::new(Origin::new(1, 1), 1), hlc: Hlc::default(), value };
    Current::new(RecordView { siblings: vec![sibling], context: None }.into(), None)
}

fn currents(page: &WatchPage) -> Vec<&'static str> {
    let changes = page.events.iter().flat_map(|event| &event.changes);
    let names = changes.map(|change| match change.current {
        None => "none",
        Some(Current::Absent) => "absent",
        Some(Current::Present(_)) => "present",
        Some(Current::Omitted) => "omitted",
    });
    names.collect()
}

#[test]
fn a_marker_is_a_delete_and_its_sweep_is_no_event() {
    for keyspace in ["l", "m"] {
        let mut cluster = Cluster::of(2);
        let cursor = present(&cluster.nodes[0], keyspace);
        let key = format!("{keyspace}/k");
        cluster.nodes[0].put(&key, "v").expect("it is writable");
        cluster.nodes[0].commit(commit_of(&key, Action::Delete)).expect("it is writable");
        assert!(!cluster.nodes[0].record(&key).is_empty(), "a marker remains");
        cluster.heal();
        sweep(&mut cluster, &key);
        assert_eq!(operations(&cluster.nodes[0], keyspace, &cursor), [Operation::Put("v".into()), Operation::Delete]);
    }
}

#[test]
fn the_sweep_of_an_expired_winner_is_a_delete_that_does_not_name_its_loser() {
    let mut cluster = Cluster::of(2);
    let cursor = present(&cluster.nodes[0], "l");
    cluster.nodes[1].put("l/k", "loser").expect("it is writable");
    cluster.isolate(&[0]);
    let winner = cluster.nodes[0].commit(with_ttl(put_of("l/k", "winner"), "l/k", Some(6_000)));
    let winner = winner.expect("it is writable").dot.expect("it is written");
    cluster.heal();
    sweep(&mut cluster, "l/k");
    let events = watch(&cluster.nodes[0], "l", Some(&cursor)).expect("the log has all changes").events;
    let [_, _, swept] = &events[..] else { panic!("{events:?}") };
    let [delete] = &swept.changes[..] else { panic!("{swept:?}") };
    assert_eq!(delete.operation, Operation::Delete);
    assert_eq!(delete.supersedes, [winner]);
}

#[test]
fn a_renewal_is_an_event_and_the_deadline_of_a_put_is_not() {
    let mut node = Node::founded(1);
    node.create_keyspace("d", KeyspaceKind::Doc).expect("the name is free");
    for keyspace in ["l", "m", "d"] {
        let cursor = present(&node, keyspace);
        let key = format!("{keyspace}/k");
        node.commit(with_ttl(put_of(&key, "1"), &key, Some(60_000))).expect("it is writable");
        for ttl_ms in [Some(90_000), None] {
            node.commit(with_ttl(Commit::default(), &key, ttl_ms)).expect("it is writable");
        }
        let expected = [Operation::Put("1".into()), Operation::Expire, Operation::Expire];
        assert_eq!(operations(&node, keyspace, &cursor), expected, "{keyspace}");
    }
}

#[test]
fn the_previous_release_passes_a_renewal_without_receiving_it() {
    let mut node = Node::founded(1);
    let cursor = present(&node, "l");
    node.put("l/k", "v").expect("it is writable");
    node.commit(with_ttl(Commit::default(), "l/k", Some(60_000))).expect("it is writable");
    let mut expected = watch(&node, "l", Some(&cursor)).expect("the log has all changes");
    let page = expected.clone().with_current(|_| Ok(current_of(1))).expect("the reads succeed");
    assert_eq!(expected.events.pop().expect("it has two events").changes[0].operation, Operation::Expire);
    let frame = ClientResponse { id: 1, result: Ok(Response::Changes(page.into())) }.encode_as(WireLayout::Previous);
    let received = ClientResponse::decode(&frame).expect("it is a response");
    assert_eq!(received.result, Ok(Response::Changes(expected.into())));
}

#[test]
fn a_key_is_read_once_for_a_page_and_its_last_change_has_the_result() {
    let mut read_keys = Vec::new();
    let page = page_of(&[&["k1"], &["k1", "k2"], &["k1"]]).with_current(|key| {
        read_keys.push(key.to_vec());
        Ok(if key == b"k1" { current_of(1) } else { Current::Absent })
    });
    assert_eq!(currents(&page.expect("the reads succeed")), ["none", "none", "absent", "present"]);
    assert_eq!(read_keys, [b"k1", b"k2"]);
}

#[test]
fn a_page_with_large_values_ends_at_an_earlier_event() {
    let whole = page_of(&[&["k1"], &["k2"], &["k3"]]);
    let page = whole.clone().with_current(|_| Ok(current_of(600 << 10))).expect("the reads succeed");
    assert_eq!(currents(&page), ["present", "present"]);
    assert_eq!(page.cursor, whole.events[1].cursor);
}

#[test]
fn an_event_that_exceeds_a_frame_begins_a_page_and_omits_the_rest_of_its_values() {
    let read = |key: &[u8]| Ok(current_of(if key == b"k0" { 1 } else { 6 << 20 }));
    let large = ["k1", "k2", "k3", "k4"];
    let before = page_of(&[&["k0"], &large]).with_current(read).expect("the reads succeed");
    assert_eq!(currents(&before), ["present"]);
    let page = page_of(&[&large, &["k0"]]).with_current(read).expect("the reads succeed");
    assert_eq!(currents(&page), ["present", "present", "omitted", "omitted"]);
    assert!(Response::Changes(page.into()).encoded_bytes() < FRAME_BYTES_MAX);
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
