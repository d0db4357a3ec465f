//! Batched writing of merged records to the new state store.
//!
//! A thread writes one batch while the next is built. Each takes about half of the time.

use std::collections::BTreeSet;
use std::mem;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread::{self, Scope, ScopedJoinHandle};

use polyarch_crdt::Record;
use polyarch_model::ledger::{Settled, is_of_the_ledger, open_entry, open_key};
use polyarch_model::model::digest::Digest;
use polyarch_model::model::keyspace::RecordKey;

use super::JoinConfig;
use crate::ledger::{Journal, SortedRuns};
use crate::state::{BatchEntry, Checkpoint, Provenance, StateError, StateStore, footprint};

/// Writes records in key order to an empty state store.
pub(super) struct Writer<'scope, 'env, S> {
    scope: &'scope Scope<'scope, 'env>,
    state: &'env S,
    config: &'env JoinConfig,
    // The thread that writes the previous batch.
    writing: Option<ScopedJoinHandle<'scope, Result<(), StateError>>>,
    batch: Vec<BatchEntry<'static>>,
    // The open entries of these records. They sort after all records, so they are a separate batch.
    open: Vec<BatchEntry<'static>>,
    // The ledger's resolved entries: those of both sides, and those of values that the merge drops.
    settled: Journal,
    bytes: usize,
    unflushed: usize,
    digest: Digest,
    absorbing: BTreeSet<RecordKey>,
}

/// Records, each part sorted.
struct Batch {
    parts: [Vec<BatchEntry<'static>>; 3],
    /// Whether the state store is flushed after this batch.
    ends_with_flush: bool,
}

impl Batch {
    fn write(self, state: &impl StateStore) -> Result<(), StateError> {
        let unfinished = Checkpoint { provenance: Provenance::Joining, ..Checkpoint::default() };
        let mut parts = self.parts.into_iter().filter(|part| !part.is_empty());
        parts.try_for_each(|part| state.apply_sorted(part, &unfinished))?;
        if self.ends_with_flush { state.flush() } else { Ok(()) }
    }
}

impl<'scope, 'env, S: StateStore> Writer<'scope, 'env, S> {
    pub(super) fn new(scope: &'scope Scope<'scope, 'env>, state: &'env S, config: &'env JoinConfig) -> Self {
        Self {
            scope,
            state,
            config,
            writing: None,
            batch: Vec::new(),
            open: Vec::new(),
            settled: Journal::default(),
            bytes: 0,
            unflushed: 0,
            digest: Digest::default(),
            absorbing: BTreeSet::new(),
        }
    }

    /// Adds an entry that neither side has, for a value that arrived late or that the merge separates from its
    /// siblings.
    pub(super) fn note(&mut self, entry: &Settled) {
        self.settled.push_entry(entry);
    }

    /// Adds a record or a resolved entry, and returns whether that completed a batch.
    pub(super) fn push(&mut self, key: RecordKey, record: Record) -> Result<bool, StateError> {
        match is_of_the_ledger(key.as_bytes()) {
            // A record that is not a valid entry is dropped, because no read would return it.
            true => Settled::read(&key, record).iter().for_each(|entry| self.settled.push_entry(entry)),
            false => self.push_record(key, record),
        }
        match self.bytes + self.settled.bytes() >= self.config.batch_bytes {
            true => self.hand_over().map(|()| true),
            false => Ok(false),
        }
    }

    fn push_record(&mut self, key: RecordKey, record: Record) {
        for field in record.fields() {
            field.siblings().iter().for_each(|sibling| self.digest.add(&key, field.path(), sibling));
        }
        if let Some(entry) = open_entry(&key, &record) {
            let ledger_key = open_key(&key);
            self.bytes += footprint(&ledger_key, &entry);
            self.open.push((ledger_key, Some(Arc::new(entry).into())));
        }
        if record.absorb_len() > 0 {
            self.absorbing.insert(key.clone());
        }
        self.bytes += footprint(&key, &record);
        self.batch.push((key, Some(Arc::new(record).into())));
    }

    /// Starts writing the batch on a thread, once the previous batch is written.
    fn hand_over(&mut self) -> Result<(), StateError> {
        self.wait()?;
        let (batch, state) = (self.take_batch(), self.state);
        let thread = thread::Builder::new().name("join-writer".to_owned());
        let thread = thread.spawn_scoped(self.scope, move || batch.write(state));
        self.writing = Some(thread.map_err(StateError::io("written"))?);
        Ok(())
    }

    /// Waits until all submitted batches are written.
    fn wait(&mut self) -> Result<(), StateError> {
        let written = self.writing.take().map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        written.unwrap_or(Ok(()))
    }

    fn take_batch(&mut self) -> Batch {
        let settled = mem::take(&mut self.settled);
        // The runs arrive in order, so the state store rewrites no existing data for them.
        let parts =
            [mem::take(&mut self.batch), mem::take(&mut self.open), SortedRuns::of(&settled, Vec::new()).loose()];
        self.unflushed += mem::take(&mut self.bytes) + settled.bytes();
        let ends_with_flush = self.unflushed >= self.config.flush_bytes;
        if ends_with_flush {
            self.unflushed = 0;
        }
        Batch { parts, ends_with_flush }
    }

    /// Returns the digest of all records, and the keys of those with absorb entries.
    pub(super) fn finish(mut self) -> Result<(Digest, BTreeSet<RecordKey>), StateError> {
        self.wait()?;
        self.take_batch().write(self.state)?;
        self.state.flush()?;
        Ok((self.digest, self.absorbing))
    }
}
