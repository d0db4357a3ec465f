//! Holders that come and go, are killed at each step, or create one placement concurrently.

use std::time::Duration;

use crate::support::placements::HELD_WITHIN;
use crate::support::writers::{Pace, Rng, Writers};
use crate::support::{Cluster, EQUAL_MAX, eventually};

fn crash(cluster: &mut Cluster, server_id: u32) {
    cluster.node(server_id).kill();
    cluster.node(server_id).serve();
}

/// Waits until a node's record shows this status at node 2.
#[track_caller]
fn wait_for_record(cluster: &Cluster, server_id: u32, status: Option<&str>) {
    eventually(&format!("node {server_id} to be {status:?}"), HELD_WITHIN, || {
        let holders = cluster.listed("eu", 2)?["holders"].as_array()?.clone();
        let own = holders.iter().find(|holder| holder["server_id"] == server_id);
        (own.and_then(|holder| holder["status"].as_str()) == status).then_some(())
    });
}

#[test]
fn a_certificate_without_a_held_placement_loses_no_data() {
    let mut cluster = Cluster::start_holding(&["eu"], "");
    cluster.create_placement("eu", &[1]);
    cluster.permit(1, "us");
    eventually("the reload to fail", HELD_WITHIN, || {
        cluster.at(1, "alarms").text().contains("reload-failed").then_some(())
    });
    cluster.at(1, "put k key value --placement eu").ok();

    crash(&mut cluster, 1);
    assert!(cluster.at(1, "alarms").text().contains("ALARM placement-closed"));
    cluster.at(1, "placement erase eu").exits(3).says("only copy");
    cluster.permit(1, "eu");
    cluster.wait_until_equal_in("eu", &[1]);
    assert_eq!(cluster.at(1, "get k key --placement eu").ok().text().trim(), "value");
    assert!(!cluster.at(1, "alarms").text().contains("ALARM"));
}

