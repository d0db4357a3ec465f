//! What clients do, one workload a file. Each client follows one from beginning to end.
//!
//! A workload decides by chance, by the number of the step and by what clients were shown, and remembers nothing
//! else: so a [case](crate::case) that leaves steps out keeps the others as they were. Each has keys of its own, and
//! each value names who wrote it and is written once. What must come of it is said by [judges](crate::judges), not
//! here.

mod anything;
mod causal_chains;
mod churn;
mod counters;
mod documents;
mod last_writes;
mod remembered_contexts;
pub mod sums;
mod unique_adds;
mod wandering_sessions;

use crate::client_history::{Asked, ClientHistory, Key, Over};
use crate::rng::Rng;
use crate::scenario::Scenario;

/// Reads whose contexts a client remembers of a key.
const REMEMBERED_MAX: usize = 12;

/// What a client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Workload {
    /// Reads, writes, deletes and batches on few keys that everybody has, with whatever context.
    Anything,
    /// Values that nobody replaces.
    UniqueAdds,
    /// Each write replaces what some read had shown, however long ago.
    RememberedContexts,
    /// Few keys of which one value is shown.
    LastWrites,
    /// Few keys that are written and deleted all the time.
    Churn,
    /// Batches of numbers that add up to nothing.
    Sums,
    /// One key after the other, and others look at them in the opposite order.
    CausalChains,
    /// A session that asks another node each time.
    WanderingSessions,
    /// Fields of documents that others change too.
    Documents,
    /// Numbers that everybody adds to.
    Counters,
}

/// All workloads, with how often each is drawn.
pub const WORKLOADS: [(Workload, u64); 10] = [
    (Workload::Anything, 12),
    (Workload::UniqueAdds, 2),
    (Workload::RememberedContexts, 2),
    (Workload::LastWrites, 2),
    (Workload::Churn, 2),
    (Workload::Sums, 2),
    (Workload::CausalChains, 2),
    (Workload::WanderingSessions, 2),
    (Workload::Documents, 3),
    (Workload::Counters, 2),
];

impl Workload {
    /// What the client asks next.
    pub fn next(self, turn: &mut Turn<'_>) -> Asked {
        match self {
            Self::Anything => anything::next(turn),
            Self::UniqueAdds => unique_adds::next(turn),
            Self::RememberedContexts => remembered_contexts::next(turn),
            Self::LastWrites => last_writes::next(turn),
            Self::Churn => churn::next(turn),
            Self::Sums => sums::next(turn),
            Self::CausalChains => causal_chains::next(turn),
            Self::WanderingSessions => wandering_sessions::next(turn),
            Self::Documents => documents::next(turn),
            Self::Counters => counters::next(turn),
        }
    }

    /// Whether the client passes its session's token on each time and waits for each answer; the others do as the
    /// scenario has it.
    pub fn keeps_its_session(self) -> bool {
        matches!(self, Self::Sums | Self::CausalChains | Self::WanderingSessions)
    }
}

/// A client that is about to ask.
pub struct Turn<'a> {
    /// Which client.
    pub client: usize,
    /// Which of its steps this is.
    pub step: u64,
    /// Its chances.
    pub rng: &'a mut Rng,
    /// The world's tempers.
    pub scenario: &'a Scenario,
    /// What clients were told.
    pub history: &'a ClientHistory,
    /// The node that it asks.
    pub home: &'a mut usize,
    /// Values that it has written.
    pub values: &'a mut u64,
}

impl Turn<'_> {
    /// Asks another node from now on, with this chance.
    fn may_move(&mut self, permille: u64) {
        if self.rng.chance(permille) {
            *self.home = self.rng.index(self.scenario.nodes);
        }
    }

    /// A value that nobody else writes.
    fn value(&mut self) -> String {
        *self.values += 1;
        format!("c{}-{}", self.client, self.values)
    }

    /// The last reads of a key that this client remembers, the newest last.
    fn remembered(&self, key: &Key) -> Vec<usize> {
        let operations = self.history.operations();
        let own = self.history.with_context(key).iter().rev().filter(|read| operations[**read].client == self.client);
        let mut own: Vec<usize> = own.take(REMEMBERED_MAX).copied().collect();
        own.reverse();
        own
    }

    /// The last reads of a key by anyone.
    fn overheard(&self, key: &Key) -> &[usize] {
        let reads = self.history.with_context(key);
        &reads[reads.len().saturating_sub(REMEMBERED_MAX)..]
    }

    /// A write of a new value, or a delete.
    fn put_or_delete(&mut self, key: Key, delete_permille: u64, over: Over) -> Asked {
        let put = (!self.rng.chance(delete_permille)).then(|| self.value());
        Asked::write(key, put, over)
    }
}
