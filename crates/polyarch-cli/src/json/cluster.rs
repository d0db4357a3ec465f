//! JSON objects for node status, alarms, events, conflict rates, differences, members and the topology.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_client::{
    AlarmView, ConditionView, ConflictRateView, DifferentView, Dot, Edge, EventView, ForkMember, ForkSide,
    MemberStatus, MergeRuleView, NodeAddress, Origin, PauseCause, PausedView, RangesView, RecordKey, RegainedView,
    SiblingOutline, StatusView,
};
use polyarch_http::json::{CountersObject, CountsObject, FeedObject, HotKeyObject, IndexObject, PeerObject};
use serde::Serialize;

use super::certificates::CertificatesObject;
use super::coordination::CoordinationObject;
use super::disk::DiskObject;
use super::placements::PlacementObject;
use super::ranges::OwnedRangeObject;
use super::record::Key;
use super::{element_path, gtids};
use crate::advice::{quarantine_remedy, section};
use crate::alarm_guide;
use crate::diagnosis::Diagnosis;

/// `status`; with `--all`, one for each node.
#[derive(Debug, Serialize)]
pub(crate) struct StatusObject<'a> {
    /// The address of the node that responded, as it was dialled.
    node: &'a str,
    cluster_id: &'a str,
    server_id: u32,
    version: &'a str,
    name: &'a str,
    /// The member's status; null until the node has announced itself as a member.
    status: Option<&'static str>,
    topology: String,
    /// Why the node rejects writes; null if it accepts them.
    writes_refused: Option<&'a str>,
    /// The last GTID of each origin that is durably applied, in order.
    applied: Vec<String>,
    digest: &'a str,
    peers: Vec<PeerObject>,
    feeds: Vec<FeedObject>,
    counters: CountersObject,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    placements: Vec<PlacementObject<'a>>,
    #[serde(flatten)]
    condition: Option<ConditionObject<'a>>,
    /// By keyspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    conflict_rates: Option<Vec<KeyspaceCountsObject<'a>>>,
    #[serde(flatten)]
    coordination: Option<CoordinationObject<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificates: Option<CertificatesObject<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    disk: Option<DiskObject<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    indexes: Vec<IndexObject>,
}

/// How many writes of a keyspace conflicted in the last minute.
#[derive(Debug, Serialize)]
struct KeyspaceCountsObject<'a> {
    keyspace: &'a str,
    writes: u64,
    conflicts: u64,
    /// Whether the rate exceeds the alarm's threshold.
    alarm: bool,
}

/// The health details in `status`. Omitted for a user without the role `operate`.
#[derive(Debug, Serialize)]
struct ConditionObject<'a> {
    paused: Vec<PausedObject<'a>>,
    regained: Vec<RegainedObject>,
    regained_write_sets: u64,
    snapshot: Option<SnapshotObject>,
    different: Vec<DifferentObject>,
    salvage: Option<SalvageObject>,
    merge_rules: Vec<MergeRuleObject<'a>>,
}

/// A merge rule under which nodes may not converge.
#[derive(Debug, Serialize)]
struct MergeRuleObject<'a> {
    keyspace: &'a str,
    rule: &'a str,
    unlawful: bool,
    not_applied_for: &'a [u32],
}

impl<'a> From<&'a MergeRuleView> for MergeRuleObject<'a> {
    fn from(MergeRuleView { keyspace, rule, is_unlawful, members }: &'a MergeRuleView) -> Self {
        Self { keyspace, rule, unlawful: *is_unlawful, not_applied_for: members }
    }
}

/// The salvaged write sets that are still waiting after a repair.
#[derive(Debug, Serialize)]
struct SalvageObject {
    write_sets: u64,
    first: Vec<String>,
}

/// An incoming snapshot.
#[derive(Debug, Serialize)]
struct SnapshotObject {
    from: u32,
    phase: &'static str,
    records: u64,
    bytes: u64,
}

/// A member that differs at an equal applied-set.
#[derive(Debug, Serialize)]
struct DifferentObject {
    server_id: u32,
    equal_buckets: Option<u32>,
}

