//! One node's storage: log, memtable and state behind the replica's [`Storage`].
//!
//! ```text
//! append ─▶ log (staged) ─ sync ─▶ log (durable) ───────────────── replay after a crash
//! apply ──▶ staged ────── publish ─▶ memtable ─ checkpoint ─▶ state
//!             │                        │                        │
//!          the replica             readers look here, then here
//! ```
//!
//! With `durability = "sync"` the driver calls [`Store::sync`], which syncs and then publishes:
//! what can be seen is durable. With `"interval"` it calls [`Store::publish_staged`] after each
//! group and [`Store::sync`] every so often. Either way only what is durable in the log is ever
//! given to a checkpoint, so the state is never ahead of the log.

mod compaction;
mod snapshots;

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use bytes::Bytes;
use polyarch_crdt::{Record, seeded_bug};
use polyarch_protocol::{
    Bases, ChainHeads, Frontier, KeyspaceId, LedgerNotes, LogPosition, RecordKey, Records, Storage, StorageError,
};

use crate::checkpointer::{CheckpointDone, CheckpointJob, CheckpointSummary, Checkpointer, Purpose};
use crate::config::StoreConfig;
use crate::files::{Directory, Files};
use crate::lock::DirectoryLock;
use crate::log::check_thread::{LogCheckThread, LogFinding};
use crate::log::{Log, LogCheck, LogError, LogReader, SegmentSummary, Survey};
use crate::marks::{LOG_BEGINS, read_log_begins, read_mark, write_log_begins};
use crate::memtable::published::{Published, StateReader};
use crate::memtable::staged::{StagedRecords, storage_error};
use crate::open::{
    OpenError, OpenReport, Opened, Replay, begin_owed_boundary, check_no_repair, open_state, owed_open_entries,
};
use crate::pins::{Pin, Pins};
#[cfg(feature = "seeded-bugs")]
use crate::seeded::SeededBugs;
use crate::snapshot::merge::{JoinConfig, RetiredState};
use crate::state::{
    DiskState, ScanBudget, ScanPage, ScanRange, StateDirectory, StateError, StateOpener, StateStore, Succession,
};
pub use compaction::{Compacted, CompactionError, CompactionJob, CompactionLimits};
pub use snapshots::AdoptError;

/// The log's directory within the data directory.
pub(crate) const LOG: &str = "log";
/// The directory of a snapshot on its way in.
pub(crate) const SNAPSHOT: &str = "snapshot";

/// Where a store's files are: the data directory and the log's directory in it.
#[derive(Debug, Clone)]
pub struct StoreFiles<F> {
    /// `checkpoint.toml` and `log.toml`.
    pub data: F,
    /// The log's segments.
    pub log: F,
    /// A snapshot on its way in.
    pub snapshot: F,
}

impl<F: Clone> From<F> for StoreFiles<F> {
    /// All in one directory; their names do not meet. For simulated disks.
    fn from(files: F) -> Self {
        Self { data: files.clone(), log: files.clone(), snapshot: files }
    }
}

/// A store on a real disk.
pub type DiskStore = Store<Directory, DiskState>;

/// The log, the memtable and the state of one node. See the head of this file for how they fit.
///
/// It belongs to one thread. Others read through [`Store::reader`] and [`Store::log_reader`], and
/// run its checkpoints.
pub struct Store<F: Files, S: StateStore> {
    data: F,
    snapshot: F,
    log: Log<F>,
    staged_records: StagedRecords<S>,
    checkpointer: Checkpointer<S>,
    pins: Pins,
    succession: Arc<dyn Succession<S>>,
    join: JoinConfig,
    // Alive as long as a join or a compaction runs, or its result was not adopted.
    joining: Weak<()>,
    retired: Option<RetiredState<S>>,
    log_check: Option<LogCheckThread>,
    /// Why nothing more is taken until a checkpoint was written.
    held: Option<String>,
    // Let go of last.
    _lock: Option<DirectoryLock>,
    #[cfg(feature = "seeded-bugs")]
    bugs: SeededBugs,
}

