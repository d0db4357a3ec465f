//! Opens links: over QUIC, or to a node in this process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use polyarch_model::api::Refusal;
use polyarch_transport::PeerRefusal;
use polyarch_transport::{
    Alpn, CloseCode, ConnectError, Credentials, DialError, Endpoint, Expect, KeyFingerprint, Obstacle, PlacementName,
    nobody_listens,
};

use crate::address::NodeAddress;
use crate::certificates::ProfileFiles;
use crate::link::Link;
use crate::link::embedded::EmbeddedNode;
use crate::turns::Turns;

/// What a client shares with all clients that are derived from it.
#[derive(Clone)]
pub(crate) struct Dialler {
    target: Target,
    placement: Option<PlacementName>,
    /// Those with which the client was created. For an embedded node, they are the node's.
    pub(crate) credentials: Credentials,
    pub(crate) turns: Arc<Turns>,
    /// The server that the client first reached.
    home: Arc<OnceLock<u32>>,
}

#[derive(Clone)]
pub(crate) enum Target {
    Remote(Arc<Remote>),
    Embedded(Arc<dyn EmbeddedNode>),
}

pub(crate) struct Remote {
    pub(crate) endpoint: Endpoint,
    /// `None` for credentials from memory.
    pub(crate) files: Option<Arc<ProfileFiles>>,
    pub(crate) in_flight_max: u32,
    /// The idle timeout where there is no other node to fail over to.
    pub(crate) sole_node_timeout: Duration,
    pub(crate) is_closed: AtomicBool,
}

#[derive(Debug, Clone)]
pub(crate) struct DialFailure {
    pub(crate) reason: String,
    pub(crate) obstacle: Obstacle,
    pub(crate) certificate_fault: Option<PeerRefusal>,
    /// A retry cannot succeed until certificates or versions change.
    pub(crate) is_lasting: bool,
    /// The node's host reported that its port is closed.
    pub(crate) is_closed: bool,
}

impl Dialler {
    pub(crate) fn new(target: Target, credentials: Credentials) -> Self {
        Self { target, placement: None, credentials, turns: Arc::default(), home: Arc::default() }
    }

    /// The home for a request over `link`. The first request fixes it, so that the client remains one writer of `mv` keys
    /// at every node. An embedded client needs none, because its node is the default.
    pub(crate) fn home(&self, link: &Link) -> Option<u32> {
        let server_id = link.server_id().filter(|_| matches!(self.target, Target::Remote(_)))?;
        Some(*self.home.get_or_init(|| server_id))
    }

    pub(crate) fn in_placement(&self, placement: Option<&PlacementName>) -> Self {
        Self { placement: placement.cloned(), ..self.clone() }
    }

    pub(crate) fn placement(&self) -> Option<&PlacementName> {
        self.placement.as_ref()
    }

    pub(crate) fn key_fingerprint(&self) -> KeyFingerprint {
        match &self.target {
            Target::Remote(remote) => remote.endpoint.credentials().current().key_fingerprint(),
            Target::Embedded(_) => self.credentials.key_fingerprint(),
        }
    }

    pub(crate) async fn close(&self) {
        if let Target::Remote(remote) = &self.target {
            remote.is_closed.store(true, Ordering::Release);
            remote.endpoint.close(CloseCode::NONE, "the client closed the connection").await;
        }
    }

    /// Whether no link can ever be opened again.
    pub(crate) fn has_ended(&self) -> bool {
        match &self.target {
            Target::Remote(remote) => remote.is_closed.load(Ordering::Acquire),
            Target::Embedded(node) => node.has_stopped(),
        }
    }

    pub(crate) async fn dial(&self, address: &NodeAddress, is_sole: bool) -> Result<Link, DialFailure> {
        match &self.target {
            Target::Remote(remote) => remote.dial(address, self.placement.clone(), is_sole).await,
            Target::Embedded(node) => self.connect(&**node, address),
        }
    }

    fn connect(&self, node: &dyn EmbeddedNode, address: &NodeAddress) -> Result<Link, DialFailure> {
        let lasting = |reason: &str| DialFailure {
            reason: reason.to_owned(),
            obstacle: Obstacle::NoAnswer,
            certificate_fault: None,
            is_lasting: true,
            is_closed: true,
        };
        if !node.addresses().contains(address) {
            return Err(lasting("the client of an embedded node reaches no other node; connect with a profile"));
        }
        if node.has_stopped() {
            return Err(lasting("the embedded node has stopped, or its `Node` was dropped"));
        }
        match node.connect(self.placement()) {
            Ok(connection) => Ok(Link::embedded(connection, self.credentials.identity().server_id())),
            Err(refusal @ Refusal::NotHeld { .. }) => {
                Err(DialFailure { obstacle: Obstacle::NotHeld, ..lasting(&refusal.to_string()) })
            }
            Err(refusal) => Err(DialFailure { is_lasting: false, is_closed: false, ..lasting(&refusal.to_string()) }),
        }
    }
}

impl Remote {
    async fn dial(
        &self,
        address: &NodeAddress,
        placement: Option<PlacementName>,
        is_sole: bool,
    ) -> Result<Link, DialFailure> {
        if let Some(files) = self.files.clone() {
            files.refresh(self.endpoint.credentials().clone()).await;
        }
        let failure = |reason, is_closed| DialFailure {
            reason,
            obstacle: Obstacle::NoAnswer,
            certificate_fault: None,
            is_lasting: false,
            is_closed,
        };
        let endpoint = self.endpoint.for_placement(placement);
        let connection = tokio::select! {
            connection = endpoint.connect_host(address.as_str(), Expect::AnyNode, Alpn::Client) => connection?,
            () = nobody_listens(address.as_str()) => {
                return Err(failure("the port is closed; check that the node is running".to_owned(), true));
            }
        };
        if is_sole {
            connection.extend_idle_timeout(self.sole_node_timeout);
        }
        let opened = Link::open(connection, self.in_flight_max).await;
        opened.map_err(|reason| failure(format!("the connection was lost: {reason}"), false))
    }
}

impl From<DialError> for DialFailure {
    fn from(error: DialError) -> Self {
        let is_timeout = |error: &ConnectError| matches!(error, ConnectError::TimedOut { .. });
        let reason = match &error {
            // The error names the timeout of one attempt, but a call makes attempts until its own deadline.
            DialError::Failed(errors) if errors.iter().all(is_timeout) => {
                "no response to any connection attempt; is the node running, and is UDP allowed?".to_owned()
            }
            error => error.to_string(),
        };
        Self {
            reason,
            obstacle: error.obstacle(),
            certificate_fault: error.certificate_fault(),
            is_lasting: error.is_lasting(),
            is_closed: false,
        }
    }
}
