//! The command table, and the rules of `redis` keyspaces for concurrent commands.

mod certified;
mod deadlines;
mod histories;
mod indexes;
mod lists;
mod long_names;
mod merges;
mod model;
mod replies;
mod site;
mod streams;
mod table;
mod typed;

use bytes::Bytes;
use polyarch_redis::{Command, ExpireIf, Expiry, Operation};

use site::KEY;

/// Parses a command without its key. `SET` takes an optional lifetime in milliseconds.
fn command(text: &str) -> Command {
    let bytes = |word: &str| Bytes::copy_from_slice(word.as_bytes());
    let set = |value, expiry| Operation::Set {
        value: bytes(value),
        expiry: Some(expiry),
        if_exists: None,
        returns_old: false,
    };
    let operation = match text.split(' ').collect::<Vec<_>>()[..] {
        ["DEL"] => return Command::Delete(vec![KEY.into()]),
        ["SET", value] => set(value, Expiry::Never),
        ["SET", value, ttl_ms] => set(value, Expiry::In(ttl_ms.parse().unwrap())),
        ["INCRBY", amount] => Operation::Increment(amount.parse().unwrap()),
        ["HSET", field, value] => Operation::SetFields(vec![(bytes(field), bytes(value))]),
        ["HINCRBY", field, amount] => Operation::IncrementField(bytes(field), amount.parse().unwrap()),
        ["HDEL", field] => Operation::RemoveFields(vec![bytes(field)]),
        ["SADD", member] => Operation::AddMembers(vec![bytes(member)]),
        ["SREM", member] => Operation::RemoveMembers(vec![bytes(member)]),
        ["PEXPIRE", ttl_ms] => Operation::Expire(Expiry::In(ttl_ms.parse().unwrap()), ExpireIf::default()),
        ["PERSIST"] => Operation::Expire(Expiry::Never, ExpireIf::default()),
        _ => panic!("unknown command {text}"),
    };
    Command::Key(KEY.into(), operation)
}
