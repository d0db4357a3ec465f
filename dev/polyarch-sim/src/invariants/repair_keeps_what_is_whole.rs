//! A repair keeps all intact data: the records if they match their checkpoint, and each intact write set of the log or
//! of an earlier salvage that the records do not include.
//!
//! Source: a recovery tool that stops at the first bad sector loses the data after it (ddrescue, and the `--salvage` of
//! file systems).

use std::collections::BTreeSet;

use polyarch_crdt::Dot;

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "repair_keeps_what_is_whole";

/// Checks a repair. `keeps_state` is true if it kept the records, and `is_sound` if they are certainly intact. `whole`
/// has the intact write sets beyond the kept records, and `waiting` the new salvage.
pub fn check<'a>(
    server_id: u32,
    keeps_state: bool,
    is_sound: bool,
    whole: impl IntoIterator<Item = &'a Dot>,
    waiting: &BTreeSet<Dot>,
) -> Checked {
    if is_sound && !keeps_state {
        return Err(Violation::new(NAME, format!("the records of node {server_id} are sound, and were not kept")));
    }
    match whole.into_iter().find(|dot| !waiting.contains(dot)) {
        None => Ok(()),
        Some(dot) => {
            Err(Violation::new(NAME, format!("{dot} stood whole on node {server_id}, and the repair did not take it")))
        }
    }
}

/// The violation for a salvaged write set that was never written.
pub fn from_nowhere(server_id: u32, dot: Option<Dot>) -> Violation {
    Violation::new(NAME, format!("what waits on node {server_id} as {dot:?} was never written"))
}
