//! The cluster of all tests that cause no fault. Each of them uses its own keyspace or keys.

use std::fs;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use crate::support::redis::open_gateway;
use crate::support::{Cluster, gateways};

pub(crate) const JWT_SECRET: &str = "a secret of at least thirty-two bytes";
const JWT: &str = "[http.jwt]\nissuer = 'login'\naudience = 'app'\nsecret = 'jwt.key'\nwrite = ['boards:{sub}/']";

/// Weak, because a static is never dropped: the nodes end with the last test that holds them.
static RUNNING: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());

/// Three nodes with both gateways. Nodes 1 and 2 may hold the placement `eu`. Node 1 is the only voter, so that a busy
/// machine causes no election.
pub(crate) fn cluster() -> Arc<Cluster> {
    let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let cluster = running.upgrade().unwrap_or_else(|| Arc::new(start()));
    *running = Arc::downgrade(&cluster);
    cluster
}

/// The cluster, after all its nodes have a new keyspace.
pub(crate) fn cluster_with(keyspace: &str, kind: &str) -> Arc<Cluster> {
    let cluster = cluster();
    cluster.everywhere(&format!("keyspace create {keyspace} --kind {kind}"));
    cluster
}

fn start() -> Cluster {
    let mut cluster = Cluster::prepare(3);
    cluster.permit(1, "eu");
    cluster.permit(2, "eu");
    fs::write(cluster.directory().join("jwt.key"), JWT_SECRET).unwrap();
    cluster.begin(&(open_gateway() + &gateways::settings("http", JWT)));
    cluster.at(1, "certify voters 1 --timeout 60s").ok();
    cluster
}

impl Cluster {
    /// Writes at node 1, and waits until every node has the write.
    #[track_caller]
    pub(crate) fn everywhere(&self, line: &str) {
        self.at(1, &format!("{line} --write-concern all")).ok();
    }

    /// Asserts that a command succeeds with this output.
    #[track_caller]
    pub(crate) fn prints(&self, server_id: u32, line: &str, output: &str) {
        assert_eq!(self.at(server_id, line).ok().text().trim_end(), output, "{line}");
    }
}
