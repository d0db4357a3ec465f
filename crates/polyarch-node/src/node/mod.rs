//! A running node.

pub(crate) mod backup_reader;
mod client;
pub(crate) mod reload;
mod start;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use polyarch_crdt::merge::{FieldMerge, MergeRules, RegisterError};
use polyarch_model::api::Refusal;
use polyarch_store::DirectoryLock;
use polyarch_transport::{ClientName, CloseCode};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tracing::info;

use crate::access::admission::Client;
use crate::config::NodeConfig;
use crate::config::settings::NodeSettings;
use crate::error::StartError;
use crate::host::LineCounter;
use crate::instance::{Instance, Process};
use crate::node::reload::Reloader;
use crate::placements::Placements;
use crate::service::Service;
use crate::service::connector::Connector;
use crate::service::local::LocalConnection;
use crate::service::principal::Principal;
use crate::tasks::boxed::Boxed;

/// The builder of a node, from [`Node::builder`].
#[derive(Debug, Clone, Default)]
#[must_use = "nothing runs before `start`"]
pub struct NodeBuilder {
    pub(crate) rules: MergeRules,
    dropped_log_lines: Option<LineCounter>,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) advertise: Vec<String>,
    loads_from_sites: bool,
}

impl NodeBuilder {
    /// Adds a custom merge rule for document keyspaces. The rule must pass the rule check (`check_rule`), because a
    /// function in Rust may not be deterministic.
    ///
    /// The rule applies only while every member runs the same `FieldMerge::version` of it. Until then, its fields fall
    /// back to `keep` on every node, so reads return all of their values. A field whose rule panics falls back too. A
    /// rule that runs for more than 250 ms is disabled on all nodes.
    ///
    /// # Errors
    /// If the name is invalid, or the rule fails the rule check ([`polyarch_crdt::merge::law`]).
    pub fn merge_rule(mut self, name: &str, rule: impl FieldMerge + 'static) -> Result<Self, RegisterError> {
        self.rules.register(name, Arc::new(rule))?;
        Ok(self)
    }

    /// Adds a custom merge rule without the rule check, so members can differ if it is not deterministic.
    ///
    /// To assign the rule, write `accept_unlawful = true` in the schema file, or pass `--accept-unlawful` to `polyarch
    /// merge add` or `merge set`. `polyarch status` and `merge list` then flag the rule.
    ///
    /// # Errors
    /// If the name is invalid.
    pub fn unlawful_merge_rule(mut self, name: &str, rule: impl FieldMerge + 'static) -> Result<Self, RegisterError> {
        self.rules.register_unchecked(name, Arc::new(rule))?;
        Ok(self)
    }

    /// Lets a hub that has no data yet take the root from the sites that dial it. That trusts them completely.
    pub fn load_from_sites(mut self) -> Self {
        self.loads_from_sites = true;
        self
    }

    /// Exports the number of lines that the application's logger has dropped, as `polyarch_log_lines_dropped_total`.
    pub fn dropped_log_lines(mut self, count: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        self.dropped_log_lines = Some(LineCounter(Arc::new(count)));
        self
    }

    /// Sets the UDP address for members and clients, instead of the setting `listen`. A node from [`Node::open`] needs
    /// it to have members on other machines, and stores it for later starts.
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.listen = Some(address);
        self
    }

    /// Adds a `HOST:PORT` at which other members reach this node, instead of the setting `advertise`. A node that
    /// listens on a wildcard address needs one.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertise.push(address.into());
        self
    }

    /// Moves the addresses into a configuration.
    pub(crate) fn apply_addresses(&mut self, config: &mut NodeConfig) -> Result<(), StartError> {
        if self.listen.is_none() && self.advertise.is_empty() {
            return Ok(());
        }
        config.listen = self.listen.take().unwrap_or(config.listen);
        if !self.advertise.is_empty() {
            config.advertise = std::mem::take(&mut self.advertise);
        }
        match config.problem() {
            Some((key, problem)) => Err(StartError::Setup { problem: format!("`{key}` {problem}") }),
            None => Ok(()),
        }
    }

    /// As [`Node::start`].
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start(self, config: &NodeConfig) -> Result<Node, StartError> {
        self.start_with(&config.clone().into())
    }

    /// As [`Node::start`], with the tables that [`NodeConfig`] has no field for.
    ///
    /// To embed a member of a cluster that has its own certificates, initialize its data directory as usual, and call
    /// `Node::builder().start_with(&NodeSettings::load(path)?)`.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start_with(mut self, settings: &NodeSettings) -> Result<Node, StartError> {
        let mut settings = settings.clone();
        self.apply_addresses(&mut settings.config)?;
        Node::start_with(&settings, self)
    }
}

