//! The tables of a configuration file that are fields of [`NodeConfig`](super::NodeConfig), and their defaults.

use std::net::SocketAddr;

use polyarch_model::limits::Limits;
use polyarch_protocol::Timings;
use polyarch_store::CheckpointConfig;
use polyarch_store::log::LogConfig;
use polyarch_store::state::{StateBackend, StateConfig};
use polyarch_transport::TransportConfig;
use serde::Deserialize;

use super::validate;

/// `[storage]`
///
/// To size a machine, see `docs/deployment/configuration.md#memory-and-disk`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageConfig {
    /// With `"sync"`, an acknowledged write survives a power failure. With `"interval"`, writes are acknowledged
    /// immediately and synced every `sync_interval_ms`, so a crash can lose the most recent ones. Default `"sync"`.
    pub durability: DurabilityConfig,
    /// The time between log syncs with `durability = "interval"`, in milliseconds. Default 100.
    pub sync_interval_ms: u64,
    /// The size of a log segment, in MiB. Its last write set can exceed this size. Default 64.
    pub segment_mib: u64,
    /// The memtable size that triggers a checkpoint, in MiB. Conflict ledger entries can use another 50 %. If unset, it
    /// is at most 1/16 of the host's memory. Default 64.
    ///
    /// The memtable normally uses up to twice this size. At four times this size, writes block until the running
    /// checkpoint finishes. If the checkpoint fails because the disk is full, writes resume after the next successful
    /// checkpoint. After any other failure, the node raises `state-failed`, and you must restart it.
    pub memtable_mib: u64,
    /// The log growth since the last checkpoint that triggers a checkpoint, in MiB. Default 256.
    pub checkpoint_log_mib: u64,
    /// The disk space reserved for replication, deletes and restarts, in MiB. Writes are rejected when less is free, or
    /// less than half of it in addition to the space for a copy of the state store. 0 disables both limits. See
    /// `docs/operations/troubleshooting.md#the-disk-is-full`. Default 128.
    pub disk_reserve_mib: u64,
    /// Which log segments are deleted once two checkpoints cover them. Default `"members"`.
    ///
    /// `"members"` deletes the segments that every member has, except the last `storage.log_hours_min` and the newest
    /// `watch.log_mib_min`. It also deletes the oldest segments beyond `storage.log_mib_max` and
    /// `storage.log_hours_max`, and a member that still needs them receives a snapshot. `"all"` keeps every segment.
    ///
    /// A member that is offline makes the others keep their logs, until it is removed or the alarm `left-behind` is
    /// raised.
    pub log_retention: LogRetention,
    /// The log size above which the oldest segments are deleted even if a member still needs them, in MiB. Applies with
    /// `log_retention = "members"`. 0 means no limit. Default 4,096.
    ///
    /// A node that sends a snapshot keeps its log from the start of the snapshot until the transfer ends, also beyond
    /// this size.
    pub log_mib_max: u64,
    /// The time after its last write at which a segment is deleted even if a member still needs it, in hours. This also
    /// happens without further writes. Applies with `log_retention = "members"`. 0 means no limit. Default 0.
    pub log_hours_max: u64,
    /// The state store backend: see `docs/deployment/configuration.md#the-state-in-fjall`. The node does not start if
    /// this is set and its data directory uses another backend. Guarantees, backups and snapshots are the same with
    /// both backends, and members can use different ones. Default: the backend of the data directory, and for a new
    /// directory `bootstrap.state_backend`.
    ///
    /// If this is unset, a node with sled converts itself to fjall, and logs an event. The conversion begins when the
    /// records would take a third of the available memory, or when the process uses half of it. Reads continue, and
    /// writes wait only if they outpace the copy. The copy can take 1.5 times sled's disk space. If it does not fit,
    /// the node raises `conversion-failed`.
    ///
    /// With `"sled"`, the node keeps sled, and `memory-low` warns in time.
    ///
    /// fjall needs free disk space for compaction: twice the size of the state store, up to about 2.8 GB. The cargo
    /// feature `fjall` is enabled by default. A binary that is built without it rejects `"fjall"` and fjall's data
    /// directories.
    ///
    /// [`NodeConfig::load`](super::NodeConfig::load) determines the default, and [`convert`](crate::convert) changes a
    /// directory's backend. An embedded node converts itself if it starts from `Node::open`, a `ConfigSource` or
    /// [`NodeSettings::load`](crate::NodeSettings::load), and then only the file or the variable can keep it with sled.
    /// A node that starts from a `NodeConfig` keeps its backend.
    pub state_backend: StateBackend,
    /// The state store's read cache, in MiB. sled also keeps written data in memory, and a filter of its keys can use
    /// another 1/16 of this size, up to 256 MiB. If unset, it is at most 1/8 of the host's memory. Default 128.
    pub state_cache_mib: u64,
    /// The time after which opening the state store, or accessing one record, counts as failed, in milliseconds. The
    /// node then reports a timeout and keeps its data: see `docs/operations/troubleshooting.md#errors-of-the-host`.
    /// Default 60,000.
    pub open_timeout_ms: u64,
}

