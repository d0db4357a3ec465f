//! The indexes: they change no reply, and they bound the records that a command reads.

use std::collections::BTreeMap;

use polyarch_redis::{Indexes, Value};
use proptest::prelude::*;
use proptest::sample::select;

use super::site::Site;
use super::table::{NOW_MS, invocation};

const COMMANDS: &[&str] = &[
    "RPUSH k a b",
    "LPOP k",
    "LTRIM k 1 -1",
    "LRANGE k 0 -1",
    "LSET k 0 b",
    "LPOS k b COUNT 0",
    "LREM k -1 a",
    "LMOVE k other LEFT RIGHT",
    "HINCRBY k f 1",
    "HSET k g 1",
    "HDEL k f",
    "HLEN k",
    "HGETALL k",
    "ZINCRBY k 1.5 m",
    "ZADD k 2 n",
    "ZPOPMIN k",
    "ZRANK k m",
    "PEXPIRE k 3",
    "PEXPIRE k 9",
    "PERSIST k",
    "DEL k",
    "RENAME other k",
    "TYPE k",
];

fn run(site: &mut Site, line: &str) -> Value {
    site.invoke(NOW_MS, invocation(line))
}

fn reads_of(site: &mut Site, line: &str) -> usize {
    site.reads = 0;
    assert!(!matches!(run(site, line), Value::Error(_)), "{line}");
    site.reads
}

#[test]
fn lengths_ranks_pushes_and_pops_read_a_few_records_of_a_large_collection() {
    for (fill, lines) in [
        ("RPUSH k N", &["LLEN k", "LINDEX k 300", "LPUSH k v", "RPOP k", "LPOP k"][..]),
        ("HSET k N v", &["HLEN k", "HDEL k 7"]),
        ("SADD k N", &["SCARD k", "SREM k 7"]),
        ("ZADD k N N", &["ZCARD k", "ZRANK k 300", "ZCOUNT k 5 500", "ZPOPMAX k"]),
        ("XADD k * f N", &["XLEN k", "XADD k * f v", "XREVRANGE k + - COUNT 1"]),
    ] {
        let mut site = Site::new(1);
        (0..600).for_each(|number| _ = run(&mut site, &fill.replace('N', &number.to_string())));
        site.indexes = Indexes::default();
        assert_eq!(run(&mut site, lines[0]), Value::Integer(600));
        for line in lines {
            assert!(reads_of(&mut site, line) < 10, "{line}");
        }
    }
}

#[test]
fn a_search_in_a_list_reads_only_its_matches() {
    let mut site = Site::new(1);
    let values = (0..2_000).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
    run(&mut site, &format!("RPUSH k {values}"));
    run(&mut site, "LSET k 700 0");
    assert_eq!(run(&mut site, "LPOS k 0 RANK -1"), Value::Integer(700));
    assert_eq!(run(&mut site, "LPOS k 0 RANK 2 MAXLEN 700"), Value::Null);
    for line in ["LPOS k 1999", "LPOS k 0 COUNT 0", "LPOS k 700", "LINSERT k BEFORE 1998 v", "LREM k 1 1999"] {
        assert!(reads_of(&mut site, line) < 10, "{line}");
    }
    assert_eq!(run(&mut site, "LRANGE k -2 -1"), Value::Array(vec![Value::bulk("v"), Value::bulk(1998)]));
}

#[test]
fn a_search_passes_over_other_values_with_the_same_fingerprint() {
    let mut seen = BTreeMap::new();
    let fingerprint = |number: u32| murmur2::murmur64a(format!("{:x}", u64::from(number).pow(3)).as_bytes(), 0) as u32;
    let twins = (0..).find_map(|number| Some([seen.insert(fingerprint(number), number)?, number])).unwrap();
    let [wanted, twin] = twins.map(|number| format!("{:x}", u64::from(number).pow(3)));
    let mut site = Site::new(1);
    run(&mut site, &format!("RPUSH k {twin} x {twin} {twin} {twin} {wanted} {twin} {twin}"));
    assert_eq!(run(&mut site, &format!("LPOS k {wanted}")), Value::Integer(5));
    assert_eq!(run(&mut site, &format!("LPOS k {wanted} RANK -1")), Value::Integer(5));
    assert_eq!(run(&mut site, &format!("LREM k 0 {wanted}")), Value::Integer(1));
}

