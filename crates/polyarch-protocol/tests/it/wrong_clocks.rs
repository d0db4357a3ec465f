//! What a replica does about its own wrong clock: lifetimes, timestamps and their reset.

use polyarch_crdt::Dot;
use polyarch_crdt::expiry::{self, NEVER};
use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Idempotency;
use polyarch_model::api::edit::Action;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::{KeyspaceKind, SystemRecord};
use polyarch_model::cluster::clocks::{SuspectClock, suspect_key};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Change, Dependencies, Effect, WriteSet};
use polyarch_protocol::Input;
use polyarch_redis::Value;

use crate::renewals::redis;
use crate::support::{Cluster, commit_of, put_of, with_ttl};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const YEAR_MS: u64 = 365 * 24 * HOUR_MS;
const SHOP: usize = 2;
const RESET: Command = Command::ResetTimestamps { force: false };

fn chain() -> Cluster {
    let mut cluster = Cluster::connected(3);
    for at in 0..3 {
        cluster.nodes[at].config.coordination.corrects_time = true;
        cluster.crash(at);
    }
    cluster.heal();
    cluster.nodes[SHOP].put("l/opened", "yes").unwrap();
    cluster
}

fn correct(cluster: &mut Cluster) {
    cluster.nodes[SHOP].now.wall_ms = cluster.nodes[0].now.wall_ms;
}

fn sell(cluster: &mut Cluster, key: &str, ttl_ms: u64) {
    cluster.commit(SHOP, with_ttl(put_of(key, "sold"), key, Some(ttl_ms))).unwrap();
}

/// The remaining lifetime of a key at the first node, in minutes and rounded up.
fn minutes_left(cluster: &mut Cluster, key: &str) -> Option<u64> {
    let now_ms = cluster.nodes[0].now.wall_ms;
    let deadline_ms = expiry::deadline(&cluster.nodes[0].record(key), now_ms)?;
    assert_ne!(deadline_ms, NEVER);
    Some((deadline_ms - now_ms).div_ceil(MINUTE_MS))
}

/// Restarts the shop in 1970, cut off, after ten hours.
fn lose_time(cluster: &mut Cluster) {
    cluster.isolate(&[SHOP]);
    cluster.nodes.iter_mut().for_each(|node| node.now.wall_ms += 10 * HOUR_MS);
    cluster.nodes[SHOP].now.wall_ms = 0;
    cluster.crash(SHOP);
}

#[test]
fn a_node_that_has_lost_the_time_rejects_only_lifetimes_until_it_has_the_time() {
    for way in ["set", "restart", "link"] {
        let mut cluster = chain();
        sell(&mut cluster, "l/yesterday", 11 * HOUR_MS);
        lose_time(&mut cluster);
        assert!(cluster.nodes[SHOP].alarms().contains(&"clock-behind"));
        let rejected = cluster.commit(SHOP, with_ttl(put_of("l/cart", "sold"), "l/cart", Some(HOUR_MS)));
        assert!(matches!(rejected, Err(Refusal::ClockBehind { server_id: 3, .. })), "{rejected:?}");
        assert_eq!(cluster.nodes[SHOP].shown("l/cart"), [""; 0]);
        assert!(cluster.nodes[SHOP].put("l/order", "sold").unwrap().hlc.unwrap().is_undated());
        match way {
            "link" => cluster.heal(),
            _ => correct(&mut cluster),
        }
        if way == "restart" {
            cluster.crash(SHOP);
        }
        sell(&mut cluster, "l/cart", HOUR_MS);
        cluster.heal();
        assert_eq!(["l/cart", "l/yesterday"].map(|key| minutes_left(&mut cluster, key)), [Some(60); 2], "{way}");
        assert_eq!(cluster.nodes[SHOP].alarms().contains(&"clock-behind"), way == "link");
    }
}

