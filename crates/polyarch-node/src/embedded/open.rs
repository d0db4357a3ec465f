//! Opens a node in a directory, and creates what is missing.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use polyarch_client::{Client, Error, MemberStatus};
use polyarch_store::host::HostFault;
use polyarch_store::{LockError, OpenError};
use polyarch_transport::BindError;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tracing::warn;

use super::directory::NodeDirectory;
use super::invitation::Relation;
use super::{Invitation, setup_error};
use crate::config::NodeConfig;
use crate::config::settings::NodeSettings;
use crate::error::StartError;
use crate::host::addresses::is_missing;
use crate::lifecycle::init;
use crate::node::{Node, NodeBuilder};
use crate::view::availability::Availability;

/// How long a node that was dropped may need to release its files and its port.
const RELEASE_MAX: Duration = Duration::from_secs(30);
/// How long a node on the loopback address waits for its port before it takes another.
const PORT_WAIT: Duration = Duration::from_secs(1);
/// How long a joining node waits for a link.
const UNLINKED_MAX: Duration = Duration::from_secs(30);
/// The same if an interrupted call has loaded the data. The node then opens, and becomes active with its next link.
const UNLINKED_WITH_DATA_MAX: Duration = Duration::from_secs(3);
/// How long a cancelled call may need to release the directory.
const LOCK_WAIT: Duration = Duration::from_secs(3);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Node {
    /// Opens the node in a directory. If the directory is missing or empty, this creates a cluster of one node there,
    /// with its certificates. Other nodes can [join](Node::join) it at any time.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = polyarch_node::Node::open("shop-data").await?;
    /// println!("{} keyspaces", node.client().keyspaces().await?.len());
    /// node.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The node reads its settings from `node.toml` in the directory. Without [`NodeBuilder::listen`], a new node
    /// listens on 127.0.0.1, and moves to another port if its own is taken. `client.toml` is a profile for the command
    /// line.
    ///
    /// The directory has the data in `data/`, and the certificates in `certs/`. The certificates are valid from 1970 to
    /// 2169, so they need no renewal and no correct date. Only the first node has the CA's key and `client.toml`.
    ///
    /// You can edit `node.toml`. `polyarch start --config` also runs the node from that file, and only that command
    /// starts the Redis and HTTP gateways.
    ///
    /// # Errors
    /// If the directory is in use or has other files, and as [`Node::start`].
    pub async fn open(directory: impl AsRef<Path>) -> Result<Self, StartError> {
        Self::builder().open(directory).await
    }

    /// Like [`Node::open`], but a new directory becomes the member that an [invitation](Node::invite) names. The first
    /// call waits until the node has the cluster's data, and is an active member. Later calls need no other member,
    /// and neither does `open`. A cancelled call can be repeated.
    ///
    /// Later starts also need no network. They keep the node's address, and use it whenever the host has that address.
    /// For a host name or a wildcard address, add `.advertise("office.example:7401")` to the builder.
    ///
    /// The invitation can also be the file that `polyarch site invite` writes.
    ///
    /// # Errors
    /// As [`Node::open`]. Also if no member of the invitation responds, if the invitation was used, was revoked or has
    /// expired, or if the directory is that of another node.
    pub async fn join(directory: impl AsRef<Path>, invitation: &Invitation) -> Result<Self, StartError> {
        Self::builder().join(directory, invitation).await
    }
}

impl NodeBuilder {
    /// As [`Node::open`].
    ///
    /// # Errors
    /// As [`Node::open`].
    pub async fn open(self, directory: impl AsRef<Path>) -> Result<Node, StartError> {
        self.open_as(directory.as_ref().to_owned(), None).await
    }

