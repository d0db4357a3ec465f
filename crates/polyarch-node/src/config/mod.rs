//! A node's configuration file, in TOML: its local settings and the addresses of other members.
//!
//! Cluster-wide state (members, keyspaces, keys) is replicated, and is not configured here.
//!
//! `docs/reference/settings.md` is generated from the doc comments of the structs in this folder and of their fields. It
//! omits a struct's first paragraph, and each paragraph that links to a Rust item.

pub(crate) mod bootstrap;
pub(crate) mod claim_template;
pub(crate) mod derived;
mod environment;
mod error;
pub(crate) mod gateway;
pub(crate) mod host;
mod host_defaults;
pub(crate) mod jwt;
mod keys;
mod placeholders;
pub(crate) mod placement;
pub(crate) mod settings;
pub(crate) mod source;
mod tables;
mod validate;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use polyarch_model::limits::Limits;
use polyarch_protocol::{Durability, FeedTimings, LinkTimings, Timings};
use polyarch_transport::CredentialFiles;
use serde::Deserialize;

use crate::config::settings::NodeSettings;

pub use error::ConfigError;
pub use tables::{
    CompressionConfig, ConflictsConfig, DurabilityConfig, GossipConfig, LimitsConfig, LogRetention, MetricsConfig,
    Roles, RuntimeConfig, StorageConfig,
};

/// In `advertise`: no other member can dial this node.
pub(crate) const NO_ADDRESS: &str = "none";

/// A node's configuration. Relative paths start at the directory of the configuration file.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The node's display name, 1 to 64 characters. It need not be unique. Default: `node-` followed by the server id.
    #[serde(default)]
    pub name: Option<String>,
    /// The data directory. Only one node can use it at a time. Required.
    pub data_dir: PathBuf,
    /// The UDP address for members and clients, as `IP:PORT`. Port 0 is not allowed. Required.
    #[serde(deserialize_with = "validate::listen")]
    pub listen: SocketAddr,
    /// The `HOST:PORT` addresses at which other members reach this node. Default: `listen`. Required if `listen` is a
    /// wildcard address. Behind NAT, `["none"]` makes the others wait until this node dials them.
    #[serde(default)]
    pub advertise: Vec<String>,
    /// The `HOST:PORT` addresses of other members, used to discover the cluster. One running member is enough, and the
    /// node's own address is ignored. Default `[]`.
    #[serde(default)]
    pub peers: Vec<String>,
    /// The PEM file of the trusted CA certificates. Required.
    pub ca: PathBuf,
    /// The PEM file of this node's certificate, which contains the cluster name and the server id. The node reloads it,
    /// `ca` and `key` when the files change. Required.
    pub cert: PathBuf,
    /// The PEM file of this node's private key, with mode 0600 or 0640. Required.
    pub key: PathBuf,
    /// Durability, the write-ahead log and the state store.
    #[serde(default)]
    pub storage: StorageConfig,
    /// The roles of clients, by the name in their certificate.
    #[serde(default)]
    pub roles: Roles,
    /// Limits on client requests.
    #[serde(default)]
    pub limits: LimitsConfig,
    /// Intervals and timeouts between members.
    #[serde(default)]
    pub gossip: GossipConfig,
    /// Thread counts.
    #[serde(default)]
    pub runtime: RuntimeConfig,
    /// The metrics and health endpoint.
    #[serde(default)]
    pub metrics: MetricsConfig,
    /// The conflict rate alarm and the retention of the conflict ledger.
    #[serde(default)]
    pub conflicts: ConflictsConfig,
}

const TOP_LEVEL: &[&str] = &[
    "name",
    "data_dir",
    "listen",
    "advertise",
    "peers",
    "ca",
    "cert",
    "key",
    "storage",
    "roles",
    "limits",
    "gossip",
    "runtime",
    "metrics",
    "certificates",
    "conflicts",
    "network",
    "cluster",
    "watch",
    "indexes",
    "host",
    "redis",
    "http",
    "bootstrap",
    "replica",
    "placement_storage",
];

const STORAGE_KEYS: &[&str] = &[
    "durability",
    "sync_interval_ms",
    "segment_mib",
    "memtable_mib",
    "state_cache_mib",
    "checkpoint_log_mib",
    "disk_reserve_mib",
    "log_retention",
    "log_mib_max",
    "log_hours_min",
    "log_hours_max",
    "state_backend",
    "open_timeout_ms",
];

