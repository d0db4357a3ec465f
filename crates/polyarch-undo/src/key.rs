//! The history of one key: its records, its deadline, and what was written after the first reverted write.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Bound;

use bytes::Bytes;
use polyarch_crdt::document::Declarations;
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{Dot, FieldPath, Record, Sibling};
use polyarch_model::model::write_set::{Change, Effect};
use polyarch_redis::{CollectionType, LIST, Part, Place, STREAM, Source, SourcePage, Transaction};

use crate::cell::{Cell, Form, Stamp, UNKNOWN, is_deadline, is_reset_mark, is_total, totals};
use crate::conversions::is_within_any;
use crate::deadlines::{DeadlineHistory, ends_lifetime, has_several_deadlines};
use crate::doubts::Doubts;
use crate::outlived::Outlived;
use crate::overwritten::Notes;
use crate::registers::{self, before_expiry, marker_in};
use crate::selection::Selection;

/// A native write has a time to live, so the deadline that it restores depends on its delay and on the node's clock.
const DEADLINE_ERROR_MS_MAX: u64 = 60_000;

/// The writer of a write set, as it concerns one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    /// The write is to be reverted.
    Mistake,
    /// This undo, or an earlier run that selected the same writes of the key. It does not change what is wanted.
    ThisUndo,
    /// An undo that selected other writes of the key.
    OtherUndo,
    Application,
}

/// One write set's changes of one key.
pub(crate) struct Write<'a> {
    pub(crate) stamp: Stamp<'a>,
    pub(crate) writer: Writer,
    pub(crate) changes: Vec<Change>,
    /// When it was written, in Unix milliseconds.
    pub(crate) at_ms: u64,
    /// The present ones.
    pub(crate) declarations: &'a Declarations,
}

/// One selected key, as it is and as it would be without the selected writes.
#[non_exhaustive]
pub struct KeyHistory {
    pub(crate) key: Bytes,
    pub(crate) form: Form,
    /// A hash of the selected writes of the key. The undo [marks](crate::mark) its writes with it.
    pub(crate) tag: u32,
    /// The tag that replaces it while transactions tie the key to others.
    pub(crate) group_tag: Option<u32>,
    /// By record key. Boxed, because most keys have one cell and a node of the map has room for eleven.
    pub(crate) cells: BTreeMap<Bytes, Box<Cell>>,
    /// The deadline, if reverted writes have changed it. It can be [`NEVER`].
    pub(crate) wanted_deadline_ms: Option<u64>,
    pub(crate) deadlines: DeadlineHistory,
    pub(crate) outlived: Outlived,
    /// The time of the first reverted write.
    pub(crate) mistake_ms: Option<u64>,
    /// The reverted writes that have seen no other.
    first_mistakes: Vec<Dot>,
    pub(crate) later: Later,
    /// How many of the missing elements of a list the undo has pushed.
    pub(crate) pushed: usize,
    pub(crate) first_revert: Option<Dot>,
    /// Whether a plan has found no doubt, so that its revert may be under way.
    pub(crate) is_planned: bool,
    pub(crate) doubts: Doubts,
    pub(crate) notes: Notes,
    /// The wrong arrays and objects that a conversion has given another form.
    pub(crate) converted: Vec<FieldPath>,
    /// Whether a selected field is only a part of a whole object that a reverted write has changed.
    pub(crate) has_unselected_members: bool,
    /// Whether the key has expired at a deadline that a reverted write has set.
    pub(crate) has_expired_early: bool,
}

/// What applications did after the first reverted write.
#[derive(Debug, Default)]
pub(crate) struct Later {
    pub(crate) has_written: bool,
    /// They replaced a value that would otherwise be reverted.
    pub(crate) has_replaced: bool,
    /// They replaced a wrong value, if only with the wanted one.
    pub(crate) has_overwritten: bool,
    /// They edited a value in [`KeyHistory::converted`].
    pub(crate) has_edited_converted: bool,
    /// A writer has seen only some of the mistakes, so it may have missed a field that the live document has.
    pub(crate) has_seen_other_version: bool,
    /// They created the key while it was absent.
    pub(crate) has_created: bool,
    /// Only a part of a document had expired at a write or at a plan.
    pub(crate) has_partial_expiry: bool,
    /// They removed the last element of a collection while it was missing others. That may or may not have been a delete
    /// of the whole key.
    pub(crate) has_emptied: bool,
    pub(crate) has_other_undo: bool,
}

