//! Merging of a received snapshot with the local records, concurrently with the running store and without the network.
//!
//! 1. The local records, as readers see them while the store runs, and the snapshot's records are merged in key order
//!    into a new state store. A local record is interpreted under C, the local applied-set when the merge began. A
//!    snapshot record is interpreted under V, the donor's applied-set when its scan began. A key that one side does not
//!    have is an empty record. The result has the applied-set C ⊔ V. The conflict ledger, which sorts after the
//!    records, keeps the entries of both sides, plus the values that one side still had and a write of the other had
//!    already resolved. The open entries are rebuilt.
//! 2. The donor's log from V to W is applied, and then the local log from C to its end. The records of both sides can
//!    be newer than C and V. That is harmless, because both sides retained their absorb entries and their log from
//!    there on (a [`Pin`]).
//! 3. Between two groups of writes, with nothing staged, the rest of the local log is applied, and the new state store
//!    replaces the old one in one durable step ([`Store::adopt`](crate::Store::adopt)).
//!
//! A partial result must not be visible: until the logs are applied, the records of step 1 contain values beyond C ⊔ V.
//! Readers therefore use the old state store until step 3. A crash before that leaves the old state store and the
//! snapshot's file, from which the merge restarts.

mod writer;

use std::cmp::Ordering;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use std::{mem, thread};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Hlc, Origin, Record, seeded_bug};
use polyarch_model::frontier::Frontier;
use polyarch_model::ledger::{Settled, is_of_the_ledger, is_open_entry};
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::write_set::{WriteSet, WriteSetError};
use polyarch_model::storage::{LogPosition, LogReadError, LogSource, StorageError};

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
/// The number and interval of attempts to remove a replaced state store that still has readers.
const RETIRED_TRIES: u32 = 600;
const RETIRED_RETRY: Duration = Duration::from_millis(100);
/// Records, and bytes of write sets, that are changed between two publications.
const REPLAY_RECORDS: usize = 1_024;
const REPLAY_BYTES: usize = 8 << 20;
/// Bytes of the local log that are read at a time.
const LOG_BYTES: usize = 1 << 20;
/// The local log is applied in rounds until a round has at most this many write sets. The rest is applied during the
/// installation, which blocks writes.
const REST_WRITE_SETS: u64 = 512;
/// The most rounds, in case writers are faster than the merge.
const ROUNDS_MAX: u32 = 32;

/// The batch sizes of a snapshot merge, which determine its memory use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinConfig {
    /// The approximate bytes of local records that are read at a time. Default 1 MiB.
    pub page_bytes: usize,
    /// The bytes of merged records that are written at a time. After each batch the caller can stop the merge. Default
    /// 8 MiB.
    pub batch_bytes: usize,
    /// The bytes of merged records after which the new state store is flushed. Default 16 MiB.
    pub flush_bytes: usize,
}

impl Default for JoinConfig {
    fn default() -> Self {
        Self { page_bytes: 1 << 20, batch_bytes: 8 << 20, flush_bytes: 16 << 20 }
    }
}

/// The phase of a snapshot merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinPhase {
    /// The records of both sides are merged.
    Records,
    /// The snapshot's log is applied.
    SnapshotLog,
    /// The local log is applied.
    OwnLog,
}

/// The progress of a snapshot merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct JoinProgress {
    /// The current phase.
    pub phase: JoinPhase,
    /// Records that were written.
    pub records: u64,
    /// Write sets of both logs that were processed.
    pub write_sets: u64,
}

