//! What a replica does about its own wrong clock: lifetimes, timestamps and their reset.

use polyarch_crdt::expiry::{self, NEVER};
use polyarch_protocol::Event;
use polyarch_protocol::admin::Command;
use polyarch_protocol::catalog::{MemberChange, MemberStatus};
use polyarch_protocol::client::Refusal;
use polyarch_protocol::commit::Idempotency;

use crate::support::{Cluster, put_of, with_ttl};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const YEAR_MS: u64 = 365 * 24 * HOUR_MS;
const SHOP: usize = 2;
const RESET: Command = Command::ResetTimestamps { force: false };

fn chain() -> Cluster {
    let mut cluster = Cluster::upgraded(3);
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

#[test]
fn lifetimes_survive_a_night_without_power_and_any_correction() {
    for way in ["set", "restart", "link"] {
        let mut cluster = chain();
        sell(&mut cluster, "l/yesterday", 11 * HOUR_MS);
        cluster.isolate(&[SHOP]);
        cluster.nodes.iter_mut().for_each(|node| node.now.wall_ms += 10 * HOUR_MS);
        cluster.nodes[SHOP].now.wall_ms = 0;
        cluster.crash(SHOP);
        assert!(cluster.nodes[SHOP].alarms().contains(&"clock-behind"));
        sell(&mut cluster, "l/cart", HOUR_MS);
        sell(&mut cluster, "l/lock", 5_000);
        cluster.live_ms(90_000);
        if way != "link" {
            correct(&mut cluster);
        }
        if way == "restart" {
            cluster.crash(SHOP);
        }
        cluster.heal();
        cluster.live_ms(12_000);
        let left = ["l/cart", "l/lock", "l/yesterday"].map(|key| minutes_left(&mut cluster, key));
        assert_eq!(left, [Some(59), None, Some(59)], "{way}");
        assert_eq!(cluster.nodes[SHOP].count(|event| matches!(event, Event::DeadlinesExtended { keys: 1, .. })), 1);
        assert_eq!(cluster.nodes[SHOP].alarms().contains(&"clock-behind"), way == "link");
        assert!(cluster.nodes[0].replica.catalog().clocks().suspect.is_empty());
    }
}

#[test]
fn lifetimes_survive_a_clock_that_continued_from_its_shutdown_but_not_a_sleep() {
    for way in ["set", "link first", "sleep"] {
        let mut cluster = chain();
        sell(&mut cluster, "l/yesterday", 11 * HOUR_MS);
        cluster.isolate(&[SHOP]);
        cluster.crash(SHOP);
        for node in &mut cluster.nodes[..SHOP] {
            node.now.wall_ms += 10 * HOUR_MS;
            node.replica.note_sleep(10 * HOUR_MS);
        }
        sell(&mut cluster, "l/cart", HOUR_MS);
        if way == "link first" {
            cluster.heal();
        }
        cluster.live_ms(70_000);
        correct(&mut cluster);
        if way == "sleep" {
            cluster.nodes[SHOP].replica.note_sleep(10 * HOUR_MS);
        }
        cluster.heal();
        cluster.live_ms(12_000);
        let left = ["l/cart", "l/yesterday"].map(|key| minutes_left(&mut cluster, key));
        assert_eq!(left, [Some(59).filter(|_| way != "sleep"), Some(59)], "{way}");
    }
}

#[test]
fn lifetimes_survive_a_clock_that_passes_the_last_write_and_is_set_in_two_steps() {
    let mut cluster = chain();
    cluster.isolate(&[SHOP]);
    cluster.nodes[SHOP].now.wall_ms -= 3 * MINUTE_MS;
    sell(&mut cluster, "l/cart", HOUR_MS);
    cluster.live_ms(3 * MINUTE_MS + 10_000);
    for _ in 0..2 {
        cluster.nodes[SHOP].now.wall_ms += 90_000;
        cluster.live_ms(1_000);
    }
    cluster.heal();
    assert_eq!(minutes_left(&mut cluster, "l/cart"), Some(57));
}

#[test]
fn lifetimes_survive_the_time_of_a_majority_that_was_behind() {
    let mut cluster = chain();
    cluster.live_ms(5_000);
    cluster.nodes[SHOP].now.wall_ms += 48 * HOUR_MS;
    cluster.live_ms(9_000);
    sell(&mut cluster, "l/cart", HOUR_MS);
    cluster.nodes[..SHOP].iter_mut().for_each(|node| node.now.wall_ms += 48 * HOUR_MS);
    cluster.live_ms(30_000);
    assert_eq!(minutes_left(&mut cluster, "l/cart"), Some(60));
}

#[test]
fn a_member_extends_its_deadlines_before_its_drain_ends() {
    let mut cluster = chain();
    cluster.isolate(&[SHOP]);
    cluster.nodes[SHOP].now.wall_ms -= YEAR_MS;
    sell(&mut cluster, "l/cart", HOUR_MS);
    cluster.nodes[0].change_member(3, MemberChange::Drain).unwrap();
    cluster.heal();
    cluster.live_ms(20_000);
    assert_eq!((minutes_left(&mut cluster, "l/cart"), cluster.nodes[0].sees(3)), (Some(60), MemberStatus::Down));
}

#[test]
fn no_sweeper_deletes_a_write_whose_extension_is_cut_off() {
    let mut cluster = chain();
    cluster.nodes[SHOP].now.wall_ms -= 26 * YEAR_MS;
    cluster.nodes[SHOP].commit(with_ttl(put_of("l/order", "sold"), "l/order", Some(HOUR_MS))).unwrap();
    cluster.settle();
    cluster.isolate(&[SHOP]);
    cluster.live_ms(90_000);
    assert!(cluster.nodes[0].record("l/order").has_expiry());
    assert_eq!(minutes_left(&mut cluster, "l/order"), None);
    cluster.heal();
    assert_eq!(minutes_left(&mut cluster, "l/order"), Some(59));
}

#[test]
fn a_linked_node_writes_with_the_time_of_the_others() {
    for is_ahead in [false, true] {
        let mut cluster = chain();
        let wall_ms = &mut cluster.nodes[SHOP].now.wall_ms;
        *wall_ms = if is_ahead { *wall_ms + YEAR_MS } else { 0 };
        cluster.live_ms(3_000);
        sell(&mut cluster, "l/order", HOUR_MS);
        cluster.live_ms(1_000);
        assert_eq!(minutes_left(&mut cluster, "l/order"), Some(60));
        correct(&mut cluster);
        cluster.live_ms(3_000);
        assert_eq!(cluster.nodes[SHOP].alarms(), [""; 0]);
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