impl DiskStore {
    /// Opens the store in a data directory, which is created if need be (its parent is not), and
    /// keeps other processes out of it.
    ///
    /// # Errors
    /// When another process has it, and as [`Store::open`].
    pub fn open_directory(directory: &Path, config: &StoreConfig) -> Result<(Self, Frontier, OpenReport), OpenError> {
        let opened = |path: &Path| {
            Directory::open(path)
                .map_err(|source| OpenError::Directory { directory: path.display().to_string(), source })
        };
        let data = opened(directory)?;
        let lock = DirectoryLock::acquire(directory)?;
        check_no_repair(directory)?;
        let log = opened(&directory.join(LOG))?;
        let snapshot = opened(&directory.join(SNAPSHOT))?;
        let state = StateDirectory::on_disk(directory, config.state.clone());
        let (mut store, frontier, report) = Self::open(StoreFiles { data, log, snapshot }, state, config)?;
        store._lock = Some(lock);
        Ok((store, frontier, report))
    }
}

impl<S: StateStore> Store<Directory, S> {
    /// When a segment of the log was last written to, by the file's time: it stays over restarts,
    /// and a copy of the directory that does not keep times begins anew.
    ///
    /// # Errors
    /// When the segment is gone, or the disk does not say.
    pub fn segment_modified(&self, number: u64) -> io::Result<SystemTime> {
        self.log.modified(number)
    }
}

impl<F: Files, S: StateStore> Store<F, S> {
    /// Opens the log and the state, mends or rebuilds the state where that can be done, and
    /// replays what it lacks. Returns the frontier that goes with the records.
    ///
    /// The caller sees to it that no other process has the files: see [`DirectoryLock`].
    ///
    /// # Errors
    /// When a part cannot be opened, is damaged, or does not fit the others: see [`OpenError`].
    pub fn open<O: StateOpener<State = S>>(
        files: impl Into<StoreFiles<F>>,
        mut state: O,
        config: &StoreConfig,
    ) -> Result<(Self, Frontier, OpenReport), OpenError> {
        let files = files.into();
        let mark = read_mark(&files.data)?;
        // All that is there has its say before anything is changed: a log that lost what was synced
        // must not go on, and least of all replace a state that still has it.
        let survey = Survey::new(files.log, config.log.clone(), mark)?;
        survey.check_begins(read_log_begins(&files.data)?)?;
        let opened = Opened::new(&mut state);
        opened.position().map_or(Ok(()), |position| survey.check_reaches(position))?;
        opened.check_rebuildable(&survey)?;
        let (mut log, recovery) = survey.resume()?;
        let base = open_state(&mut state, opened, &log, mark, config)?;
        begin_owed_boundary(&mut log, &base.held)?;
        #[cfg(feature = "seeded-bugs")]
        let pins = Pins::with_bugs(config.bugs);
        #[cfg(not(feature = "seeded-bugs"))]
        let pins = Pins::default();
        let owed = owed_open_entries(&state, &base);
        let published = Arc::new(Published::new(base.state));
        let mut staged_records = StagedRecords::new(Arc::clone(&published));
        owed.into_iter()
            .try_for_each(|(key, entry)| staged_records.set_record(&key, entry))
            .map_err(OpenError::Replay)?;
        let frontier = base.held.frontier.clone();
        let mut replay = Replay {
            staged_records,
            checkpointer: Checkpointer::new(config.checkpoint.clone(), published, base.held),
            frontier,
            replayed: 0,
            data: &files.data,
            pins: &pins,
            #[cfg(feature = "seeded-bugs")]
            bugs: config.bugs,
        };
        log.replay(base.from, &mut |end, bytes| replay.apply(end, &bytes))?;
        replay.staged_records.publish();
        replay.staged_records.end_replay();
        let report =
            OpenReport { log: recovery, state: base.report, replayed_from: base.from, replayed: replay.replayed };
        let Replay { staged_records, checkpointer, frontier, .. } = replay;
        let store = Self {
            data: files.data,
            snapshot: files.snapshot,
            log,
            staged_records,
            checkpointer,
            pins,
            succession: state.succession(),
            join: config.join.clone(),
            joining: Weak::new(),
            retired: None,
            log_check: None,
            held: None,
            _lock: None,
            #[cfg(feature = "seeded-bugs")]
            bugs: config.bugs,
        };
        Ok((store, frontier, report))
    }

    /// Makes all that was staged durable and then visible, at one moment. Returns up to where: acks and
    /// feeds may go out to there.
    ///
    /// # Errors
    /// When the log could not be synced, for good. What was staged is then not visible and may or
    /// may not be on the disk.
    pub fn sync(&mut self) -> Result<LogPosition, LogError> {
        let end = self.sync_log()?;
        self.publish_staged();
        Ok(end)
    }

