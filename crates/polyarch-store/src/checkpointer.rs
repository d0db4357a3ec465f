//! Checkpoints, which move records from the memtable to the state store.
//!
//! A checkpoint has three steps. [`Checkpointer::begin`] freezes the records that are published and durable in the log,
//! together with the frontier at that moment. [`CheckpointJob::run`] writes them to the state store on any thread: one
//! sorted batch with its metadata, a flush, and then the marker in `checkpoint.toml`. [`Checkpointer::finish`] releases
//! the frozen generation. A failed checkpoint keeps the generation, so reads miss nothing, and the same generation is
//! retried later.
//!
//! A checkpoint also removes obsolete (*void*) absorb entries: those whose dot is in the **previous** checkpoint's
//! applied-set. Replay never starts before that checkpoint, so their dots are never applied again. The applied-set of
//! the running checkpoint would be too new: until its flush completes, a crash returns to the previous checkpoint, and
//! a backend whose batches are not atomic would then contain the new records. Entries that a [`Pin`](crate::Pin)
//! retains also stay. A record with such an entry may never be written again, so the metadata has an index of the
//! records with absorb entries.
//!
//! Some checkpoints also prune the oldest entries of the conflict ledger (`ledger/retention.rs`).
//!
//! If many writes conflict, the ledger would fill the memtable long before the records do, and cause the records to be
//! written repeatedly. Resolved entries are therefore *spilled*: a checkpoint writes only them, leaves the position
//! unchanged, and records their extent in [`Checkpoint::spilled`].

use std::collections::BTreeSet;
use std::io;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};

use polyarch_crdt::{AppliedSet, Record, seeded_bug};
use polyarch_model::frontier::Frontier;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::storage::LogPosition;

use crate::files::{Files, is_full};
use crate::ledger::SortedRuns;
use crate::ledger::retention::{Extent, LedgerBounds, PruneSchedule, Pruned, Pruning};
use crate::markers::{CHECKPOINT, write_mark};
use crate::memtable::published::Published;
use crate::memtable::{Generation, newest_first};
use crate::pins::Pins;
use crate::space::{Budget, Shortage};
use crate::state::{BatchEntry, BatchRecord, Checkpoint, Provenance, StateError, StateStore, panic_message};

/// When a checkpoint is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointConfig {
    /// The bytes of published records that are not in the state store. Default 64 MiB; about twice that is in memory
    /// while a checkpoint runs. The conflict ledger can use another 50 %.
    pub memtable_bytes_max: usize,
    /// The hard limit of those records while a checkpoint runs or fails, as a multiple of `memtable_bytes_max`. At the
    /// limit, writers wait for the checkpoint ([`Store::is_memtable_full`](crate::Store::is_memtable_full)). If it
    /// fails, the node accepts no more writes. If the cause is a full disk, writes resume once a checkpoint succeeds.
    /// Default 4.
    pub memtable_times_max: usize,
    /// The bytes of write sets in the log that are not in the state store, and that a restart has to replay. Default
    /// 256 MiB.
    pub log_bytes_max: u64,
    /// The bytes of write sets after which a failed checkpoint is retried. Default 16 MiB.
    pub retry_log_bytes: u64,
    /// The size at which the conflict ledger's journal is [spilled](CheckpointSummary::is_spill). A reader of the
    /// ledger scans the entire journal and looks into each SSTable, and a smaller journal produces more SSTables.
    /// Default 16 MiB.
    pub journal_bytes_max: usize,
    /// The retention limits of the conflict ledger: see [`Store::review_ledger`](crate::Store::review_ledger). Default:
    /// none.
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