#[test]
fn a_delete_reads_each_record_of_a_small_hash_once() {
    let mut site = Site::new(1);
    run(&mut site, "HSET job a 1 b 2 c 3 d 4 e 5 f 6");
    assert_eq!(reads_of(&mut site, "DEL job job:logs"), 2 + 6);
    assert!(site.records.is_empty());
}

#[test]
fn an_index_reads_a_changed_record_again_only_if_its_transaction_is_discarded() {
    for (is_confirmed, expected_reads, expected_len) in [(true, 0, 3), (false, 2, 1)] {
        let mut site = Site::new(1);
        run(&mut site, "RPUSH k a");
        site.transaction(NOW_MS).run(&mut site, &mut invocation("RPUSH k b c")).unwrap();
        if is_confirmed {
            site.indexes.confirm();
        }
        let mut reads = 0;
        site.indexes.refresh(|key| {
            reads += 1;
            Some(site.records.get(key).cloned().unwrap_or_default())
        });
        assert_eq!(reads, expected_reads);
        let len = site.transaction(NOW_MS).run(&mut site, &mut invocation("LLEN k")).unwrap();
        assert_eq!(len, Value::Integer(expected_len));
    }
}

#[test]
fn the_marks_of_deleted_counters_are_not_read_again() {
    let mut writer = Site::new(1);
    let mut deleter = Site::new(2);
    (0..600).for_each(|field| _ = run(&mut writer, &format!("HINCRBY k {field} 1")));
    deleter.pull(&writer, NOW_MS);
    run(&mut deleter, "DEL k");
    assert_eq!(deleter.records.len(), 600);
    for line in ["HSET k z 1", "HLEN k", "HGETALL k", "EXISTS k", "HDEL k z"] {
        assert!(reads_of(&mut deleter, line) < 10, "{line}");
    }
}

#[test]
fn only_an_index_whose_ranks_are_in_use_exceeds_the_limit() {
    const LIMIT: usize = 20_000;
    let mut site = Site::new(1);
    site.indexes = Indexes::new(LIMIT);
    let elements = (0..2_000).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
    run(&mut site, &format!("SADD set {elements}"));
    assert_eq!(run(&mut site, "SCARD set"), Value::Integer(2_000));
    assert!(site.indexes.bytes() < LIMIT);

    run(&mut site, &format!("RPUSH list {elements}"));
    for _ in 0..20 {
        (0..100).for_each(|_| site.indexes.tick(LIMIT));
        assert_eq!(reads_of(&mut site, "LLEN list"), 1);
    }
    (0..7_000).for_each(|_| site.indexes.tick(LIMIT));
    assert!(site.indexes.bytes() < LIMIT);
    assert_eq!(run(&mut site, "LLEN list"), Value::Integer(2_000));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    /// The site also compares its indexes with a scan after each step.
    #[test]
    fn indexes_change_no_reply_despite_peers_deadlines_and_discarded_transactions(
        steps in prop::collection::vec((0..2_usize, 0..8_u8, prop::collection::vec(select(COMMANDS), 1..5)), 1..40),
    ) {
        let mut sites = [1, 2].map(Site::new);
        for (now_ms, (at, action, lines)) in (NOW_MS..).zip(steps) {
            let other = sites[1 - at].clone();
            let site = &mut sites[at];
            match action {
                0 | 1 => site.pull(&other, now_ms),
                2 => site.indexes = Indexes::default(),
                _ => {}
            }
            let mut indexed = site.transaction(now_ms);
            let mut scanning = site.transaction(now_ms);
            for line in lines {
                let expected = scanning.run(&*site, &mut invocation(line));
                prop_assert_eq!(indexed.run(&mut *site, &mut invocation(line)), expected, "{}", line);
            }
            prop_assert!(indexed.writes().eq(scanning.writes()));
            if action != 3 {
                site.commit_indexed(&indexed, now_ms);
            }
            site.refresh_indexes();
        }
    }
}
