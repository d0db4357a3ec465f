//! Finding the values that a conflict names and does not have.
//!
//! All nodes tell the same conflicts, but not each has all their values: it may have replaced one long before it heard of
//! the other, or never have had it. The node that showed the two side by side keeps both.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::Hlc;
use polyarch_protocol::catalog::MemberStatus;
use polyarch_protocol::client::{PeerView, Request, Response};
use polyarch_protocol::conflict::{ConflictState, ConflictValueQuery, ConflictView};
use tokio::task::JoinSet;

use crate::address::NodeAddress;
use crate::client::Client;
use crate::error::Error;
use crate::nodes::Nodes;

/// A value, with the stamp of its write.
type Known = (Hlc, Bytes);

/// The search for the values of one answer: at the client's node, and then at all other members at once.
pub(crate) struct ValueSearch<'a> {
    client: &'a Client,
    /// The other members, once a value was missing. One that fails is `None` from then on, so it is waited for only once.
    others: Option<Vec<Option<Client>>>,
    /// What came of each question: many conflicts may name one value.
    answers: BTreeMap<ConflictValueQuery, Option<Known>>,
}

impl<'a> ValueSearch<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client, others: None, answers: BTreeMap::new() }
    }

    /// Asks for the values that are missing, and says anew what the conflict is with them.
    pub(crate) async fn complete(&mut self, conflict: &mut ConflictView) -> Result<(), Error> {
        let ConflictView { keyspace, key, field, state, values, .. } = conflict;
        for value in values.iter_mut().filter(|value| value.known.is_none()) {
            let (keyspace, key, field, dot) = (keyspace.clone(), key.clone(), field.clone(), value.dot);
            value.known = self.find(ConflictValueQuery { keyspace, key, field, dot }).await?;
        }
        if *state == ConflictState::Settled {
            *state = ConflictState::of_settled(values);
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

    /// The first who has it is believed: a GTID never names two payloads.
    async fn ask_others(&mut self, query: &ConflictValueQuery) -> Option<Known> {
        let others = match &mut self.others {
            Some(others) => others,
            none => {
                // What the node has told is worth having also if it tells no more.
                let peers = self.client.status().await.map(|status| status.peers).unwrap_or_default();
                none.insert(peers.iter().map(|member| client_of(member, self.client)).collect())
            }
        };
        let mut asked = JoinSet::new();
        for (at, other) in others.iter().enumerate() {
            let (Some(other), query) = (other.clone(), query.clone()) else { continue };
            asked.spawn(async move { (at, ask(&other, query).await) });
        }
        // A task ends without an answer only when the runtime does.
        while let Some(Ok((at, answer))) = asked.join_next().await {
            match answer {
                Ok(None) => {}
                Ok(known) => return known,
                Err(error) => {
                    tracing::debug!(%error, "a member cannot be asked for the values of conflicts");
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
    client.call(Request::ConflictValue(query), known).await
}

/// A client of a member that should run. It is of no session, which would come to ask of its own node all that the member
/// has.
fn client_of(member: &PeerView, like: &Client) -> Option<Client> {
    let addresses: Vec<NodeAddress> = member.addresses.iter().filter_map(|address| address.parse().ok()).collect();
    let should_run = !matches!(member.status, MemberStatus::Down | MemberStatus::Removed);
    (should_run && !addresses.is_empty()).then(|| {
        let nodes = Arc::new(Nodes::new(like.nodes.dialler().clone(), addresses, 0));
        Client { nodes, timeout: like.timeout, seen: None }
    })
}