/// Why a checkpoint failed. Its data is still in the log and visible to reads, and it is retried after enough further
/// writes.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// The state store did not write the records, or not durably.
    #[error("checkpoint failed; its records remain in the log and in memory: {0}")]
    State(#[from] StateError),
    /// The state store has the records, but `checkpoint.toml` could not be updated.
    #[error("the checkpoint was written, but {CHECKPOINT} could not be updated: {0}")]
    Mark(io::Error),
    /// The disk has less free space than the records need. Nothing was written.
    #[error(
        "not enough disk space for a checkpoint: {free_bytes} bytes are free and it needs up to {needed_bytes}; \
         its records remain in the log and in memory"
    )]
    Full {
        /// The most space that the checkpoint can need.
        needed_bytes: u64,
        /// The free space.
        free_bytes: u64,
    },
    /// It is unknown whether the copy of a [rewrite](crate::RewriteJob) was installed. The store accepts no more writes.
    #[error("the rewritten state store may not have been installed: {0}; check the disk and restart the node")]
    Install(StateError),
    /// The job panicked, or there was no thread to run it.
    #[error("checkpoint was abandoned ({0}); its records remain in the log and in memory")]
    Abandoned(String),
}

impl From<Shortage> for CheckpointError {
    fn from(Shortage { needed_bytes, free_bytes }: Shortage) -> Self {
        Self::Full { needed_bytes, free_bytes }
    }
}

impl CheckpointError {
    /// Whether the cause is a full disk.
    pub fn is_full(&self) -> bool {
        match self {
            Self::Full { .. } => true,
            Self::State(error) => error.is_full(),
            Self::Mark(error) => is_full(error),
            Self::Install(_) | Self::Abandoned(_) => false,
        }
    }
}

/// Schedules checkpoints, one at a time, and tracks the latest ones.
pub(crate) struct Checkpointer<S> {
    config: CheckpointConfig,
    published: Arc<Published<S>>,
    last: Arc<Checkpoint>,
    // Unknown after a start.
    before_last: Option<LogPosition>,
    frozen: Option<Frozen>,
    /// A higher limit of the memtable, until a checkpoint leaves it small again.
    raised_limit: usize,
    log_bytes: u64,
    retry_at_log_bytes: u64,
    // The number of further checkpoints that are due regardless of writes.
    requested: u8,
    // Set by the first review.
    ledger: Option<PruneSchedule>,
    // The buffer of the last spill's runs (a few MiB), which the next spill reuses. A checkpoint frees it.
    runs_memory: Vec<u8>,
}

/// Which state store a checkpoint is written to.
pub(crate) enum Purpose<F> {
    /// The current state store. `checkpoint.toml` in this directory records its position, and pinned entries stay.
    Current(F, Pins, Option<Budget>),
    /// The target of a snapshot merge. Recovery never returns to its checkpoints, so no marker records them. Its write
    /// sets are never applied again, so pins do not apply.
    Join(Provenance),
}

struct Frozen {
    generation: Arc<Generation>,
    /// Whether the generation contains only resolved ledger entries.
    is_spill: bool,
    position: LogPosition,
    frontier: Frontier,
    // Alive as long as the job or its result exists.
    running: Weak<()>,
}

impl<S: StateStore> Checkpointer<S> {
    /// Continues from the state store's checkpoint.
    pub(crate) fn new(config: CheckpointConfig, published: Arc<Published<S>>, held: Checkpoint) -> Self {
        Self {
            ledger: None,
            runs_memory: Vec::new(),
            config,
            published,
            last: Arc::new(held),
            before_last: None,
            frozen: None,
            raised_limit: 0,
            log_bytes: 0,
            retry_at_log_bytes: 0,
            requested: 0,
        }
    }

    /// Counts bytes that were appended to the log.
    pub(crate) fn note_logged(&mut self, write_set_bytes: usize) {
        self.log_bytes += write_set_bytes as u64;
    }

