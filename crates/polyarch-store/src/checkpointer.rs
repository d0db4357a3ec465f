//! Moving records from the memtable to the state.
//!
//! A checkpoint freezes what is published and durable in the log, with the frontier of that very
//! moment ([`Checkpointer::begin`]); writes it to the state on any thread ([`CheckpointJob::run`]):
//! one sorted batch with its metadata, a flush, and then the mark in `checkpoint.toml`; and lets go
//! of the frozen generation ([`Checkpointer::finish`]). A failed one leaves that where it is, so
//! nothing is missing from reads, and the same generation is tried again later.
//!
//! On the way it removes *void* absorb entries: those whose dot the **previous** checkpoint's
//! applied-set includes. Replay never goes back behind that, so their dots are never applied again.
//! The applied-set of this checkpoint would be too new: until its flush is done a crash goes back
//! to the previous one, and with a backend whose batch is not atomic it would find these records.
//! Entries that a [`Pin`](crate::Pin) holds on to stay, too.
//! Nobody may ever write a record again that holds such an entry, so the metadata has an index of
//! records with absorb entries.
//!
//! Now and then it also takes the oldest out of the conflict ledger (`ledger/retention.rs`).
//!
//! Where many writes are in conflict the ledger would fill the memtable long before the records do, and have them written
//! again and again. So its settled entries are *spilled*: a checkpoint of them alone, which leaves the position where it is
//! and notes in [`Checkpoint::spilled`] how far they go.

use std::collections::BTreeSet;
use std::io;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};

use polyarch_crdt::{AppliedSet, Record, seeded_bug};
use polyarch_protocol::{Frontier, LogPosition, RecordKey};

use crate::files::{Files, is_full};
use crate::ledger::SortedRuns;
use crate::ledger::retention::{Extent, LedgerBounds, LedgerWatch, Pruned, Pruning};
use crate::marks::{CHECKPOINT, write_mark};
use crate::memtable::published::Published;
use crate::memtable::{Generation, newest_first};
use crate::pins::Pins;
use crate::state::{BatchEntry, BatchRecord, Checkpoint, Provenance, StateError, StateStore, panic_message};

/// When a checkpoint is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointConfig {
    /// Bytes of published records that are not in the state. Default 64 MiB; about twice that is
    /// held in memory while a checkpoint runs. The conflict ledger may take half as much besides.
    pub memtable_bytes_max: usize,
    /// How many times `memtable_bytes_max` those records may take at all, while a checkpoint runs
    /// or fails. Then writers wait for it ([`Store::is_memtable_full`](crate::Store::is_memtable_full)),
    /// and if it fails the node takes no more writes; for lack of room, until one succeeds. Default 4.
    pub memtable_times_max: usize,
    /// Bytes of write sets in the log that are not in the state: what a start has to replay.
    /// Default 256 MiB.
    pub log_bytes_max: u64,
    /// Bytes of write sets after which a failed checkpoint is tried again. Default 16 MiB.
    pub retry_log_bytes: u64,
    /// Bytes of the conflict ledger's journal at which it is [spilled](CheckpointSummary::is_spill). A reader of the ledger
    /// looks through all of it, and into each SSTable, of which a smaller one would make more. Default 16 MiB.
    pub journal_bytes_max: usize,
    /// What checkpoints leave of the conflict ledger: see [`Store::review_ledger`](crate::Store::review_ledger).
    /// Default: all of it.
    pub ledger: Option<LedgerBounds>,
}

impl Default for CheckpointConfig {
    fn default() -> Self {
        Self {
            memtable_bytes_max: 64 << 20,
            memtable_times_max: 4,
            log_bytes_max: 256 << 20,
            retry_log_bytes: 16 << 20,
            journal_bytes_max: 16 << 20,
            ledger: None,
        }
    }
}

