//! Some nodes in this process, each with its own directory, certificate and port: what all examples begin with.
//!
//! An application links `polyarch` as a client and has its nodes elsewhere. Here they are started too, so that an example
//! runs anywhere and leaves nothing behind.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use polyarch::node::{NodeBuilder, init, join};
use polyarch::{Client, Node, NodeAddress, NodeConfig, Profile, StatusView};
use polyarch_cli::ReservedPorts;
use tempfile::TempDir;

/// What went wrong, in words.
pub(crate) type Anything = Box<dyn Error + Send + Sync>;

/// Nodes that know each other.
pub(crate) struct Cluster {
    nodes: Vec<Node>,
    addresses: Vec<NodeAddress>,
    client: Client,
    _directory: TempDir,
}

impl Cluster {
    /// Founds a cluster and lets the other nodes join it. `program` is a node as this program ships it, with its merge
    /// rules.
    pub(crate) async fn start(nodes: u32, program: NodeBuilder) -> Result<Self, Anything> {
        let directory = tempfile::tempdir()?;
        let ports = ReservedPorts::reserve(nodes)?;
        // As on the command line: `polyarch certs dev` writes certificates, and a configuration for each node.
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

    /// A client of one node, counted from 1: of the site where it stands.
    pub(crate) fn at(&self, server_id: usize) -> Client {
        self.client.only(&self.addresses[server_id - 1])
    }

    /// Cuts a node off from all others. All go on taking writes.
    pub(crate) async fn cut_off(&self, server_id: u32) -> Result<(), Anything> {
        for other in self.server_ids().filter(|other| *other != server_id) {
            self.client.cut_link(&self.addresses[server_id as usize - 1], other).await?;
            self.client.cut_link(&self.addresses[other as usize - 1], server_id).await?;
        }
        Ok(())
    }

    /// Brings it back, and waits until all have the same.
    pub(crate) async fn bring_back(&self, server_id: u32) -> Result<(), Anything> {
        for other in self.server_ids().filter(|other| *other != server_id) {
            self.client.heal_link(&self.addresses[server_id as usize - 1], other).await?;
            self.client.heal_link(&self.addresses[other as usize - 1], server_id).await?;
        }
        self.wait_until_equal().await
    }

    /// Waits until every node has applied the same writes.
    pub(crate) async fn wait_until_equal(&self) -> Result<(), Anything> {
        // In a ring each has two neighbours; so it has where all are linked, if they are three.
        let neighbours = 2.min(self.nodes.len() - 1);
        let is_linked = |status: &StatusView| status.peers.iter().filter(|peer| peer.linked).count() == neighbours;
        for _ in 0..600 {
            let mut statuses = Vec::new();
            for address in &self.addresses {
                statuses.push(self.client.status_of(address).await?);
            }
            if statuses.iter().all(is_linked) && statuses.windows(2).all(|pair| pair[0].applied == pair[1].applied) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err("the nodes were not equal within 30 s".into())
    }

    fn server_ids(&self) -> impl Iterator<Item = u32> {
        (1..).take(self.nodes.len())
    }

    /// Stops the nodes in order.
    pub(crate) async fn stop(self) {
        self.client.close().await;
        for node in self.nodes {
            node.stop().await;
        }
    }
}
