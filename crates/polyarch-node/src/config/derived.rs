//! The settings of the replica, the store and the transport, derived from a node's configuration.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use polyarch_protocol::peer::ClusterId;
use polyarch_protocol::{CoordinationConfig, Now, ReplicaConfig};
use polyarch_store::log::LogConfig;
use polyarch_store::state::StateConfig;
use polyarch_store::{CheckpointConfig, LedgerBounds, StoreConfig};
use polyarch_transport::TransportConfig;

use super::NodeConfig;
use crate::random::{random_u64, random_u128};

/// The current time, for use before the driver starts.
pub(crate) fn now() -> Now {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { wall_ms: wall.as_millis() as u64, mono_ms: 0 }
}

/// The replica's configuration, with a new random boot id.
pub(crate) fn replica_config(config: &NodeConfig, server_id: u32, cluster_id: ClusterId) -> ReplicaConfig {
    ReplicaConfig {
        server_id,
        boot_id: random_u128(),
        cluster_id,
        name: config.name.clone().unwrap_or_else(|| format!("node-{server_id}")),
        addresses: config.advertised(),
        durability: config.durability(),
        limits: config.replica_limits(),
        timings: config.timings(),
        conflicts_per_million_max: config.conflicts_per_million_max(),
        merge_rules: Vec::new(),
        coordination: CoordinationConfig::default(),
    }
}

pub(crate) fn store_config(config: &NodeConfig) -> StoreConfig {
    let storage = &config.storage;
    StoreConfig {
        // The salt applies to a new log. An existing log keeps its own.
        log: LogConfig {
            segment_bytes: storage.segment_mib << 20,
            reserve_bytes: storage.disk_reserve_mib << 20,
            salt: random_u64() as u32,
            #[cfg(feature = "seeded-bugs")]
            bugs: seeded_log_bugs(),
            ..LogConfig::default()
        },
        checkpoint: CheckpointConfig {
            memtable_bytes_max: (storage.memtable_mib as usize) << 20,
            log_bytes_max: storage.checkpoint_log_mib << 20,
            ledger: Some(LedgerBounds {
                bytes_max: config.conflicts.ledger_mib_max << 20,
                age_max: Duration::from_secs(config.conflicts.ledger_days_max * 86_400),
            }),
            ..CheckpointConfig::default()
        },
        state: StateConfig {
            backend: Some(storage.state_backend),
            open_timeout: Duration::from_millis(storage.open_timeout_ms),
            cache_bytes: (storage.state_cache_mib as usize) << 20,
            memtable_bytes: storage.memtable_mib << 20,
            open_files_max: None,
        },
        #[cfg(feature = "seeded-bugs")]
        bugs: polyarch_store::SeededBugs { no_ledger: is_seeded("no-ledger"), ..Default::default() },
        ..StoreConfig::default()
    }
}

/// The bug that a test injects to prove that it detects it. Never in a released binary.
#[cfg(feature = "seeded-bugs")]
fn seeded_log_bugs() -> polyarch_store::log::LogBugs {
    polyarch_store::log::LogBugs { no_sync: is_seeded("no-sync"), ..Default::default() }
}

#[cfg(feature = "seeded-bugs")]
fn is_seeded(bug: &str) -> bool {
    let is_seeded = std::env::var("POLYARCH_SEEDED_BUG").is_ok_and(|seeded| seeded == bug);
    if is_seeded {
        // Not logged, because a log filter could hide it and offline commands have no log.
        eprintln!("WARNING: POLYARCH_SEEDED_BUG enables the deliberate bug `{bug}`. This process can LOSE DATA.");
    }
    is_seeded
}

pub(crate) fn transport_config(config: &NodeConfig) -> TransportConfig {
    let (defaults, peer_idle_timeout_ms) = (TransportConfig::default(), config.gossip.idle_timeout_ms);
    TransportConfig {
        peer_idle_timeout_ms,
        // As long as a client with one node waits for an outage to end.
        idle_timeout_ms: peer_idle_timeout_ms.max(20_000),
        // Raising the idle timeout on a metered link makes keep-alives rarer on accepted connections too.
        keep_alive_interval_ms: peer_idle_timeout_ms / 2,
        // A feed, a snapshot and calls can each fill a stream's window on a slow link, and must not block the control
        // stream.
        receive_window_bytes: 4 * defaults.stream_receive_window_bytes,
        send_window_bytes: 4 * defaults.stream_receive_window_bytes,
        // Closing only notifies peers, because the store is already closed. Dials to unreachable members use the whole
        // timeout.
        close_timeout_ms: 500,
        // A hub has a link to each site, and for each placement one to its site and one to the other hub.
        connections_max: 4_096,
        connections_per_identity_max: config.limits.client_connections_max,
        // A client needs one stream, and a second for a backup. A member needs streams for control, its feed and
        // snapshots.
        bi_streams_max: 16,
        uni_streams_max: 16,
        ..defaults
    }
}

/// Whether this build has the cargo feature `seeded-bugs`, with which an environment variable can switch off durability.
/// Such a build is for tests only.
pub const HAS_SEEDED_BUGS: bool = cfg!(feature = "seeded-bugs");
