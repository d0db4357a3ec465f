//! Which values were written before a deadline.
//!
//! A deadline is a wall-clock time, but a value has only an HLC timestamp. That timestamp is never behind its writer's wall
//! clock, so an earlier one proves that the value precedes the deadline. A later one proves nothing, because timestamps
//! stay ahead after any member's clock was. Neither does an undated one. The head therefore stores [`Bound`]s. A value
//! without a proof is kept.
//!
//! A deadline covers a value in three cases:
//!
//! - The value's timestamp is before the deadline, and is not undated.
//! - The field `kept` has a wall-clock time before the deadline, from the value's write or from a later write of the
//!   same server. A write stores that time if the key has a deadline, or if its timestamp is more than 500 ms ahead.
//! - The writer of this deadline or of an earlier one had the value. For that, a statement stores the latest timestamp
//!   of each server in the head.
//!
//! Undated timestamps are in order only within one process: a server that is restored while its clock is lost repeats
//! them. A statement therefore also stores the latest undated timestamp of each origin.
//!
//! After a reset of its timestamps, a server marks its `kept`, so that no bound from before the reset covers its later
//! values. A write leaves the markers that its own marker cannot stand for: expired and undated markers, and later
//! markers of other servers.
//!
//! (Rejected: one timestamp as the cutoff for all servers. While timestamps are ahead, those of two servers are not in
//! the order of time.) Release 0.4 stores such a cutoff, and copies passed deadlines to the field `passed`. Both are
//! still read. Release 0.4 ignores what 0.5 appends to a deadline and to `kept`, so these additions need no upgrade
//! level.

use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{Hlc, Origin, Sibling};

/// The fact that some values precede a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bound {
    pub(crate) before_ms: u64,
    /// The writer of the values. Only the timestamps of one server are in the order of time, but 0.4 names none.
    pub(crate) server_id: Option<u32>,
    /// The latest timestamp of the values.
    pub(crate) last: Hlc,
    /// Timestamps up to this one may be of later values, because the writer has reset its timestamps.
    pub(crate) after: Option<Hlc>,
    pub(crate) undated: Undated,
}

/// The undated values for which a [`Bound`] holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Undated {
    None,
    /// Those of the process with this epoch.
    OfEpoch(u32),
    All,
}

impl Undated {
    /// For the bound of a release before 0.9, whose counters reach the undated range while its timestamps are ahead. Its
    /// other values of that kind have their `kept` as a proof.
    pub(crate) fn of_released(last: Hlc) -> Self {
        if last.is_undated() { Self::All } else { Self::None }
    }
}

/// The values that precede one deadline.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Horizon {
    deadline_ms: u64,
    bounds: Vec<Bound>,
    /// Whether the head has an undated value that no bound [lists](Bound::lists). Otherwise any bound holds for undated
    /// elements, because the marker of a later process has replaced theirs.
    spares_undated: bool,
}

impl Bound {
    pub(crate) fn includes(&self, server_id: u32, timestamp: Hlc) -> bool {
        timestamp <= self.last
            && Some(timestamp) > self.after
            && self.server_id.is_none_or(|writer| writer == server_id)
    }

    /// Whether it holds for an undated value.
    fn lists(&self, origin: Origin, timestamp: Hlc) -> bool {
        let holds = self.undated == Undated::All || self.undated == Undated::OfEpoch(origin.epoch);
        holds && self.includes(origin.server_id, timestamp)
    }
}

impl Horizon {
    /// `undated` has the origin and the timestamp of each undated value of the head. Keeps only the bounds that matter,
    /// because an index is built again when its horizon differs.
    pub(crate) fn new(deadline_ms: u64, bounds: &[Bound], undated: &[(Origin, Hlc)]) -> Self {
        let matters = |bound: &&Bound| {
            bound.before_ms <= deadline_ms && (!undated.is_empty() || latest_ms(bound.last) >= deadline_ms)
        };
        let mut bounds: Vec<Bound> = bounds.iter().filter(matters).copied().collect();
        bounds.sort_unstable();
        let is_listed = |&(origin, timestamp): &(Origin, Hlc)| bounds.iter().any(|one| one.lists(origin, timestamp));
        let spares_undated = !undated.iter().all(is_listed);
        Self { deadline_ms, bounds, spares_undated }
    }

    /// Adds bounds for the values of a `later` horizon.
    pub(crate) fn widened(mut self, later: &Self, bounds: impl Iterator<Item = Bound>) -> Self {
        self.spares_undated = later.spares_undated;
        self.bounds.extend(bounds);
        self
    }

    pub(crate) fn deadline_ms(&self) -> u64 {
        self.deadline_ms
    }

    pub(crate) fn covers(&self, value: &Sibling) -> bool {
        self.covers_write(value.dot.origin, value.hlc)
    }

    pub(crate) fn covers_write(&self, origin: Origin, timestamp: Hlc) -> bool {
        if self.spares_undated && timestamp.is_undated() {
            return self.deadline_ms == NEVER || self.bounds.iter().any(|bound| bound.lists(origin, timestamp));
        }
        latest_ms(timestamp) < self.deadline_ms
            || self.bounds.iter().any(|bound| bound.includes(origin.server_id, timestamp))
    }
}

/// The latest time at which a value with this timestamp can have been written.
pub(crate) fn latest_ms(timestamp: Hlc) -> u64 {
    if timestamp.is_undated() { NEVER - 1 } else { timestamp.millis() }
}

/// Whether a key's horizon, if it has one, covers a value.
pub(crate) fn hides(horizon: Option<&Horizon>, value: &Sibling) -> bool {
    horizon.is_some_and(|horizon| horizon.covers(value))
}
