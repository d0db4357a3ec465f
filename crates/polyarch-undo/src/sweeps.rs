//! What expiry and the sweeper remove from the history of a key.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Origin, Record, Sibling};
use polyarch_model::model::write_set::{Change, Effect};
use polyarch_redis::{Part, Place, Transaction};

use crate::cell::{Form, UNKNOWN, is_deadline, is_reset_mark};
use crate::deadlines::is_partly_expired;
use crate::key::{KeyHistory, Records, Write};
use crate::outlived::has_begun_again;
use crate::registers::mark_expired;

impl KeyHistory {
    /// Removes the values of a key that has expired in both versions. Its markers still hide concurrent values.
    pub(crate) fn discard_expired_key(&mut self, write: &Write<'_>) {
        let form = self.form;
        // A concurrent deadline can also apply to this write, and any Redis deadline to a concurrent write.
        let still_applies = |path: &FieldPath, one: &Sibling| {
            form.is_marker(one) || (is_deadline(path) && (form == Form::Redis || !write.stamp.seen.includes(one.dot)))
        };
        for cell in self.cells.values_mut() {
            if form == Form::Lww {
                mark_expired(&mut cell.live, write.at_ms);
                if let Some(wanted) = &mut cell.wanted {
                    mark_expired(&mut wanted.record, write.at_ms);
                }
            }
            cell.live.retain_siblings(still_applies);
        }
        self.deadlines.note_discard(write.at_ms);
    }

    /// Removes the values that have expired on time from both versions of a key that still has others. A revert can
    /// neither delete nor restore them.
    pub(crate) fn drop_expired_part(&mut self, now_ms: u64) {
        let form = self.form;
        let Some(record) = self.native_record().filter(|one| is_partly_expired(form, one, now_ms)) else { return };
        let expired = self.deadlines.expired_on_time(record, now_ms);
        let is_new_document = self.mistake_ms.is_none() && has_begun_again(record, now_ms);
        self.later.has_partial_expiry |= form == Form::Doc && !is_new_document;
        if !expired.is_empty() {
            self.deadlines.note_discard(now_ms);
        }
        let stays = |path: &FieldPath, one: &Sibling| {
            form.is_marker(one) || !(path.is_of_the_application() && expired.contains(&one.dot))
        };
        for (record_key, cell) in &mut self.cells {
            let before = Record::clone(&cell.live);
            cell.live.retain_siblings(stays);
            self.outlived.insert_removed(record_key, &before, &cell.live);
            if let Some(wanted) = &mut cell.wanted {
                if form == Form::Lww && !expired.is_empty() {
                    mark_expired(&mut wanted.record, now_ms);
                }
                wanted.record.retain_siblings(stays);
            }
        }
    }

    /// The elements of a live Redis collection that the sweeper would change, each with what reads see of it. A
    /// deadline that was concurrent with a write can end only some elements.
    pub(crate) fn swept_elements(&self, now_ms: u64) -> BTreeMap<Bytes, Record> {
        let mut swept = BTreeMap::new();
        let head = self.cells.keys().find(|record_key| self.form == Form::Redis && Place::is_head(record_key));
        let Some(head) = head else { return swept };
        let records = Records { history: self, version: |cell| &cell.live };
        let mut sweep = Transaction::new(Dot::new(Origin::RESERVED, 1), now_ms, usize::MAX);
        let Ok(()) = sweep.with(records, |database| database.sweep(head.clone(), |_| false));
        for (record_key, write) in sweep.writes() {
            let Some(cell) = self.cells.get(record_key).filter(|_| self.form.is_content(&write.path)) else { continue };
            let record = swept.entry(record_key.clone()).or_insert_with(|| Record::clone(&cell.live));
            record.retain_siblings(|path, one| {
                *path != write.path || one.hlc == UNKNOWN || !write.supersedes.contains(&one.dot)
            });
        }
        swept
    }

    /// Whether a write sweeps an expired key whose values the history no longer has.
    pub(crate) fn repeats_sweep(&self, write: &Write<'_>) -> bool {
        let is_void = |change: &Change| {
            change.effect == Effect::Delete
                && self
                    .cells
                    .get(&change.key)
                    .is_none_or(|cell| cell.live.siblings(&change.field).iter().all(|one| self.form.is_marker(one)))
        };
        write.changes.iter().all(|change| is_void(change) || is_reset_mark(change))
            && (self.has_expired_early
                || (self.deadlines.has_discarded() && !self.has_content() && self.wants_no_value()))
            && !self.deadlines.is_unaware(write.stamp, write.at_ms)
    }

    /// Whether a write only removes metadata, such as the deadline that a delete has left. The sweeper does that. An
    /// application changes content or stores a deadline, which is `NEVER` if it makes a key persistent.
    pub(crate) fn is_cleanup(&self, Write { changes, .. }: &Write<'_>) -> bool {
        changes.iter().all(|change| change.effect == Effect::Delete && !self.form.is_content(&change.field))
    }

    /// A cleanup is not a later write. The restored values still need their deadlines, long names and score flags.
    pub(crate) fn apply_cleanup(&mut self, write: &Write<'_>) {
        let has_mistake = self.mistake_ms.is_some();
        let is_needed = |change: &Change| {
            is_deadline(&change.field) || matches!(Part::of(&change.field), Some(Part::Name | Part::ScoreFlag(_)))
        };
        self.apply_changes(write, |change| has_mistake && is_needed(change));
    }
}
