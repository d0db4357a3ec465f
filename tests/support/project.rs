//! `polyarch dev` in a directory outside of the repository.

use std::fs::File;
use std::io::Read;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use polyarch_cli::ReservedPorts;
use tempfile::TempDir;

use super::programs::{self, send_signal};
use super::{Finished, START_MAX, STOP_MAX, command, eventually, finish};

/// An empty working directory, and ports for the clusters in it.
pub(crate) struct Project {
    pub(crate) directory: TempDir,
    pub(crate) ports: ReservedPorts,
}

/// A running `polyarch dev`. It is killed when it is dropped.
pub(crate) struct Dev {
    pub(crate) child: Child,
    pub(crate) output: tempfile::NamedTempFile,
}

impl Project {
    pub(crate) fn new() -> Self {
        Self { directory: TempDir::with_prefix("polyarch-test-").unwrap(), ports: ReservedPorts::reserve(8).unwrap() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = command();
        command.current_dir(self.directory.path());
        command.args(line.replace("PORT", &self.ports.base().to_string()).split(' '));
        command
    }

    pub(crate) fn run(&self, line: &str) -> Finished {
        finish(self.command(line), b"")
    }

    pub(crate) fn spawn(&self, line: &str) -> Dev {
        Self::launch(self.command(line))
    }

    pub(crate) fn launch(mut command: Command) -> Dev {
        let output = tempfile::NamedTempFile::new().unwrap();
        let file = File::options().append(true).open(output.path()).unwrap();
        let child = command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Dev { child, output }
    }

    pub(crate) fn start(&self, line: &str) -> Dev {
        let mut dev = self.spawn(line);
        dev.wait_for("The cluster is ready");
        dev
    }

    pub(crate) fn are_ports_free(&self) -> bool {
        (1..=3).all(|server_id| UdpSocket::bind(self.ports.address(server_id)).is_ok())
    }

    pub(crate) fn keyspaces(&self) -> Vec<String> {
        let lines = self.run("keyspace list --json").ok().json_lines();
        for keyspace in &lines {
            let is_database = keyspace["name"] == "redis-15" && keyspace["certified"] == true;
            assert!(is_database || keyspace["name"] == keyspace["kind"], "{keyspace}");
        }
        lines.iter().map(|keyspace| keyspace["name"].as_str().unwrap().to_owned()).collect()
    }
}

impl Dev {
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        self.output.reopen().unwrap().read_to_string(&mut text).unwrap();
        text
    }

    pub(crate) fn wait_for(&mut self, words: &str) {
        eventually(words, START_MAX, || {
            let has_ended = self.child.try_wait().unwrap().is_some();
            let text = self.text();
            assert!(!has_ended || text.contains(words), "it ended without `{words}`:\n{text}");
            text.contains(words).then_some(())
        });
    }

    /// Waits for the line of `--json`.
    pub(crate) fn ready(&mut self) -> serde_json::Value {
        self.wait_for("}\n");
        serde_json::from_str(self.text().lines().find(|line| line.starts_with('{')).unwrap()).unwrap()
    }

    pub(crate) fn node_pid(&self, server_id: u32) -> u32 {
        let text = self.text();
        let line = text.lines().find(|line| line.starts_with(&format!("  node {server_id} "))).unwrap();
        line.split_whitespace().skip_while(|word| *word != "pid").nth(1).unwrap().parse().unwrap()
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        eventually("dev to end", STOP_MAX, || self.child.try_wait().unwrap()).code()
    }

    pub(crate) fn interrupt(&mut self) -> Option<i32> {
        send_signal("INT", self.child.id());
        self.exit_code()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        programs::kill(&mut self.child);
    }
}