/// See [`StorageConfig::durability`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DurabilityConfig {
    /// A write is synced before it is acknowledged.
    #[default]
    Sync,
    /// The log is synced periodically.
    Interval,
}

/// See [`GossipConfig::compression`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CompressionConfig {
    /// Compress for members at addresses other than loopback.
    #[default]
    Remote,
    /// Compress for all members.
    Always,
    /// Never compress.
    Never,
}

/// See [`StorageConfig::log_retention`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogRetention {
    /// Every segment is kept.
    All,
    /// A segment is deleted when every member has it, or when it exceeds the retention limits.
    #[default]
    Members,
}

/// `[roles]`
///
/// Each setting lists the names of client certificates, and `"*"` matches every client of the cluster's CA. A role
/// includes the roles below it. Use the same roles on all nodes.
///
/// An unlisted client has only the permissions of the user of its name: see `docs/deployment/users.md`. Tokens and
/// passwords never get these roles.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Roles {
    /// Permits everything: keyspaces, ranges, merge rules, voters, placements, users, revocations, members, links,
    /// upgrades and backups. Default `["admin"]`.
    pub admin: Vec<String>,
    /// Permits all writes, `id next`, and claiming, resolving and restoring conflicts. Default `[]`.
    pub write: Vec<String>,
    /// Permits reads, scans, watches, listings, `log find`, and diagnostics such as `status`, `alarms`, `events` and
    /// `doctor`. Default `[]`.
    pub read: Vec<String>,
}

/// `[limits]`
///
/// These limits apply to client requests. Redis commands have larger ones, such as `redis.value_bytes_max`. Replicated
/// writes are always applied.
///
/// Other limits are fixed. A node accepts 4,096 connections, of which a quarter is reserved for members. It allows 256
/// pending handshakes of up to 5 s each, and 64 per IPv4 address or IPv6 /64. It buffers 64 MiB of requests per client
/// name, and further requests wait.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LimitsConfig {
    /// The maximum key size, in bytes. Redis keys can have 16,384 bytes unless this is below its default, and never
    /// more than 32,766. Default 4,096.
    pub key_bytes_max: usize,
    /// The maximum value size, in bytes, up to `write_set_bytes_max` minus 512. Default 1,048,576.
    pub value_bytes_max: usize,
    /// The maximum number of changes in a batch. Default 4,096.
    pub changes_max: usize,
    /// The maximum batch size, in bytes. Default 4,194,304.
    pub write_set_bytes_max: usize,
    /// The maximum number of siblings of a key. A write that would add another is rejected. Default 128.
    pub siblings_max: usize,
    /// The maximum number of requests in flight on a client's stream. Further requests wait. Default 1,024.
    pub requests_max: usize,
    /// The maximum number of connections for each client name. A Rust client opens up to three per node, so raise it
    /// for an application with many processes. Default 128.
    pub client_connections_max: usize,
    /// The time after which a client is disconnected if it does not read its responses or finish a request, in
    /// milliseconds. Default 30,000.
    pub client_stall_ms: u64,
}

