//! Conflict tracking: rates, causes, hot keys and recently resolved siblings.

mod cause;
mod hot_keys;
mod quota;
mod rate;
mod recently_settled;
mod unresolved;

use std::sync::Arc;

use polyarch_crdt::{Dot, FieldPath, Sibling};
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};
use polyarch_model::ledger::can_differ;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::Change;
use serde_json::Value;

use crate::replica::Now;
use quota::Quota;
use rate::ConflictRates;
use recently_settled::RecentlySettled;

/// The merge rules of a node. They can run programs, so they are not part of the replica.
pub trait FieldMerger: Send + Sync + std::fmt::Debug {
    /// The value that reads return for the concurrent values of a document's field, if a rule decides it.
    fn merged(&self, catalog: &Catalog, keyspace: KeyspaceId, path: &FieldPath, siblings: &[Sibling]) -> Option<Value>;
}

/// The conflict statistics and caches of a replica. None of them is persistent.
#[derive(Debug)]
pub(super) struct Conflicts {
    rates: ConflictRates,
    recently_settled: RecentlySettled,
    lone_values: Quota,
    merger: Option<Arc<dyn FieldMerger>>,
}

impl Conflicts {
    pub(super) fn new(now: Now) -> Self {
        Self {
            rates: ConflictRates::new(now),
            recently_settled: RecentlySettled::default(),
            lone_values: Quota::default(),
            merger: None,
        }
    }

    pub(super) fn set_merger(&mut self, merger: Arc<dyn FieldMerger>) {
        self.merger = Some(merger);
    }

    /// As [`FieldMerger::merged`].
    pub(super) fn merged(
        &self,
        catalog: &Catalog,
        keyspace: KeyspaceId,
        path: &FieldPath,
        siblings: &[Sibling],
    ) -> Option<Value> {
        self.merger.as_ref()?.merged(catalog, keyspace, path, siblings)
    }

    /// Records whether the client of the current write gave the context of a read.
    pub(super) fn set_gives_context(&mut self, gives_context: bool) {
        self.rates.gives_context = gives_context;
    }

    /// Whether the ledger may keep another singly superseded sibling. Each `true` uses up quota.
    pub(super) fn keeps_lone_value(&mut self, now: Now) -> bool {
        self.lone_values.take(now.mono_ms)
    }

    /// Remembers the siblings that applied changes have resolved, if a context selected those siblings.
    pub(super) fn note_settled(&mut self, changes: &[Change], catalog: &Catalog) {
        for change in changes.iter().filter(|change| change.supersedes.len() > 1 && can_differ(change)) {
            let kind = catalog.kind(change.keyspace).filter(|_| !change.keyspace.is_redis());
            if matches!(kind, Some(KeyspaceKind::Lww | KeyspaceKind::Mv | KeyspaceKind::Doc)) {
                self.recently_settled.insert(&change.record_key(), &change.field, &change.supersedes);
            }
        }
    }

    /// Whether a recent write set superseded exactly these siblings.
    pub(super) fn is_recently_settled(&self, key: &RecordKey, field: &FieldPath, dots: &[Dot]) -> bool {
        self.recently_settled.contains(key, field, dots)
    }
}
