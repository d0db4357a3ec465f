//! Administration of the cluster: schema changes, quiesce, confirmation and the upgrade gate.

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot};
use serde::{Deserialize, Serialize};

use crate::api::certificates::Revocation;
use crate::api::controls::{Guard, HistorySetting, Login};
use crate::api::redis::DatabaseId;
use crate::api::voter::CertificationView;
use crate::cluster::catalog::{FieldRule, KeyspaceKind, MemberStatus, RuleDefinition};
use crate::codec;
use crate::model::range::{KeyRange, RoutingPolicy};
use crate::model::sequence::Sequence;

/// An administrator's command. A keyspace is given by its name, or by its id as text.
///
/// Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Finishes the upgrade, even if a member postpones it. Nodes of older releases can no longer link.
    FinishUpgrade {
        /// The restricted sites that need not have reported this release.
        #[serde(deserialize_with = "crate::codec::changes")]
        without: Vec<u32>,
    },
    /// Waits until this process is confirmed: it has every write that any member had when the process started.
    Confirm {
        /// Members that this process stops waiting for.
        #[serde(deserialize_with = "codec::link_states")]
        without: Vec<u32>,
    },
    /// Removes a keyspace and its data.
    Drop {
        /// The keyspace.
        keyspace: String,
    },
    /// Replaces a keyspace with an empty one of the same name and settings.
    Truncate {
        /// The keyspace.
        keyspace: String,
    },
    /// Changes a keyspace's name.
    Rename {
        /// The keyspace.
        keyspace: String,
        /// The new name.
        name: String,
    },
    /// Changes a quiesced keyspace from `lww` to `mv` or back.
    Alter {
        /// The keyspace.
        keyspace: String,
        /// The new kind.
        kind: KeyspaceKind,
        /// Only checks that the kind can be changed.
        is_dry_run: bool,
    },
    /// Makes every member reject client writes once it has applied this write. The write's GTID names the quiesce.
    Quiesce {
        /// The keyspace, or `None` for all.
        keyspace: Option<String>,
        /// The time limit, in milliseconds.
        for_ms: u64,
    },
    /// Ends quiesces.
    Release(Release),
    /// Runs a membership barrier: every member applies what this node has, and this node applies what they had. Each
    /// member reports its digest and whether it rejects writes.
    Barrier {
        /// The keyspace that the reports are about, which each member scans, or `None` for the whole node.
        keyspace: Option<String>,
    },
    /// Creates a keyspace with sequence settings.
    Create {
        /// The name.
        name: String,
        /// The kind.
        kind: KeyspaceKind,
        /// How its sequence ids are divided among servers.
        sequence: Sequence,
    },
    /// Assigns each range to a server, and leaves all other keys without an owner.
    SetRanges {
        /// The keyspace.
        keyspace: String,
        /// The ranges, which must not overlap, each with the server id of its owner.
        #[serde(deserialize_with = "codec::link_states")]
        ranges: Vec<(KeyRange, u32)>,
    },
    /// Gives one range to a server.
    MoveRange {
        /// The keyspace.
        keyspace: String,
        /// The range.
        range: KeyRange,
        /// The new owner.
        to: u32,
        /// Writes the change on this node instead of at the present owner, whose last writes may then conflict.
        force: bool,
    },
    /// Sets what a node does with a write to another member's key.
    SetPolicy {
        /// The keyspace.
        keyspace: String,
        /// The policy.
        policy: RoutingPolicy,
    },
    /// Gives all keys to one server, or with `None` to anyone.
    Pin {
        /// The keyspace.
        keyspace: String,
        /// The owner.
        to: Option<u32>,
    },
    /// Makes every server skip sequence ids.
    SkipIds {
        /// The keyspace.
        keyspace: String,
        /// How many ids each server skips.
        count: u64,
    },
    /// Creates a certified keyspace.
    CreateCertified {
        /// The name.
        name: String,
        /// `lww` or `doc`.
        kind: KeyspaceKind,
        /// How its sequence ids are divided among servers.
        sequence: Sequence,
    },
    /// Changes the voters of the Raft group, or starts the group if there is none.
    SetVoters {
        /// The server ids of the voters.
        #[serde(deserialize_with = "codec::link_states")]
        voters: Vec<u32>,
        /// Ends the present group and starts another one, which needs every member but no quorum.
        is_new_group: bool,
    },
    /// Makes every member reject the certificates of a key, and close their connections.
    Revoke(Revocation),
    /// Creates the keyspace of a Redis database ahead of its first write.
    CreateDatabase(DatabaseId),
    /// Sets the size above which a Redis database evicts keys. It creates a database that does not exist yet.
    SetSizeLimit {
        /// The keyspace.
        keyspace: String,
        /// The limit, or `None` to remove it.
        bytes: Option<u64>,
    },
    /// Unused, and rejected. It keeps the numbers of the later variants.
    GetSizeLimit {
        /// The keyspace.
        keyspace: String,
    },
    /// Makes a Redis database certified, with the data that it has. The leader continues after the command's timeout.
    CertifyDatabase(DatabaseId),
    /// Ends an unfinished [`Command::CertifyDatabase`], so that the database is active-active again.
    CancelConversion(DatabaseId),
    /// Like [`Command::CertifyDatabase`], after that has timed out. It fails if the conversion has just failed.
    ContinueConversion(DatabaseId),
    /// Creates a placement on this node, unless the directory has it.
    CreatePlacement(String),
    /// Deletes this node's copy of a placement, and its record in the directory.
    ErasePlacement {
        /// The name.
        placement: String,
        /// Erases a copy that was not drained. Writes that only it has are lost.
        force: bool,
    },
    /// Unused, and rejected. It keeps the numbers of the later variants.
    ListPlacements,
    /// Sets this node's record in the directory of placements. A node does that by itself.
    Advertise {
        /// The name.
        placement: String,
        /// The node's status in the placement, or `None` to delete the record.
        status: Option<MemberStatus>,
    },
    /// Stores a merge rule in Lua, or replaces it.
    DefineRule {
        /// The name.
        rule: String,
        /// The source and samples.
        definition: RuleDefinition,
    },
    /// Removes a stored merge rule that no keyspace uses.
    UndefineRule {
        /// The name.
        rule: String,
    },
    /// Adds one assignment to the merge rules of a keyspace, or replaces the one with the same pattern.
    AssignRule {
        /// The keyspace.
        keyspace: String,
        /// The fields and their rule.
        assignment: FieldRule,
    },
    /// Removes one assignment from the merge rules of a keyspace.
    UnassignRule {
        /// The keyspace.
        keyspace: String,
        /// The assignment's pattern. If it has both a merge rule and a declaration, the rule is removed.
        pattern: String,
    },
    /// Replaces the required fields of a document keyspace.
    Require {
        /// The keyspace.
        keyspace: String,
        /// JSON Pointers, in which `*` stands for any member or element.
        #[serde(deserialize_with = "codec::changes")]
        members: Vec<String>,
    },
    /// Creates a document keyspace with required fields.
    CreateRequiring {
        /// The name.
        name: String,
        /// How its sequence ids are divided among servers.
        sequence: Sequence,
        /// As in [`Command::Require`].
        #[serde(deserialize_with = "codec::changes")]
        members: Vec<String>,
    },
    /// Adds an index to a document keyspace, unless it has that index.
    AddIndex {
        /// The keyspace.
        keyspace: String,
        /// One to four JSON Pointers, of which one can have `*`.
        #[serde(deserialize_with = "codec::changes")]
        paths: Vec<String>,
    },
    /// Removes an index.
    RemoveIndex {
        /// The keyspace.
        keyspace: String,
        /// As in [`Command::AddIndex`].
        #[serde(deserialize_with = "codec::changes")]
        paths: Vec<String>,
    },
    /// Makes all nodes reject the JWTs of a subject, or accept them again.
    SetBlocked {
        /// `jwt:` and the subject.
        login: String,
        /// False ends the block.
        is_blocked: bool,
    },
    /// Makes the node's timestamps start again from its clock, if they are ahead of it.
    ResetTimestamps {
        /// Whether to do so although a member is unreachable.
        force: bool,
    },
    /// Adds the settings that a keyspace is missing, in one write set. It creates the keyspace, unless that is certified
    /// or a Redis database.
    Ensure {
        /// The keyspace.
        keyspace: String,
        /// What the program needs.
        wanted: Box<crate::api::keyspace_schema::KeyspaceSchema>,
    },
    /// Reserves an invitation for one machine. The holder of the invitation's certificate may send it.
    ClaimInvitation {
        /// The name in that certificate.
        invitation: String,
        /// A random number that the machine keeps, so that only it can repeat the command.
        claim: [u8; 16],
    },
    /// Delivers new certificates to the members that have their keys.
    Renew(#[serde(deserialize_with = "codec::changes")] Vec<crate::cluster::enrolment::Renewal>),
    /// Starts, changes or ends the history of a document keyspace. A new history keyspace must exist, and be empty.
    SetHistory {
        /// The keyspace.
        keyspace: String,
        /// `None` ends the history, and keeps its entries.
        history: Option<HistorySetting>,
    },
    /// Adds, replaces or removes a guard.
    SetGuard {
        /// The keyspace.
        keyspace: String,
        /// The guard's name.
        name: String,
        /// `None` removes it.
        guard: Option<Box<Guard>>,
    },
    /// Fails as a login's write would because of grants, types and guards on this node. It writes nothing.
    TryWrite {
        /// The login. The node adds the groups and the role of a user.
        login: Box<Login>,
        /// The edits and expiries.
        commit: Box<crate::api::commit::Commit>,
    },
    /// Makes a keyspace strict, or not.
    SetStrict {
        /// The keyspace.
        keyspace: String,
        /// The new setting.
        is_strict: bool,
    },
    /// Records the last key of a site, for the table of sites.
    RecordSite(Box<crate::cluster::enrolment::SiteRecord>),
    /// Records that a machine has dialled with a revoked key. A node sends it to itself.
    RecordRevokedMachine(Box<crate::cluster::enrolment::RevokedMachine>),
    /// Gives up the unsent writes of this server's revoked machines and copies.
    AbandonMachines(u32),
    /// Makes a server a restricted site, or begins its conversion.
    Restrict(Box<crate::cluster::enrolment::Restriction>),
    /// Records the status that a restricted site has in a placement. A node sends it to itself.
    AdvertiseSite {
        /// The placement.
        placement: String,
        /// The site.
        server_id: u32,
        /// Its status, or `None` to delete the record.
        status: Option<MemberStatus>,
    },
    /// Undoes a revoked site's changes of the members of a placement. A node that it has removed accepts the command too.
    Reclaim {
        /// The members that become active again.
        hubs: Vec<u32>,
        /// The other holders that the root lists. All further members are removed.
        others: Vec<u32>,
    },
}