/// `[gossip]`
///
/// Times are in milliseconds. Timeouts are extended on slow links: see `docs/reference/operations.md#timeouts`. The
/// *size factor* is the number of members divided by eight, rounded up.
///
/// Beyond eight members, nodes therefore send fewer heartbeats, and dial unreachable members more slowly. Replication
/// is as fast as before, but the lag in `polyarch status` can be a second old.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GossipConfig {
    /// The maximum time between heartbeats to each linked member. Default 1,000.
    pub gossip_interval_ms: u64,
    /// Changes within this time share a heartbeat. It is multiplied by the square of the size factor, up to
    /// `gossip_interval_ms`. Default 100.
    pub gossip_coalesce_ms: u64,
    /// The minimum time between broadcasts of this member's applied-set, which is sent only when it has changed. The
    /// time is multiplied by the size factor, and by 12 while all reachable members are linked to this one. Default
    /// 5,000.
    pub progress_interval_ms: u64,
    /// The interval at which bursts of writes are sent to other members in groups, which saves CPU time and fsyncs. A
    /// write that arrives more than half an interval after the last group is sent immediately. At most half of
    /// `feed_stall_ms`. 0 disables grouping. Default 2.
    pub feed_coalesce_ms: u64,
    /// A feed that delivers nothing for this long, while a peer has more write sets, is restarted or moved. The
    /// effective time is at least 20 round trips of the feed's link. Raise it if a peer's disk can pause for that long.
    /// Default 1,000.
    pub feed_stall_ms: u64,
    /// How long the nearest peer must keep up before a feed returns to it. Raise it if links flap. Default 3,000.
    pub feed_return_ms: u64,
    /// The offset between two members' wall clocks that raises `clock-offset`. Voters whose clocks are within it agree
    /// on the time: see `docs/reference/redis-certified.md#time-in-a-certified-database`. A timestamp that is more
    /// than twice as far ahead does not advance this node's timestamps. Default 500.
    pub clock_offset_max_ms: u64,
    /// A write with an HLC timestamp further ahead is applied and raises `stamp-ahead`. A clock that jumps this far
    /// ahead of a majority raises `clock-ahead`. Default 3,600,000.
    pub hlc_ahead_max_ms: u64,
    /// The initial backoff after a failed dial. It grows exponentially. Default 100.
    pub dial_backoff_ms_min: u64,
    /// The maximum backoff between dials. Default 2,000.
    pub dial_backoff_ms_max: u64,
    /// A link closes after this time without a packet, and a keep-alive is sent after half of it. Each end applies its
    /// own value, and extends it on a long or flapping link. For client connections the minimum is 20,000. Default
    /// 2,000.
    ///
    /// A single write set must cross a link between two losses of that link. On a LAN that stalls for seconds, raise
    /// this setting.
    pub idle_timeout_ms: u64,
    /// The interval at which one more unreachable member is dialled, multiplied by the size factor. Members to which
    /// the topology plans a link are dialled immediately. Default 250.
    pub dial_next_ms: u64,
    /// How long a link stays open after the topology stops needing it, or 20 round trips of the slowest link if that is
    /// longer. It stays open during an initial catch-up. Raise it if link updates take longer to cross the cluster.
    /// Default 3,000.
    pub link_hold_ms: u64,
    /// LZ4 compression of feeds, snapshots and backups. `"remote"` compresses except to loopback addresses. Default
    /// `"remote"`.
    ///
    /// For a tunnel that ends on loopback, set `"always"`.
    pub compression: CompressionConfig,
}

/// `[runtime]`
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RuntimeConfig {
    /// The number of threads for connections and single-record reads. Commits, scans and set reads use other threads.
    /// Default: half the cores, at least 1.
    pub worker_threads: usize,
}

/// `[metrics]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MetricsConfig {
    /// The TCP address for Prometheus scrapes and health checks, without TLS or authentication: see
    /// `docs/operations/metrics.md`. Port 0 is not allowed. Default: none, which disables the endpoint.
    ///
    /// The paths `/metrics`, `/healthz` and `/readyz` accept `GET` and `HEAD`. Their responses are cached for up to one
    /// second. The port limits its connections: see `docs/reference/limits.md#diagnostics`.
    ///
    /// The port is closed while a node opens its data. While `polyarch start` waits for a peer, `/healthz` returns 200.
    #[serde(deserialize_with = "validate::metrics_listen")]
    pub listen: Option<SocketAddr>,
}

