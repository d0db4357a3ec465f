//! Each write that an owner makes has seen the previous one to its key, also across moves.
//!
//! Two writes may be concurrent if either has seen an assignment after the first ranges, or after a disk was restored.

use std::collections::BTreeMap;

use crate::invariants::{Checked, require};
use crate::ownership::model::End;

/// The invariant's name.
pub const NAME: &str = "owned_keys_do_not_conflict";

/// Checks the end of a run.
pub fn check(end: &End<'_>) -> Checked {
    let mut last = BTreeMap::new();
    for (key, effect) in end.effects().flat_map(|effect| effect.owned.iter().map(move |key| (key, effect))) {
        let Some(previous) = last.insert(key, effect).filter(|previous| !effect.follows(previous)) else { continue };
        let assignments = end.model.assignments_in(key.keyspace(), &[&previous.written.saw, &effect.written.saw]);
        require(NAME, assignments > 1 || end.model.was_restored(effect.at_us), || {
            format!("{} and {} are concurrent writes of owners to {key:?}", previous.dot(), effect.dot())
        })?;
    }
    Ok(())
}
