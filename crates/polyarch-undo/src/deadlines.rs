//! What the deadline of a whole key does not show: wrong deadlines of single values, and concurrent writes.
//!
//! A key has the deadline of its last value to expire, so a concurrent put can hide a wrong deadline of the others.
//! Concurrent deadlines also extend each other, and a revert can only give one deadline to all values.

use polyarch_crdt::expiry::{self, Expiry, NEVER};
use polyarch_crdt::marker::is_marker;
use polyarch_crdt::{Dot, Field, Record, Sibling, about};
use polyarch_model::model::write_set::Change;
use polyarch_redis::{Part, has_expired};

use crate::cell::{Form, Stamp, is_deadline};

#[derive(Default)]
pub(crate) struct DeadlineHistory {
    /// The deadlines that selected writes have set, except in Redis keys. A later patch copies them.
    wrong_ms: Vec<u64>,
    /// Each selected write that has stored a deadline, with the time at which its readers saw values expire.
    expiring_writes: Vec<(Dot, u64)>,
    kept_writes: LatestWrites,
    reverted_writes: LatestWrites,
    deadline_writes: LatestWrites,
    /// Whether a reverted write has set, copied or removed a deadline.
    has_reverted_deadline: bool,
    /// Whether the deadline without the reverted writes cannot be determined.
    pub(crate) is_uncertain: bool,
    /// When the history first discarded expired values, and the writes of deadlines before it last did.
    discarded: Option<(u64, LatestWrites)>,
    /// The writes that have left expired values in their key.
    outliving_writes: LatestWrites,
    /// Whether a write that came later in the log may have renewed those values.
    pub(crate) has_late_renewal: bool,
    /// The removed values that would have stayed next to a later plain put, in a key with deadlines.
    pub(crate) undetermined_values: Vec<Dot>,
}

/// The writes of a group that no later write of that group has seen.
#[derive(Clone, Default)]
struct LatestWrites(Vec<Dot>);

impl DeadlineHistory {
    /// Records a write of the key. Returns whether it is concurrent with another, and at least one of them stays.
    pub(crate) fn note_write(&mut self, stamp: Stamp<'_>, changes: &[Change], is_kept: bool) -> bool {
        let has_deadline = changes.iter().any(|change| is_deadline(&change.field));
        let is_concurrent = self.kept_writes.has_unseen(stamp) || (is_kept && self.reverted_writes.has_unseen(stamp));
        let involves_deadline = has_deadline || self.has_reverted_deadline || self.deadline_writes.has_unseen(stamp);
        if is_kept {
            self.kept_writes.add(stamp);
        } else {
            self.reverted_writes.add(stamp);
            self.has_reverted_deadline |= has_deadline;
        }
        if has_deadline {
            self.deadline_writes.add(stamp);
        }
        self.is_uncertain |= is_concurrent && involves_deadline && !self.reverted_writes.0.is_empty();
        is_concurrent
    }

    /// Records that expired values are discarded, although the nodes may still store them.
    pub(crate) fn note_discard(&mut self, now_ms: u64) {
        let first_ms = self.discarded.as_ref().map_or(now_ms, |(first_ms, _)| now_ms.min(*first_ms));
        self.discarded = Some((first_ms, self.deadline_writes.clone()));
    }

    /// The same for the values that a write has found expired.
    pub(crate) fn note_outlived(&mut self, stamp: Stamp<'_>, now_ms: u64) {
        self.note_discard(now_ms);
        if !self.outliving_writes.0.contains(&stamp.dot) {
            self.outliving_writes.add(stamp);
        }
    }

    pub(crate) fn has_unseen_mistake(&self, stamp: Stamp<'_>) -> bool {
        self.reverted_writes.has_unseen(stamp)
    }

    pub(crate) fn has_discarded(&self) -> bool {
        self.discarded.is_some()
    }

    /// Checks whether a write extends the life of discarded values.
    pub(crate) fn check_renewal(&mut self, stamp: Stamp<'_>, changes: &[Change]) {
        if let Some((discarded_ms, writes)) = &self.discarded
            && (writes.has_unseen(stamp) || self.outliving_writes.has_unseen(stamp))
        {
            self.has_late_renewal |=
                changes.iter().any(|change| has_passed(stamp, change, *discarded_ms) == Some(false));
        }
    }

    /// Records the deadline that a selected change sets, unless it is a copy of one in `record`.
    pub(crate) fn note_mistake(&mut self, change: &Change, record: &Record) {
        let stated = change.effect.value().filter(|_| change.field.as_str() == expiry::FIELD);
        let Some(deadline_ms) = stated.and_then(|value| stored_deadline(value)) else { return };
        let mut held = record.siblings(&change.field).iter().filter_map(|one| stored_deadline(&one.value));
        if deadline_ms != NEVER && !held.any(|held_ms| held_ms == deadline_ms) {
            self.wrong_ms.push(deadline_ms);
        }
    }