/// Why a checkpoint failed. The log has all that was to be in it, reads see it, and it is tried
/// again when enough was written since.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// The state did not take the records, or not durably.
    #[error("checkpoint failed; its records remain in the log and in memory: {0}")]
    State(#[from] StateError),
    /// The state has the records, and `checkpoint.toml` does not say so.
    #[error("the checkpoint was written, but {CHECKPOINT} could not be updated: {0}")]
    Mark(io::Error),
    /// The disk has less room than the records take. Nothing was written.
    #[error(
        "not enough disk space for a checkpoint: {free_bytes} bytes are free and it needs up to {needed_bytes}; \
         its records remain in the log and in memory"
    )]
    Full {
        /// What it may take.
        needed_bytes: u64,
        /// What there is.
        free_bytes: u64,
    },
    /// The job panicked, or there was no thread to run it.
    #[error("checkpoint was abandoned ({0}); its records remain in the log and in memory")]
    Abandoned(String),
}

impl CheckpointError {
    /// Whether it failed for lack of room on the disk.
    pub fn is_full(&self) -> bool {
        match self {
            Self::Full { .. } => true,
            Self::State(error) => error.is_full(),
            Self::Mark(error) => is_full(error),
            Self::Abandoned(_) => false,
        }
    }
}

/// Decides on checkpoints, one at a time, and knows the last ones.
pub(crate) struct Checkpointer<S> {
    config: CheckpointConfig,
    published: Arc<Published<S>>,
    last: Arc<Checkpoint>,
    // Unknown after a start.
    before_last: Option<LogPosition>,
    frozen: Option<Frozen>,
    log_bytes: u64,
    retry_at_log_bytes: u64,
    // How many more are due whatever was written.
    requested: u8,
    // From the first review on.
    ledger: Option<LedgerWatch>,
    // Where the last spill wrote its runs, some MiB, for the next. A checkpoint frees it.
    runs_memory: Vec<u8>,
}

/// Which state a checkpoint is written to.
pub(crate) enum Purpose<F> {
    /// The current one, of the log: `checkpoint.toml` in this directory notes its position, and what
    /// is pinned stays.
    Current(F, Pins),
    /// One that is being joined. Nobody goes back to a checkpoint of it, so nothing notes it; and
    /// what is applied to it is never applied again, so no pin concerns it.
    Join(Provenance),
}

struct Frozen {
    generation: Arc<Generation>,
    /// Whether it has the settled entries alone.
    is_spill: bool,
    position: LogPosition,
    frontier: Frontier,
    // Alive as long as the job or its result is.
    running: Weak<()>,
}

impl<S: StateStore> Checkpointer<S> {
    /// Goes on from what the state holds.
    pub(crate) fn new(config: CheckpointConfig, published: Arc<Published<S>>, held: Checkpoint) -> Self {
        Self {
            ledger: None,
            runs_memory: Vec::new(),
            config,
            published,
            last: Arc::new(held),
            before_last: None,
            frozen: None,
            log_bytes: 0,
            retry_at_log_bytes: 0,
            requested: 0,
        }
    }

    /// Counts what went to the log.
    pub(crate) fn note_logged(&mut self, write_set_bytes: usize) {
        self.log_bytes += write_set_bytes as u64;
    }

    /// See [`Store::review_ledger`](crate::Store::review_ledger).
    pub(crate) fn review_ledger(&mut self, now_ms: u64) {
        let Some(bounds) = self.config.ledger else { return };
        let ledger = self.ledger.get_or_insert_with(|| LedgerWatch::new(bounds, now_ms));
        if ledger.review(self.published.memtable.settled_extent(), now_ms) {
            // One that failed is tried again also where nobody writes.
            self.retry_at_log_bytes = 0;
        }
    }

    /// See [`Store::request_checkpoints`](crate::Store::request_checkpoints).
    pub(crate) fn request(&mut self, count: u8) {
        self.requested = self.requested.max(count);
    }

    /// Whether none is requested, running or waiting for a retry.
    pub(crate) fn is_idle(&self) -> bool {
        self.requested == 0 && self.frozen.is_none()
    }

    /// Whether one should begin.
    pub(crate) fn is_due(&self) -> bool {
        let (bytes_max, (bytes, ledger_bytes)) =
            (self.config.memtable_bytes_max, self.published.memtable.active_bytes_parted());
        // Else conflicts would have the records written sooner and more often, which costs more than all else of the ledger.
        let much_in_memory = bytes + ledger_bytes.saturating_sub(bytes_max / 2) >= bytes_max;
        let much_in_log = self.log_bytes >= self.config.log_bytes_max;
        let much_in_ledger = self.ledger.as_ref().is_some_and(LedgerWatch::is_due);
        let may_begin = self.log_bytes >= self.retry_at_log_bytes;
        self.is_full() || (much_in_memory || much_in_log || much_in_ledger || !self.is_idle()) && may_begin
    }

