//! Recovery: opening a data directory as records and a frontier, after any kind of failure.
//!
//! The log is the source of truth. The state store holds the result of the log up to a checkpoint, whose position is in
//! its metadata. `checkpoint.toml` records its minimum position. The two positions determine the action:
//!
//! | the state store | action |
//! |---|---|
//! | is empty, and there is no marker | replay the log, which must be complete |
//! | is at or past the marker | replay the log from the state store's position |
//! | is before the marker (it rolled back) | recompute its digest; replay if that matches and the log reaches back |
//! | is past the log's end (the log lost synced data) | nothing: [`LogError::Lost`] |
//! | does not open because of a [`HostFault`], a timeout included | nothing: [`OpenError::State`] |
//! | is damaged, loops or panics, or its digest is wrong | set it aside and rebuild it |
//! | contains an incomplete snapshot merge | the same as if it were damaged |
//!
//! A rebuild replays the entire log over an empty state store. If the log no longer reaches back to its beginning,
//! nothing is changed and [`OpenError::StateLost`] gives the remedy. A log with a *snapshot gap* ([`LogBoundary`]) is
//! missing the write sets of the merged snapshot, so it cannot rebuild the state store either:
//! [`OpenError::StateLostBehindSnapshot`].
//!
//! A start needs no checkpoint. If a checkpoint does not fit on the disk during the replay, the records stay in memory,
//! where the previous process had them too.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_model::frontier::Frontier;
use polyarch_model::model::write_set::{WriteSet, WriteSetError};
use polyarch_model::storage::{LogMark, LogPosition, LogReadError, LogSource, StorageError};
use polyarch_model::text::plural;

use crate::checkpointer::{CheckpointError, Checkpointer, Purpose};
use crate::config::StoreConfig;
use crate::files::{Files, is_full};
use crate::host::HostFault;
use crate::lock::LockError;
use crate::log::{Log, LogBoundary, LogError, Recovery, Survey};
use crate::markers::{MarkError, is_unfinished};
use crate::memtable::staged::StagedRecords;
use crate::pins::Pins;
use crate::space::Budget;
use crate::state::{Checkpoint, Provenance, StateError, StateOpener, StateStore, count_digest};

/// How many write sets are replayed between two publications.
const REPLAY_GROUP: usize = 1_024;

/// What an open found and did.
#[derive(Debug)]
pub struct OpenReport {
    /// The result of the log's recovery.
    pub log: Recovery,
    /// The result of the state store's recovery.
    pub state: StateReport,
    /// Where replay began.
    pub replayed_from: LogPosition,
    /// How many write sets were replayed.
    pub replayed: u64,
}

/// The result of the state store's recovery. It deserves a warning unless it is [`StateReport::Intact`] or
/// [`StateReport::New`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateReport {
    /// There was no state store, and none was expected.
    New,
    /// It was at the expected position.
    Intact,
    /// It had rolled back to before its last checkpoint. Its records matched their digest, and replay brought it up to
    /// date.
    Behind {
        /// The position at which it was found.
        held: LogPosition,
        /// The position that it had reached before.
        mark: LogPosition,
    },
    /// It was unusable and was rebuilt from the log.
    Rebuilt {
        /// What was wrong with it.
        why: String,
        /// The path of the old state store, which can be deleted.
        set_aside: String,
    },
}