/// A line of `quarantine list`: an origin whose feed the node has quarantined.
#[derive(Debug, Serialize)]
pub(crate) struct PausedObject<'a> {
    origin: String,
    cause: &'static str,
    /// The write set at which the feed stopped; null if it waits for another origin.
    gtid: Option<String>,
    reason: Option<&'a str>,
    /// The origin it waits for.
    on: Option<String>,
    members: Vec<ForkMemberObject>,
    since_ms: u64,
    applied: u64,
    behind: u64,
    to_do: String,
}

#[derive(Debug, Serialize)]
struct ForkMemberObject {
    server_id: u32,
    side: &'static str,
}

/// One of the node's own epochs, of which it had lost write sets.
#[derive(Debug, Serialize)]
struct RegainedObject {
    origin: String,
    had: u64,
    peer_has: u64,
    from: u32,
    applied: u64,
    noticed_ms: u64,
    /// Null while some of them are missing.
    complete_ms: Option<u64>,
}

/// `quarantine retry`: `{"origins"}`.
#[derive(Debug, Serialize)]
pub(crate) struct RetriedObject {
    origins: Vec<String>,
}

impl From<&[Origin]> for RetriedObject {
    fn from(origins: &[Origin]) -> Self {
        Self { origins: origins.iter().map(Origin::to_string).collect() }
    }
}

impl<'a> From<&'a PausedView> for PausedObject<'a> {
    fn from(paused: &'a PausedView) -> Self {
        let (cause, gtid, reason, on, members): (_, _, _, _, &[ForkMember]) = match &paused.cause {
            PauseCause::Fork { dot, members } => ("fork", Some(dot), None, None, members),
            PauseCause::Poison { dot, reason } => ("poison", Some(dot), Some(reason.as_str()), None, &[]),
            PauseCause::Waits { on } => ("waits", None, None, Some(on), &[]),
        };
        let member = |member: &ForkMember| ForkMemberObject {
            server_id: member.server_id,
            side: match member.side {
                ForkSide::Other => "other",
                ForkSide::Stopped => "stopped",
            },
        };
        Self {
            origin: paused.origin.to_string(),
            cause,
            gtid: gtid.map(Dot::to_string),
            reason,
            on: on.map(Origin::to_string),
            members: members.iter().map(member).collect(),
            since_ms: paused.since_ms,
            applied: paused.applied,
            behind: paused.behind,
            to_do: quarantine_remedy(paused),
        }
    }
}

impl From<&DifferentView> for DifferentObject {
    fn from(view: &DifferentView) -> Self {
        Self { server_id: view.server_id, equal_buckets: view.equal_buckets }
    }
}

impl<'a> From<&'a ConditionView> for ConditionObject<'a> {
    fn from(condition: &'a ConditionView) -> Self {
        let regained = |view: &RegainedView| RegainedObject {
            origin: view.origin.to_string(),
            had: view.had,
            peer_has: view.peer_has,
            from: view.from,
            applied: view.applied,
            noticed_ms: view.noticed_ms,
            complete_ms: view.complete_ms,
        };
        Self {
            paused: condition.paused.iter().map(PausedObject::from).collect(),
            regained: condition.regained.iter().map(regained).collect(),
            regained_write_sets: condition.regained_write_sets,
            snapshot: condition.snapshot.as_ref().map(|snapshot| SnapshotObject {
                from: snapshot.from,
                phase: if snapshot.is_joining { "joining" } else { "fetching" },
                records: snapshot.records,
                bytes: snapshot.bytes,
            }),
            different: condition.different.iter().map(DifferentObject::from).collect(),
            salvage: condition
                .salvage
                .as_ref()
                .map(|salvage| SalvageObject { write_sets: salvage.write_sets, first: gtids(&salvage.first) }),
            merge_rules: condition.merge_rules.iter().map(MergeRuleObject::from).collect(),
        }
    }
}

/// A line of `events`.
#[derive(Debug, Serialize)]
pub(crate) struct EventObject<'a> {
    /// The node of the event, if all nodes are queried.
    #[serde(skip_serializing_if = "Option::is_none")]
    server_id: Option<u32>,
    time_ms: u64,
    alarm: bool,
    text: &'a str,
}

