//! What holds for every row of the table.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_redis::{Flag, Invocation, KeySpec, Place, Value, command_named, commands};
use proptest::prelude::*;
use proptest::sample::select;

use super::site::Site;

pub(crate) const NOW_MS: u64 = 1_000_000;

/// Keys, numbers and the options of all commands.
const WORDS: [&[&str]; 3] = [
    &["string", "hash", "set", "zset", "absent", "f"],
    &["0", "1", "2", "-1", "2000000", "9223372036854775807", "-9223372036854775808"],
    &[
        "nx", "XX", "gt", "lt", "get", "ex", "px", "exat", "pxat", "keepttl", "persist", "match", "count", "type",
        "list", "novalues", "sync", "replace", "*", "incr", "min", "limit", "byscore", "bit", "not", "i64",
    ],
];

pub(crate) fn invocation(line: &str) -> Invocation {
    Invocation::new(line.split(' ').map(str::to_owned)).unwrap()
}

/// A site with one key of each type.
pub(crate) fn filled() -> Site {
    let mut site = Site::new(1);
    for line in ["SET string 5", "HSET hash f 1 1 text", "SADD set f 1", "EXPIRE hash 1000"] {
        site.invoke(NOW_MS, invocation(line));
    }
    site
}

/// Any command with a valid number of plausible arguments.
pub(crate) fn any_invocation() -> impl Strategy<Value = Invocation> {
    let word = select(&WORDS[..]).prop_flat_map(select);
    let words = prop::collection::vec(word, 8);
    (select(commands()), select(WORDS[0]), words, 0..4_usize).prop_map(|(spec, key, words, more)| {
        let len = spec.arity.unsigned_abs() as usize + if spec.arity < 0 { more } else { 0 };
        Invocation::new([spec.name, key].into_iter().chain(words).take(len)).unwrap()
    })
}

#[test]
fn every_command_has_one_row_and_either_reads_or_writes() {
    for spec in commands() {
        assert!(std::ptr::eq(command_named(spec.name.to_uppercase().as_bytes()).unwrap(), *spec), "{spec:?}");
        assert_ne!(spec.flags.contains(&Flag::Read), spec.flags.contains(&Flag::Write), "{spec:?}");
    }
}

#[test]
fn unknown_commands_and_wrong_arities_are_rejected() {
    for words in [&[][..], &["nosuch"], &["get"], &["get", "a", "b"], &["set", "a"]] {
        assert!(Invocation::new(words.iter().copied()).is_err(), "{words:?}");
    }
}

#[test]
fn the_row_and_the_options_give_the_keys_and_the_flags() {
    for (line, keys, values, is_conditional, writes) in [
        ("GET a", "a", 1, false, false),
        ("MGET a b c", "a b c", 3, false, false),
        ("HMGET a f g", "a", 2, false, false),
        ("MSETNX a 1 b 2", "a b", 0, true, true),
        ("RENAME a b", "a b", 0, false, true),
        ("SET a nx", "a", 0, false, true),
        ("SET a 1 NX GET", "a", 1, true, true),
        ("GETEX a", "a", 1, false, false),
        ("GETEX a PERSIST", "a", 1, false, true),
        ("KEYS a", "", usize::MAX, false, false),
    ] {
        let invocation = invocation(line);
        assert!(invocation.keys().eq(keys.split_whitespace()), "{line}");
        let found = (invocation.returned_values_max(), invocation.has(Flag::Conditional), invocation.writes());
        assert_eq!(found, (values, is_conditional, writes), "{line}");
    }
    assert_eq!(invocation("SCAN 7").cursor().unwrap(), "7");
    assert_eq!(invocation("HSCAN a 7").cursor().unwrap(), "7");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, failure_persistence: None, ..ProptestConfig::default() })]

    /// Another site may have extended the keys, so only a command that asks for it can remove their values.
    #[test]
    fn a_command_that_finds_only_expired_keys_and_creates_none_writes_nothing(invocation in any_invocation()) {
        let name = invocation.spec().name;
        let deletes = ["del", "unlink", "getdel", "flushdb", "set", "bitop"].contains(&name) || name.ends_with("store");
        let mut before = filled();
        for line in ["ZADD zset 1 f", "RPUSH f 1", "XADD absent 1 f v"] {
            before.invoke(NOW_MS, self::invocation(line));
        }
        for key in WORDS[0] {
            before.invoke(NOW_MS, self::invocation(&format!("PEXPIRE {key} 1")));
        }
        let mut site = before.clone();
        site.invoke(NOW_MS + 1, invocation);
        let is_empty = site.invoke(NOW_MS + 1, self::invocation("DBSIZE")) == Value::Integer(0);
        prop_assert!(deletes || !is_empty || site.records == before.records);
    }

    /// Authorization and routing rely on this.
    #[test]
    fn a_command_changes_only_the_keys_of_its_row_and_none_if_it_reads_or_fails(invocation in any_invocation()) {
        let mut before = filled();
        before.invoke(NOW_MS, self::invocation("ZADD zset 1 f inf 1"));
        let mut site = before.clone();
        let value = site.invoke(NOW_MS, invocation.clone());
        let records = before.records.keys().chain(site.records.keys());
        let changed = records.filter(|key| before.records.get(*key) != site.records.get(*key));
        let changed: BTreeSet<Bytes> = changed.map(|key| Place::parse(key).unwrap().key.into_owned().into()).collect();
        if !invocation.writes() || matches!(value, Value::Error(_)) {
            prop_assert!(changed.is_empty());
        } else if invocation.spec().keys != KeySpec::Database {
            let written = invocation.key_accesses().filter(|(_, is_written)| *is_written);
            prop_assert!(changed.is_subset(&written.map(|(key, _)| key.clone()).collect()));
        }
    }
}

#[test]
fn a_command_is_timed_if_it_derives_a_value_from_the_present_time() {
    let is_timed = |command: &str| Invocation::new(command.split(' ').map(str::to_owned)).unwrap().is_timed();
    for command in ["SET k v NX px 5", "GETEX k EX 5", "PEXPIRE k 5", "TTL k", "XAUTOCLAIM s g c 5 0", "EVAL x 0"] {
        assert!(is_timed(command), "{command}");
    }
    for command in ["SET ex px", "SET k v PXAT 5", "GETEX k PERSIST", "EXPIREAT k 5", "RPUSH k ex", "XACK s g 1"] {
        assert!(!is_timed(command), "{command}");
    }
}
