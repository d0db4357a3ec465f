//! The write path: from a client's request to a write set.

mod clock;
mod conditions;
pub(super) mod coordinator;
mod deadlines;
mod epoch;
mod ids;
pub(super) mod ranges;
pub(super) mod receipts;
mod resolve;
mod review;
pub(super) mod rules;
pub(super) mod schema;
pub(super) mod sizes;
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
    /// The wall clock as the last input had it.
    system_ms: u64,
    /// The wall clock is far ahead of a majority of the members.
    clock_ahead: Option<ClockAhead>,
    epoch: Option<Epoch>,
    epochs_drawn: u64,
    id_blocks: ids::Blocks,
    /// Origins of which an absurd stamp was told.
    stamped_ahead: BTreeSet<Origin>,
}

/// This process's open epoch.
#[derive(Debug)]
struct Epoch {
    origin: Origin,
    /// What was applied from others since the last own write set: the next one's dependencies.
    unsaid: AppliedSet,
}

impl WritePath {
    pub(super) fn new(frontier: &Frontier, config: &ReplicaConfig, now: Now) -> Self {
        Self {
            clock: recovered_clock(frontier, Hlc::default(), config, now),
            wall_ms: now.wall_ms,
            system_ms: now.wall_ms,
            clock_ahead: None,
            epoch: None,
            epochs_drawn: 0,
            id_blocks: ids::Blocks::new(),
            stamped_ahead: BTreeSet::new(),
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
        self.wall_ms = expiry::clock(self.wall_ms, now.wall_ms);
    }

    /// The time by which values expire and quiesces end.
    pub(super) fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    /// The origin of this process's open epoch, if there is one.
    pub(super) fn open_origin(&self) -> Option<Origin> {
        self.epoch.as_ref().map(|epoch| epoch.origin)
    }

    /// Makes a write set that came from another node a dependency of the next local one.
    pub(super) fn note_applied(&mut self, dot: Dot) {
        if let Some(epoch) = &mut self.epoch {
            epoch.unsaid.reach(dot);
        }
    }

    /// A write set of one's own was not written after all: what it was to say is said by the next.
    fn take_back(&mut self, dependencies: Dependencies) {
        if let (Some(epoch), Dependencies::Changed(unsaid)) = (&mut self.epoch, dependencies) {
            epoch.unsaid = unsaid;
        }
    }
}
