//! The indexes that would have spared this node long scans.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use polyarch_model::api::query::IndexSuggestion;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::KeyspaceId;

/// A request that reads fewer records needs no index.
const EXAMINED_MIN: u64 = 1_000;
/// Clients choose the paths, so only the most expensive are kept.
const KEPT_MAX: usize = 64;

/// The requests that scanned and the records that they read, by the index that they were missing.
#[derive(Default)]
pub struct Scans(Mutex<BTreeMap<(KeyspaceId, Vec<String>), Cost>>);

#[derive(Default)]
struct Cost {
    requests: u64,
    examined: u64,
}

impl Scans {
    pub(crate) fn note(&self, keyspace: KeyspaceId, examined: u64, paths: impl FnOnce() -> Vec<String>) {
        let Some(paths) = (examined >= EXAMINED_MIN).then(paths).filter(|paths| !paths.is_empty()) else { return };
        let key = (keyspace, paths);
        let mut scans = self.0.lock();
        if scans.len() >= KEPT_MAX && !scans.contains_key(&key) {
            let cheapest = scans.iter().min_by_key(|(_, cost)| cost.examined).map(|(key, _)| key.clone());
            cheapest.and_then(|key| scans.remove(&key));
        }
        let cost = scans.entry(key).or_default();
        cost.requests += 1;
        cost.examined += examined;
    }

    /// Those that the catalog does not define, with the most expensive first.
    pub fn suggestions(&self, catalog: &Catalog) -> Vec<IndexSuggestion> {
        let mut scans = self.0.lock();
        scans.retain(|(keyspace, paths), _| {
            catalog.kind(*keyspace).is_some()
                && !catalog.indexes(*keyspace).iter().any(|index| index.starts_with(paths))
        });
        let mut suggestions = Vec::new();
        for ((keyspace, paths), cost) in scans.iter() {
            let mut suggestion = IndexSuggestion::default();
            suggestion.keyspace = catalog.name_of(*keyspace);
            suggestion.paths.clone_from(paths);
            suggestion.requests = cost.requests;
            suggestion.examined = cost.examined;
            suggestions.push(suggestion);
        }
        suggestions.sort_by_key(|suggestion| std::cmp::Reverse(suggestion.examined));
        suggestions
    }
}
