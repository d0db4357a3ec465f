//! New nodes. `wan::loading` has those that have received a part of the data.

use std::fs;
use std::process::Stdio;

use super::probes::{
    add_user, assert_serves_data, assert_serves_no_data, await_readiness, enable_probes, open_gateways,
};
use crate::support::{Cluster, command};

#[test]
fn a_new_node_serves_no_data_until_it_has_received_the_clusters() {
    let mut cluster = Cluster::prepare(2);
    cluster.node(2).configure(&open_gateways());
    enable_probes(&mut cluster, 2);
    cluster.node(1).found();
    cluster.node(1).serve();
    cluster.at(1, "keyspace create k --kind lww").ok();
    cluster.at(1, "put k a old").ok();
    let token = add_user(&cluster);
    cluster.node(2).found();
    cluster.node(1).stop();
    cluster.node(2).serve();

    await_readiness(&cluster, 503);
    let backup = format!("backup {}", cluster.directory().join("backup").display());
    // The commands run concurrently, because each retries until its timeout.
    std::thread::scope(|scope| {
        for line in [backup.as_str(), "upgrade status"] {
            let cluster = &cluster;
            scope.spawn(move || cluster.at(2, line).exits(3).says("has not yet received"));
        }
        assert_serves_no_data(&cluster, 2, &token, "has not yet received its cluster's data", "LOADING");
    });
    assert!(!cluster.at(2, "status").ok().text().contains("upgrade status"));

    cluster.node(1).serve();
    assert_serves_data(&cluster, 2, &token, "old");
    cluster.node(1).stop();
    cluster.node(2).kill();
    cluster.node(2).serve();
    assert_serves_data(&cluster, 2, &token, "old");
}

#[test]
fn a_node_that_waits_to_join_is_healthy_and_not_ready() {
    let mut cluster = Cluster::prepare(2);
    enable_probes(&mut cluster, 2);
    let log = fs::File::create(cluster.node(2).log()).unwrap();
    // A supervised node stops when its standard input is closed, so a failing test leaves no process.
    let mut start = command();
    start.args(["start", "--supervised", "--config"]).arg(cluster.node(2).config());
    let mut second = start.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log).spawn().unwrap();
    await_readiness(&cluster, 503);

    cluster.node(1).serve();
    await_readiness(&cluster, 200);
    assert!(second.wait().unwrap().success());
}