impl Command {
    /// Whether the command concerns the whole cluster, so that a placement rejects it.
    pub fn needs_root(&self) -> bool {
        matches!(
            self,
            Self::CreatePlacement(_)
                | Self::ErasePlacement { .. }
                | Self::Advertise { .. }
                | Self::Revoke(_)
                | Self::ClaimInvitation { .. }
                | Self::Renew(_)
                | Self::RecordSite(_)
                | Self::RecordRevokedMachine(_)
                | Self::AbandonMachines(_)
                | Self::Restrict(_)
                | Self::AdvertiseSite { .. }
                | Self::SetBlocked { .. }
        )
    }

    /// Whether a client may repeat the command after losing the response.
    pub fn is_idempotent(&self) -> bool {
        match self {
            Self::FinishUpgrade { .. } | Self::Confirm { .. } | Self::Release(_) | Self::Barrier { .. } => true,
            Self::Revoke(_) | Self::GetSizeLimit { .. } | Self::Ensure { .. } => true,
            Self::CertifyDatabase(_) | Self::CancelConversion(_) | Self::ContinueConversion(_) => true,
            Self::CreatePlacement(_) | Self::ErasePlacement { .. } | Self::ListPlacements | Self::Advertise { .. } => {
                true
            }
            Self::ClaimInvitation { .. } | Self::Renew(_) | Self::SetStrict { .. } => true,
            Self::RecordSite(_) | Self::RecordRevokedMachine(_) | Self::AbandonMachines(_) => true,
            Self::Restrict(_) | Self::AdvertiseSite { .. } | Self::Reclaim { .. } => true,
            Self::SetHistory { .. } | Self::SetGuard { .. } | Self::TryWrite { .. } => true,
            Self::Alter { is_dry_run, .. } => *is_dry_run,
            Self::SetVoters { is_new_group, .. } => !is_new_group,
            _ => false,
        }
    }
}

