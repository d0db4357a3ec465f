//! Fan-out requests: a status request to every member of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use polyarch_client::{Client, Error, MemberStatus, NodeAddress, Obstacle, PeerView, StatusView, Tried};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::commands::site::{absence, absent_sites};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::terminal::{note, printable_line};

/// Without an explicit timeout, how long to wait for a node that the other members cannot reach either.
const UNREACHABLE_WAIT: Duration = Duration::from_secs(3);

/// The most nodes from which reports are requested concurrently. The first request to each node has no such limit,
/// because the timeouts of silent members would add up.
const CONCURRENT_NODES_MAX: usize = 32;

/// The connections through which members are asked over the links. Each has one request at a time.
const RELAYS: usize = 16;

/// The responses of all members.
#[derive(Default)]
pub(crate) struct FanOut {
    /// By server id.
    pub(crate) answered: BTreeMap<u32, Answered>,
    /// In order of server ids.
    pub(crate) silent: Vec<Silent>,
    /// Every address that was tried, the profile's first, with the server id that responded.
    pub(crate) attempts: Vec<(NodeAddress, Result<u32, Error>)>,
    /// The indexes of the attempts that each cluster of the root has answered, by its id.
    clusters: BTreeMap<String, BTreeSet<usize>>,
}

/// A node that responded.
pub(crate) struct Answered {
    /// A client for further requests to this node.
    pub(crate) client: Client,
    pub(crate) status: StatusView,
    /// Such a member can be a restricted site, whose list of members must not be trusted.
    pub(crate) is_relayed: bool,
}

/// A member that should be running and did not respond.
pub(crate) struct Silent {
    pub(crate) server_id: u32,
    pub(crate) addresses: Vec<NodeAddress>,
    pub(crate) why: String,
}

/// Pending requests. Each returns its index in [`FanOut::attempts`].
type Requests = JoinSet<(usize, Result<Answered, Error>)>;

impl FanOut {
    /// Like [`FanOut::attempt`], but fails if no node responds.
    pub(crate) async fn of(connection: &Connection) -> Result<Self, Failure> {
        Self::attempt(connection).await.checked()
    }

    fn checked(self) -> Result<Self, Failure> {
        if self.answered.is_empty() {
            return Err(self.attempts.into_iter().find_map(|(_, outcome)| outcome.err()).expect("all failed").into());
        }
        Ok(self)
    }

    /// Sends the request to the node of `--node`, or else to the profile's nodes and to all members that they know. A
    /// member that cannot be dialled is asked over the links.
    pub(crate) async fn attempt(connection: &Connection) -> Self {
        let mut may_relay = !connection.is_picked;
        let (mut fan_out, mut requests) = (Self::default(), Requests::new());
        fan_out.send(&connection.client, connection.nodes.clone(), &mut requests);
        loop {
            let is_complete = timeout(UNREACHABLE_WAIT, fan_out.receive(&mut requests)).await.is_ok();
            let missing = fan_out.missing().into_iter().flat_map(addresses).collect();
            if !connection.is_picked && fan_out.send(&connection.client, missing, &mut requests) {
                continue;
            }
            if may_relay && !fan_out.answered.is_empty() {
                may_relay = false;
                fan_out.ask_over_links(connection).await;
            }
            if is_complete || (connection.has_default_timeout() && fan_out.is_rest_unreachable().await) {
                break;
            }
        }
        if !connection.is_picked {
            fan_out.silent = fan_out.missing().into_iter().map(|member| fan_out.silent_member(member)).collect();
            fan_out.note_absent_sites().await;
        }
        fan_out
    }

    /// Like [`FanOut::attempt`], but only for the nodes of the profile.
    pub(crate) async fn of_profile(connection: &Connection) -> Self {
        Self::attempt(&Connection { is_picked: true, ..connection.whole_cluster() }).await
    }

    /// Describes the clusters, if the nodes that responded belong to several.
    pub(crate) fn separate_clusters(&self) -> Option<String> {
        if self.clusters.len() < 2 {
            return None;
        }
        let described = self.clusters.iter().map(|(cluster_id, indexes)| {
            let nodes: Vec<&str> = indexes.iter().map(|index| self.attempts[*index].0.as_str()).collect();
            format!("{} at {}", printable_line(cluster_id), nodes.join(", "))
        });
        Some(format!(
            "the nodes belong to {} separate clusters, which never replicate to each other: {}",
            self.clusters.len(),
            described.collect::<Vec<_>>().join("; ")
        ))
    }

    /// No command waits for a restricted site, which is no member of the root.
    async fn note_absent_sites(&self) {
        let is_hub = |answered: &&Answered| !answered.is_relayed && answered.client.placement_name().is_none();
        let Some(hub) = self.answered.values().find(is_hub) else { return };
        let mut absent = absent_sites(&hub.client).await;
        absent.retain(|site| !self.answered.contains_key(&site.server_id));
        match &absent[..] {
            [] => {}
            [site] => note(&format!("{}, and is left out", absence(site))),
            all => {
                note(&format!("{} restricted sites are away, and are left out; see `polyarch site list`", all.len()));
            }
        }
    }