    /// Whether memory holds all it may of what is not in the state.
    pub(crate) fn is_full(&self) -> bool {
        self.published.memtable.bytes() >= self.memtable_limit()
    }

    fn memtable_limit(&self) -> usize {
        self.config.memtable_bytes_max.saturating_mul(self.config.memtable_times_max)
    }

    /// The last checkpoint but one: what the log must go back to, should the state roll back.
    pub(crate) fn before_last(&self) -> Option<LogPosition> {
        self.before_last
    }

    /// The position and frontier that the state holds.
    pub(crate) fn last(&self) -> &Checkpoint {
        &self.last
    }

    /// Begins one, of what is published now; or, after a failure, once more of what was frozen
    /// then. `None` while one is running.
    pub(crate) fn begin<F: Files>(
        &mut self,
        purpose: Purpose<F>,
        frontier: &Frontier,
        position: LogPosition,
    ) -> Option<CheckpointJob<F, S>> {
        if self.frozen.is_none() {
            self.log_bytes = 0;
            self.requested = self.requested.saturating_sub(1);
            let (generation, frontier) = (self.published.memtable.freeze(), frontier.clone());
            self.frozen = Some(Frozen { generation, is_spill: false, position, frontier, running: Weak::new() });
        }
        self.job(purpose)
    }

    /// Begins a spill if one is due. `frontier` is that of what is published.
    pub(crate) fn begin_spill<F: Files>(
        &mut self,
        purpose: impl FnOnce() -> Purpose<F>,
        frontier: &Frontier,
    ) -> Option<CheckpointJob<F, S>> {
        if self.frozen.is_some() || self.published.memtable.active_settled_bytes() < self.config.journal_bytes_max {
            return None;
        }
        let (generation, frontier) = (self.published.memtable.freeze_settled(), frontier.clone());
        let position = self.last.position;
        self.frozen = Some(Frozen { generation, is_spill: true, position, frontier, running: Weak::new() });
        self.job(purpose())
    }

    /// For what is frozen, unless one is at it.
    fn job<F: Files>(&mut self, purpose: Purpose<F>) -> Option<CheckpointJob<F, S>> {
        let (frozen, running) =
            (self.frozen.as_mut().filter(|frozen| frozen.running.strong_count() == 0)?, Arc::new(()));
        frozen.running = Arc::downgrade(&running);
        self.retry_at_log_bytes = self.log_bytes + self.config.retry_log_bytes;
        let previous = Arc::clone(&self.last);
        let checkpointed = previous.frontier.heads.applied();
        let (void, pruning) = match &purpose {
            Purpose::Current(_, pins) => {
                let settled = frozen.generation.settled().extent();
                (pins.void(checkpointed), self.ledger.as_ref().and_then(|ledger| ledger.pruning(settled)))
            }
            Purpose::Join(_) => (checkpointed.clone(), None),
        };
        Some(CheckpointJob {
            purpose,
            state: self.published.memtable.state(),
            generation: Arc::clone(&frozen.generation),
            is_spill: frozen.is_spill,
            position: frozen.position,
            frontier: frozen.frontier.clone(),
            previous,
            void,
            pruning,
            runs_memory: mem::take(&mut self.runs_memory),
            running,
        })
    }

    /// Whether a job is at work or its result has not come back.
    pub(crate) fn is_running(&self) -> bool {
        self.frozen.as_ref().is_some_and(|frozen| frozen.running.strong_count() > 0)
    }

    pub(crate) fn config(&self) -> &CheckpointConfig {
        &self.config
    }

    /// Takes the result of a job.
    pub(crate) fn finish(&mut self, done: CheckpointDone) -> CheckpointSummary {
        let frozen = self.frozen.take().filter(|frozen| frozen.running.ptr_eq(&Arc::downgrade(&done.running)));
        let frozen = frozen.expect("a checkpoint is finished by the store that began it");
        // The active generation must have space to grow until the next checkpoint is due.
        match !frozen.is_spill && self.published.memtable.bytes() <= self.memtable_limit() / 2 {
            true => self.published.memtable.cache_frozen(),
            false => self.published.memtable.drop_frozen(),
        }
        if let Some(ledger) = &mut self.ledger {
            ledger.finish(done.settled, done.pruned);
        }
        self.retry_at_log_bytes = 0;
        match frozen.is_spill {
            true => self.runs_memory = done.runs_memory,
            false => self.before_last = Some(self.last.position),
        }
        self.last = Arc::new(done.checkpoint);
        done.summary
    }
}

