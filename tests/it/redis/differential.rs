//! Sends the same random commands to `redis-server` and to a node, and compares the replies.
//!
//! `POLYARCH_SEED` repeats a run, and `POLYARCH_SEQUENCES` sets its length.

use std::time::{SystemTime, UNIX_EPOCH};

use redis::{Cmd, Connection, Value};

use crate::import::redis_fixture::RedisServer;
use crate::support::writers::{Rng, size};

/// A word in angle brackets is replaced by one of its [`CHOICES`]. A command that is listed twice is twice as frequent.
#[rustfmt::skip]
const COMMANDS: &[&str] = &[
    "SET <key> <value>", "SET <key> <value> <set-condition> <set-deadline> <get>", "SETNX <key> <value>",
    "GET <key>", "GETSET <key> <value>", "GETDEL <key>", "GETEX <key> <getex-deadline>", "MGET <keys>",
    "MSET <pairs>", "MSETNX <pairs>", "APPEND <key> <value>", "STRLEN <key>", "GETRANGE <key> <index> <index>",
    "SUBSTR <key> <index> <index>", "SETRANGE <key> <index> <value>",

    "INCR <key>", "DECR <key>", "INCRBY <key> <number>", "DECRBY <key> <number>",

    "HSET <key> <fields>", "HSET <key> <fields>", "HMSET <key> <fields>", "HSETNX <key> <name> <value>",
    "HGET <key> <name>", "HMGET <key> <names>", "HGETALL <key>", "HKEYS <key>", "HVALS <key>", "HLEN <key>",
    "HDEL <key> <names>", "HEXISTS <key> <name>", "HSTRLEN <key> <name>", "HINCRBY <key> <name> <number>",
    "HSCAN <key> 0 <match> COUNT 1000",

    "SADD <key> <names>", "SADD <key> <names>", "SREM <key> <names>", "SMEMBERS <key>", "SCARD <key>",
    "SISMEMBER <key> <name>", "SMISMEMBER <key> <names>", "SINTER <keys>", "SUNION <keys>", "SDIFF <keys>",
    "SSCAN <key> 0 <match> COUNT 1000",

    // DBSIZE is missing, because Redis counts expired keys until it comes across them.
    "DEL <keys>", "DEL <key>", "UNLINK <keys>", "EXISTS <keys>", "TOUCH <keys>", "TYPE <key>", "KEYS <pattern>",
    "RENAME <key> <key>", "RENAMENX <key> <key>", "SCAN 0 <match> COUNT 1000",
    "COPY <key> <key>", "COPY <key> <key> REPLACE", "RANDOMKEY",

    "EXPIREAT <key> <seconds> <expire-condition>", "PEXPIREAT <key> <milliseconds> <expire-condition>",
    "EXPIREAT <key> <seconds>", "EXPIRE <key> <not-positive>", "PERSIST <key>",
    "TTL <key>", "PTTL <key>", "EXPIRETIME <key>", "PEXPIRETIME <key>",
];

/// Words are separated by spaces, so `<empty>` stands for an empty argument. Deadlines have passed, or are multiples of
/// [`DEADLINE_STEP_SECONDS`] in the next century, so no reply depends on the moment of a command.
#[rustfmt::skip]
const CHOICES: &[(&str, &[&str])] = &[
    ("<key>", &["a", "b", "ab", "a\0", "<empty>"]),
    ("<keys>", &["<key>", "<key> <key>", "<key> <key> <key>"]),
    ("<name>", &["f", "g", "1", "\0/~\r\n", "<empty>"]),
    ("<names>", &["<name>", "<name> <name>", "<name> <name> <name>"]),
    ("<value>", &["<number>", "<number>", "text", "é\0\r\n", "<empty>"]),
    ("<number>", &["0", "1", "-1", "7", "-40", "<unusual-number>"]),
    ("<unusual-number>", &["9223372036854775807", "-9223372036854775808", "9223372036854775808", "007", "+1", "1.5"]),
    ("<pairs>", &["<key> <value>", "<key> <value> <key> <value>"]),
    ("<fields>", &["<name> <value>", "<name> <value> <name> <value>"]),
    ("<index>", &["0", "1", "2", "-1", "-3", "50"]),
    ("<pattern>", &["*", "a*", "?", "[a-f]*", "[^a]"]),
    ("<match>", &["", "MATCH <pattern>"]),
    ("<seconds>", &["5000000000", "5001000000", "5002000000", "1000"]),
    ("<milliseconds>", &["5000000000000", "5001000000000", "5003000000000", "1000"]),
    ("<not-positive>", &["0", "-1"]),
    ("<expire-condition>", &["NX", "XX", "GT", "LT", "XX GT", "NX LT"]),
    ("<set-condition>", &["", "", "NX", "XX"]),
    ("<set-deadline>", &["", "KEEPTTL", "KEEPTTL", "EXAT <seconds>", "PXAT <milliseconds>", "EX <not-positive>"]),
    ("<get>", &["", "GET"]),
    ("<getex-deadline>", &["", "PERSIST", "EXAT <seconds>", "PXAT <milliseconds>"]),
];