const SECTIONS: &[(&str, &[&str])] = &[
    ("storage", STORAGE_KEYS),
    ("placement_storage", STORAGE_KEYS),
    ("certificates", &["expiry_warning_days"]),
    ("roles", &["admin", "write", "read"]),
    (
        "cluster",
        &[
            "restart_check",
            "expiry_grace_hours",
            "voter_heartbeat_ms",
            "auto_rebuild",
            "stall_timeout_ms",
            "ready_wait_ms",
            "finish_upgrades",
        ],
    ),
    ("watch", &["log_mib_min"]),
    ("indexes", &["memory_mib"]),
    ("host", &["memory_mib"]),
    (
        "redis",
        &[
            "listen",
            "anonymous_role",
            "tls",
            "cert",
            "key",
            "plaintext",
            "connections_max",
            "announce",
            "sentinel_listen",
            "notify_keyspace_events",
            "cache_databases",
            "index_mib",
            "script_ms_max",
            "value_bytes_max",
            "changes_max",
            "write_set_bytes_max",
        ],
    ),
    (
        "http",
        &[
            "listen",
            "anonymous_role",
            "tls",
            "cert",
            "key",
            "plaintext",
            "connections_max",
            "allowed_hosts",
            "allowed_origins",
            "jwt",
        ],
    ),
    (
        "http.jwt",
        &[
            "issuer",
            "audience",
            "audience_claim",
            "required_claims",
            "rejected_claims",
            "jwks",
            "secret",
            "read",
            "write",
            "placement",
            "path_claim",
            "groups_claim",
            "grants_max",
            "streams_max",
            "write_mib_per_hour",
        ],
    ),
    (
        "limits",
        &[
            "key_bytes_max",
            "value_bytes_max",
            "changes_max",
            "write_set_bytes_max",
            "siblings_max",
            "requests_max",
            "client_connections_max",
            "client_stall_ms",
        ],
    ),
    (
        "gossip",
        &[
            "gossip_interval_ms",
            "gossip_coalesce_ms",
            "progress_interval_ms",
            "feed_coalesce_ms",
            "feed_stall_ms",
            "feed_return_ms",
            "clock_offset_max_ms",
            "hlc_ahead_max_ms",
            "dial_backoff_ms_min",
            "dial_backoff_ms_max",
            "idle_timeout_ms",
            "dial_next_ms",
            "link_hold_ms",
            "compression",
        ],
    ),
    ("runtime", &["worker_threads"]),
    ("metrics", &["listen"]),
    ("conflicts", &["rate_percent_max", "ledger_mib_max", "ledger_days_max"]),
    ("network", &["congestion_control"]),
    ("bootstrap", &["founder", "voters", "topology", "admin_user", "admin_password_file", "state_backend"]),
    ("replica", &["ordinal", "first_server_id"]),
];

