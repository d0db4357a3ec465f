//! Placements of a test cluster.
//!
//! ```text
//! let cluster = Cluster::start_holding(&["eu", "eu", ""], "");
//! cluster.create_placement("eu", &[1, 2]);
//! cluster.at(2, "put k key value --placement eu").ok();
//! ```

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use polyarch_client::Client;
use serde_json::Value;

use super::{Cluster, eventually};

/// How long a node may take to join a placement, or its holders to converge.
pub(crate) const HELD_WITHIN: Duration = Duration::from_secs(120);

impl Cluster {
    /// Starts one node for each list of placements that its certificate is to permit.
    pub(crate) fn start_holding(permitted: &[&str], settings: &str) -> Self {
        let mut cluster = Self::prepare(permitted.len() as u32);
        (1..).zip(permitted).for_each(|(server_id, patterns)| cluster.permit(server_id, patterns));
        cluster.begin(settings);
        cluster
    }

    /// Replaces a node's certificate with one that permits these placements, separated by commas.
    pub(crate) fn permit(&self, server_id: u32, patterns: &str) {
        let (server_id, directory) = (server_id.to_string(), self.directory().to_str().expect("the path is text"));
        let mut arguments = vec!["certs", "node", "--overwrite", "--server-id", &server_id, "--dir", directory];
        if patterns.is_empty() {
            arguments.push("--no-placements");
        } else {
            arguments.extend(["--placement", patterns]);
        }
        self.polyarch(arguments).ok();
    }

    /// Creates a placement with the `mv` keyspace `k` at the first holder, and waits for the others.
    pub(crate) fn create_placement(&self, placement: &str, holders: &[u32]) {
        self.at(holders[0], &format!("placement create {placement}")).ok();
        self.at(holders[0], &format!("keyspace create k --kind mv --placement {placement}")).ok();
        self.wait_until_equal_in(placement, holders);
    }

    /// A client that uses only this node's copy of a placement. Needs a tokio runtime.
    pub(crate) fn client_in(&self, placement: &str, server_id: u32) -> Client {
        self.client_of(server_id).placement(&placement.parse().expect("it is a name"))
    }

    /// A node's `status --json` in a placement, or `None` if it does not serve the placement.
    pub(crate) fn status_in(&self, placement: &str, server_id: u32) -> Option<Value> {
        let finished = self.at(server_id, &format!("status --json --timeout 2s --placement {placement}"));
        (finished.code == Some(0)).then(|| finished.json())
    }

    /// Waits until these nodes are active holders with equal applied-sets, and asserts equal digests.
    #[track_caller]
    pub(crate) fn wait_until_equal_in(&self, placement: &str, holders: &[u32]) -> Vec<Value> {
        let statuses = eventually(&format!("nodes {holders:?} to be equal in `{placement}`"), HELD_WITHIN, || {
            let statuses: Vec<Value> =
                holders.iter().map(|id| self.status_in(placement, *id)).collect::<Option<_>>()?;
            let is_ready = |status: &Value| {
                status["status"] == "active" && status["digest"] != "" && status["applied"] == statuses[0]["applied"]
            };
            statuses.iter().all(is_ready).then_some(statuses)
        });
        assert!(statuses.iter().all(|status| status["digest"] == statuses[0]["digest"]), "{statuses:#?}");
        statuses
    }

    /// A placement's line of `placement list --json` at a node.
    pub(crate) fn listed(&self, placement: &str, server_id: u32) -> Option<Value> {
        self.at(server_id, "placement list --json").json_lines().into_iter().find(|line| line["name"] == placement)
    }

    /// A node's directory of a placement.
    pub(crate) fn directory_of(&self, placement: &str, server_id: u32) -> PathBuf {
        self.nodes[server_id as usize - 1].data_dir().join("placements").join(placement)
    }

    /// Whether any of a node's files, or its log, contains the marker.
    pub(crate) fn has_on_disk(&self, server_id: u32, marker: &str) -> bool {
        let node = &self.nodes[server_id as usize - 1];
        contains(&node.data_dir(), marker) || contains(&node.log(), marker)
    }
}

/// Whether a file, or any file below a directory, contains the marker.
pub(crate) fn contains(path: &Path, marker: &str) -> bool {
    // A running node may delete files.
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), marker)),
        Err(_) => fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(marker)),
    }
}
