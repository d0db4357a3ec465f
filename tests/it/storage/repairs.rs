//! What clients see between `polyarch repair` and the return of the node's acknowledged writes.

use std::fs;

use super::WITHIN;
use crate::support::redis::open_gateway;
use crate::support::{Cluster, eventually};

/// Node 1 writes `key` four times, and the second write is damaged in its log. All nodes are stopped afterwards.
fn repaired(nodes: u32) -> Cluster {
    let mut cluster = Cluster::start_with(nodes, &open_gateway());
    cluster.redis(1).expect("SET key first", "OK");
    cluster.redis(1).expect("SET key damaged-value", "OK");
    cluster.wait_until_equal(&cluster.server_ids(), WITHIN);
    for value in ["later", "last"] {
        cluster.redis(1).expect(&format!("SET key {value}"), "OK");
        cluster.wait_until_equal(&cluster.server_ids(), WITHIN);
    }
    cluster.server_ids().into_iter().for_each(|id| cluster.node(id).kill());
    let segment = cluster.node(1).data_dir().join("log/0000000001.log");
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(13).position(|window| window == b"damaged-value").unwrap();
    bytes[at] ^= 1;
    fs::write(segment, bytes).unwrap();
    repair(&mut cluster, &[]);
    cluster
}

fn repair(cluster: &mut Cluster, options: &[&str]) {
    let config = cluster.node(1).config().display().to_string();
    cluster.polyarch([&["repair", "--config", &config], options].concat()).ok();
}

/// The first value that node 1 returns.
fn first_read(cluster: &Cluster) -> String {
    eventually("the end of the loading", WITHIN, || {
        Some(cluster.redis(1).run("GET key")).filter(|reply| !reply.starts_with("LOADING"))
    })
}

/// Starts node 1, and waits until it has applied all recovered write sets that it can.
fn serve_until_blocked(cluster: &mut Cluster) {
    cluster.node(1).serve();
    eventually("waiting write sets", WITHIN, || {
        cluster.status(1)?["salvage"]["write_sets"].as_u64().filter(|waiting| *waiting > 0)
    });
}

#[test]
fn a_repaired_node_serves_no_data_until_its_recovered_writes_are_applied() {
    let mut cluster = repaired(2);
    for _ in 0..2 {
        cluster.node(1).kill();
        serve_until_blocked(&mut cluster);
        cluster.redis(1).rejects("GET key", "LOADING");
        cluster.redis(1).rejects("SET key other", "LOADING");
    }
    cluster.node(2).serve();
    assert_eq!(first_read(&cluster), "last");
}

#[test]
fn a_repaired_node_without_recovered_writes_waits_for_a_member_even_if_that_was_repaired_too() {
    let mut cluster = repaired(2);
    serve_until_blocked(&mut cluster);
    cluster.node(1).stop();
    let file = cluster.directory().join("abandoned.jsonl").display().to_string();
    repair(&mut cluster, &["--abandon", &file]);
    cluster.node(1).serve();
    cluster.redis(1).rejects("GET key", "LOADING");

    let config = cluster.node(2).config().display().to_string();
    cluster.polyarch(["repair", "--config", &config, "--force"]).ok();
    cluster.node(2).serve();
    assert_eq!(first_read(&cluster), "last");
}

#[test]
fn a_single_node_serves_again_once_the_writes_without_dependencies_are_abandoned() {
    let mut cluster = repaired(1);
    cluster.node(1).serve();
    eventually("the alarm", WITHIN, || cluster.at(1, "alarms").text().contains("salvage-stuck").then_some(()));
    cluster.redis(1).rejects("GET key", "LOADING");
    cluster.node(1).stop();
    let file = cluster.directory().join("abandoned.jsonl").display().to_string();
    repair(&mut cluster, &["--abandon", &file]);
    cluster.node(1).serve();
    assert_eq!(first_read(&cluster), "first");
}

#[test]
fn an_operator_can_serve_older_values_and_keep_the_recovered_writes() {
    let mut cluster = repaired(2);
    serve_until_blocked(&mut cluster);
    cluster.node(1).stop();
    fs::remove_file(cluster.node(1).data_dir().join("loading")).unwrap();
    serve_until_blocked(&mut cluster);
    cluster.redis(1).expect("GET key", "first");
    cluster.node(2).serve();
    cluster.wait_until_equal(&[1, 2], WITHIN);
    cluster.redis(1).expect("GET key", "last");
}