/// `[conflicts]`
///
/// `docs/reference/keys.md#retention-of-conflicts` describes the pruning of the conflict ledger.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ConflictsConfig {
    /// The percentage of a keyspace's writes in one minute that may conflict before `conflict-rate` is raised. 0
    /// disables the alarm. Default 0.1.
    ///
    /// Rates are tracked for up to 256 keyspaces. A keyspace without writes for a minute yields its place to another.
    pub rate_percent_max: f64,
    /// The uncompressed size of resolved conflicts above which the oldest are pruned, in MiB. Default 256.
    ///
    /// A ledger far above the default size is slow to read, and can take twice its limit on disk.
    pub ledger_mib_max: u64,
    /// How long a resolved conflict is kept, in days. Default 30.
    ///
    /// On a node without peers, a wrong clock can empty the ledger.
    pub ledger_days_max: u64,
}

impl CompressionConfig {
    /// Whether data that is sent to this address is compressed.
    pub(crate) fn applies_to(self, address: SocketAddr) -> bool {
        match self {
            // Loopback has no bandwidth to save.
            Self::Remote => !address.ip().is_loopback(),
            Self::Always => true,
            Self::Never => false,
        }
    }
}

impl Default for StorageConfig {
    fn default() -> Self {
        let checkpoint = CheckpointConfig::default();
        let state = StateConfig::default();
        Self {
            durability: DurabilityConfig::Sync,
            sync_interval_ms: 100,
            segment_mib: LogConfig::default().segment_bytes >> 20,
            memtable_mib: (checkpoint.memtable_bytes_max >> 20) as u64,
            state_cache_mib: (state.cache_bytes >> 20) as u64,
            checkpoint_log_mib: checkpoint.log_bytes_max >> 20,
            disk_reserve_mib: 128,
            log_retention: LogRetention::default(),
            log_mib_max: 4_096,
            log_hours_max: 0,
            state_backend: StateBackend::default(),
            open_timeout_ms: state.open_timeout.as_millis() as u64,
        }
    }
}

impl Default for Roles {
    fn default() -> Self {
        Self { admin: vec!["admin".to_owned()], write: Vec::new(), read: Vec::new() }
    }
}

impl Default for LimitsConfig {
    fn default() -> Self {
        let limits = Limits::default();
        Self {
            key_bytes_max: limits.key_bytes_max,
            value_bytes_max: limits.value_bytes_max,
            changes_max: limits.changes_max,
            write_set_bytes_max: limits.write_set_bytes_max,
            siblings_max: limits.siblings_max,
            requests_max: 1_024,
            client_connections_max: 128,
            client_stall_ms: 30_000,
        }
    }
}

impl Default for GossipConfig {
    fn default() -> Self {
        let timings = Timings::default();
        Self {
            gossip_interval_ms: timings.gossip_interval_ms,
            gossip_coalesce_ms: timings.gossip_coalesce_ms,
            progress_interval_ms: timings.progress_interval_ms,
            feed_coalesce_ms: 2,
            feed_stall_ms: timings.feeds.feed_stall_ms,
            feed_return_ms: timings.feeds.feed_return_ms,
            clock_offset_max_ms: timings.clock_offset_max_ms,
            hlc_ahead_max_ms: timings.hlc_ahead_max_ms,
            dial_backoff_ms_min: 100,
            dial_backoff_ms_max: 2_000,
            idle_timeout_ms: TransportConfig::default().peer_idle_timeout_ms,
            dial_next_ms: timings.links.dial_next_ms,
            link_hold_ms: timings.links.link_hold_ms,
            compression: CompressionConfig::default(),
        }
    }
}

impl Default for RuntimeConfig {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { worker_threads: (cores / 2).max(1) }
    }
}

impl Default for ConflictsConfig {
    fn default() -> Self {
        Self { rate_percent_max: 0.1, ledger_mib_max: 256, ledger_days_max: 30 }
    }
}
