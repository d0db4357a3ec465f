//! Fetching the values that a conflict refers to but does not contain.
//!
//! All nodes list the same conflicts, but a node may be missing some of their values. It may have superseded one value
//! long before it received the other, or never have stored it. A node that returned both as siblings keeps both.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::Hlc;
use polyarch_model::api::conflict::{ConflictState, ConflictValueQuery, ConflictView};
use polyarch_model::api::{PeerView, Report, Response};
use polyarch_model::cluster::catalog::MemberStatus;
use tokio::task::JoinSet;

use crate::address::NodeAddress;
use crate::client::Client;
use crate::error::Error;
use crate::nodes::Nodes;

/// A value with the HLC timestamp of its write.
type Known = (Hlc, Bytes);

/// The value lookups of one call: first on the current node, then on all other members concurrently.
pub(crate) struct ValueSearch<'a> {
    client: &'a Client,
    /// The other members, listed at the first missing value. A member that fails becomes `None` and is not tried again.
    others: Option<Vec<Option<Client>>>,
    /// The result of each lookup. Many conflicts can refer to the same value.
    answers: BTreeMap<ConflictValueQuery, Option<Known>>,
}

impl<'a> ValueSearch<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client, others: None, answers: BTreeMap::new() }
    }

    /// Fetches the missing values, and updates the conflict's state accordingly.
    pub(crate) async fn complete(&mut self, conflict: &mut ConflictView) -> Result<(), Error> {
        let ConflictView { keyspace, key, field, values, .. } = conflict;
        for value in values.iter_mut().filter(|value| value.known.is_none()) {
            let (keyspace, key, field, dot) = (keyspace.clone(), key.clone(), field.clone(), value.dot);
            value.known = self.find(ConflictValueQuery { keyspace, key, field, dot }).await?;
        }
        if conflict.state == ConflictState::Settled {
            conflict.state = conflict.settled_state();
        }
        Ok(())
    }

    async fn find(&mut self, query: ConflictValueQuery) -> Result<Option<Known>, Error> {
        if let Some(known) = self.answers.get(&query) {
            return Ok(known.clone());
        }
        let known = match ask(self.client, query.clone()).await? {
            None => self.ask_others(&query).await,
            known => known,
        };
        self.answers.insert(query, known.clone());
        Ok(known)
    }

    /// The first value found is used, because a GTID never has two payloads.
    async fn ask_others(&mut self, query: &ConflictValueQuery) -> Option<Known> {
        let others = match &mut self.others {
            Some(others) => others,
            none => {
                // The conflicts already read are useful even if the status request fails.
                let peers = self.client.status().await.map(|status| status.peers).unwrap_or_default();
                none.insert(peers.iter().map(|member| client_of(member, self.client)).collect())
            }
        };
        let mut asked = JoinSet::new();
        for (at, other) in others.iter().enumerate() {
            let (Some(other), query) = (other.clone(), query.clone()) else { continue };
            asked.spawn(async move { (at, ask(&other, query).await) });
        }
        // A task fails only when the runtime shuts down.
        while let Some(Ok((at, answer))) = asked.join_next().await {
            match answer {
                Ok(None) => {}
                Ok(known) => return known,
                Err(error) => {
                    tracing::debug!(%error, "cannot fetch conflict values from a member");
                    others[at] = None;
                }
            }
        }
        None
    }
}

async fn ask(client: &Client, query: ConflictValueQuery) -> Result<Option<Known>, Error> {
    let known = |response| match response {
        Response::ConflictValue { known, .. } => Some(known),
        _ => None,
    };
    client.call(Report::ConflictValue(Box::new(query)), known).await
}

/// A client for a member that should be running. It is outside the session: otherwise the session's token would require
/// the current node to have all of that member's writes.
fn client_of(member: &PeerView, like: &Client) -> Option<Client> {
    let addresses: Vec<NodeAddress> = member.addresses.iter().filter_map(|address| address.parse().ok()).collect();
    let should_run = !matches!(member.status, MemberStatus::Down | MemberStatus::Removed);
    (should_run && !addresses.is_empty()).then(|| {
        let nodes = Arc::new(Nodes::new(like.nodes.dialler().clone(), addresses, 0));
        Client { nodes, seen: None, ..like.clone() }
    })
}
