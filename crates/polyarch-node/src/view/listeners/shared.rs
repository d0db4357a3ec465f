//! The work that the listeners of one write would each repeat: decoding its write set, and rendering its documents.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_crdt::{Dot, Record};
use polyarch_model::api::documents::RecordRead;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::{WriteSet, WriteSetError};
use polyarch_model::storage::{LogBatch, LogMark, LogPosition, LogReadError, LogSource};

use super::Listeners;
use crate::view::LogReader;

/// The encoded size of what each cache holds.
const CACHE_BYTES_MAX: usize = 2 << 20;

#[derive(Default)]
pub(super) struct SharedWork {
    /// A single listener has nothing to share.
    is_enabled: AtomicBool,
    write_sets: Mutex<Recent<Dot, Arc<WriteSet>>>,
    reads: Mutex<Recent<RecordKey, Arc<(Rendering, RecordRead)>>>,
}

impl SharedWork {
    pub(super) fn set_enabled(&self, is_enabled: bool) {
        if self.is_enabled.swap(is_enabled, Ordering::Relaxed) && !is_enabled {
            *self.write_sets.lock() = Recent::default();
            *self.reads.lock() = Recent::default();
        }
    }

    fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }
}

/// A cache that is emptied when it is full. Listeners use an entry right after it was added, or not at all.
struct Recent<K, V> {
    entries: HashMap<K, V>,
    bytes: usize,
}

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self { entries: HashMap::new(), bytes: 0 }
    }
}

impl<K: Eq + Hash, V> Recent<K, V> {
    fn insert(&mut self, key: K, value: V, bytes: usize) {
        if bytes > CACHE_BYTES_MAX {
            return;
        }
        if self.bytes + bytes > CACHE_BYTES_MAX {
            *self = Self::default();
        }
        self.bytes += bytes;
        self.entries.insert(key, value);
    }
}

/// The log, as listeners read it.
pub(crate) struct SharedLog<'a> {
    log: &'a LogReader,
    shared: &'a SharedWork,
}

impl LogSource for SharedLog<'_> {
    fn last_mark(&self, reached: &dyn Fn(&ChainHeads) -> bool) -> Option<LogMark> {
        self.log.last_mark(reached)
    }

    fn read(&self, from: LogPosition, bytes_max: usize) -> Result<LogBatch, LogReadError> {
        self.log.read(from, bytes_max)
    }

    fn decode(&self, dot: Dot, bytes: &Bytes) -> Result<Arc<WriteSet>, WriteSetError> {
        if !self.shared.is_enabled() || WriteSet::applied_bytes(bytes) > CACHE_BYTES_MAX {
            return self.log.decode(dot, bytes);
        }
        if let Some(write_set) = self.shared.write_sets.lock().entries.get(&dot) {
            return Ok(write_set.clone());
        }
        // A copy, so that the cache keeps no buffer of the log in memory.
        let write_set = self.log.decode(dot, &Bytes::copy_from_slice(bytes))?;
        self.shared.write_sets.lock().insert(
            dot,
            write_set.clone(),
            WriteSet::applied_bytes(bytes) + size_of::<WriteSet>(),
        );
        Ok(write_set)
    }
}

/// All that determines the read of a key.
pub(crate) struct Rendering {
    pub(crate) record: Arc<Record>,
    pub(crate) catalog: Arc<Catalog>,
    /// The record's next deadline, which shows the deadlines that have passed.
    pub(crate) deadline_ms: u64,
}

impl Listeners {
    pub(crate) fn log<'a>(&'a self, log: &'a LogReader) -> SharedLog<'a> {
        SharedLog { log, shared: &self.shared }
    }

    /// The result of `render`, which another listener may have computed. It has about `bytes` bytes.
    pub(crate) fn render(
        &self,
        key: &RecordKey,
        rendering: Rendering,
        bytes: usize,
        render: impl FnOnce() -> RecordRead,
    ) -> RecordRead {
        if !self.shared.is_enabled() {
            return render();
        }
        let cached = self.shared.reads.lock().entries.get(key).cloned();
        if let Some((known, read)) = cached.as_deref()
            && Arc::ptr_eq(&known.catalog, &rendering.catalog)
            && known.deadline_ms == rendering.deadline_ms
            && known.record == rendering.record
        {
            return read.clone();
        }
        let read = render();
        let bytes = bytes + key.as_bytes().len() + rendering.record.encoded_bytes() + size_of::<RecordRead>();
        self.shared.reads.lock().insert(key.clone(), Arc::new((rendering, read.clone())), bytes);
        read
    }
}
