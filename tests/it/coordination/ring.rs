//! A ring of four nodes, smaller clusters for tests that need no relaying, and the faults that the tests apply.

use std::path::PathBuf;
use std::time::Duration;

use crate::support::{Cluster, eventually};

pub(crate) const ALL: [u32; 4] = [1, 2, 3, 4];
pub(crate) const WITHIN: Duration = Duration::from_secs(60);
/// A log that a few MiB of writes truncate, also if a member has not received them.
pub(crate) const SHORT_LOG: &str =
    "[storage]\nlog_hours_min = 0\nlog_mib_max = 1\nsegment_mib = 1\ncheckpoint_log_mib = 1\n";
/// The links between the halves of the ring, including those that a bypass would use.
const ACROSS: [(u32, u32); 4] = [(1, 3), (1, 4), (2, 3), (2, 4)];

/// A converged ring with the `mv` keyspace `k`.
pub(crate) fn ring(settings: &str) -> Cluster {
    let cluster = Cluster::start_with(4, settings);
    cluster.at(1, "topology set ring").ok();
    cluster.at(1, "keyspace create k --kind mv").ok();
    eventually("the links outside the ring to close", WITHIN, || {
        let links = |id| Some(cluster.status(id)?["peers"].as_array()?.iter().filter(|p| p["linked"] == true).count());
        ALL.iter().all(|id| links(*id) == Some(2)).then_some(())
    });
    cluster.converge();
    cluster
}

/// One node with the `mv` keyspace `k`.
pub(super) fn single_node() -> Cluster {
    let cluster = Cluster::start(1);
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster
}

/// Runs `writes` while the two nodes of a cluster are cut off from each other. The nodes are equal before and after.
pub(super) fn while_cut(pair: &Cluster, writes: impl FnOnce()) {
    pair.wait_until_equal(&[1, 2], WITHIN);
    pair.cut(1, 2);
    writes();
    pair.mend(1, 2);
    pair.wait_until_linked(WITHIN);
}

impl Cluster {
    /// Waits for equal applied-sets, and asserts equal digests.
    pub(crate) fn converge(&self) {
        self.wait_until_equal(&ALL, WITHIN);
    }

    /// Separates nodes 1 and 2 from nodes 3 and 4.
    pub(crate) fn partition(&self) {
        ACROSS.iter().for_each(|(one, other)| self.cut(*one, *other));
    }

    pub(crate) fn heal_partition(&self) {
        ACROSS.iter().for_each(|(one, other)| self.mend(*one, *other));
    }

    /// Heals the partition and waits until all nodes are equal.
    pub(crate) fn end_partition(&self) {
        self.heal_partition();
        self.converge();
    }

    /// The keys of a keyspace on one node.
    pub(crate) fn keys(&self, server_id: u32, keyspace: &str) -> Vec<String> {
        self.at(server_id, &format!("scan {keyspace} --keys-only")).ok().text().lines().map(str::to_owned).collect()
    }

    pub(crate) fn has_logged(&self, server_id: u32, text: &str) -> bool {
        self.at(server_id, "events --limit 1000").ok().text().contains(text)
    }

    /// Writes to the keyspace `filler` until these nodes have deleted all log segments that they have now. Needs
    /// [`SHORT_LOG`].
    pub(crate) fn truncate_logs(&mut self, server_ids: &[u32]) {
        let logs: Vec<PathBuf> = server_ids.iter().map(|id| self.node(*id).data_dir().join("log")).collect();
        let files = logs.iter().flat_map(|log| std::fs::read_dir(log).expect("the log exists").flatten());
        let is_segment = |path: &PathBuf| path.file_stem().and_then(|s| s.to_str()?.parse::<u64>().ok()).is_some();
        let segments: Vec<PathBuf> = files.map(|file| file.path()).filter(is_segment).collect();
        self.at(server_ids[0], "keyspace create filler --kind lww --if-not-exists").ok();
        let put = format!("put filler x - --write-concern {}", server_ids.len());
        eventually("the logs to be truncated", WITHIN, || {
            self.at_with_input(server_ids[0], &put, &[b'x'; 300_000]).ok();
            segments.iter().all(|segment| !segment.exists()).then_some(())
        });
    }
}
