//! The node's end of [`Node::client`].
//!
//! That client is the ordinary Rust client, whose links pass their frames to a `LocalConnection` instead of QUIC. An
//! embedded and a remote client therefore have the same retries and ordering.

use std::sync::{Arc, Weak};

use polyarch_client::{Client, EmbeddedConnection, EmbeddedNode, NodeAddress};
use polyarch_model::api::Refusal;
use polyarch_transport::PlacementName;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::Node;
use crate::service::local::LocalConnection;
use crate::service::placements::Registry;
use crate::service::principal::Principal;

/// It keeps no store open, so that a remaining client does not prevent the next start.
struct WeakNode {
    addresses: Vec<NodeAddress>,
    placements: Weak<Registry>,
    running: watch::Receiver<()>,
    runtime: Handle,
}

impl Node {
    /// A client of this node that needs no network and no certificate. It has the role `admin`, reads its own writes,
    /// and works until the node is stopped or dropped. Each call returns a clone of the same client.
    ///
    /// It reaches no other node and takes no backups. Use [`Client::connect`] for those.
    pub fn client(&self) -> Client {
        let new = || {
            let advertised = self.process.settings.config.advertised();
            let advertised = advertised.iter().filter_map(|address| address.parse().ok());
            let node = WeakNode {
                addresses: advertised.chain([self.address.into()]).collect(),
                placements: Arc::downgrade(&self.process.placements),
                running: self.root.running.clone(),
                runtime: self.runtime.clone(),
            };
            Client::of_embedded(Arc::new(node), self.process.endpoint.credentials().current())
        };
        self.client.get_or_init(new).clone()
    }
}

impl EmbeddedNode for WeakNode {
    fn addresses(&self) -> &[NodeAddress] {
        &self.addresses
    }

    fn has_stopped(&self) -> bool {
        self.running.has_changed().is_err()
    }

    fn connect(&self, placement: Option<&PlacementName>) -> Result<Box<dyn EmbeddedConnection>, Refusal> {
        let placements = self.placements.upgrade().ok_or(Refusal::Stopping)?;
        let scope = match placement {
            Some(placement) => placements.find(placement.as_str())?,
            None => placements.root().clone(),
        };
        let service = scope.service.upgrade().ok_or(Refusal::Stopping)?;
        let principal = Principal::trusted(service.scope.clients.embedding(), &service);
        Ok(Box::new(LocalConnection::open(service, principal, &self.runtime)))
    }
}
