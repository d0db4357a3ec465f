//! One node's storage: log, memtable and state store behind the replica's [`Storage`].
//!
//! ```text
//! append ─▶ log (staged) ─ sync ─▶ log (durable) ───────────────── replay after a crash
//! apply ──▶ staged ────── publish ─▶ memtable ─ checkpoint ─▶ state
//!             │                        │                        │
//!          the replica             readers look here, then here
//! ```
//!
//! With `durability = "sync"` the driver calls [`Store::sync`], which syncs and then publishes, so all visible data is
//! durable. With `"interval"` it calls [`Store::publish_staged`] after each group and [`Store::sync`] periodically. In
//! both modes a checkpoint receives only data that is durable in the log, so the state store is never ahead of the log.

mod compaction;
mod conversion;
mod history;
mod open_entries;
mod opening;
mod rewrite;
mod snapshots;

use std::io;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Record, seeded_bug};
use polyarch_model::cluster::bases::Bases;
use polyarch_model::frontier::Frontier;
use polyarch_model::ledger::pending::LedgerNotes;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::{LogPosition, Records, ReserveUse, Storage, StorageError};

use crate::checkpointer::{CheckpointDone, CheckpointJob, CheckpointSummary, Checkpointer, Purpose};
use crate::files::{Directory, Files};
use crate::lock::DirectoryLock;
use crate::log::check_thread::{LogCheckThread, LogFinding};
use crate::log::{Log, LogCheck, LogError, LogReader, SegmentSummary};
use crate::markers::{LOG_BEGINS, write_log_begins};
use crate::memtable::published::StateReader;
use crate::memtable::staged::{StagedRecords, storage_error};
use crate::pins::{Pin, Pins};
#[cfg(feature = "seeded-bugs")]
use crate::seeded::SeededBugs;
use crate::snapshot::merge::{JoinConfig, RetiredState};
use crate::space::Space;
use crate::state::{DiskState, ScanBudget, ScanPage, ScanRange, StateError, StateStore, Succession};
pub use compaction::{Compacted, CompactionError, CompactionJob, CompactionLimits};
use conversion::Conversion;
pub use rewrite::RewriteJob;
pub use snapshots::AdoptError;

/// The log's directory within the data directory.
pub(crate) const LOG: &str = "log";
/// The directory of an incoming snapshot.
pub(crate) const SNAPSHOT: &str = "snapshot";

/// Where a store's files are: the data directory and the log's directory in it.
#[derive(Debug, Clone)]
pub struct StoreFiles<F> {
    /// `checkpoint.toml` and `log.toml`.
    pub data: F,
    /// The log's segments.
    pub log: F,
    /// An incoming snapshot.
    pub snapshot: F,
}

impl<F: Clone> From<F> for StoreFiles<F> {
    /// Puts all files in one directory, for simulated disks. Their names do not collide.
    fn from(files: F) -> Self {
        Self { data: files.clone(), log: files.clone(), snapshot: files }
    }
}

/// A store on a real disk.
pub type DiskStore = Store<Directory, DiskState>;

/// The log, the memtable and the state store of one node. The top of this file shows how they interact.
///
/// One thread owns the store. Other threads read through [`Store::reader`] and [`Store::log_reader`], and run its
/// checkpoints.
pub struct Store<F: Files, S: StateStore> {
    data: F,
    snapshot: F,
    log: Log<F>,
    staged_records: StagedRecords<S>,
    checkpointer: Checkpointer<S>,
    pins: Pins,
    succession: Arc<dyn Succession<S>>,
    conversion: Option<Conversion<S>>,
    join: JoinConfig,
    // Alive as long as a join or a compaction runs, or its result is waiting to be installed.
    joining: Weak<()>,
    retired: Option<RetiredState<S>>,
    log_check: Option<LogCheckThread>,
    /// Why writes are rejected until a checkpoint succeeds.
    held: Option<String>,
    /// See [`Store::set_history_end`].
    history_end: LogPosition,
    space: Space,
    // Dropped last.
    _lock: Option<DirectoryLock>,
    #[cfg(feature = "seeded-bugs")]
    bugs: SeededBugs,
}

