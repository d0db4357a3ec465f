//! Sends the same random commands to `redis-server` and to a node, and compares the replies.
//!
//! `POLYARCH_SEED` repeats a run, and `POLYARCH_SEQUENCES` sets its length.

use std::time::{SystemTime, UNIX_EPOCH};

use redis::{Cmd, Connection, Value};

use super::stream_templates;
use super::templates::{BLOCKING, CHOICES, FINAL_READS, MIXES, NOT_COMPARED};
use crate::certified::group::{VOTERS, other_voters};
use crate::import::redis_fixture::RedisServer;
use crate::support::redis::Redis;
use crate::support::writers::{Rng, size};

const DEADLINE_STEP_SECONDS: i64 = 1_000_000;
const SEQUENCE_STEPS: usize = 60;

type Words = Vec<&'static str>;

#[test]
#[ignore = "needs redis-server and openssl"]
fn random_commands_get_the_replies_of_redis() {
    let cluster = super::cluster(1);
    compare_with_redis(cluster.redis(1), 180, with_explicit_ids);
}

/// An active-active database generates sequence numbers that name its server.
fn with_explicit_ids(mut commands: Vec<Words>) -> Vec<Words> {
    let generated = commands.iter_mut().flatten().filter(|word| word.ends_with("-*"));
    for (seq, word) in generated.enumerate() {
        *word = word.replace('*', &seq.to_string()).leak();
    }
    commands
}

fn compare_with_redis(mut node: Redis, sequences: u64, adapt: fn(Vec<Words>) -> Vec<Words>) {
    let (seed, mut rng) = Rng::from_environment();
    let (_server, mut reference) = RedisServer::start();
    for (_, mix) in (0..size("POLYARCH_SEQUENCES", sequences)).zip(MIXES.iter().cycle()) {
        let commands = adapt(sequence(&mix.concat(), &mut rng));
        let expected = replies(&mut reference.0, &commands);
        let actual = replies(&mut node.0, &commands);
        if let Some(at) = (0..commands.len()).find(|at| actual[*at] != expected[*at]) {
            let history: String = commands[..=at].iter().map(|words| format!("{words:?}\n")).collect();
            panic!("POLYARCH_SEED={seed}\n{history}Redis:    {}\nPolyarch: {}", expected[at], actual[at]);
        }
    }
}

#[test]
#[ignore = "needs redis-server and openssl"]
fn sparse_and_dense_hyperloglogs_move_between_redis_and_a_node() {
    let (_server, mut reference) = RedisServer::start();
    let cluster = super::cluster(1);
    let mut node = cluster.redis(1);
    let mut servers = [&mut reference.0, &mut node.0];
    for len in [1, 300, 1_000, 5_000, 30_000] {
        let elements: Vec<String> = (0..len).map(|element| format!("{len}-{element}")).collect();
        let mut pipeline = redis::pipe();
        pipeline.pfadd("k", &elements).ignore().pfcount("k").get("k");
        let [theirs, ours] = servers.each_mut().map(|server| pipeline.query::<(u64, Vec<u8>)>(*server).unwrap());
        assert_eq!(ours.0, theirs.0);
        for (server, (count, string)) in servers.iter_mut().zip([ours, theirs]) {
            let mut pipeline = redis::pipe();
            pipeline.set("k", string).ignore().pfadd("k", &elements).pfcount("k");
            assert_eq!(pipeline.query::<(u64, u64)>(*server).unwrap(), (0, count));
        }
    }
}

#[test]
fn every_data_command_has_a_template() {
    let cluster = super::cluster(1);
    let templates = MIXES.concat().concat();
    let covered: Vec<&str> = templates.iter().chain(NOT_COMPARED).filter_map(|line| line.split(' ').next()).collect();
    let mut names = Vec::new();
    for row in redis::cmd("COMMAND").query::<Vec<Vec<Value>>>(&mut cluster.redis(1).0).unwrap() {
        if let [Value::BulkString(name), _, Value::Array(flags), ..] = &row[..]
            && ["readonly", "write"].iter().any(|flag| flags.contains(&Value::SimpleString(flag.to_string())))
        {
            names.push(String::from_utf8_lossy(name).to_uppercase());
        }
    }
    assert!(!names.is_empty());
    names.retain(|name| !covered.contains(&name.as_str()));
    assert!(names.is_empty(), "{names:?} have no template");
}

/// A sequence on strings, hashes, sets and keys. It stores no value with a deadline that has passed, for which the versions
/// of Redis have different events.
pub(super) fn commands_with_events(rng: &mut Rng) -> Vec<Words> {
    let mut commands = sequence(&MIXES[0].concat(), rng);
    commands.retain(|words| words[0] != "SET" || !words.contains(&"1000"));
    commands
}

