//! Checks of the values in a configuration file.

use std::net::SocketAddr;

use polyarch_model::limits::wire;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::NodeConfig;

/// The minimum overhead of a write set with one change. A value that leaves less room could never be written.
const WRITE_SET_OVERHEAD_BYTES: usize = 512;

impl NodeConfig {
    /// Logs each address that looks like a list or a URL. It will not resolve, but the node can run without it.
    pub(super) fn warn_of_unusable_addresses(&self) {
        let is_separator = |character: char| character.is_whitespace() || matches!(character, ',' | ';' | '/');
        for (key, addresses) in [("advertise", &self.advertised()), ("peers", &self.peers)] {
            for address in addresses.iter().filter(|address| address.contains(is_separator)) {
                tracing::warn!(?address, "an element of `{key}` is unusable; each element must be one HOST:PORT");
            }
        }
    }

    /// The first setting with an invalid value, and a description of the problem.
    pub(crate) fn problem(&self) -> Option<(&'static str, String)> {
        let (storage, limits, gossip) = (&self.storage, &self.limits, &self.gossip);
        let out_of = |key, value: u64, min: u64, max: u64| {
            (value < min || value > max).then(|| (key, format!("is {value}; it must be from {min} to {max}")))
        };
        if self.listen.port() == 0 {
            return Some((
                "listen",
                "has port 0; use a fixed port, so that members and clients can connect".to_owned(),
            ));
        }
        if self.metrics.listen.is_some_and(|address| address.port() == 0) {
            return Some(("metrics.listen", "has port 0; use a fixed port, so that it can be scraped".to_owned()));
        }
        if self.advertise.is_empty() && self.listen.ip().is_unspecified() {
            return Some((
                "advertise",
                "is required, because `listen` is a wildcard address that other members cannot connect to".to_owned(),
            ));
        }
        if self.advertise.len() > wire::ADDRESSES_MAX {
            return Some(("advertise", format!("has more than {} addresses", wire::ADDRESSES_MAX)));
        }
        let backend = storage.state_backend;
        if !backend.is_built() {
            let problem =
                format!("is \"{backend}\", which this binary does not include; build it with `--features {backend}`");
            return Some(("storage.state_backend", problem));
        }
        for (key, addresses) in [("advertise", &self.advertised()), ("peers", &self.peers)] {
            if let Some(address) = addresses.iter().find(|address| !is_host_port(address)) {
                return Some((
                    key,
                    format!("contains `{}`; each element must be one HOST:PORT", address.escape_debug()),
                ));
            }
        }
        let is_bad =
            |name: &String| name.trim().is_empty() || name.chars().count() > 64 || name.chars().any(char::is_control);
        if self.name.as_ref().is_some_and(is_bad) {
            return Some(("name", "must have 1 to 64 characters and no control characters".to_owned()));
        }
        let conflicts = &self.conflicts;
        let percent = conflicts.rate_percent_max;
        if percent != 0.0 && !(0.0001..=100.0).contains(&percent) {
            let problem = format!("is {percent}; it must be from 0.0001 to 100, or 0 to disable the alarm");
            return Some(("conflicts.rate_percent_max", problem));
        }
        let day_ms = 86_400_000;
        let value_bytes_max = limits.write_set_bytes_max.saturating_sub(WRITE_SET_OVERHEAD_BYTES);
        [
            out_of("storage.sync_interval_ms", storage.sync_interval_ms, 1, 60_000),
            out_of("storage.segment_mib", storage.segment_mib, 1, 1_024),
            out_of("storage.state_cache_mib", storage.state_cache_mib, 1, 1 << 20),
            out_of("storage.memtable_mib", storage.memtable_mib, 1, 65_536),
            out_of("storage.checkpoint_log_mib", storage.checkpoint_log_mib, 1, 1 << 20),
            out_of("storage.disk_reserve_mib", storage.disk_reserve_mib, 0, 1 << 20),
            out_of("storage.log_mib_max", storage.log_mib_max, 0, 1 << 30),
            out_of("storage.log_hours_max", storage.log_hours_max, 0, 1 << 20),
            out_of("storage.open_timeout_ms", storage.open_timeout_ms, 100, day_ms),
            out_of("limits.key_bytes_max", limits.key_bytes_max as u64, 1, 65_536),
            out_of("limits.changes_max", limits.changes_max as u64, 1, 65_535),
            out_of("limits.write_set_bytes_max", limits.write_set_bytes_max as u64, 1 << 10, 8 << 20),
            out_of("limits.value_bytes_max", limits.value_bytes_max as u64, 1, value_bytes_max as u64),
            out_of("limits.siblings_max", limits.siblings_max as u64, 1, 1_024),
            out_of("limits.requests_max", limits.requests_max as u64, 1, 65_536),
            out_of("limits.client_connections_max", limits.client_connections_max as u64, 1, 1_024),
            out_of("limits.client_stall_ms", limits.client_stall_ms, 100, 3_600_000),
            out_of("gossip.gossip_interval_ms", gossip.gossip_interval_ms, 10, 60_000),
            out_of("gossip.gossip_coalesce_ms", gossip.gossip_coalesce_ms, 1, 60_000),
            out_of("gossip.progress_interval_ms", gossip.progress_interval_ms, 100, 600_000),
            out_of("gossip.feed_stall_ms", gossip.feed_stall_ms, 10, 600_000),
            out_of("gossip.feed_coalesce_ms", gossip.feed_coalesce_ms, 0, gossip.feed_stall_ms / 2),
            out_of("gossip.feed_return_ms", gossip.feed_return_ms, 10, 600_000),
            out_of("gossip.clock_offset_max_ms", gossip.clock_offset_max_ms, 1, day_ms),
            out_of("gossip.hlc_ahead_max_ms", gossip.hlc_ahead_max_ms, 1, 365 * day_ms),
            out_of("gossip.dial_backoff_ms_min", gossip.dial_backoff_ms_min, 1, 60_000),
            out_of("gossip.dial_backoff_ms_max", gossip.dial_backoff_ms_max, gossip.dial_backoff_ms_min, 600_000),
            out_of("gossip.idle_timeout_ms", gossip.idle_timeout_ms, 100, 600_000),
            out_of("gossip.dial_next_ms", gossip.dial_next_ms, 1, 60_000),
            out_of("gossip.link_hold_ms", gossip.link_hold_ms, 10, 600_000),
            out_of("runtime.worker_threads", self.runtime.worker_threads as u64, 1, 1_024),
            out_of("conflicts.ledger_mib_max", conflicts.ledger_mib_max, 1, 1 << 20),
            out_of("conflicts.ledger_days_max", conflicts.ledger_days_max, 1, 36_500),
        ]
        .into_iter()
        .flatten()
        .next()
    }
}

/// Deserializes `listen`.
pub(super) fn listen<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let expected = "`listen` takes IP:PORT, such as \"127.0.0.1:7401\" or \"[::]:7401\"; names go under `advertise`";
    SocketAddr::deserialize(deserializer).map_err(|_| D::Error::custom(expected))
}

/// Deserializes `metrics.listen`.
pub(super) fn metrics_listen<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
    let address = Option::deserialize(deserializer);
    address.map_err(|_| D::Error::custom("`metrics.listen` takes IP:PORT, such as \"127.0.0.1:9401\""))
}

/// The host is resolved later.
fn is_host_port(address: &str) -> bool {
    address
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0))
}