/// Why a snapshot was not merged. The store and the snapshot's file are unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The caller stopped the merge.
    #[error("the snapshot merge was stopped because the node is stopping or disk space is low")]
    Stopped,
    /// The snapshot's file cannot be read.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// A state store cannot be read, or the new one cannot be written.
    #[error(transparent)]
    State(#[from] StateError),
    /// The changes from the logs could not be written to the new state store.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// A record cannot be read while a log is applied.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The local log cannot be read.
    #[error(transparent)]
    Log(#[from] LogReadError),
    /// One of the logs contains an invalid write set.
    #[error("a log contains an invalid write set: {0}")]
    WriteSet(#[from] WriteSetError),
    /// One of the logs does not continue from the records.
    #[error("a log continues with {dot}, but the records are at seq {applied} of that origin")]
    Gap {
        /// The write set.
        dot: Dot,
        /// The last applied seq of its origin.
        applied: u64,
    },
    /// The two sides have different histories of an origin.
    #[error("the snapshot and this node have different histories of {0}")]
    Fork(Origin),
    /// The snapshot's contents do not reach the chain heads at its end.
    #[error("the snapshot is missing write sets of {0} that it claims to contain")]
    Incomplete(Origin),
    /// The job panicked, or there was no thread to run it.
    #[error("the snapshot merge was abandoned: {0}")]
    Abandoned(String),
}

impl JoinError {
    /// Whether the snapshot is at fault. Merging it again would fail again, so another must be fetched, from another
    /// donor if possible.
    pub fn is_of_the_snapshot(&self) -> bool {
        match self {
            Self::Snapshot(error) => !matches!(error, SnapshotError::Io { .. }),
            Self::WriteSet(_) | Self::Gap { .. } | Self::Fork(_) | Self::Incomplete(_) => true,
            _ => false,
        }
    }
}

/// A snapshot merge, to be run on its own thread. It reads and writes all records of both sides. Writers and readers do
/// not wait for it. Its memory is bounded by two batches of records plus the memtable limit of the checkpoint
/// configuration.
///
/// The job is self-contained. Dropping it without running it changes nothing.
#[must_use]
pub struct JoinJob<F: Files, S: StateStore> {
    pub(crate) snapshot: SnapshotReceiver<F>,
    pub(crate) records: StateReader<S>,
    pub(crate) log: LogReader<F>,
    pub(crate) pin: Pin,
    pub(crate) succession: Arc<dyn Succession<S>>,
    pub(crate) config: JoinConfig,
    pub(crate) checkpoint: CheckpointConfig,
    /// Seeded bug: the donor's log is not applied, as if a scan had a single applied-set.
    #[cfg(feature = "seeded-bugs")]
    pub(crate) skips_log: bool,
    pub(crate) running: Arc<()>,
}

/// A merged state store that is missing only the end of the local log. [`Store::adopt`](crate::Store::adopt) installs
/// it, and dropping it removes it.
#[must_use]
pub struct Joined<F: Files, S: StateStore> {
    replay: Replay<S>,
    /// The position of the first local write set that is not applied yet.
    position: LogPosition,
    log: LogReader<F>,
    pub(crate) snapshot: SnapshotReceiver<F>,
    pub(crate) pin: Pin,
    // Declared after all fields that keep the new state store open.
    next: NextState<S>,
    _running: Arc<()>,
}

/// A state store that is being built. It is removed if it is dropped before it is installed.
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

    /// Durably installs it as the current state store.
    pub(crate) fn adopt(mut self) -> Result<Arc<S>, StateError> {
        self.succession.adopt()?;
        Ok(self.state.take().expect("it is taken here"))
    }
}

impl<S: StateStore> Drop for NextState<S> {
    fn drop(&mut self) {
        let Some(state) = self.state.take() else { return };
        // If files are still open, the next open removes them.
        if Arc::try_unwrap(state).map(drop).is_ok()
            && let Err(error) = self.succession.abandon()
        {
            tracing::warn!(%error, "cannot remove a partially merged state store; the next start removes it");
        }
    }
}

impl<F: Files, S: StateStore> JoinJob<F, S> {
    /// Runs the merge. Calls `may_continue` every few thousand records and write sets.
    ///
    /// # Errors
    /// If a part cannot be read or written, the snapshot is inconsistent, `may_continue` returned false, or the job
    /// panicked. The caller always gets a result. The snapshot's file still exists
    /// ([`Store::pending_snapshot`](crate::Store::pending_snapshot)).
    pub fn run(self, mut may_continue: impl FnMut(&JoinProgress) -> bool) -> Result<Joined<F, S>, JoinError> {
        // A panic leaves only a partial state store that no reader has seen.
        catch_unwind(AssertUnwindSafe(|| self.join(&mut may_continue)))
            .unwrap_or_else(|panic| Err(JoinError::Abandoned(panic_message(&*panic))))
    }

    fn join(self, may_continue: &mut dyn FnMut(&JoinProgress) -> bool) -> Result<Joined<F, S>, JoinError> {
        let skips_log = self.skips_log();
        let Self { snapshot, records, log, pin, succession, config, checkpoint, running, .. } = self;
        let next = NextState::begin(succession)?;
        let mut reporter = ProgressReporter { may_continue, progress: JoinProgress::new() };
        let start = &snapshot.begun().start;
        let mut reader = snapshot.reader()?;
        // Seeded bug: the records are interpreted under the donor's final applied-set.
        let end = snapshot.heads().filter(|_| seeded_bug("join-under-the-end")).unwrap_or(&start.heads);
        let hlc = pin.start().hlc.max(start.hlc);
        let ours = Sides { applied: pin.start().heads.applied(), other_applied: end.applied(), hlc };
        let state = next.state();
        let (digest, absorbing) = thread::scope(|scope| {
            let mut writer = Writer::new(scope, &*state, &config);
            let own = records.iter(ScanRange::with_ledger(), ScanBudget::new(PAGE_RECORDS_MAX, config.page_bytes));
            ours.merge(own, &mut reader, &mut writer, &mut reporter)?;
            Ok::<_, JoinError>(writer.finish()?)
        })?;
        let frontier = pin.start().join(start, digest).map_err(|forked| JoinError::Fork(forked.0))?;

        let position = pin.position();
        let provenance = Provenance::Joining;
        let held = Checkpoint { position, frontier: frontier.clone(), absorbing, provenance, ..Checkpoint::default() };
        let mut replay = Replay::new(state, checkpoint, held);
        reporter.phase(JoinPhase::SnapshotLog)?;
        if !skips_log {
            while let Some(write_sets) = reader.next_write_sets()? {
                reporter.apply(&mut replay, &write_sets)?;
            }
            check_end(&replay.frontier, snapshot.heads())?;
        }
        reporter.phase(JoinPhase::OwnLog)?;
        let mut joined = Joined { replay, position, log, snapshot, pin, next, _running: running };
        for _ in 0..ROUNDS_MAX {
            if joined.follow(Some(&mut reporter))? <= REST_WRITE_SETS {
                break;
            }
        }
        let position = joined.position;
        joined.replay.checkpoint(position, Provenance::Joining)?;
        Ok(joined)
    }

    #[cfg(feature = "seeded-bugs")]
    fn skips_log(&self) -> bool {
        self.skips_log
    }

    #[cfg(not(feature = "seeded-bugs"))]
    fn skips_log(&self) -> bool {
        false
    }
}

/// Checks that the snapshot's contents reach the chain heads at its end.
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
    /// Applies the local write sets that have become durable, and returns their number.
    fn follow(&mut self, mut reporter: Option<&mut ProgressReporter<'_>>) -> Result<u64, JoinError> {
        let end = self.log.durable_end();
        let mut count = 0;
        while self.position < end {
            let batch = self.log.read(self.position, LOG_BYTES)?;
            if batch.write_sets.is_empty() {
                break;
            }
            match &mut reporter {
                Some(reporter) => reporter.apply(&mut self.replay, &batch.write_sets)?,
                None => self.replay.apply_all(&batch.write_sets)?,
            }
            count += batch.write_sets.len() as u64;
            self.position = batch.next;
        }
        Ok(count)
    }

    /// Applies the rest of the local log, which ends at `end` with the chain heads `own`, and writes everything to the
    /// new state store.
    pub(crate) fn complete(&mut self, end: LogPosition, own: &ChainHeads) -> Result<(), JoinError> {
        self.follow(None)?;
        check_end(&self.replay.frontier, Some(own))?;
        // Twice, because recovery lets a state store roll back by one flush, and this one is unusable before these
        // checkpoints.
        self.replay.checkpoint(end, Provenance::Joined(own.clone()))?;
        self.replay.checkpoint(end, Provenance::Joined(own.clone()))
    }

    /// Applies write sets that continue the snapshot, and skips those that are applied.
    pub(crate) fn apply(&mut self, write_sets: &[Bytes]) -> Result<(), JoinError> {
        self.replay.apply_all(write_sets)
    }

    /// W of the snapshot: the donor's chain heads at its end.
    pub fn snapshot_heads(&self) -> &ChainHeads {
        self.snapshot.heads().expect("only a whole snapshot is joined")
    }

    /// The chain heads of the merged state store, including the local log applied so far.
    pub(crate) fn heads(&self) -> &ChainHeads {
        &self.replay.frontier.heads
    }

    /// Durably installs it as the current state store, and returns it.
    pub(crate) fn adopt(self) -> Result<Adopted<F, S>, StateError> {
        let Self { replay, snapshot, mut next, .. } = self;
        next.succession.adopt()?;
        let state = next.state.take().expect("it is taken here");
        let held = Checkpoint::clone(replay.checkpointer.last());
        Ok(Adopted { state, held, snapshot })
    }
}

