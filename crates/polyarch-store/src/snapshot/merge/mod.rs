//! Merging of a received snapshot with the local records, concurrently with the running store and without the network.
//!
//! 1. The store's own records, as its readers see them while it goes on, and the snapshot's are
//!    merged, both in order of keys, into a new state: each record under C, what was applied here when
//!    the join began, with the snapshot's under V, what the donor had applied when its walk began. A
//!    key that one side does not have is an empty record. The result goes with C ⊔ V. Of the conflict
//!    ledger behind them all that either side knows is kept, with the values that one side still had and a write of the
//!    other had already settled. Which records are in conflict is noted anew.
//! 2. Over it the donor's log from V to W is applied, then the own log from where C was to its end.
//!    Both sides' records may be newer than C and V; that does no harm, since both sides kept their
//!    absorb entries and their log from there on (a [`Pin`]).
//! 3. Between two groups of writes, with nothing staged, the rest of the own log is applied, and in one
//!    durable step the new state takes the old one's place ([`Store::adopt`](crate::Store::adopt)).
//!
//! Neither half may be seen before the whole: records of step 1 show values beyond C ⊔ V until the
//! logs are applied. So readers go on with the old state until step 3, and a crash before that finds
//! the old state and the snapshot's file, with which the join begins again.

mod writer;

use std::cmp::Ordering;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::{mem, thread};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Hlc, Origin, Record, seeded_bug};
use polyarch_protocol::{
    ChainHeads, Frontier, LogPosition, LogReadError, LogSource, Settled, StorageError, WriteSet, WriteSetError,
    is_of_the_ledger, is_open_entry,
};

use self::writer::Writer;
use crate::checkpointer::{CheckpointConfig, CheckpointError, Checkpointer, Purpose};
use crate::files::{Directory, Files, LogFile};
use crate::log::LogReader;
use crate::memtable::Entry;
use crate::memtable::published::{Published, StateReader};
use crate::memtable::staged::StagedRecords;
use crate::pins::Pin;
use crate::snapshot::{SnapshotError, SnapshotReceiver, SnapshotRecordReader};
use crate::state::{Checkpoint, Provenance, ScanBudget, ScanRange, StateError, StateStore, Succession, panic_message};

const PAGE_RECORDS_MAX: usize = 1_024;
/// Records, and bytes of write sets, that are changed between two publications.
const REPLAY_RECORDS: usize = 1_024;
const REPLAY_BYTES: usize = 8 << 20;
/// Bytes of the own log that are read at once.
const LOG_BYTES: usize = 1 << 20;
/// The own log is followed in rounds until one has no more write sets than this: the rest is left for
/// the adoption, while which nobody writes.
const REST_WRITE_SETS: u64 = 512;
/// Rounds at most, should writers be faster.
const ROUNDS_MAX: u32 = 32;

/// How much a join does at once: what it takes of memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinConfig {
    /// Bytes of own records that are read at once, about. Default 1 MiB.
    pub page_bytes: usize,
    /// Bytes of joined records that are written at once; behind each such batch the join asks whether
    /// to go on. Default 8 MiB.
    pub batch_bytes: usize,
    /// Bytes of joined records after which the new state is flushed. Default 16 MiB.
    pub flush_bytes: usize,
}

impl Default for JoinConfig {
    fn default() -> Self {
        Self { page_bytes: 1 << 20, batch_bytes: 8 << 20, flush_bytes: 16 << 20 }
    }
}

/// What a join is at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinPhase {
    /// The records of both sides are merged.
    Records,
    /// The snapshot's log is applied.
    SnapshotLog,
    /// The own log is applied.
    OwnLog,
}

/// How far a join is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct JoinProgress {
    /// What it is at.
    pub phase: JoinPhase,
    /// Records that were written.
    pub records: u64,
    /// Write sets of both logs that were looked at.
    pub write_sets: u64,
}