/// One version of the records of a Redis key.
pub(crate) struct Records<'a> {
    pub(crate) history: &'a KeyHistory,
    pub(crate) version: fn(&Cell) -> &Record,
}

impl KeyHistory {
    pub(crate) fn new(key: Bytes, form: Form, tag: u32) -> Self {
        Self {
            key,
            form,
            tag,
            cells: BTreeMap::new(),
            wanted_deadline_ms: None,
            deadlines: DeadlineHistory::default(),
            outlived: Outlived::default(),
            mistake_ms: None,
            first_mistakes: Vec::new(),
            later: Later::default(),
            pushed: 0,
            group_tag: None,
            first_revert: None,
            is_planned: false,
            doubts: Doubts::default(),
            notes: Notes::default(),
            converted: Vec::new(),
            has_unselected_members: false,
            has_expired_early: false,
        }
    }

    /// Frees memory until the next use of the key. Only documents have records with many fields.
    pub(crate) fn pack(&mut self) {
        if self.form == Form::Doc {
            self.cells.values_mut().for_each(|cell| cell.pack());
        }
    }

    /// Runs `read`, and packs the key again.
    pub(crate) fn inspect<T>(&mut self, read: impl FnOnce(&Self) -> T) -> T {
        let result = read(self);
        self.pack();
        result
    }

    /// The deadline of the live key, which can be [`NEVER`]. `None` if the key is absent.
    pub(crate) fn deadline(&self, now_ms: u64) -> Option<u64> {
        match self.form {
            Form::Redis => {
                let records = Records { history: self, version: |cell| &cell.live };
                let Ok(deadline) =
                    Transaction::read_only(now_ms).with(records, |database| database.deadline(&self.key));
                deadline
            }
            Form::Set | Form::Counter => self.has_content().then_some(NEVER),
            form => self.cells.values().find_map(|cell| form.deadline(&cell.live, now_ms)),
        }
    }

    /// A deadline of a live value that a selected write has set. The key can have a later one.
    pub(crate) fn wrong_deadline(&self) -> Option<u64> {
        let values = self.native_record().map(|record| self.deadlines.wrong_values(record)).unwrap_or_default();
        values.into_iter().map(|(_, deadline_ms)| deadline_ms).min()
    }

    /// The same among the deadlines that have not passed.
    pub(crate) fn pending_wrong_deadline(&self, now_ms: u64) -> Option<u64> {
        let values = self.native_record().map(|record| self.deadlines.wrong_values(record)).unwrap_or_default();
        values.into_iter().map(|(_, deadline_ms)| deadline_ms).filter(|deadline_ms| *deadline_ms > now_ms).min()
    }

    /// The values that have expired at a deadline that a selected write has set.
    pub(crate) fn expired_early(&self, now_ms: u64) -> Vec<Dot> {
        self.native_record().map(|record| self.deadlines.expired_early(record, now_ms)).unwrap_or_default()
    }

    /// The live record, if each of its values has a deadline of its own.
    pub(crate) fn native_record(&self) -> Option<&Record> {
        let cell = self.cells.values().next().filter(|_| matches!(self.form, Form::Lww | Form::Mv | Form::Doc))?;
        Some(&cell.live)
    }

    /// The type of the collection that a record of a Redis key belongs to.
    pub(crate) fn collection_of(&self, record_key: &[u8]) -> Option<CollectionType> {
        let place = Place::parse(record_key).filter(|_| self.form == Form::Redis)?;
        place.element.map(|(of, _)| of)
    }

    /// The elements of a list that reverted writes have removed, in order.
    pub(crate) fn missing_elements(&self) -> impl Iterator<Item = (&Bytes, &Cell)> {
        self.elements(LIST).filter(|(_, cell)| self.is_missing(cell))
    }

    /// The cells of one type of collection, in order.
    pub(crate) fn elements(&self, of: CollectionType) -> impl Iterator<Item = (&Bytes, &Cell)> {
        let prefix = Place::element(&self.key, of, b"");
        let cells = self.cells.range(prefix.clone()..).map(|(record_key, cell)| (record_key, &**cell));
        cells.take_while(move |(record_key, _)| self.form == Form::Redis && record_key.starts_with(&prefix))
    }