/// Commands and transactions that start from an empty database.
fn sequence(templates: &[&'static str], rng: &mut Rng) -> Vec<Words> {
    let mut commands = vec![vec!["FLUSHALL"]];
    for _ in 0..SEQUENCE_STEPS {
        let first = expand(pick(templates, rng), rng);
        if rng.below(10) > 0 && !BLOCKING.contains(&first[0]) {
            commands.push(first);
            continue;
        }
        commands.extend([vec!["MULTI"], first]);
        for _ in 0..rng.below(6) {
            commands.push(expand(pick(templates, rng), rng));
        }
        commands.push(vec![if rng.below(8) == 0 { "DISCARD" } else { "EXEC" }]);
    }
    for key in choices("<key>").unwrap() {
        for read in FINAL_READS {
            let mut words = expand(read, rng);
            words.insert(1, expand(key, rng)[0]);
            commands.push(words);
        }
    }
    commands
}

fn expand(template: &'static str, rng: &mut Rng) -> Words {
    let mut words = Vec::new();
    for word in template.split(' ').filter(|word| !word.is_empty()) {
        match choices(word) {
            Some(choices) => words.extend(expand(pick(choices, rng), rng)),
            None if word == "<empty>" => words.push(""),
            None if word.starts_with('<') => panic!("{word} is not in CHOICES"),
            None => words.push(word),
        }
    }
    words
}

fn choices(placeholder: &str) -> Option<&'static [&'static str]> {
    CHOICES.iter().chain(stream_templates::CHOICES).find(|(name, _)| *name == placeholder).map(|(_, choices)| *choices)
}

fn pick(choices: &[&'static str], rng: &mut Rng) -> &'static str {
    choices[rng.below(choices.len() as u64) as usize]
}

/// Sends the commands as one pipeline, and returns the normalized reply to each.
pub(super) fn replies(connection: &mut Connection, commands: &[Words]) -> Vec<String> {
    let packed: Vec<u8> = commands.iter().flat_map(|words| Cmd::new().arg(words).get_packed_command()).collect();
    connection.send_packed_command(&packed).unwrap();
    let mut queued = Vec::new();
    let mut replies = Vec::new();
    for words in commands {
        let reply = connection.recv_response().unwrap();
        match (words[0], &reply) {
            ("MULTI", _) => queued.clear(),
            (name, Value::SimpleString(text)) if text == "QUEUED" => queued.push(name),
            _ => {}
        }
        replies.push(match (words[0], &reply) {
            ("EXEC", Value::Array(results)) if results.len() == queued.len() => {
                queued.iter().zip(results).map(|(name, result)| normalized(name, result) + "; ").collect()
            }
            (name, _) => normalized(name, &reply),
        });
    }
    replies
}

/// A reply without what Redis does not promise: orders, random choices, the texts of errors, and the current time.
fn normalized(command: &str, reply: &Value) -> String {
    let has_scores = command.starts_with('Z') || command.starts_with("BZ");
    let reply = &if has_scores { with_shortest_floats(reply) } else { reply.clone() };
    match (command, reply) {
        (_, Value::ServerError(error)) => error.code().to_owned(),
        ("TTL", Value::Int(seconds @ 0..)) => deadline_step(*seconds),
        ("PTTL", Value::Int(milliseconds @ 0..)) => deadline_step(milliseconds / 1_000),
        ("KEYS" | "HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF", Value::Array(items)) => {
            sorted(items, 1)
        }
        ("SPOP" | "SRANDMEMBER" | "HRANDFIELD" | "ZRANDMEMBER", Value::Array(items)) => sorted(items, 1),
        ("XINFO" | "XPENDING", _) => format!("{:?}", stream_templates::comparable(reply)),
        ("RANDOMKEY", Value::BulkString(_)) => "a key".to_owned(),
        ("HGETALL", Value::Array(items)) => sorted(items, 2),
        ("SCAN" | "SSCAN" | "HSCAN" | "ZSCAN", Value::Array(page)) => match &page[..] {
            [cursor, Value::Array(items)] => {
                format!("{cursor:?} {}", sorted(items, if matches!(command, "HSCAN" | "ZSCAN") { 2 } else { 1 }))
            }
            _ => format!("{reply:?}"),
        },
        _ => format!("{reply:?}"),
    }
}

/// Before version 7.2, Redis prints 17 digits of a score, and the sign of zero.
fn with_shortest_floats(reply: &Value) -> Value {
    match reply {
        Value::Array(items) => Value::Array(items.iter().map(with_shortest_floats).collect()),
        Value::BulkString(text) => match String::from_utf8_lossy(text).parse::<f64>() {
            Ok(number) => Value::Double(number + 0.0),
            Err(_) => reply.clone(),
        },
        _ => reply.clone(),
    }
}

fn sorted(items: &[Value], group_length: usize) -> String {
    let mut groups: Vec<String> = items.chunks(group_length).map(|group| format!("{group:?}")).collect();
    groups.sort();
    format!("[{}]", groups.join(", "))
}

/// The deadline that a time to live stands for.
fn deadline_step(ttl_seconds: i64) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    format!("deadline {}", (now + ttl_seconds + DEADLINE_STEP_SECONDS / 2) / DEADLINE_STEP_SECONDS)
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs redis-server and openssl"]
    fn random_commands_get_the_replies_of_redis_in_a_certified_database_at_a_follower() {
        let cluster = crate::redis::certified::cluster(3, "");
        let [follower, _] = other_voters(cluster.wait_for_voters(&VOTERS));
        compare_with_redis(cluster.redis(follower), MIXES.len() as u64, |commands| commands);
    }
}
