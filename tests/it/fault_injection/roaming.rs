//! A session that sends each request to a random node.

use std::time::Duration;

use polyarch_client::{Client, NodeAddress};

use crate::support::writers::Rng;

/// How long a node may take to respond before the session moves on.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// One client per node, all sharing one session token.
pub(crate) struct RoamingSession {
    at: Vec<Client>,
    rng: Rng,
}

impl RoamingSession {
    /// A new session over these nodes.
    pub(crate) fn new(client: &Client, nodes: &[NodeAddress], seed: u64) -> Self {
        let session = client.with_timeout(RESPONSE_TIMEOUT).session();
        Self { at: nodes.iter().map(|node| session.only(node)).collect(), rng: Rng(seed) }
    }

    /// The client of a random node, for the next request.
    pub(crate) fn anywhere(&mut self) -> Client {
        let at = self.below(self.at.len() as u64) as usize;
        self.at[at].clone()
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.rng.below(bound)
    }
}
