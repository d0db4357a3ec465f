//! A node's complete configuration: [`NodeConfig`], whose fields are fixed, and the tables that it has no field for.

use std::num::NonZeroU32;
use std::path::Path;
use std::time::Duration;

use polyarch_certify::VoterConfig;
use polyarch_model::limits::RedisLimits;
use polyarch_protocol::CoordinationConfig;
use polyarch_transport::CongestionControl;
use serde::Deserialize;
use toml::de::{DeTable, DeValue, Deserializer, ValueDeserializer};

use crate::config::bootstrap::BootstrapConfig;
use crate::config::gateway::{self, GatewayConfig};
use crate::config::host::HostConfig;
use crate::config::placeholders::ReplicaConfig;
use crate::config::placement::PlacementStorageConfig;
use crate::config::{ConfigError, NodeConfig};

/// The maximum size of a configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The key of `[storage]` that [`NodeConfig`] has no field for, and its default.
pub(super) const LOG_HOURS_MIN_KEY: &str = "log_hours_min";
pub(super) const LOG_HOURS_MIN_DEFAULT: u32 = 24;
/// The tables that [`NodeConfig`] has no field for.
pub(super) const OWN_TABLES: &[&str] = &[
    "network",
    "cluster",
    "watch",
    "indexes",
    "host",
    "certificates",
    "redis",
    "http",
    "bootstrap",
    "replica",
    "placement_storage",
];

/// All settings of a configuration file. Start a node with [`NodeBuilder::start_with`](crate::NodeBuilder::start_with).
///
/// `NodeSettings::load` reads only a file, and `ConfigSource` also reads the environment variables. A `NodeConfig`
/// alone has neither `log_hours_min` nor `[replica]`, nor the tables that are fields here.
///
/// ```no_run
/// # fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let settings = polyarch_node::NodeSettings::load("node.toml".as_ref())?;
/// let node = polyarch_node::Node::builder().start_with(&settings)?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct NodeSettings {
    /// The top-level keys and all tables that are not listed here.
    pub config: NodeConfig,
    /// `[network]`
    pub network: NetworkConfig,
    /// `[cluster]`
    pub cluster: ClusterConfig,
    /// `[watch]`
    pub watch: WatchConfig,
    /// `[indexes]`
    pub indexes: IndexesConfig,
    /// `[host]`
    pub host: HostConfig,
    /// `[certificates]`
    pub certificates: CertificatesConfig,
    /// `[redis]`. `polyarch start` runs the gateways; a [`Node`](crate::Node) alone does not.
    pub redis: GatewayConfig,
    /// `[http]`
    pub http: GatewayConfig,
    /// `[bootstrap]`
    pub bootstrap: BootstrapConfig,
    /// `[placement_storage]`
    pub placement_storage: PlacementStorageConfig,
    /// For how many hours a full segment of the log is kept although every member has it: see
    /// `docs/deployment/configuration.md#log-retention`. 0 keeps no such segments. Default 24.
    ///
    /// Only the time in which the node runs counts. A restart does not reset that time, and a wrong clock does not
    /// shorten it.
    ///
    /// The oldest segments are deleted earlier if the log exceeds `storage.log_mib_max`, or if they are older than
    /// `storage.log_hours_max`. They are also deleted if writes, a snapshot or a rebuild need their disk space.
    /// `polyarch status` then shows how far the log reaches back, in a line `HISTORY`, or with `--json` in
    /// `disk.short_history`. Add `--placement` for the log of a placement.
    ///
    /// In a file, this is a key of `[storage]`, like the fields of [`NodeConfig::storage`].
    pub log_hours_min: u32,
    /// Whether the settings were loaded from a source that does not ask for sled.
    pub(crate) may_leave_sled: bool,
}

/// `[certificates]`
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct CertificatesConfig {
    /// How long before a certificate's expiry `certificate-expiring` is raised, in days. 0 disables that alarm. Default
    /// 30.
    pub expiry_warning_days: u32,
}

impl Default for CertificatesConfig {
    fn default() -> Self {
        Self { expiry_warning_days: 30 }
    }
}