impl NodeConfig {
    /// Reads and checks a file. Relative paths in it start at the file's directory.
    ///
    /// Tables that have no field here, such as `[network]`, are checked but not returned. [`NodeSettings::load`]
    /// returns all tables.
    ///
    /// # Errors
    /// [`ConfigError`] if the file cannot be read, or contains an unknown setting or an invalid value.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        NodeSettings::load(path).map(|settings| settings.config)
    }

    /// Parses and checks the text of a file. `path` appears in errors.
    ///
    /// # Errors
    /// As [`NodeConfig::load`].
    pub fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        NodeSettings::parse(text, path).map(|settings| settings.config)
    }

    /// The addresses in `peers` without this node's own, so that all nodes can share one list.
    pub fn other_peers(&self) -> Vec<String> {
        let own = self.advertised();
        let is_own = |peer: &String| own.contains(peer) || *peer == self.listen.to_string();
        self.peers.iter().filter(|peer| !is_own(peer)).cloned().collect()
    }

    /// The addresses at which other members reach this node.
    pub fn advertised(&self) -> Vec<String> {
        match self.advertise.is_empty() {
            true => vec![self.listen.to_string()],
            false => self.advertise.iter().filter(|address| *address != NO_ADDRESS).cloned().collect(),
        }
    }

    pub(crate) fn credential_files(&self) -> CredentialFiles {
        CredentialFiles {
            authority: self.ca.clone(),
            certificate: polyarch_transport::certs::Renewals::of(&self.data_dir).newest(&self.cert),
            key: self.key.clone(),
        }
    }

    /// The replica's intervals.
    pub fn timings(&self) -> Timings {
        let gossip = &self.gossip;
        Timings {
            gossip_interval_ms: gossip.gossip_interval_ms,
            gossip_coalesce_ms: gossip.gossip_coalesce_ms,
            progress_interval_ms: gossip.progress_interval_ms,
            feeds: FeedTimings { feed_stall_ms: gossip.feed_stall_ms, feed_return_ms: gossip.feed_return_ms },
            links: LinkTimings { dial_next_ms: gossip.dial_next_ms, link_hold_ms: gossip.link_hold_ms },
            clock_offset_max_ms: gossip.clock_offset_max_ms,
            hlc_ahead_max_ms: gossip.hlc_ahead_max_ms,
        }
    }

    /// The replica's limits.
    pub fn replica_limits(&self) -> Limits {
        let limits = &self.limits;
        Limits {
            key_bytes_max: limits.key_bytes_max,
            value_bytes_max: limits.value_bytes_max,
            changes_max: limits.changes_max,
            write_set_bytes_max: limits.write_set_bytes_max,
            siblings_max: limits.siblings_max,
            ..Limits::default()
        }
    }

    /// The number of conflicting writes per million above which an alarm is raised. 0 disables the alarm.
    pub fn conflicts_per_million_max(&self) -> u64 {
        (self.conflicts.rate_percent_max * 10_000.0).round() as u64
    }

    /// When writes are acknowledged.
    pub fn durability(&self) -> Durability {
        match self.storage.durability {
            DurabilityConfig::Sync => Durability::Sync,
            DurabilityConfig::Interval => Durability::Interval,
        }
    }
}

#[cfg(test)]
mod tests {
    use polyarch_store::state::StateBackend;

    use super::*;

    const MINIMAL: &str = "data_dir = 'd'\nlisten = '127.0.0.1:7401'\nca = 'ca.pem'\ncert = 'n.pem'\nkey = 'n.key'\n";

    fn parse(extra: &str) -> Result<NodeConfig, ConfigError> {
        NodeConfig::parse(&format!("{MINIMAL}{extra}"), Path::new("node.toml"))
    }

    #[test]
    fn the_smallest_file_gives_the_documented_defaults() {
        let config = parse("").unwrap();
        assert_eq!(config.durability(), Durability::Sync);
        assert_eq!(config.replica_limits(), Limits::default());
        assert_eq!(config.timings(), Timings::default());
        assert_eq!(config.advertised(), ["127.0.0.1:7401"]);
        assert_eq!(config.roles.admin, ["admin"]);
    }

    #[test]
    fn an_unknown_key_is_rejected_with_the_nearest_known_one() {
        let error = parse("[storage]\ndurabilty = 'sync'").unwrap_err().to_string();
        assert_eq!(error, "node.toml: unknown setting `storage.durabilty`; did you mean `storage.durability`?");
        let error = parse("peer = []").unwrap_err().to_string();
        assert!(error.contains("did you mean `peers`?"), "{error}");
        let error = parse("\"pe\\ners\" = []").unwrap_err().to_string();
        assert!(error.starts_with(r"node.toml: unknown setting `pe\ners`"), "{error}");
    }

    #[test]
    fn the_state_backend_is_sled_unless_the_file_selects_another_that_the_binary_has() {
        assert_eq!(parse("").unwrap().storage.state_backend, StateBackend::Sled);
        let asked = parse("[storage]\nstate_backend = 'fjall'");
        match StateBackend::Fjall.is_built() {
            true => assert_eq!(asked.unwrap().storage.state_backend, StateBackend::Fjall),
            false => assert_eq!(
                asked.unwrap_err().to_string(),
                "node.toml: `storage.state_backend` is \"fjall\", which this binary does not include; \
                 build it with `--features fjall`"
            ),
        }
    }

    #[test]
    fn a_value_out_of_range_is_rejected_with_its_range() {
        let error = parse("[storage]\nsegment_mib = 0").unwrap_err().to_string();
        assert_eq!(error, "node.toml: `storage.segment_mib` is 0; it must be from 1 to 1024");
        assert!(parse("peers = ['nowhere']").unwrap_err().to_string().contains("HOST:PORT"));
    }

