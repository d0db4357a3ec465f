//! Status, members, links, topology and alarms. Requests name members by server id, never by address.

use std::collections::BTreeSet;

use polyarch_model::api::admin::Command;
use polyarch_model::api::sites::{SiteRequest, SiteResponse};
use polyarch_model::api::voter::CertificationView;
use polyarch_model::api::{Admin, AlarmView, EventView, Report, Request, Response, StatusView};
use polyarch_model::cluster::catalog::{MemberChange, MemberStatus};
use polyarch_model::cluster::topology::Edge;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{List, Reply, Written, administer, fetch, json, list, write};
use crate::call::{Call, parse};
use crate::json::{CountersObject, CountsObject, FeedObject, HotKeyObject, PeerObject, SiteObject, gtids};

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_status))
        .routes(routes!(get_topology, set_topology))
        .routes(routes!(cut_link))
        .routes(routes!(heal_link))
        .routes(routes!(list_members))
        .routes(routes!(drain_member))
        .routes(routes!(remove_member))
        .routes(routes!(rejoin_member))
        .routes(routes!(set_voters))
        .routes(routes!(list_sites))
        .routes(routes!(list_alarms))
        .routes(routes!(list_events))
        .routes(routes!(list_conflict_rates))
}

#[derive(Serialize, ToSchema)]
struct Status {
    cluster_id: String,
    server_id: u32,
    name: String,
    version: String,
    /// The node's member status; null until it has joined.
    status: Option<&'static str>,
    /// Why the node rejects writes.
    writes_refused: Option<String>,
    /// The last GTID of each origin that is durably applied.
    applied: Vec<String>,
    /// The digest of all records at `applied`; empty while writes are pending.
    digest: String,
    #[serde(flatten)]
    topology: Topology,
    peers: Vec<PeerObject>,
    feeds: Vec<FeedObject>,
    counters: CountersObject,
    /// Null for a user without the role `operate` or `admin`.
    raft: Option<Raft>,
}

#[derive(Serialize, ToSchema)]
struct Raft {
    /// The last known leader.
    leader: Option<u32>,
    /// Whether this node is in contact with a leader.
    has_leader: bool,
    term: u64,
    voters: Vec<u32>,
    learners: Vec<u32>,
    /// The ids of the certified keyspaces.
    keyspaces: Vec<String>,
}

impl From<CertificationView> for Raft {
    fn from(
        CertificationView { leader, has_leader, term, voters, learners, keyspaces, .. }: CertificationView,
    ) -> Self {
        Self {
            leader,
            has_leader,
            term,
            voters,
            learners,
            keyspaces: keyspaces.iter().map(ToString::to_string).collect(),
        }
    }
}

/// Get the node's status and its view of the cluster
#[utoipa::path(get, path = "/v1/status", tag = "cluster", responses((status = 200, body = Status)))]
async fn get_status(call: Call) -> Reply {
    let view = *fetch!(call, Report::Status, Status);
    let may_inspect = call.caller()?.permissions().may_inspect();
    let coordination = if may_inspect { Some(fetch!(call, Report::Coordination, Coordination)) } else { None };
    json(&Status {
        topology: Topology::of(&view),
        cluster_id: view.cluster_id,
        server_id: view.server_id,
        name: view.name,
        version: view.version,
        status: view.status.map(MemberStatus::as_str),
        writes_refused: view.writes_refused,
        applied: gtids(&view.applied),
        digest: view.digest,
        peers: view.peers.iter().map(PeerObject::from).collect(),
        feeds: view.feeds.iter().map(FeedObject::from).collect(),
        counters: (&view.counters).into(),
        raft: coordination.map(|view| view.certification.into()),
    })
}

#[derive(Serialize, ToSchema)]
struct Topology {
    topology: String,
    /// All links of the cluster that are planned, up, or cut on this node.
    links: Vec<Link>,
}

