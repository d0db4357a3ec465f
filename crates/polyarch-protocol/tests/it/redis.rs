//! Redis commands in the replica: batches, limits, watches, forwarding, the sweeper and the ledger.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use polyarch_model::api::redis::{Commands, DatabaseId, Mode, Replies};
use polyarch_model::api::{ClientRequest, Refusal, Request, Response, Written, admin};
use polyarch_model::ledger::open_entry;
use polyarch_protocol::{Durability, Work};
use polyarch_redis::Reply::{Done, Integer};
use polyarch_redis::{
    Command, ExpireIf, Expiry, HASH, Invocation, KeyFilter, Operation, Part, Reply, SET, SetOperator, Value,
};

use crate::ledger::settled_in_log_of;
use crate::support::{Cluster, Node, config, pin};

const FLUSH: Command = Command::Flush { after: None };

fn on(key: &str, operation: Operation) -> Command {
    Command::Key(key.to_owned().into(), operation)
}

fn set(key: &str, value: &str) -> Command {
    Command::SetMany(vec![(key.to_owned().into(), value.to_owned().into())])
}

fn delete(key: &str) -> Command {
    Command::Delete(vec![key.to_owned().into()])
}

fn increment(key: &str) -> Command {
    on(key, Operation::Increment(1))
}

fn expire(key: &str, ms: i64) -> Command {
    on(key, Operation::Expire(Expiry::In(ms), ExpireIf::default()))
}

fn add(key: &str, members: std::ops::Range<u32>) -> Command {
    on(key, Operation::AddMembers(members.map(|member| format!("{member:04}").into()).collect()))
}

fn ask(node: &mut Node, mode: Mode, commands: impl IntoIterator<Item = Command>) -> u64 {
    let commands = commands.into_iter().map(|command| (DatabaseId::default(), command)).collect();
    node.submit(Work::Commands(crate::coordination_samples::typed(mode, commands)).into())
}

fn result(node: &mut Node, request: u64) -> Result<Replies, Refusal> {
    match node.answer(request).expect("it has a response")? {
        Response::Replies(replies) => Ok(replies),
        other => panic!("unexpected response {other:?}"),
    }
}

fn call(node: &mut Node, mode: Mode, commands: impl IntoIterator<Item = Command>) -> Result<Replies, Refusal> {
    let request = ask(node, mode, commands);
    result(node, request)
}

fn run(node: &mut Node, commands: impl IntoIterator<Item = Command>) -> Vec<Reply> {
    call(node, Mode::Transaction, commands).expect("it succeeds").replies
}

/// Sends all commands at once, and expects that the first needs several batches.
fn run_batched<const N: usize>(node: &mut Node, commands: [Command; N]) -> [Reply; N] {
    let requests = commands.map(|command| ask(node, Mode::Single, [command]));
    assert!(requests.iter().all(|request| node.answer(*request).is_none()));
    node.run_ms(20_000);
    requests.map(|request| result(node, request).expect("it succeeds").replies.remove(0))
}

/// A node whose set `big` needs more batches than fit in the timeout of a waiting request.
fn with_large_set() -> Node {
    let mut config = config(1, 1);
    config.limits.write_set_bytes_max = 4_096;
    let mut node = Node::with(config);
    node.found();
    // The sweeper must not do the work of the commands.
    node.scans = false;
    (0..40).for_each(|at| _ = run(&mut node, [add("big", at * 20..at * 20 + 20)]));
    node
}

fn records(node: &Node) -> usize {
    let records = node.replica.storage().all_records().iter();
    records.filter(|(key, record)| key.keyspace().is_redis() && !record.is_deleted()).count()
}

#[test]
fn a_batched_delete_keeps_its_reply_and_its_place_in_the_pipeline() {
    for (command, reply) in
        [(delete("big"), Integer(1)), (expire("big", -1), Integer(1)), (set("big", "0"), Done), (FLUSH, Done)]
    {
        let mut node = with_large_set();
        assert_eq!(call(&mut node, Mode::Transaction, [command.clone()]), Err(Refusal::DeleteTooLarge));
        assert_eq!(records(&node), 801);
        let replies = run_batched(&mut node, [command, increment("big"), on("big", Operation::Get)]);
        assert_eq!((replies, records(&node)), ([reply, Integer(1), Reply::Value(Some("1".into()))], 1));
    }
}

