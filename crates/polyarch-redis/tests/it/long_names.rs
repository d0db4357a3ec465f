//! Fields and members whose record keys are abbreviated.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_redis::{
    CopyPosition, EditError, HASH, Indexes, NAME_BYTES_MAX, Place, SORTED_SET, Transaction, Value, as_listed,
};
use proptest::prelude::*;
use proptest::sample::select;

use super::site::Site;
use super::table::{NOW_MS, invocation};

/// `@N` stands for the name with the rank `N`. With the key `k`, the first two are plain, and most others form one tie.
const NAMES: usize = 9;

fn name(rank: usize) -> String {
    let common = "x".repeat(NAME_BYTES_MAX - 2);
    format!("{common}{}", ["", "x", "x!", "x#", "xa", "xaa", "xb", "xc", "y0"][rank])
}

/// A reply as words, with `@N` for each name.
fn short(value: Value) -> String {
    match value {
        Value::Bulk(text) => match (0..NAMES).find(|rank| text == name(*rank)) {
            Some(rank) => format!("@{rank}"),
            None => text.escape_ascii().to_string(),
        },
        Value::Array(items) | Value::Set(items) | Value::Map(items) | Value::Pairs(items) => {
            items.into_iter().map(short).collect::<Vec<_>>().join(" ")
        }
        Value::Integer(number) => number.to_string(),
        other => format!("{other:?}"),
    }
}

fn expand(line: &str) -> String {
    let word = |word: &str| match word.split_once('@') {
        Some((start, rank)) => format!("{start}{}", name(rank.parse().unwrap())),
        None => word.to_owned(),
    };
    line.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

fn run(site: &mut Site, line: &str) -> String {
    short(site.invoke(NOW_MS, invocation(&expand(line))))
}

fn exchange(one: &mut Site, other: &mut Site) {
    one.pull(other, NOW_MS);
    other.pull(one, NOW_MS);
}

const COMMANDS: &[&str] = &[
    "ZADD k 0 @A 0 @B 0 @2 0 @4 0 @6",
    "ZADD k 0 @A 0 @B 0 @3 0 @5 0 @7",
    "ZINCRBY k 1 @A",
    "ZREM k @A",
    "ZRANK k @A",
    "ZREVRANK k @A",
    "ZRANGE k A B WITHSCORES",
    "ZRANGE k 1 0 BYSCORE REV LIMIT A B",
    "ZRANGEBYLEX k [@A (@B",
    "ZREVRANGEBYLEX k [@A (@B",
    "ZREMRANGEBYLEX k (@A [@B",
    "ZREMRANGEBYRANK k A B",
    "ZREMRANGEBYSCORE k 1 1",
    "ZPOPMIN k",
    "ZPOPMAX k 2",
    "ZUNION 2 k k WITHSCORES",
    "ZINTERSTORE k 2 k k AGGREGATE MIN",
];

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() })]

    /// The model runs the same commands on the short names `@0` to `@8`, which have the same order.
    #[test]
    fn long_members_have_the_order_of_their_whole_names(
        steps in prop::collection::vec((select(COMMANDS), 0..NAMES, 0..NAMES, 0..6_u8), 1..20),
    ) {
        let [mut site, mut model] = [1, 1].map(Site::new);
        for (template, a, b, action) in [(COMMANDS[0], 0, 8, 5), (COMMANDS[1], 1, 1, 5)].into_iter().chain(steps) {
            let (name, rest) = template.split_once(' ').unwrap();
            let word = |word: &str| if word.ends_with(['A', 'B']) { word.replace('A', &a.to_string()).replace('B', &b.to_string()) } else { word.to_owned() };
            let line = format!("{name} {}", rest.split(' ').map(word).collect::<Vec<_>>().join(" "));
            if action == 0 {
                site.indexes = Indexes::default();
            } else if action == 1 {
                site.transaction(NOW_MS).run(&mut site, &mut invocation(&expand(&line))).unwrap();
                site.refresh_indexes();
                continue;
            }
            for line in [&line, "ZRANGE k 0 -1"] {
                prop_assert_eq!(run(&mut site, line), short(model.invoke(NOW_MS, invocation(line))), "{}", line);
            }
        }
    }
}

#[test]
fn every_command_of_hashes_and_sets_returns_whole_names() {
    let mut site = Site::new(1);
    for (line, reply) in [
        ("HSET h @4 1", "1"),
        ("HINCRBY h @4 2", "3"),
        ("HINCRBYFLOAT h @4 0.5", "3.5"),
        ("HEXISTS h @5", "0"),
        ("HRANDFIELD h 1 WITHVALUES", "@4 3.5"),
        ("HGETALL h", "@4 3.5"),
        ("HDEL h @4 @5", "1"),
        ("SADD s @1 @4 @5 @4", "3"),
        ("SMOVE s other @1", "1"),
        ("SADD other @5", "1"),
        ("SINTER other s", "@5"),
        ("SDIFF s other", "@4"),
        ("SREM s @5", "1"),
        ("SPOP s", "@4"),
        ("RENAMENX other s", "1"),
        ("SMISMEMBER s @1 @4 @5", "1 0 1"),
        ("SMEMBERS s", "@1 @5"),
        ("DEL s", "1"),
    ] {
        assert_eq!(run(&mut site, line), reply, "{line}");
    }
    assert!(site.records.is_empty());
}