    /// See [`Store::review_ledger`](crate::Store::review_ledger).
    pub(crate) fn review_ledger(&mut self, now_ms: u64) {
        let Some(bounds) = self.config.ledger else { return };
        let ledger = self.ledger.get_or_insert_with(|| PruneSchedule::new(bounds, now_ms));
        if ledger.review(self.published.memtable.settled_extent(), now_ms) {
            // Retry a failed checkpoint even if there are no writes.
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

    /// Whether a checkpoint should begin.
    pub(crate) fn is_due(&self) -> bool {
        let (bytes_max, (bytes, ledger_bytes)) =
            (self.config.memtable_bytes_max, self.published.memtable.active_bytes_split());
        // Without this allowance, conflicts would cause the records to be written sooner and more often, which costs
        // more than the rest of the ledger.
        let much_in_memory = bytes + ledger_bytes.saturating_sub(bytes_max / 2) >= bytes_max;
        let much_in_log = self.log_bytes >= self.config.log_bytes_max;
        let much_in_ledger = self.ledger.as_ref().is_some_and(PruneSchedule::is_due);
        let may_begin = self.log_bytes >= self.retry_at_log_bytes;
        self.is_full() || (much_in_memory || much_in_log || much_in_ledger || !self.is_idle()) && may_begin
    }

    /// Whether the memtable has reached its hard limit.
    pub(crate) fn is_full(&self) -> bool {
        self.published.memtable.bytes() >= self.memtable_limit()
    }

    pub(crate) fn memtable_limit(&self) -> usize {
        self.config.memtable_bytes_max.saturating_mul(self.config.memtable_times_max).max(self.raised_limit)
    }

    pub(crate) fn raise_memtable_limit(&mut self, bytes: usize) {
        self.raised_limit = bytes;
    }

    /// The bytes of log since the last checkpoint began.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    /// The position of the second to last checkpoint. The log must reach back to it in case the state store rolls back.
    pub(crate) fn before_last(&self) -> Option<LogPosition> {
        self.before_last
    }

    /// The position and frontier of the state store.
    pub(crate) fn last(&self) -> &Checkpoint {
        &self.last
    }

    /// Begins a checkpoint of the published records, or retries the frozen generation after a failure. Returns `None`
    /// while a checkpoint is running.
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

    /// Gives up the retry of a failed checkpoint, so that the next one has its records together with the later ones.
    pub(crate) fn thaw(&mut self) {
        assert!(!self.is_running(), "a generation is thawed while no job writes it");
        self.frozen = None;
        self.published.memtable.thaw();
    }

    /// Begins a spill if one is due. `frontier` must match the published records.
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

    /// A job for the frozen generation, unless one is running.
    fn job<F: Files>(&mut self, purpose: Purpose<F>) -> Option<CheckpointJob<F, S>> {
        let (frozen, running) =
            (self.frozen.as_mut().filter(|frozen| frozen.running.strong_count() == 0)?, Arc::new(()));
        frozen.running = Arc::downgrade(&running);
        self.retry_at_log_bytes = self.log_bytes + self.config.retry_log_bytes;
        let previous = Arc::clone(&self.last);
        let checkpointed = previous.frontier.heads.applied();
        let (void, pruning) = match &purpose {
            Purpose::Current(_, pins, _) => {
                let settled = frozen.generation.settled().extent();
                (pins.void(checkpointed), self.ledger.as_ref().and_then(|ledger| ledger.pruning(settled)))
            }
            Purpose::Join(_) => (checkpointed.clone(), None),
        };
        Some(CheckpointJob {
            purpose,
            published: Arc::clone(&self.published),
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

    /// Whether a job is running or its result has not been returned.
    pub(crate) fn is_running(&self) -> bool {
        self.frozen.as_ref().is_some_and(|frozen| frozen.running.strong_count() > 0)
    }

    pub(crate) fn config(&self) -> &CheckpointConfig {
        &self.config
    }

    /// Processes the result of a job.
    pub(crate) fn finish(&mut self, done: CheckpointDone) -> CheckpointSummary {
        let frozen = self.frozen.take().filter(|frozen| frozen.running.ptr_eq(&Arc::downgrade(&done.running)));
        let frozen = frozen.expect("a checkpoint is finished by the store that began it");
        if self.published.memtable.active_bytes() < self.config.memtable_bytes_max {
            self.raised_limit = 0;
        }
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

/// A checkpoint that is ready to be written, on any thread.
///
/// The job is self-contained. If it fails or is dropped without being run, the checkpoint can begin again.
#[must_use]
pub struct CheckpointJob<F, S> {
    purpose: Purpose<F>,
    published: Arc<Published<S>>,
    generation: Arc<Generation>,
    is_spill: bool,
    position: LogPosition,
    frontier: Frontier,
    previous: Arc<Checkpoint>,
    /// Absorb entries of these dots are removed.
    void: AppliedSet,
    pruning: Option<Pruning>,
    runs_memory: Vec<u8>,
    running: Arc<()>,
}

/// A written checkpoint. Return it to the store, which then releases the frozen generation.
#[must_use]
pub struct CheckpointDone {
    checkpoint: Checkpoint,
    summary: CheckpointSummary,
    /// The bytes of the records that it wrote into the current state store.
    pub(crate) record_bytes: u64,
    /// The disk space that a copy of the state store takes now, if it is known.
    pub(crate) copy_bytes: Option<u64>,
    /// The entries that the checkpoint added to the ledger.
    settled: Extent,
    pruned: Option<Pruned>,
    runs_memory: Vec<u8>,
    // No other checkpoint can begin until the store receives this one.
    running: Arc<()>,
}

/// What a checkpoint did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckpointSummary {
    /// The state store contains the log up to this position.
    pub position: LogPosition,
    /// The number of records written and keys removed. A run or a block of the ledger counts as one.
    pub records: usize,
    /// How many of those were written only to remove obsolete absorb entries.
    pub cleaned: usize,
    /// Records that still hold absorb entries.
    pub absorbing: usize,
    /// Whether the checkpoint wrote only resolved ledger entries and left the position unchanged.
    pub is_spill: bool,
}

impl<F: Files, S: StateStore> CheckpointJob<F, S> {
    /// Writes the checkpoint. The call blocks on the disk, but writers and readers do not wait for it.
    ///
    /// # Errors
    /// If the state store or `checkpoint.toml` could not be written, or the job panicked. The caller always gets a
    /// result.
    pub fn run(self) -> Result<CheckpointDone, CheckpointError> {
        // The frozen generation is immutable, so a panic leaves nothing half changed.
        catch_unwind(AssertUnwindSafe(|| self.write_in_place()))
            .unwrap_or_else(|panic| Err(CheckpointError::Abandoned(panic_message(&*panic))))
    }

    /// A state store that runs out of space can be unusable, even for reads, until the node restarts. The space is therefore
    /// checked first. The records' size in memory is roughly an upper bound of their size on disk.
    fn write_in_place(self) -> Result<CheckpointDone, CheckpointError> {
        let state = self.published.memtable.state();
        let record_bytes = self.generation.bytes() as u64;
        let budget = match &self.purpose {
            Purpose::Current(_, _, budget) => budget.clone(),
            Purpose::Join(_) => None,
        };
        let needed_bytes = state.flush_bytes().saturating_add(record_bytes);
        let free_bytes = self.free_bytes();
        if free_bytes < needed_bytes {
            return Err(CheckpointError::Full { needed_bytes, free_bytes });
        }
        let done = self.write(|batch, checkpoint| {
            let claim =
                budget.as_ref().map(|budget| budget.claim_in_place(&*state, &batch, record_bytes)).transpose()?;
            state.apply_sorted(batch, checkpoint)?;
            if !seeded_bug("mark-without-flush") {
                state.flush()?;
            }
            drop(claim);
            Ok(budget.and_then(|budget| budget.copy_bytes(&*state)))
        })?;
        Ok(CheckpointDone { record_bytes, ..done })
    }

    /// Builds the batch and the metadata. `store` makes them durable, and returns the space that a copy of the result takes.
    pub(crate) fn write(
        mut self,
        store: impl FnOnce(Vec<BatchEntry>, &Checkpoint) -> Result<Option<u64>, CheckpointError>,
    ) -> Result<CheckpointDone, CheckpointError> {
        let state = self.published.memtable.state();
        let needed_bytes = state.flush_bytes().saturating_add(self.generation.bytes() as u64);
        // The log needs space too, because it is written concurrently.
        let spare_bytes = self.free_bytes().saturating_sub(needed_bytes) / 2;
        let mut runs = SortedRuns::of(self.generation.settled(), mem::take(&mut self.runs_memory));
        let prune = |pruning: &Pruning| pruning.run(&*state, &runs, spare_bytes);
        let pruned = self.pruning.as_ref().map(prune).transpose()?;
        runs.keep_since(pruned.as_ref().map_or(0, Pruned::kept_since_ms));
        let settled = self.generation.settled().extent().with_bytes(runs.weights().map(|(_, bytes)| bytes).sum());
        let batch = match self.is_spill {
            true => Batch::after(&self.previous),
            false => Batch::of(&self.generation, &self.previous, &*state, &self.void)?,
        };
        let Batch { entries, absorbing, cleaned } = batch.with_settled(&runs, pruned.as_ref());
        let (checkpoint, is_spill) = (self.metadata(absorbing), self.is_spill);
        let (position, absorbing) = (checkpoint.position, checkpoint.absorbing.len());
        let summary = CheckpointSummary { position, records: entries.len(), cleaned, absorbing, is_spill };
        let copy_bytes = store(entries, &checkpoint)?;
        if let (Purpose::Current(data, ..), false) = (&self.purpose, is_spill) {
            write_mark(data, position).map_err(CheckpointError::Mark)?;
        }
        Ok(CheckpointDone {
            checkpoint,
            summary,
            record_bytes: 0,
            copy_bytes,
            settled,
            pruned,
            runs_memory: runs.into_memory(),
            running: self.running,
        })
    }

    /// The state store's metadata after this checkpoint.
    fn metadata(&self, absorbing: BTreeSet<RecordKey>) -> Checkpoint {
        let (applied, previous) = (self.frontier.heads.applied(), &*self.previous);
        if self.is_spill {
            return Checkpoint { spilled: applied.clone(), ..previous.clone() };
        }
        let provenance = match &self.purpose {
            Purpose::Current(..) => Provenance::Log,
            Purpose::Join(provenance) => provenance.clone(),
        };
        // A checkpoint during replay can precede the end of the spilled entries.
        let spilled =
            if applied.includes_all(&previous.spilled) { AppliedSet::new() } else { previous.spilled.clone() };
        Checkpoint { position: self.position, frontier: self.frontier.clone(), absorbing, provenance, spilled }
    }

    fn free_bytes(&self) -> u64 {
        match &self.purpose {
            Purpose::Current(_, _, Some(budget)) => budget.disk.available_bytes(),
            Purpose::Current(data, _, None) => data.free_bytes().unwrap_or(u64::MAX),
            // A snapshot merge that runs out of space is restarted.
            Purpose::Join(_) => u64::MAX,
        }
    }
}

struct Batch<'a> {
    entries: Vec<BatchEntry<'a>>,
    absorbing: BTreeSet<RecordKey>,
    cleaned: usize,
}

impl<'a> Batch<'a> {
    /// A batch without records.
    fn after(previous: &Checkpoint) -> Self {
        Self { entries: Vec::new(), absorbing: previous.absorbing.clone(), cleaned: 0 }
    }

    /// The records of a generation and the records of `state` that have `void` absorb entries, with those entries
    /// removed.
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

    /// Adds the ledger's new and pruned runs. They sort after all records, and have no absorb entries.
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

    /// Adds a record of the state store if it has obsolete absorb entries.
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
