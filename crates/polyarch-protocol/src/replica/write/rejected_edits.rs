//! Finds the edits for which a batch was rejected, by running them again in isolation.

use std::collections::BTreeMap;

use polyarch_model::api::Refusal;
use polyarch_model::api::edit::Edit;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::edits::Intent;
use crate::replica::Replica;

impl<S: Storage> Replica<S> {
    /// Wraps the error of a batch in [`Refusal::InBatch`], if single edits cause it.
    #[cold]
    pub(super) fn naming_edits(&mut self, refusal: Refusal, edits: &[Edit], intent: Intent<'_>) -> Refusal {
        // These concern the node or the whole batch, or they name their key.
        if refusal.is_retryable()
            || refusal.is_of_node()
            || matches!(refusal, Refusal::TooManyChanges { .. } | Refusal::WriteTooLong { .. })
            || matches!(refusal, Refusal::Changed { .. } | Refusal::Outdated { .. })
        {
            return refusal;
        }
        let mut run = |indexes: &[usize]| {
            let some = indexes.iter().map(|index| edits[*index].clone()).collect();
            self.changes_of(some, &[], intent).map(|edited| edited.changes)
        };
        let found = if refusal == Refusal::DuplicateKey {
            find_duplicates(edits, run)
        } else {
            (0..edits.len()).map(|index| vec![index]).find(|one| run(one).is_err_and(|own| own == refusal))
        };
        let Some(found) = found else { return refusal };
        Refusal::InBatch { edits: found.into_iter().map(|index| index as u32).collect(), cause: Box::new(refusal) }
    }
}

/// The first two edits that change the same field. Each edit is run alone, and with at most two earlier ones.
fn find_duplicates(
    edits: &[Edit],
    mut run: impl FnMut(&[usize]) -> Result<Vec<Change>, Refusal>,
) -> Option<Vec<usize>> {
    let mut first_of_field = BTreeMap::new();
    let mut first_of_key = BTreeMap::new();
    for (index, edit) in edits.iter().enumerate() {
        let mut of_field = index;
        for change in run(&[index]).unwrap_or_default() {
            of_field =
                of_field.min(*first_of_field.entry((change.keyspace, change.key, change.field)).or_insert(index));
        }
        // A delete of an absent key has no change that would show the overlap.
        let of_key = *first_of_key.entry((&edit.keyspace, &edit.key)).or_insert(index);
        for other in [of_field, of_key] {
            if other != index && run(&[other, index]).is_err_and(|own| own == Refusal::DuplicateKey) {
                return Some(vec![other, index]);
            }
        }
    }
    None
}
