//! A cluster of node processes on this machine, for `dev`, `demo` and `bench`.

pub(crate) mod files;
mod lease;
pub(crate) mod ports;
pub(crate) mod process;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use polyarch_client::{Client, Profile, StatusView};
use polyarch_transport::certs::CertificateOptions;
use toml::{Table, Value};

use crate::failure::Failure;
use crate::local_cluster::files::{ClusterFiles, profile_path};
use crate::local_cluster::ports::ReservedPorts;
use crate::local_cluster::process::{IfEmpty, Lifetime, LocalNode};
use crate::waiting::wait_until_equal;

/// Node processes with their files in one directory. The processes are killed when the cluster is dropped.
#[derive(Debug)]
pub(crate) struct LocalCluster {
    files: ClusterFiles,
    lifetime: Lifetime,
    /// The address on which the nodes listen instead of loopback.
    listen: Option<IpAddr>,
    /// In order of server ids.
    nodes: Vec<LocalNode>,
    /// `None` if the user chose the ports.
    _ports: Option<ReservedPorts>,
}

impl LocalCluster {
    /// A cluster whose files exist. No node is started.
    pub(crate) fn of(files: ClusterFiles) -> Self {
        Self { files, lifetime: Lifetime::Supervised, listen: None, nodes: Vec::new(), _ports: None }
    }

    /// Makes the nodes listen on another address than loopback, without changing their files.
    pub(crate) fn listening_on(self, listen: Option<IpAddr>) -> Self {
        Self { listen, ..self }
    }

    /// Creates and starts a cluster in an empty directory, on free ports.
    pub(crate) async fn start(directory: &Path, nodes: u32, lifetime: Lifetime) -> Result<Self, Failure> {
        let mut cluster = Self { lifetime, ..Self::prepare(directory, nodes, &Table::new())? };
        for _ in 0..nodes {
            cluster.grow().await?;
        }
        Ok(cluster)
    }

    /// Reserves ports and writes the files of a cluster. [`LocalCluster::grow`] starts its nodes.
    pub(crate) fn prepare(directory: &Path, nodes_max: u32, settings: &Table) -> Result<Self, Failure> {
        let ports = ReservedPorts::reserve(nodes_max).map_err(|error| Failure::system("reserve ports", &error))?;
        let files = ClusterFiles::new(directory, nodes_max, ports.base());
        files.write(&CertificateOptions::default())?;
        (1..=nodes_max).try_for_each(|server_id| set(&files.config(server_id), settings))?;
        Ok(Self { _ports: Some(ports), ..Self::of(files) })
    }

    /// Initializes and starts the next node.
    pub(crate) async fn grow(&mut self) -> Result<(), Failure> {
        self.add(self.nodes.len() as u32 + 1).await
    }

    /// Starts a node whose data directory is empty. It joins the running nodes, or else creates the cluster.
    pub(crate) async fn add(&mut self, server_id: u32) -> Result<(), Failure> {
        let if_empty = if self.nodes.is_empty() { IfEmpty::Create } else { IfEmpty::Join };
        self.start_node(server_id, if_empty).await
    }

    /// Starts a node whose data directory is initialized.
    pub(crate) async fn serve(&mut self, server_id: u32) -> Result<(), Failure> {
        self.start_node(server_id, IfEmpty::Join).await
    }

    async fn start_node(&mut self, server_id: u32, if_empty: IfEmpty) -> Result<(), Failure> {
        let node = LocalNode::start(&self.files, server_id, if_empty, self.lifetime, self.listen).await?;
        match self.nodes.binary_search_by_key(&server_id, |node| node.server_id) {
            Ok(index) => self.nodes[index] = node,
            Err(index) => self.nodes.insert(index, node),
        }
        Ok(())
    }

    /// Stops the last node gracefully, and keeps its files.
    pub(crate) async fn stop_last(&mut self) {
        if let Some(node) = self.nodes.last_mut() {
            node.request_stop();
            node.stopped().await;
        }
    }

    /// Kills the last node, and keeps its files.
    pub(crate) async fn kill_last(&mut self) {
        if let Some(node) = self.nodes.last_mut() {
            node.kill().await;
        }
    }

    /// Restarts the last node.
    pub(crate) async fn serve_last(&mut self) -> Result<(), Failure> {
        self.serve(self.nodes.len() as u32).await
    }

    /// The nodes that were started, in order of server ids.
    pub(crate) fn nodes(&self) -> &[LocalNode] {
        &self.nodes
    }

    pub(crate) fn nodes_mut(&mut self) -> &mut [LocalNode] {
        &mut self.nodes
    }

    /// The directory of the cluster's files.
    pub(crate) fn directory(&self) -> &Path {
        &self.files.directory
    }

    /// The profile of the client `admin`.
    pub(crate) fn profile_path(&self) -> PathBuf {
        profile_path(self.directory())
    }

    /// A client that prefers the first node.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        Ok(Client::builder(Profile::load(self.profile_path())?).prefer(0).connect()?)
    }

    /// Waits until these nodes have converged, and returns their statuses.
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

    /// Stops all nodes and waits for them.
    pub(crate) async fn stop(mut self) {
        self.nodes.iter_mut().for_each(LocalNode::request_stop);
        for node in &mut self.nodes {
            node.stopped().await;
        }
    }

    /// Lets the nodes of a [`Lifetime::Detachable`] cluster outlive this process.
    pub(crate) fn leave_running(self) {
        self.nodes.into_iter().for_each(LocalNode::leave_running);
    }
}

/// Adds settings to a node's configuration file.
fn set(config: &Path, settings: &Table) -> Result<(), Failure> {
    let old = std::fs::read_to_string(config).map_err(|error| Failure::file(config, &error))?;
    let old: Table = old.parse().map_err(Failure::refused)?;
    let new = united([old, settings.clone()]).to_string();
    std::fs::write(config, new).map_err(|error| Failure::file(config, &error))
}

/// Merges settings. A later value overrides an earlier one.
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
