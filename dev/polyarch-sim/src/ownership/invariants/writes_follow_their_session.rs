//! A write depends on everything that its client had seen, wherever it runs. It does not overtake an earlier write of its
//! connection, unless the outcome of that one is unknown.

use std::collections::BTreeMap;

use crate::invariants::{Checked, require};
use crate::ownership::model::{End, Write};
use crate::registers::Written;

/// The invariant's name.
pub const NAME: &str = "writes_follow_their_session";

/// Checks a new write set of a client's write. A retry has a session of its own.
pub fn check(write: &Write, written: &Written) -> Checked {
    let missing = written.saw.missing_of(&write.seen).filter(|_| !write.is_retried);
    require(NAME, missing.is_none(), || format!("{} is written without {missing:?}, which its client saw", written.dot))
}

/// Checks the order within each connection at the end of a run.
pub fn check_order(end: &End<'_>) -> Checked {
    let mut newest = BTreeMap::new();
    for effect in &end.model.effects {
        let write = &end.model.writes[effect.write];
        if !write.is_retried {
            let newest: &mut usize = newest.entry(write.connection).or_default();
            require(NAME, *newest <= effect.write || write.acknowledged.is_empty(), || {
                format!("write {newest} takes effect before write {} of the same connection", effect.write)
            })?;
            *newest = effect.write.max(*newest);
        }
    }
    Ok(())
}
