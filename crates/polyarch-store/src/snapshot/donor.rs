use std::sync::Arc;

use polyarch_crdt::Record;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::replication::snapshot::SnapshotRecords;
use polyarch_model::storage::{LogBatch, LogMark, LogPosition, LogReadError, LogSource};

use crate::files::Files;
use crate::log::LogReader;
use crate::memtable::published::StateReader;
use crate::state::{ScanBudget, ScanPage, ScanRange, StateStore};

/// The view of a store that a donor's scan reads, on any thread, under a [`Pin`](crate::Pin).
///
/// `published_end` returns the end of the log whose write sets are visible to readers. It is called after the last
/// record.
pub struct DonorRecords<'a, F: Files, S, P> {
    /// The published records.
    pub records: &'a StateReader<S>,
    /// The durable log.
    pub log: &'a LogReader<F>,
    /// Returns the end of the published log.
    pub published_end: P,
}

impl<F: Files, S, P> LogSource for DonorRecords<'_, F, S, P> {
    fn last_mark(&self, reached: &dyn Fn(&ChainHeads) -> bool) -> Option<LogMark> {
        self.log.last_mark(reached)
    }

    fn read(&self, from: LogPosition, bytes_max: usize) -> Result<LogBatch, LogReadError> {
        self.log.read(from, bytes_max)
    }
}

impl<F: Files, S: StateStore, P: Fn() -> LogPosition> SnapshotRecords for DonorRecords<'_, F, S, P> {
    fn records(&self, after: Option<&RecordKey>, budget: ScanBudget) -> Result<ScanPage<Arc<Record>>, String> {
        // Every node that requests a snapshot supports the conflict ledger: version 1 has neither feature.
        let range = match after {
            Some(after) => ScanRange::with_ledger().after(after.clone()),
            None => ScanRange::with_ledger(),
        };
        self.records.scan(&range, budget).map_err(|error| error.to_string())
    }

    fn published_end(&self) -> LogPosition {
        (self.published_end)()
    }

    fn durable_end(&self) -> LogPosition {
        self.log.durable_end()
    }
}