#[test]
fn a_holder_with_an_empty_disk_recovers_all_its_placements() {
    let mut cluster = Cluster::start_holding(&["a,b", "a,b"], "");
    for placement in ["a", "b"] {
        cluster.create_placement(placement, &[1, 2]);
        cluster.at(2, &format!("put k key of-{placement} --write-concern all --placement {placement}")).ok();
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.node(2).kill();
    std::fs::remove_dir_all(cluster.node(2).data_dir()).unwrap();
    cluster.node(2).found();
    cluster.node(2).serve();
    for placement in ["a", "b"] {
        cluster.wait_until_equal_in(placement, &[1, 2]);
        let read = cluster.at(2, &format!("get k key --placement {placement}"));
        assert_eq!(read.ok().text().trim(), format!("of-{placement}"));
    }
}

#[test]
fn concurrent_creations_give_one_placement_with_the_writes_of_both() {
    let cluster = Cluster::start_holding(&["eu", "eu"], "");
    cluster.cut(1, 2);
    for id in [1, 2] {
        assert_eq!(cluster.at(id, "placement create eu --json").ok().json()["created"], true);
        cluster.at(id, "keyspace create k --kind mv --placement eu").ok();
        cluster.at(id, &format!("put k key side-{id} --placement eu")).ok();
    }
    cluster.mend(1, 2);
    cluster.wait_until_equal_in("eu", &[1, 2]);
    for id in [1, 2] {
        let read = cluster.at(id, "get k key --json --placement eu").text();
        assert!(read.contains("side-1") && read.contains("side-2"), "{read}");
        assert_eq!(cluster.at(id, "placement create eu --json").ok().json()["created"], false);
    }
}

#[test]
fn a_member_leaves_all_its_placements_and_the_root_with_one_command() {
    let cluster = Cluster::start_holding(&["a,b,c", "a,b,c"], "");
    for placement in ["a", "b"] {
        cluster.create_placement(placement, &[1, 2]);
        cluster.at(2, &format!("put k key value --placement {placement}")).ok();
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.polyarch(["node", "drain", "2", "--all-placements"]).ok();
    cluster.at(1, "placement create c").ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    // An interrupted removal can be repeated.
    cluster.at(1, "node remove 2 --placement a").ok();
    cluster.polyarch(["node", "remove", "2", "--all-placements"]).ok();
    assert!(!cluster.directory_of("c", 2).exists(), "a drained member joins nothing");
    for placement in ["a", "b"] {
        cluster.at(1, &format!("get k key --placement {placement}")).ok();
        assert_eq!(cluster.listed(placement, 1).unwrap()["holders"].as_array().unwrap().len(), 1);
    }
}

#[test]
fn a_forced_removal_does_not_allow_the_erasure_of_unreplicated_writes() {
    let mut cluster = Cluster::start_holding(&["eu", "eu"], "");
    cluster.create_placement("eu", &[1, 2]);
    cluster.at(2, "link cut 1 --placement eu").ok();
    cluster.at(1, "put k key only-here --placement eu").ok();
    cluster.at(2, "node remove 1 --force --placement eu").ok();
    cluster.at(2, "link heal 1 --no-wait --placement eu").ok();
    wait_for_record(&cluster, 1, Some("removed"));
    cluster.permit(1, "");
    crash(&mut cluster, 1);
    cluster.at(1, "placement erase eu").exits(3).says("only copy");
    cluster.at(1, "placement erase eu --force").ok();
    assert!(!cluster.directory_of("eu", 1).exists());
}

#[test]
fn a_placement_is_deleted_without_a_change_of_certificates() {
    let cluster = Cluster::start_holding(&["e*", "e*"], "");
    cluster.create_placement("eu", &[1, 2]);
    // Node 1 learns of the other holder through the root.
    wait_for_record(&cluster, 2, Some("active"));
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.at(1, "get k key").exits(3).says("pass --placement");
    cluster.at(1, "placement erase eu --force").exits(3).says("would join it again");
    cluster.at(2, "node remove 1 --force --placement eu").ok();
    wait_for_record(&cluster, 1, Some("removed"));
    cluster.at(2, "placement erase eu").exits(3).says("only copy");
    for id in [2, 1] {
        cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
        cluster.at(id, "placement erase eu --force").ok();
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for id in [1, 2] {
        assert!(cluster.listed("eu", id).is_none() && !cluster.directory_of("eu", id).exists());
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn holders_change_under_load_and_kills_without_a_lost_write() {
        let (seed, mut rng) = Rng::from_environment();
        let mut cluster = Cluster::start_holding(&["eu", "eu", ""], "");
        cluster.create_placement("eu", &[1, 2]);
        let clients = [1, 2, 3].map(|id| cluster.client_in("eu", id));
        let writers =
            Writers::start_paced(&clients, 2, "k", seed, Pace { every: Duration::from_millis(10), padding: 500 });

        cluster.permit(3, "eu");
        let directory = cluster.directory_of("eu", 3);
        eventually("node 3 to begin its copy", HELD_WITHIN, || directory.exists().then_some(()));
        for _ in 0..4 {
            crash(&mut cluster, 3);
            tokio::time::sleep(Duration::from_millis(rng.below(400))).await;
        }
        wait_for_record(&cluster, 3, Some("active"));

        cluster.at(1, "placement erase eu").exits(3).says("certificate permits");
        cluster.at(1, "node drain 1").exits(3).says("holds placements");
        cluster.at(1, "node drain 1 --no-wait --placement eu").ok();
        crash(&mut cluster, 1);
        wait_for_record(&cluster, 1, Some("down"));
        crash(&mut cluster, 1);
        eventually("node 2 to remove node 1", HELD_WITHIN, || {
            (cluster.at(2, "node remove 1 --placement eu").code == Some(0)).then_some(())
        });
        crash(&mut cluster, 2);
        cluster.permit(1, "");
        crash(&mut cluster, 1);
        cluster.at(1, "placement erase eu").ok();
        crash(&mut cluster, 1);
        wait_for_record(&cluster, 1, None);
        assert!(!cluster.directory_of("eu", 1).exists());

        let history = writers.finish().await;
        cluster.wait_until_equal_in("eu", &[2, 3]);
        assert!(history.acked_len() > 100);
        // Node 3 has a new key, so it cannot reset a connection from before its first restart.
        for client in [2, 3].map(|id| cluster.client_in("eu", id)) {
            assert_eq!(history.violations(&client, "k").await, [""; 0], "seed {seed}");
        }
        let alarms = cluster.polyarch(["alarms", "--json"]).json_lines();
        assert!(
            alarms.iter().all(|alarm| alarm["name"] == "conflict-rate" && alarm["placement"] == "eu"),
            "{alarms:#?}"
        );
    }
}
