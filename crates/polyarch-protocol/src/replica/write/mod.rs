//! The write path: from a client's request to a write set.

mod clock;
mod conditions;
pub(super) mod coordinator;
pub(super) mod databases;
mod deadlines;
mod directory;
mod epoch;
mod ids;
pub(super) mod ranges;
pub(super) mod receipts;
mod resolve;
mod review;
pub(super) mod rules;
pub(super) mod schema;
pub(super) mod size_limit;
pub(super) mod sizes;
pub(super) mod stored_rules;
mod under_review;
mod writable;

use std::collections::BTreeSet;

use polyarch_crdt::{AppliedSet, Dot, Hlc, HlcClock, Origin, expiry};

use crate::frontier::Frontier;
use crate::model::write_set::Dependencies;
use crate::replica::{Now, ReplicaConfig};
use clock::{ClockAhead, recovered_clock};

/// The state from which this node's write sets get their dots, HLC timestamps and dependencies.
#[derive(Debug)]
pub(super) struct WritePath {
    clock: HlcClock,
    /// The wall clock as [`expiry::clock`] follows it.
    wall_ms: u64,
    /// The wall clock of the last input.
    system_ms: u64,
    /// The monotonic clock of the last input.
    mono_ms: u64,
    /// The wall clock is far ahead of a majority of the members.
    clock_ahead: Option<ClockAhead>,
    epoch: Option<Epoch>,
    epochs_generated: u64,
    id_blocks: ids::Blocks,
    /// Origins for which a timestamp far in the future was reported.
    reported_ahead: BTreeSet<Origin>,
}

/// This process's open epoch.
#[derive(Debug)]
struct Epoch {
    origin: Origin,
    /// The write sets of others that were applied since the last local one. They are the dependencies of the next.
    new_dependencies: AppliedSet,
}

impl WritePath {
    pub(super) fn new(frontier: &Frontier, config: &ReplicaConfig, now: Now) -> Self {
        Self {
            clock: recovered_clock(frontier, Hlc::default(), config, now),
            wall_ms: now.wall_ms,
            system_ms: now.wall_ms,
            mono_ms: now.mono_ms,
            clock_ahead: None,
            epoch: None,
            epochs_generated: 0,
            id_blocks: ids::Blocks::new(),
            reported_ahead: BTreeSet::new(),
        }
    }

    /// Abandons the reserved ids of this process, which may have been issued before it was reverted.
    pub(super) fn discard_id_blocks(&mut self) {
        self.id_blocks.clear();
    }

    pub(super) fn next_timestamp(&mut self, now: Now) -> Hlc {
        self.clock.tick(now.wall_ms)
    }

    /// A lower bound of the timestamp of the next write.
    pub(super) fn next_timestamp_min(&self) -> Hlc {
        self.clock.clone().tick(self.system_ms)
    }

    pub(super) fn note_time(&mut self, now: Now) {
        self.system_ms = now.wall_ms;
        self.mono_ms = now.mono_ms;
        self.wall_ms = expiry::clock(self.wall_ms, now.wall_ms);
    }

    /// The time by which values expire and quiesces end.
    pub(super) fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    pub(super) fn mono_ms(&self) -> u64 {
        self.mono_ms
    }

    /// The origin of this process's open epoch, if there is one.
    pub(super) fn open_origin(&self) -> Option<Origin> {
        self.epoch.as_ref().map(|epoch| epoch.origin)
    }

    /// Makes a write set that came from another node a dependency of the next local one.
    pub(super) fn note_applied(&mut self, dot: Dot) {
        if let Some(epoch) = &mut self.epoch {
            epoch.new_dependencies.reach(dot);
        }
    }

    /// Keeps the dependencies of a local write set that could not be written, for the next one.
    fn restore_dependencies(&mut self, dependencies: Dependencies) {
        if let (Some(epoch), Dependencies::Changed(new_dependencies)) = (&mut self.epoch, dependencies) {
            epoch.new_dependencies = new_dependencies;
        }
    }
}
