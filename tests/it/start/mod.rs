//! `polyarch start`, with all settings in the environment as in a container.

mod bootstrap;
mod certificates;
mod settings;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use polyarch_cli::ReservedPorts;
use tempfile::TempDir;

use crate::support::{Finished, START_MAX, command, eventually, finish, programs};

/// Replicas that differ only in their ordinal and their ports.
struct Replicas {
    directory: TempDir,
    /// For each of five nodes a UDP port, then one for HTTP, then one for metrics. The reservation holds TCP at the first.
    ports: ReservedPorts,
    /// The variables of all nodes, which override the usual ones.
    variables: BTreeMap<&'static str, String>,
    running: BTreeMap<u32, Child>,
}

impl Replicas {
    fn new(nodes: u32) -> Self {
        let directory = TempDir::with_prefix("polyarch-test-").unwrap();
        let ports = ReservedPorts::reserve(15).unwrap();
        let mut replicas = Self { directory, ports, variables: BTreeMap::new(), running: BTreeMap::new() };
        replicas.scale(nodes);
        replicas.set("POLYARCH_BOOTSTRAP_VOTERS", if nodes < 3 { "1" } else { "1,2,3" });
        replicas
    }

    fn scale(&mut self, nodes: u32) {
        let peers = (1..=nodes).map(|id| self.ports.address(id).to_string()).collect::<Vec<_>>().join(",");
        self.run(&format!(
            "certs cluster --cluster shop --nodes {nodes} --host localhost,*.shop.test --address {peers}"
        ))
        .ok();
        self.set("POLYARCH_PEERS", &peers);
    }

    fn set(&mut self, name: &'static str, value: &str) {
        self.variables.insert(name, value.to_owned());
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn http(&self, id: u32) -> SocketAddr {
        self.ports.address(5 + id)
    }

    fn metrics(&self, id: u32) -> SocketAddr {
        self.ports.address(10 + id)
    }

    /// A command without a node's settings.
    fn command(&self, line: &str) -> Command {
        let mut command = command();
        command.current_dir(self.directory.path()).env("POLYARCH_PROFILE", "certs/client.toml").args(line.split(' '));
        command
    }

    fn command_on(&self, id: u32, line: &str) -> Command {
        let mut command = self.command(line);
        command.env("POLYARCH_REPLICA_ORDINAL", (id - 1).to_string());
        command.env("POLYARCH_LISTEN", self.ports.address(id).to_string());
        command.env("POLYARCH_METRICS_LISTEN", self.metrics(id).to_string());
        command.env("POLYARCH_HTTP_LISTEN", self.http(id).to_string());
        command.envs([
            ("POLYARCH_DATA_DIR", "data-{ordinal}"),
            ("POLYARCH_CA", "certs/ca.pem"),
            ("POLYARCH_CERT", "certs/node-{server_id}.pem"),
            ("POLYARCH_KEY", "certs/node-{server_id}.key"),
            ("POLYARCH_HTTP_TLS", "true"),
            ("POLYARCH_HTTP_CERT", "certs/gateway.pem"),
            ("POLYARCH_HTTP_KEY", "certs/gateway.key"),
            ("POLYARCH_BOOTSTRAP_FOUNDER", "1"),
            ("POLYARCH_BOOTSTRAP_ADMIN_PASSWORD_FILE", "certs/admin-password"),
        ]);
        command.envs(&self.variables);
        command
    }

    fn run(&self, line: &str) -> Finished {
        finish(self.command(line), b"")
    }

    fn run_on(&self, id: u32, line: &str) -> Finished {
        finish(self.command_on(id, line), b"")
    }

    /// Starts a node with an empty log. It stops when its standard input is closed, so a failing test leaves no process.
    fn start(&mut self, id: u32) {
        let log = File::create(self.path(&format!("node-{id}.log"))).unwrap();
        let mut command = self.command_on(id, "start --supervised --log-level info,polyarch=trace");
        let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log).spawn().unwrap();
        self.running.insert(id, child);
    }

    fn start_all(&mut self, ids: &[u32]) {
        ids.iter().for_each(|id| self.start(*id));
        ids.iter().for_each(|id| self.await_ready(*id));
    }

    fn kill(&mut self, id: u32) {
        let mut child = self.running.remove(&id).unwrap();
        programs::kill(&mut child);
    }

    /// Leaves what a new volume has.
    fn replace_disk(&self, id: u32) {
        let data = self.path(&format!("data-{}", id - 1));
        fs::remove_dir_all(&data).unwrap();
        fs::create_dir_all(data.join("lost+found")).unwrap();
    }

    fn log(&self, id: u32) -> String {
        fs::read_to_string(self.path(&format!("node-{id}.log"))).unwrap()
    }

    #[track_caller]
    fn await_log(&self, id: u32, words: &str) {
        eventually(&format!("`{words}` in the log of {id}"), START_MAX, || self.log(id).contains(words).then_some(()));
    }

    #[track_caller]
    fn await_ready(&self, id: u32) {
        let is_ready = || (self.run_on(id, "probe ready").code == Some(0)).then_some(());
        eventually(&format!("node {id} to be ready"), START_MAX, is_ready);
    }

    fn cluster_id(&self, id: u32) -> Option<String> {
        let identity = polyarch_node::NodeIdentity::read(&self.path(&format!("data-{}", id - 1))).unwrap();
        identity.map(|identity| identity.cluster_id)
    }

    fn password(&self) -> String {
        fs::read_to_string(self.path("certs/admin-password")).unwrap()
    }

    /// Whether `admin` can log in to a node's HTTP gateway, over TLS with host name verification.
    fn accepts(&self, id: u32, password: &str) -> bool {
        let login = serde_json::json!({"name": "admin", "password": password}).to_string();
        let url = format!("https://localhost:{}/v1/login", self.http(id).port());
        let mut curl = self.curl();
        curl.args(["--json", &login, "--output", "/dev/null", "--write-out", "%{http_code}", &url]);
        let status = finish(curl, b"").ok().text();
        assert!(status.starts_with('2') || status == "401", "{status}");
        status != "401"
    }

    fn curl(&self) -> Command {
        let mut curl = programs::curl();
        curl.arg("--cacert").arg(self.path("certs/ca.pem"));
        curl
    }
}

impl Drop for Replicas {
    fn drop(&mut self) {
        for id in self.running.keys().copied().collect::<Vec<_>>() {
            self.kill(id);
            if std::thread::panicking() {
                eprintln!("node {id}:\n{}", self.log(id));
            }
        }
    }
}