#[derive(Serialize, ToSchema)]
struct Link {
    /// The server ids of the two members.
    ends: [u32; 2],
    planned: bool,
    up: bool,
    cut: bool,
}

impl Topology {
    fn of(view: &StatusView) -> Self {
        let (up, planned) = (view.links_up(), view.links_planned());
        let cut_peers = view.peers.iter().filter(|peer| peer.cut);
        let cut: BTreeSet<Edge> = cut_peers.map(|peer| Edge::new(view.server_id, peer.server_id)).collect();
        let link = |edge: &Edge| Link {
            ends: edge.ends(),
            planned: planned.contains(edge),
            up: up.contains(edge),
            cut: cut.contains(edge),
        };
        Self { topology: view.topology.to_string(), links: (&up | &planned).union(&cut).map(link).collect() }
    }
}

/// Get the topology and the links
#[utoipa::path(get, path = "/v1/topology", tag = "cluster", responses((status = 200, body = Topology)))]
async fn get_topology(call: Call) -> Reply {
    let view = fetch!(call, Report::Status, Status);
    json(&Topology::of(&view))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TopologyInput {
    /// `mesh`, `ring`, `star`, `star:1,2` (hubs in order) or `custom:1-2,2-3` (links).
    #[schema(pattern = "^(mesh|ring|star|star:[0-9,]+|custom:[0-9,-]+)$")]
    topology: String,
}

/// Set the topology
#[utoipa::path(
    put, path = "/v1/topology", tag = "cluster", request_body = TopologyInput,
    responses((status = 200, body = Written)),
)]
async fn set_topology(call: Call) -> Reply {
    let input: TopologyInput = call.json()?;
    write(&call, Request::from(Admin::SetTopology(parse("topology", input.topology.as_bytes())?))).await
}

/// Cut this node's link to a member, until it is healed or the node restarts
#[utoipa::path(post, path = "/v1/links/{server_id}/cut", tag = "cluster", responses((status = 204)))]
async fn cut_link(call: Call) -> Reply {
    write(&call, Request::from(Admin::CutLink { server_id: call.path("server_id")? })).await
}

/// Heal a link that was cut on this node
#[utoipa::path(post, path = "/v1/links/{server_id}/heal", tag = "cluster", responses((status = 204)))]
async fn heal_link(call: Call) -> Reply {
    write(&call, Request::from(Admin::HealLink { server_id: call.path("server_id")? })).await
}

#[derive(Serialize, ToSchema)]
struct Member {
    server_id: u32,
    name: String,
    /// `active`, `joining`, `draining`, `down` or `removed`.
    status: Option<&'static str>,
    reachable: bool,
}

/// List all members, including this node
#[utoipa::path(get, path = "/v1/members", tag = "cluster", responses((status = 200, body = List<Member>)))]
async fn list_members(call: Call) -> Reply {
    let StatusView { server_id, name, status, peers, .. } = *fetch!(call, Report::Status, Status);
    let mut members = vec![Member { server_id, name, status: status.map(MemberStatus::as_str), reachable: true }];
    members.extend(peers.into_iter().map(|peer| Member {
        server_id: peer.server_id,
        name: peer.name,
        status: Some(peer.status.as_str()),
        reachable: peer.reachable,
    }));
    members.sort_by_key(|member| member.server_id);
    list(members)
}

/// Start to drain a member
///
/// The member rejects writes. Its status becomes `down` when another member has all its write sets.
#[utoipa::path(post, path = "/v1/members/{server_id}/drain", tag = "cluster", responses((status = 200, body = Written)))]
async fn drain_member(call: Call) -> Reply {
    change_member(&call, MemberChange::Drain).await
}

/// Remove a drained member
#[utoipa::path(
    post, path = "/v1/members/{server_id}/remove", tag = "cluster",
    params(("force" = Option<bool>, Query, description = "Remove a member that was not drained.")),
    responses((status = 200, body = Written)),
)]
async fn remove_member(call: Call) -> Reply {
    change_member(&call, MemberChange::Remove { force: call.flag("force")? }).await
}