    /// Applies a write set. They must arrive in causal order.
    pub(crate) fn apply(&mut self, write: &Write<'_>, selection: &Selection) {
        let is_kept = matches!(write.writer, Writer::Application | Writer::OtherUndo);
        if is_kept && self.is_cleanup(write) {
            self.apply_cleanup(write);
            return;
        }
        // The sweep of an expired key continues below, where its deadline decides what is wanted.
        if registers::is_sweep(&write.changes) && (self.deadline(write.at_ms).is_some() || !self.has_content()) {
            let has_mistake = self.mistake_ms.is_some();
            self.apply_changes(write, |_| has_mistake);
            return;
        }
        if is_kept && self.repeats_sweep(write) {
            return;
        }
        let is_concurrent = self.deadlines.note_write(write.stamp, &write.changes, is_kept);
        if self.mistake_ms.is_none() && is_kept {
            self.apply_changes(write, |_| false);
            return;
        }
        self.drop_expired_part(write.at_ms);
        let before = self.deadline(write.at_ms);
        self.has_expired_early = before.is_none() && (self.has_expired_early || self.has_content());
        // The key had not expired for its writer, so the timestamp may be that of a wrong clock.
        self.deadlines.is_uncertain |= self.has_expired_early
            && self.only_sets_deadline(write)
            && !self.deadlines.is_unaware(write.stamp, write.at_ms);
        // Whether the key has expired without the reverted writes too.
        let has_ended =
            self.wanted_deadline_ms.map_or(self.has_expired_early, |deadline_ms| deadline_ms <= write.at_ms);
        if has_ended && before.is_none() {
            self.discard_expired_key(write);
            self.forget(write.stamp);
            let only_removes = write.changes.iter().all(|one| one.is_delete() || is_reset_mark(one));
            if is_kept && only_removes && self.wants_no_value() {
                self.apply_changes(write, |_| false);
                return;
            }
        } else if has_ended && is_kept {
            self.later.has_replaced = true;
            self.forget(write.stamp);
        }
        if self.mistake_ms.is_none() {
            // The write may also delete expired elements, which must not return.
            for (record_key, visible) in self.swept_elements(write.at_ms) {
                let cell = self.cells.entry(record_key.clone()).or_default();
                self.outlived.insert_removed(&record_key, &cell.live, &visible);
                cell.live = visible.into();
                self.deadlines.note_discard(write.at_ms);
            }
            self.mistake_ms = Some(write.at_ms);
            self.cells.values_mut().for_each(|cell| cell.old = Record::clone(&cell.live).into());
            self.note_several_deadlines(write.at_ms);
        }
        self.deadlines.check_renewal(write.stamp, &write.changes);
        if is_kept {
            let spared = self.spared_values(write);
            self.apply_kept(write, before, is_concurrent);
            if let Some(spared) = spared {
                self.restore_spared(spared);
            }
            self.note_several_deadlines(write.at_ms);
            self.note_hidden_deadline();
            self.correct_wrong_deadline();
        } else {
            self.apply_reverted(write, before, selection);
        }
    }

    fn apply_reverted(&mut self, write: &Write<'_>, before: Option<u64>, selection: &Selection) {
        let form = self.form;
        let is_own = write.writer == Writer::ThisUndo;
        self.first_revert = self.first_revert.or(is_own.then_some(write.stamp.dot));
        if !self.has_seen_mistake(write.stamp) {
            self.first_mistakes.push(write.stamp.dot);
        }
        self.has_unselected_members |= !is_own && write.changes.iter().any(|change| selection.splits_object(change));
        let is_push =
            |change: &Change| is_own && change.supersedes.is_empty() && self.collection_of(&change.key) == Some(LIST);
        let pushes = write.changes.iter().filter(|change| is_push(change)).count();
        if !is_own && selection.fields.is_empty() {
            for change in write.changes.iter().filter(|change| is_deadline(&change.field)) {
                let absent = Record::default();
                let live: &Record = if let Some(cell) = self.cells.get(&change.key) { &cell.live } else { &absent };
                self.deadlines.note_mistake(change, live);
            }
        }
        // A pushed element has a new position, so it counts instead of the missing one.
        self.apply_changes(write, |change| pushes == 0 && selection.has_field(form, change));
        self.pushed += pushes;
        if pushes > 0 && self.pushed >= self.missing_elements().count() {
            self.pushed = 0;
            let restored: Vec<Bytes> = self.missing_elements().map(|(record_key, _)| record_key.clone()).collect();
            for record_key in restored {
                self.cells.entry(record_key).and_modify(|cell| cell.wanted = None);
            }
        }
        let after = self.deadline(write.at_ms);
        if !is_own {
            self.deadlines.note_expiry(write.stamp.dot, &write.changes, after.unwrap_or(write.at_ms));
        }
        if after == before && self.wrong_deadline().is_none() {
            return;
        }
        let error_ms = after.zip(self.wanted_deadline_ms).map(|(after, wanted)| after.abs_diff(wanted));
        if is_own && error_ms.is_some_and(|error_ms| error_ms <= DEADLINE_ERROR_MS_MAX) {
            self.wanted_deadline_ms = after;
        } else if is_own || after.is_none() || selection.fields.is_empty() {
            self.wanted_deadline_ms.get_or_insert(before.unwrap_or(NEVER));
        }
    }