/// The reads that show the state of each key at the end of a sequence.
const FINAL_READS: [&str; 4] = ["GET", "HGETALL", "SMEMBERS", "PEXPIRETIME"];
const DEADLINE_STEP_SECONDS: i64 = 1_000_000;
const SEQUENCE_STEPS: usize = 60;

type Words = Vec<&'static str>;

#[test]
fn random_commands_get_the_replies_of_redis() {
    let (seed, mut rng) = Rng::from_environment();
    let (_server, mut reference) = RedisServer::start();
    let cluster = super::cluster(1);
    let mut node = cluster.redis(1);
    for _ in 0..size("POLYARCH_SEQUENCES", 60) {
        let commands = sequence(&mut rng);
        let expected = replies(&mut reference.0, &commands);
        let actual = replies(&mut node.0, &commands);
        if let Some(at) = (0..commands.len()).find(|at| actual[*at] != expected[*at]) {
            let history: String = commands[..=at].iter().map(|words| format!("{words:?}\n")).collect();
            panic!("POLYARCH_SEED={seed}\n{history}Redis:    {}\nPolyarch: {}", expected[at], actual[at]);
        }
    }
}

/// Commands and transactions that start from an empty database.
fn sequence(rng: &mut Rng) -> Vec<Words> {
    let mut commands = vec![vec!["FLUSHALL"]];
    for _ in 0..SEQUENCE_STEPS {
        if rng.below(10) > 0 {
            commands.push(expand(pick(COMMANDS, rng), rng));
            continue;
        }
        commands.push(vec!["MULTI"]);
        for _ in 0..rng.below(7) {
            commands.push(expand(pick(COMMANDS, rng), rng));
        }
        commands.push(vec![if rng.below(8) == 0 { "DISCARD" } else { "EXEC" }]);
    }
    for key in choices("<key>").unwrap() {
        commands.extend(FINAL_READS.map(|read| [vec![read], expand(key, rng)].concat()));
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
    CHOICES.iter().find(|(name, _)| *name == placeholder).map(|(_, choices)| *choices)
}

fn pick(choices: &[&'static str], rng: &mut Rng) -> &'static str {
    choices[rng.below(choices.len() as u64) as usize]
}

/// Sends the commands as one pipeline, and returns the normalized reply to each.
fn replies(connection: &mut Connection, commands: &[Words]) -> Vec<String> {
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
    match (command, reply) {
        (_, Value::ServerError(error)) => error.code().to_owned(),
        ("TTL", Value::Int(seconds @ 0..)) => deadline_step(*seconds),
        ("PTTL", Value::Int(milliseconds @ 0..)) => deadline_step(milliseconds / 1_000),
        ("KEYS" | "HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF", Value::Array(items)) => {
            sorted(items, 1)
        }
        ("RANDOMKEY", Value::BulkString(_)) => "a key".to_owned(),
        ("HGETALL", Value::Array(items)) => sorted(items, 2),
        ("SCAN" | "SSCAN" | "HSCAN", Value::Array(page)) => match &page[..] {
            [cursor, Value::Array(items)] => {
                format!("{cursor:?} {}", sorted(items, if command == "HSCAN" { 2 } else { 1 }))
            }
            _ => format!("{reply:?}"),
        },
        _ => format!("{reply:?}"),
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