impl<S: StateStore> Store<Directory, S> {
    /// The modification time of a log segment's file. It persists across restarts, but is reset by a copy of the
    /// directory that does not preserve times.
    ///
    /// # Errors
    /// If the segment was removed, or its time cannot be read.
    pub fn segment_modified(&self, number: u64) -> io::Result<SystemTime> {
        self.log.modified(number)
    }
}

impl<F: Files, S: StateStore> Store<F, S> {
    /// Makes all staged data durable, and then publishes it atomically. Returns the position up to which
    /// acknowledgements and feeds can be sent.
    ///
    /// # Errors
    /// If the log could not be synced. The error is permanent. The staged data is then not visible, and may or may not
    /// be on disk.
    pub fn sync(&mut self) -> Result<LogPosition, LogError> {
        let end = self.sync_log()?;
        self.publish_staged();
        Ok(end)
    }

    /// The first half of [`Store::sync`]: makes all staged data durable, and leaves publishing it to
    /// [`Store::publish_staged`]. This is for a caller that publishes other data together with the records.
    ///
    /// # Errors
    /// As [`Store::sync`].
    pub fn sync_log(&mut self) -> Result<LogPosition, LogError> {
        self.log.sync()
    }

    /// Does the part of [`Store::publish_staged`] that readers need not wait for. A caller that blocks readers during the
    /// publication calls this right before it, and reads and writes no record in between.
    ///
    /// Returns whether the publication is large. [`Store::staged_keys`] is then empty.
    pub fn prepare_publication(&mut self) -> bool {
        self.staged_records.prepare_large()
    }

    /// Publishes all staged data to this node's readers without waiting for the disk. This is only for `durability =
    /// "interval"`, where acknowledgements and local reads can run ahead of the disk. Peers and the state store receive
    /// only data that [`Store::sync`] made durable.
    ///
    /// After [`Store::adopt`] it publishes the installed state store.
    pub fn publish_staged(&mut self) {
        let retired = self.staged_records.publish();
        let memtable = &self.staged_records.published().memtable;
        self.space.note_published(memtable.unwritten_bytes());
        if let Some(state) = retired {
            self.space.measure(&*memtable.state());
            self.retired = Some(RetiredState { state, succession: Arc::clone(&self.succession) });
        }
    }

    /// The keys of the records that [`Store::publish_staged`] will change, apart from those of a snapshot.
    pub fn staged_keys(&self) -> impl Iterator<Item = &RecordKey> + Clone {
        self.staged_records.keys()
    }

    /// The unpublished record of one of the [`Store::staged_keys`].
    pub fn unpublished_record(&self, key: &RecordKey) -> Option<&Record> {
        self.staged_records.held(key)
    }

    /// Whether [`Store::publish_staged`] will replace all records with those of a snapshot.
    pub fn has_staged_snapshot(&self) -> bool {
        self.staged_records.has_adopted()
    }

    /// The end of the durable log.
    pub fn durable_end(&self) -> LogPosition {
        self.log.durable_end()
    }

    /// The space that is free on the log's disk, if the file system reports it.
    pub fn free_bytes(&self) -> Option<u64> {
        self.log.reader().free_bytes()
    }

    /// The retained segments of the log, oldest first.
    pub fn segments(&self) -> Vec<SegmentSummary> {
        self.log.segments()
    }