/// Why a store did not open. Unless stated otherwise, nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Another process has locked the directory.
    #[error(transparent)]
    Locked(#[from] LockError),
    /// The directory cannot be read or created.
    #[error("cannot open the data directory {directory}: {source}")]
    Directory {
        /// The directory.
        directory: String,
        /// The system error.
        source: std::io::Error,
    },
    /// A repair was interrupted.
    #[error("a repair of {} was interrupted; run `polyarch repair` again to complete it", .0.display())]
    RepairUnfinished(PathBuf),
    /// `checkpoint.toml` or `log.toml` is unusable.
    #[error(transparent)]
    Mark(#[from] MarkError),
    /// The log did not open.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The log cannot be read.
    #[error(transparent)]
    LogRead(#[from] LogReadError),
    /// The state store does not open, for a reason that rebuilding it would not fix.
    #[error(transparent)]
    State(StateError),
    /// The state store is unusable, and the log cannot rebuild it.
    #[error(
        "the state store is lost ({why}) and cannot be rebuilt, because the start of the log was pruned. Nothing \
         was changed. Run `polyarch repair`, which keeps intact data and fetches the rest from the other members, \
         or restore the data directory from a backup"
    )]
    StateLost {
        /// What is wrong with the state store.
        why: String,
    },
    /// The state store is unusable or has rolled back, and a snapshot gap prevents the log from rebuilding it.
    #[error(
        "the state store is lost ({why}) and cannot be rebuilt from the log, because a snapshot was merged at \
         {boundary}. Nothing was changed. Run `polyarch repair`, which keeps intact data and fetches the rest from \
         the other members, or restore the data directory from a backup"
    )]
    StateLostBehindSnapshot {
        /// What is wrong with the state store.
        why: String,
        /// The position at which the log continues after the gap.
        boundary: LogPosition,
    },
    /// The log contains an invalid write set.
    #[error(
        "the log contains an invalid write set before {position}: {source}; keep a copy of the data directory and \
         report this error"
    )]
    WriteSet {
        /// Where it ends.
        position: LogPosition,
        /// What is wrong with it.
        source: WriteSetError,
    },
    /// The log does not continue from the state store.
    #[error(
        "the log contains {dot} before {position}, but the records are at seq {applied} of that origin; run \
         `polyarch verify`, keep a copy of the data directory and report this error"
    )]
    OutOfOrder {
        /// Where the write set ends.
        position: LogPosition,
        /// Its GTID.
        dot: Dot,
        /// The last applied seq of its origin.
        applied: u64,
    },
    /// The state store could not be read during replay. It may contain an additional checkpoint.
    #[error("replay failed: {0}")]
    Replay(StorageError),
    /// The replayed data did not fit in memory, and the state store could not write it, because the disk is full
    /// ([`OpenError::is_full`]) or the state store failed.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

impl OpenError {
    /// Whether the disk was full. Once there is space, the store opens normally.
    pub fn is_full(&self) -> bool {
        match self {
            Self::Locked(LockError::Io { source, .. })
            | Self::Directory { source, .. }
            | Self::Log(LogError::Io { source, .. } | LogError::Write { source, .. }) => is_full(source),
            Self::Log(error) => matches!(error, LogError::Full { .. }),
            Self::State(error) => error.is_full(),
            Self::Checkpoint(error) => error.is_full(),
            _ => false,
        }
    }

    /// The fault of the host that caused the error, if any. The data is then not known to be damaged.
    pub fn host_fault(&self) -> Option<HostFault> {
        match self {
            Self::State(error) | Self::Checkpoint(CheckpointError::State(error)) => error.host_fault(),
            // Their text may quote an earlier error.
            Self::StateLost { .. } | Self::StateLostBehindSnapshot { .. } => None,
            _ if self.is_full() => Some(HostFault::NoSpace),
            other => HostFault::in_message(&other.to_string()),
        }
    }
}

/// Fails if an interrupted repair has to be completed before the directory is used.
pub(crate) fn check_no_repair(directory: &Path) -> Result<(), OpenError> {
    match is_unfinished(directory) {
        Ok(false) => Ok(()),
        Ok(true) => Err(OpenError::RepairUnfinished(directory.to_owned())),
        Err(source) => Err(OpenError::Directory { directory: directory.display().to_string(), source }),
    }
}

/// The state store as it was found, with its checkpoint, or why it is unusable.
pub(crate) struct Opened<S>(Result<(Arc<S>, Option<Checkpoint>), StateError>);

impl<S: StateStore> Opened<S> {
    pub(crate) fn new(opener: &mut impl StateOpener<State = S>) -> Self {
        Self(Self::open(opener))
    }

    fn open(opener: &mut impl StateOpener<State = S>) -> Result<(Arc<S>, Option<Checkpoint>), StateError> {
        let state = Arc::new(opener.open()?);
        let reading = Arc::clone(&state);
        let held = opener.guarded(move || reading.checkpoint())?;
        Ok((state, held))
    }

