//! Gateways of a test cluster, on ports that the system chooses.
//!
//! ```text
//! let cluster = Cluster::start_with(3, &gateways::settings("redis", "anonymous_role = 'write'"));
//! let address = cluster.gateway(1, "redis");
//! ```

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use super::{Cluster, START_MAX, eventually};

/// The table that enables the gateway `redis` or `http`, followed by `more` settings.
pub(crate) fn settings(gateway: &str, more: &str) -> String {
    format!("[{gateway}]\nlisten = '127.0.0.1:0'\n{more}\n")
}

impl Cluster {
    /// The address of a node's gateway, from its log. It changes when the node restarts.
    pub(crate) fn gateway(&self, server_id: u32, gateway: &str) -> SocketAddr {
        logged_address(&self.nodes[server_id as usize - 1].log(), gateway)
    }
}

/// The address of a gateway that a node's log names last.
pub(crate) fn logged_address(log: &Path, gateway: &str) -> SocketAddr {
    eventually("the gateway's address in the log", START_MAX, || {
        let log = fs::read_to_string(log).ok()?;
        let (_, rest) = log.rsplit_once(&format!("serving a gateway gateway={gateway} address="))?;
        rest.split_once(' ')?.0.parse().ok()
    })
}
