//! Certified databases: their commands, their failover, and the conversion of an active-active database.

mod clocks;
mod commands;
mod connection;
mod conversion;
mod failover;
mod history;
mod model;
mod stalls;

use std::net::SocketAddr;

use crate::redis::WITHIN;
use crate::support::Cluster;

/// A mesh with the voters 1, 2 and 3, in which database 0 is certified.
pub(super) fn cluster(nodes: u32, settings: &str) -> Cluster {
    let mut cluster = prepare(nodes);
    cluster.begin(settings);
    cluster.decided(1, "certify voters 1,2,3").ok();
    cluster.decided(1, "keyspace certify redis-0").ok();
    cluster
}

/// Nodes whose gateways keep their addresses in a restart, so that clients can reconnect.
fn prepare(nodes: u32) -> Cluster {
    let mut cluster = Cluster::prepare(nodes);
    for id in cluster.server_ids() {
        let listen = gateway(&cluster, id);
        let settings = format!("[redis]\nlisten = '{listen}'\nanonymous_role = 'write'");
        cluster.node(id).configure(&settings);
    }
    cluster
}

/// These clusters serve no metrics, so that address is free.
fn gateway(cluster: &Cluster, server_id: u32) -> SocketAddr {
    cluster.metrics_address(server_id).parse().unwrap()
}

/// Needs all nodes, and no load.
fn is_certified(cluster: &Cluster, name: &str) -> bool {
    cluster.wait_until_equal(&cluster.server_ids(), WITHIN);
    certified_keyspaces(cluster).iter().any(|keyspace| keyspace == name)
}

fn certified_keyspaces(cluster: &Cluster) -> Vec<String> {
    let status = cluster.wait_for_group(1, "a leader", |status| status["has_quorum"] == true);
    serde_json::from_value(status["keyspaces"].clone()).unwrap()
}
