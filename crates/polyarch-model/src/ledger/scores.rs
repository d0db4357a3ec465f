//! The scores of Redis sorted sets that a [`ScoreRule`] merges. They are no conflict.
//!
//! Each function takes the changes of a write set from the change of a score on. The changes of its flags follow it.

use polyarch_crdt::{Dot, Record};
use polyarch_redis::{Part, ScoreRule};

use crate::model::write_set::Change;

/// Whether the write set `dot` has just added a score to a record, and that score merges with all others.
pub(crate) fn adds_merging(changes: &[Change], dot: Dot, record: &Record) -> bool {
    flag_changes(changes).any(|(rule, flags)| {
        let mut others = record.unnamed().iter().filter(|score| score.dot != dot);
        flags.effect.value().is_some() && others.all(|score| rule.is_flagged(record, score.dot))
    })
}

/// Whether all values that the first change supersedes were scores with the same flag. The write set alone decides that,
/// so the order of arrival has no effect on the ledger.
pub(crate) fn supersedes_merged(changes: &[Change]) -> bool {
    let scores = &changes[0].supersedes;
    flag_changes(changes).any(|(_, flags)| scores.iter().all(|dot| flags.supersedes.binary_search(dot).is_ok()))
}

/// None, unless the first change is that of a Redis value.
fn flag_changes(changes: &[Change]) -> impl Iterator<Item = (ScoreRule, &Change)> {
    let score = &changes[0];
    let is_value = score.keyspace.is_redis() && score.field.as_str().is_empty();
    let is_of_score = move |next: &&Change| is_value && next.shares_record(score) && !next.field.as_str().is_empty();
    changes[1..].iter().take_while(is_of_score).filter_map(|change| match Part::of(&change.field) {
        Some(Part::ScoreFlag(rule)) => Some((rule, change)),
        _ => None,
    })
}