/// Why a snapshot was not joined. The store is as it was, and so is the snapshot's file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// It was told to stop.
    #[error("the snapshot merge was stopped because the node is stopping or disk space is low")]
    Stopped,
    /// The snapshot's file cannot be read.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// A state cannot be read, or the new one not be written.
    #[error(transparent)]
    State(#[from] StateError),
    /// The new state did not take what the logs changed.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// A record cannot be read while a log is applied.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The own log cannot be read.
    #[error(transparent)]
    Log(#[from] LogReadError),
    /// One of the logs holds what no node may have written.
    #[error("a log contains an invalid write set: {0}")]
    WriteSet(#[from] WriteSetError),
    /// One of the logs does not follow on the records.
    #[error("a log continues with {dot}, but the records are at seq {applied} of that origin")]
    Gap {
        /// The write set.
        dot: Dot,
        /// What was applied of its origin.
        applied: u64,
    },
    /// The two sides do not hold the same history of an origin.
    #[error("the snapshot and this node have different histories of {0}")]
    Fork(Origin),
    /// The snapshot does not add up to what it ends with.
    #[error("the snapshot is missing write sets of {0} that it claims to contain")]
    Incomplete(Origin),
    /// The job panicked, or there was no thread to run it.
    #[error("the snapshot merge was abandoned: {0}")]
    Abandoned(String),
}

impl JoinError {
    /// Whether the snapshot is at fault: to join it again would fail again, and another is to be
    /// fetched, from another donor if possible.
    pub fn is_of_the_snapshot(&self) -> bool {
        match self {
            Self::Snapshot(error) => !matches!(error, SnapshotError::Io { .. }),
            Self::WriteSet(_) | Self::Gap { .. } | Self::Fork(_) | Self::Incomplete(_) => true,
            _ => false,
        }
    }
}

/// A join that is to be run, on a thread of its own: it takes as long as to read and write all
/// records of both sides. Writers and readers do not wait for it. Memory is bounded by two batches of
/// records and what the checkpoint configuration gives a memtable.
///
/// It holds all it needs. Dropped without being run, it leaves everything as it was.
#[must_use]
pub struct JoinJob<F: Files, S: StateStore> {
    pub(crate) snapshot: SnapshotReceiver<F>,
    pub(crate) records: StateReader<S>,
    pub(crate) log: LogReader<F>,
    pub(crate) pin: Pin,
    pub(crate) succession: Arc<dyn Succession<S>>,
    pub(crate) config: JoinConfig,
    pub(crate) checkpoint: CheckpointConfig,
    /// Seeded bug: the donor's log is not applied, as if one applied-set could be that of a walk.
    #[cfg(feature = "seeded-bugs")]
    pub(crate) leaves_out_log: bool,
    pub(crate) running: Arc<()>,
}

/// A joined state, with all but the last of the own log. The store takes it with
/// [`Store::adopt`](crate::Store::adopt); dropped, it is removed.
#[must_use]
pub struct Joined<F: Files, S: StateStore> {
    replay: Replay<S>,
    /// Where the own log goes on that was not applied yet.
    position: LogPosition,
    log: LogReader<F>,
    pub(crate) snapshot: SnapshotReceiver<F>,
    pub(crate) pin: Pin,
    // Behind all that has the new state open.
    next: NextState<S>,
    _running: Arc<()>,
}

/// A state that is being made. Dropped before it is adopted, it is removed.
pub(crate) struct NextState<S: StateStore> {
    state: Option<Arc<S>>,
    succession: Arc<dyn Succession<S>>,
}

impl<S: StateStore> NextState<S> {
    pub(crate) fn begin(succession: Arc<dyn Succession<S>>) -> Result<Self, StateError> {
        let state = Some(Arc::new(succession.begin()?));
        Ok(Self { state, succession })
    }

    pub(crate) fn state(&self) -> Arc<S> {
        Arc::clone(self.state.as_ref().expect("it is taken when the guard ends"))
    }

    /// Makes it the current state, durably.
    pub(crate) fn adopt(mut self) -> Result<Arc<S>, StateError> {
        self.succession.adopt()?;
        Ok(self.state.take().expect("it is taken here"))
    }
}

impl<S: StateStore> Drop for NextState<S> {
    fn drop(&mut self) {
        let Some(state) = self.state.take() else { return };
        // Files that are open are left for the next open to remove.
        if Arc::try_unwrap(state).map(drop).is_ok()
            && let Err(error) = self.succession.abandon()
        {
            tracing::warn!(%error, "cannot remove a partially merged state store; the next start removes it");
        }
    }
}

impl<F: Files, S: StateStore> JoinJob<F, S> {
    /// Joins. Asks `goes_on` every few thousand records and write sets.
    ///
    /// # Errors
    /// When a part cannot be read or written, the snapshot is not what it says, `goes_on` said no, or
    /// the job panicked: whoever waits for the result has one in every case. The snapshot's file is
    /// still there ([`Store::pending_snapshot`](crate::Store::pending_snapshot)).
    pub fn run(self, mut goes_on: impl FnMut(&JoinProgress) -> bool) -> Result<Joined<F, S>, JoinError> {
        // What a panic leaves half made is a state that nobody has seen.
        catch_unwind(AssertUnwindSafe(|| self.join(&mut goes_on)))
            .unwrap_or_else(|panic| Err(JoinError::Abandoned(panic_message(&*panic))))
    }

    fn join(self, goes_on: &mut dyn FnMut(&JoinProgress) -> bool) -> Result<Joined<F, S>, JoinError> {
        let leaves_out_log = self.leaves_out_log();
        let Self { snapshot, records, log, pin, succession, config, checkpoint, running, .. } = self;
        let next = NextState::begin(succession)?;
        let mut told = Told { goes_on, progress: JoinProgress::new() };
        let start = &snapshot.begun().start;
        let mut reader = snapshot.reader()?;
        // Seeded bug: the records are taken for those of the donor's end.
        let end = snapshot.heads().filter(|_| seeded_bug("join-under-the-end")).unwrap_or(&start.heads);
        let hlc = pin.start().hlc.max(start.hlc);
        let ours = Sides { applied: pin.start().heads.applied(), other_applied: end.applied(), hlc };
        let state = next.state();
        let (digest, absorbing) = thread::scope(|scope| {
            let mut writer = Writer::new(scope, &*state, &config);
            let own = records.iter(ScanRange::with_ledger(), ScanBudget::new(PAGE_RECORDS_MAX, config.page_bytes));
            ours.merge(own, &mut reader, &mut writer, &mut told)?;
            Ok::<_, JoinError>(writer.finish()?)
        })?;
        let frontier = pin.start().join(start, digest).map_err(|forked| JoinError::Fork(forked.0))?;

        let position = pin.position();
        let provenance = Provenance::Joining;
        let held = Checkpoint { position, frontier: frontier.clone(), absorbing, provenance, ..Checkpoint::default() };
        let mut replay = Replay::new(state, checkpoint, held);
        told.phase(JoinPhase::SnapshotLog)?;
        if !leaves_out_log {
            while let Some(write_sets) = reader.next_write_sets()? {
                told.apply(&mut replay, &write_sets)?;
            }
            check_end(&replay.frontier, snapshot.heads())?;
        }
        told.phase(JoinPhase::OwnLog)?;
        let mut joined = Joined { replay, position, log, snapshot, pin, next, _running: running };
        for _ in 0..ROUNDS_MAX {
            if joined.follow(Some(&mut told))? <= REST_WRITE_SETS {
                break;
            }
        }
        let position = joined.position;
        joined.replay.checkpoint(position, Provenance::Joining)?;
        Ok(joined)
    }

    #[cfg(feature = "seeded-bugs")]
    fn leaves_out_log(&self) -> bool {
        self.leaves_out_log
    }

    #[cfg(not(feature = "seeded-bugs"))]
    fn leaves_out_log(&self) -> bool {
        false
    }
}

/// Whether the snapshot held what it says at its end.
fn check_end(frontier: &Frontier, end: Option<&ChainHeads>) -> Result<(), JoinError> {
    for (origin, theirs) in end.into_iter().flat_map(ChainHeads::iter) {
        let ours = frontier.heads.head(origin);
        if ours.seq < theirs.seq {
            return Err(JoinError::Incomplete(origin));
        }
        if ours.seq == theirs.seq && ours.hash != theirs.hash {
            return Err(JoinError::Fork(origin));
        }
    }
    Ok(())
}

impl<F: Files, S: StateStore> Joined<F, S> {
    /// Applies the own log that has become durable; says how many write sets it had.
    fn follow(&mut self, mut told: Option<&mut Told<'_>>) -> Result<u64, JoinError> {
        let end = self.log.durable_end();
        let mut count = 0;
        while self.position < end {
            let batch = self.log.read(self.position, LOG_BYTES)?;
            if batch.write_sets.is_empty() {
                break;
            }
            match &mut told {
                Some(told) => told.apply(&mut self.replay, &batch.write_sets)?,
                None => self.replay.apply_all(&batch.write_sets)?,
            }
            count += batch.write_sets.len() as u64;
            self.position = batch.next;
        }
        Ok(count)
    }

    /// Applies the rest of the own log, which ends at `end` and adds up to `own`, and writes all of it
    /// to the new state.
    pub(crate) fn complete(&mut self, end: LogPosition, own: &ChainHeads) -> Result<(), JoinError> {
        self.follow(None)?;
        check_end(&self.replay.frontier, Some(own))?;
        // Twice, for the log lets a state roll back by one flush, and before these it is of no use.
        self.replay.checkpoint(end, Provenance::Joined(own.clone()))?;
        self.replay.checkpoint(end, Provenance::Joined(own.clone()))
    }

    /// W of the snapshot: what its donor had at its end.
    pub fn snapshot_heads(&self) -> &ChainHeads {
        self.snapshot.heads().expect("only a whole snapshot is joined")
    }

    /// What it adds up to, as far as the own log was applied.
    pub(crate) fn heads(&self) -> &ChainHeads {
        &self.replay.frontier.heads
    }

    /// Makes it the current state, durably, and gives it away.
    pub(crate) fn adopt(self) -> Result<Adopted<F, S>, StateError> {
        let Self { replay, snapshot, mut next, .. } = self;
        next.succession.adopt()?;
        let state = next.state.take().expect("it is taken here");
        let held = Checkpoint::clone(replay.checkpointer.last());
        Ok(Adopted { state, held, snapshot })
    }
}

/// What was adopted.
pub(crate) struct Adopted<F: Files, S> {
    pub(crate) state: Arc<S>,
    pub(crate) held: Checkpoint,
    pub(crate) snapshot: SnapshotReceiver<F>,
}

/// A state that was current before, until it is removed from the disk.
///
/// Readers that found it current may still read it. Give it to a thread in the background, where
/// [`RetiredState::remove`] takes as long as it takes to delete its files. Dropped, it is removed at the
/// next start.
#[must_use]
pub struct RetiredState<S> {
    pub(crate) state: Arc<S>,
    pub(crate) succession: Arc<dyn Succession<S>>,
}

impl<S: StateStore> RetiredState<S> {
    /// Closes and removes it; gives it back as long as somebody reads it: try again later.
    ///
    /// # Errors
    /// When it cannot be removed; the next start does.
    pub fn remove(self) -> Result<Option<Self>, StateError> {
        match Arc::try_unwrap(self.state) {
            // Closed before its files go, for a backend may still write some.
            Ok(state) => {
                drop(state);
                self.succession.remove_previous()?;
                Ok(None)
            }
            Err(state) => Ok(Some(Self { state, ..self })),
        }
    }
}

impl JoinProgress {
    fn new() -> Self {
        Self { phase: JoinPhase::Records, records: 0, write_sets: 0 }
    }
}

/// Whoever is told how far the join is.
struct Told<'a> {
    goes_on: &'a mut dyn FnMut(&JoinProgress) -> bool,
    progress: JoinProgress,
}

impl Told<'_> {
    fn phase(&mut self, phase: JoinPhase) -> Result<(), JoinError> {
        self.progress.phase = phase;
        self.ask()
    }

    fn ask(&mut self) -> Result<(), JoinError> {
        match (self.goes_on)(&self.progress) {
            true => Ok(()),
            false => Err(JoinError::Stopped),
        }
    }

    fn apply<S: StateStore>(&mut self, replay: &mut Replay<S>, write_sets: &[Bytes]) -> Result<(), JoinError> {
        replay.apply_all(write_sets)?;
        self.progress.write_sets += write_sets.len() as u64;
        self.ask()
    }
}

