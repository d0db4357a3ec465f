//! An owner that restarts while another member is down.

use serde_json::json;

use crate::coordination::ring::WITHIN;
use crate::support::{Cluster, eventually};

/// Three members, of which node 1 owns the keyspace `k` and has set its key `a` to 1.
fn pinned() -> Cluster {
    let cluster = Cluster::start(3);
    cluster.at(1, "keyspace create k --kind lww").ok();
    cluster.at(1, "keyspace pin k 1").ok();
    cluster.at(1, "put k a 1 --if-absent --write-concern all").ok();
    cluster
}

fn next_id(cluster: &Cluster) -> u64 {
    cluster.at(1, "id next k --write-concern 2 --timeout 30s").ok().text().trim().parse().unwrap()
}

#[test]
fn an_owner_that_has_merely_restarted_needs_only_a_majority() {
    let mut cluster = pinned();
    let mut last_id = next_id(&cluster);
    cluster.node(3).kill();
    for value in 1..=2 {
        cluster.node(1).kill();
        cluster.node(1).serve();
        cluster.at(1, &format!("put k a {} --if-value {value} --timeout 30s", value + 1)).ok();
        let id = next_id(&cluster);
        assert!(id > last_id, "{id} after {last_id}");
        last_id = id;
    }
    cluster.node(2).kill();
    cluster.node(1).kill();
    cluster.node(1).serve();
    cluster.at(1, "put k a 4 --if-value 3 --timeout 3s").exits(3).says("members 2, 3");
}

#[test]
fn an_owner_whose_lost_writes_a_member_has_waits_for_all_members() {
    let mut cluster = pinned();
    let image = cluster.node(1).stop_and_take_image();
    cluster.node(1).serve();
    cluster.at(1, "put k a 2 --if-value 1 --write-concern all --timeout 30s").ok();
    cluster.node(2).stop();
    cluster.at(1, "put k a 3 --if-value 2 --write-concern 2").ok();
    let last_id = next_id(&cluster);
    [1, 3].iter().for_each(|id| cluster.node(*id).kill());

    cluster.node(1).restore_image(&image);
    cluster.node(2).serve();
    // The second process has what node 2 has, and must still know of the restore.
    for _ in 0..2 {
        cluster.node(1).serve();
        cluster.wait_until_equal(&[1, 2], WITHIN);
        cluster.at(1, "put k a 9 --if-value 2 --timeout 3s").exits(3).says("confirm --without 3");
        cluster.node(1).kill();
    }
    [1, 3].iter().for_each(|id| cluster.node(*id).serve());
    cluster.at(1, "put k a 4 --if-value 3 --timeout 30s").ok();
    assert!(next_id(&cluster) > last_id);
}

#[test]
fn lost_writes_that_appear_late_start_the_check_with_all_members() {
    let mut cluster = pinned();
    cluster.node(2).stop();
    let image = cluster.node(1).stop_and_take_image();
    cluster.node(1).serve();
    cluster.at(1, "put k b 1 --if-absent --write-concern 2 --timeout 30s").ok();
    [1, 3].iter().for_each(|id| cluster.node(*id).kill());
    cluster.node(1).restore_image(&image);
    [1, 2].iter().for_each(|id| cluster.node(*id).serve());
    assert_eq!(cluster.at(1, "confirm --json --timeout 30s").ok().json()["excused"], json!([]));

    cluster.node(2).stop();
    cluster.node(3).serve();
    eventually("the lost write", WITHIN, || (cluster.at(1, "get k b").code == Some(0)).then_some(()));
    assert!(cluster.has_logged(1, "of its own write sets"));
    cluster.at(1, "put k a 2 --if-value 1 --timeout 3s").exits(3).says("confirm --without 2");
}
