//! What guards and a history do to a write before it is checked.
//!
//! A field that only repeats its value is not written. It would outlive a concurrent change, which no guard and no entry
//! could show. A document that comes under a guard against its delete also loses its deadline.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::deadlines::Updates;
use super::{Editor, Writer};

/// The values that count as repetitions in a write.
pub(super) struct Repetitions {
    /// The keys of field edits, which can be meant to change only a spelling. In other writes, another spelling of a
    /// declared number repeats it, because a client can have parsed it.
    exact_keys: BTreeSet<Bytes>,
}

impl Repetitions {
    /// `None` if the write restores or converts stored values.
    pub(super) fn of(edits: &[Edit], restores: bool) -> Option<Self> {
        if restores || edits.iter().any(|edit| edit.action.is_conversion()) {
            return None;
        }
        let is_exact = |edit: &&Edit| matches!(&edit.action, Action::SetFields(fields) if fields.iter().all(|one| !one.path.as_str().is_empty()));
        Some(Self { exact_keys: edits.iter().filter(is_exact).map(|edit| edit.key.clone()).collect() })
    }
}

impl<S: Storage> Editor<'_, S> {
    pub(super) fn drop_repetitions(
        &mut self,
        changes: &mut Vec<Change>,
        updates: &mut Updates,
        repetitions: &Repetitions,
        writer: Writer,
    ) -> Result<(), Refusal> {
        let all = self.view.catalog.controls();
        let mut documents: BTreeMap<RecordKey, Vec<usize>> = BTreeMap::new();
        for (at, change) in changes.iter().enumerate() {
            if all.get(&change.keyspace).is_some_and(|controls| controls.history_of.is_none()) {
                documents.entry(change.record_key()).or_default().push(at);
            }
        }
        let mut is_dropped = vec![false; changes.len()];
        for (key, indexes) in documents {
            let stored = self.staged.shared_record(&key)?;
            if stored.is_empty() {
                continue;
            }
            let own: Vec<&Change> = indexes.iter().map(|at| &changes[*at]).collect();
            let guards = &all[&key.keyspace()].guards;
            // A reviewer who chooses the result of a rule still ends the conflict.
            let (repeated, is_kept) = self.with_transition(&stored, &own, writer != Writer::Reviewer, |write| {
                let fields = own.iter().map(|change| &change.field);
                let is_kept = stored.has_expiry() && guards.values().any(|guard| guard.begins_to_keep(write));
                (write.repetitions(fields, repetitions.exact_keys.contains(key.key())), is_kept)
            });
            for (at, is_repeated) in indexes.into_iter().zip(repeated) {
                is_dropped[at] = is_repeated;
            }
            if let Some(planned) = updates.get_mut(&key).filter(|_| is_kept) {
                planned.remove_inherited_deadline();
            }
        }
        let mut is_dropped = is_dropped.into_iter();
        changes.retain(|_| is_dropped.next() == Some(false));
        Ok(())
    }
}