/// Readmit a drained or removed member
#[utoipa::path(post, path = "/v1/members/{server_id}/rejoin", tag = "cluster", responses((status = 200, body = Written)))]
async fn rejoin_member(call: Call) -> Reply {
    change_member(&call, MemberChange::Rejoin).await
}

async fn change_member(call: &Call, change: MemberChange) -> Reply {
    write(call, Request::from(Admin::ChangeMember { server_id: call.path("server_id")?, change })).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct VotersInput {
    /// Server ids.
    #[schema(example = json!([1, 2, 3]))]
    voters: Vec<u32>,
}

/// Set the voters of the Raft group that certified keyspaces need
#[utoipa::path(
    put, path = "/v1/voters", tag = "cluster", request_body = VotersInput,
    responses((status = 200, body = Written)),
)]
async fn set_voters(call: Call) -> Reply {
    administer(&call, Command::SetVoters { voters: call.json::<VotersInput>()?.voters, is_new_group: false }).await
}

#[derive(Serialize, ToSchema)]
struct Alarm {
    /// `polyarch alarms --explain NAME` gives the remedy.
    name: String,
    since_ms: Option<u64>,
    /// Whether the cause is still present.
    holds: bool,
    text: String,
}

/// List all sites with their states and reports
///
/// The node asks them over its links, so the list covers sites behind NAT.
#[utoipa::path(get, path = "/v1/sites", tag = "cluster", responses((status = 200, body = List<SiteObject>)))]
async fn list_sites(call: Call) -> Reply {
    let response = call.send(SiteRequest::Table).await?;
    if let Response::Sites(response) = response
        && let SiteResponse::Table(sites) = *response
    {
        return list(sites.into_iter().map(SiteObject::from));
    }
    Err(crate::problem::Problem::unexpected())
}

/// List the node's alarms
#[utoipa::path(get, path = "/v1/alarms", tag = "cluster", responses((status = 200, body = List<Alarm>)))]
async fn list_alarms(call: Call) -> Reply {
    let views = fetch!(call, Report::Alarms, Alarms);
    list(views.into_iter().map(|AlarmView { name, since_ms, text, holds }| Alarm { name, since_ms, holds, text }))
}

#[derive(Serialize, ToSchema)]
struct Event {
    time_ms: u64,
    alarm: bool,
    text: String,
}

/// List the last entries of the node's event log, oldest first
#[utoipa::path(
    get, path = "/v1/events", tag = "cluster",
    params(("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "Default: 100.")),
    responses((status = 200, body = List<Event>)),
)]
async fn list_events(call: Call) -> Reply {
    let views = fetch!(call, Report::Events { limit: call.number("limit", 1..=1_000)?.unwrap_or(100) }, Events);
    list(views.into_iter().map(|EventView { time_ms, alarm, text }| Event { time_ms, alarm, text }))
}

#[derive(Serialize, ToSchema)]
struct ConflictRate {
    keyspace: String,
    /// Whether the rate exceeds the threshold of the `conflict-rate` alarm.
    alarm: bool,
    minute: CountsObject,
    total: CountsObject,
    hot_keys: Vec<HotKeyObject>,
}

/// List the conflict rate of each keyspace, in the last minute and since the process started
#[utoipa::path(
    get, path = "/v1/conflict-rates", tag = "conflicts",
    responses((status = 200, body = List<ConflictRate>)),
)]
async fn list_conflict_rates(call: Call) -> Reply {
    list(fetch!(call, Report::ConflictRates, ConflictRates).into_iter().map(|view| ConflictRate {
        keyspace: view.keyspace,
        alarm: view.is_alarm,
        minute: view.minute.into(),
        total: view.total.into(),
        hot_keys: view.hot_keys.iter().map(HotKeyObject::from).collect(),
    }))
}