#[test]
fn keys_that_are_written_after_a_step_back_expire_in_time() {
    for step_ms in [20_000, 2 * HOUR_MS] {
        let mut cluster = chain();
        cluster.nodes[0].create_keyspace("d", KeyspaceKind::Doc).unwrap();
        redis(&mut cluster.nodes[0], "SET first 1");
        cluster.settle();
        cluster.isolate(&[SHOP]);
        let patch = |text: &'static str| commit_of("d/session", Action::Patch(text.into()));
        redis(&mut cluster.nodes[SHOP], "INCR attempts; HSET cart tea 1; EXPIRE attempts 30; EXPIRE cart 30");
        cluster.commit(SHOP, with_ttl(patch(r#"{"user": "ada"}"#), "d/session", Some(30_000))).unwrap();

        cluster.nodes[SHOP].now.wall_ms -= step_ms;
        assert_eq!(redis(&mut cluster.nodes[SHOP], "INCR attempts; HSET cart milk 1"), Value::Integer(2));
        cluster.commit(SHOP, patch(r#"{"seen": 2}"#)).unwrap();
        sell(&mut cluster, "l/order", HOUR_MS);
        assert_eq!(cluster.nodes[SHOP].alarms(), ["clock-behind"]);

        cluster.heal();
        assert_eq!(["d/session", "l/order"].map(|key| minutes_left(&mut cluster, key)), [Some(1), Some(60)]);
        cluster.live_ms(31_000);
        assert_eq!(redis(&mut cluster.nodes[0], "EXISTS attempts cart"), Value::Integer(0), "{step_ms}");
        assert_eq!(minutes_left(&mut cluster, "d/session"), None, "{step_ms}");
    }
}

#[test]
fn a_forced_reset_ends_a_continued_time() {
    let mut cluster = chain();
    cluster.isolate(&[SHOP]);
    let shop = &mut cluster.nodes[SHOP];
    shop.now.wall_ms -= 2 * HOUR_MS;
    shop.put("l/price", "ahead").unwrap();
    assert!(shop.command(RESET).is_err());
    assert_eq!(shop.alarms(), ["clock-behind"]);
    shop.command(Command::ResetTimestamps { force: true }).unwrap();
    assert_eq!((shop.replica.corrected_time(shop.now), shop.alarms()), (None, Vec::new()));
    assert_eq!(shop.put("l/price", "right").unwrap().hlc.unwrap().millis(), shop.now.wall_ms);
}

#[test]
fn two_clocks_that_continue_from_a_shutdown_neither_turn_back_the_third_nor_blame_it() {
    for is_restarted in [false, true] {
        let mut cluster = chain();
        cluster.isolate(&[SHOP]);
        cluster.nodes[SHOP].now.wall_ms += 10 * HOUR_MS;
        (0..2 + usize::from(is_restarted)).for_each(|at| cluster.crash(at));
        cluster.heal();
        cluster.live_ms(5_000);
        let shop = &cluster.nodes[SHOP];
        assert_eq!(shop.replica.corrected_time(shop.now), None);
        assert_eq!(shop.alarms(), ["clock-offset"; 2]);
    }
}

#[test]
fn a_clock_that_jumps_away_from_a_majority_is_named() {
    let mut cluster = chain();
    cluster.nodes[SHOP].now.wall_ms += YEAR_MS;
    cluster.live_ms(3_000);
    assert!(cluster.nodes[SHOP].alarms().contains(&"clock-ahead"));
    assert_eq!(cluster.nodes[0].replica.corrected_time(cluster.nodes[0].now), None);
    correct(&mut cluster);
    cluster.live_ms(3_000);
    assert_eq!(cluster.nodes[SHOP].alarms(), [""; 0]);
}

/// Stores what release 0.8 has while it uses a clock in 1970: its record, and a lifetime of an hour by that clock.
fn suspect_as_0_8(cluster: &mut Cluster) {
    let shop = &mut cluster.nodes[SHOP];
    shop.config.coordination.corrects_time = false;
    shop.crash();
    let since = shop.replica.frontier().greatest_stamp(3);
    shop.commit(with_ttl(put_of("l/cart", "sold"), "l/cart", Some(HOUR_MS))).unwrap();
    let last = shop.last_own();
    let record = SystemRecord::SuspectClock(SuspectClock { since, clock_ms: 10 * MINUTE_MS }).encode();
    let change = Change {
        keyspace: KeyspaceId::SYSTEM,
        key: suspect_key(3),
        field: Default::default(),
        supersedes: Vec::new(),
        effect: Effect::Put(record),
    };
    let dot = Dot::new(last.dot.origin, last.dot.seq + 1);
    let dependencies = Dependencies::Changed(Default::default());
    shop.crash();
    shop.handle(Input::Salvaged(vec![WriteSet { dot, dependencies, changes: vec![change], ..last }.encode()]));
    shop.sync();
    shop.config.coordination.corrects_time = true;
}

#[test]
fn the_deadlines_that_0_8_has_left_uncorrected_are_extended_or_removed_before_the_first_link() {
    for is_set in [true, false] {
        let mut cluster = chain();
        lose_time(&mut cluster);
        suspect_as_0_8(&mut cluster);
        if is_set {
            correct(&mut cluster);
        }
        cluster.crash(SHOP);
        cluster.end_partition();
        cluster.link(SHOP, 0);
        cluster.live_ms(12_000);
        let now_ms = cluster.nodes[0].now.wall_ms;
        let deadline_ms = expiry::deadline(&cluster.nodes[0].record("l/cart"), now_ms).unwrap();
        assert_eq!(deadline_ms, if is_set { now_ms - 12_000 + 50 * MINUTE_MS } else { NEVER });
        let extensions = cluster.nodes[SHOP].count(|event| matches!(event, Event::DeadlinesExtended { keys: 1, .. }));
        assert_eq!(extensions, usize::from(is_set));
        assert!(cluster.nodes[0].replica.catalog().clocks().suspect.is_empty());
    }
}

#[test]
fn a_clock_in_1970_revives_no_quiesce_and_rejects_no_first_attempt() {
    let mut cluster = chain();
    cluster.live_ms(9_000);
    cluster.command(0, Command::Quiesce { keyspace: None, for_ms: 1_000 }).unwrap();
    cluster.live_ms(2_000);
    cluster.isolate(&[SHOP]);
    cluster.nodes[SHOP].now.wall_ms = 0;
    cluster.crash(SHOP);
    for client_ms in [0, cluster.nodes[0].now.wall_ms] {
        let mut commit = put_of("l/order", "sold");
        commit.idempotency = Some(Idempotency { key: u128::from(client_ms) << 80, home: Some(3), is_retry: false });
        let first = cluster.commit(SHOP, commit.clone()).unwrap();
        commit.idempotency.iter_mut().for_each(|key| key.is_retry = true);
        assert_eq!(cluster.commit(SHOP, commit).unwrap().dot, first.dot);
    }
}

/// The winner of concurrent writes, of which the node `early` makes many, and then the first node one.
fn winner(cluster: &mut Cluster, early: usize) -> Vec<String> {
    cluster.isolate(&[early]);
    for _ in 0..5 {
        cluster.nodes[early].put("l/price", "earlier").unwrap();
    }
    cluster.live_ms(100);
    cluster.nodes[0].put("l/price", "later").unwrap();
    cluster.heal();
    cluster.nodes[0].shown("l/price")
}

#[test]
fn after_a_clock_was_ahead_the_later_write_wins_or_an_alarm_is_active() {
    for ahead_ms in [MINUTE_MS, 50 * MINUTE_MS, YEAR_MS] {
        let mut cluster = chain();
        cluster.nodes[SHOP].now.wall_ms += ahead_ms;
        cluster.nodes[SHOP].put("l/price", "ahead").unwrap();
        correct(&mut cluster);
        cluster.live_ms(2_000);
        assert_eq!(winner(&mut cluster, 1), ["later"], "the others do not follow");
        assert_eq!(cluster.nodes[SHOP].alarms(), ["own-stamps-ahead"]);

        cluster.isolate(&[1]);
        assert_eq!(cluster.nodes[SHOP].command(RESET), Err(Refusal::MembersMissing { missing: vec![2] }));
        cluster.heal();
        assert!(cluster.nodes[SHOP].command(RESET).unwrap().dot.is_some());
        assert_eq!(cluster.nodes[SHOP].command(RESET).unwrap().dot, None);
        cluster.crash(SHOP);
        assert_eq!(winner(&mut cluster, SHOP), ["later"]);
        assert_eq!(cluster.nodes[SHOP].alarms(), [""; 0]);
    }
}

#[test]
fn a_reset_reaches_an_empty_disk_and_survives_the_merge_of_a_snapshot() {
    let mut cluster = chain();
    cluster.nodes[SHOP].now.wall_ms += YEAR_MS;
    cluster.nodes[SHOP].put("l/price", "ahead").unwrap();
    correct(&mut cluster);
    assert!(cluster.nodes[SHOP].command(RESET).unwrap_err().to_string().contains("--force"));
    // No heartbeat has shown the wrong clock, so only the periodic probe confirms the correct one.
    cluster.live_ms(32_000);
    let before = cluster.nodes[SHOP].replica.frontier().clone();
    let reset = cluster.nodes[SHOP].command(RESET).unwrap().hlc;
    let after = cluster.nodes[SHOP].replica.frontier().clone();
    for (one, other) in [(&before, &after), (&after, &before)] {
        assert_eq!(Some(one.join(&other.outline(), one.digest.clone()).unwrap().greatest_stamp(3)), reset);
    }
    cluster.live_ms(1_000);
    cluster.stop(SHOP);
    cluster.nodes[SHOP].reopen(Default::default(), Default::default());
    cluster.link(SHOP, 0);
    cluster.live_ms(2_000);
    assert_eq!(cluster.nodes[SHOP].shown("l/price"), ["ahead"]);
    assert!(!cluster.nodes[SHOP].alarms().contains(&"own-stamps-ahead"));
}