impl<'a> EventObject<'a> {
    pub(crate) fn of(server_id: Option<u32>, event: &'a EventView) -> Self {
        Self { server_id, time_ms: event.time_ms, alarm: event.alarm, text: &event.text }
    }
}

/// A line of `alarms`.
#[derive(Debug, Serialize)]
pub(crate) struct AlarmObject<'a> {
    server_id: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) placement: Option<&'a str>,
    name: &'a str,
    /// Null if it is unknown.
    since_ms: Option<u64>,
    holds: bool,
    text: &'a str,
    /// The section of the manual.
    section: String,
    /// Null for an alarm of a newer version.
    to_do: Option<&'static str>,
}

impl<'a> AlarmObject<'a> {
    pub(crate) fn of(server_id: u32, alarm: &'a AlarmView) -> Self {
        let AlarmView { name, since_ms, text, holds } = alarm;
        let to_do = alarm_guide::find(name).map(|guide| guide.action);
        Self {
            server_id,
            placement: None,
            name,
            since_ms: *since_ms,
            holds: *holds,
            text,
            section: section(name),
            to_do,
        }
    }
}

/// A line of `doctor`: one node's report on a keyspace.
#[derive(Debug, Serialize)]
pub(crate) struct ConflictRateObject<'a> {
    server_id: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    placement: Option<&'a str>,
    keyspace: &'a str,
    kind: &'static str,
    /// Whether the rate exceeds the alarm's threshold.
    alarm: bool,
    /// In the last minute.
    minute: CountsObject,
    /// Since the node's process began.
    total: CountsObject,
    hot_keys: Vec<HotKeyObject>,
    cause: &'static str,
    /// The evidence for that cause.
    evidence: String,
    to_do: Vec<String>,
}

impl<'a> ConflictRateObject<'a> {
    pub(crate) fn of(diagnosis: &'a Diagnosis) -> Self {
        let (server_id, rate) = (diagnosis.server_id, &diagnosis.rate);
        Self {
            server_id,
            placement: diagnosis.placement.as_deref(),
            keyspace: &rate.keyspace,
            kind: if diagnosis.is_redis { "redis" } else { rate.kind.as_str() },
            alarm: rate.is_alarm,
            minute: rate.minute.into(),
            total: rate.total.into(),
            hot_keys: rate.hot_keys.iter().map(HotKeyObject::from).collect(),
            cause: diagnosis.cause(),
            evidence: diagnosis.evidence(),
            to_do: diagnosis.remedies(),
        }
    }
}

/// A line of `status --all` for a node that did not respond.
#[derive(Debug, Serialize)]
pub(crate) struct NoStatusObject<'a> {
    pub(crate) node: &'a str,
    /// The server id of the member at that address; null if no responding node knows it.
    pub(crate) member: Option<u32>,
    pub(crate) error: &'a str,
}

impl<'a> StatusObject<'a> {
    pub(crate) fn with_certificates(self, certificates: Option<CertificatesObject<'a>>) -> Self {
        Self { certificates, ..self }
    }

    pub(crate) fn with(self, coordination: Option<CoordinationObject<'a>>) -> Self {
        Self { coordination, ..self }
    }

    pub(crate) fn with_placements(self, placements: Vec<PlacementObject<'a>>) -> Self {
        Self { placements, ..self }
    }

    pub(crate) fn with_indexes(self, indexes: Vec<IndexObject>) -> Self {
        Self { indexes, ..self }
    }

    pub(crate) fn with_disk(self, disk: Option<DiskObject<'a>>) -> Self {
        Self { disk, ..self }
    }

