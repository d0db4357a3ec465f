//! The Redis gateway of real processes, through the `redis` crate, `redis-cli` and plain sockets.

mod access;
mod blocking;
mod certified;
mod commands;
mod deadlines;
mod differential;
mod eviction;
mod large;
mod limits;
mod long_names;
mod monitoring;
mod notifications;
mod pubsub;
mod queues;
mod restores;
mod script_kill;
mod scripts;
mod sentinel;
mod sentinel_port;
mod sites;
mod stream_templates;
mod templates;

use std::time::Duration;

use crate::support::{Cluster, gateways};

const WITHIN: Duration = Duration::from_secs(60);

/// A cluster whose gateways need no credentials.
fn cluster(nodes: u32) -> Cluster {
    Cluster::start_with(nodes, &gateways::settings("redis", "anonymous_role = 'write'"))
}

/// The text for each number of a range, joined by `separator`.
fn each(range: std::ops::Range<usize>, separator: &str, text: impl Fn(usize) -> String) -> String {
    range.map(text).collect::<Vec<_>>().join(separator)
}
