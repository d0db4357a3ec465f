//! Promise 3: deleted or replaced data does not reappear. A node returns no value that one of its writes superseded,
//! and none that an earlier response in its past no longer had.
//!
//! Source: the resurrections that lost tombstones cause in other stores.

use std::collections::BTreeMap;

use super::facts::{Facts, Observation};
use super::place;
use crate::client_history::Key;
use crate::invariants::{Checked, Violation};

/// The checker's name.
pub const NAME: &str = "gone_stays_gone";

pub(super) fn check(facts: &Facts<'_>) -> Checked {
    let mut of_keys: BTreeMap<&Key, Vec<&Observation<'_>>> = BTreeMap::new();
    for look in facts.looks().iter().filter(|look| !look.key.is_lww()) {
        of_keys.entry(look.key).or_default().push(look);
    }
    for looks in of_keys.values() {
        for (look, writer) in looks.iter().flat_map(|look| look.shown.iter().map(move |writer| (look, *writer))) {
            if let Some(why) = why_gone(facts, looks, look, writer) {
                let what = format!("{} {}, {why}", place(look), facts.words(writer, look.key));
                return Err(Violation::new(NAME, what));
            }
        }
    }
    Ok(())
}

/// Why a returned value should be gone, if it should. `looks` has all responses for this key.
fn why_gone(facts: &Facts<'_>, looks: &[&Observation<'_>], look: &Observation<'_>, writer: usize) -> Option<String> {
    let past = facts.past(look);
    let replaces = |(by, change): &&(usize, &_)| past.has(*by) && facts.surely_replaces(*by, change, writer);
    if let Some((by, _)) = facts.changes(look.key).iter().find(replaces) {
        return Some(format!("which request {by} had replaced: {}", facts.words(*by, look.key)));
    }
    let was_gone = |earlier: &&&Observation<'_>| {
        facts.includes_response(look, earlier) && facts.past(earlier).has(writer) && !earlier.shown.contains(&writer)
    };
    let earlier = looks.iter().find(was_gone)?;
    Some(format!("which was gone before: {} not that", place(earlier)))
}
