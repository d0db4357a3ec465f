//! Promise 1: an acknowledged write survives. For keys in which no value is ever replaced, every node has every
//! acknowledged value at the end.
//!
//! Source: the set test of Jepsen.

use super::facts::{Facts, Through};
use super::place;
use crate::client_history::{Change, Key, Over};
use crate::invariants::{Checked, Violation};

/// The checker's name.
pub const NAME: &str = "acked_adds_are_everywhere";

pub(super) fn check(facts: &Facts<'_>) -> Checked {
    match facts.missing(Through::End).find(|(look, _)| is_only_added_to(facts, look.key)) {
        None => Ok(()),
        Some((look, writer)) => {
            let what = format!("{} not {}, which was written", place(look), facts.words(writer, look.key));
            Err(Violation::new(NAME, what))
        }
    }
}

/// Whether no request can have replaced a value of the key.
pub(super) fn is_only_added_to(facts: &Facts<'_>, key: &Key) -> bool {
    let adds = |change: &Change| change.put.is_some() && change.over == Over::Nothing;
    facts.changes(key).iter().all(|(_, change)| adds(change))
}