/// A node that runs until it is stopped. Dropped without [`Node::stop`], it stops without waiting.
///
/// [`Node::open`] needs only a directory, and [`Node::client`] reads and writes the data. [`Node::start`] runs a member
/// of a cluster that has its own certificates and configuration.
///
/// The client of `Node::client` appears as `node:embedded` in the audit trail. It uses no network, so it does not fetch
/// the values of old conflicts that only other nodes have. `Client::connect` with a profile does.
pub struct Node {
    pub(crate) process: Arc<Process>,
    address: SocketAddr,
    pub(crate) root: Instance,
    placements: Placements,
    tasks: Vec<JoinHandle<()>>,
    runtime: Handle,
    client: OnceLock<polyarch_client::Client>,
    /// The lock of the directory of [`Node::open`].
    pub(crate) lock: Option<DirectoryLock>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.tasks.drain(..).for_each(|task| task.abort());
    }
}

impl Node {
    /// Opens the data, listens, and dials the other members. Must be called on a tokio runtime. It raises the
    /// process's soft limit of open files.
    ///
    /// # Errors
    /// If the configuration, the certificate and the data do not match, or a file, socket or thread cannot be opened.
    pub fn start(config: &NodeConfig) -> Result<Self, StartError> {
        Self::builder().start(config)
    }

    /// A builder, for a node with an address or custom merge rules.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    /// Opens a connection from within this process, as the client of this name. `[roles]` and the user of that name decide
    /// what the client may do.
    ///
    /// The client shares its limits with QUIC connections of the same name. It needs no certificate. A name that
    /// no certificate could have (1 to 63 characters of `a-z0-9._-`) has no role.
    pub fn connect(&self, client_name: &str) -> LocalConnection {
        self.open_connection(self.root.service.clone(), client_name)
    }

    /// [`connect`](Self::connect) for a placement. Of `[roles]`, only `admin` applies there.
    ///
    /// # Errors
    /// If this node does not hold the placement, or does not serve it now.
    pub fn connect_to_placement(&self, placement: &str, client_name: &str) -> Result<LocalConnection, Refusal> {
        let service = self.process.placements.find(placement)?.service.upgrade().ok_or(Refusal::Stopping)?;
        Ok(self.open_connection(service, client_name))
    }

    fn open_connection(&self, service: Arc<Service>, client_name: &str) -> LocalConnection {
        let client = match client_name.parse::<ClientName>() {
            Ok(_) => service.scope.clients.of(client_name),
            Err(_) => Arc::new(Client::new(&client_name.escape_debug().to_string(), None)),
        };
        let principal = Principal::trusted(client, &service);
        LocalConnection::open(service, principal, &self.runtime)
    }

    /// A handle with which a gateway authenticates users and connects them to this node.
    pub fn connector(&self) -> Connector {
        Connector::new(
            &self.root.service,
            self.process.settings.clone(),
            self.process.jwt.clone(),
            self.root.running.clone(),
            self.runtime.clone(),
        )
    }

    /// A handle that reloads the node's certificates and roles on request. Changed certificate files are also reloaded
    /// without it.
    pub fn reloader(&self) -> Reloader {
        Reloader { service: Arc::downgrade(&self.root.service), started: self.process.settings.clone() }
    }

    /// The address on which the node listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The node's server id.
    pub fn server_id(&self) -> u32 {
        self.process.server_id
    }

    /// Waits until the driver of the root or of a placement ends without a stop, which only a bug causes.
    pub async fn ended(&self) {
        let mut root = self.root.running.clone();
        tokio::select! {
            _ = root.changed() => {}
            () = self.placements.failed() => {}
        }
    }

    /// Waits until the state store of the root or of a placement is damaged, and a restart would rebuild it. Call
    /// [`Node::stop`] then, and start the node in a new process: a backend that has failed keeps its memory and files.
    /// Until then, the log is not pruned.
    pub async fn restart_needed(&self) {
        self.process.restart.unanimous().await;
    }

    /// Stops the node: it accepts no new connections, makes accepted writes durable, and notifies peers and clients.
    /// A Raft leader first hands over to another voter.
    pub async fn stop(self) {
        self.stop_boxed().await;
    }

    fn stop_boxed(mut self) -> Boxed<'static, ()> {
        Box::pin(async move {
            let ((), mut checkpoints) = tokio::join!(self.root.hand_over(), self.placements.stop());
            self.tasks.drain(..).for_each(|task| task.abort());
            checkpoints.extend(self.root.stop().await);
            self.process.endpoint.close(CloseCode::NONE, "the node is stopping").await;
            for checkpoint in checkpoints {
                checkpoint.write().await;
            }
            info!("stopped");
        })
    }
}
