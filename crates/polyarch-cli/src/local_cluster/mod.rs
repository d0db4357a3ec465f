//! A cluster of real node processes on this machine, for the demo and the benchmark.
//!
//! Its nodes are this very executable, started with `serve`; they end when the cluster is dropped.

pub(crate) mod ports;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use polyarch_client::{Client, NodeAddress, Profile, StatusView};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use toml::{Table, Value};

use crate::failure::Failure;
use crate::local_cluster::ports::ReservedPorts;
use crate::waiting::wait_until_equal;

/// How long one node may take to start.
const START_MAX: Duration = Duration::from_secs(60);

/// How long one may take to stop.
const STOP_MAX: Duration = Duration::from_secs(10);

/// Lines of its log that are told of a node that does not start.
const LAST_LINES: usize = 3;

/// Running node processes with their files in one directory.
#[derive(Debug)]
pub(crate) struct LocalCluster {
    directory: PathBuf,
    ports: ReservedPorts,
    nodes: Vec<LocalNode>,
}

/// One node process.
#[derive(Debug)]
pub(crate) struct LocalNode {
    pub(crate) server_id: u32,
    pub(crate) address: NodeAddress,
    child: Child,
}

impl LocalCluster {
    /// Prepares and starts `nodes` nodes in an empty directory.
    pub(crate) async fn start(directory: &Path, nodes: u32) -> Result<Self, Failure> {
        let mut cluster = Self::prepare(directory, nodes, &Table::new()).await?;
        for _ in 0..nodes {
            cluster.grow().await?;
        }
        Ok(cluster)
    }

    /// The same, but nothing is started yet: see [`LocalCluster::grow`].
    pub(crate) async fn prepare(directory: &Path, nodes_max: u32, settings: &Table) -> Result<Self, Failure> {
        let ports = ReservedPorts::reserve(nodes_max).map_err(|error| Failure::system("reserve ports", &error))?;
        let (count, port) = (nodes_max.to_string(), ports.base().to_string());
        run(&["certs", "dev", "--nodes", &count, "--base-port", &port, "--dir"], directory).await?;
        let cluster = Self { directory: directory.to_owned(), ports, nodes: Vec::new() };
        (1..=nodes_max).try_for_each(|server_id| set(&cluster.config(server_id), settings))?;
        Ok(cluster)
    }

    /// Starts the next node that was prepared: the first founds the cluster, others join it.
    pub(crate) async fn grow(&mut self) -> Result<(), Failure> {
        let server_id = self.nodes.len() as u32 + 1;
        let config = self.config(server_id);
        run(&[if server_id == 1 { "init" } else { "join" }, "--config"], &config).await?;
        let address = self.ports.address(server_id).to_string().parse().map_err(Failure::refused)?;
        let child = serve(&config, &self.log(server_id)).await?;
        self.nodes.push(LocalNode { server_id, address, child });
        Ok(())
    }

    /// Ends the last node in order, and keeps its files.
    pub(crate) async fn stop_last(&mut self) {
        if let Some(node) = self.nodes.last_mut() {
            node.terminate().await;
            node.ended().await;
        }
    }

    /// Kills the last node, and keeps its files.
    pub(crate) async fn kill_last(&mut self) {
        if let Some(node) = self.nodes.last_mut() {
            // An error says that it has ended by itself.
            let _ = node.child.kill().await;
        }
    }

    /// Starts the last node again.
    pub(crate) async fn serve_last(&mut self) -> Result<(), Failure> {
        let server_id = self.nodes.len() as u32;
        let child = serve(&self.config(server_id), &self.log(server_id)).await?;
        if let Some(node) = self.nodes.last_mut() {
            node.child = child;
        }
        Ok(())
    }

    /// The nodes, the first of which has server id 1.
    pub(crate) fn nodes(&self) -> &[LocalNode] {
        &self.nodes
    }

    /// Where the files are.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The profile of the client that may do anything.
    pub(crate) fn profile_path(&self) -> PathBuf {
        self.directory.join("client.toml")
    }