/// The quiesces that [`Command::Release`] ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Release {
    /// All.
    All,
    /// Those of this keyspace alone.
    Keyspace(String),
    /// The one with this GTID.
    One(Dot),
}

/// The result of a membership barrier.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BarrierView {
    /// The write sets that every member has on disk.
    pub reached: AppliedSet,
    /// The report of each member that is active, joining or draining, in order of server ids.
    #[serde(deserialize_with = "codec::link_states")]
    pub members: Vec<MemberReport>,
    /// A session token that includes all reports.
    pub token: Bytes,
}

/// A member's state in a membership barrier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberReport {
    /// The member.
    pub server_id: u32,
    /// The write sets that it has on disk, without those of its base.
    pub applied: AppliedSet,
    /// The digest of its records, or of those of the requested keyspace.
    pub digest: u128,
    /// Whether it rejects all client writes, or those to the requested keyspace.
    pub is_quiesced: bool,
    /// Its wall clock, in Unix milliseconds.
    pub clock_ms: u64,
}

impl MemberReport {
    /// A value with these fields.
    pub fn new(server_id: u32, applied: AppliedSet, digest: u128, is_quiesced: bool, clock_ms: u64) -> Self {
        Self { server_id, applied, digest, is_quiesced, clock_ms }
    }
}

