//! At the end, every acknowledged put is visible on every node or was superseded. The superseding write either named it
//! in its context, or replaced all values of a node that had it.
//!
//! Source: Jepsen's counterexamples to "last write wins". Computed from the responses to clients.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use polyarch_crdt::Dot;

use super::{Checked, Violation};
use crate::registers::{FieldKey, Written};

/// The invariant's name.
pub const NAME: &str = "no_lost_sibling";

/// Checks a node at the end. `applied` has the write sets of all nodes, and `shown` the node's values of each register.
pub fn check<'a>(
    server_id: u32,
    applied: &[&Rc<Written>],
    acked: impl IntoIterator<Item = &'a Dot>,
    shown: &BTreeMap<FieldKey, BTreeSet<Dot>>,
) -> Checked {
    let by_dot: BTreeMap<Dot, &Rc<Written>> = applied.iter().map(|written| (written.dot, *written)).collect();
    let changes = applied.iter().flat_map(|written| &written.changes);
    let named: BTreeSet<(&FieldKey, Dot)> =
        changes.flat_map(|change| change.names.iter().map(|dot| (&change.place, *dot))).collect();
    for dot in acked {
        let puts = by_dot.get(dot).into_iter().flat_map(|written| &written.changes);
        for put in puts.filter(|change| change.put.is_some()) {
            let is_shown = shown.get(&put.place).is_some_and(|dots| dots.contains(dot));
            if !is_shown && !named.contains(&(&put.place, *dot)) {
                let what = format!(
                    "{dot} was acked and put {:?}, nobody replaced it, and node {server_id} does not show it",
                    put.place
                );
                return Err(Violation::new(NAME, what));
            }
        }
    }
    Ok(())
}