    /// The first half of [`Store::sync`]: makes all that was staged durable, and leaves it to
    /// [`Store::publish_staged`] to make it visible. For a caller that publishes more than records
    /// at that moment.
    ///
    /// # Errors
    /// As [`Store::sync`].
    pub fn sync_log(&mut self) -> Result<LogPosition, LogError> {
        self.log.sync()
    }

    /// Does what [`Store::publish_staged`] would else do first, for a caller that holds readers up meanwhile: frees the
    /// records that were only read. To be called right before it.
    pub fn prepare_publication(&mut self) {
        self.staged_records.prepare();
    }

    /// Makes all that was staged visible to this node's readers without waiting for the disk: for
    /// `durability = "interval"` only, where acks and local reads may run ahead of it. Peers are
    /// sent only what [`Store::sync`] made durable, and so is the state.
    ///
    /// After [`Store::adopt`] it makes the adopted state visible.
    pub fn publish_staged(&mut self) {
        if let Some(state) = self.staged_records.publish() {
            self.retired = Some(RetiredState { state, succession: Arc::clone(&self.succession) });
        }
    }

    /// The end of what is durable.
    pub fn durable_end(&self) -> LogPosition {
        self.log.durable_end()
    }

    /// The retained segments of the log, oldest first.
    pub fn segments(&self) -> Vec<SegmentSummary> {
        self.log.segments()
    }

    /// The check of those segments of the log that the open did not read. A second one has nothing
    /// to do.
    pub fn log_check(&mut self) -> LogCheck<F> {
        self.log.check()
    }