/// An installed state store with its checkpoint and snapshot.
pub(crate) struct Adopted<F: Files, S> {
    pub(crate) state: Arc<S>,
    pub(crate) held: Checkpoint,
    pub(crate) snapshot: SnapshotReceiver<F>,
}

/// A replaced state store that is still on disk.
///
/// Readers that obtained it before the replacement may still use it. Call [`RetiredState::remove`] on a background
/// thread, because that blocks while it deletes the files. If it is dropped instead, the next start removes it.
#[must_use]
pub struct RetiredState<S> {
    pub(crate) state: Arc<S>,
    pub(crate) succession: Arc<dyn Succession<S>>,
}

impl<S: StateStore> RetiredState<S> {
    /// Closes and removes the state store. If a reader still uses it, it is returned for a later retry.
    ///
    /// # Errors
    /// If it cannot be removed. The next start removes it.
    pub fn remove(self) -> Result<Option<Self>, StateError> {
        match Arc::try_unwrap(self.state) {
            // Close it before removing its files, because a backend may still write some.
            Ok(state) => {
                drop(state);
                self.succession.remove_previous()?;
                Ok(None)
            }
            Err(state) => Ok(Some(Self { state, ..self })),
        }
    }

    /// Removes the state store once its last reader is gone. It waits for a minute at most, and while `may_wait` holds.
    pub fn remove_when_unread(mut self, may_wait: &dyn Fn() -> bool) {
        for _ in 0..RETIRED_TRIES {
            match self.remove() {
                Ok(Some(read)) if may_wait() => self = read,
                Ok(_) => return,
                Err(error) => {
                    return tracing::warn!(%error, "cannot remove the previous state store; the next start removes it");
                }
            }
            thread::sleep(RETIRED_RETRY);
        }
    }
}

