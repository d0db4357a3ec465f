//! The cluster that the examples share: nodes in this process, each with its own directory, certificate and port.
//!
//! A real application links only the client, and its nodes run elsewhere. The examples start their own nodes in a
//! temporary directory, so that they need no setup.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use polyarch::client::MemberStatus;
use polyarch::node::{NodeBuilder, init, join};
use polyarch::{Client, Node, NodeAddress, NodeConfig, Profile, Session, StatusView};
use polyarch_cli::ReservedPorts;
use tempfile::TempDir;

/// Any error.
pub(crate) type AnyError = Box<dyn Error + Send + Sync>;

/// A running cluster.
pub(crate) struct Cluster {
    nodes: Vec<Node>,
    addresses: Vec<NodeAddress>,
    client: Client,
    _directory: TempDir,
}

impl Cluster {
    /// Initializes a cluster on the first node and joins the other nodes to it. `program` carries the application's
    /// merge rules.
    pub(crate) async fn start(nodes: u32, program: NodeBuilder) -> Result<Self, AnyError> {
        let directory = tempfile::tempdir()?;
        let ports = ReservedPorts::reserve(nodes)?;
        // `polyarch certs dev` writes the certificates and a configuration for each node.
        let (count, port) = (nodes.to_string(), ports.base().to_string());
        let arguments = ["polyarch", "certs", "dev", "--quiet", "--nodes", &count, "--base-port", &port, "--dir"];
        let arguments = arguments.map(Into::into).into_iter().chain([directory.path().into()]);
        if polyarch_cli::run(arguments) != ExitCode::SUCCESS {
            return Err("the certificates could not be written".into());
        }
        let mut started = Vec::new();
        for server_id in 1..=nodes {
            let config = NodeConfig::load(&directory.path().join(format!("node-{server_id}.toml")))?;
            match server_id {
                1 => _ = init(&config).await?,
                _ => _ = join(&config).await?,
            }
            started.push(program.clone().start(&config)?);
        }
        let addresses = (1..=nodes).map(|server_id| ports.address(server_id).to_string().parse());
        let addresses = addresses.collect::<Result<_, _>>()?;
        let client = Client::connect(Profile::load(directory.path().join("client.toml"))?)?;
        Ok(Self { nodes: started, addresses, client, _directory: directory })
    }

    /// A session on one node, like that of an application at the node's site. Server ids start at 1.
    pub(crate) fn at(&self, server_id: usize) -> Session {
        self.client.only(&self.addresses[server_id - 1]).session()
    }

    /// Partitions a node from all others. Every node still accepts writes.
    pub(crate) async fn cut_off(&self, server_id: u32) -> Result<(), AnyError> {
        for other in self.server_ids().filter(|other| *other != server_id) {
            self.client.cut_link(&self.addresses[server_id as usize - 1], other).await?;
            self.client.cut_link(&self.addresses[other as usize - 1], server_id).await?;
        }
        Ok(())
    }

    /// Heals the partition, and waits until the nodes converge.
    pub(crate) async fn bring_back(&self, server_id: u32) -> Result<(), AnyError> {
        for other in self.server_ids().filter(|other| *other != server_id) {
            self.client.heal_link(&self.addresses[server_id as usize - 1], other).await?;
            self.client.heal_link(&self.addresses[other as usize - 1], server_id).await?;
        }
        self.wait_until_equal().await
    }

    /// Waits until every node has applied the same writes, and has finished joining.
    pub(crate) async fn wait_until_equal(&self) -> Result<(), AnyError> {
        // Each node has two links in a ring, and also in a mesh of three.
        let neighbours = 2.min(self.nodes.len() - 1);
        let is_linked = |status: &StatusView| status.peers.iter().filter(|peer| peer.linked).count() == neighbours;
        for _ in 0..600 {
            let mut statuses = Vec::new();
            for address in &self.addresses {
                statuses.push(self.client.status_of(address).await?);
            }
            let are_active = statuses.iter().all(|status| status.status == Some(MemberStatus::Active));
            if are_active
                && statuses.iter().all(is_linked)
                && statuses.windows(2).all(|pair| pair[0].applied == pair[1].applied)
            {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err("the nodes did not converge within 30 s".into())
    }

    fn server_ids(&self) -> impl Iterator<Item = u32> {
        (1..).take(self.nodes.len())
    }

    /// Stops the nodes cleanly.
    pub(crate) async fn stop(self) {
        self.client.close().await;
        for node in self.nodes {
            node.stop().await;
        }
    }
}
