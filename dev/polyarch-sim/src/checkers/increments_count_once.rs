//! Promise 27: every increment of a counter counts exactly once. These counters are never reset, so a value is between
//! the increments that the node must have had and those that were requested. A node that has everything another node
//! had returns at least that node's value.
//!
//! Source: the counter test of Jepsen.

use super::facts::{Facts, Observation};
use super::place;
use crate::invariants::{Checked, Violation};

/// The checker's name.
pub const NAME: &str = "increments_count_once";

pub(super) fn check(facts: &Facts<'_>) -> Checked {
    for look in facts.looks() {
        let why = look.counted.and_then(|number| why_not(facts, look, number));
        if let Some(why) = why {
            return Err(Violation::new(NAME, format!("{} {why}", place(look))));
        }
    }
    Ok(())
}

/// Why a counter cannot have this value.
fn why_not(facts: &Facts<'_>, look: &Observation<'_>, number: i128) -> Option<String> {
    let (past, increments) = (facts.past(look), facts.increments(look.key));
    let least = increments.iter().filter(|by| past.has(**by)).count() as i128;
    let most = increments.iter().filter(|by| facts.was_asked_before(**by, look)).count() as i128;
    if !(least..=most).contains(&number) {
        return Some(format!("{number}, and from {least} to {most} increments can be there"));
    }
    let earlier =
        facts.looks().iter().filter(|earlier| earlier.key == look.key && facts.includes_response(look, earlier));
    let counts = earlier.filter_map(|earlier| {
        let came_since = |by: &&usize| past.has(**by) && !facts.was_asked_before(**by, earlier);
        Some((earlier.counted?, increments.iter().filter(came_since).count() as i128))
    });
    let (shown, since) = counts.max_by_key(|(shown, since)| shown + since).filter(|(s, since)| s + since > number)?;
    Some(format!("{number}, and had shown {shown}, and {since} came since"))
}