    fn apply_kept(&mut self, write: &Write<'_>, before: Option<u64>, is_concurrent: bool) {
        let form = self.form;
        let has_expired_early = self.has_expired_early;
        let expired = self.expired_early(write.at_ms);
        let can_sweep =
            (has_expired_early || !expired.is_empty()) && !self.deadlines.is_unaware(write.stamp, write.at_ms);
        let is_sweep = |change: &Change| {
            let is_expired = !expired.is_empty() && change.supersedes.iter().all(|dot| expired.contains(dot));
            let removes = change.effect == Effect::Delete || ends_lifetime(write.stamp, change);
            can_sweep && removes && (has_expired_early || is_expired)
        };
        // A key that would not exist either passes no deadline on to a new one.
        if before.is_none() && self.wants_no_value() && self.elements(STREAM).next().is_none() {
            self.wanted_deadline_ms = None;
        }
        self.later.has_replaced |= self.has_wrong_rank(write);
        if let Some(wrong) = self.note_conversion(write) {
            self.apply_changes(write, |change| is_within_any(change, &wrong));
            if self.wanted_deadline_ms.is_none() {
                return;
            }
        } else {
            self.note_converted_edit(write);
            self.note_doubts(write, before.is_none());
            self.apply_changes(write, is_sweep);
        }
        let after = self.deadline(write.at_ms);
        let mut written = write.changes.iter().filter(|change| !is_sweep(change));
        let sets_deadline = written.clone().any(|change| is_deadline(&change.field));
        if after == before && !sets_deadline && !written.any(|change| form.is_content(&change.field)) {
            return;
        }
        self.later.has_written = true;
        self.later.has_seen_other_version |=
            self.has_seen_mistake(write.stamp) && self.deadlines.has_unseen_mistake(write.stamp);
        // An increment resets the totals that have expired, in the same change.
        let resets = |change: &Change| is_total(&change.field) && !is_sweep(change) && !change.supersedes.is_empty();
        self.later.has_replaced |= can_sweep && write.changes.iter().any(resets);
        self.later.has_other_undo |= write.writer == Writer::OtherUndo;
        self.later.has_created |= before.is_none() && after.is_some();
        let leaves_absent = after.is_none() && (before.is_some() || marker_in(&write.changes).is_some());
        let is_delete = leaves_absent || (!has_expired_early && self.deletes_all_seen(write));
        let other_deadline_ms = self.wanted_deadline_ms.filter(|wanted| Some(*wanted) != after);
        if write.changes.iter().any(|change| self.sets_whole_key(change)) {
            // A put that only adds a sibling also supersedes the expired ones.
            self.later.has_replaced |= form == Form::Mv && can_sweep;
            self.later.has_replaced |= self.cells.values().any(|cell| self.is_missing(cell));
            // The values that it leaves keep what a reverted write has done to their deadline.
            self.deadlines.is_uncertain |= form == Form::Mv
                && self.wanted_deadline_ms.is_some_and(|wanted| Some(wanted) != before)
                && self.cells.values().any(|cell| before_expiry(&cell.live).values().count() > 1);
            self.forget(write.stamp);
            // `APPEND` and `KEEPTTL` keep the deadline, and cannot be distinguished from a `SET` of the same one.
            let may_have_copied = form == Form::Redis && after == before && other_deadline_ms.is_some();
            if may_have_copied && after != Some(NEVER) {
                self.wanted_deadline_ms = other_deadline_ms;
            }
            self.deadlines.is_uncertain |= may_have_copied;
        } else if is_delete && self.missing_elements().next().is_none() {
            let has_missing = self.cells.values().any(|cell| self.is_missing(cell));
            self.later.has_emptied |= has_missing && matches!(form, Form::Set | Form::Redis);
            self.later.has_replaced |= self.cells.values().any(|cell| cell.has_removed_content(form));
            self.later.has_replaced |= has_missing;
            // A value that has expired early would have returned, also if no sweep has removed it yet.
            self.later.has_replaced |= has_expired_early;
            self.forget(write.stamp);
            if after.is_none() && !is_concurrent {
                self.later.has_replaced |= std::mem::take(&mut self.deadlines.is_uncertain);
            }
        } else if after.is_some_and(|deadline_ms| deadline_ms != before.unwrap_or(NEVER)) {
            let wanted = self.wanted_deadline_ms.take();
            self.later.has_replaced |= wanted.is_some_and(|wanted| Some(wanted) != before && Some(wanted) != after);
        } else if sets_deadline {
            // It has copied the deadline of a reverted write, or was concurrent with that write.
            self.later.has_replaced |= other_deadline_ms.is_some();
            // A reverted value without a deadline hides a concurrent deadline.
            let is_put = |change: &Change| is_deadline(&change.field) && change.effect != Effect::Delete;
            self.later.has_replaced |= after == Some(NEVER) && write.changes.iter().any(is_put);
            // A put and a patch can both remove the expiry that a reverted write has left without a deadline.
            self.deadlines.is_uncertain |= form == Form::Doc && after == Some(NEVER) && other_deadline_ms.is_some();
        } else if form == Form::Doc {
            // A put would have removed the wanted deadline, and a patch would have kept it. The log shows no difference.
            self.deadlines.is_uncertain |= other_deadline_ms.is_some();
        }
        // Without the reverted writes the key would be absent now, and its deadline gone.
        let has_deadline =
            [after, self.wanted_deadline_ms].into_iter().flatten().any(|deadline_ms| deadline_ms != NEVER);
        // A patch that only removes fields would have created an empty document.
        let may_have_created = form == Form::Doc && after.is_some();
        if (has_deadline || may_have_created) && self.wants_no_value() {
            self.later.has_replaced = true;
        }
        // And one that has created an empty document might have changed nothing.
        let is_empty_document = |change: &Change| change.field.as_str().is_empty() && change.effect != Effect::Delete;
        self.later.has_replaced |= may_have_created && write.changes.iter().all(is_empty_document);
    }