#[test]
fn a_large_expired_set_can_be_refilled_with_its_first_members() {
    let mut node = with_large_set();
    run(&mut node, [expire("big", 10)]);
    node.advance(10);
    let replies = run_batched(&mut node, [add("big", 0..20), on("big", Operation::CountMembers)]);
    assert_eq!(replies, [Integer(20), Integer(20)]);
}

#[test]
fn a_flush_reads_deleted_counters_in_batches() {
    let mut node = with_large_set();
    (0..100).for_each(|key| _ = run(&mut node, [increment(&key.to_string())]));
    node.restart();
    node.scans = false;
    for _ in 0..2 {
        assert_eq!((run_batched(&mut node, [FLUSH]), records(&node)), ([Done], 100));
    }
}

#[test]
fn own_changes_large_values_and_patterns_count_towards_the_time_limit_of_a_transaction() {
    let (mut node, long) = (Node::founded(1), "a".repeat(1 << 20));
    run(&mut node, [set("k", &long), set(&long[..4_000], "v")]);
    // Each reading of the clock takes a millisecond.
    let readings = AtomicU64::new(0);
    let clock = move || Duration::from_millis(readings.fetch_add(1, Ordering::Relaxed));
    node.replica.limit_redis_time(Duration::from_millis(100), clock);
    let own_changes =
        [vec![add("s", 0..1_000)], vec![Command::Combine(SetOperator::Union, vec!["s".into()]); 300]].concat();
    let values = vec![Command::Exists(vec!["k".into(); 1_000])];
    let pattern =
        vec![Command::Keys(KeyFilter { pattern: Some(format!("*[^{long}]").into()), ..KeyFilter::default() })];
    for commands in [own_changes, values, pattern] {
        assert!(matches!(call(&mut node, Mode::Transaction, commands), Err(Refusal::TransactionTooLarge { .. })));
    }
}

#[test]
fn repeated_and_absent_sets_do_not_multiply_the_work() {
    use SetOperator::{Difference, Intersection, Union};
    let mut node = Node::founded(1);
    run(&mut node, [add("s", 0..500)]);
    for (other, sizes) in [("s", [500, 500, 0]), ("absent", [500, 0, 500])] {
        let keys = [vec![Bytes::from("s")], vec![other.into(); 1_000]].concat();
        let replies = run(&mut node, [Union, Intersection, Difference].map(|how| Command::Combine(how, keys.clone())));
        assert!(replies.iter().zip(sizes).all(|(reply, size)| matches!(reply, Reply::Set(set) if set.len() == size)));
    }
}

#[test]
fn a_watch_is_aborted_by_writes_of_peers_and_by_expiry() {
    let mut cluster = Cluster::connected(2);
    let mut is_aborted_by = |of_peer: &[Command], wait_ms| {
        call(&mut cluster.nodes[0], Mode::Watch, [on("k", Operation::Type)]).expect("it has no owner");
        of_peer.iter().for_each(|command| _ = run(&mut cluster.nodes[1], [command.clone()]));
        cluster.run_ms(wait_ms);
        let result = call(&mut cluster.nodes[0], Mode::Watched, [increment("n")]).expect("it is writable");
        assert_eq!(result.written.dot.is_none(), result.is_aborted);
        result.is_aborted
    };
    assert!(!is_aborted_by(&[set("other", "v")], 1_000));
    assert!(is_aborted_by(&[set("k", "v"), delete("k")], 1_000));
    assert!(is_aborted_by(&[add("k", 0..2)], 1_000));
    assert!(is_aborted_by(&[on("k", Operation::RemoveMembers(vec!["0000".into()]))], 1_000));
    assert!(is_aborted_by(&[expire("k", 2_500)], 1_000));
    assert!(!is_aborted_by(&[], 1_000));
    assert!(is_aborted_by(&[], 500));
    assert!(!is_aborted_by(&[], 90_000), "the sweep of an expired key changes nothing");
}