/// A node's part in the coordination of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CoordinationView {
    /// Whether the upgrade is finished, so that all features are available.
    pub is_upgraded: bool,
    /// Whether this process is confirmed. A process confirms itself only when a request needs that.
    pub is_confirmed: bool,
    /// The members that confirmation does not wait for.
    pub excused: Vec<u32>,
    /// The quiesces that are in force on this node.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub quiesces: Vec<QuiesceView>,
    /// Totals since the process started.
    pub counters: CoordinationCounters,
    /// The Raft group and the certified keyspaces.
    pub certification: CertificationView,
    /// The size limits.
    pub eviction: EvictionView,
}

/// The size limits of Redis databases, and this node's evictions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EvictionView {
    /// The limit of each database that has one, in bytes, by the name of its keyspace.
    #[serde(deserialize_with = "codec::large_items")]
    pub limits: Vec<(String, u64)>,
    /// The last measured size of each. Only the member that evicts has them.
    #[serde(deserialize_with = "codec::large_items")]
    pub sizes: Vec<(String, u64)>,
    /// Keys that this node has evicted since the process started.
    pub evicted_keys: u64,
}

/// A quiesce that is in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QuiesceView {
    /// The write that began it.
    pub gtid: Dot,
    /// The keyspace, or `None` for all.
    pub keyspace: Option<String>,
    /// The time limit, in Unix milliseconds.
    pub until_ms: u64,
}

impl QuiesceView {
    /// A value with these fields.
    pub fn new(gtid: Dot, keyspace: Option<String>, until_ms: u64) -> Self {
        Self { gtid, keyspace, until_ms }
    }
}

/// Totals since the process started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CoordinationCounters {
    /// Calls and responses that this node sent to other members.
    pub calls_sent: u64,
    /// Calls and responses that this node passed on for other members.
    pub calls_relayed: u64,
    /// Calls and responses that this node dropped because it had no route or too many were waiting.
    pub calls_dropped: u64,
    /// Writes whose write concern was not met in time.
    pub concern_timeouts: u64,
    /// Writes that were rejected because a condition did not hold.
    pub conditions_failed: u64,
    /// Records of dropped keyspaces that this node deleted.
    pub swept_dropped: u64,
    /// Records from which this node deleted expired values.
    pub swept_expired: u64,
    /// Write sets that arrived with values for a keyspace that was already dropped.
    pub late_writes: u64,
    /// Writes that this node forwarded to another member.
    pub forwarded_writes: u64,
    /// Writes to another member's keys that this node accepted itself.
    pub misrouted_writes: u64,
    /// Retries that this node answered from a receipt.
    pub replayed_writes: u64,
    /// Receipts that this node deleted.
    pub swept_receipts: u64,
    /// Transactions that this node committed as the leader.
    pub certified_commits: u64,
    /// Transactions that this node rejected as the leader because a condition did not hold.
    pub certified_aborts: u64,
    /// Requests that this node rejected because it reached no leader with a quorum.
    pub no_quorum: u64,
}

/// The size of a keyspace, or of one page of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyspaceStats {
    /// Keys with a visible value. A set counts once.
    pub keys: u64,
    /// Bytes of those keys and their values, including siblings, field paths and set elements.
    pub bytes: u64,
    /// Keys with conflicting values.
    pub conflicting_keys: u64,
    /// Keys with a deadline.
    pub expiring_keys: u64,
    /// Keys that have expired and are not deleted yet. They are not part of `keys`.
    pub expired_keys: u64,
}

impl std::ops::AddAssign for KeyspaceStats {
    fn add_assign(&mut self, other: Self) {
        self.keys = self.keys.saturating_add(other.keys);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.conflicting_keys = self.conflicting_keys.saturating_add(other.conflicting_keys);
        self.expiring_keys = self.expiring_keys.saturating_add(other.expiring_keys);
        self.expired_keys = self.expired_keys.saturating_add(other.expired_keys);
    }
}