    /// A client that prefers the first node.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        Ok(Client::builder(Profile::load(self.profile_path())?).prefer(0).connect()?)
    }

    /// Waits until these nodes have applied the same, and returns how each then is.
    pub(crate) async fn wait_until_equal(
        &self,
        client: &Client,
        server_ids: &[u32],
        within: Duration,
    ) -> Result<Vec<StatusView>, Failure> {
        let nodes = self.nodes.iter().filter(|node| server_ids.contains(&node.server_id));
        let clients: Vec<Client> = nodes.map(|node| client.only(&node.address)).collect();
        let statuses = async || {
            let mut statuses = Vec::with_capacity(clients.len());
            for client in &clients {
                statuses.push(client.status().await?);
            }
            Ok(statuses)
        };
        wait_until_equal(within, statuses).await
    }

    /// Ends the nodes in order.
    pub(crate) async fn stop(mut self) {
        for node in &self.nodes {
            node.terminate().await;
        }
        for node in &mut self.nodes {
            node.ended().await;
        }
    }

    /// Lets the nodes run on after this process.
    pub(crate) fn leave_running(self) {
        for node in self.nodes {
            std::mem::forget(node.child);
        }
    }

    /// The configuration of a node.
    pub(crate) fn config(&self, server_id: u32) -> PathBuf {
        self.directory.join(format!("node-{server_id}.toml"))
    }

    /// What a node logged.
    pub(crate) fn log(&self, server_id: u32) -> PathBuf {
        self.directory.join(format!("node-{server_id}.log"))
    }
}

impl LocalNode {
    /// The process's id.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Tells the process to end in order.
    async fn terminate(&self) {
        if let Some(pid) = self.child.id() {
            // The command is part of every Unix system; without it the node is killed below.
            let _ = Command::new("kill").args(["-TERM", &pid.to_string()]).status().await;
        }
    }

    /// Waits until it has; one that takes too long is killed.
    async fn ended(&mut self) {
        if timeout(STOP_MAX, self.child.wait()).await.is_err() {
            // An error says that it has ended at this very moment.
            let _ = self.child.kill().await;
        }
    }
}

/// Starts a node and waits until it listens.
async fn serve(config: &Path, log: &Path) -> Result<Child, Failure> {
    let log_file = std::fs::File::create(log).map_err(|error| Failure::file(log, &error))?;
    let mut child = command()?
        .args(["serve", "--config"])
        .arg(config)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log_file)
        // A signal to this process's group, as Ctrl-C sends it, is not for the nodes: they are stopped in order.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| Failure::system("start a node", &error))?;
    let stdout = child.stdout.take().map(BufReader::new);
    let Some(mut stdout) = stdout else { return Ok(child) };
    let mut line = String::new();
    match timeout(START_MAX, stdout.read_line(&mut line)).await {
        Ok(Ok(read)) if read > 0 => Ok(child),
        Ok(_) => Err(not_started("ended before it listened", log)),
        Err(_) => Err(not_started(&format!("did not listen within {START_MAX:?}"), log)),
    }
}

/// With the node's last words: its directory may be gone by the time that somebody reads this.
fn not_started(what: &str, log: &Path) -> Failure {
    let logged = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = logged.lines().collect();
    let last = lines[lines.len().saturating_sub(LAST_LINES)..].join(" / ");
    Failure::refused(format_args!("a node {what}; the end of {}: {last}", log.display()))
}

/// Runs one of this executable's commands to its end.
async fn run(arguments: &[&str], last: &Path) -> Result<(), Failure> {
    let output = command()?
        .args(arguments)
        .arg(last)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .map_err(|error| Failure::system("start a command", &error))?;
    match output.status.success() {
        true => Ok(()),
        false => {
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            Err(Failure::refused(format_args!("`polyarch {}` failed: {said}", arguments.join(" "))))
        }
    }
}

fn command() -> Result<Command, Failure> {
    let executable = std::env::current_exe().map_err(|error| Failure::system("find this executable", &error))?;
    let mut command = Command::new(executable);
    command.env_remove("POLYARCH_PROFILE");
    Ok(command)
}

/// Puts settings into a node's configuration.
fn set(config: &Path, settings: &Table) -> Result<(), Failure> {
    let old = std::fs::read_to_string(config).map_err(|error| Failure::file(config, &error))?;
    let old: Table = old.parse().map_err(Failure::refused)?;
    let new = united([old, settings.clone()]).to_string();
    std::fs::write(config, new).map_err(|error| Failure::file(config, &error))
}

/// Settings together; of two for the same the later holds.
pub(crate) fn united(settings: impl IntoIterator<Item = Table>) -> Table {
    let mut all = Table::new();
    for (name, value) in settings.into_iter().flatten() {
        match (all.get_mut(&name), value) {
            (Some(Value::Table(table)), Value::Table(more)) => table.extend(more),
            (_, value) => _ = all.insert(name, value),
        }
    }
    all
}
