//! The settings of placements: `[placement_storage]`, and how each placement's configuration follows from the root's.

use polyarch_store::state::StateBackend;
use polyarch_transport::PlacementName;
use serde::Deserialize;

use super::settings::NodeSettings;
use super::{DurabilityConfig, LogRetention, StorageConfig};

/// The folder of a data directory that has one data directory for each placement.
pub(crate) const PLACEMENTS_DIRECTORY: &str = "placements";

/// `[placement_storage]`: the keys of [`StorageConfig`], for each placement.
///
/// This table has the keys of `[storage]`, and applies to each placement separately: see
/// `docs/reference/deployment.md#placements`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct PlacementStorageConfig {
    /// As `storage.durability`. Default: the value of that setting.
    pub durability: Option<DurabilityConfig>,
    /// As `storage.sync_interval_ms`. Default: the value of that setting.
    pub sync_interval_ms: Option<u64>,
    /// As `storage.segment_mib`. Default 8.
    pub segment_mib: Option<u64>,
    /// As `storage.memtable_mib`. Default 8.
    pub memtable_mib: Option<u64>,
    /// As `storage.checkpoint_log_mib`. Default 32.
    pub checkpoint_log_mib: Option<u64>,
    /// As `storage.disk_reserve_mib`. Default: the value of that setting.
    pub disk_reserve_mib: Option<u64>,
    /// As `storage.log_retention`. Default: the value of that setting.
    pub log_retention: Option<LogRetention>,
    /// As `storage.log_mib_max`. Default 512.
    pub log_mib_max: Option<u64>,
    /// As `storage.log_hours_min`. Default: the value of that setting.
    pub log_hours_min: Option<u32>,
    /// As `storage.log_hours_max`. Default: the value of that setting.
    pub log_hours_max: Option<u64>,
    /// As `storage.state_backend`. Default: the backend that the placement has, and otherwise the root's.
    pub state_backend: Option<StateBackend>,
    /// As `storage.state_cache_mib`. Default 16.
    pub state_cache_mib: Option<u64>,
    /// As `storage.open_timeout_ms`. Default: the value of that setting.
    pub open_timeout_ms: Option<u64>,
}

impl PlacementStorageConfig {
    pub(super) fn over(&self, root: &StorageConfig) -> StorageConfig {
        StorageConfig {
            durability: self.durability.unwrap_or(root.durability),
            sync_interval_ms: self.sync_interval_ms.unwrap_or(root.sync_interval_ms),
            segment_mib: self.segment_mib.unwrap_or(8),
            memtable_mib: self.memtable_mib.unwrap_or(8),
            checkpoint_log_mib: self.checkpoint_log_mib.unwrap_or(32),
            disk_reserve_mib: self.disk_reserve_mib.unwrap_or(root.disk_reserve_mib),
            log_retention: self.log_retention.unwrap_or(root.log_retention),
            log_mib_max: self.log_mib_max.unwrap_or(512),
            log_hours_max: self.log_hours_max.unwrap_or(root.log_hours_max),
            state_backend: self.state_backend.unwrap_or(root.state_backend),
            state_cache_mib: self.state_cache_mib.unwrap_or(16),
            open_timeout_ms: self.open_timeout_ms.unwrap_or(root.open_timeout_ms),
        }
    }
}

impl NodeSettings {
    /// The settings of this node's copy of a placement. With their `config`, [`repair`](crate::repair()) and
    /// [`convert`](crate::convert()) act on that copy.
    #[must_use]
    pub fn for_placement(&self, placement: &PlacementName) -> Self {
        let mut settings = self.clone();
        settings.log_hours_min = self.placement_storage.log_hours_min.unwrap_or(self.log_hours_min);
        settings.may_leave_sled &= self.placement_storage.state_backend.is_none();
        let config = &mut settings.config;
        config.data_dir = self.config.data_dir.join(PLACEMENTS_DIRECTORY).join(placement.as_str());
        config.cert = self.config.credential_files().certificate;
        config.peers.clear();
        config.storage = self.placement_storage.over(&self.config.storage);
        if self.placement_storage.state_backend.is_none()
            && let Ok(Some(found)) = StateBackend::of_directory(&config.data_dir)
        {
            config.storage.state_backend = found;
        }
        settings
    }

    /// Checks `[placement_storage]`, given that all other tables are valid.
    pub(super) fn placement_problem(&self) -> Option<(&'static str, String)> {
        let mut config = self.config.clone();
        config.storage = self.placement_storage.over(&self.config.storage);
        let (key, problem) = config.problem()?;
        Some(("placement_storage", format!("is invalid: `{}` {problem}", key.trim_start_matches("storage."))))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn parse(tables: &str) -> Result<NodeSettings, String> {
        let text = format!("data_dir = 'd'\nlisten = '127.0.0.1:1'\nca = 'a'\ncert = 'c'\nkey = 'k'\n{tables}");
        NodeSettings::parse(&text, Path::new("node.toml")).map_err(|error| error.to_string())
    }

    #[test]
    fn a_placement_has_small_sizes_and_the_durability_of_the_root() {
        let settings =
            parse("[storage]\ndurability = 'interval'\nmemtable_mib = 99\n[placement_storage]\nsegment_mib = 2");
        let config = settings.unwrap().for_placement(&"eu".parse().unwrap()).config;
        assert_eq!(config.data_dir, Path::new("d/placements/eu"));
        assert_eq!(config.storage.durability, DurabilityConfig::Interval);
        assert_eq!((config.storage.memtable_mib, config.storage.segment_mib), (8, 2));
    }

    #[test]
    fn a_value_out_of_range_is_named() {
        assert_eq!(
            parse("[placement_storage]\nsegment_mib = 0").unwrap_err(),
            "node.toml: `placement_storage` is invalid: `segment_mib` is 0; it must be from 1 to 1024"
        );
    }
}