    /// Rejects a lost state store that this log cannot rebuild. This runs before the log's end is truncated, because a
    /// repair needs the intact frames after a damaged position there.
    pub(crate) fn check_rebuildable<F: Files>(&self, log: &Survey<F>) -> Result<(), OpenError> {
        let why = match &self.0 {
            Err(error) if would_recur(error) => return Ok(()),
            Err(error) => error.to_string(),
            Ok((_, None)) => "it is empty".to_owned(),
            Ok((_, Some(held))) if held.provenance == Provenance::Joining => NOT_JOINED.to_owned(),
            Ok((_, Some(held))) => {
                let why = format!("it has rolled back to {}", held.position);
                let crossed = log.boundary(|position, heads| position > held.position && *heads != held.frontier.heads);
                return crossed.map_or(Ok(()), |boundary| Err(OpenError::StateLostBehindSnapshot { why, boundary }));
            }
        };
        match (log.begins_with_nothing(), log.boundary(|_, _| true)) {
            (false, _) => Err(OpenError::StateLost { why }),
            (true, Some(boundary)) => Err(OpenError::StateLostBehindSnapshot { why, boundary }),
            (true, None) => Ok(()),
        }
    }

    /// The state store's position in the log, if it is known.
    pub(crate) fn position(&self) -> Option<LogPosition> {
        let (_, held) = self.0.as_ref().ok()?;
        held.as_ref().map(|held| held.position)
    }
}

/// An open state store, and the position at which replay continues.
pub(crate) struct Base<S> {
    pub(crate) state: Arc<S>,
    pub(crate) held: Checkpoint,
    pub(crate) from: LogPosition,
    pub(crate) report: StateReport,
}

/// The problem of a state store whose snapshot merge was interrupted.
const NOT_JOINED: &str = "it contains an incomplete snapshot merge";

/// Why a state store cannot be used.
enum Unusable {
    /// It must be set aside and rebuilt.
    Rebuild(String),
    /// A rebuild would not help.
    Refuse(OpenError),
}

/// Returns the opened state store, which must not be ahead of the log, or an empty one that replaces it.
pub(crate) fn open_state<F: Files, O: StateOpener>(
    opener: &mut O,
    opened: Opened<O::State>,
    log: &Log<F>,
    mark: Option<LogPosition>,
    config: &StoreConfig,
) -> Result<Base<O::State>, OpenError> {
    let (reader, boundaries) = (log.reader(), log.boundaries());
    let beginning = reader.last_mark(&|heads| heads.applied().is_empty());
    let examination = Examination {
        log: &reader,
        boundaries: &boundaries,
        mark,
        beginning: beginning.as_ref(),
        always_count: config.check_state_at_open,
    };
    let why = match examination.examine(opener, opened) {
        Ok(base) => return Ok(base),
        Err(Unusable::Refuse(error)) => return Err(error),
        Err(Unusable::Rebuild(why)) => why,
    };
    let Some(beginning) = &beginning else {
        return Err(OpenError::StateLost { why });
    };
    let held = Checkpoint { position: beginning.position, ..Checkpoint::default() };
    if let Some(boundary) = examination.crossed(&held) {
        return Err(OpenError::StateLostBehindSnapshot { why, boundary });
    }
    let set_aside = opener.set_aside().map_err(OpenError::State)?;
    tracing::warn!(%why, %set_aside, "the state store is unusable; it was set aside and is being rebuilt from the log");
    Ok(Base {
        state: Arc::new(opener.open().map_err(OpenError::State)?),
        from: held.position,
        held,
        report: StateReport::Rebuilt { why, set_aside },
    })
}

/// Writes the snapshot gap of a merged state store, if a crash occurred between installing the store and writing the
/// gap.
pub(crate) fn begin_missing_boundary<F: Files>(log: &mut Log<F>, held: &Checkpoint) -> Result<(), LogError> {
    let Provenance::Joined(before) = &held.provenance else { return Ok(()) };
    let heads = &held.frontier.heads;
    let is_there =
        log.boundaries().iter().any(|boundary| boundary.position > held.position && *boundary.heads == *heads);
    match !is_there && log.ends_at(held.position) {
        true => log.begin_boundary(before, heads),
        false => Ok(()),
    }
}