/// `[cluster]`
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ClusterConfig {
    /// Whom a starting owner or voter waits for, to rule out that its disk is an old image: see
    /// `docs/reference/operations.md#the-restart-check`. Default `"majority"`.
    ///
    /// Choose `"all-members"` if disk images or snapshots of virtual machines can be restored while other members are
    /// down, and you prefer an outage to the risk of a lost transaction.
    ///
    /// With `"all-members"`, one dead voter and one restart stop all commits. If the disk of the restarted voter was
    /// not restored, excuse the dead voter with `polyarch confirm --without ID --node ADDRESS`. `ID` is the server id
    /// of the dead voter, and `ADDRESS` is the address of the restarted voter.
    pub restart_check: RestartCheck,
    /// How long all deleted and expired keys stay on disk while a member is unreachable, in hours. Afterwards only the
    /// keys stay that the member can have: see `docs/reference/keys.md#a-member-that-stays-away`. Default 24.
    pub expiry_grace_hours: u32,
    /// The time between the Raft leader's heartbeats, in milliseconds. It must exceed the round-trip time between
    /// voters, and should be equal on all of them. Default 500.
    ///
    /// If the leader fails, the voters elect a new leader after about three times this interval. On a LAN, set it to
    /// 100.
    #[serde(deserialize_with = "voter_heartbeat_ms")]
    pub voter_heartbeat_ms: u64,
    /// Whether a node with a damaged state store prepares a rebuild and restarts: see
    /// `docs/operations/troubleshooting.md#a-state-store-is-damaged`. Default `true`.
    pub auto_rebuild: bool,
    /// How long the thread that commits writes may be blocked before the node counts as stuck, in milliseconds. It may
    /// work on one command for 10 times as long: see `docs/reference/operations.md#long-commands`. Default 30,000.
    pub stall_timeout_ms: NonZeroU32,
    /// How long a starting voter stays unready while it cannot link to the other voters, in milliseconds. Keep it above
    /// the time for which host names are cached, commonly 30 s. Default 40,000.
    pub ready_wait_ms: u32,
    /// Whether the cluster may finish an upgrade by itself: see `docs/operations/upgrade.md#keep-the-way-back`.
    /// Default `true`.
    ///
    /// `false` at one member postpones it for the whole cluster. A restricted site cannot postpone it.
    pub finish_upgrades: bool,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            restart_check: RestartCheck::default(),
            expiry_grace_hours: (CoordinationConfig::default().expiry_grace_ms / 3_600_000) as u32,
            voter_heartbeat_ms: VoterConfig::DEFAULT_HEARTBEAT_MS,
            auto_rebuild: true,
            stall_timeout_ms: NonZeroU32::new(30_000).expect("it is not zero"),
            ready_wait_ms: 40_000,
            finish_upgrades: true,
        }
    }
}

/// `[cluster] restart_check`
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum RestartCheck {
    /// Each process waits for every member before its first exclusive operation.
    AllMembers,
    /// A confirmation is stored on disk and holds after a restart. Unsafe if a disk image is ever restored.
    TrustDisk,
    /// A restarted process waits for a majority, and for every member only if one has evidence that its disk was restored.
    #[default]
    Majority,
}

/// `[watch]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct WatchConfig {
    /// How much of the newest log is kept for watchers although every member has it, in MiB: see
    /// `docs/data/watch.md#resets`. Default: `storage.segment_mib`.
    pub log_mib_min: Option<u32>,
}

/// `[indexes]`
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct IndexesConfig {
    /// The memory that the indexes of all document keyspaces share, including those of placements, in MiB. The node
    /// drops an index that does not fit, and raises `index-dropped`. If unset, it is at most a third of the
    /// host's memory. Default 1,024.
    pub memory_mib: u32,
}

impl Default for IndexesConfig {
    fn default() -> Self {
        Self { memory_mib: 1_024 }
    }
}

impl IndexesConfig {
    pub(crate) fn memory_bytes(&self) -> usize {
        (self.memory_mib as usize).saturating_mul(1 << 20)
    }
}

/// `[network]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct NetworkConfig {
    /// The congestion controller for everything that this node sends. Default `"bbr"`.
    ///
    /// BBR keeps its rate under random packet loss. Cubic is slow on a long link that loses packets, but yields more
    /// readily to other traffic. Nodes with different controllers work together.
    #[serde(deserialize_with = "congestion_control")]
    pub congestion_control: CongestionControl,
}

impl NodeSettings {
    /// The default is long, because a script that is stopped stops its queue for good.
    pub(crate) fn script_time_max(&self) -> Duration {
        Duration::from_millis(self.redis.script_ms_max.map_or(30_000, |ms| ms.get().into()))
    }

    pub(crate) fn redis_limits(&self) -> RedisLimits {
        let mut limits = RedisLimits::following(&self.config.replica_limits());
        limits.value_bytes_max = self.redis.value_bytes_max.unwrap_or(limits.value_bytes_max);
        limits.changes_max = self.redis.changes_max.unwrap_or(limits.changes_max);
        limits.write_set_bytes_max = self.redis.write_set_bytes_max.unwrap_or(limits.write_set_bytes_max);
        limits
    }

