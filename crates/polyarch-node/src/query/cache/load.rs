//! The loading of one keyspace's cache file.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::index::index_paths;
use polyarch_model::storage::LogPosition;
use polyarch_query::{Index, Indexer};
use polyarch_store::files::LogFile;

use super::file::{CacheFile, IndexHeader};
use super::replay::Replay;
use crate::query::KeyspaceSource;
use crate::query::indexes::{Indexes, ReadyIndexes};
use crate::query::keyspace::rendering;

/// A build is faster than decoding more log than this, and this much for each entry.
const LOG_BYTES_BASE: usize = 16 << 20;
const LOG_BYTES_PER_ENTRY: usize = 512;

/// Why a cache file is not used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unusable {
    #[error("the file is damaged or unreadable")]
    Damaged,
    #[error("the file is for other declarations or another version")]
    OtherDeclarations,
    #[error("the file has writes that this node is missing")]
    OtherHistory,
    #[error("the log is missing writes since the file was written")]
    LogIncomplete,
    #[error("too much was written since the file was written")]
    TooOld,
    #[error("the indexes exceed their memory limit")]
    Memory,
    #[error("a changed record was not read")]
    RecordUnread,
}

/// A load, which holds no lock that a query needs.
pub(super) struct Load<'a> {
    pub(super) indexes: &'a Indexes,
    pub(super) source: &'a KeyspaceSource<'a>,
    /// The chain heads at which the keyspace's backlog began.
    pub(super) heads: &'a ChainHeads,
    pub(super) is_stopping: &'a dyn Fn() -> bool,
}

impl Load<'_> {
    /// Installs the file's indexes. Returns them, and the end of the log when the file was written.
    pub(super) fn run(&self, file: impl LogFile) -> Result<(ReadyIndexes, LogPosition), Unusable> {
        let indexes = self.indexes;
        let found = self.source.found;
        let (mut file, header) = CacheFile::open(file).ok_or(Unusable::Damaged)?;
        let rendering = rendering(found);
        if header.fingerprint != indexes.cache.fingerprint(found.keyspace, rendering) {
            return Err(Unusable::OtherDeclarations);
        }
        let sum = |of: fn(&IndexHeader) -> usize| header.indexes.iter().map(of).fold(0, usize::saturating_add);
        let reservation = indexes.memory.reserve(sum(|index| index.memory_bytes)).ok_or(Unusable::Memory)?;
        let log_bytes = sum(|index| index.entries).saturating_mul(LOG_BYTES_PER_ENTRY);
        let replay = Replay {
            log: &indexes.reads.log,
            keyspace: found.keyspace,
            target: self.heads,
            log_bytes_max: log_bytes.saturating_add(LOG_BYTES_BASE),
            is_stopping: self.is_stopping,
        };
        let mut keys = replay.changed_keys(header.heads)?;
        keys.extend(header.stale_keys);

        let mut ready = ReadyIndexes { indexes: Vec::new(), rendering, updates: keys.len() as u64 };
        for IndexHeader { paths, entries, .. } in header.indexes {
            let empty = Index::new(index_paths(&paths).map_err(|_| Unusable::Damaged)?, found.declarations());
            let index = empty.load(entries, || file.read_block().filter(|_| !(self.is_stopping)()));
            ready.indexes.push((paths, Arc::new(index.ok_or(Unusable::Damaged)?)));
        }
        self.update(&ready, &keys)?;
        drop(reservation);
        indexes.install(found, &ready);
        Ok((ready, header.log_end))
    }

    /// The keys are in order, so each part of the state store is read once.
    fn update(&self, ready: &ReadyIndexes, keys: &BTreeSet<Bytes>) -> Result<(), Unusable> {
        let indexes: Vec<_> = ready.indexes.iter().map(|(_, index)| index.clone()).collect();
        let indexer = Indexer::new(self.source, &indexes, self.indexes.memory.free_bytes());
        for key in keys {
            if (self.is_stopping)() || indexer.update(key).is_err() {
                return Err(Unusable::RecordUnread);
            }
            if indexer.is_full() || indexes.iter().any(|index| index.has_overflowed()) {
                return Err(Unusable::Memory);
            }
        }
        Ok(())
    }
}