#[test]
fn a_watch_is_aborted_if_a_delete_uncovers_a_key_that_a_deadline_hid() {
    let mut cluster = Cluster::connected(3);
    let exists = |node: &mut Node| run(node, [Command::Exists(vec!["k".into()])]) == [Integer(1)];
    cluster.isolate(&[0]);
    run(&mut cluster.nodes[0], [add("k", 0..1)]);
    cluster.run_ms(1_000);
    run(&mut cluster.nodes[1], [set("k", "text"), expire("k", 8_000)]);
    cluster.run_ms(1_000);
    cluster.end_partition();
    cluster.isolate(&[2]);
    assert_eq!(run(&mut cluster.nodes[2], [delete("k")]), [Integer(1)]);
    cluster.live_ms(10_000);
    assert!(!exists(&mut cluster.nodes[0]));
    call(&mut cluster.nodes[0], Mode::Watch, [on("k", Operation::Type)]).expect("it has no owner");
    cluster.heal();
    assert!(exists(&mut cluster.nodes[0]));
    assert!(call(&mut cluster.nodes[0], Mode::Watched, [increment("n")]).expect("it is writable").is_aborted);
}

#[test]
fn forwarded_commands_get_their_own_replies() {
    let mut cluster = Cluster::connected(3);
    cluster.command(0, admin::Command::CreateDatabase(DatabaseId::default())).expect("the name is free");
    cluster.command(0, pin("redis-0", 2)).expect("it is a member");
    let lock = || Command::SetManyIfAbsent(vec![("lock".into(), "v".into())]);
    let pipeline = [
        (increment("n"), Some(Integer(1))),
        (set(&"k".repeat(20_000), "v"), None),
        (increment("n"), Some(Integer(2))),
        (on("n", Operation::GetAndDelete), Some(Reply::Value(Some("2".into())))),
        (lock(), Some(Integer(1))),
    ];
    let requests = pipeline.map(|(command, reply)| (ask(&mut cluster.nodes[0], Mode::Single, [command]), reply));
    cluster.run_ms(2_000);
    for (request, reply) in requests {
        let result = result(&mut cluster.nodes[0], request).ok();
        let result = result.map(|result| (result.replies, result.written.dot.map(|dot| dot.origin.server_id)));
        assert_eq!(result, reply.map(|reply| (vec![reply], Some(2))));
    }
    let second = ask(&mut cluster.nodes[2], Mode::Single, [lock()]);
    cluster.run_ms(1_000);
    assert_eq!(result(&mut cluster.nodes[2], second).map(|result| result.replies), Ok(vec![Integer(0)]));
    assert!(matches!(call(&mut cluster.nodes[0], Mode::Watch, [on("n", Operation::Type)]), Err(Refusal::Watch(_))));
}

