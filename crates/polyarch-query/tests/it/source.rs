//! A source in memory.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use polyarch_crdt::document::{self, Declarations};
use polyarch_crdt::{Dot, FieldPath, Record, Sibling};
use polyarch_model::api::documents::RecordRead;
use polyarch_model::api::{RecordView, Refusal, SiblingView};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::scan::ScanBudget;
use polyarch_model::stored::{StoredPage, StoredRecord};
use polyarch_query::Source;
use serde_json::Value;

pub(super) struct Memory<'a> {
    pub(super) catalog: &'a Arc<Catalog>,
    pub(super) keyspace: KeyspaceId,
    pub(super) records: &'a BTreeMap<RecordKey, Record>,
}

impl Memory<'_> {
    fn keys(&self, prefix: &[u8]) -> impl DoubleEndedIterator<Item = &RecordKey> {
        self.records.keys().filter(move |key| key.keyspace() == self.keyspace && key.key().starts_with(prefix))
    }

    fn page<'k>(&self, keys: impl Iterator<Item = &'k RecordKey>, budget: ScanBudget) -> Result<StoredPage, Refusal> {
        let mut page = StoredPage::new(budget);
        for key in keys {
            page.push(key.clone(), self.get(key.key())?);
            if page.is_full() {
                break;
            }
        }
        Ok(page)
    }
}

impl Source for Memory<'_> {
    fn declarations(&self) -> &Declarations {
        self.catalog.declarations(self.keyspace)
    }

    /// Half of the records are encoded, because the engine reads the two forms differently.
    fn get(&self, key: &[u8]) -> Result<StoredRecord, Refusal> {
        let record = self.records.get(&RecordKey::new(self.keyspace, key)).cloned().unwrap_or_default();
        if record.is_empty() || key.last().is_some_and(|last| last % 2 == 0) {
            return Ok(StoredRecord::Decoded(record.into()));
        }
        Ok(StoredRecord::Shared(postcard::to_vec(&(StoredRecord::VERSION, &record)).unwrap().into()))
    }

    fn scan(&self, prefix: &[u8], start: Bound<&[u8]>, budget: ScanBudget) -> Result<StoredPage, Refusal> {
        self.page(
            self.keys(prefix).filter(|key| RangeBounds::<[u8]>::contains(&(start, Bound::Unbounded), key.key())),
            budget,
        )
    }

    fn scan_back(&self, prefix: &[u8], before: Option<&[u8]>, budget: ScanBudget) -> Result<StoredPage, Refusal> {
        self.page(self.keys(prefix).rev().filter(|key| before.is_none_or(|before| key.key() < before)), budget)
    }

    fn decode(&self, _: &[u8], stored: &StoredRecord) -> Result<Arc<Record>, Refusal> {
        Ok(match stored {
            StoredRecord::Decoded(record) => record.clone(),
            _ => postcard::from_bytes(stored.postcard().unwrap()).unwrap(),
        })
    }

    fn merge(&self, _: &FieldPath, siblings: &[Sibling]) -> Value {
        document::latest(siblings)
    }

    fn render(&self, _: &[u8], visible: &Record, _: Option<&[Dot]>) -> RecordRead {
        let shown = document::show(visible, |path, siblings| self.merge(path, siblings));
        let view = shown.map(|shown| SiblingView {
            hlc: shown.last.0,
            dot: shown.last.1,
            value: document::text(&shown.value),
        });
        RecordView { siblings: view.into_iter().collect(), context: None }.into()
    }
}