/// What was applied on either side when its walk began.
struct Sides<'a> {
    applied: &'a AppliedSet,
    other_applied: &'a AppliedSet,
    /// The greatest stamp of the two.
    hlc: Hlc,
}

impl Sides<'_> {
    /// Joins all records of the two sides, in order of keys.
    fn merge<L: LogFile, S: StateStore>(
        &self,
        mut ours: impl Iterator<Item = Result<Entry, StateError>>,
        theirs: &mut SnapshotRecordReader<L>,
        writer: &mut Writer<'_, '_, S>,
        told: &mut Told<'_>,
    ) -> Result<(), JoinError> {
        let nothing = Record::default();
        let (mut our, mut their) = (ours.next().transpose()?, theirs.next_record()?);
        loop {
            let order = match (&our, &their) {
                (Some((our, _)), Some((their, _))) => our.cmp(their),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return Ok(()),
            };
            let one = if order.is_le() { mem::replace(&mut our, ours.next().transpose()?) } else { None };
            let two = if order.is_ge() { mem::replace(&mut their, theirs.next_record()?) } else { None };
            let mine = one.as_ref().map_or(&nothing, |(_, record)| record);
            let other = two.as_ref().map_or(&nothing, |(_, record)| record);
            let key = one.as_ref().map(|(key, _)| key).or(two.as_ref().map(|(key, _)| key));
            let key = key.expect("one of the two is next").clone();
            if is_open_entry(&key) {
                // What is in conflict once it is joined, the writer notes.
                continue;
            }
            let joined = match is_of_the_ledger(key.as_bytes()) {
                true => Settled::united([mine, other]),
                false => {
                    let joined = mine.join(self.applied, other, self.other_applied);
                    let late = mine.absorbed_by(other).chain(other.absorbed_by(mine));
                    let left_out = late.chain(mine.siblings_parted_in(&joined));
                    let kept = left_out.filter_map(|(path, value)| Settled::of_value(&key, path, value, self.hlc));
                    kept.for_each(|entry| writer.note(&entry));
                    joined
                }
            };
            if !joined.is_empty() {
                told.progress.records += 1;
                if writer.push(key, joined)? {
                    told.ask()?;
                }
            }
        }
    }
}

