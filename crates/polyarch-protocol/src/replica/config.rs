//! The configuration of a replica.

use polyarch_model::limits::Limits;

use crate::replication::peer::ClusterId;
use crate::replication::plan::{FeedTimings, LinkTimings};

/// When a write is acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Durability {
    /// Once it is synced: an acknowledged write survives a power cut.
    #[default]
    Sync,
    /// Immediately, with periodic syncs: the writes since the last sync can be lost.
    Interval,
}

/// The fixed configuration of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaConfig {
    /// This server, at least 1.
    pub server_id: u32,
    /// A random number for each process, from which epochs are derived.
    pub boot_id: u128,
    /// The cluster.
    pub cluster_id: ClusterId,
    /// The display name.
    pub name: String,
    /// `HOST:PORT` where other members reach this one.
    pub addresses: Vec<String>,
    /// When a write is acknowledged.
    pub durability: Durability,
    /// Size limits.
    pub limits: Limits,
    /// Intervals and timeouts.
    pub timings: Timings,
    /// The number of conflicts per million writes to a keyspace in one minute above which an alarm is raised; 0
    /// disables the alarm. Default 1,000, which is 0.1 %.
    pub conflicts_per_million_max: u64,
    /// This binary's merge rules other than the built-in ones, each with its version, in order of names.
    pub merge_rules: Vec<(String, u32)>,
    /// Settings of confirmation and the sweeper.
    pub coordination: CoordinationConfig,
}

/// Settings of confirmation and the sweeper.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoordinationConfig {
    /// Whether the node's configuration lists other nodes. Default false.
    pub has_peers: bool,
    /// Whether an earlier process was confirmed and the operator trusts the disk. Default false.
    pub is_confirmed: bool,
    /// Whether an earlier process was confirmed, so that a majority can confirm this one. Default false.
    pub was_confirmed: bool,
    /// With either: what [`Replica::confirmed_tenures`](crate::Replica::confirmed_tenures) returned in that process.
    pub confirmed_tenures: Vec<u8>,
    /// Whether the process confirms itself as soon as enough members are reachable, instead of when a request needs it. A
    /// node that is cut off later can then continue. Default false.
    pub confirms_early: bool,
    /// Whether the replica compensates for a wall clock that is evidently wrong. Default false, with which deadlines and
    /// timestamps follow [`Now::wall_ms`](crate::Now::wall_ms) alone.
    pub corrects_time: bool,
    /// How long an unreachable member holds back the sweep of all keys, also of those that it cannot have. Default 24 hours.
    pub expiry_grace_ms: u64,
    /// The pause between two scans for expired values. Default 10,000.
    pub sweep_interval_ms: u64,
}

impl Default for CoordinationConfig {
    fn default() -> Self {
        Self {
            has_peers: false,
            is_confirmed: false,
            was_confirmed: false,
            confirmed_tenures: Vec::new(),
            confirms_early: false,
            corrects_time: false,
            expiry_grace_ms: 24 * 3_600_000,
            sweep_interval_ms: 10_000,
        }
    }
}

/// Intervals and timeouts, in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timings {
    /// The maximum time between heartbeats. Default 1,000.
    pub gossip_interval_ms: u64,
    /// Changes within this time share a heartbeat. Default 100.
    pub gossip_coalesce_ms: u64,
    /// The minimum time between floods of this member's progress, which is sent only when it has changed. The time is
    /// 12 times as long while all reachable members are linked to this one. Default 5,000.
    pub progress_interval_ms: u64,
    /// When feeds change.
    pub feeds: FeedTimings,
    /// When links are opened and closed.
    pub links: LinkTimings,
    /// A greater offset between two wall clocks raises an alarm. Default 500.
    pub clock_offset_max_ms: u64,
    /// An HLC timestamp further ahead than this raises an alarm. Default 3,600,000.
    pub hlc_ahead_max_ms: u64,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            gossip_interval_ms: 1_000,
            gossip_coalesce_ms: 100,
            progress_interval_ms: 5_000,
            feeds: FeedTimings::default(),
            links: LinkTimings::default(),
            clock_offset_max_ms: 500,
            hlc_ahead_max_ms: 3_600_000,
        }
    }
}
