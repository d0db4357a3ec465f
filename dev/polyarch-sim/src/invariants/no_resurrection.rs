//! A superseded or deleted value never reappears on a node that has applied the superseding write, however long the
//! value's node was offline.
//!
//! Source: the resurrection of deleted data after `gc_grace_seconds` that tombstone designs suffer.

use std::collections::BTreeMap;

use polyarch_crdt::Dot;

use super::{Checked, Violation};
use crate::registers::{FieldKey, Seen, Written};

/// The invariant's name.
pub const NAME: &str = "no_resurrection";

/// The writes that superseded each value, over the whole run.
#[derive(Debug, Default)]
pub struct Supersessions {
    by: BTreeMap<(FieldKey, Dot), Vec<Dot>>,
}

impl Supersessions {
    /// Records the values that a write superseded.
    pub fn note(&mut self, written: &Written) {
        for change in &written.changes {
            for named in &change.names {
                self.by.entry((change.place.clone(), *named)).or_default().push(written.dot);
            }
        }
    }

    /// Checks a node that has applied `seen` and returns `dot` for a field.
    pub fn check(&self, server_id: u32, seen: &Seen, place: &FieldKey, dot: Dot) -> Checked {
        let superseders = self.by.get(&(place.clone(), dot));
        match superseders.into_iter().flatten().find(|by| seen.includes(**by)) {
            None => Ok(()),
            Some(by) => Err(Violation::new(
                NAME,
                format!("node {server_id} shows {dot} of {place:?}, and has applied {by}, which replaced it"),
            )),
        }
    }
}