    /// Begins a new segment of the log unless the last is empty, so that all write sets so far can be removed. `heads` are
    /// those of the whole log. Call this right after [`Store::sync`].
    ///
    /// # Errors
    /// [`LogError::Full`] if the disk is full; nothing was changed. After any other error the log accepts no more writes.
    pub fn close_segment(&mut self, heads: &ChainHeads) -> Result<(), LogError> {
        // The step that the new segment takes lets the space of all others return.
        self.space.purpose = ReserveUse::Deletes;
        self.log.set_reserve_bytes(self.space.log_reserve_bytes(0));
        let closed = self.log.begin_spare_segment(heads);
        if let Err(error) = &closed
            && !matches!(error, LogError::Full { .. })
        {
            self.log.poison(error.to_string());
        }
        closed
    }

    /// The check of those segments of the log that the open did not read. A second call returns an empty check.
    pub fn log_check(&mut self) -> LogCheck<F> {
        self.log.check()
    }

    /// Runs [`Store::log_check`] on a thread called `log-check`. It reads slowly, reports problems, and ends when it is
    /// done or the store is dropped.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn begin_log_check(&mut self, found: impl FnMut(LogFinding) + Send + 'static) -> io::Result<()> {
        self.log_check = Some(LogCheckThread::spawn(self.log.check(), found)?);
        Ok(())
    }

    /// Whether the memtable has reached its hard limit (see
    /// [`CheckpointConfig::memtable_times_max`](crate::CheckpointConfig::memtable_times_max)). The writer must then
    /// wait for the running checkpoint, and stop if that fails.
    pub fn is_memtable_full(&self) -> bool {
        self.checkpointer.is_full()
    }

    /// Why no checkpoint can succeed until the store is reopened, if that is the case.
    pub fn state_failure(&self) -> Option<StateError> {
        self.staged_records.published().memtable.state().failure()
    }

    /// The damage of the state store that a read or a checkpoint has met, if any.
    pub fn state_damage(&self) -> Option<String> {
        self.staged_records.published().memtable.state().damage()
    }

    /// The write sets that a replay of the log cannot restore: those before its start, or before the end of its last
    /// snapshot gap. If there are none, the log can rebuild the state store.
    pub fn unlogged(&self) -> AppliedSet {
        let after_gap = self.log.boundaries().pop().map(|boundary| boundary.heads);
        let heads = after_gap.or_else(|| self.segments().into_iter().next().map(|first| first.heads));
        heads.map(|heads| heads.applied().clone()).unwrap_or_default()
    }

    /// Reads the published records, on any thread.
    pub fn reader(&self) -> StateReader<S> {
        StateReader::new(Arc::clone(self.staged_records.published()))
    }

    /// Reads the durable log, on any thread.
    pub fn log_reader(&self) -> LogReader<F> {
        self.log.reader()
    }

    /// Begins a checkpoint if one is due, or else a [spill](CheckpointSummary::is_spill) if one is. `frontier` must
    /// cover all appended write sets.
    ///
    /// Call this right after [`Store::sync`]. It also returns `None` while anything is staged or a checkpoint is
    /// running. Run the job on a background thread, and pass its result to [`Store::finish_checkpoint`]. If the job
    /// fails, report the error and drop it. The same records are retried after further writes. Until then, reads find
    /// them in memory and recovery finds them in the log.
    pub fn begin_checkpoint(&mut self, frontier: &Frontier) -> Option<CheckpointJob<F, S>> {
        match self.checkpointer.is_due() {
            true => self.begin_checkpoint_now(frontier),
            false if self.is_all_durable() => {
                let purpose = || Purpose::Current(self.data.clone(), self.pins.clone(), self.space.checkpoint_budget());
                self.checkpointer.begin_spill(purpose, frontier)
            }
            false => None,
        }
    }

    /// Begins a checkpoint even if none is due, for example before a shutdown, to shorten the next start. Otherwise as
    /// [`Store::begin_checkpoint`].
    pub fn begin_checkpoint_now(&mut self, frontier: &Frontier) -> Option<CheckpointJob<F, S>> {
        let purpose = Purpose::Current(self.data.clone(), self.pins.clone(), self.space.checkpoint_budget());
        match self.is_all_durable() {
            true => self.checkpointer.begin(purpose, frontier, self.log.durable_end()),
            false => None,
        }
    }

    /// Makes checkpoints keep the conflict ledger within [`CheckpointConfig::ledger`](crate::CheckpointConfig::ledger).
    /// Call this about once a second with the milliseconds since 1970, by a clock that is trusted. It reads nothing, and nothing is pruned before
    /// the first call.
    ///
    /// Every ten minutes it makes a checkpoint due if a limit may be exceeded by a sixteenth. Of the regular
    /// checkpoints, the first prunes the ledger, and then one whenever half of the limit was added.
    pub fn review_ledger(&mut self, now_ms: u64) {
        self.checkpointer.review_ledger(now_ms);
    }

    /// Whether nothing is staged, and all visible data is durable.
    fn is_all_durable(&self) -> bool {
        if seeded_bug("checkpoint-of-what-is-staged") {
            return self.staged_records.is_empty();
        }
        self.staged_records.is_empty() && self.log.staged_end() == self.log.durable_end()
    }

    /// Releases the generation that a checkpoint has written.
    ///
    /// # Panics
    /// When the checkpoint does not belong to this store.
    pub fn finish_checkpoint(&mut self, done: CheckpointDone) -> CheckpointSummary {
        self.held = None;
        let memtable = &self.staged_records.published().memtable;
        if let Some(copy_bytes) = done.copy_bytes {
            self.space.set_copy_bytes(&*memtable.state(), copy_bytes);
        }
        self.space.note_checkpoint(done.record_bytes);
        let summary = self.checkpointer.finish(done);
        self.space.set_memtable_bytes(memtable.unwritten_bytes());
        summary
    }

    /// Rejects appends with [`StorageError::Full`] until a checkpoint succeeds. Call this if the last checkpoint failed
    /// because the disk is full and the memtable is at its limit ([`Store::is_memtable_full`]). Deletes, which
    /// may be the only way to make space, can exceed that limit by twice the reserve.
    pub fn hold_until_checkpoint(&mut self, reason: String) {
        self.held = Some(reason);
    }

    /// Whether deletes have used half of what [`Store::hold_until_checkpoint`] allows them. Writers should then wait for
    /// the running checkpoint, however long it takes.
    pub fn is_memtable_overfull(&self) -> bool {
        self.space.unwritten_bytes() >= self.checkpointer.memtable_limit() as u64 + self.space.reserve_bytes()
    }

    /// Whether deletes fill the log of a full disk faster than checkpoints release it. Writers should then wait until the
    /// log is shortened. After true, only further deletes make it true again.
    pub fn take_deletes_are_ahead(&mut self) -> bool {
        self.space.take_deletes_are_ahead()
    }

    /// Whether another checkpoint could let [`Store::remove_log_before`] remove more.
    pub fn checkpoint_may_free_log(&self) -> bool {
        self.checkpointer.before_last().is_none_or(|before_last| before_last < self.log.durable_end())
    }

    /// Makes the checkpoints due that [`Store::remove_log_before`] needs to reach a position.
    pub fn request_checkpoints_beyond(&mut self, position: LogPosition) {
        if self.checkpointer.before_last().is_none_or(|before_last| before_last < position) {
            self.checkpointer.request(2);
        }
    }

    /// About how many bytes of log a restart would replay, once the running checkpoint has finished.
    pub fn replay_bytes(&self) -> u64 {
        self.checkpointer.log_bytes()
    }

    /// The state store's position in the log.
    pub fn checkpointed(&self) -> LogPosition {
        self.checkpointer.last().position
    }

    /// Removes the log segments that end before all of these positions: `floor`, which the caller needs; every pin
    /// ([`Store::pin`]); and the second to last checkpoint, which is needed to recover a state store that rolls back
    /// once. Returns the numbers of the removed segments. Nothing is removed before the first checkpoint since the
    /// start.
    ///
    /// The removal is first recorded in `log.toml`. A log that begins later than recorded there has lost segments, and
    /// does not open.
    ///
    /// # Errors
    /// [`LogError::Full`] if there is no space for `log.toml`. Nothing was removed, and the call can be retried. Any
    /// other error means that `log.toml` could not be written or a segment could not be removed. The log then accepts
    /// no more writes until it is reopened.
    pub fn remove_log_before(&mut self, floor: LogPosition) -> Result<Vec<u64>, LogError> {
        let Some(before_last) = self.checkpointer.before_last() else { return Ok(Vec::new()) };
        let needed = if seeded_bug("log-cut-to-last-checkpoint") { self.checkpointed() } else { before_last };
        self.remove_unpinned_log_before(needed.min(floor))
    }

    fn remove_unpinned_log_before(&mut self, floor: LogPosition) -> Result<Vec<u64>, LogError> {
        let keep = floor.min(self.pins.earliest().unwrap_or(floor));
        let Some(begins) = self.log.first_kept(keep) else { return Ok(Vec::new()) };
        // No segment is missing yet, so both the old and the new marker are valid.
        let noted = write_log_begins(&self.data, begins).map_err(LogError::ahead("write", LOG_BEGINS));
        if let Err(error @ LogError::Write { .. }) = &noted {
            self.log.poison(error.to_string());
        }
        noted?;
        self.space.note_log_shortened();
        self.log.remove_segments_before(keep)
    }

    /// Retains what a scan of the records needs if it begins now. `frontier` must cover all appended write sets. The
    /// donor of a snapshot uses this: it reads the records with [`Store::reader`], and then the log after
    /// [`Pin::position`] with [`Store::log_reader`].
    ///
    /// Call this right after [`Store::sync`]. It returns `None` while anything is staged, or visible but not durable.
    pub fn pin(&mut self, frontier: &Frontier) -> Option<Pin> {
        self.is_all_durable().then(|| self.pins.pin(frontier, self.log.durable_end()))
    }

    /// Why an append is rejected until a checkpoint succeeds, if it is.
    fn hold_reason(&self) -> Option<&String> {
        let reason = self.held.as_ref()?;
        let bytes_max = self.checkpointer.memtable_limit() as u64 + 2 * self.space.reserve_bytes();
        let is_exempt = self.space.purpose == ReserveUse::Deletes && self.space.unwritten_bytes() < bytes_max;
        (!is_exempt).then_some(reason)
    }

    /// A delete waits for the space that checkpoints and rewrites hold.
    fn append_to_log(&mut self, write_set: &[u8], before: &ChainHeads) -> Result<LogPosition, LogError> {
        let is_full = |appended: &Result<LogPosition, LogError>| matches!(appended, Err(LogError::Full { .. }));
        let append = |log: &mut Log<F>, space: &Space| {
            log.set_reserve_bytes(space.log_reserve_bytes(WriteSet::applied_bytes(write_set)));
            log.append(write_set, before)
        };
        let mut appended = append(&mut self.log, &self.space);
        while is_full(&appended) && self.remove_oldest_history()? {
            appended = append(&mut self.log, &self.space);
        }
        if is_full(&appended)
            && self.space.purpose == ReserveUse::Deletes
            && let Some(budget) = self.space.budget()
        {
            budget.disk.write_first(|| {
                appended = append(&mut self.log, &self.space);
                !is_full(&appended)
            });
        }
        appended
    }

    /// Removes the ballast file if it stands in the way of a delete. Returns whether it did.
    fn release_ballast_for_deletes(&self) -> bool {
        self.space.purpose == ReserveUse::Deletes && self.release_ballast()
    }

    fn staged_record(&mut self, key: &RecordKey) -> Result<Arc<Record>, StorageError> {
        #[cfg(feature = "seeded-bugs")]
        if self.bugs.reads_durable_instead_of_staged {
            return self.staged_records.published().get(key).map_err(storage_error);
        }
        self.staged_records.get(key).map_err(storage_error)
    }
}

