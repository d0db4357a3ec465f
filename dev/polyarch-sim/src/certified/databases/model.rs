//! A sequential model of the commands that the clients send. Every value is a number.

use std::collections::BTreeMap;

use polyarch_redis::Value;

use super::requests::{Request, TTL_MS};

/// The numbers in a reply. `OK` is 1, and nil has none.
pub(super) type Reply = Vec<i64>;

/// The keys of a database, including those whose expiry no command has noticed.
pub(super) type State = BTreeMap<String, Entry>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Entry {
    /// A string's value, or a collection's elements. Those of a set are sorted.
    pub(super) items: Vec<i64>,
    pub(super) deadline_ms: Option<u64>,
}

impl Entry {
    pub(super) fn has_expired(&self, time_ms: u64) -> bool {
        self.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= time_ms)
    }
}

pub(super) fn reply_of(value: &Value) -> Reply {
    match value {
        Value::Null | Value::NullArray => Vec::new(),
        Value::Status(_) => vec![1],
        Value::Integer(number) => vec![*number],
        Value::Double(score) => vec![score.get() as i64],
        Value::Bulk(digits) => vec![number(std::str::from_utf8(digits).expect("a client wrote it"))],
        Value::Array(items) | Value::Pairs(items) => items.iter().flat_map(reply_of).collect(),
        Value::Set(items) => {
            let mut members: Reply = items.iter().flat_map(reply_of).collect();
            members.sort_unstable();
            members
        }
        _ => panic!("no request can have the reply {value:?}"),
    }
}

fn number(digits: &str) -> i64 {
    digits.parse().expect("every value is a number")
}

/// Runs a request at one time, and returns the next state and the replies.
pub(super) fn run(state: &State, request: &Request, time_ms: u64) -> (State, Vec<Reply>) {
    let mut next = state.clone();
    let replies = request.commands().map(|command| run_command(&mut next, command, time_ms)).collect();
    (next, replies)
}

fn run_command(state: &mut State, command: &str, time_ms: u64) -> Reply {
    let words: Vec<&str> = command.split(' ').collect();
    let Some(&key) = words.get(1) else {
        assert_eq!(command, "FLUSHDB");
        state.clear();
        return vec![1];
    };
    let mut entry = state.remove(key).filter(|entry| !entry.has_expired(time_ms)).unwrap_or_default();
    let exists = !entry.items.is_empty();
    let reply = match words[..] {
        ["GET" | "LRANGE" | "ZRANGE" | "SMEMBERS", ..] => entry.items.clone(),
        ["SET", _, _, "NX", ..] if exists => Vec::new(),
        ["SET", _, value, ..] => {
            entry =
                Entry { items: vec![number(value)], deadline_ms: words.contains(&"PX").then_some(time_ms + TTL_MS) };
            vec![1]
        }
        ["DEL", _] => {
            entry.items.clear();
            vec![i64::from(exists)]
        }
        ["INCR", _] => {
            entry.items = vec![entry.items.first().unwrap_or(&0) + 1];
            entry.items.clone()
        }
        ["PEXPIRE", _, _, "NX"] => {
            let is_set = exists && entry.deadline_ms.is_none();
            entry.deadline_ms.get_or_insert(time_ms + TTL_MS);
            vec![i64::from(is_set)]
        }
        ["RPUSH", _, element] => {
            entry.items.push(number(element));
            vec![entry.items.len() as i64]
        }
        // A score equals its member.
        ["SADD" | "ZADD", .., member] => {
            entry.items.push(number(member));
            entry.items.sort_unstable();
            vec![1]
        }
        ["LPOP" | "LMOVE" | "ZPOPMIN", ..] if !exists => Vec::new(),
        ["LPOP", _] => vec![entry.items.remove(0)],
        ["ZPOPMIN", _] => vec![entry.items.remove(0); 2],
        ["LMOVE", _, target, "LEFT", "RIGHT"] => {
            let element = entry.items.remove(0);
            state.entry(target.to_owned()).or_default().items.push(element);
            vec![element]
        }
        _ => unreachable!("the model lacks {command}"),
    };
    if !entry.items.is_empty() {
        state.insert(key.to_owned(), entry);
    }
    reply
}