/// A checkpoint that is to be written, on a thread of its own if one likes.
///
/// It holds all it needs. Dropped without being run, or failed, it may be begun again.
#[must_use]
pub struct CheckpointJob<F, S> {
    purpose: Purpose<F>,
    state: Arc<S>,
    generation: Arc<Generation>,
    is_spill: bool,
    position: LogPosition,
    frontier: Frontier,
    previous: Arc<Checkpoint>,
    /// Absorb entries of these dots go.
    void: AppliedSet,
    pruning: Option<Pruning>,
    runs_memory: Vec<u8>,
    running: Arc<()>,
}

/// A checkpoint that was written. The store wants it back, to let go of what it froze.
#[must_use]
pub struct CheckpointDone {
    checkpoint: Checkpoint,
    summary: CheckpointSummary,
    /// What it added to the ledger.
    settled: Extent,
    pruned: Option<Pruned>,
    runs_memory: Vec<u8>,
    // Until the store has it back no other may begin.
    running: Arc<()>,
}

/// What a checkpoint did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckpointSummary {
    /// The state holds all of the log up to here.
    pub position: LogPosition,
    /// Records written, and keys removed. A run or a block of the ledger is one.
    pub records: usize,
    /// How many of those were written only to remove void absorb entries.
    pub cleaned: usize,
    /// Records that still hold absorb entries.
    pub absorbing: usize,
    /// Whether it was of the ledger's settled entries alone, and left the position where it was.
    pub is_spill: bool,
}

impl<F: Files, S: StateStore> CheckpointJob<F, S> {
    /// Writes the checkpoint. Takes as long as the disk does; neither writers nor readers wait.
    ///
    /// # Errors
    /// When the state or `checkpoint.toml` could not be written, or the job panicked: whoever waits
    /// for the result has one in every case.
    pub fn run(self) -> Result<CheckpointDone, CheckpointError> {
        // What was frozen is never changed, so a panic leaves nothing half done here.
        catch_unwind(AssertUnwindSafe(|| self.write()))
            .unwrap_or_else(|panic| Err(CheckpointError::Abandoned(panic_message(&*panic))))
    }

    fn write(mut self) -> Result<CheckpointDone, CheckpointError> {
        // The log is written meanwhile.
        let spare_bytes = self.check_room()? / 2;
        let mut runs = SortedRuns::of(self.generation.settled(), mem::take(&mut self.runs_memory));
        let prune = |pruning: &Pruning| pruning.run(&*self.state, &runs, spare_bytes);
        let pruned = self.pruning.as_ref().map(prune).transpose()?;
        runs.keep_since(pruned.as_ref().map_or(0, Pruned::kept_since_ms));
        let settled = self.generation.settled().extent().with_bytes(runs.weights().map(|(_, bytes)| bytes).sum());
        let batch = match self.is_spill {
            true => Batch::after(&self.previous),
            false => Batch::of(&self.generation, &self.previous, &*self.state, &self.void)?,
        };
        let Batch { entries, absorbing, cleaned } = batch.with_settled(&runs, pruned.as_ref());
        let (checkpoint, is_spill) = (self.metadata(absorbing), self.is_spill);
        let (position, absorbing) = (checkpoint.position, checkpoint.absorbing.len());
        let summary = CheckpointSummary { position, records: entries.len(), cleaned, absorbing, is_spill };
        self.state.apply_sorted(entries, &checkpoint)?;
        if !seeded_bug("mark-without-flush") {
            self.state.flush()?;
        }
        if let (Purpose::Current(data, _), false) = (&self.purpose, is_spill) {
            write_mark(data, position).map_err(CheckpointError::Mark)?;
        }
        Ok(CheckpointDone {
            checkpoint,
            summary,
            settled,
            pruned,
            runs_memory: runs.into_memory(),
            running: self.running,
        })
    }