impl<F: Files, S: StateStore> Records for Store<F, S> {
    fn record_mut(&mut self, key: &RecordKey) -> Result<&mut Record, StorageError> {
        self.staged_records.record_mut(key)
    }

    fn set_record(&mut self, key: &RecordKey, record: Record) -> Result<(), StorageError> {
        self.staged_records.set_record(key, record)
    }

    fn note_contested(&mut self, key: &RecordKey) -> Result<(), StorageError> {
        self.staged_records.note_contested(key)
    }

    fn ledger(&mut self) -> Option<&mut LedgerNotes> {
        #[cfg(feature = "seeded-bugs")]
        if self.bugs.no_ledger {
            return None;
        }
        self.staged_records.ledger()
    }
}

impl<F: Files, S: StateStore> Storage for Store<F, S> {
    fn record(&mut self, key: &RecordKey) -> Result<Record, StorageError> {
        Ok(Arc::unwrap_or_clone(self.staged_record(key)?))
    }

    fn shared_record(&mut self, key: &RecordKey) -> Result<Arc<Record>, StorageError> {
        self.staged_record(key)
    }

    fn append(&mut self, write_set: &Bytes, before: &ChainHeads) -> Result<LogPosition, StorageError> {
        #[cfg(feature = "seeded-bugs")]
        if self.bugs.absorb_removed_at_once {
            self.staged_records.drop_void_absorb(before.applied());
        }
        if let Some(reason) = self.hold_reason() {
            return Err(StorageError::Full(reason.clone()));
        }
        let end = self.append_to_log(write_set, before).map_err(|error| match error {
            LogError::Full { .. } => StorageError::Full(error.to_string()),
            failed => storage_error(failed),
        })?;
        self.checkpointer.note_logged(write_set.len());
        self.space.note_logged(WriteSet::applied_bytes(write_set) as u64);
        Ok(end)
    }

