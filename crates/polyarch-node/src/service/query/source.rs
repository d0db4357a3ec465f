//! The published records of a keyspace, for the query engine.

use std::ops::Bound;
use std::sync::Arc;

use polyarch_crdt::document::Declarations;
use polyarch_crdt::{Dot, FieldPath, Record, Sibling};
use polyarch_protocol::RecordKey;
use polyarch_protocol::client::{RecordRead, Refusal};
use polyarch_query::Source;
use polyarch_store::state::{ScanBudget, ScanRange, StoredPage, StoredRecord};
use serde_json::Value;

use crate::service::Service;
use crate::service::reads::{Found, unreadable};

pub(in crate::service) struct KeyspaceSource<'a> {
    pub(in crate::service) service: &'a Service,
    pub(in crate::service) found: &'a Found,
}

impl KeyspaceSource<'_> {
    fn key(&self, key: &[u8]) -> RecordKey {
        RecordKey::new(self.found.keyspace, key)
    }
}

impl Source for KeyspaceSource<'_> {
    fn declarations(&self) -> &Declarations {
        self.found.declarations()
    }

    fn get(&self, key: &[u8]) -> Result<StoredRecord, Refusal> {
        self.service.view.records.get_stored(&self.key(key)).map_err(unreadable)
    }

    fn scan(&self, prefix: &[u8], start: Bound<&[u8]>, budget: ScanBudget) -> Result<StoredPage, Refusal> {
        let all = ScanRange::prefix(self.found.keyspace, prefix);
        let range = match start {
            Bound::Included(key) => all.from(self.key(key)),
            Bound::Excluded(key) => all.after(self.key(key)),
            Bound::Unbounded => all,
        };
        self.service.view.records.scan_stored(&range, budget).map_err(unreadable)
    }

    fn scan_back(&self, prefix: &[u8], before: Option<&[u8]>, budget: ScanBudget) -> Result<StoredPage, Refusal> {
        let all = ScanRange::prefix(self.found.keyspace, prefix);
        self.service.last_records(&all, before.map(|key| self.key(key)), budget).map_err(unreadable)
    }

    fn decode(&self, key: &[u8], stored: &StoredRecord) -> Result<Arc<Record>, Refusal> {
        self.service.view.records.decode(&self.key(key), stored).map_err(unreadable)
    }

    fn merge(&self, path: &FieldPath, siblings: &[Sibling]) -> Value {
        self.service.merging.field(&self.found.catalog, self.found.keyspace, path, siblings).merged.into_value()
    }

    fn render(&self, key: &[u8], visible: &Record, expiry_dots: Option<&[Dot]>) -> RecordRead {
        self.service.renderer(self.found).document(&self.key(key), visible, expiry_dots)
    }

    fn render_in_place(&self, key: &[u8], stored: &StoredRecord, has_context: bool) -> Option<RecordRead> {
        self.service.renderer(self.found).in_place(&self.key(key), stored, has_context)
    }
}
