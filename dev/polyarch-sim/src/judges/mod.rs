//! What clients were promised, judged by what they were told, one judge a file.
//!
//! A judge knows [docs/consistency.md](../../../../docs/consistency.md) and the history of the clients, and looks into
//! no node. The one thing that it is told beside is which write sets faults destroyed, by their GTIDs: nobody promises
//! to keep what only a lost disk had. Judges are heard at the end of a run, when all nodes had time to become equal.
//!
//! **Architecture Invariant:** no judge names anything of the code under test but GTIDs and stamps, which clients see.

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
use facts::{Facts, Look};

/// The names of all judges.
pub const JUDGES: [&str; 10] = [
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

/// All that judges hear.
pub struct Testimony<'a> {
    /// What clients asked and were told.
    pub history: &'a ClientHistory,
    /// What each node shows in the end.
    pub ends: Vec<End>,
    /// Of each client's last session the GTIDs for which nodes make it wait in the end; none, where they serve it.
    pub sessions: BTreeMap<usize, BTreeSet<Dot>>,
    /// What went with a disk, or with a crash of a node that acknowledges first.
    pub destroyed: BTreeSet<Dot>,
    /// Whether no wall clock was ever off by more than half an hour.
    pub clocks_agree: bool,
}

/// What a node shows in the end, key by key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct End {
    /// Its server id.
    pub node: u32,
    /// Every key that anybody asked for.
    pub shown: BTreeMap<Key, Vec<Value>>,
    /// The same of counters.
    pub counted: BTreeMap<Key, i128>,
}

/// Hears all judges.
///
/// # Errors
/// When one of them says that a promise was broken.
pub fn judge(testimony: &Testimony<'_>) -> Checked {
    gtid_names_one_write::judge(testimony)?;
    nodes_answer_alike::judge(testimony)?;
    let facts = Facts::of(testimony);
    sessions_keep_what_they_saw::judge(&facts, testimony)?;
    batches_are_whole::judge(&facts)?;
    causes_come_with_effects::judge(&facts)?;
    gone_stays_gone::judge(&facts)?;
    last_write_is_last::judge(&facts)?;
    increments_count_once::judge(&facts)?;
    acked_adds_are_everywhere::judge(&facts)?;
    values_go_with_who_saw_them::judge(&facts)
}

/// Where a judge found something, up to what was shown there.
fn place(look: &Look<'_>) -> String {
    match look.asked {
        Some(asked) => format!("node {}, asked by request {asked} for {}, shows", look.node, look.key),
        None => format!("node {}, asked in the end for {}, shows", look.node, look.key),
    }
}
