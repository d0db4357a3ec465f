//! The first phase of a repair: building new files from the intact data, before anything is changed. It works with any
//! file system and state backend.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::LogPosition;

use super::{Parting, RepairError, RepairReport};
use crate::files::Files;
use crate::log::{Log, LogConfig, LogSalvaged, salvage};
use crate::maintenance::salvage::{SALVAGE, SalvageWriter};
use crate::markers::{CHECKPOINT, LOG_BEGINS, write_log_begins, write_mark};
use crate::open::would_recur;
use crate::state::{Checkpoint, Provenance, StateError, StateOpener, StateStore, count_digest};
use crate::store::LOG;

/// The number of write sets between two calls of `may_continue`.
const PROGRESS_INTERVAL: u64 = 1_024;

/// A part of a data directory that a repair reads and rebuilds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepairPart {
    /// The log.
    Log,
    /// The write sets that wait for their dependencies.
    Salvage,
}

impl RepairPart {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Log => LOG,
            Self::Salvage => SALVAGE,
        }
    }
}

/// Access to these parts.
pub trait RepairParts {
    /// Their files.
    type Files: Files;

    /// The existing part.
    fn damaged(&self, part: RepairPart) -> Self::Files;

    /// Creates an empty directory for the rebuilt part.
    ///
    /// # Errors
    /// If it cannot be created.
    fn make(&self, part: RepairPart) -> Result<Self::Files, RepairError>;
}

/// The files that a repair built. None of them is installed yet.
#[derive(Debug)]
pub struct Repaired {
    /// The position of the state store, if it is kept; a new log then begins after it. Otherwise the state store must
    /// be set aside, and the next open creates a log.
    pub kept: Option<LogPosition>,
    /// The repair's findings.
    pub report: RepairReport,
}

/// Builds a log that continues after the state store, if that is intact, and a salvage of the write sets that the state
/// store does not contain. `held` is the result of [`whole_checkpoint`]. Existing files are not changed.
///
/// # Errors
/// See [`RepairError`].
pub fn make_repair<P: RepairParts>(
    parts: &P,
    held: Result<Checkpoint, StateError>,
    log: &LogConfig,
    parting: Option<Parting<'_>>,
    may_continue: &mut dyn FnMut(u64) -> bool,
) -> Result<Repaired, RepairError> {
    let mut report = RepairReport::default();
    let mut only_here = None;
    let kept = match held {
        // The state store contains discarded write sets. Other data that only it has must not be lost with them.
        Ok(held) if parting.as_ref().is_some_and(|parting| parting.is_in(&held)) => {
            report.state_lost = Some("it contains the discarded branch".into());
            only_here = Some(held.frontier.heads.applied().clone());
            None
        }
        Ok(held) => Some(held),
        Err(error) if would_recur(&error) => return Err(RepairError::State(error)),
        Err(error) => {
            report.state_lost = Some(error.to_string());
            None
        }
    };
    let nothing = AppliedSet::default();
    let applied = kept.as_ref().map_or(&nothing, |held| held.frontier.heads.applied());
    let mut triage = Triage::new(applied, parting);
    let rebuild = Rebuild { parts, log };
    report.log = rebuild.salvage(&mut triage, may_continue)?;
    report.left_out = triage.left_out;
    if let (Some(state), Some(parting)) = (&only_here, &triage.parting) {
        let origins = triage.only_in(state, parting);
        if !origins.is_empty() {
            return Err(RepairError::OnlyInState { origins });
        }
    }
    if let Some(parting) = &mut triage.parting {
        parting.left_out.sync().map_err(RepairError::LeftOut)?;
    }
    report.waiting = triage.writer.map_or(Ok(0), SalvageWriter::finish)?;
    if let Some(held) = &kept {
        rebuild.log_after(held.position, &held.frontier.heads)?;
    }
    Ok(Repaired { kept: kept.map(|held| held.position), report })
}

/// The checkpoint of an open state store, if its records match it.
///
/// # Errors
/// If they do not match, or the state store cannot be read.
pub fn whole_checkpoint<O: StateOpener>(opener: &O, state: O::State) -> Result<Checkpoint, StateError> {
    let lost = |why: &str| Err(StateError::Damaged(why.into()));
    let state = Arc::new(state);
    let (held, counted) = opener.guarded(move || Ok((state.checkpoint()?, count_digest(&*state)?)))?;
    let Some(held) = held else { return lost("it is empty") };
    if held.provenance == Provenance::Joining {
        return lost("it contains an incomplete snapshot merge");
    }
    if held.frontier.digest != counted {
        return lost("its records do not match its checkpoint");
    }
    Ok(held)
}

/// Prepares a kept state store to continue with a log that begins after it. The checkpoint is written twice, because a
/// state store can roll back by one flush and no log could then restore it.
///
/// # Errors
/// When it cannot be written.
pub fn settle<O: StateOpener>(opener: &mut O) -> Result<(), StateError> {
    let state = opener.open()?;
    opener.guarded(move || {
        let Some(held) = state.checkpoint()? else { return Ok(()) };
        // The spilled entries refer to a log that no longer exists.
        let held = Checkpoint { provenance: Provenance::Log, spilled: AppliedSet::new(), ..held };
        for _ in 0..2 {
            state.apply_sorted(Vec::new(), &held)?;
            state.flush()?;
        }
        Ok(())
    })
}

/// Writes or removes the marker files to match the new files.
///
/// # Errors
/// If that fails. The error includes the file's name.
pub fn write_marks(data: &impl Files, kept: Option<LogPosition>) -> Result<(), (&'static str, io::Error)> {
    match kept {
        Some(position) => {
            write_log_begins(data, position.segment + 1).map_err(|error| (LOG_BEGINS, error))?;
            write_mark(data, position).map_err(|error| (CHECKPOINT, error))
        }
        None => [LOG_BEGINS, CHECKPOINT].into_iter().try_for_each(|name| match data.remove(name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err((name, error)),
            _ => Ok(()),
        }),
    }
}

