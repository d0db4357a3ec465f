//! Size limits in the replica: writes between the steps of an eviction, large collections, and the alarm.

use polyarch_model::api::Response;
use polyarch_model::api::admin::{Command, Release};
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_protocol::{Input, Work};
use polyarch_redis::Value::Integer;
use polyarch_redis::{Invocation, Value};

use crate::support::{Node, config};

fn run(node: &mut Node, line: &str) -> Value {
    let invocation = Invocation::new(line.split(' ').map(str::to_owned)).unwrap();
    let request =
        node.submit(Work::Commands(Commands::of(Mode::Single, vec![(DatabaseId::default(), invocation)])).into());
    match node.answer(request) {
        Some(Ok(Response::Replies(mut replies))) => replies.values.remove(0),
        other => panic!("unexpected response {other:?}"),
    }
}

fn limit(bytes: u64) -> Command {
    Command::SetSizeLimit { keyspace: "redis-0".into(), bytes: Some(bytes) }
}

/// One tick, with the scans that follow from it. Deletes wait for the next.
fn step(node: &mut Node) {
    node.advance(100);
    node.handle(Input::Tick);
    node.settle();
}

#[test]
fn a_key_that_is_written_after_it_was_chosen_stays() {
    let mut node = Node::founded(1);
    let before = ["SET a 1", "INCR b", "HSET c f 1", "RPUSH d 1", "ZADD e 1 m", "XADD f * f 1", "SET g 1", "SADD h m"];
    for line in before.into_iter().chain(["SET unwritten 1", "SET  empty", "XADD stream * f 1", "INCR counter"]) {
        run(&mut node, line);
    }
    node.command(limit(1)).unwrap();
    step(&mut node);
    assert_eq!(run(&mut node, "DBSIZE"), Integer(12));
    for line in before {
        run(&mut node, if line == "SET g 1" { "EXPIRE g 9000" } else { line });
    }
    step(&mut node);
    assert_eq!(["EXISTS a b c d e f g h", "DBSIZE", "LLEN d"].map(|line| run(&mut node, line)), [8, 8, 2].map(Integer));
    assert_eq!(node.coordination().eviction.evicted_keys, 4);
}

#[test]
fn expired_keys_that_are_not_swept_yet_are_evicted_before_older_live_ones() {
    let mut config = config(1, 1);
    config.coordination.sweep_interval_ms = 3_600_000;
    let mut node = Node::with(config);
    node.found();
    (0..10).for_each(|key| _ = run(&mut node, &format!("SET live{key} {key:0100}")));
    node.run_ms(5_000);
    (0..100).for_each(|key| _ = run(&mut node, &format!("SET brief{key} {key:0100} PX 100")));
    node.run_ms(1_000);
    node.command(limit(5_000)).unwrap();
    node.run_ms(5_000);
    assert!(node.coordination().eviction.sizes[0].1 <= 5_000);
    assert_eq!(run(&mut node, "DBSIZE"), Integer(10));
}

#[test]
fn a_collection_is_as_recent_as_its_last_write_and_the_keys_of_one_write_are_evicted_singly() {
    let mut node = Node::founded(1);
    let pairs = |prefix: &str| (0..100).map(|at| format!(" {prefix}{at} {at:0100}")).collect::<String>();
    run(&mut node, &format!("HSET hash{}", pairs("f")));
    run(&mut node, &format!("MSET{}", pairs("k")));
    run(&mut node, "HSET hash last 1");
    run(&mut node, "HDEL hash last");
    node.command(limit(24_000)).unwrap();
    node.run_ms(5_000);
    let sizes = node.coordination().eviction.sizes;
    assert!((21_000..=21_600).contains(&sizes[0].1), "{sizes:?}");
    assert_eq!(run(&mut node, "HLEN hash"), Integer(100));
}

#[test]
fn a_large_collection_is_evicted_in_batches_and_keeps_only_what_is_written_meanwhile() {
    for is_written in [false, true] {
        let mut config = config(1, 1);
        config.limits.write_set_bytes_max = 4_096;
        let mut node = Node::with(config);
        node.found();
        (0..200).for_each(|field| _ = run(&mut node, &format!("HSET hash {field} old")));
        node.command(limit(1_000)).unwrap();
        (0..3).for_each(|_| step(&mut node));
        assert!(matches!(run(&mut node, "HLEN hash"), Integer(2..200)));
        if is_written {
            run(&mut node, "HSET hash 99 new");
        }
        node.run_ms(10_000);
        assert_eq!(run(&mut node, "HLEN hash"), Integer(is_written.into()));
        assert_eq!(run(&mut node, "HEXISTS hash 99"), Integer(is_written.into()));
        assert!(node.replica.indexes_agree_with_records());
    }
}

#[test]
fn a_quiesced_database_evicts_nothing_and_raises_the_alarm_until_it_is_released() {
    let mut node = Node::founded(1);
    run(&mut node, "SET k v");
    node.command(Command::Quiesce { keyspace: Some("redis-0".into()), for_ms: 600_000 }).unwrap();
    node.command(limit(1)).unwrap();
    node.run_ms(70_000);
    assert_eq!(run(&mut node, "EXISTS k"), Integer(1));
    assert_eq!(node.alarms(), ["database-over-limit"]);
    assert_eq!(node.count(|event| event.name() == "database-over-limit"), 1);
    node.command(Command::Release(Release::All)).unwrap();
    node.run_ms(10_000);
    assert_eq!(run(&mut node, "EXISTS k"), Integer(0));
    assert!(node.alarms().is_empty());
}