    /// As [`Node::join`].
    ///
    /// # Errors
    /// As [`Node::join`].
    pub async fn join(self, directory: impl AsRef<Path>, invitation: &Invitation) -> Result<Node, StartError> {
        let node = self.open_as(directory.as_ref().to_owned(), Some(invitation.clone())).await?;
        let had_data = node.connector().availability() != Availability::Loading;
        let mut linked_at = Instant::now();
        while is_joining(&node).await.map_err(setup_error)? {
            if is_linked(&node.client()).await.map_err(setup_error)? {
                linked_at = Instant::now();
            } else if had_data && linked_at.elapsed() > UNLINKED_WITH_DATA_MAX {
                break;
            } else if linked_at.elapsed() > UNLINKED_MAX {
                node.stop().await;
                return Err(setup_error(
                    "no member sends the cluster's data; check that one is running, and that no other node has this server id. Then call `Node::join` again",
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(node)
    }

    async fn open_as(self, path: PathBuf, invitation: Option<Invitation>) -> Result<Node, StartError> {
        let builder = self.clone();
        let invited = invitation.clone();
        let prepared = spawn_blocking(move || builder.prepare(&path, invited.as_ref()));
        let (directory, unjoined) = prepared.await.map_err(setup_error)??;
        // Not on a blocking thread, so that a cancelled call releases the directory.
        if let Some((config, invitation)) = unjoined.zip(invitation.as_ref()) {
            directory.redeem(invitation).await?;
            init::join(&config).await?;
        }
        spawn_blocking(move || self.start_in(directory, invitation.as_ref())).await.map_err(setup_error)?
    }

    /// Locks the directory, and creates its files. Also returns the configuration of a node that has yet to join.
    fn prepare(
        &self,
        path: &Path,
        invitation: Option<&Invitation>,
    ) -> Result<(NodeDirectory, Option<NodeConfig>), StartError> {
        let directory = lock_when_released(path, invitation.is_some())?;
        if !directory.is_new()? {
            return Ok((directory, None));
        }
        self.create(&directory, invitation)?;
        let config = directory.settings()?.config;
        if invitation.is_some() {
            return Ok((directory, Some(config)));
        }
        Handle::current().block_on(init::init(&config))?;
        Ok((directory, None))
    }

    fn start_in(mut self, directory: NodeDirectory, invitation: Option<&Invitation>) -> Result<Node, StartError> {
        directory.mark_created()?;
        let mut settings = directory.settings()?;
        let config = &mut settings.config;
        if let Some(invitation) = invitation {
            if directory.relation_to(invitation, config)? != Relation::Invited {
                return Err(directory.not_invited());
            }
            // The inviting node may have moved.
            config.peers.retain(|peer| !invitation.0.peers.contains(peer));
            config.peers.extend_from_slice(&invitation.0.peers);
        }
        let has_address = self.listen.is_some();
        let stored = config.clone();
        self.apply_addresses(config)?;
        let has_new_addresses = *config != stored;
        let may_move = !has_address && config.advertise.is_empty() && config.listen.ip() == Ipv4Addr::LOCALHOST;
        let mut node = self.start_when_released(&mut settings, may_move)?;
        if has_new_addresses {
            directory.store_addresses(&settings.config)?;
        }
        // A full disk must not keep the application from its data.
        if let Err(error) = directory.update_profile(&settings.config) {
            warn!(%error, "cannot update the profile");
        }
        node.lock = Some(directory.lock);
        Ok(node)
    }

    fn create(&self, directory: &NodeDirectory, invitation: Option<&Invitation>) -> Result<(), StartError> {
        let is_local = |peer: &String| peer.parse::<SocketAddr>().is_ok_and(|peer| peer.ip().is_loopback());
        if self.listen.is_none() && invitation.is_some_and(|invitation| !invitation.0.peers.iter().any(is_local)) {
            return Err(setup_error(
                "the cluster is on a network, so this node needs an address; use `Node::builder().listen`",
            ));
        }
        // A new node has no data to serve, and its address is probably mistyped.
        self.listen.filter(|listen| is_missing(*listen)).map(probe).transpose()?;
        directory.create(self.listen.map_or_else(free_address, Ok)?, &self.advertise, invitation)
    }

    fn start_when_released(&self, settings: &mut NodeSettings, may_move: bool) -> Result<Node, StartError> {
        let begun = Instant::now();
        loop {
            // A start would open all data before it finds the port taken.
            let listen = settings.config.listen;
            let probed = if is_missing(listen) { Ok(listen) } else { probe(listen) };
            let started = probed.and_then(|_| self.clone().start_with(settings));
            match &started {
                Err(error) if is_in_use(error) && begun.elapsed() < RELEASE_MAX => std::thread::sleep(POLL_INTERVAL),
                _ => return started,
            }
            if may_move && matches!(started, Err(StartError::Bind(_))) && begun.elapsed() > PORT_WAIT {
                warn!(address = %settings.config.listen, "the port is taken, so the node uses another");
                settings.config.listen = free_address()?;
            }
        }
    }
}

fn lock_when_released(path: &Path, is_joining: bool) -> Result<NodeDirectory, StartError> {
    let begun = Instant::now();
    loop {
        match NodeDirectory::lock(path, is_joining) {
            Err(error) if is_in_use(&error) && begun.elapsed() < LOCK_WAIT => std::thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

async fn is_joining(node: &Node) -> Result<bool, Error> {
    if node.connector().availability() == Availability::Loading {
        return Ok(true);
    }
    Ok(matches!(node.client().status().await?.status, None | Some(MemberStatus::Joining)))
}

/// A node that receives a snapshot knows no peers until the end.
async fn is_linked(client: &Client) -> Result<bool, Error> {
    let has_snapshot = client.condition().await?.is_some_and(|condition| condition.snapshot.is_some());
    Ok(has_snapshot || client.status().await?.peers.iter().any(|peer| peer.linked))
}

fn is_in_use(error: &StartError) -> bool {
    match error {
        StartError::Bind(BindError::Socket { cause, .. }) => cause.kind() == ErrorKind::AddrInUse,
        StartError::Open(OpenError::Locked(LockError::InUse(_))) => true,
        StartError::Open(error) => error.host_fault() == Some(HostFault::Resources),
        _ => false,
    }
}

fn free_address() -> Result<SocketAddr, StartError> {
    probe((Ipv4Addr::LOCALHOST, 0).into())
}

/// Binds an address for a moment, and returns it with its port.
fn probe(address: SocketAddr) -> Result<SocketAddr, StartError> {
    let bound = UdpSocket::bind(address).and_then(|socket| socket.local_addr());
    bound.map_err(|cause| BindError::Socket { address, cause }.into())
}
