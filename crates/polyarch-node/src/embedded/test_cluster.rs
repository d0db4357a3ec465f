//! A temporary cluster for an application's tests.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use polyarch_client::{Client, Error, MemberStatus, Profile, Schema, StatusView};
use polyarch_crdt::AppliedSet;
use tempfile::TempDir;

use super::directory::{PROFILE, file_error};
use super::open::POLL_INTERVAL;
use super::setup_error;
use crate::error::StartError;
use crate::node::{Node, NodeBuilder};

const SYNC_MAX: Duration = Duration::from_secs(120);

/// Nodes in this process and in a temporary directory, with the server ids 1, 2 and so on. A method panics if it is
/// given another id. Tests can run their clusters in parallel.
///
/// ```no_run
/// # use polyarch_client::KeyspaceKind;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = polyarch_node::TestCluster::start(2).await?;
/// cluster.client(1).create_keyspace("visits", KeyspaceKind::Counter).await?;
/// cluster.cut(2).await?;
/// cluster.client(1).increment("visits", "home", 1).await?;
/// cluster.client(2).increment("visits", "home", 1).await?;
/// cluster.heal(2).await?;
/// assert_eq!(cluster.client(2).counter("visits", "home").await?, Some(2));
/// # Ok(())
/// # }
/// ```
pub struct TestCluster {
    nodes: Vec<Node>,
    cut: Mutex<BTreeSet<u32>>,
    profile: Profile,
    _directory: TempDir,
}

impl TestCluster {
    /// Starts a cluster of this many nodes, and waits until all have joined.
    ///
    /// # Errors
    /// If the number is 0, and as [`Node::open`].
    pub async fn start(nodes: u32) -> Result<Self, StartError> {
        Self::start_with(nodes, Node::builder()).await
    }

    /// Like [`start`](Self::start), with the application's merge rules. The builder's addresses are not used.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub async fn start_with(nodes: u32, mut builder: NodeBuilder) -> Result<Self, StartError> {
        if nodes == 0 {
            return Err(setup_error("a cluster needs at least one node"));
        }
        builder.listen = None;
        builder.advertise.clear();
        let directory = TempDir::with_prefix("polyarch-").map_err(|error| file_error(&std::env::temp_dir(), &error))?;
        let path = |server_id: u32| directory.path().join(format!("node-{server_id}"));
        let mut started = vec![builder.clone().open(path(1)).await?];
        for server_id in 2..=nodes {
            let invitation = started[0].invite(server_id)?;
            started.push(builder.clone().join(path(server_id), &invitation).await?);
        }
        let mut profile = Profile::load(path(1).join(PROFILE)).map_err(setup_error)?;
        profile.nodes = started.iter().map(|node| node.address().into()).collect();
        let cluster = Self { nodes: started, cut: Mutex::default(), profile, _directory: directory };
        cluster.sync().await.map_err(setup_error)?;
        Ok(cluster)
    }

    /// Like [`start`](Self::start), and [adds](Self::ensure) a schema.
    ///
    /// # Errors
    /// As both methods.
    pub async fn start_with_schema(nodes: u32, schema: &Schema) -> Result<Self, StartError> {
        let cluster = Self::start(nodes).await?;
        cluster.ensure(schema).await.map_err(setup_error)?;
        Ok(cluster)
    }

    /// Adds a schema at node 1, and waits for a [`sync`](Self::sync). If a certified keyspace needs voters, these are the
    /// first three nodes, or node 1 of a smaller cluster.
    ///
    /// # Errors
    /// As [`Client::ensure_schema`].
    pub async fn ensure(&self, schema: &Schema) -> Result<(), Error> {
        let client = self.client(1);
        if schema.keyspaces.values().any(|keyspace| keyspace.is_certified)
            && client.certification().await?.group.is_none()
        {
            client.set_voters(if self.nodes.len() < 3 { &[1] } else { &[1, 2, 3] }).await?;
        }
        client.ensure_schema(schema).await?;
        self.sync().await
    }

    /// The [client](Node::client) of a node.
    #[track_caller]
    pub fn client(&self, server_id: u32) -> Client {
        self.node(server_id).client()
    }

    /// A node.
    #[track_caller]
    pub fn node(&self, server_id: u32) -> &Node {
        let Some(node) = self.nodes.iter().find(|node| node.server_id() == server_id) else {
            panic!("the cluster has the server ids 1 to {}, and not {server_id}", self.nodes.len());
        };
        node
    }

    /// The profile of an administrator, with all nodes, for code that calls [`Client::connect`].
    pub fn profile(&self) -> Profile {
        self.profile.clone()
    }

    /// Waits for a [`sync`](Self::sync), and then cuts a node off from all others. It still serves its clients.
    ///
    /// # Errors
    /// As [`sync`](Self::sync).
    pub async fn cut(&self, server_id: u32) -> Result<(), Error> {
        self.sync().await?;
        for (node, other) in self.link_ends(server_id) {
            node.client().cut_link(&node.address().into(), other).await?;
        }
        self.cut.lock().insert(server_id);
        Ok(())
    }

    /// Connects a node to all that are not cut off, and waits for a [`sync`](Self::sync).
    ///
    /// # Errors
    /// As [`sync`](Self::sync).
    pub async fn heal(&self, server_id: u32) -> Result<(), Error> {
        self.cut.lock().remove(&server_id);
        for (node, other) in self.link_ends(server_id) {
            node.client().heal_link(&node.address().into(), other).await?;
        }
        self.sync().await
    }

    /// Waits until the nodes that are not cut off have their links, and each other's earlier writes.
    ///
    /// # Errors
    /// [`Error::TimedOut`] after two minutes.
    pub async fn sync(&self) -> Result<(), Error> {
        let begun = Instant::now();
        let nodes = self.connected();
        let mut wanted = AppliedSet::default();
        for status in try_join_all(nodes.iter().copied().map(status)).await? {
            wanted.join(&status.applied.into_iter().collect());
        }
        for node in nodes {
            while !self.has_caught_up(&status(node).await?, &wanted) {
                if begun.elapsed() > SYNC_MAX {
                    return Err(Error::TimedOut { node: node.address().into(), after: SYNC_MAX });
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Stops the nodes, and removes their files. Dropping the cluster does both without waiting.
    pub async fn stop(mut self) {
        join_all(self.nodes.drain(..).map(Node::stop)).await;
    }

    fn has_caught_up(&self, status: &StatusView, wanted: &AppliedSet) -> bool {
        let cut = self.cut.lock();
        let mut peers = status.peers.iter().filter(|peer| !cut.contains(&peer.server_id));
        // A new node serves reads before it has written its own membership.
        let has_joined = status.status.is_some_and(|own| own != MemberStatus::Joining);
        has_joined
            && status.peers.len() + 1 >= self.nodes.len()
            && status.applied.iter().copied().collect::<AppliedSet>().includes_all(wanted)
            && peers
                .all(|peer| peer.status != MemberStatus::Joining && peer.reachable && (peer.linked || !peer.planned))
    }

    fn connected(&self) -> Vec<&Node> {
        self.nodes.iter().filter(|node| !self.cut.lock().contains(&node.server_id())).collect()
    }

    /// Both ends of each link between a node and the connected ones.
    fn link_ends(&self, server_id: u32) -> Vec<(&Node, u32)> {
        let node = self.node(server_id);
        let others = self.connected().into_iter().filter(|other| other.server_id() != server_id);
        others.flat_map(|other| [(node, other.server_id()), (other, server_id)]).collect()
    }
}

async fn status(node: &Node) -> Result<StatusView, Error> {
    node.client().status().await
}