    /// What the state is to say of itself afterwards.
    fn metadata(&self, absorbing: BTreeSet<RecordKey>) -> Checkpoint {
        let (applied, previous) = (self.frontier.heads.applied(), &*self.previous);
        if self.is_spill {
            return Checkpoint { spilled: applied.clone(), ..previous.clone() };
        }
        let provenance = match &self.purpose {
            Purpose::Current(..) => Provenance::Log,
            Purpose::Join(provenance) => provenance.clone(),
        };
        // A checkpoint during replay may lie before the end of what was spilled.
        let spilled =
            if applied.includes_all(&previous.spilled) { AppliedSet::new() } else { previous.spilled.clone() };
        Checkpoint { position: self.position, frontier: self.frontier.clone(), absorbing, provenance, spilled }
    }

    /// A state that meets a full disk may be of no more use until the node is restarted, and then not
    /// even read. So it is not let go so far. What the records take in memory is about what they take
    /// on the disk at most; records that rest in one page with many others may take more. Returns the bytes that
    /// are free beyond that.
    fn check_room(&self) -> Result<u64, CheckpointError> {
        // A join that meets one is begun again.
        let Purpose::Current(data, _) = &self.purpose else { return Ok(u64::MAX) };
        let needed_bytes = self.state.flush_bytes().saturating_add(self.generation.bytes() as u64);
        let free_bytes = data.free_bytes().unwrap_or(u64::MAX);
        free_bytes.checked_sub(needed_bytes).ok_or(CheckpointError::Full { needed_bytes, free_bytes })
    }
}

struct Batch<'a> {
    entries: Vec<BatchEntry<'a>>,
    absorbing: BTreeSet<RecordKey>,
    cleaned: usize,
}

impl<'a> Batch<'a> {
    /// Without any records.
    fn after(previous: &Checkpoint) -> Self {
        Self { entries: Vec::new(), absorbing: previous.absorbing.clone(), cleaned: 0 }
    }

    /// The records of a generation, and those of `state` that have `void` absorb entries; without those entries.
    fn of(
        generation: &'a Generation,
        previous: &Checkpoint,
        state: &impl StateStore,
        void: &AppliedSet,
    ) -> Result<Self, StateError> {
        let mut batch = Self { entries: Vec::with_capacity(generation.batch_len()), ..Self::after(previous) };
        for (key, record) in generation.records() {
            match record {
                Some(BatchRecord::Decoded(record)) => batch.add(key, without_void_absorb(record, void)),
                absorbs_nothing => {
                    batch.absorbing.remove(&key);
                    batch.entries.push((key, absorbs_nothing));
                }
            }
        }
        for key in previous.absorbing.iter().filter(|key| !generation.contains(key)) {
            batch.clean(key, state.get(key)?, void);
        }
        batch.entries.sort_unstable_by(|one, two| one.0.cmp(&two.0));
        Ok(batch)
    }

    /// With what the ledger gains and loses of settled conflicts. They lie behind all records, and have nothing to absorb.
    fn with_settled(mut self, runs: &SortedRuns, pruned: Option<&Pruned>) -> Self {
        let removed = pruned.into_iter().flat_map(|pruned| &pruned.removed).map(|key| (key.clone(), None));
        let added: Vec<BatchEntry<'a>> = runs.packed();
        self.entries.extend(newest_first(added.into_iter(), removed));
        self
    }

    fn add(&mut self, key: RecordKey, record: Arc<Record>) {
        match record.absorb_len() {
            0 => drop(self.absorbing.remove(&key)),
            _ => drop(self.absorbing.insert(key.clone())),
        }
        self.entries.push((key, (!record.is_empty()).then(|| record.into())));
    }

    /// Takes a record that rests in the state, if there is something to clean in it.
    fn clean(&mut self, key: &RecordKey, record: Option<Record>, void: &AppliedSet) {
        let Some(mut record) = record else {
            self.absorbing.remove(key);
            return;
        };
        if record.drop_void_absorb(void) {
            self.cleaned += 1;
            self.add(key.clone(), Arc::new(record));
        }
    }
}

fn without_void_absorb(mut record: Arc<Record>, void: &AppliedSet) -> Arc<Record> {
    if record.absorb_len() > 0 {
        Arc::make_mut(&mut record).drop_void_absorb(void);
    }
    record
}
