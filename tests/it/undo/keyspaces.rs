//! Dropped and truncated keyspaces, large flushes, and placements.

use serde_json::json;

use super::{gtid_of, period_of, run, start, undo};
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX};

fn next_id(cluster: &Cluster, keyspace: &str) -> u64 {
    cluster.at(1, &format!("id next {keyspace}")).ok().text().trim().parse().unwrap()
}

#[test]
fn a_dropped_keyspace_returns_with_its_settings_and_repeats_no_id() {
    let cluster = start(2);
    let create = "keyspace create orders --kind doc --id-increment 4";
    for line in [create, "merge add orders /n=max", "keyspace pin orders 2", "keyspace limit redis-0 1GiB"] {
        cluster.at(1, line).ok();
    }
    cluster.decided(1, "keyspace create exact --kind lww --certified").ok();
    cluster.at(1, r#"put orders 1 {"n":1}"#).ok();
    cluster.decided(1, "put exact a old").ok();
    cluster.redis(1).expect("SET a old; SELECT 1; SET a exact", "OK; OK; OK");
    let issued = next_id(&cluster, "orders");
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    let settings = || {
        let rules = cluster.at(1, "merge list orders --json").ok().json()["rules"].clone();
        let ranges = cluster.at(1, "ranges list orders --json").ok().json()["ranges"].clone();
        let mut certified = cluster.at(1, "certify status --json").ok().json()["keyspaces"].as_array().unwrap().clone();
        certified.sort_by_key(ToString::to_string);
        assert!(rules.is_array() && ranges.is_array());
        (rules, ranges, certified, cluster.at(1, "keyspace limit redis-0").ok().text())
    };
    let before = settings();
    let period = period_of(|| {
        for keyspace in ["orders", "exact", "redis-0", "redis-1"] {
            cluster.decided(1, &format!("keyspace drop {keyspace} --yes")).ok();
        }
    });

    assert!(undo(&cluster, &period, 0).is_empty());
    run(&cluster, &format!("undo {period}")).ok().says("reverted 0 keys");
    assert_eq!(settings(), before);
    assert_eq!(cluster.at(2, "get orders 1").ok().json(), json!({"n": 1}));
    assert_eq!(cluster.at(2, "get exact a").ok().text().trim(), "old");
    cluster.redis(2).expect("GET a; SELECT 1; GET a", "old; OK; exact");
    let id = next_id(&cluster, "orders");
    assert!(id > issued && next_id(&cluster, "orders") == id + 4, "{id}");
}

#[test]
fn a_truncation_keeps_concurrent_writes_and_merges_no_unrelated_records() {
    let cluster = Cluster::start(2);
    cluster.at(1, "keyspace create orders --kind doc").ok();
    let first = next_id(&cluster, "orders");
    for key in [&first.to_string(), "deleted", "plain"] {
        cluster.at(1, &format!(r#"put orders {key} {{"old":1}}"#)).ok();
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.cut(1, 2);
    let truncation = gtid_of(cluster.at(1, "keyspace truncate orders --yes --json"));
    assert_eq!(next_id(&cluster, "orders"), first);
    cluster.at(1, &format!(r#"put orders {first} {{"new":1}}"#)).ok();
    cluster.at(2, r#"put orders concurrent {"a":1}"#).ok();
    cluster.at(2, "delete orders deleted").ok();
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);

    assert_eq!(undo(&cluster, &truncation, 6), [format!("unresolved orders {first}")]);
    let keys = || cluster.at(1, "scan orders --keys-only").ok().text();
    assert_eq!(keys(), format!("{first}\nconcurrent\nplain\n"));
    assert_eq!(cluster.at(1, &format!("get orders {first}")).ok().json(), json!({"new": 1}));
    let old = std::fs::read_to_string(cluster.directory().join("old/orders.jsonl")).unwrap();
    assert!(old.lines().count() == 1 && old.contains("old"), "{old}");

    let put = gtid_of(cluster.at(1, "put orders bad {} --json"));
    let drop = gtid_of(cluster.at(1, "keyspace drop orders --yes --json"));
    run(&cluster, &format!("undo {put} --yes")).exits(1).says(&format!("because {drop} has dropped"));
    cluster.at(1, "keyspace create orders --kind mv").ok();
    run(&cluster, &format!("undo {put} {drop} --yes")).exits(3).says("a different keyspace has taken the name");
    cluster.at(1, "keyspace rename orders other").ok();
    assert!(undo(&cluster, &format!("{put} {drop}"), 0).is_empty());
    assert_eq!(keys(), format!("{first}\nconcurrent\nplain\n"));
}

#[test]
fn a_flush_of_several_batches_needs_all_of_them() {
    const ELEMENTS: usize = 1_500;
    let cluster = start(1);
    // Long keys fill a batch with few elements.
    let [hash, list] = ["h", "l"].map(|letter| letter.repeat(1_000));
    let elements: Vec<String> = (0..ELEMENTS).map(|number| number.to_string()).collect();
    let fields: Vec<String> = elements.iter().map(|element| format!("{element} v")).collect();
    for database in [0, 1] {
        let mut redis = cluster.redis(1);
        redis.run(&format!("SELECT {database}; HSET {hash} {}; RPUSH {list} {}", fields.join(" "), elements.join(" ")));
        redis.expect("FLUSHDB", "OK");
        let found = run(&cluster, &format!("log find redis-{database} --min-deletes 1 --json")).ok().json_lines();
        let gtids: Vec<&str> = found.iter().map(|line| line["gtid"].as_str().unwrap()).collect();
        if database == 0 {
            for part in [gtids[0], gtids[gtids.len() - 1]] {
                run(&cluster, &format!("undo {part} --dry-run")).exits(6).says("not all batches are selected");
            }
        }
        assert!(undo(&cluster, &gtids.join(" "), 0).is_empty());
        redis.expect(&format!("HLEN {hash}; LRANGE {list} 0 -1"), &format!("{ELEMENTS}; [{}]", elements.join(" ")));
    }
}

#[test]
fn a_placement_is_undone_on_its_own() {
    let cluster = Cluster::start_holding(&["eu"], &open_gateway());
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.create_placement("eu", &[1]);
    let both = |line: &str| ["", " --placement eu"].map(|place| cluster.at(1, &format!("{line}{place}")).ok().text());
    both("put k a old");
    run(&cluster, "backup monday").ok();
    let period = period_of(|| drop(both("put k a bad")));

    run(&cluster, &format!("undo {period} --yes --placement eu --from-backup monday")).ok();
    assert_eq!(both("get k a"), ["bad", "old"]);
    run(&cluster, &format!("undo {period} --yes --placement eu --from-backup monday/placements/eu")).ok();
    run(&cluster, &format!("undo {period} --yes --from-backup monday/placements/eu")).exits(2).says("another cluster");
    run(&cluster, &format!("undo {period} --yes")).ok().says("their own --placement NAME: eu");
    assert_eq!(both("get k a"), ["old", "old"]);
}
