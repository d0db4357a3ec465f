//! The defaults that depend on the data directory, or on the memory of the machine or container.

use polyarch_model::frontier::Frontier;
use polyarch_store::state::StateBackend;
use polyarch_store::{DiskStore, OpenError, OpenReport, StoreConfig};
use toml::Table;

use super::settings::NodeSettings;
use super::source::has_key;

impl NodeSettings {
    /// Changes only the settings that are not among the `given` ones.
    pub(super) fn fit_defaults(&mut self, given: &Table) {
        let storage = &mut self.config.storage;
        let names_backend = has_key(given, "storage.state_backend");
        if !names_backend {
            // If the directory cannot be read, opening it reports why.
            let found = StateBackend::of_directory(&self.config.data_dir).ok().flatten();
            storage.state_backend = found.unwrap_or(self.bootstrap.state_backend);
        }
        self.may_leave_sled = !names_backend || storage.state_backend != StateBackend::Sled;
        if let Some(bytes) = self.host.memory_bytes() {
            self.fit_memory(given, bytes >> 20);
        }
    }

    fn fit_memory(&mut self, given: &Table, host_mib: u64) {
        let fitted =
            |key, mib: u64, divisor: u64| if has_key(given, key) { mib } else { mib.min(host_mib / divisor).max(1) };
        let storage = &mut self.config.storage;
        storage.memtable_mib = fitted("storage.memtable_mib", storage.memtable_mib, 16);
        storage.state_cache_mib = fitted("storage.state_cache_mib", storage.state_cache_mib, 8);
        self.indexes.memory_mib = fitted("indexes.memory_mib", self.indexes.memory_mib.into(), 3) as u32;
    }

    /// Opens the store, and lets it convert itself unless the settings ask for sled.
    pub(crate) fn open_store(&self, config: &StoreConfig) -> Result<(DiskStore, Frontier, OpenReport), OpenError> {
        match self.host.measure_memory().filter(|_| self.may_leave_sled) {
            Some(memory) => DiskStore::open_within(&self.config.data_dir, config, memory.limit_bytes),
            None => DiskStore::open_directory(&self.config.data_dir, config),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_host_lowers_only_the_settings_that_are_not_given() {
        let sizes = |tables: &str, host_mib| {
            let text = format!("data_dir = 'd'\nlisten = '127.0.0.1:1'\nca = 'a'\ncert = 'c'\nkey = 'k'\n{tables}");
            let mut settings = NodeSettings::parse(&text, "node.toml".as_ref()).unwrap();
            settings.fit_memory(&text.parse().unwrap(), host_mib);
            (settings.config.storage.memtable_mib, settings.config.storage.state_cache_mib, settings.indexes.memory_mib)
        };
        assert_eq!(sizes("", 8_192), (64, 128, 1_024));
        assert_eq!(sizes("", 512), (32, 64, 170));
        assert_eq!(sizes("[indexes]\nmemory_mib = 1024\n[storage]\nmemtable_mib = 64", 512), (64, 64, 1_024));
    }
}
