//! Expired values that stay for a renewal: what the ledger, watches, conditions and limits make of them.

use polyarch_model::api::commit::Commit;
use polyarch_model::api::edit::Action;
use polyarch_model::api::redis::{Commands, DatabaseId};
use polyarch_model::api::watch::Operation;
use polyarch_model::api::{Response, Supersede};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::ledger::open_entry;
use polyarch_protocol::Work;
use polyarch_redis::{Invocation, Value};

use crate::ledger::settled_in_log_of;
use crate::support::{Cluster, Node, change, commit_of, put_of, with_ttl};
use crate::watch::{present, watch};

fn cluster() -> Cluster {
    let mut cluster = Cluster::connected(2);
    cluster.nodes[0].create_keyspace("d", KeyspaceKind::Doc).unwrap();
    redis(&mut cluster.nodes[0], "SET first 1");
    cluster.settle();
    cluster
}

/// Runs a transaction whose commands are separated by `;`, and returns the first reply.
pub(crate) fn redis(node: &mut Node, commands: &str) -> Value {
    let invocations = commands.split("; ").map(|line| Invocation::new(line.split(' ').map(str::to_owned)).unwrap());
    let request =
        node.submit(Work::Commands(Commands::in_database(DatabaseId::default(), invocations).unwrap()).into());
    match node.answer(request) {
        Some(Ok(Response::Replies(mut replies))) => replies.values.remove(0),
        other => panic!("{commands}: {other:?}"),
    }
}

/// The numbers of counted conflicts, of entries in the ledger, and of records that it has as open.
fn conflicts(node: &mut Node) -> (u64, usize, usize) {
    let open = node.replica.storage().all_records().iter().filter_map(|(key, record)| open_entry(key, record)).count();
    (node.status().counters.conflicts, settled_in_log_of(node).len(), open)
}