fn argument_lists(mode: Mode, lines: &[&'static str]) -> Commands {
    let invocation = |line: &&'static str| Invocation::new(line.split(' ')).expect("the table has the command");
    Commands::of(mode, lines.iter().map(|line| (DatabaseId::default(), invocation(line))).collect())
}

/// Three members. Server 2 owns database 0, and is confirmed.
fn with_owner() -> Cluster {
    let mut cluster = Cluster::connected(3);
    cluster.command(0, admin::Command::CreateDatabase(DatabaseId::default())).expect("the name is free");
    cluster.command(0, pin("redis-0", 2)).expect("it is a member");
    cluster.command(1, admin::Command::Confirm { without: Vec::new() }).expect("all members are reachable");
    cluster
}

fn values_at(cluster: &mut Cluster, at: usize, commands: Commands) -> Result<Vec<Value>, Refusal> {
    let request = cluster.nodes[at].submit(Work::Commands(commands).into());
    // Longer than the default timeout.
    cluster.run_ms(6_000);
    result(&mut cluster.nodes[at], request).map(|replies| replies.values)
}

fn in_database_1(line: &'static str) -> Commands {
    let database = DatabaseId::all().nth(1).expect("there are several");
    Commands::of(Mode::Single, vec![(database, Invocation::new(line.split(' ')).expect("the table has the command"))])
}

#[test]
fn an_unconfirmed_owner_runs_only_writes_with_constant_replies() {
    let mut cluster = with_owner();
    let (storage, frontier) = cluster.nodes[1].replica.storage().crash();
    let single = |line| argument_lists(Mode::Single, &[line]);
    assert_eq!(values_at(&mut cluster, 1, single("INCRBY n 100")), Ok(vec![Value::Integer(100)]));
    cluster.heal();
    cluster.isolate(&[2]);
    cluster.crash(1);
    cluster.nodes[1].reopen(storage, frontier);
    cluster.live_ms(3_000);
    for at in [1, 0] {
        let dependent =
            ["INCR n", "HINCRBY h f 1", "APPEND s x", "SADD t m", "DEL n", "GETSET n 1", "SET n 1 GET", "HMSET h f 1"];
        let transaction = argument_lists(Mode::Transaction, &["GET n", "SET s 1"]);
        for commands in dependent.map(single).into_iter().chain([transaction]) {
            let result = values_at(&mut cluster, at, commands.clone());
            assert!(matches!(result, Err(Refusal::Unconfirmed { server_id: 2, .. })), "{commands:?}: {result:?}");
        }
        for line in ["SET s 1", "SET s get EX 100", "SETEX s 100 1", "MSET s 1 u 2"] {
            assert_eq!(values_at(&mut cluster, at, single(line)), Ok(vec![Value::OK]), "{line}");
        }
    }
    assert_eq!(values_at(&mut cluster, 1, single("GET u")), Ok(vec![Value::bulk("2")]));
    assert_eq!(values_at(&mut cluster, 1, in_database_1("INCR n")), Ok(vec![Value::Integer(1)]));
    cluster.heal();
    assert_eq!(values_at(&mut cluster, 1, single("INCR n")), Ok(vec![Value::Integer(101)]));
}

#[test]
fn an_owner_syncs_before_a_reply_that_depends_on_data() {
    let mut cluster = with_owner();
    cluster.nodes[1].config.durability = Durability::Interval;
    cluster.crash(1);
    cluster.heal();
    cluster.command(1, admin::Command::Confirm { without: Vec::new() }).expect("all members are reachable");
    let owner = &mut cluster.nodes[1];
    owner.syncs = false;
    let single = |line| argument_lists(Mode::Single, &[line]);
    let requests = [single("SET n 1"), in_database_1("INCR n"), single("INCR n")];
    let requests = requests.map(|commands| owner.submit(Work::Commands(commands).into()));
    owner.perform();
    assert_eq!(requests.map(|request| owner.answers.contains_key(&request)), [true, true, false]);
    owner.sync();
    assert!(owner.answer(requests[2]).is_some());
}

#[test]
fn an_abbreviated_member_is_limited_like_a_value() {
    let mut config = config(1, 1);
    config.limits.value_bytes_max = 40_000;
    let mut node = Node::with(config);
    node.found();
    let add = |node: &mut Node, len| {
        let command = on("k", Operation::AddMembers(vec![vec![b'm'; len].into()]));
        call(node, Mode::Single, [command]).map(|result| result.replies)
    };
    assert_eq!(add(&mut node, 32_765), Ok(vec![Integer(1)]));
    assert_eq!(add(&mut node, 32_765), Ok(vec![Integer(0)]));
    assert_eq!(add(&mut node, 32_766), Ok(vec![Integer(1)]));
    assert_eq!(add(&mut node, 40_000), Ok(vec![Integer(1)]));
    assert_eq!(add(&mut node, 40_001), Err(Refusal::ValueTooLong { len: 40_001, max: 40_000 }));
}

#[test]
fn forwarded_argument_lists_get_their_values() {
    let mut cluster = Cluster::connected(2);
    cluster.command(0, admin::Command::CreateDatabase(DatabaseId::default())).expect("the name is free");
    cluster.command(0, pin("redis-0", 2)).expect("it is a member");
    let commands = argument_lists(Mode::Transaction, &["SET k v", "MGET k absent", "SET k v NO", "SCAN 0"]);
    let request = cluster.nodes[0].submit(Work::Commands(commands).into());
    cluster.run_ms(2_000);
    let result = result(&mut cluster.nodes[0], request).expect("the owner is reachable");
    let page = Value::Page { items: vec!["k".into()], next: None };
    let syntax = Value::Error(polyarch_redis::ErrorReply::SYNTAX);
    assert_eq!(result.values, [Value::OK, Value::Array(vec![Value::bulk("v"), Value::Null]), syntax, page]);
    assert_eq!(result.written.dot.map(|dot| dot.origin.server_id), Some(2));
}

#[test]
fn object_is_forwarded() {
    let mut cluster = Cluster::connected(2);
    cluster.command(0, admin::Command::CreateDatabase(DatabaseId::default())).expect("the name is free");
    cluster.command(0, pin("redis-0", 2)).expect("it is a member");
    let send = |cluster: &mut Cluster| {
        let commands = argument_lists(Mode::Transaction, &["SET k 1", "OBJECT ENCODING k"]);
        let request = cluster.nodes[0].submit(Work::Commands(commands).into());
        cluster.run_ms(2_000);
        result(&mut cluster.nodes[0], request).map(|result| result.values)
    };
    assert_eq!(send(&mut cluster), Ok(vec![Value::OK, Value::bulk("int")]));
}

#[test]
fn argument_lists_and_their_values_have_frozen_bytes() {
    let commands = argument_lists(Mode::Transaction, &["GET k"]);
    let request =
        ClientRequest { id: 0, wait_ms: 0, token: None, home: None, request: Request::Redis(commands.clone()) };
    let frame = b"Q\x01\x00\x00\x00\x28\x05\x01\x01\x00\x02\x03GET\x01k\x00\x00\x00\x00\x00";
    assert_eq!(postcard::to_vec(&commands).unwrap(), frame[6..]);
    assert_eq!(ClientRequest::decode(frame), Ok(request));
    for first_letter in *b"XS" {
        let mut invalid = *frame;
        invalid[12] = first_letter;
        assert!(ClientRequest::decode(&invalid).is_err(), "an unknown command or a wrong arity");
    }

    let replies = commands.replies(vec![Value::bulk("v")], Written { dot: None, hlc: None, token: Bytes::new() });
    let encoded = postcard::to_vec(&replies).unwrap();
    assert_eq!(encoded, b"\x01\x02\x01\x03\x03\x01v\x00\x00\x00\x00");
    assert_eq!(postcard::from_bytes::<Replies>(&encoded).unwrap().with_decoded_values(), replies);
}

#[test]
fn the_sweeper_keeps_what_an_unreachable_member_may_extend_or_increment() {
    let mut cluster = Cluster::connected(2);
    run(&mut cluster.nodes[1], [add("session", 0..2), expire("session", 5_000), increment("n")]);
    cluster.run_ms(1_000);
    cluster.isolate(&[1]);
    run(&mut cluster.nodes[1], [expire("session", 200_000), increment("n")]);
    run(&mut cluster.nodes[0], [delete("n")]);
    cluster.run_ms(150_000);
    cluster.heal();
    let replies = run(&mut cluster.nodes[0], [on("session", Operation::CountMembers), increment("n"), delete("n")]);
    assert_eq!(replies, [Integer(2), Integer(2), Integer(1)]);
    cluster.run_ms(200_000);
    assert_eq!(cluster.nodes.iter().map(records).sum::<usize>(), 0);
}

/// Lets 30 s pass, and returns how many pages of databases the sweeping node has scanned.
fn pages_scanned(cluster: &mut Cluster) -> usize {
    cluster.nodes[0].scanned.clear();
    cluster.live_ms(30_000);
    cluster.nodes[0].scanned.iter().filter(|keyspace| keyspace.is_redis()).count()
}

#[test]
fn a_database_is_scanned_only_if_it_can_have_garbage() {
    let mut cluster = Cluster::connected(2);
    run(&mut cluster.nodes[1], [set("a", "v"), add("set", 0..2)]);
    assert_eq!(pages_scanned(&mut cluster), 1);
    run(&mut cluster.nodes[1], [set("a", "w"), set("b", "v"), add("set", 2..4)]);
    assert_eq!(pages_scanned(&mut cluster), 0);
    let before = records(&cluster.nodes[0]);

    run(&mut cluster.nodes[1], [expire("a", 105_000)]);
    assert_eq!([(); 2].map(|()| pages_scanned(&mut cluster)), [1, 0]);
    cluster.crash(0);
    assert_eq!(pages_scanned(&mut cluster), 1);
    cluster.live_ms(60_000);
    assert_eq!(records(&cluster.nodes[0]), before - 1);
    assert_eq!(pages_scanned(&mut cluster), 0);
}

#[test]
fn a_deadline_that_arrives_in_a_snapshot_is_swept() {
    let mut cluster = Cluster::connected(2);
    run(&mut cluster.nodes[1], [set("expiring", "v"), set("other", "v")]);
    assert_eq!(pages_scanned(&mut cluster), 1);
    cluster.isolate(&[1]);
    run(&mut cluster.nodes[1], [expire("expiring", 20_000)]);
    (0..100).for_each(|number| _ = run(&mut cluster.nodes[1], [set("other", &number.to_string())]));
    cluster.cut_log(1);
    cluster.heal();
    cluster.live_ms(60_000);
    assert_eq!((cluster.joins, records(&cluster.nodes[0])), (1, 1));
}

#[test]
fn only_different_values_and_types_reach_the_ledger() {
    let mut cluster = Cluster::connected(2);
    cluster.isolate(&[1]);
    for (node, (own, mixed)) in cluster.nodes.iter_mut().zip([("a", set("mixed", "v")), ("b", add("mixed", 0..1))]) {
        let field = on("hash", Operation::SetFields(vec![(own.into(), "v".into())]));
        run(node, [field, expire("hash", 60_000), add("set", 0..2), increment("n"), set("string", own), mixed]);
    }
    cluster.heal();
    run(&mut cluster.nodes[0], [FLUSH]);
    let mut keys: Vec<_> =
        settled_in_log_of(&cluster.nodes[0]).iter().map(|one| one.key.logical_key().to_vec()).collect();
    keys.sort();
    assert_eq!(keys, [&b"mixed"[..], b"string"]);
}

#[test]
fn scores_that_merge_reach_neither_the_ledger_nor_the_counters() {
    let mut cluster = Cluster::connected(2);
    cluster.isolate(&[1]);
    let lines = [["ZADD best GT 900 m", "ZADD mixed GT 900 m"], ["ZADD best GT 700 m", "ZADD mixed 700 m"]];
    for (node, lines) in cluster.nodes.iter_mut().zip(lines) {
        let request = node.submit(Work::Commands(argument_lists(Mode::Transaction, &lines)).into());
        result(node, request).expect("it succeeds");
    }
    cluster.heal();
    for at in 0..2 {
        let score = values_at(&mut cluster, at, argument_lists(Mode::Single, &["ZSCORE best m"]));
        assert_eq!(score, Ok(vec![Value::Double(900.0.into())]));
        let node = &mut cluster.nodes[at];
        let records = node.replica.storage().all_records().iter();
        let open = records.filter(|(key, record)| open_entry(key, record).is_some());
        assert!(open.map(|(key, _)| key.logical_key().to_vec()).eq([b"mixed".to_vec()]));
        assert_eq!(node.conflict_rates().iter().map(|rate| rate.total.conflicts).sum::<u64>(), 1);
    }
    run(&mut cluster.nodes[0], [FLUSH]);
    let settled = settled_in_log_of(&cluster.nodes[0]);
    assert!(settled.iter().map(|one| one.key.logical_key().to_vec()).eq([b"mixed".to_vec()]), "{settled:?}");
    assert_eq!(records(&cluster.nodes[0]), 0);
}

/// One of each kind of stored value, after its record key and its path.
pub(crate) fn stored_samples() -> Vec<(&'static str, Vec<u8>)> {
    let mut node = Node::founded(1);
    // The frozen samples name GTIDs that follow four write sets.
    node.put("k", "v").expect("it is writable");
    let field = || vec![on("h\0", Operation::SetFields(vec![("f".into(), "v".into())]))];
    let steps = [
        ("string", Part::Value, vec![set("k", "v")]),
        ("ttl-of-own-string", Part::Ttl, vec![set("k", "5"), expire("k", 1_000)]),
        ("ttl-of-string", Part::Ttl, vec![expire("k", 2_000)]),
        ("total", Part::Totals, vec![increment("k")]),
        ("kept", Part::Kept, vec![increment("k")]),
        ("marks", Part::Marks, vec![delete("k")]),
        ("field", Part::Value, field()),
        ("hash-marker", Part::Marker(HASH), field()),
        ("member", Part::Value, vec![add("s", 0..1)]),
        ("set-marker", Part::Marker(SET), vec![add("s", 0..1)]),
        ("ttl-of-key", Part::Ttl, vec![expire("s", 1_000)]),
    ];
    let sample = |(name, part, commands): (&'static str, Part, Vec<Command>)| {
        // Only the totals of another origin are marked.
        if part == Part::Marks {
            node.restart();
        }
        run(&mut node, commands);
        let change = node.last_own().changes.into_iter().rfind(|change| Part::of(&change.field) == Some(part));
        let change = change.expect("the commands write this part");
        let value = change.effect.value().expect("it is a put");
        (name, [change.record_key().as_bytes(), part.path().as_bytes(), value].concat())
    };
    steps.map(sample).into()
}
