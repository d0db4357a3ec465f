//! What the sweeper keeps for a member that is away.

use polyarch_model::api::commit::Commit;
use polyarch_model::api::edit::Action;
use polyarch_model::cluster::catalog::KeyspaceKind;

use crate::support::{Cluster, Node, commit_of, config, put_of, with_ttl};

const GRACE_MS: u64 = 60_000;
/// Long enough for three passes of the sweeper.
const SWEEP_MS: u64 = 35_000;

fn cluster() -> Cluster {
    let node = |server_id| {
        let mut config = config(server_id, 1);
        config.coordination.expiry_grace_ms = GRACE_MS;
        Node::with(config)
    };
    let mut nodes: Vec<Node> = (1..=3).map(node).collect();
    nodes[0].found();
    nodes[0].create_keyspace("d", KeyspaceKind::Doc).unwrap();
    let mut cluster = Cluster::over(nodes);
    cluster.link(0, 1);
    cluster.link(0, 2);
    cluster.heal();
    cluster
}

fn create_and_delete(cluster: &mut Cluster, key: &str) {
    cluster.commit(1, put_of(key, "v")).unwrap();
    cluster.commit(1, commit_of(key, Action::Delete)).unwrap();
}

fn is_stored(cluster: &mut Cluster, key: &str) -> bool {
    !cluster.nodes[1].record(key).is_deleted()
}

/// The third member has been away for more than the grace period, and `l/old` was deleted within that period.
fn during_long_absence() -> Cluster {
    let mut cluster = cluster();
    cluster.isolate(&[2]);
    create_and_delete(&mut cluster, "l/old");
    cluster.live_ms(GRACE_MS + SWEEP_MS);
    cluster
}

#[test]
fn after_the_grace_period_only_the_keys_that_the_member_can_have_are_kept() {
    let mut cluster = during_long_absence();
    for round in 0..2 {
        create_and_delete(&mut cluster, "l/new");
        cluster.commit(1, with_ttl(put_of("l/expired", "v"), "l/expired", Some(100))).unwrap();
        cluster.live_ms(SWEEP_MS);
        assert_eq!(
            ["l/old", "l/new", "l/expired"].map(|key| is_stored(&mut cluster, key)),
            [true, false, false],
            "{round}"
        );
        // A new sweeper needs no second period.
        cluster.crash(0);
        cluster.live_ms(SWEEP_MS);
    }
    cluster.heal();
    cluster.live_ms(SWEEP_MS);
    assert!(!is_stored(&mut cluster, "l/old"));
    assert!(cluster.nodes[0].replica.catalog().schema().absent().is_empty());
}

#[test]
fn a_renewal_counts_however_long_its_site_was_away() {
    let mut cluster = cluster();
    let keys = ["l/k", "m/k", "d/k"];
    for key in keys {
        cluster.commit(0, with_ttl(put_of(key, r#"{"a":1}"#), key, Some(5_000))).unwrap();
    }
    cluster.isolate(&[2]);
    for key in keys {
        cluster.nodes[2].commit(with_ttl(Commit::default(), key, None)).unwrap();
    }
    cluster.live_ms(3 * GRACE_MS);
    cluster.heal();
    cluster.live_ms(SWEEP_MS);
    assert_eq!(keys.map(|key| cluster.nodes[0].shown(key)), [[r#"{"a":1}"#]; 3]);
}

#[test]
fn a_brief_link_with_any_member_ends_the_absence_also_if_that_member_restarts() {
    let mut cluster = during_long_absence();
    cluster.isolate(&[0]);
    cluster.commit(1, with_ttl(put_of("l/k", "v"), "l/k", Some(5_000))).unwrap();
    // The link is gone before the next tick.
    cluster.link(1, 2);
    cluster.unlink_between(1, 2);
    assert!(cluster.nodes[2].commit(with_ttl(Commit::default(), "l/k", None)).unwrap().dot.is_some());
    cluster.crash(1);
    cluster.end_partition();
    cluster.isolate(&[2]);
    cluster.live_ms(2 * GRACE_MS);
    cluster.heal();
    assert_eq!(cluster.nodes[0].shown("l/k"), ["v"]);
}

#[test]
fn members_that_are_away_in_turn_hold_nothing_back() {
    let mut cluster = cluster();
    cluster.isolate(&[2]);
    create_and_delete(&mut cluster, "l/k");
    cluster.live_ms(SWEEP_MS);
    cluster.end_partition();
    cluster.isolate(&[1]);
    cluster.live_ms(SWEEP_MS);
    assert!(cluster.nodes[0].record("l/k").is_deleted());
}

#[test]
fn neither_a_delete_nor_a_held_marker_causes_a_scan_of_the_whole_keyspace() {
    let mut cluster = cluster();
    for number in 0..5_000 {
        cluster.nodes[0].put(&format!("l/{number}"), "v").unwrap();
    }
    create_and_delete(&mut cluster, "l/first");
    cluster.live_ms(SWEEP_MS);
    let keyspace = cluster.nodes[0].place("l/k").unwrap().keyspace();
    let scans_for_delete = |cluster: &mut Cluster| {
        cluster.nodes[0].scanned.clear();
        create_and_delete(cluster, "l/k");
        cluster.live_ms(SWEEP_MS);
        cluster.nodes[0].scanned.iter().filter(|scanned| **scanned == keyspace).count()
    };
    // There is one scan before the barrier, and one after it. The keyspace has three pages.
    assert_eq!((scans_for_delete(&mut cluster), is_stored(&mut cluster, "l/k")), (2, false));
    cluster.isolate(&[2]);
    assert_eq!((scans_for_delete(&mut cluster), is_stored(&mut cluster, "l/k")), (2, true));
}
