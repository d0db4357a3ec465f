//! The history checkers, one per file. They compare the responses to clients with the promises.
//!
//! A checker knows the promises of `docs/reference/promises.md` and the clients' history, and inspects no
//! node. Its only other input is the GTIDs of the write sets that faults destroyed, because no promise covers data that
//! only a lost disk had. The checkers run at the end of a run, after the nodes have had time to converge.
//!
//! **Architecture Invariant:** the checkers use nothing from the code under test except GTIDs and timestamps, which
//! clients see.

pub mod acked_adds_are_everywhere;
pub mod batches_are_whole;
pub mod causes_come_with_effects;
mod facts;
pub mod gone_stays_gone;
pub mod gtid_names_one_write;
pub mod increments_count_once;
pub mod last_write_is_last;
pub mod nodes_answer_alike;
pub mod sessions_keep_what_they_saw;
#[cfg(test)]
mod tests;
pub mod values_go_with_who_saw_them;

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::Dot;

use crate::client_history::{ClientHistory, Key, Value};
use crate::invariants::Checked;
use facts::{Facts, Observation};

/// The names of all checkers.
pub const CHECKERS: [&str; 10] = [
    acked_adds_are_everywhere::NAME,
    batches_are_whole::NAME,
    causes_come_with_effects::NAME,
    gone_stays_gone::NAME,
    gtid_names_one_write::NAME,
    increments_count_once::NAME,
    last_write_is_last::NAME,
    nodes_answer_alike::NAME,
    sessions_keep_what_they_saw::NAME,
    values_go_with_who_saw_them::NAME,
];

/// The input of the checkers.
pub struct CheckerInput<'a> {
    /// The clients' requests and responses.
    pub history: &'a ClientHistory,
    /// The final contents of each node.
    pub ends: Vec<End>,
    /// For each client's last session, the GTIDs that nodes make it wait for at the end. Empty if they serve it.
    pub sessions: BTreeMap<usize, BTreeSet<Dot>>,
    /// The write sets that were lost with a disk, or in a crash of a node that acknowledges before it syncs.
    pub destroyed: BTreeSet<Dot>,
    /// Whether no wall clock was ever off by more than half an hour.
    pub clocks_agree: bool,
}

/// The final contents of a node, by key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct End {
    /// Its server id.
    pub node: u32,
    /// The values of every key that a client requested.
    pub shown: BTreeMap<Key, Vec<Value>>,
    /// The value of every counter that a client requested.
    pub counted: BTreeMap<Key, i128>,
}

/// Runs all checkers.
///
/// # Errors
/// If a checker finds a violated promise.
pub fn check(input: &CheckerInput<'_>) -> Checked {
    gtid_names_one_write::check(input)?;
    nodes_answer_alike::check(input)?;
    let facts = Facts::of(input);
    sessions_keep_what_they_saw::check(&facts, input)?;
    batches_are_whole::check(&facts)?;
    causes_come_with_effects::check(&facts)?;
    gone_stays_gone::check(&facts)?;
    last_write_is_last::check(&facts)?;
    increments_count_once::check(&facts)?;
    acked_adds_are_everywhere::check(&facts)?;
    values_go_with_who_saw_them::check(&facts)
}

/// The start of a violation's message, which identifies the node, the request and the key.
fn place(look: &Observation<'_>) -> String {
    match look.asked {
        Some(asked) => format!("node {}, asked by request {asked} for {}, shows", look.node, look.key),
        None => format!("node {}, asked in the end for {}, shows", look.node, look.key),
    }
}
