//! The write path: from a client's request to a write set.
//!
//! [`WritePath`] is the state. The handlers borrow what they read of the replica, and return changes or refusals:
//!
//! | Handler | Decides |
//! |---|---|
//! | [`admission::Admission`] | whether this node accepts a write |
//! | [`edits::Editor`] | the changes of a client's edits and reviews, whether conditions and guards allow them, and their entries |
//! | [`receipts::Receipts`] | whether a commit is a retry |
//! | [`ids::IdIssuer`] | the next ids, and their reservation |
//! | [`catalog::CatalogEditor`] | the changes of an administrator's command |
//! | [`epoch::Sequencer`] | the GTID and the dependencies of a write set |
//!
//! Only [`steps`], [`clients`] and the steps of [`time`] have the whole replica, and carry the decisions out.

mod admission;
pub(super) mod catalog;
mod clients;
mod clock;
pub(super) mod edits;
mod epoch;
#[cfg(test)]
mod fixture;
mod ids;
pub(super) mod readable;
pub(super) mod receipts;
mod rejected_edits;
pub(super) mod saved_reads;
pub(super) mod sizes;
mod staged;
mod steps;
pub(super) mod time;
pub(super) mod view;

use polyarch_crdt::{Dot, Hlc, Origin};
use polyarch_model::api::event::Event;
use polyarch_model::frontier::Frontier;
use polyarch_model::model::write_set::WriteSet;

use crate::replica::{Now, ReplicaConfig};
use clock::Clock;
use epoch::Epochs;
use ids::Blocks;

/// A node whose clock is further behind its last write cannot tell whether a quiesce has ended.
const QUIESCE_BEHIND_MS_MAX: u64 = 3_600_000;

/// The state from which this node's write sets get their dots, HLC timestamps and dependencies.
#[derive(Debug)]
pub(super) struct WritePath {
    clock: Clock,
    epochs: Epochs,
    id_blocks: Blocks,
}

impl WritePath {
    pub(super) fn new(frontier: &Frontier, config: &ReplicaConfig, now: Now) -> Self {
        Self { clock: Clock::new(frontier, config, now), epochs: Epochs::default(), id_blocks: Blocks::default() }
    }

    /// Abandons the reserved ids of this process, which may have been issued before it was reverted.
    pub(super) fn discard_id_blocks(&mut self) {
        self.id_blocks = Blocks::default();
    }

    pub(super) fn next_timestamp(&mut self, now: Now) -> Hlc {
        self.clock.next_timestamp(now)
    }

    /// A lower bound of the timestamp of the next write.
    pub(super) fn next_timestamp_min(&self) -> Hlc {
        self.clock.next_timestamp_min()
    }

    pub(super) fn note_time(&mut self, now: Now) {
        self.clock.note_time(now);
    }

    pub(super) fn time(&self) -> &time::Time {
        &self.clock.time
    }

    /// The time by which quiesces end. A clock that has lost its time must not revive an old one.
    pub(super) fn quiesce_ms(&self) -> u64 {
        let latest_ms = self.latest_ms();
        if latest_ms - self.wall_ms() > QUIESCE_BEHIND_MS_MAX { u64::MAX } else { latest_ms }
    }

    /// The least present time, also if the node has lost the time.
    pub(super) fn latest_ms(&self) -> u64 {
        self.wall_ms().max(self.time().presumed_ms(self.mono_ms()).unwrap_or(0))
    }

    /// The time by which values expire.
    pub(super) fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    /// Overrides that time, for writes that must see the keys as an earlier clock has shown them.
    pub(super) fn set_wall_ms(&mut self, wall_ms: u64) {
        self.clock.wall_ms = wall_ms;
    }

    pub(super) fn mono_ms(&self) -> u64 {
        self.clock.mono_ms()
    }

    /// See [`Clock::observe`].
    pub(super) fn observe(&mut self, write_set: &WriteSet, config: &ReplicaConfig, now: Now) -> Option<Event> {
        self.clock.observe(write_set, config, now)
    }

    /// See [`Clock::recover`].
    pub(super) fn recover_clock(&mut self, frontier: &Frontier, config: &ReplicaConfig, now: Now) {
        self.clock.recover(frontier, config, now);
    }

    pub(super) fn clock_alarms(&self, config: &ReplicaConfig, now: Now) -> Vec<Event> {
        self.clock.alarms(config, now)
    }

    /// The origin of this process's open epoch, if there is one.
    pub(super) fn open_origin(&self) -> Option<Origin> {
        self.epochs.open_origin()
    }

    /// See [`Epochs::note_applied`].
    pub(super) fn note_applied(&mut self, dot: Dot) {
        self.epochs.note_applied(dot);
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self, server_id: u32) -> Result<(), &'static str> {
        self.clock.validate()?;
        self.epochs.validate(server_id)?;
        self.id_blocks.validate(server_id)
    }
}
