//! The records that an undo asks for.

use std::ops::Bound;
use std::sync::Arc;

use polyarch_crdt::Record;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::replication::snapshot::SnapshotRecords;
use polyarch_model::replication::undo_filter::UndoFilter;
use polyarch_model::scan::{ScanBudget, ScanPage};
use polyarch_model::storage::{LogBatch, LogMark, LogPosition, LogReadError, LogSource};
use polyarch_store::state::{ScanRange, StateError};

use crate::view::Reader;

/// Without a filter, it has all records.
pub(super) struct FilteredRecords<'a, R> {
    pub(super) all: R,
    pub(super) records: &'a Reader,
    pub(super) filter: Option<&'a UndoFilter>,
}

impl<R> FilteredRecords<'_, R> {
    fn page(
        &self,
        filter: &UndoFilter,
        after: Option<&RecordKey>,
        budget: ScanBudget,
    ) -> Result<ScanPage<Arc<Record>>, StateError> {
        let mut page = ScanPage::new(budget);
        for (keyspace, keys) in &filter.keys {
            let last = after.filter(|after| after.keyspace() == *keyspace).map(RecordKey::key);
            if last.is_none() && after.is_some_and(|after| *after > RecordKey::new(*keyspace, b"")) {
                continue;
            }
            if keys.is_empty() {
                let next = self.records.scan(&ScanRange::prefix_after(*keyspace, b"", last), page.remaining())?;
                let is_full = next.is_full();
                page.fill(next.records);
                if is_full {
                    page.mark_full();
                }
            }
            for key in keys.range::<[u8], _>((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)) {
                let key = RecordKey::new(*keyspace, key);
                let record = self.records.get(&key)?;
                page.fill((!record.is_empty()).then_some((key, record)));
                if page.is_full() {
                    break;
                }
            }
            if page.is_full() {
                break;
            }
        }
        Ok(page)
    }
}

impl<R: SnapshotRecords> SnapshotRecords for FilteredRecords<'_, R> {
    fn records(&self, after: Option<&RecordKey>, budget: ScanBudget) -> Result<ScanPage<Arc<Record>>, String> {
        match self.filter {
            Some(filter) => self.page(filter, after, budget).map_err(|error| error.to_string()),
            None => self.all.records(after, budget),
        }
    }

    fn published_end(&self) -> LogPosition {
        self.all.published_end()
    }

    fn durable_end(&self) -> LogPosition {
        self.all.durable_end()
    }
}

impl<R: LogSource> LogSource for FilteredRecords<'_, R> {
    fn last_mark(&self, reached: &dyn Fn(&ChainHeads) -> bool) -> Option<LogMark> {
        self.all.last_mark(reached)
    }

    fn read(&self, from: LogPosition, bytes_max: usize) -> Result<LogBatch, LogReadError> {
        self.all.read(from, bytes_max)
    }
}