    /// Runs [`Store::log_check`] on a thread of its own, called `log-check`, which reads slowly,
    /// says what is wrong, and ends when it is through or the store is dropped.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn begin_log_check(&mut self, found: impl FnMut(LogFinding) + Send + 'static) -> io::Result<()> {
        self.log_check = Some(LogCheckThread::spawn(self.log.check(), found)?);
        Ok(())
    }

    /// Whether memory holds all it may of what is not in the state (see
    /// [`CheckpointConfig::memtable_times_max`](crate::CheckpointConfig::memtable_times_max)): whoever writes has to
    /// wait for the checkpoint that is running, or, when that fails, to stop.
    pub fn is_memtable_full(&self) -> bool {
        self.checkpointer.is_full()
    }

    /// Why no checkpoint can succeed until the store is opened anew, once that is so.
    pub fn state_failure(&self) -> Option<StateError> {
        self.staged_records.published().memtable.state().failure()
    }

    /// Reads what is published, on any thread.
    pub fn reader(&self) -> StateReader<S> {
        StateReader::new(Arc::clone(self.staged_records.published()))
    }

    /// Reads the durable log, on any thread.
    pub fn log_reader(&self) -> LogReader<F> {
        self.log.reader()
    }

    /// Begins a checkpoint if one is due, or else a [spill](CheckpointSummary::is_spill) if one is. `frontier` is that of all
    /// that was appended.
    ///
    /// To be called right after [`Store::sync`]: `None` is the answer, too, while anything is
    /// staged, and while a checkpoint is running. Run the job on a thread in the background and
    /// give what it returns to [`Store::finish_checkpoint`]. When it failed, drop the error where
    /// it was noted: the same records are tried again after some more writes, and until then reads
    /// find them in memory and a crash finds them in the log.
    pub fn begin_checkpoint(&mut self, frontier: &Frontier) -> Option<CheckpointJob<F, S>> {
        match self.checkpointer.is_due() {
            true => self.begin_checkpoint_now(frontier),
            false if self.is_all_durable() => {
                self.checkpointer.begin_spill(|| Purpose::Current(self.data.clone(), self.pins.clone()), frontier)
            }
            false => None,
        }
    }

    /// Begins a checkpoint though none is due: before a stop, to shorten the next start.
    /// Otherwise as [`Store::begin_checkpoint`].
    pub fn begin_checkpoint_now(&mut self, frontier: &Frontier) -> Option<CheckpointJob<F, S>> {
        let purpose = Purpose::Current(self.data.clone(), self.pins.clone());
        match self.is_all_durable() {
            true => self.checkpointer.begin(purpose, frontier, self.log.durable_end()),
            false => None,
        }
    }

    /// Has checkpoints keep the conflict ledger within [`CheckpointConfig::ledger`](crate::CheckpointConfig::ledger).
    /// To be called every second or so, with the milliseconds since 1970: it reads nothing, and before the first call
    /// nothing is forgotten.
    ///
    /// Every ten minutes it makes one due if a bound may be exceeded by a sixteenth. Of those that come anyway the first
    /// sees to it, and then one whenever half of the bound was added.
    pub fn review_ledger(&mut self, now_ms: u64) {
        self.checkpointer.review_ledger(now_ms);
    }

    /// Whether nothing is staged, and all that is visible is durable.
    fn is_all_durable(&self) -> bool {
        if seeded_bug("checkpoint-of-what-is-staged") {
            return self.staged_records.is_empty();
        }
        self.staged_records.is_empty() && self.log.staged_end() == self.log.durable_end()
    }

    /// Lets go of what a checkpoint has written.
    ///
    /// # Panics
    /// When the checkpoint is not of this store.
    pub fn finish_checkpoint(&mut self, done: CheckpointDone) -> CheckpointSummary {
        self.held = None;
        self.checkpointer.finish(done)
    }

    /// Takes nothing more until a checkpoint was written: for lack of room on the disk the last one
    /// failed, and memory holds all it may ([`Store::is_memtable_full`]). Appends are then refused
    /// with [`StorageError::Full`].
    pub fn hold_until_checkpoint(&mut self, reason: String) {
        self.held = Some(reason);
    }

    /// Whether another checkpoint could let [`Store::remove_log_before`] remove more.
    pub fn checkpoint_may_free_log(&self) -> bool {
        self.checkpointer.before_last().is_none_or(|before_last| before_last < self.log.durable_end())
    }

    /// How far the state holds the log.
    pub fn checkpointed(&self) -> LogPosition {
        self.checkpointer.last().position
    }

    /// Removes the log's segments that lie wholly before `floor`, the caller's reason to keep any,
    /// before what is pinned ([`Store::pin`]), and before the checkpoint before last, without which a state that rolls back once could not
    /// be brought up again. Returns the numbers of those removed: none before there was a
    /// checkpoint since the start.
    ///
    /// That they may be gone is noted first, in `log.toml`: a log that begins later than noted there
    /// has lost segments, and does not open.
    ///
    /// # Errors
    /// [`LogError::Full`] when there is no room for the note: nothing was removed, and it may be tried
    /// again. Any other: the note could not be written or the log could not remove a file, and it
    /// takes nothing more until it is opened again.
    pub fn remove_log_before(&mut self, floor: LogPosition) -> Result<Vec<u64>, LogError> {
        let Some(before_last) = self.checkpointer.before_last() else { return Ok(Vec::new()) };
        let needed = if seeded_bug("log-cut-to-last-checkpoint") { self.checkpointed() } else { before_last };
        let keep = needed.min(floor).min(self.pins.earliest().unwrap_or(floor));
        let Some(begins) = self.log.first_kept(keep) else { return Ok(Vec::new()) };
        // Whether the note is the old one or the new, nothing is missing yet.
        let noted = write_log_begins(&self.data, begins).map_err(LogError::ahead("write", LOG_BEGINS));
        if let Err(error @ LogError::Write { .. }) = &noted {
            self.log.poison(error.to_string());
        }
        noted?;
        self.log.remove_segments_before(keep)
    }

    /// Holds on to what a walk over the records needs that begins now, when `frontier` is that of all
    /// that was appended: for a donor of a snapshot, which reads records by [`Store::reader`] and then
    /// the log behind [`Pin::position`] by [`Store::log_reader`].
    ///
    /// To be called right after [`Store::sync`]: `None` is the answer while anything is staged or
    /// visible and not durable.
    pub fn pin(&mut self, frontier: &Frontier) -> Option<Pin> {
        self.is_all_durable().then(|| self.pins.pin(frontier, self.log.durable_end()))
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

    fn append(&mut self, write_set: &Bytes, before: &ChainHeads) -> Result<LogPosition, StorageError> {
        #[cfg(feature = "seeded-bugs")]
        if self.bugs.absorb_removed_at_once {
            self.staged_records.drop_void_absorb(before.applied());
        }
        if let Some(reason) = &self.held {
            return Err(StorageError::Full(reason.clone()));
        }
        let end = self.log.append(write_set, before).map_err(|error| match error {
            LogError::Full { .. } => StorageError::Full(error.to_string()),
            failed => storage_error(failed),
        })?;
        self.checkpointer.note_logged(write_set.len());
        Ok(end)
    }

    fn has_room(&mut self, write_set_bytes: usize, before: &ChainHeads) -> Result<bool, StorageError> {
        Ok(self.held.is_none() && self.log.has_room(write_set_bytes, before).map_err(storage_error)?)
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