impl JoinProgress {
    pub(crate) fn new() -> Self {
        Self { phase: JoinPhase::Records, records: 0, write_sets: 0 }
    }
}

/// Reports the progress of the merge to the caller.
struct ProgressReporter<'a> {
    may_continue: &'a mut dyn FnMut(&JoinProgress) -> bool,
    progress: JoinProgress,
}

impl ProgressReporter<'_> {
    fn phase(&mut self, phase: JoinPhase) -> Result<(), JoinError> {
        self.progress.phase = phase;
        self.report()
    }

    fn report(&mut self) -> Result<(), JoinError> {
        match (self.may_continue)(&self.progress) {
            true => Ok(()),
            false => Err(JoinError::Stopped),
        }
    }

    fn apply<S: StateStore>(&mut self, replay: &mut Replay<S>, write_sets: &[Bytes]) -> Result<(), JoinError> {
        replay.apply_all(write_sets)?;
        self.progress.write_sets += write_sets.len() as u64;
        self.report()
    }
}

/// The applied-set of each side when its scan began.
struct Sides<'a> {
    applied: &'a AppliedSet,
    other_applied: &'a AppliedSet,
    /// The greater timestamp of the two sides.
    hlc: Hlc,
}

impl Sides<'_> {
    /// Merges all records of the two sides in key order.
    fn merge<L: LogFile, S: StateStore>(
        &self,
        mut ours: impl Iterator<Item = Result<Entry, StateError>>,
        theirs: &mut SnapshotRecordReader<L>,
        writer: &mut Writer<'_, '_, S>,
        reporter: &mut ProgressReporter<'_>,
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
                // The writer derives the open entries from the merged records.
                continue;
            }
            let joined = match is_of_the_ledger(key.as_bytes()) {
                true => Settled::union([mine, other]),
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
                reporter.progress.records += 1;
                if writer.push(key, joined)? {
                    reporter.report()?;
                }
            }
        }
    }
}

/// Applies logs to a state store that is being built.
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

    /// Writes all applied changes to the state store.
    fn checkpoint(&mut self, position: LogPosition, provenance: Provenance) -> Result<(), JoinError> {
        self.publish();
        let purpose = Purpose::<Directory>::Join(provenance);
        let job = self.checkpointer.begin(purpose, &self.frontier, position);
        let job = job.expect("one is finished before the next begins, and none that failed is followed by another");
        let _counted = self.checkpointer.finish(job.run()?);
        Ok(())
    }
}
