//! The published records of a keyspace, for the query engine.

use std::ops::Bound;
use std::sync::Arc;

use polyarch_crdt::document::Declarations;
use polyarch_crdt::{Dot, FieldPath, Record, Sibling};
use polyarch_model::api::Refusal;
use polyarch_model::api::documents::RecordRead;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_query::Source;
use polyarch_store::state::{ScanBudget, ScanRange, StoredPage, StoredRecord};
use serde_json::Value;

use crate::reads::Reads;
use crate::view::Found;

pub(crate) struct KeyspaceSource<'a> {
    pub(crate) reads: &'a Reads,
    pub(crate) found: &'a Found,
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
        self.reads.view.records.get_stored(&self.key(key)).map_err(Refusal::from)
    }

    fn scan(&self, prefix: &[u8], start: Bound<&[u8]>, budget: ScanBudget) -> Result<StoredPage, Refusal> {
        let all = ScanRange::prefix(self.found.keyspace, prefix);
        let range = match start {
            Bound::Included(key) => all.from(self.key(key)),
            Bound::Excluded(key) => all.after(self.key(key)),
            Bound::Unbounded => all,
        };
        self.reads.view.records.scan_stored(&range, budget).map_err(Refusal::from)
    }

    fn scan_back(&self, prefix: &[u8], before: Option<&[u8]>, budget: ScanBudget) -> Result<StoredPage, Refusal> {
        let all = ScanRange::prefix(self.found.keyspace, prefix);
        self.reads.last_records(&all, before.map(|key| self.key(key)), budget).map_err(Refusal::from)
    }

    fn decode(&self, key: &[u8], stored: &StoredRecord) -> Result<Arc<Record>, Refusal> {
        self.reads.view.records.decode(&self.key(key), stored).map_err(Refusal::from)
    }

    fn merge(&self, path: &FieldPath, siblings: &[Sibling]) -> Value {
        self.reads.merging.field(&self.found.catalog, self.found.keyspace, path, siblings).merged.into_value()
    }

    fn render(&self, key: &[u8], visible: &Record, expiry_dots: Option<&[Dot]>) -> RecordRead {
        self.reads.renderer(self.found).document(&self.key(key), visible, expiry_dots)
    }

    fn render_in_place(&self, key: &[u8], stored: &StoredRecord, has_context: bool) -> Option<RecordRead> {
        self.reads.renderer(self.found).in_place(&self.key(key), stored, has_context)
    }
}