    /// A revert gives all values one deadline.
    fn note_several_deadlines(&mut self, now_ms: u64) {
        self.deadlines.is_uncertain |= self.native_record().is_some_and(|record| has_several_deadlines(record, now_ms));
    }

    /// A write that stays can replace the deadline of the key, and leave a wrong one on some of its values.
    fn correct_wrong_deadline(&mut self) {
        if self.wanted_deadline_ms.is_none() && self.wrong_deadline().is_some() {
            let wanted = self.cells.values().find_map(|cell| cell.wanted.as_ref());
            self.wanted_deadline_ms = wanted.map(|wanted| self.deadlines.corrected(self.form, &wanted.record));
            self.deadlines.is_uncertain = true;
        }
    }

    fn only_sets_deadline(&self, Write { stamp, changes, .. }: &Write<'_>) -> bool {
        changes.iter().any(|change| is_deadline(&change.field) && change.effect != Effect::Delete)
            && !changes.iter().any(|change| self.form.is_content(&change.field) || ends_lifetime(*stamp, change))
    }

    pub(crate) fn has_seen_revert(&self, stamp: Stamp<'_>) -> bool {
        self.first_revert.is_some_and(|dot| stamp.seen.includes(dot))
    }

    pub(crate) fn has_seen_mistake(&self, stamp: Stamp<'_>) -> bool {
        self.first_mistakes.iter().any(|dot| stamp.seen.includes(*dot))
    }

    /// Whether a writer who knew of the mistake has deleted all that it saw of the key. A concurrent revert can remain.
    fn deletes_all_seen(&self, Write { stamp, changes, .. }: &Write<'_>) -> bool {
        let is_seen =
            |one: &Sibling| !self.form.is_marker(one) && (one.dot == stamp.dot || stamp.seen.includes(one.dot));
        let mut fields = self.cells.values().flat_map(|cell| cell.live.fields());
        self.has_seen_mistake(*stamp)
            && changes.iter().any(|change| change.is_delete() && self.form.is_content(&change.field))
            && !fields.any(|field| self.form.is_content(field.path()) && field.siblings().iter().any(is_seen))
    }