/// The builder of the new files, which runs before anything is changed.
struct Rebuild<'a, P> {
    parts: &'a P,
    log: &'a LogConfig,
}

impl<P: RepairParts> Rebuild<'_, P> {
    /// Extracts the intact frames of the log and of an earlier salvage. Damage to the salvage is not counted.
    fn salvage(
        &self,
        triage: &mut Triage<'_, '_, P::Files>,
        may_continue: &mut dyn FnMut(u64) -> bool,
    ) -> Result<LogSalvaged, RepairError> {
        let mut frames = 0;
        let mut take = |_: LogPosition, bytes: &[u8]| {
            frames += 1;
            if frames % PROGRESS_INTERVAL == 0 && !may_continue(frames) {
                return Err(RepairError::Stopped);
            }
            triage.take(bytes, self)
        };
        // The salvage of an earlier repair can depend on the log's write sets, but not the reverse.
        let mut salvaged = salvage(&self.parts.damaged(RepairPart::Log), &mut take)?;
        let earlier = salvage(&self.parts.damaged(RepairPart::Salvage), &mut take)?;
        if earlier.segments > 0 {
            // Even an empty salvage replaces the previous one.
            triage.writer(self)?;
        }
        salvaged.frames += earlier.frames;
        salvaged.bytes += earlier.bytes;
        Ok(salvaged)
    }

    /// Creates a log that continues after the state store.
    fn log_after(&self, previous: LogPosition, heads: &ChainHeads) -> Result<(), RepairError> {
        Log::begin_after(self.parts.make(RepairPart::Log)?, self.log.clone(), previous, heads)?;
        Ok(())
    }
}

/// Decides whether each write set is skipped, salvaged or discarded.
struct Triage<'a, 'p, F: Files> {
    /// The write sets that the records contain.
    applied: &'a AppliedSet,
    parting: Option<Parting<'p>>,
    /// The first discarded seq of each origin.
    lost: BTreeMap<Origin, u64>,
    /// The first seq of each origin that was found.
    found: BTreeMap<Origin, u64>,
    /// Created with the first salvaged write set.
    writer: Option<SalvageWriter<F>>,
    left_out: u64,
}

impl<'a, 'p, F: Files> Triage<'a, 'p, F> {
    fn new(applied: &'a AppliedSet, parting: Option<Parting<'p>>) -> Self {
        let lost = parting.iter().map(|parting| (parting.origin, parting.common + 1)).collect();
        Self { applied, parting, lost, found: BTreeMap::new(), writer: None, left_out: 0 }
    }

    fn take(&mut self, bytes: &[u8], rebuild: &Rebuild<'_, impl RepairParts<Files = F>>) -> Result<(), RepairError> {
        let dot = WriteSet::peek_dot(bytes).ok();
        // Seq 0 is invalid, and must not count as the first seq found.
        if let Some(dot) = dot.filter(|dot| dot.seq > 0) {
            let first = self.found.entry(dot.origin).or_insert(dot.seq);
            *first = (*first).min(dot.seq);
        }
        if dot.is_some_and(|dot| self.applied.includes(dot)) || self.leave_out(bytes)? {
            return Ok(());
        }
        Ok(self.writer(rebuild)?.push(bytes)?)
    }

    fn writer(
        &mut self,
        rebuild: &Rebuild<'_, impl RepairParts<Files = F>>,
    ) -> Result<&mut SalvageWriter<F>, RepairError> {
        Ok(match &mut self.writer {
            Some(writer) => writer,
            none => none.insert(SalvageWriter::begin(rebuild.parts.make(RepairPart::Salvage)?, rebuild.log.clone())?),
        })
    }

    /// The origins with write sets that the state store contains, but that are neither in the log nor on the member
    /// with the kept branch.
    fn only_in(&self, state: &AppliedSet, parting: &Parting<'_>) -> Vec<Origin> {
        let is_only_here = |dot: &Dot| {
            // Write sets after the common prefix are discarded anyway.
            let last = if dot.origin == parting.origin { dot.seq.min(parting.common) } else { dot.seq };
            let unfound = self.found.get(&dot.origin).map_or(last, |first| last.min(first - 1));
            unfound > parting.kept.seq(dot.origin)
        };
        state.iter().filter(is_only_here).map(|dot| dot.origin).collect()
    }

    /// Passes the write set to the caller if it is to be discarded, and returns whether it was.
    fn leave_out(&mut self, bytes: &[u8]) -> Result<bool, RepairError> {
        let Some(parting) = &mut self.parting else { return Ok(false) };
        let Ok(write_set) = WriteSet::decode(bytes) else { return Ok(false) };
        let dot = write_set.dot;
        let is_lost = |origin: Origin, seq: u64| self.lost.get(&origin).is_some_and(|first| seq >= *first);
        let is_parted = dot.origin == parting.origin && dot.seq > parting.common;
        let depends = write_set.dependencies.applied().iter();
        let supersedes = write_set.changes.iter().flat_map(|change| &change.supersedes).copied();
        if !is_parted && !depends.chain(supersedes).chain([dot]).any(|dot| is_lost(dot.origin, dot.seq)) {
            return Ok(false);
        }
        let first = self.lost.entry(dot.origin).or_insert(dot.seq);
        *first = (*first).min(dot.seq);
        parting.left_out.take(&write_set).map_err(RepairError::LeftOut)?;
        self.left_out += 1;
        Ok(true)
    }
}