    /// Starts a request to each address that has not been tried. Returns whether there was any.
    fn send(&mut self, client: &Client, nodes: Vec<NodeAddress>, requests: &mut Requests) -> bool {
        let before = self.attempts.len();
        for node in nodes {
            if self.attempts.iter().any(|(tried, _)| *tried == node) {
                continue;
            }
            let (index, client) = (self.attempts.len(), client.only(&node));
            requests.spawn(async move {
                (index, client.status().await.map(|status| Answered { client, status, is_relayed: false }))
            });
            // The response or the error replaces this outcome, unless the request is abandoned.
            let reason = "no response, and the other members have no link to it".to_owned();
            let tried =
                vec![Tried { node: node.clone(), reason, obstacle: Obstacle::NoAnswer, certificate_fault: None }];
            self.attempts.push((node, Err(Error::Unreachable { tried })));
        }
        self.attempts.len() > before
    }

    /// Asks the members that a responding node reaches. A restricted site may be linked to only one hub. The members of the
    /// profile are meant to be dialled.
    async fn ask_over_links(&mut self, connection: &Connection) {
        let responded =
            self.attempts.iter().filter_map(|(node, outcome)| Some((node.clone(), *outcome.as_ref().ok()?)));
        let relays: Vec<(NodeAddress, u32)> = responded.collect();
        let mut asked = BTreeSet::new();
        for (node, relay_id) in relays {
            self.ask_through(connection, &node, relay_id, &mut asked).await;
        }
    }

    async fn ask_through(
        &mut self,
        connection: &Connection,
        node: &NodeAddress,
        relay_id: u32,
        asked: &mut BTreeSet<u32>,
    ) {
        let is_due = |peer: &&PeerView| {
            peer.reachable
                && should_run(peer)
                && !self.answered.contains_key(&peer.server_id)
                && !addresses(peer).any(|address| connection.nodes.contains(&address))
        };
        let relays: Vec<Client> = (0..RELAYS).map(|_| connection.client.only(node)).collect();
        let members =
            self.answered[&relay_id].status.peers.iter().filter(is_due).filter(|peer| asked.insert(peer.server_id));
        let requests = members.zip(relays.iter().cycle()).map(async |(member, relay)| {
            let client = relay.reporting_on(member.server_id);
            let status = client.status().await.ok().filter(|status| status.server_id == member.server_id)?;
            Some(Answered { client, status, is_relayed: true })
        });
        for answered in join_bounded(requests).await.into_iter().flatten() {
            self.attempts.push((node.clone(), Ok(answered.status.server_id)));
            self.answered.insert(answered.status.server_id, answered);
        }
    }

    /// Records outcomes until no request is pending. Cancel safe.
    async fn receive(&mut self, requests: &mut Requests) {
        while let Some(joined) = requests.join_next().await {
            let (index, outcome) = joined.expect("a request neither panics nor is aborted");
            self.attempts[index].1 = outcome.map(|answered| {
                let server_id = answered.status.server_id;
                if answered.client.placement_name().is_none() {
                    self.clusters.entry(answered.status.cluster_id.clone()).or_default().insert(index);
                }
                self.answered.entry(server_id).or_insert(answered);
                server_id
            });
        }
    }

    /// Whether some nodes have responded, and none of them currently reaches a member that has not. A member that they do
    /// reach may be behind a slow link, and gets the full timeout.
    async fn is_rest_unreachable(&self) -> bool {
        let statuses = join_bounded(self.answered.values().map(|answered| answered.client.status())).await;
        let is_awaited = |peer: &PeerView| peer.reachable && !self.answered.contains_key(&peer.server_id);
        !statuses.is_empty() && !statuses.iter().flatten().flat_map(|status| &status.peers).any(is_awaited)
    }

    /// The members that should be running and have not responded, according to those that have.
    fn missing(&self) -> Vec<&PeerView> {
        let known =
            self.answered.values().filter(|answered| !answered.is_relayed).flat_map(|answered| &answered.status.peers);
        let missing = known.filter(|peer| should_run(peer) && !self.answered.contains_key(&peer.server_id));
        missing.map(|peer| (peer.server_id, peer)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    fn silent_member(&self, member: &PeerView) -> Silent {
        let addresses: Vec<NodeAddress> = addresses(member).collect();
        let mut attempts = self.attempts.iter().filter(|(node, _)| addresses.contains(node));
        let error = attempts.find_map(|(_, outcome)| outcome.as_ref().err());
        let no_address = || {
            if member.reachable || !addresses.is_empty() {
                "it advertises no address, or another node uses its address".to_owned()
            } else {
                format!("no link leads to {}; `polyarch site list` shows since when", printable_line(&member.name))
            }
        };
        Silent { server_id: member.server_id, why: error.map_or_else(no_address, cause), addresses }
    }
}

/// Runs further requests to the nodes that responded, and returns the results in order.
pub(crate) async fn join_bounded<F: Future>(requests: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    stream::iter(requests).buffered(CONCURRENT_NODES_MAX).collect().await
}

/// Why a request to one node failed, without the summary that the error of a whole profile begins with.
pub(crate) fn cause(error: &Error) -> String {
    match error {
        Error::Unreachable { tried } if tried.len() == 1 => tried[0].to_string(),
        error => error.to_string(),
    }
}

/// Whether a member is expected to be running. A member that is down was drained and may be stopped.
pub(crate) fn should_run(member: &PeerView) -> bool {
    !matches!(member.status, MemberStatus::Down | MemberStatus::Removed)
}

fn addresses(member: &PeerView) -> impl Iterator<Item = NodeAddress> {
    member.addresses.iter().filter_map(|address| address.parse().ok())
}