    /// Records a selected write, after which the key ends at `key_ms`.
    pub(crate) fn note_expiry(&mut self, dot: Dot, changes: &[Change], key_ms: u64) {
        for change in changes.iter().filter(|change| is_deadline(&change.field)) {
            let Some(value) = change.effect.value() else { continue };
            let deadline_ms = if change.field.as_str() == expiry::FIELD { stored_deadline(value) } else { None };
            self.expiring_writes.push((dot, deadline_ms.unwrap_or(key_ms)));
        }
    }

    /// Whether wrong deadlines have passed, and a writer has seen none of them. Its deletes are then no sweep.
    pub(crate) fn is_unaware(&self, stamp: Stamp<'_>, now_ms: u64) -> bool {
        let mut passed = self.expiring_writes.iter().filter(|(_, deadline_ms)| *deadline_ms <= now_ms).peekable();
        passed.peek().is_some() && !passed.any(|(dot, _)| stamp.seen.includes(*dot))
    }

    /// The values of a record that have a wrong deadline, each with that deadline.
    pub(crate) fn wrong_values(&self, record: &Record) -> Vec<(Dot, u64)> {
        if self.wrong_ms.is_empty() {
            return Vec::new();
        }
        let fields = record.fields().iter().filter(|field| !is_deadline(field.path()));
        let deadlines = value_dots(fields.filter(|field| field.path().as_str() != about::FIELD))
            .map(|dot| (dot, expiry::deadline_of_value(record, dot)));
        deadlines.filter(|(_, deadline_ms)| self.wrong_ms.contains(deadline_ms)).collect()
    }

    /// The values of a record that have expired at a wrong deadline.
    pub(crate) fn expired_early(&self, record: &Record, now_ms: u64) -> Vec<Dot> {
        let expired = self.wrong_values(record).into_iter().filter(|(_, deadline_ms)| *deadline_ms <= now_ms);
        expired.map(|(dot, _)| dot).collect()
    }

    /// The values of a record that have expired at any other deadline.
    pub(crate) fn expired_on_time(&self, record: &Record, now_ms: u64) -> Vec<Dot> {
        let is_on_time = |deadline_ms| deadline_ms <= now_ms && !self.wrong_ms.contains(&deadline_ms);
        let fields = record.fields().iter().filter(|field| field.path().is_of_the_application());
        value_dots(fields).filter(|dot| is_on_time(expiry::deadline_of_value(record, *dot))).collect()
    }

    /// The deadline that a record has without the wrong ones.
    pub(crate) fn corrected(&self, form: Form, record: &Record) -> u64 {
        let is_wrong = |value: &[u8]| stored_deadline(value).is_some_and(|stored| self.wrong_ms.contains(&stored));
        let mut record = record.clone();
        record.retain_siblings(|path, one| !(is_deadline(path) && is_wrong(&one.value)));
        form.deadline(&record, 0).unwrap_or(NEVER)
    }
}

impl LatestWrites {
    fn has_unseen(&self, stamp: Stamp<'_>) -> bool {
        self.0.iter().any(|dot| *dot != stamp.dot && !stamp.seen.includes(*dot))
    }

    fn add(&mut self, stamp: Stamp<'_>) {
        self.0.retain(|dot| !stamp.seen.includes(*dot));
        self.0.push(stamp.dot);
    }
}

/// Whether a part of a record has expired, and another part has not.
pub(crate) fn is_partly_expired(form: Form, record: &Record, now_ms: u64) -> bool {
    record.has_expiry() && expiry::next_deadline(record, 0) <= now_ms && form.deadline(record, now_ms).is_some()
}

/// Whether the visible values of a record expire at different times.
pub(crate) fn has_several_deadlines(record: &Record, now_ms: u64) -> bool {
    record.has_expiry()
        && expiry::deadline(record, now_ms).is_some_and(|last_ms| last_ms != expiry::next_deadline(record, now_ms))
}

/// Whether a change stores the deadline 0, with which a certified Redis database leaves a collection to the sweeper.
pub(crate) fn ends_lifetime(stamp: Stamp<'_>, change: &Change) -> bool {
    change.field.as_str() == Part::Ttl.path() && has_passed(stamp, change, 0) == Some(true)
}

/// Whether the deadline that a change stores has passed. `None` if it stores none.
fn has_passed(Stamp { dot, hlc, .. }: Stamp<'_>, change: &Change, now_ms: u64) -> Option<bool> {
    let value = change.effect.value().filter(|_| is_deadline(&change.field))?;
    if change.field.as_str() == expiry::FIELD {
        return Some(stored_deadline(value)? <= now_ms);
    }
    let mut head = Record::default();
    head.add_siblings(&change.field, [Sibling { dot, hlc, value: value.clone() }]);
    Some(has_expired(&head, now_ms))
}

fn value_dots<'r>(fields: impl Iterator<Item = &'r Field>) -> impl Iterator<Item = Dot> {
    fields.flat_map(Field::siblings).filter(|one| !is_marker(&one.value)).map(|one| one.dot)
}

fn stored_deadline(value: &[u8]) -> Option<u64> {
    Expiry::decode(value).map(|expiry| expiry.deadline_ms)
}