    /// Reads and checks a file of at most 1 MiB, in UTF-8 or UTF-16. Relative paths in it start at the file's directory.
    /// If the file does not set `storage.state_backend`, the result has the backend that the data directory uses,
    /// and for a new directory `bootstrap.state_backend`. Its node may then convert itself to fjall.
    /// [`ConfigSource`](crate::ConfigSource) also reads environment variables and replaces placeholders.
    ///
    /// # Errors
    /// [`ConfigError`] if the file cannot be read, or contains an unknown setting or an invalid value.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = read(path)?;
        let mut settings = Self::parse(&text, path)?;
        let resolved = settings.resolve_paths(|_| path.parent().unwrap_or(Path::new("")));
        resolved.map_err(|(key, problem)| ConfigError::OutOfRange { path: path.to_owned(), key, problem })?;
        settings.fit_defaults(&text.parse().unwrap_or_default());
        Ok(settings)
    }

    /// Parses and checks the text of a file. `path` appears in errors.
    ///
    /// # Errors
    /// As [`NodeSettings::load`].
    pub fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        let malformed = |error: toml::de::Error| ConfigError::malformed(path, text, &error);
        parse_table(text, path)?;
        let mut table = DeTable::parse(text).map_err(malformed)?;
        let network = take_table(table.get_mut(), "network").map_err(malformed)?;
        let cluster = take_table(table.get_mut(), "cluster").map_err(malformed)?;
        let watch = take_table(table.get_mut(), "watch").map_err(malformed)?;
        let indexes = take_table(table.get_mut(), "indexes").map_err(malformed)?;
        let host = take_table(table.get_mut(), "host").map_err(malformed)?;
        let certificates = take_table(table.get_mut(), "certificates").map_err(malformed)?;
        let redis = take_table(table.get_mut(), "redis").map_err(malformed)?;
        let http = take_table(table.get_mut(), "http").map_err(malformed)?;
        let bootstrap = take_table(table.get_mut(), "bootstrap").map_err(malformed)?;
        let placement_storage = take_table(table.get_mut(), "placement_storage").map_err(malformed)?;
        take_table::<ReplicaConfig>(table.get_mut(), "replica").map_err(malformed)?;
        let log_hours_min = take_log_hours_min(table.get_mut()).map_err(malformed)?;
        let config = NodeConfig::deserialize(Deserializer::from(table)).map_err(malformed)?;
        let settings = Self {
            config,
            network,
            cluster,
            watch,
            indexes,
            host,
            certificates,
            redis,
            http,
            bootstrap,
            placement_storage,
            log_hours_min,
            may_leave_sled: false,
        };
        settings.validate().map_err(|(key, problem)| ConfigError::OutOfRange {
            path: path.to_owned(),
            key,
            problem,
        })?;
        Ok(settings)
    }

    /// The error has the first setting with an invalid value, and a description of the problem.
    pub(super) fn validate(&self) -> Result<(), (&'static str, String)> {
        self.config.warn_of_unusable_addresses();
        let problem = self.config.problem().or_else(|| gateway::problem(self)).or_else(|| self.bootstrap.problem());
        problem.or_else(|| self.placement_problem()).map_or(Ok(()), Err)
    }

    /// Makes each relative path start at the directory that `base` returns for its setting.
    pub(super) fn resolve_paths<'a>(&mut self, base: impl Fn(&str) -> &'a Path) -> Result<(), (&'static str, String)> {
        let (jwks, secret) =
            self.http.jwt.as_mut().map(|jwt| (jwt.jwks.as_mut(), jwt.secret.as_mut())).unwrap_or_default();
        let files = [
            ("data_dir", Some(&mut self.config.data_dir)),
            ("ca", Some(&mut self.config.ca)),
            ("cert", Some(&mut self.config.cert)),
            ("key", Some(&mut self.config.key)),
            ("redis.cert", self.redis.cert.as_mut()),
            ("redis.key", self.redis.key.as_mut()),
            ("http.cert", self.http.cert.as_mut()),
            ("http.key", self.http.key.as_mut()),
            ("http.jwt.jwks", jwks),
            ("http.jwt.secret", secret),
            ("bootstrap.admin_password_file", self.bootstrap.admin_password_file.as_mut()),
        ];
        for (key, file) in files.into_iter().filter_map(|(key, file)| Some((key, file?))) {
            *file = base(key).join(&*file);
            if let Some(problem) = polyarch_toml::path_problem(file) {
                return Err((key, problem.to_owned()));
            }
        }
        Ok(())
    }
}