    fn has_room(&mut self, write_set_bytes: usize, before: &ChainHeads) -> Result<bool, StorageError> {
        if self.hold_reason().is_some() {
            return Ok(false);
        }
        self.log.set_reserve_bytes(self.space.log_reserve_bytes(write_set_bytes));
        let mut has_room = self.log.has_room(write_set_bytes, before).map_err(storage_error)?;
        while !has_room && self.remove_oldest_history().map_err(storage_error)? {
            has_room = self.log.has_room(write_set_bytes, before).map_err(storage_error)?;
        }
        if !has_room && self.release_ballast_for_deletes() {
            return self.log.has_room(write_set_bytes, before).map_err(storage_error);
        }
        Ok(has_room)
    }

    fn has_reserve(&self) -> bool {
        self.space.reserve_bytes() > 0
    }

    fn use_reserve(&mut self, purpose: ReserveUse) {
        self.space.purpose = purpose;
    }

    fn staged_end(&self) -> LogPosition {
        self.log.staged_end()
    }

    fn share_bases(&mut self, bases: &Bases) {
        self.log.share_bases(bases);
    }

    fn page(
        &mut self,
        keyspace: KeyspaceId,
        prefix: &[u8],
        after: Option<&[u8]>,
        budget: ScanBudget,
    ) -> Result<ScanPage<Arc<Record>>, StorageError> {
        self.staged_records.page(&ScanRange::prefix_after(keyspace, prefix, after), budget).map_err(storage_error)
    }

    fn last_key(&mut self, prefix: &[u8], before: &RecordKey) -> Result<Option<RecordKey>, StorageError> {
        self.staged_records.last_key(&ScanRange::prefix(before.keyspace(), prefix), before).map_err(storage_error)
    }

    fn records(
        &mut self,
        keyspace: KeyspaceId,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Vec<(RecordKey, Record)>, StorageError> {
        let records = self.staged_records.records(keyspace, prefix, limit).map_err(storage_error)?;
        Ok(records.into_iter().map(|(key, record)| (key, Arc::unwrap_or_clone(record))).collect())
    }
}