struct Examination<'a, L> {
    log: &'a L,
    boundaries: &'a [LogBoundary],
    mark: Option<LogPosition>,
    beginning: Option<&'a LogMark>,
    always_count: bool,
}

impl<L: LogSource> Examination<'_, L> {
    fn examine<O: StateOpener>(&self, opener: &O, opened: Opened<O::State>) -> Result<Base<O::State>, Unusable> {
        let (state, held) = opened.0?;
        let is_new = held.is_none();
        if held.as_ref().is_some_and(|held| held.provenance == Provenance::Joining) {
            return Err(Unusable::Rebuild(NOT_JOINED.into()));
        }
        let mut held = match held {
            Some(held) => held,
            None => self.nothing_held()?,
        };
        if let Some(boundary) = self.crossed(&held) {
            let why = match is_new {
                true => "it is empty".into(),
                false => format!("it has rolled back to {}", held.position),
            };
            return Err(Unusable::Refuse(OpenError::StateLostBehindSnapshot { why, boundary }));
        }
        let behind = self.mark.filter(|mark| held.position < *mark);
        if self.always_count || behind.is_some() || !state.is_atomic() {
            self.count(opener, &state, &mut held)?;
        }
        self.check_log_reaches(&held)?;
        let report = match behind {
            Some(mark) => StateReport::Behind { held: held.position, mark },
            None if is_new => StateReport::New,
            None => StateReport::Intact,
        };
        Ok(Base { from: held.position, state, held, report })
    }

    /// The first snapshot gap that a replay from this checkpoint would cross, excluding the checkpoint's own.
    fn crossed(&self, held: &Checkpoint) -> Option<LogPosition> {
        let is_crossed =
            |boundary: &&LogBoundary| boundary.position > held.position && *boundary.heads != held.frontier.heads;
        self.boundaries.iter().find(is_crossed).map(|boundary| boundary.position)
    }

    /// Checks that replay can continue from the state store's position.
    fn check_log_reaches(&self, held: &Checkpoint) -> Result<(), Unusable> {
        let heads = &held.frontier.heads;
        let Some(mark) = self.log.last_mark(&|mark| heads.applied().includes_all(mark.applied())) else {
            let why = format!("it is at {}, which is before the start of the log", held.position);
            return Err(Unusable::Rebuild(why));
        };
        let mut shared = mark.heads.iter().filter(|(origin, head)| heads.head(*origin).seq == head.seq);
        match shared.find(|(origin, head)| heads.head(*origin).hash != head.hash) {
            Some((origin, _)) => Err(Unusable::Rebuild(format!("its history of {origin} does not match the log"))),
            None => Ok(()),
        }
    }

    /// The checkpoint of a state store that was never written.
    fn nothing_held(&self) -> Result<Checkpoint, Unusable> {
        let beginning = self.beginning.ok_or_else(|| Unusable::Rebuild("it is empty".into()))?;
        Ok(Checkpoint { position: beginning.position, ..Checkpoint::default() })
    }

    /// Compares the records with their stored digest. If the backend's batches are not atomic, some records can be
    /// newer, and the computed digest replaces the stored one.
    fn count<O: StateOpener>(&self, opener: &O, state: &Arc<O::State>, held: &mut Checkpoint) -> Result<(), Unusable> {
        let counted = {
            let state = Arc::clone(state);
            opener.guarded(move || count_digest(&*state))?
        };
        if !state.is_atomic() {
            held.frontier.digest = counted;
        } else if held.frontier.digest != counted {
            let buckets = held.frontier.digest.differing(&counted).len();
            return Err(Unusable::Rebuild(format!(
                "its records do not match its checkpoint at {} in {buckets}",
                held.position,
                buckets = plural(buckets, "digest bucket")
            )));
        }
        Ok(())
    }
}

impl From<StateError> for Unusable {
    fn from(error: StateError) -> Self {
        match would_recur(&error) {
            true => Self::Refuse(OpenError::State(error)),
            false => Self::Rebuild(error.to_string()),
        }
    }
}

/// Whether the error is no evidence of damage, so that the state store must not be replaced.
pub(crate) fn would_recur(error: &StateError) -> bool {
    matches!(error, StateError::Version(_) | StateError::OtherBackend { .. } | StateError::NotBuilt(_))
        || error.host_fault().is_some()
}

