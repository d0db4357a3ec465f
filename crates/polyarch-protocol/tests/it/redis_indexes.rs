//! Indexed collections in the replica: construction in slices, batched trims and discarded transactions.

use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_model::api::{Refusal, Response};
use polyarch_protocol::{INDEX_BYTES_DEFAULT, Input, RequestTag, Work};
use polyarch_redis::Value::Integer;
use polyarch_redis::{Invocation, Value};

use crate::support::{Node, config};

/// Sends commands that are separated by `; `.
fn send(node: &mut Node, mode: Mode, lines: &str) -> u64 {
    node.submit(work(mode, lines).into())
}

fn work(mode: Mode, lines: &str) -> Work {
    let invocation = |line: &str| Invocation::new(line.split(' ').map(str::to_owned)).unwrap();
    let commands = lines.split("; ").map(|line| (DatabaseId::default(), invocation(line))).collect();
    Work::Commands(Commands::of(mode, commands))
}

fn values(node: &mut Node, request: u64) -> Result<Vec<Value>, Refusal> {
    match node.answer(request).expect("it has a response")? {
        Response::Replies(replies) => Ok(replies.values),
        other => panic!("unexpected response {other:?}"),
    }
}

fn run(node: &mut Node, lines: &str) -> Result<Vec<Value>, Refusal> {
    let request = send(node, Mode::Transaction, lines);
    values(node, request)
}

/// Expects that the request takes more than one step.
fn run_in_steps(node: &mut Node, mode: Mode, lines: &str) -> Vec<Value> {
    let request = send(node, mode, lines);
    assert!(node.answer(request).is_none());
    node.run_ms(10_000);
    assert!(node.replica.indexes_agree_with_records());
    values(node, request).unwrap()
}

/// A node whose list of the numbers below 200 does not fit in a write set.
fn with_large_list() -> Node {
    let mut config = config(1, 1);
    config.limits.write_set_bytes_max = 4_096;
    let mut node = Node::with(config);
    node.found();
    node.scans = false;
    (0..200).for_each(|number| _ = run(&mut node, &format!("RPUSH big {number}")).unwrap());
    node
}

#[test]
fn a_batched_trim_removes_the_ranks_of_its_start_and_a_rejected_one_removes_nothing() {
    let mut node = with_large_list();
    assert_eq!(run(&mut node, "RPUSH big v; LTRIM big 100 101"), Err(Refusal::DeleteTooLarge));
    assert_eq!(run(&mut node, "LLEN big"), Ok(vec![Integer(200)]));
    assert_eq!(run_in_steps(&mut node, Mode::Single, "LTRIM big 100 101"), [Value::OK]);
    assert_eq!(run(&mut node, "LRANGE big 0 -1"), Ok(vec![Value::Array(vec![Value::bulk(100), Value::bulk(101)])]));
}

#[test]
fn a_batched_trim_keeps_what_another_client_writes_meanwhile() {
    let mut node = with_large_list();
    send(&mut node, Mode::Single, "LTRIM big -1 -1");
    let other = RequestTag { connection: 77, request: u64::MAX };
    node.replica.handle(Input::Submit(other, Box::new(work(Mode::Single, "LSET big -2 new").into())), node.now);
    node.run_ms(10_000);
    assert_eq!(run(&mut node, "LRANGE big 0 -1"), Ok(vec![Value::Array(vec![Value::bulk("new"), Value::bulk(199)])]));
}

#[test]
fn a_move_into_a_large_expired_list_moves_one_element() {
    let mut node = with_large_list();
    run(&mut node, "RPUSH source a b; PEXPIRE big 10").unwrap();
    node.advance(10);
    assert_eq!(run_in_steps(&mut node, Mode::Single, "RPOPLPUSH source big"), [Value::bulk("b")]);
    assert_eq!(run(&mut node, "LLEN source; LLEN big"), Ok(vec![Integer(1), Integer(1)]));
}

#[test]
fn a_watched_transaction_waits_for_a_large_index_and_runs_once() {
    let mut node = Node::founded(1);
    node.scans = false;
    (0..10).for_each(|_| _ = run(&mut node, &format!("RPUSH big{}", " v".repeat(4_000))).unwrap());
    node.replica.limit_indexes(INDEX_BYTES_DEFAULT);
    send(&mut node, Mode::Watch, "TYPE n");
    assert_eq!(run_in_steps(&mut node, Mode::Watched, "INCR n; RPUSH big last"), [Integer(1), Integer(40_001)]);
}

#[test]
fn staged_records_are_not_read_after_the_storage_has_failed() {
    let mut node = Node::founded(1);
    send(&mut node, Mode::Single, "RPUSH k v");
    node.replica.handle(Input::StorageFailed("the disk is gone".to_owned()), node.now);
    assert!(matches!(run(&mut node, "LLEN k"), Err(Refusal::WritesStopped(_))));
}
