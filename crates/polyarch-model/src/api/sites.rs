//! The sites of a cluster, as a member reaches them over its links.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::admin::Command;
use crate::api::{Admin, ClientRequest, Request};
pub use crate::cluster::enrolment::SiteState;
use crate::codec;

/// A request about sites. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SiteRequest {
    /// All members. If it `is_fresh`, the node first asks those that it reaches for their reports.
    List {
        /// Whether to ask them.
        is_fresh: bool,
    },
    /// The node's own report.
    Own,
    /// A request that [can be relayed](Request::can_be_relayed), for another member. The response is that member's.
    Relay {
        /// The member.
        to: u32,
        /// The encoded request.
        frame: Bytes,
    },
    /// The secret that encrypts the keys in an invitation: for an administrator, or for the machine that has claimed it.
    Secret {
        /// An [`InvitationName`](crate::cluster::enrolment::InvitationName).
        invitation: String,
        /// As in [`Command::ClaimInvitation`].
        claim: Option<[u8; 16]>,
        /// The site's placement. The secret then follows from that placement's key, which no other site has.
        placement: Option<String>,
    },
    /// All members with fresh reports, and also the sites that were invited or removed.
    Table,
    /// The node asks the other holders of its placement for their writes, and reports what it may still be missing.
    Gaps,
    /// The hosts in the certificates that the node's gateways use.
    Hosts,
    /// Like [`SiteRequest::Table`], with the reports that the node already has.
    KnownTable,
    /// The restricted sites that are linked to the node.
    Linked,
    /// The settings of the root or of a placement whose present value this server has written.
    Changes(u32),
    /// The placements whose data the node has.
    Copies,
    /// The certificate that the cluster delivers for the key with this SHA-256.
    Renewal([u8; 32]),
    /// How far the upgrade is. The node first asks for fresh reports.
    Upgrade,
}

/// The response to a [`SiteRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SiteResponse {
    /// In order of server ids, without removed members.
    List(#[serde(deserialize_with = "codec::large_items")] Vec<SiteView>),
    /// The node's own report.
    Own(SiteReport),
    /// The secret.
    Secret([u8; 32]),
    /// In order of server ids.
    Table(#[serde(deserialize_with = "codec::large_items")] Vec<SiteRow>),
    /// What the node may be missing.
    Gaps(Gaps),
    /// The hosts.
    Hosts(#[serde(deserialize_with = "codec::changes")] Vec<String>),
    /// Keys of the system keyspace, with the names of keyspaces for their ids.
    Changes(#[serde(deserialize_with = "codec::changes")] Vec<String>),
    /// Their server ids.
    Linked(#[serde(deserialize_with = "codec::changes")] Vec<u32>),
    /// The names of the placements.
    Copies(#[serde(deserialize_with = "codec::changes")] Vec<String>),
    /// The certificate as PEM, if there is one.
    Renewal(Option<String>),
    /// How far the upgrade is.
    Upgrade(UpgradeView),
}

/// The progress of the upgrade to a node's release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeView {
    /// Whether the cluster has the level of that release.
    pub is_finished: bool,
    /// The members and restricted sites that have a machine, in order of server ids.
    #[serde(deserialize_with = "codec::large_items")]
    pub members: Vec<UpgradeRow>,
}

/// A member or a restricted site in an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeRow {
    /// Its server id.
    pub server_id: u32,
    /// Its name.
    pub name: String,
    /// The release in its last report.
    pub version: Option<String>,
    /// Its state.
    pub state: UpgradeState,
}

/// How far one machine is in an upgrade. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeState {
    /// It has never reported, or it has not responded after the upgrade was finished.
    Unreachable,
    /// It last reported an older release.
    Old,
    /// It last reported this release, and `cluster.finish_upgrades = false`.
    Postponing,
    /// It last reported this release.
    Ready,
    /// It runs this release, and the upgrade is finished.
    Finished,
}

impl UpgradeState {
    /// The state's name in listings.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Old => "old",
            Self::Postponing => "postponing",
            Self::Ready => "ready",
            Self::Finished => "finished",
        }
    }
}

/// A line of the table of sites.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SiteRow {
    /// The site.
    pub site: SiteView,
    /// Its state. A node always reports it.
    pub state: Option<SiteState>,
    /// The names of the alarms in its last report, and of those that other members have about it.
    #[serde(deserialize_with = "codec::changes")]
    pub alarms: Vec<String>,
    /// Whether the site only follows the root.
    pub is_restricted: bool,
}

/// The reasons why a node may be missing writes that were acknowledged before the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gaps {
    /// The holders that have not responded in time, or whose writes have not arrived.
    #[serde(deserialize_with = "codec::changes")]
    pub missing: Vec<u32>,
    /// The texts of the alarms about further machines that have the server id of a holder.
    #[serde(deserialize_with = "codec::changes")]
    pub alarms: Vec<String>,
}

impl SiteRow {
    /// The line of a site.
    pub fn new(site: SiteView, state: Option<SiteState>) -> Self {
        let alarms = site.report.as_ref().map(|report| report.alarms.clone()).unwrap_or_default();
        Self { site, state, alarms, is_restricted: false }
    }
}

/// A member, as another one knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SiteView {
    /// Its server id.
    pub server_id: u32,
    /// Its name.
    pub name: String,
    /// The addresses that it advertises.
    #[serde(deserialize_with = "codec::addresses")]
    pub addresses: Vec<String>,
    /// Whether links lead to it now.
    pub is_reachable: bool,
    /// When they last did, in Unix milliseconds.
    pub last_contact_ms: Option<u64>,
    /// Its last report.
    pub report: Option<SiteReport>,
    /// Whether that report answers the last request for one.
    pub is_current: bool,
    /// How far its clock was ahead at that report.
    pub clock_offset_ms: Option<i64>,
}

/// What a node reports about its root and its placements together. It has no keys, values or names of placements.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SiteReport {
    /// Its release.
    pub version: String,
    /// Its clock at the end of the report, in Unix milliseconds.
    pub time_ms: u64,
    /// The write sets that no other member has confirmed.
    pub unsent: u64,
    /// The free space of its disk.
    pub free_bytes: Option<u64>,
    /// When the first of its own and its gateways' certificates expires, in Unix milliseconds.
    pub certificate_expiry_ms: u64,
    /// When its own certificate expires.
    pub node_expiry_ms: u64,
    /// The names of its active alarms.
    #[serde(deserialize_with = "codec::changes")]
    pub alarms: Vec<String>,
    /// The newest upgrade level that it supports. 0 in a report of 0.9.0.
    #[serde(default)]
    pub level_max: u32,
    /// Whether it has `cluster.finish_upgrades = false`.
    #[serde(default)]
    pub postpones_upgrades: bool,
}

impl SiteRequest {
    /// The member and the command, if the request relays one.
    pub fn relayed_command(&self) -> Option<(u32, Command)> {
        let Self::Relay { to, frame } = self else { return None };
        match ClientRequest::decode(frame).ok()?.request {
            Request::Admin(Admin::Command { command, .. }) => Some((*to, *command)),
            _ => None,
        }
    }
}