/// Applies the log's write sets in order to the records and the frontier.
pub(crate) struct Replay<'a, F, S> {
    pub(crate) staged_records: StagedRecords<S>,
    pub(crate) checkpointer: Checkpointer<S>,
    pub(crate) frontier: Frontier,
    pub(crate) replayed: u64,
    pub(crate) data: &'a F,
    pub(crate) pins: &'a Pins,
    pub(crate) budget: Option<Budget>,
    /// Whether checkpoints that do not fit are left to the running node, which can make space for them.
    pub(crate) may_defer: bool,
    /// No checkpoint begins before the memtable has this many unwritten bytes.
    pub(crate) deferred_bytes: u64,
    #[cfg(feature = "seeded-bugs")]
    pub(crate) bugs: crate::seeded::SeededBugs,
}

impl<F: Files, S: StateStore> Replay<'_, F, S> {
    /// Applies one write set, which ends at `end`.
    pub(crate) fn apply(&mut self, end: LogPosition, bytes: &Bytes) -> Result<(), OpenError> {
        let write_set = decode_next(&self.frontier, end, bytes)?;
        let mut apply = |staged_records: &mut StagedRecords<S>| self.frontier.apply(staged_records, &write_set, bytes);
        let applied = match self.checkpointer.last().spilled.includes(write_set.dot) {
            true => self.staged_records.without_settling(apply),
            false => apply(&mut self.staged_records),
        };
        let _counted_when_it_was_new = applied.map_err(OpenError::Replay)?;
        #[cfg(feature = "seeded-bugs")]
        if self.bugs.absorb_removed_at_once {
            self.staged_records.drop_void_absorb(self.frontier.heads.applied());
        }
        self.replayed += 1;
        self.checkpointer.note_logged(bytes.len());
        if self.staged_records.len() >= REPLAY_GROUP {
            self.staged_records.publish();
            self.checkpoint_when_due(end)?;
        }
        Ok(())
    }

    /// Checkpoints during replay, so that a log larger than memory is applied in parts. If the disk is full, replay
    /// continues until the memtable's hard limit, or to the end if checkpoints may be deferred.
    fn checkpoint_when_due(&mut self, end: LogPosition) -> Result<(), OpenError> {
        if !self.checkpointer.is_due() {
            return Ok(());
        }
        let unwritten_bytes = self.staged_records.published().memtable.unwritten_bytes();
        if unwritten_bytes < self.deferred_bytes {
            return Ok(());
        }
        let purpose = Purpose::Current(self.data.clone(), self.pins.clone(), self.budget.clone());
        let Some(job) = self.checkpointer.begin(purpose, &self.frontier, end) else { return Ok(()) };
        match job.run() {
            Ok(done) => {
                self.deferred_bytes = 0;
                let summary = self.checkpointer.finish(done);
                tracing::info!(position = %summary.position, records = summary.records, "checkpoint during replay");
                Ok(())
            }
            Err(error) if error.is_full() && self.may_defer => {
                // A log with more than a running node keeps in memory remains from an interrupted rebuild. Its
                // checkpoints cannot wait, so they may use the reserve.
                let reserve_bytes = self.budget.as_mut().map_or(0, |budget| std::mem::take(&mut budget.reserve_bytes));
                let held_bytes_max = self.checkpointer.memtable_limit() as u64 + 2 * reserve_bytes;
                self.deferred_bytes = (2 * held_bytes_max).max(2 * unwritten_bytes);
                Ok(())
            }
            Err(error) if error.is_full() && !self.checkpointer.is_full() => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Decodes a write set of the log, and checks that it is the next of its origin.
pub(crate) fn decode_next(frontier: &Frontier, position: LogPosition, bytes: &[u8]) -> Result<WriteSet, OpenError> {
    let write_set = WriteSet::decode(bytes).map_err(|source| OpenError::WriteSet { position, source })?;
    let applied = frontier.heads.applied().seq(write_set.dot.origin);
    match write_set.dot.seq == applied + 1 {
        true => Ok(write_set),
        false => Err(OpenError::OutOfOrder { position, dot: write_set.dot, applied }),
    }
}
