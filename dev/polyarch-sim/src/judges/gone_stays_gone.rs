//! Promise 3: deleted data does not come back, nor does what was replaced. What a write had in view that a node has,
//! and what an earlier answer did not show any more, no later answer shows.
//!
//! Source: the resurrections that lost tombstones bring in other stores.

use std::collections::BTreeMap;

use super::facts::{Facts, Look};
use super::place;
use crate::client_history::Key;
use crate::invariants::{Checked, Violation};

/// The judge's name.
pub const NAME: &str = "gone_stays_gone";

pub(super) fn judge(facts: &Facts<'_>) -> Checked {
    let mut of_keys: BTreeMap<&Key, Vec<&Look<'_>>> = BTreeMap::new();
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

/// Why a value that is shown should not be. `looks`: all at this key.
fn why_gone(facts: &Facts<'_>, looks: &[&Look<'_>], look: &Look<'_>, writer: usize) -> Option<String> {
    let past = facts.past(look);
    let replaces = |(by, change): &&(usize, &_)| past.has(*by) && facts.surely_replaces(*by, change, writer);
    if let Some((by, _)) = facts.changes(look.key).iter().find(replaces) {
        return Some(format!("which request {by} had replaced: {}", facts.words(*by, look.key)));
    }
    let was_gone = |earlier: &&&Look<'_>| {
        facts.goes_on_from(look, earlier) && facts.past(earlier).has(writer) && !earlier.shown.contains(&writer)
    };
    let earlier = looks.iter().find(was_gone)?;
    Some(format!("which was gone before: {} not that", place(earlier)))
}