    pub(crate) fn of(
        node: &'a NodeAddress,
        status: &'a StatusView,
        condition: Option<&'a ConditionView>,
        conflict_rates: Option<&'a [ConflictRateView]>,
    ) -> Self {
        let counts = |rate: &'a ConflictRateView| KeyspaceCountsObject {
            keyspace: &rate.keyspace,
            writes: rate.minute.writes,
            conflicts: rate.minute.conflicts,
            alarm: rate.is_alarm,
        };
        Self {
            node: node.as_str(),
            coordination: None,
            certificates: None,
            disk: None,
            indexes: Vec::new(),
            placements: Vec::new(),
            cluster_id: &status.cluster_id,
            server_id: status.server_id,
            version: &status.version,
            name: &status.name,
            status: status.status.map(MemberStatus::as_str),
            topology: status.topology.to_string(),
            writes_refused: status.writes_refused.as_deref(),
            applied: gtids(&status.applied),
            digest: &status.digest,
            peers: status.peers.iter().map(PeerObject::from).collect(),
            feeds: status.feeds.iter().map(FeedObject::from).collect(),
            counters: (&status.counters).into(),
            condition: condition.map(ConditionObject::from),
            conflict_rates: conflict_rates.map(|rates| rates.iter().map(counts).collect()),
        }
    }
}

/// A line of `diff`: `{"keyspace", "keyspace_id", "key", "here": [..], "there": [..]}`.
#[derive(Debug, Serialize)]
pub(crate) struct DifferenceObject<'a> {
    keyspace: &'a str,
    keyspace_id: String,
    #[serde(flatten)]
    key: Key,
    /// The hash field or set member of a Redis key.
    #[serde(skip_serializing_if = "Option::is_none")]
    element: Option<String>,
    here: Vec<OutlineObject<'a>>,
    there: Vec<OutlineObject<'a>>,
}

/// A live value, without the value: `{"field", "gtid", "hlc", "value_hash"}`.
#[derive(Debug, Serialize)]
struct OutlineObject<'a> {
    /// Empty for an opaque value.
    field: &'a str,
    gtid: String,
    hlc: String,
    /// The first 16 bytes of the value's BLAKE3, in hex.
    value_hash: String,
}

impl<'a> DifferenceObject<'a> {
    pub(crate) fn of(
        keyspace: &'a str,
        key: &RecordKey,
        here: &'a [SiblingOutline],
        there: &'a [SiblingOutline],
    ) -> Self {
        let [here, there] = [here, there].map(|side| side.iter().map(OutlineObject::from).collect());
        Self {
            keyspace,
            keyspace_id: key.keyspace().to_string(),
            key: Key::of(&key.logical_key()),
            element: element_path(key),
            here,
            there,
        }
    }
}

impl<'a> From<&'a SiblingOutline> for OutlineObject<'a> {
    fn from(sibling: &'a SiblingOutline) -> Self {
        Self {
            field: sibling.field.as_str(),
            gtid: sibling.dot.to_string(),
            hlc: sibling.hlc.to_string(),
            value_hash: format!("{:032x}", u128::from_be_bytes(sibling.value)),
        }
    }
}

/// The last line of `diff`.
#[derive(Debug, Serialize)]
pub(crate) struct DiffObject {
    /// The node that was queried.
    pub(crate) here: u32,
    /// The other node.
    pub(crate) there: u32,
    pub(crate) equal: bool,
    /// The number of equal buckets, out of 4,096; null if all records were compared instead.
    pub(crate) buckets_equal: Option<usize>,
    /// How many keys were listed.
    pub(crate) keys: u64,
    /// Whether more keys differ than the limit allows to list.
    pub(crate) more: bool,
    /// The number of keys that changed too often to be compared.
    pub(crate) unsettled: u64,
}

/// A line of `node list`.
#[derive(Debug, Serialize)]
pub(crate) struct MemberObject<'a> {
    pub(crate) server_id: u32,
    name: &'a str,
    status: Option<&'static str>,
    /// Whether the member is reachable from the queried node, directly or through others.
    reachable: bool,
    /// Whether that node has a link to it; null for the node itself.
    linked: Option<bool>,
    addresses: &'a [String],
    ranges: Vec<OwnedRangeObject<'a>>,
}