#[test]
fn every_name_that_0_4_could_store_keeps_its_record_and_is_no_abbreviation() {
    let mut site = Site::new(1);
    run(&mut site, "ZADD k 1 @1 1 @2");
    let records: Vec<Bytes> = site.records.keys().skip(1).cloned().collect();
    assert_eq!(records[0], Place::element(b"k", SORTED_SET, name(1).as_bytes()));
    assert_eq!(site.records[&records[0]].fields().len(), 1);
    let abbreviation = format!("{}#{}", name(1), blake3::hash(name(2).as_bytes()).to_hex());
    assert_eq!(records[1], Place::element(b"k", SORTED_SET, abbreviation.as_bytes()));
    assert_eq!(run(&mut site, &format!("ZADD k 1 {abbreviation}")), "1");
}

#[test]
fn scans_and_copies_continue_after_a_long_member() {
    let mut site = Site::new(1);
    let members: Vec<Bytes> = (0..70).map(|number| format!("{}{number:02}", name(4)).into()).collect();
    let words: Vec<_> = members.iter().map(|member| str::from_utf8(member).unwrap()).collect();
    site.invoke(NOW_MS, invocation(&format!("SADD k {}", words.join(" "))));

    let mut copy = Site::new(0);
    let mut position = Some(CopyPosition::default());
    while let Some(from) = position {
        let mut transaction = Transaction::new(copy.next_dot(), NOW_MS, 0);
        let page = transaction.with(&site, |database| database.copy_page(&from, 1 << 20)).unwrap();
        copy.commit_changes(page.writes, NOW_MS);
        position = page.next;
    }

    let mut scanned = Vec::new();
    let mut scan = invocation("SSCAN k 0");
    while let Value::Page { items, next } = copy.invoke(NOW_MS, scan.clone()) {
        assert!(items.len() < members.len());
        scanned.extend(items);
        let Some(next) = next else { break };
        scan.set_position(next);
    }
    scanned.sort();
    assert!(scanned == members);
}

#[test]
fn a_write_that_survives_a_concurrent_removal_has_its_name() {
    for (before, write, removal, read, reply) in [
        ("SADD k @4", "SADD k @4", "SREM k @4", "SMEMBERS k", "@4"),
        ("HSET k @4 1", "HSET k @4 2", "DEL k", "HGETALL k", "@4 2"),
        ("HINCRBY k @4 1", "HINCRBY k @4 2", "HDEL k @4", "HGETALL k", "@4 2"),
        ("ZADD k 1 @4", "ZINCRBY k 2 @4", "ZPOPMIN k", "ZRANGE k 0 -1", "@4"),
    ] {
        let [mut one, mut other] = [1, 2].map(Site::new);
        run(&mut one, before);
        exchange(&mut one, &mut other);
        run(&mut one, write);
        run(&mut other, removal);
        exchange(&mut one, &mut other);
        assert_eq!([run(&mut one, read), run(&mut other, read)], [reply; 2], "{write}");
        run(&mut other, "DEL k");
        other.sweep(NOW_MS, NOW_MS);
        assert!(other.records.is_empty(), "{write}");
    }
}

#[test]
fn only_different_values_of_a_long_field_conflict_and_its_abbreviation_resolves_them() {
    let [mut one, mut other] = [1, 2].map(Site::new);
    run(&mut one, "HSET k @4 a @5 same");
    run(&mut other, "HSET k @4 b @5 same");
    exchange(&mut one, &mut other);
    let conflicts = |site: &Site| -> BTreeMap<Bytes, usize> {
        let records = site.records.iter();
        let counts = records.map(|(key, record)| (key.clone(), as_listed(record).contested().count()));
        counts.filter(|(_, count)| *count > 0).collect()
    };
    let open = conflicts(&one);
    assert_eq!(open.values().collect::<Vec<_>>(), [&1]);
    let (_, abbreviation) = Place::parse(open.keys().next().unwrap()).unwrap().element.unwrap();
    let edit = |site: &mut Site, value: Option<&'static str>| {
        let mut transaction = site.transaction(NOW_MS);
        let edit = transaction.with(&*site, |db| db.edit_element(b"k", HASH, abbreviation, value.map(Bytes::from)));
        site.commit(&transaction, NOW_MS);
        edit.unwrap()
    };
    assert_eq!(edit(&mut one, Some("c")), Ok(()));
    assert_eq!(run(&mut one, "HMGET k @4 @5"), "c same");
    assert!(conflicts(&one).is_empty());
    assert_eq!(edit(&mut one, None), Ok(()));
    assert!(matches!(edit(&mut one, Some("d")), Err(EditError::Unsupported(_))));
    assert_eq!(run(&mut one, "HKEYS k"), "@5");
}

#[test]
fn an_index_holds_a_member_once_and_only_the_start_of_a_long_one() {
    for (member_bytes, count, bytes_max) in [(1_000, 200, 1_300), (1 << 20, 8, 34_000)] {
        let mut site = Site::new(1);
        let members: String = (0..count).map(|number| format!(" 0 {}{number:03}", "x".repeat(member_bytes))).collect();
        run(&mut site, &format!("ZADD k{members}"));
        assert!(run(&mut site, "ZRANGE k 1 1").ends_with("x001"));
        assert!(site.indexes.bytes() < count * bytes_max, "{}", site.indexes.bytes());
        site.reads = 0;
        assert!(run(&mut site, "ZRANGE k 2 2").ends_with("x002"));
        assert!(site.reads <= 2, "the index has the order");
    }
}