/// Applies logs to a state that is being made.
struct Replay<S> {
    staged_records: StagedRecords<S>,
    checkpointer: Checkpointer<S>,
    frontier: Frontier,
    /// Bytes of write sets since records were published.
    bytes: usize,
}

impl<S: StateStore> Replay<S> {
    fn new(state: Arc<S>, config: CheckpointConfig, held: Checkpoint) -> Self {
        let published = Arc::new(Published::new(state));
        let frontier = held.frontier.clone();
        let checkpointer = Checkpointer::new(config, Arc::clone(&published), held);
        Self { staged_records: StagedRecords::new(published), checkpointer, frontier, bytes: 0 }
    }

    fn apply_all(&mut self, write_sets: &[Bytes]) -> Result<(), JoinError> {
        write_sets.iter().try_for_each(|bytes| self.apply(bytes))
    }

    /// Applies a write set, unless it is applied already.
    fn apply(&mut self, bytes: &Bytes) -> Result<(), JoinError> {
        let dot = WriteSet::peek_dot(bytes)?;
        let applied = self.frontier.heads.applied().seq(dot.origin);
        if dot.seq <= applied {
            return Ok(());
        }
        if dot.seq != applied + 1 {
            return Err(JoinError::Gap { dot, applied });
        }
        let write_set = WriteSet::decode(bytes)?;
        let _counted_when_it_was_new = self.frontier.apply(&mut self.staged_records, &write_set, bytes)?;
        self.checkpointer.note_logged(bytes.len());
        self.bytes += bytes.len();
        if self.staged_records.len() >= REPLAY_RECORDS || self.bytes >= REPLAY_BYTES {
            self.publish();
            if self.checkpointer.is_due() {
                let position = self.checkpointer.last().position;
                self.checkpoint(position, Provenance::Joining)?;
            }
        }
        Ok(())
    }

    fn publish(&mut self) {
        self.staged_records.publish();
        self.bytes = 0;
    }

    /// Writes all that was applied to the state.
    fn checkpoint(&mut self, position: LogPosition, provenance: Provenance) -> Result<(), JoinError> {
        self.publish();
        let purpose = Purpose::<Directory>::Join(provenance);
        let job = self.checkpointer.begin(purpose, &self.frontier, position);
        let job = job.expect("one is finished before the next begins, and none that failed is followed by another");
        let _counted = self.checkpointer.finish(job.run()?);
        Ok(())
    }
}
