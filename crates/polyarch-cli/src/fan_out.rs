//! Fan-out requests: a status request to every member of the cluster.

use std::collections::BTreeMap;

use polyarch_client::{Client, Error, MemberStatus, NodeAddress, PeerView, StatusView};

use crate::connection::Connection;
use crate::failure::Failure;

/// Who answered, and who did not.
#[derive(Default)]
pub(crate) struct FanOut {
    /// By server id.
    pub(crate) answered: BTreeMap<u32, Answered>,
    /// In order of server ids.
    pub(crate) silent: Vec<Silent>,
}

/// A node that answered.
pub(crate) struct Answered {
    /// For more questions to it.
    pub(crate) client: Client,
    pub(crate) status: StatusView,
}

/// A member that should run, and did not answer.
pub(crate) struct Silent {
    pub(crate) server_id: u32,
    pub(crate) why: String,
}

impl FanOut {
    /// Asks the node that was picked, or else those of the profile and then all members that these know of and that
    /// have not answered yet. Fails when nobody answers.
    pub(crate) async fn of(connection: &Connection) -> Result<Self, Failure> {
        let mut fan_out = Self::default();
        let mut failures = fan_out.ask(&connection.client, connection.nodes.clone()).await;
        if fan_out.answered.is_empty() {
            return Err(failures.into_values().next().expect("a profile names a node").into());
        }
        if connection.is_picked {
            return Ok(fan_out);
        }
        let known = fan_out.unheard().into_iter().flat_map(addresses);
        let untried = known.filter(|node| !failures.contains_key(node)).collect();
        failures.extend(fan_out.ask(&connection.client, untried).await);
        fan_out.silent = fan_out.unheard().into_iter().map(|member| Silent::of(member, &failures)).collect();
        Ok(fan_out)
    }

    /// Asks all of these at once. Gives back where nobody answered.
    async fn ask(&mut self, client: &Client, nodes: Vec<NodeAddress>) -> BTreeMap<NodeAddress, Error> {
        let ask = |node: NodeAddress| {
            let client = client.only(&node);
            tokio::spawn(async move { (client.status().await, client, node) })
        };
        let asking: Vec<_> = nodes.into_iter().map(ask).collect();
        let mut failures = BTreeMap::new();
        for asked in asking {
            match asked.await.expect("asking neither panics nor is aborted") {
                (Ok(status), client, _) => {
                    self.answered.entry(status.server_id).or_insert(Answered { client, status });
                }
                (Err(error), _, node) => {
                    failures.insert(node, error);
                }
            }
        }
        failures
    }

    /// The members that should run and have not answered, as those know them that have.
    fn unheard(&self) -> Vec<&PeerView> {
        let known = self.answered.values().flat_map(|answered| &answered.status.peers);
        let unheard = known.filter(|peer| should_run(peer) && !self.answered.contains_key(&peer.server_id));
        unheard.map(|peer| (peer.server_id, peer)).collect::<BTreeMap<_, _>>().into_values().collect()
    }
}

impl Silent {
    fn of(member: &PeerView, failures: &BTreeMap<NodeAddress, Error>) -> Self {
        let failure = addresses(member).find_map(|node| failures.get(&node));
        let nowhere = || "another node has its address, or it has told none".to_owned();
        Self { server_id: member.server_id, why: failure.map_or_else(nowhere, Error::to_string) }
    }
}

/// Whether a member is missed when it is not there. One that is down was drained, and may be stopped.
pub(crate) fn should_run(member: &PeerView) -> bool {
    !matches!(member.status, MemberStatus::Down | MemberStatus::Removed)
}

fn addresses(member: &PeerView) -> impl Iterator<Item = NodeAddress> {
    member.addresses.iter().filter_map(|address| address.parse().ok())
}
