//! Conditions and expiry in the write path, and the sweep of expired values.

use polyarch_crdt::{CausalContext, expiry};
use polyarch_model::api::Refusal;
use polyarch_model::api::commit::{Check, Commit, Condition};
use polyarch_model::api::edit::Action;
use polyarch_model::cluster::catalog::KeyspaceKind;

use crate::support::{Cluster, Node, commit_of, put_of, split, with_ttl};

/// A node with a keyspace of each kind, named by its first letter.
fn node() -> Node {
    let mut node = Node::founded(1);
    for (name, kind) in [("d", KeyspaceKind::Doc), ("s", KeyspaceKind::Set), ("c", KeyspaceKind::Counter)] {
        node.create_keyspace(name, kind).expect("the name is free");
    }
    node
}

fn only_if(key: &str, check: Check) -> Commit {
    let ((keyspace, key), mut commit) = (split(key), put_of("l/witness", "v"));
    commit.conditions.push(Condition { keyspace: keyspace.into(), key: key.to_owned().into(), check });
    commit.is_local = true;
    commit
}

/// Whether a condition holds. The write happens exactly if it does.
fn holds(node: &mut Node, key: &str, check: Check) -> bool {
    let before = node.applied();
    let result = node.commit(only_if(key, check));
    assert!(matches!(result, Ok(_) | Err(Refusal::Changed { .. })), "{key}: {result:?}");
    assert_eq!(result.is_ok(), node.applied() != before);
    result.is_ok()
}

fn unchanged(node: &mut Node, key: &str) -> Check {
    let record = node.record(key);
    let context = CausalContext::of(&record.visible(node.now.wall_ms)).with_expiries(&record.expiry_dots());
    Check::Unchanged(node.seal(key, &context))
}

/// Milliseconds until the key expires, or `None` if it is absent.
fn ttl(node: &mut Node, key: &str) -> Option<u64> {
    let now_ms = node.now.wall_ms;
    expiry::deadline(&node.record(key), now_ms).map(|at| if at == expiry::NEVER { at } else { at - now_ms })
}

fn expire(key: &str, ttl_ms: Option<u64>) -> Commit {
    with_ttl(Commit::default(), key, ttl_ms)
}

#[test]
fn absence_is_checked_in_every_kind() {
    let mut node = node();
    for key in ["l/k", "m/k", "d/k", "s/k", "c/k"] {
        assert!(holds(&mut node, key, Check::Absent), "{key}");
        let dot = node.put(key, "1").expect("it is writable").dot.expect("it is a write");
        let changed = Refusal::Changed { keyspace: split(key).0.into(), key: "k".into(), dots: vec![dot] };
        assert_eq!(node.commit(only_if(key, Check::Absent)), Err(changed));
        node.commit(commit_of(key, Action::Delete)).expect("it is writable");
        assert!(holds(&mut node, key, Check::Absent), "{key}");
    }
    assert_eq!(node.coordination().counters.conditions_failed, 5);
}

