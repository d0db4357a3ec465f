//! Promise 12: clocks do not decide between a write and one that replaces it. Of other writes the greater timestamp wins,
//! and of equal timestamps the greater origin. An `lww` key therefore never returns a value that another write on the node
//! had replaced, and is absent only after a delete. If no delete is possible, the greatest write is returned at the end.

use super::facts::{Facts, Observation};
use super::place;
use crate::client_history::{Answer, Key, Over};
use crate::invariants::{Checked, Violation};

/// The checker's name.
pub const NAME: &str = "last_write_is_last";

pub(super) fn check(facts: &Facts<'_>) -> Checked {
    for look in facts.looks().iter().filter(|look| look.key.is_lww()) {
        let why = match look.shown.first() {
            Some(shown) => why_not(facts, look, *shown),
            None => why_not_nothing(facts, look),
        };
        if let Some(why) = why {
            return Err(Violation::new(NAME, format!("{} {why}", place(look))));
        }
    }
    Ok(())
}

/// Why a returned value cannot be the last write.
fn why_not(facts: &Facts<'_>, look: &Observation<'_>, shown: usize) -> Option<String> {
    let words = |writer: usize| facts.words(writer, look.key);
    let past = facts.past(look);
    let mut known = facts.changes(look.key).iter().filter(|(by, _)| past.has(*by));
    if let Some((by, _)) = known.clone().find(|(by, change)| facts.surely_replaces(*by, change, shown)) {
        return Some(format!("{}, which was replaced by {}", words(shown), words(*by)));
    }
    let is_by_stamp = look.asked.is_none()
        && facts.clocks_agree()
        && !may_be_deleted(facts, look, None)
        && !stamps_went_back(facts, look.key);
    let (greater, _) = known.find(|(by, _)| is_by_stamp && facts.stamp(*by) > facts.stamp(shown))?;
    Some(format!("{}, and the stamp of {} is greater", words(shown), words(*greater)))
}

/// Whether a write replaced a value whose timestamp is not below its own. A context can name a write that the accepting
/// node had not received, and whose timestamp its clock therefore had not merged.
fn stamps_went_back(facts: &Facts<'_>, key: &Key) -> bool {
    facts.changes(key).iter().any(|(by, change)| match (change.over, facts.stamp(*by)) {
        (Over::Shown(read), Some(stamp)) => match &facts.operation(read).answer {
            Answer::Shown(values) => values.iter().any(|value| (value.hlc, value.dot.origin) >= stamp),
            _ => false,
        },
        (Over::Shown(_), None) => true,
        (Over::Held | Over::Nothing, _) => false,
    })
}

/// Why the key cannot be absent.
fn why_not_nothing(facts: &Facts<'_>, look: &Observation<'_>) -> Option<String> {
    let past = facts.past(look);
    let mut put = facts.changes(look.key).iter().filter(|(by, change)| past.has(*by) && change.put.is_some());
    // A put with a context can leave the marker of an earlier delete, and then beats it only by its timestamp.
    let is_ordered = facts.clocks_agree() && !stamps_went_back(facts, look.key);
    let (writer, _) = put.find(|(writer, change)| {
        let beats_earlier = is_ordered || change.over == Over::Held;
        !may_be_deleted(facts, look, beats_earlier.then_some(*writer))
    })?;
    Some(format!("nothing, and nobody deleted {}", facts.words(*writer, look.key)))
}

/// Whether another request may have deleted a key. With `value`, only deletes that did not precede that value count.
fn may_be_deleted(facts: &Facts<'_>, look: &Observation<'_>, value: Option<usize>) -> bool {
    let mut deletes =
        facts.changes(look.key).iter().filter(|(by, change)| change.put.is_none() && look.asked != Some(*by));
    deletes
        .any(|(by, _)| facts.was_asked_before(*by, look) && !value.is_some_and(|writer| facts.came_before(*by, writer)))
}
