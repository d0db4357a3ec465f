//! A compare-and-set counter with write concern 2 is exact: its writes count 1, 2, 3 without a gap or a repetition, and
//! include every acknowledged one. This holds over moves, forced moves, pins and restores of one node's disk.

use std::collections::BTreeMap;

use crate::invariants::{Checked, require};
use crate::ownership::model::{Effect, End};

/// The invariant's name.
pub const NAME: &str = "conditional_writes_are_ordered";

/// Checks the end of a run.
pub fn check(end: &End<'_>) -> Checked {
    let mut last: BTreeMap<_, &Effect> = BTreeMap::new();
    for effect in end.model.effects.iter().filter(|effect| effect.count > 0 && end.barriers_were_complete) {
        let (write, dot) = (&end.model.writes[effect.write], effect.dot());
        if !end.kept.includes(dot) {
            require(NAME, write.acknowledged.is_empty(), || format!("{dot} was acknowledged and is lost"))?;
            continue;
        }
        let previous = last.insert(&effect.owned, effect);
        let is_next = previous.map_or(effect.count == 1, |last| effect.follows(last) && effect.count == last.count + 1);
        require(NAME, is_next, || {
            let previous = previous.map(|previous| (previous.dot(), previous.count));
            format!("{dot} sets {:?} to {}, and does not follow {previous:?}", effect.owned, effect.count)
        })?;
    }
    Ok(())
}
