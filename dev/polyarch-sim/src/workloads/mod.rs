//! The clients' workloads, one per file. Each client runs one of them throughout.
//!
//! A workload's decisions depend only on its random stream, the step's number and earlier responses, so a
//! [case](crate::case) that omits steps keeps the others unchanged. Each workload has its own keys, and each value
//! names its writer and is written once. The [history checkers](crate::checkers) define the expected results.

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

/// The number of contexts that a client remembers for a key.
const REMEMBERED_MAX: usize = 12;

/// What a client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Workload {
    /// Reads, writes, deletes and batches on a few shared keys, with any context.
    Anything,
    /// Values that are never replaced.
    UniqueAdds,
    /// Each write replaces the values of some earlier read, however old.
    RememberedContexts,
    /// A few `lww` keys.
    LastWrites,
    /// Few keys that are written and deleted all the time.
    Churn,
    /// Batches of numbers that sum to zero.
    Sums,
    /// Writes a chain of keys, which other clients read in reverse order.
    CausalChains,
    /// A session that uses another node for each request.
    WanderingSessions,
    /// Fields of documents that others change too.
    Documents,
    /// Counters that all clients increment.
    Counters,
}

/// All workloads, with their weights.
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
    /// The client's next request.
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

    /// Whether the client always sends its session token and waits for each response. Other clients follow the
    /// scenario's settings.
    pub fn keeps_its_session(self) -> bool {
        matches!(self, Self::Sums | Self::CausalChains | Self::WanderingSessions)
    }
}

/// The state of a client that is about to send a request.
pub struct Turn<'a> {
    /// Which client.
    pub client: usize,
    /// Which of its steps this is.
    pub step: u64,
    /// Its random stream.
    pub rng: &'a mut Rng,
    /// The scenario's parameters.
    pub scenario: &'a Scenario,
    /// The clients' history.
    pub history: &'a ClientHistory,
    /// The node that it uses.
    pub home: &'a mut usize,
    /// Values that it has written.
    pub values: &'a mut u64,
}

impl Turn<'_> {
    /// Switches to a random node with this probability.
    fn may_move(&mut self, permille: u64) {
        if self.rng.chance(permille) {
            *self.home = self.rng.index(self.scenario.nodes);
        }
    }

    /// A unique value.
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

    /// The last reads of a key by any client.
    fn recent_reads(&self, key: &Key) -> &[usize] {
        let reads = self.history.with_context(key);
        &reads[reads.len().saturating_sub(REMEMBERED_MAX)..]
    }

    /// A write of a new value, or a delete.
    fn put_or_delete(&mut self, key: Key, delete_permille: u64, over: Over) -> Asked {
        let put = (!self.rng.chance(delete_permille)).then(|| self.value());
        Asked::write(key, put, over)
    }
}