    /// Whether the history has all values that the key had before its first reverted write.
    pub fn knows_old_value(&self) -> bool {
        let fields = self.cells.values().flat_map(|cell| cell.old.fields());
        let mut content = fields.filter(|field| self.form.is_content(field.path())).flat_map(|field| field.siblings());
        content.all(|one| one.hlc != UNKNOWN)
    }

    /// Whether a change replaces a Redis key of any type, or a whole value, together with its deadline.
    pub(crate) fn sets_whole_key(&self, change: &Change) -> bool {
        let is_value = change.field.as_str() == Part::Value.path() && !change.is_delete();
        is_value
            && (matches!(self.form, Form::Lww | Form::Mv) || self.form == Form::Redis && Place::is_head(&change.key))
    }

    pub(crate) fn apply_changes(&mut self, write: &Write<'_>, is_reverted: impl Fn(&Change) -> bool) {
        for (record_key, changes) in by_record(&write.changes) {
            // An entry has the dot of its write, so one that is imported again has another value.
            let is_import = self.collection_of(record_key) == Some(STREAM) && changes[0].effect != Effect::Delete;
            let cell = self.cells.entry(record_key.clone()).or_default();
            let (reverted, kept): (Vec<_>, Vec<_>) = changes.into_iter().partition(|change| is_reverted(change));
            if !reverted.is_empty() {
                cell.apply_reverted(self.form, write.stamp, &reverted);
            }
            if !kept.is_empty() {
                let replaces = cell.apply_kept(self.form, write.stamp, &kept);
                self.later.has_replaced |= replaces && !is_import && write.writer != Writer::ThisUndo;
            }
            if cell.is_empty() {
                self.cells.remove(record_key);
            }
        }
    }

    /// Gives up the deadline and the earlier values that reverted writes have removed.
    fn forget(&mut self, stamp: Stamp<'_>) {
        self.wanted_deadline_ms = None;
        self.has_expired_early = false;
        self.pushed = 0;
        for Cell { live, wanted, .. } in self.cells.values_mut().map(|cell| &mut **cell) {
            let Some(wanted) = wanted else { continue };
            wanted
                .record
                .retain_siblings(|path, one| live.siblings(path).contains(one) || !stamp.seen.includes(one.dot));
            // Some of the concurrent increments may be reverted ones.
            self.later.has_replaced |= totals(live).any(|one| one.dot != stamp.dot && !stamp.seen.includes(one.dot));
            wanted.reset_sum(self.form, live, stamp);
            wanted.sums.forget(&mut wanted.record, live, stamp);
        }
    }

    pub(crate) fn is_missing(&self, cell: &Cell) -> bool {
        cell.wanted.is_some() && self.form.values(&cell.live).is_empty() && !cell.wanted_values(self.form).is_empty()
    }

    pub(crate) fn wants_no_value(&self) -> bool {
        self.cells.values().all(|cell| cell.wanted_values(self.form).is_empty())
    }

    /// Whether the live key has a value that no marker hides. It can have expired.
    pub(crate) fn has_content(&self) -> bool {
        if self.form.of_register().is_some() {
            return self.cells.values().any(|cell| !before_expiry(&cell.live).is_absent());
        }
        let mut fields = self.cells.values().flat_map(|cell| cell.live.fields());
        fields.any(|field| !field.siblings().is_empty() && self.form.is_content(field.path()))
    }
}

impl Source for Records<'_> {
    type Error = Infallible;

    fn get(&mut self, key: &[u8]) -> Result<Record, Infallible> {
        Ok(self.history.cells.get(key).map(|cell| (self.version)(cell).clone()).unwrap_or_default())
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, Infallible> {
        let start = after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded);
        let cells = self.history.cells.range::<[u8], _>((start, Bound::Unbounded));
        let records =
            cells.take_while(|(key, _)| key.starts_with(prefix)).map(|(key, cell)| (key, (self.version)(cell)));
        let records = records.filter(|(_, record)| !record.is_empty()).take(limit);
        let records: Vec<_> = records.map(|(key, record)| (key.clone(), record.clone())).collect();
        Ok(SourcePage { has_more: records.len() == limit, records })
    }

    fn reserve(&mut self, _bytes: usize) -> Result<(), Infallible> {
        Ok(())
    }
}

pub(crate) fn by_record(changes: &[Change]) -> BTreeMap<&Bytes, Vec<&Change>> {
    let mut records = BTreeMap::<&Bytes, Vec<&Change>>::new();
    for change in changes {
        records.entry(&change.key).or_default().push(change);
    }
    records
}
