//! A handle on the root or on one placement, for logins and incoming connections.

use std::sync::{Arc, Weak};

use polyarch_model::cluster::catalog::Catalog;
use polyarch_transport::{Connection, PlacementName};
use tokio::sync::{mpsc, watch};

use super::Service;
use crate::access::admission::Clients;
use crate::view::availability::SharedAvailability;

/// It keeps no store open. A placement that is opened again has a new scope.
pub(crate) struct Scope {
    /// `None` for the root.
    pub(crate) placement: Option<PlacementName>,
    pub(crate) service: Weak<Service>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) catalog: watch::Receiver<Arc<Catalog>>,
    /// The root's catalog, whose revoked keys apply to placements too.
    pub(crate) root_catalog: watch::Receiver<Arc<Catalog>>,
    pub(crate) availability: SharedAvailability,
    /// Admitted connections. The endpoint limits their number.
    pub(crate) incoming: mpsc::UnboundedSender<Connection>,
}

impl Scope {
    /// Whether this is a placement that was closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.placement.is_some() && self.incoming.is_closed()
    }
}