#[test]
fn values_are_compared_as_their_kind_reads_them() {
    let mut node = node();
    let json = ("d/k", r#"{"a":1,"b":2}"#, r#"{ "b": 2, "a": 1 }"#);
    for (key, value, equal) in [("l/k", "1", "1"), ("m/k", "1", "1"), ("c/k", "1", "+01"), json] {
        assert!(!holds(&mut node, key, Check::Value(equal.into())), "{key} is absent");
        node.put(key, value).expect("it is writable");
        assert!(holds(&mut node, key, Check::Value(equal.into())), "{key}");
        assert!(!holds(&mut node, key, Check::Value("2".into())), "{key}");
    }
    node.put_over("m/k", "2", polyarch_model::api::Supersede::Nothing).expect("it is writable");
    assert!(!holds(&mut node, "m/k", Check::Value("1".into())), "it has a conflicting value");
}

#[test]
fn a_context_is_outdated_by_a_write_a_new_deadline_or_expiry() {
    let mut node = node();
    for key in ["l/k", "m/k", "d/k"] {
        node.put(key, "1").expect("it is writable");
        let first = unchanged(&mut node, key);
        node.put(key, "2").expect("it is writable");
        assert!(!holds(&mut node, key, first), "{key}");
        let first = unchanged(&mut node, key);
        node.commit(expire(key, Some(100))).expect("it is writable");
        let second = unchanged(&mut node, key);
        assert!(!holds(&mut node, key, first) && holds(&mut node, key, second.clone()), "{key}");
        node.advance(100);
        assert!(!holds(&mut node, key, second) && !holds(&mut node, key, Check::Value("2".into())), "{key}");
        assert!(holds(&mut node, key, Check::Absent), "{key}");
    }
}

#[test]
fn an_unsupported_condition_or_expiry_is_rejected() {
    let mut node = node();
    let (before, context) = (node.applied(), unchanged(&mut node, "l/k"));
    let conditions = [("s/k", Check::Value("1".into())), ("s/k", context.clone()), ("c/k", context.clone())];
    let expiries = [expire("s/k", Some(1)), expire("c/k", None)];
    for commit in conditions.map(|(key, check)| only_if(key, check)).into_iter().chain(expiries) {
        assert!(matches!(node.commit(commit), Err(Refusal::WrongKind { .. })));
    }
    assert!(matches!(node.commit(only_if("l/other", context)), Err(Refusal::Context(_))));
    assert!(matches!(node.commit(only_if("c/k", Check::Value("x".into()))), Err(Refusal::NotANumber(_))));
    assert!(matches!(node.commit(only_if("d/k", Check::Value("{".into()))), Err(Refusal::Document(_))));
    let mut global = only_if("l/k", Check::Absent);
    global.is_local = false;
    assert_eq!(node.commit(global), Err(Refusal::ConditionNotLocal { keyspace: "l".into(), key: "k".into() }));
    assert_eq!(node.applied(), before);
}

#[test]
fn a_put_clears_a_deadline_and_a_patch_keeps_it() {
    let mut node = node();
    for key in ["l/k", "m/k", "d/k"] {
        assert_eq!(node.commit(expire(key, Some(50))).map(|written| written.dot), Ok(None), "{key} is absent");
        for clear in [expire(key, None), put_of(key, r#"{"a":1}"#)] {
            node.commit(with_ttl(put_of(key, r#"{"a":1}"#), key, Some(100))).expect("it is writable");
            assert_eq!(ttl(&mut node, key), Some(100));
            node.commit(clear).expect("it is writable");
            assert_eq!(ttl(&mut node, key), Some(expiry::NEVER));
        }
    }
    node.commit(expire("d/k", Some(100))).expect("it is writable");
    node.commit(commit_of("d/k", Action::Patch(r#"{"b":2}"#.into()))).expect("it is writable");
    assert_eq!(ttl(&mut node, "d/k"), Some(100));
    node.advance(100);
    node.commit(commit_of("d/k", Action::Patch(r#"{"c":3}"#.into()))).expect("it is writable");
    assert_eq!((node.shown("d/k"), ttl(&mut node, "d/k")), (vec![r#"{"c":3}"#.to_owned()], Some(expiry::NEVER)));
}

#[test]
fn a_delete_removes_a_value_that_has_expired_by_this_clock() {
    let mut node = node();
    for key in ["l/k", "m/k", "d/k"] {
        node.commit(with_ttl(put_of(key, r#"{"a":1}"#), key, Some(100))).expect("it is writable");
        node.advance(100);
        node.commit(commit_of(key, Action::Delete)).expect("it is writable");
        assert!(node.record(key).is_empty(), "a member with a slower clock would still show {key}");
    }
}

#[test]
fn a_keyspace_is_not_scanned_between_its_deadlines() {
    let mut node = Node::founded(1);
    for _ in 0..2 {
        node.commit(with_ttl(put_of("l/k", "v"), "l/k", Some(60_000))).expect("it is writable");
        node.run_ms(20_000);
        node.scanned.clear();
        node.run_ms(39_000);
        assert_eq!(node.scanned, []);
        node.run_ms(40_000);
        assert!(node.record("l/k").is_empty());
        node.scanned.clear();
        node.put("l/lasting", "v").expect("it is writable");
        node.run_ms(30_000);
        assert_eq!(node.scanned, []);
    }
}

#[test]
fn the_sweep_waits_for_the_slowest_clock() {
    let mut cluster = Cluster::connected(2);
    cluster.nodes[1].commit(with_ttl(put_of("l/k", "v"), "l/k", Some(40_000))).expect("it is writable");
    cluster.nodes[0].now.wall_ms += 1_800_000;
    cluster.live_ms(30_000);
    assert_eq!(ttl(&mut cluster.nodes[0], "l/k"), None);
    assert_eq!(ttl(&mut cluster.nodes[1], "l/k"), Some(10_000));
    cluster.live_ms(25_000);
    assert!(cluster.nodes.iter_mut().all(|node| node.record("l/k").is_empty()));
    cluster.assert_equal();
}

#[test]
fn the_sweep_waits_for_an_absent_member_that_has_the_key() {
    let mut cluster = Cluster::connected(2);
    cluster.nodes[0].commit(with_ttl(put_of("l/k", "v"), "l/k", Some(5_000))).expect("it is writable");
    cluster.live_ms(1_000);
    cluster.part(&[0]);
    cluster.nodes[1].commit(expire("l/k", Some(100_000))).expect("it is writable");
    cluster.live_ms(60_000);
    cluster.heal();
    assert_eq!(ttl(&mut cluster.nodes[0], "l/k"), Some(37_000));

    cluster.part(&[0]);
    cluster.live_ms(10_000);
    cluster.nodes[0].advance(24 * 3_600_000 + 37_000);
    cluster.live_ms(60_000);
    assert!(!cluster.nodes[0].record("l/k").is_empty());
    cluster.nodes[1].advance(24 * 3_600_000 + 37_000);
    cluster.heal();
    cluster.live_ms(25_000);
    assert!(cluster.nodes[0].record("l/k").is_empty());
}
