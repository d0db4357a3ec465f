//! Clusters with voters, and commands that tolerate an election at any time.

use std::path::PathBuf;

use polyarch_client::{Error, Refusal};
use serde_json::{Value, json};

use crate::coordination::ring::WITHIN;
use crate::support::{Cluster, Finished, command, eventually, finish};

/// Halves the time of an election. These settings end in the table `cluster`, so a test can append keys.
pub(crate) const FAST_ELECTIONS: &str = "[cluster]\nvoter_heartbeat_ms = 250\n";
/// For a test that counts elections: no stall of a loaded machine is long enough to cause one.
pub(crate) const SLOW_ELECTIONS: &str = "[cluster]\nvoter_heartbeat_ms = 2000\n";
pub(crate) const ALL_MEMBERS: &str = "restart_check = \"all-members\"\n";
pub(crate) const VOTERS: [u32; 3] = [1, 2, 3];

/// A mesh with the voters 1, 2 and 3, the certified keyspace `accounts` and the plain keyspace `notes`.
pub(crate) fn certified(nodes: u32, settings: &str) -> Cluster {
    let cluster = Cluster::start_with(nodes, settings);
    cluster.start_group();
    cluster
}

/// Three voters as in [`certified`], each with a metrics address.
pub(crate) fn monitored(settings: &str) -> Cluster {
    let mut cluster = Cluster::prepare(3);
    for id in VOTERS {
        let metrics = format!("[metrics]\nlisten = \"{}\"", cluster.metrics_address(id));
        cluster.node(id).configure(&metrics);
    }
    cluster.begin(settings);
    cluster.start_group();
    cluster
}

/// The two voters other than this one.
pub(crate) fn other_voters(voter: u32) -> [u32; 2] {
    [voter % 3 + 1, (voter + 1) % 3 + 1]
}

/// Repeats a request that an election can reject. The request must be safe to repeat.
pub(crate) async fn despite_elections<T>(request: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    let decided = async {
        loop {
            match request().await {
                Err(Error::Refused(Refusal::NoQuorum { .. } | Refusal::LeaderChanged)) => {}
                Err(error) if error.is_outcome_unknown() => {}
                result => return result,
            }
        }
    };
    tokio::time::timeout(WITHIN, decided).await.expect("the voters elect a leader")
}

impl Cluster {
    pub(crate) fn start_group(&self) {
        self.decided(1, "certify voters 1,2,3").ok();
        self.decided(1, "keyspace create accounts --kind lww --certified --if-not-exists").ok();
        self.at(1, "keyspace create notes --kind lww").ok();
        for id in self.server_ids() {
            let count = || self.at(id, "keyspace list --json").ok().json_lines().len();
            eventually("the keyspaces to arrive", WITHIN, || (count() >= 2).then_some(()));
        }
    }

    /// Like [`Cluster::at`], and repeats the command while it fails for lack of a leader.
    #[track_caller]
    pub(crate) fn decided(&self, server_id: u32, line: &str) -> Finished {
        self.decided_with_input(server_id, line, b"")
    }

    #[track_caller]
    pub(crate) fn decided_with_input(&self, server_id: u32, line: &str, input: &[u8]) -> Finished {
        eventually(&format!("a decision on `{line}` at node {server_id}"), WITHIN, || {
            let finished = self.at_with_input(server_id, line, input);
            let is_transient = finished.code == Some(4)
                || ["no quorum", "the leader changed"].iter().any(|cause| finished.stderr.contains(cause));
            if is_transient {
                eprint!("`{line}` at node {server_id} is repeated: {}", finished.stderr);
            }
            (!is_transient).then_some(finished)
        })
    }

    /// Writes a key of `accounts`, and returns the JSON result.
    #[track_caller]
    pub(crate) fn commit(&self, server_id: u32, key: &str, value: &str) -> Value {
        self.decided(server_id, &format!("put accounts {key} {value} --json")).ok().json()
    }

    /// A linearizable read of `accounts`.
    #[track_caller]
    pub(crate) fn read(&self, server_id: u32, key: &str) -> String {
        self.decided(server_id, &format!("get accounts {key}")).ok().text()
    }

    /// Asserts that a node can neither read nor write `accounts`.
    #[track_caller]
    pub(crate) fn assert_no_quorum(&self, server_id: u32) {
        for request in ["get accounts a", "put accounts refused v"] {
            let failed = self.at(server_id, &format!("{request} --timeout 2s --json"));
            assert_eq!(failed.exits(3).says("no quorum").json()["error"], "no-quorum");
        }
    }

    /// Waits until `certify status`, started at this node, satisfies a condition.
    #[track_caller]
    pub(crate) fn wait_for_group(&self, server_id: u32, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(what, WITHIN, || {
            self.at(server_id, "certify status --json --timeout 2s").json_lines().pop().filter(&holds)
        })
    }

    /// Waits until exactly these members vote and have the leader's whole log, and returns the leader.
    #[track_caller]
    pub(crate) fn wait_for_voters(&self, voters: &[u32]) -> u32 {
        let status = self.wait_for_group(voters[0], "the voters to catch up", |status| {
            let is_current = |id: &u32| {
                let member = member(status, *id);
                status["leader"] == *id || (member["role"] == "follower" && member["lag_entries"] == 0)
            };
            status["has_quorum"] == true && status["voters"] == json!(voters) && voters.iter().all(is_current)
        });
        status["leader"].as_u64().expect("a quorum has a leader") as u32
    }

    /// The term of the leader.
    #[track_caller]
    pub(crate) fn term(&self, server_id: u32) -> u64 {
        let status = self.wait_for_group(server_id, "a leader", |status| status["has_quorum"] == true);
        status["term"].as_u64().expect("a leader has a term")
    }

    /// The TCP port with the number of a node's UDP port is taken by the port reservation, so the address is another one.
    pub(crate) fn metrics_address(&self, server_id: u32) -> String {
        self.unused_address().replace("127.0.0.1", &format!("127.0.0.{}", 10 + server_id))
    }

    pub(crate) fn has_alarm(&self, server_id: u32, name: &str) -> bool {
        self.at(server_id, "alarms --json").json_lines().iter().any(|a| a["name"] == name && a["holds"] == true)
    }

    /// Asserts that these nodes become equal, with one certified history and no conflict in `accounts`.
    #[track_caller]
    pub(crate) fn assert_one_history(&self, server_ids: &[u32]) {
        self.wait_until_equal(server_ids, WITHIN);
        for id in server_ids.iter().copied() {
            assert!(!self.has_logged(id, "is concurrent with other certified write sets"), "node {id}");
            assert_eq!(self.at(id, "conflicts list --all --keyspace accounts").ok().text(), "", "node {id}");
        }
    }

    pub(crate) fn raft_directory(&mut self, server_id: u32) -> PathBuf {
        self.node(server_id).data_dir().join("raft")
    }

    /// Runs a command that takes the configuration of a stopped node.
    pub(crate) fn offline(&mut self, server_id: u32, arguments: &[&str]) -> Finished {
        let mut command = command();
        command.args(arguments).arg("--config").arg(self.node(server_id).config());
        finish(command, b"")
    }
}

/// A member's object in the output of `certify status`, or null.
pub(crate) fn member(status: &Value, server_id: u32) -> &Value {
    let mut members = status["members"].as_array().into_iter().flatten();
    members.find(|member| member["server_id"] == server_id).unwrap_or(&Value::Null)
}