#[test]
fn keys_that_expire_and_are_written_again_cause_no_conflict_and_no_delete() {
    for is_cut in [false, true] {
        let mut cluster = cluster();
        let cursors = ["l", "d", "redis-0"].map(|keyspace| (keyspace, present(&cluster.nodes[1], keyspace)));
        if is_cut {
            cluster.isolate(&[1]);
        }
        for round in 0..9 {
            let ttl_ms = if round < 8 { 300 } else { 60_000 };
            for key in ["l/k", "m/k", "d/k"] {
                let put = commit_of(key, Action::Put(format!(r#"{{"a": {round}}}"#).into()));
                cluster.commit(1, with_ttl(put, key, Some(ttl_ms))).unwrap();
            }
            let shape = [r#""none""#, r#"{"code": 1}"#, r#"{"code": {"id": 1}}"#][round % 3];
            let put = commit_of("d/other", Action::Put(format!(r#"{{"coupon": {shape}}}"#).into()));
            cluster.commit(1, with_ttl(put, "d/other", Some(ttl_ms))).unwrap();
            let other_type = ["HSET type f 1", "INCR type", "SET type x", "RPUSH type x"][round % 4];
            let node = &mut cluster.nodes[1];
            assert_eq!(redis(node, &format!("INCR kn; PEXPIRE kn {ttl_ms}")), Value::Integer(1));
            assert_eq!(redis(node, &format!("HSET kh f {round}; PEXPIRE kh {ttl_ms}")), Value::Integer(1));
            assert_eq!(redis(node, &format!("SET ks {round} NX PX {ttl_ms}")), Value::OK);
            redis(node, &format!("{other_type}; PEXPIRE type {ttl_ms}"));
            cluster.live_ms(400);
        }
        let stored = cluster.nodes[1].record("l/k");
        assert!(!is_cut || stored.siblings(&Default::default()).len() == 5, "{stored:?}");
        cluster.heal();
        cluster.live_ms(25_000);
        assert_eq!(cluster.nodes[0].shown("m/k"), [r#"{"a": 8}"#]);
        for node in &mut cluster.nodes {
            assert_eq!(conflicts(node), (0, 0, 0), "{:?}", settled_in_log_of(node));
        }
        for (keyspace, cursor) in cursors {
            let events = watch(&cluster.nodes[1], keyspace, Some(&cursor)).unwrap().events;
            let mut changes = events.iter().flat_map(|event| &event.changes);
            assert!(changes.all(|change| change.operation != Operation::Delete), "{events:?}");
        }
    }
}

#[test]
fn a_renewed_value_that_cannot_be_merged_is_a_conflict_unless_it_was_read_or_deleted() {
    let mut cluster = cluster();
    for key in ["l/replaced", "m/read", "m/deleted"] {
        cluster.commit(0, with_ttl(put_of(key, "old"), key, Some(3_000))).unwrap();
    }
    redis(&mut cluster.nodes[0], "SET lock old PX 3000; SET deleted old PX 3000");
    cluster.settle();
    let context = cluster.nodes[1].context("m/read");
    cluster.isolate(&[1]);
    for key in ["l/replaced", "m/read", "m/deleted"] {
        cluster.commit(0, with_ttl(Commit::default(), key, Some(600_000))).unwrap();
    }
    redis(&mut cluster.nodes[0], "EXPIRE lock 600; EXPIRE deleted 600");
    cluster.live_ms(3_000);
    let node = &mut cluster.nodes[1];
    node.put("l/replaced", "new").unwrap();
    node.put_over("m/read", "new", Supersede::Shown(context)).unwrap();
    node.put("m/deleted", "new").unwrap();
    node.write(vec![change("m/deleted", None, Supersede::all())]).unwrap();
    assert_eq!(redis(node, "SET lock new NX; SET deleted new; DEL deleted"), Value::OK);
    cluster.heal();
    cluster.live_ms(25_000);
    let node = &mut cluster.nodes[0];
    assert_eq!(["l/replaced", "m/read", "m/deleted"].map(|key| node.shown(key).concat()), ["new", "new", ""]);
    assert_eq!(["GET lock", "GET deleted"].map(|read| redis(node, read)), [Value::Bulk("new".into()), Value::Null]);
    assert_eq!(conflicts(node).2, 2);
}

#[test]
fn the_first_lifetime_survives_any_number_of_later_ones() {
    let mut cluster = cluster();
    redis(&mut cluster.nodes[0], "RPUSH list old; PEXPIRE list 3000; INCRBY n 100; PEXPIRE n 3000");
    cluster.settle();
    cluster.isolate(&[1]);
    redis(&mut cluster.nodes[0], "EXPIRE list 600; EXPIRE n 600");
    cluster.live_ms(3_000);
    for round in 1..=20 {
        let commands = format!("RPUSH list {round}; PEXPIRE list 50; INCR n; PEXPIRE n 50");
        assert_eq!(redis(&mut cluster.nodes[1], &commands), Value::Integer(1));
        cluster.live_ms(100);
    }
    redis(&mut cluster.nodes[1], "RPUSH list popped; LPOP list");
    cluster.heal();
    let node = &mut cluster.nodes[0];
    // The renewal has also extended the other lifetimes whose values were kept.
    let kept = ["old", "1", "19", "20"].map(|element| Value::Bulk(element.into()));
    assert_eq!(redis(node, "LRANGE list 0 -1"), Value::Array(kept.into()));
    assert_eq!(redis(node, "GET n"), Value::Bulk("104".into()));
}

#[test]
fn the_sweep_of_an_ended_lifetime_fails_no_condition() {
    let mut cluster = cluster();
    for ttl_ms in [100, 600_000] {
        cluster.commit(0, with_ttl(put_of("l/k", "v"), "l/k", Some(ttl_ms))).unwrap();
        cluster.live_ms(200);
    }
    let version = |node: &mut Node| node.context("l/k");
    let before = version(&mut cluster.nodes[0]);
    assert_eq!(cluster.nodes[0].record("l/k").siblings(&Default::default()).len(), 2);
    cluster.live_ms(25_000);
    assert_eq!(cluster.nodes[0].record("l/k").siblings(&Default::default()).len(), 1);
    assert_eq!(version(&mut cluster.nodes[0]), before);
}

#[test]
fn a_large_document_with_several_ended_lifetimes_can_be_deleted() {
    let mut cluster = cluster();
    cluster.isolate(&[1]);
    let key = format!("d/{}", "k".repeat(400));
    for round in 0..5 {
        cluster.live_ms(400);
        let fields: Vec<String> = (0..3_000).map(|field| format!(r#""{round}-{field}": 1"#)).collect();
        let put = commit_of(&key, Action::Put(format!("{{{}}}", fields.join(",")).into()));
        cluster.nodes[1].commit(with_ttl(put, &key, Some(300))).unwrap();
    }
    cluster.nodes[1].commit(commit_of(&key, Action::Delete)).unwrap();
    assert!(cluster.nodes[1].record(&key).is_empty());
}

#[test]
fn a_slower_clock_does_not_mix_an_ended_lifetime_into_the_next() {
    for ahead_ms in [20, 3_000] {
        let mut cluster = cluster();
        redis(
            &mut cluster.nodes[0],
            "INCRBY n 50; PEXPIRE n 4000; HSET h old 1; PEXPIRE h 4000; SADD s old; PEXPIRE s 4000",
        );
        let put = commit_of("d/k", Action::Put(r#"{"old": 1}"#.into()));
        cluster.commit(0, with_ttl(put, "d/k", Some(4_000))).unwrap();
        cluster.settle();
        cluster.nodes.iter_mut().for_each(|node| node.advance(4_010 - ahead_ms));
        cluster.nodes[1].now.wall_ms += ahead_ms;
        let fast = &mut cluster.nodes[1];
        assert_eq!(redis(fast, "INCR n; EXPIRE n 60 NX; HSET h fast 1; SADD s fast"), Value::Integer(1));
        fast.commit(commit_of("d/k", Action::Patch(r#"{"fast": 1}"#.into()))).unwrap();
        cluster.settle();
        let slow = &mut cluster.nodes[0];
        assert_eq!(redis(slow, "SCARD s"), Value::Integer(1));
        assert_eq!(redis(slow, "INCR n; HSET h slow 1; PEXPIRE s 1"), Value::Integer(2));
        slow.commit(commit_of("d/k", Action::Patch(r#"{"slow": 1}"#.into()))).unwrap();
        assert_eq!(redis(slow, "SCARD s"), Value::Integer(1));
        for wait_ms in [0, 25_000] {
            cluster.live_ms(wait_ms);
            cluster.settle();
            for node in &mut cluster.nodes {
                assert_eq!(
                    ["GET n", "HLEN h"].map(|read| redis(node, read)),
                    [Value::Bulk("2".into()), Value::Integer(2)]
                );
                let record = node.record("d/k");
                let visible = record.visible(node.now.wall_ms);
                let fields: Vec<_> = visible.fields().iter().map(|field| field.path().as_str()).collect();
                assert_eq!(fields, ["/fast", "/slow"]);
            }
        }
    }
}

#[test]
fn a_write_with_a_clock_that_is_hours_ahead_empties_no_key_at_another_site() {
    let mut cluster = cluster();
    redis(&mut cluster.nodes[0], "INCRBY n 50; EXPIRE n 3600; HSET h old 1; EXPIRE h 3600");
    let put = commit_of("d/k", Action::Put(r#"{"old": 1}"#.into()));
    cluster.commit(0, with_ttl(put, "d/k", Some(3_600_000))).unwrap();
    cluster.settle();
    let fast = &mut cluster.nodes[1];
    fast.now.wall_ms += 7_200_000;
    redis(fast, "INCR n; HSET h fast 1");
    fast.commit(commit_of("d/k", Action::Patch(r#"{"fast": 1}"#.into()))).unwrap();
    cluster.settle();
    let right = &mut cluster.nodes[0];
    assert_eq!(["GET n", "HLEN h"].map(|read| redis(right, read)), [Value::Bulk("51".into()), Value::Integer(2)]);
    let record = right.record("d/k");
    let fields = |now_ms| -> Vec<String> {
        record.visible(now_ms).fields().iter().map(|field| field.path().as_str().to_owned()).collect()
    };
    assert_eq!(fields(right.now.wall_ms), ["/fast", "/old"]);
    // Live views wake at that time.
    assert_eq!(fields(polyarch_crdt::expiry::next_deadline(&record, right.now.wall_ms)), ["/fast"]);
}