impl From<NodeConfig> for NodeSettings {
    /// Uses the defaults for all other tables.
    fn from(config: NodeConfig) -> Self {
        Self {
            config,
            network: Default::default(),
            cluster: Default::default(),
            watch: Default::default(),
            indexes: Default::default(),
            host: Default::default(),
            certificates: Default::default(),
            redis: Default::default(),
            http: Default::default(),
            bootstrap: Default::default(),
            placement_storage: Default::default(),
            log_hours_min: LOG_HOURS_MIN_DEFAULT,
            may_leave_sled: false,
        }
    }
}

/// Reads a file, and checks its syntax and its keys.
pub(super) fn read_table(path: &Path) -> Result<toml::Table, ConfigError> {
    parse_table(&read(path)?, path)
}

pub(crate) fn read(path: &Path) -> Result<String, ConfigError> {
    polyarch_toml::read(path, FILE_BYTES_MAX).map_err(|source| ConfigError::Read { path: path.to_owned(), source })
}

fn parse_table(text: &str, path: &Path) -> Result<toml::Table, ConfigError> {
    let table = text.parse().map_err(|error| ConfigError::malformed(path, text, &error))?;
    ConfigError::check_keys(path, &table)?;
    Ok(table)
}

/// Removes a table and reads it. A missing table has its defaults.
fn take_table<'de, T: Deserialize<'de> + Default>(file: &mut DeTable<'de>, name: &str) -> Result<T, toml::de::Error> {
    file.remove(name).map_or_else(|| Ok(T::default()), |table| T::deserialize(ValueDeserializer::from(table)))
}

fn take_log_hours_min(file: &mut DeTable<'_>) -> Result<u32, toml::de::Error> {
    let value = match file.get_mut("storage").map(toml::Spanned::get_mut) {
        Some(DeValue::Table(storage)) => storage.remove(LOG_HOURS_MIN_KEY),
        _ => None,
    };
    value.map_or(Ok(LOG_HOURS_MIN_DEFAULT), |value| u32::deserialize(ValueDeserializer::from(value)))
}

fn congestion_control<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<CongestionControl, D::Error> {
    match String::deserialize(deserializer)?.as_str() {
        "bbr" => Ok(CongestionControl::Bbr),
        "cubic" => Ok(CongestionControl::Cubic),
        other => Err(serde::de::Error::unknown_variant(other, &["bbr", "cubic"])),
    }
}

fn voter_heartbeat_ms<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    match u64::deserialize(deserializer)? {
        ms @ 50..=60_000 => Ok(ms),
        ms => Err(serde::de::Error::custom(format!("`voter_heartbeat_ms` is {ms}, and must be from 50 to 60000"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(extra: &str) -> Result<NodeSettings, ConfigError> {
        let text = format!("data_dir = 'd'\nlisten = '127.0.0.1:7401'\nca = 'a'\ncert = 'c'\nkey = 'k'\n{extra}");
        let settings = NodeSettings::parse(&text, Path::new("node.toml"))?;
        assert_eq!(NodeConfig::parse(&text, Path::new("node.toml"))?, settings.config);
        Ok(settings)
    }

    #[test]
    fn the_log_is_kept_for_a_day_and_a_placement_follows_the_root_unless_it_has_its_own_time() {
        let hours = |tables: &str| {
            let settings = parse(tables).unwrap();
            (settings.log_hours_min, settings.for_placement(&"eu".parse().unwrap()).log_hours_min)
        };
        assert_eq!(hours(""), (24, 24));
        assert_eq!(hours("[storage]\nlog_hours_min = 0"), (0, 0));
        assert_eq!(hours("[placement_storage]\nlog_hours_min = 2"), (24, 2));
        let error = parse("[storage]\nlog_hours_min = -1").unwrap_err().to_string();
        assert!(error.starts_with("node.toml: line 7: "), "{error}");
    }

    #[test]
    fn the_congestion_controller_is_chosen_by_name() {
        let of = |name: &str| parse(&format!("[network]\ncongestion_control = '{name}'"));
        assert_eq!(parse("").unwrap().network, NetworkConfig::default());
        assert_eq!(of("cubic").unwrap().network.congestion_control, CongestionControl::Cubic);
        assert_eq!(of("bbr").unwrap().network.congestion_control, CongestionControl::Bbr);
        let error = of("reno").unwrap_err().to_string();
        assert_eq!(error, "node.toml: line 7: unknown variant `reno`, expected `bbr` or `cubic`");
    }
}
