//! Promise 8: a batch becomes visible atomically on every node. A client that has seen a part of a batch sees the rest.
//! The accounts of [`sums`](crate::workloads::sums) sum to zero at the end, and whenever a client has read them in a
//! cycle and found the first one unchanged.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Facts, Observation, Through};
use super::place;
use crate::client_history::Key;
use crate::invariants::{Checked, Violation};
use crate::workloads::sums::{ACCOUNTS, amount};

/// The checker's name.
pub const NAME: &str = "batches_are_whole";

pub(super) fn check(facts: &Facts<'_>) -> Checked {
    if let Some((look, writer)) = facts.missing(Through::Batch).next() {
        let words = facts.words(writer, look.key);
        let what = format!("{} not {words}, though the session saw another part of that batch", place(look));
        return Err(Violation::new(NAME, what));
    }
    let accounts = ACCOUNTS.map(Key::mv);
    let mut by_client = BTreeMap::<Option<usize>, Vec<&Observation<'_>>>::new();
    for look in facts.looks().iter().filter(|look| accounts.contains(look.key)) {
        by_client.entry(look.asked.map(|asked| facts.operation(asked).client)).or_default().push(look);
    }
    if let Some(end) = by_client.remove(&None) {
        check_sum(facts, &end)?;
    }
    let circles = by_client.values().flat_map(|looks| looks.windows(ACCOUNTS.len() + 1));
    circles.filter(|circle| is_one_view(facts, circle)).try_for_each(|circle| check_sum(facts, &circle[1..]))
}

/// Whether each read of the cycle included the state of the previous one, and the first account was unchanged at the
/// end. Batches only put, so the other accounts did not change in between either.
fn is_one_view(facts: &Facts<'_>, circle: &[&Observation<'_>]) -> bool {
    let goes_on = |pair: &[&Observation<'_>]| facts.includes_response(pair[1], pair[0]);
    let (first, last) = (circle[0], circle[circle.len() - 1]);
    let keys: BTreeSet<&Key> = circle.iter().map(|look| look.key).collect();
    first.key == last.key && first.shown == last.shown && keys.len() == ACCOUNTS.len() && circle.windows(2).all(goes_on)
}

fn check_sum(facts: &Facts<'_>, looks: &[&Observation<'_>]) -> Checked {
    let amounts = looks.iter().flat_map(|look| look.shown.iter().filter_map(|writer| facts.value(*writer, look.key)));
    match amounts.filter_map(amount).sum::<i64>() {
        0 => Ok(()),
        sum => {
            let shown = looks.iter().map(|look| {
                let values: Vec<_> = look.shown.iter().filter_map(|writer| facts.value(*writer, look.key)).collect();
                format!("{} {values:?}", place(look))
            });
            let shown = shown.collect::<Vec<_>>().join("; ");
            Err(Violation::new(NAME, format!("the accounts add up to {sum}: {shown}")))
        }
    }
}
