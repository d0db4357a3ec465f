//! From `polyarch cluster new` to a running cluster, and the mistakes on the way.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};

use polyarch_cli::ReservedPorts;
use serde_json::json;
use tempfile::TempDir;

use crate::support::{Finished, START_MAX, command, eventually, finish, programs};

struct Machines {
    directory: TempDir,
    ports: ReservedPorts,
    running: Vec<Child>,
}

impl Machines {
    /// Writes the files of a ring.
    fn new(count: u32) -> Self {
        let directory = TempDir::with_prefix("polyarch-test-").unwrap();
        let machines = Self { directory, ports: ReservedPorts::reserve(4).unwrap(), running: Vec::new() };
        let addresses: Vec<String> = (1..=count).map(|id| machines.ports.address(id).to_string()).collect();
        let line = format!("cluster new kv {} --topology ring", addresses.join(" "));
        machines.run(&line).ok();
        machines.run(&line).exits(2).says("kv exists; nothing was changed");
        machines
    }

    fn command(&self, line: &str) -> Command {
        let mut command = command();
        command.current_dir(self.directory.path()).env("POLYARCH_PROFILE", "kv/client.toml").args(line.split(' '));
        command
    }

    fn run(&self, line: &str) -> Finished {
        finish(self.command(line), b"")
    }

    fn spawn(&mut self, line: &str) {
        let mut command = self.command(&format!("{line} --supervised"));
        self.running.push(command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    }

    fn start(&mut self, id: u32) {
        self.spawn(&format!("start kv/node-{id}.invitation --dir node-{id}"));
    }

    fn await_success(&self, line: &str) {
        eventually(line, START_MAX, || (self.run(line).code == Some(0)).then_some(()));
    }

    /// Writes a configuration with the certificate of a node that has started, and with an empty data directory.
    fn write_copy(&self, id: u32, listen: u32, peers: &str) {
        let listen = self.ports.address(listen);
        let text = format!(
            "data_dir = 'copy'\nlisten = '{listen}'\npeers = [{peers}]\nca = 'kv/ca.pem'\ncert = 'kv/node-{id}.pem'\n\
             key = 'node-{id}/certs/node-{id}.key'\n[gossip]\nidle_timeout_ms = 1000\n"
        );
        fs::write(self.directory.path().join("node.toml"), text).unwrap();
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        self.running.iter_mut().for_each(programs::kill);
    }
}

#[test]
fn machines_form_a_ring_from_their_files_and_reject_an_empty_copy_of_a_member() {
    let mut machines = Machines::new(2);
    let file = machines.directory.path().join("kv/node-1.invitation");
    assert_eq!(fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
    machines.start(2);
    machines.start(1);
    machines.await_success("keyspace create notes --kind lww");

    let add = format!("cluster add {} --json", machines.ports.address(3));
    assert_eq!(machines.run(&add).ok().json()["server_id"], 3);
    machines.run(&add).says("already has server id 3");
    machines.start(3);
    let third = machines.ports.address(3);
    machines.await_success(&format!("put notes a b --write-concern 3 --node {third}"));
    assert_eq!(machines.run("topology show --json").ok().json()["topology"], json!("ring"));

    machines.write_copy(3, 4, &format!("'{}'", machines.ports.address(1)));
    machines.run("start node.toml").exits(78).says("a running member has server id 3");
    machines.run(&format!("put notes a c --node {third}")).ok();
}

#[test]
fn separate_clusters_and_a_missing_founder_are_named() {
    let mut machines = Machines::new(2);
    machines.start(1);
    machines.start(2);
    machines.await_success(&format!("keyspace create notes --kind lww --node {}", machines.ports.address(2)));
    programs::kill(&mut machines.running.pop().unwrap());

    machines.write_copy(2, 2, "");
    assert!(machines.run("config check node.toml").ok().text().contains("`bootstrap.founder` is not set"));
    machines.run("start").exits(78).says("--config node.toml");
    machines.run("start --config node.toml").exits(78).says("`bootstrap.founder`");
    let config = machines.directory.path().join("node.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + "[bootstrap]\nfounder = 2\n").unwrap();
    machines.spawn("start --config node.toml");
    machines.await_success(&format!("status --node {}", machines.ports.address(2)));
    machines.run("status --all").exits(1).says("2 separate clusters");
    assert!(machines.run("alarms").exits(1).text().contains("ALARM separate-clusters"));
}