impl<'a> MemberObject<'a> {
    /// All members that the node knows, including itself, in order. The status does not include its own addresses.
    pub(crate) fn all(
        status: &'a StatusView,
        own_addresses: &'a [String],
        keyspaces: &'a [(String, RangesView)],
    ) -> Vec<Self> {
        let own = Self {
            server_id: status.server_id,
            name: &status.name,
            status: status.status.map(MemberStatus::as_str),
            reachable: true,
            linked: None,
            addresses: own_addresses,
            ranges: OwnedRangeObject::all(keyspaces, status.server_id),
        };
        let peer = |peer: &'a polyarch_client::PeerView| Self {
            server_id: peer.server_id,
            name: &peer.name,
            status: Some(peer.status.as_str()),
            reachable: peer.reachable,
            linked: Some(peer.linked),
            addresses: &peer.addresses,
            ranges: OwnedRangeObject::all(keyspaces, peer.server_id),
        };
        let mut members: Vec<Self> = status.peers.iter().map(peer).chain([own]).collect();
        members.sort_by_key(|member| member.server_id);
        members
    }
}

impl std::fmt::Display for MemberObject<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let link = match (self.linked, self.reachable) {
            (None, _) => "this node",
            (Some(true), _) => "linked",
            (Some(false), true) => "reachable through other members",
            (Some(false), false) => "unreachable",
        };
        let status = self.status.unwrap_or("not joined yet");
        write!(f, "{}\t{}\t{status}\t{link}\t{}", self.server_id, self.name, self.addresses.join(", "))?;
        for (index, OwnedRangeObject { keyspace, range }) in self.ranges.iter().enumerate() {
            write!(f, "{}{keyspace} {range}", if index == 0 { "\towns " } else { ", " })?;
        }
        Ok(())
    }
}

/// The cluster's links, as one node sees them.
pub(crate) struct Shape {
    /// The members that were not removed, in order.
    pub(crate) members: BTreeMap<u32, ShapeMember>,
    pub(crate) up: BTreeSet<Edge>,
    pub(crate) planned: BTreeSet<Edge>,
}

pub(crate) struct ShapeMember {
    pub(crate) name: String,
    pub(crate) status: Option<MemberStatus>,
    pub(crate) reachable: bool,
}

impl Shape {
    pub(crate) fn of(status: &StatusView) -> Self {
        let me = status.server_id;
        let own = ShapeMember { name: status.name.clone(), status: status.status, reachable: true };
        let others = status.peers.iter().filter(|peer| peer.status != MemberStatus::Removed).map(|peer| {
            let (name, reachable) = (peer.name.clone(), peer.reachable);
            (peer.server_id, ShapeMember { name, status: Some(peer.status), reachable })
        });
        let members: BTreeMap<u32, ShapeMember> = [(me, own)].into_iter().chain(others).collect();
        Self { members, up: status.links_up(), planned: status.links_planned() }
    }
}

/// `topology show`.
#[derive(Debug, Serialize)]
pub(crate) struct TopologyObject<'a> {
    topology: String,
    members: Vec<TopologyMemberObject<'a>>,
    links: Vec<LinkObject>,
}

#[derive(Debug, Serialize)]
struct TopologyMemberObject<'a> {
    server_id: u32,
    name: &'a str,
    status: Option<&'static str>,
    reachable: bool,
}

/// A link that is up or planned.
#[derive(Debug, Serialize)]
struct LinkObject {
    ends: [u32; 2],
    planned: bool,
    up: bool,
}

impl<'a> TopologyObject<'a> {
    pub(crate) fn of(status: &StatusView, shape: &'a Shape) -> Self {
        let member = |(server_id, member): (&u32, &'a ShapeMember)| TopologyMemberObject {
            server_id: *server_id,
            name: &member.name,
            status: member.status.map(MemberStatus::as_str),
            reachable: member.reachable,
        };
        let link = |edge: &Edge| LinkObject {
            ends: edge.ends(),
            planned: shape.planned.contains(edge),
            up: shape.up.contains(edge),
        };
        Self {
            topology: status.topology.to_string(),
            members: shape.members.iter().map(member).collect(),
            links: shape.up.union(&shape.planned).map(link).collect(),
        }
    }
}