    #[test]
    fn a_value_limit_that_no_write_set_could_hold_is_rejected_with_the_maximum() {
        let of = |value: usize| parse(&format!("[limits]\nwrite_set_bytes_max = 8192\nvalue_bytes_max = {value}"));
        let error = of(8_192).unwrap_err().to_string();
        assert_eq!(error, "node.toml: `limits.value_bytes_max` is 8192; it must be from 1 to 7680");
        assert_eq!(of(7_680).unwrap().limits.value_bytes_max, 7_680);
        let error = parse("[limits]\nwrite_set_bytes_max = 99999999").unwrap_err().to_string();
        assert!(error.contains("write_set_bytes_max` is 99999999; it must be from 1024 to 8388608"), "{error}");
    }

    #[test]
    fn port_0_is_rejected() {
        let text = MINIMAL.replace("7401", "0");
        let error = NodeConfig::parse(&text, Path::new("node.toml")).unwrap_err().to_string();
        assert!(error.starts_with("node.toml: `listen` has port 0"), "{error}");
    }

    #[test]
    fn metrics_are_served_only_at_the_configured_address() {
        assert_eq!(parse("").unwrap().metrics.listen, None);
        let at = |address: &str| parse(&format!("[metrics]\nlisten = '{address}'"));
        assert_eq!(at("127.0.0.1:7401").unwrap().metrics.listen, Some(SocketAddr::from(([127, 0, 0, 1], 7401))));
        let error = at("127.0.0.1:0").unwrap_err().to_string();
        assert!(error.starts_with("node.toml: `metrics.listen` has port 0"), "{error}");
        assert!(matches!(at("7401"), Err(ConfigError::Malformed { .. })), "a port alone may be meant for all to reach");
        let error = parse("[metrics]\nlisten_on = '127.0.0.1:7401'").unwrap_err().to_string();
        assert_eq!(error, "node.toml: unknown setting `metrics.listen_on`; did you mean `metrics.listen`?");
    }

    #[test]
    fn the_conflict_rate_limit_is_a_decimal_percentage_or_disabled() {
        let of = |percent: &str| parse(&format!("[conflicts]\nrate_percent_max = {percent}"));
        assert_eq!(parse("").unwrap().conflicts_per_million_max(), 1_000);
        for (percent, per_million) in [("0", 0), ("0.25", 2_500), ("2", 20_000), ("0.0001", 1), ("100.0", 1_000_000)] {
            assert_eq!(of(percent).unwrap().conflicts_per_million_max(), per_million, "{percent}");
        }
        for percent in ["-0.1", "0.00001", "101", "nan", "inf"] {
            let error = of(percent).unwrap_err().to_string();
            assert!(error.contains("`conflicts.rate_percent_max` is") && error.contains("0.0001 to 100"), "{error}");
        }
    }

    #[test]
    fn the_nodes_own_address_is_no_peer() {
        let config = parse("peers = ['127.0.0.1:7401', 'a:7401', 'b:7401']\nadvertise = ['a:7401']").unwrap();
        assert_eq!(config.other_peers(), ["b:7401"]);
    }

    #[test]
    fn a_malformed_file_is_rejected_in_one_line_with_the_location() {
        let error = parse("[storage]\nsegment_mib = 'big'").unwrap_err().to_string();
        assert!(error.starts_with("node.toml: line 7: invalid type"), "{error}");
        assert!(!error.contains('\n'), "{error}");
    }

    #[test]
    fn every_field_is_among_the_known_keys() {
        // A known key with a wrong type fails as malformed, an unknown one as unknown.
        for (section, keys) in SECTIONS {
            for key in *keys {
                let error = parse(&format!("[{section}]\n{key} = {{}}")).unwrap_err();
                assert!(matches!(error, ConfigError::Malformed { .. }), "{section}.{key}: {error}");
                assert!(!error.to_string().contains("unknown field"), "{section}.{key}: {error}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_never_panics_and_is_rejected_with_a_message(
            text in "\\PC{0,200}",
            at in 0usize..120,
            cut in 0usize..120,
        ) {
            let whole = format!("{MINIMAL}[storage]\nsegment_mib = 64\n");
            let head: String = whole.chars().take(cut).collect();
            let mutated: String = whole.chars().take(at).chain(text.chars()).chain(whole.chars().skip(at + 1)).collect();
            for candidate in [text, head, mutated] {
                if let Err(error) = NodeConfig::parse(&candidate, Path::new("node.toml")) {
                    proptest::prop_assert!(error.to_string().starts_with("node.toml: "));
                }
            }
        }
    }
}
