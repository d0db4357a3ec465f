//! A restarted node is ready when it has the writes that it missed.

use std::time::{Duration, Instant};

use super::probes::{await_readiness, enable_probes, http};
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX, as_soon_as, eventually};

fn readiness(cluster: &Cluster) -> Option<u16> {
    http(cluster.unused_address(), "GET /readyz", "", "")
}

fn await_first_readiness(cluster: &Cluster) {
    as_soon_as("readiness", EQUAL_MAX, || readiness(cluster).filter(|status| *status == 200));
}

#[test]
fn a_node_that_is_ready_has_the_lifetimes_that_were_renewed_while_it_was_stopped() {
    let mut cluster = Cluster::start_with(3, &open_gateway());
    let mut redis = cluster.redis(1);
    redis.expect("HSET cart apples 3; SET timer 1; WAIT 2 0", "1; OK; 2");
    redis.expect("PEXPIRE cart 5000; PEXPIRE timer 5000; WAIT 2 0", "1; 1; 2");
    cluster.node(3).kill();
    redis.expect("EXPIRE cart 3600", "1");
    eventually("the first deadline", EQUAL_MAX, || (redis.run("EXISTS timer") == "0").then_some(()));

    enable_probes(&mut cluster, 3);
    // Otherwise node 3 could catch up before the first probe.
    for server_id in [1, 2] {
        cluster.node(server_id).pause();
    }
    cluster.node(3).serve();
    let at_first = readiness(&cluster);
    for server_id in [1, 2] {
        cluster.node(server_id).signal("CONT");
    }
    assert_eq!(at_first, Some(503));
    await_first_readiness(&cluster);
    cluster.redis(3).expect("HGETALL cart; HSET cart pears 1", "[apples 3]; 1");
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
    redis.expect("HGETALL cart", "[apples 3 pears 1]");
}

#[test]
fn a_node_that_starts_without_the_others_accepts_writes_and_becomes_ready() {
    let mut cluster = Cluster::start_with(2, &open_gateway());
    cluster.stop();
    enable_probes(&mut cluster, 2);
    cluster.node(2).serve();
    cluster.redis(2).expect("SET k v", "OK");
    await_readiness(&cluster, 200);
}

#[test]
fn a_node_also_waits_for_the_other_holders_of_its_placements() {
    let mut cluster = Cluster::start_holding(&["eu", "eu"], "");
    cluster.create_placement("eu", &[1, 2]);
    cluster.node(2).stop();
    cluster.at(1, "link cut 2 --placement eu").ok();
    enable_probes(&mut cluster, 2);
    let started = Instant::now();
    cluster.node(2).serve();
    await_first_readiness(&cluster);
    assert!(started.elapsed() >= Duration::from_secs(5), "only the root has its link");
}
