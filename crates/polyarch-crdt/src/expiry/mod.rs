//! Expiry: a delete that is scheduled for a wall-clock time.
//!
//! An [`Expiry`] is a sibling of the field `expires` in the record of the values that it covers. It holds a deadline and
//! the dots of those values, and also covers the values of its own write set. A value that none covers never expires, so a
//! concurrent put survives. Otherwise it has the first of their deadlines that no concurrent
//! [lifetime](crate::lifetime) extends. The renewal of a value also extends that of a put which replaced it concurrently.
//!
//! Reads hide expired values ([`Record::visible`]), and an ordinary delete removes them later ([`garbage`]). Until then
//! they stay in the record, so no clock affects the digest. A write [can leave them](complete_keeping) too, because a
//! renewal may still arrive.
//!
//! The total of a [sum](crate::document::sums) carries its earlier changes, so it cannot expire by its dot. An expiry lists
//! the totals that it has seen instead, and when it has passed, those entries act as marks. Marks never expire.
//!
//! A record of kind `lww`, `mv` or `doc` can have the field `expires`, which is the path of no document. Its siblings
//! are not conflicts, and a sibling with an unknown version covers nothing. Each sibling has these parts:
//!
//! ```text
//! version (1 byte: 1), then in postcard:
//! Expiry                     always
//! Details                    from level 4; a patch has no `at_ms`
//! sequence of ListedTotal    if the document has sums; also an empty one, if the next part follows
//! sequence of Dot            from level 9, optionally: the passed expiries that the write leaves, and does not extend
//! sequence of String         from level 9, optionally: the patterns of a model's objects, which leave tombstones
//! ```
//!
//! From level 10, registers have expiries of version 2 instead: the byte 2, then `Expiry` and `Lives` in postcard. `lives.rs`
//! has their rules, and [`crate::register`] their writes.

mod deadlines;
mod fragments;
mod lives;
mod stored;
mod writes;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::deadlines::Deadlines;
use self::fragments::Objects;
pub(crate) use self::lives::NewExpiry;
use self::stored::{Details, Stored};
use self::writes::{Survivors, Writes};
use crate::document::{FieldWrite, elements, sums};
use crate::marker::is_marker;
use crate::{Dot, Field, FieldPath, Hlc, Origin, Record, Sibling, about, append_encoded, seeded_bug};

/// The field that holds a record's expiries.
pub const FIELD: &str = "expires";
/// The deadline of values that were made persistent.
pub const NEVER: u64 = u64::MAX;
/// How long before its deadline a lifetime ends for a slow clock, if a writer has found that deadline passed. Without
/// this bound, one clock that is hours ahead would empty the keys that it writes at all sites.
pub const EARLY_MS_MAX: u64 = 5 * 60_000;

const VERSION: u8 = 1;
const VERSION_WITH_LIVES: u8 = 2;
/// The largest backward step of the wall clock that [`clock`] ignores.
const STEP_BACK_MS_MAX: u64 = 1_000;

/// The beginning of a value of the field [`FIELD`], after its version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// When the covered values expire, in Unix milliseconds, or [`NEVER`].
    pub deadline_ms: u64,
    /// The covered values, in addition to those of the expiry's own write set.
    pub dots: Vec<Dot>,
}

impl Expiry {
    /// The stored bytes.
    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![VERSION];
        append_encoded(self, &mut bytes);
        bytes.into()
    }

    /// Reads stored bytes. Returns `None` for an unknown version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let [VERSION | VERSION_WITH_LIVES, body @ ..] = bytes else { return None };
        postcard::from_bytes(body).ok()
    }
}

/// What a write does to a record's deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// The written values do not expire. Other values keep their deadlines.
    None,
    /// The written values take the record's current deadline.
    Renew,
    /// The written values expire at this time. Other values keep their deadlines.
    Written(u64),
    /// All values expire at this time, which may be [`NEVER`].
    All(u64),
    /// As [`Update::All`], for the put of a document. The fields that it leaves unchanged count as written again, so no
    /// earlier concurrent deadline removes them.
    Rewritten(u64),
}

/// The time that decides expiry, given its last value and the wall clock.
///
/// It waits out a backward step of up to a second, such as a leap second, so that an expired value does not reappear. It
/// follows a larger step, which is the correction of a wrong clock.
pub fn clock(last_ms: u64, wall_ms: u64) -> u64 {
    let ignored_ms = if seeded_bug("clock-correction-ignored") { 3_600_000 } else { STEP_BACK_MS_MAX };
    if last_ms.saturating_sub(wall_ms) > ignored_ms { wall_ms } else { last_ms.max(wall_ms) }
}

impl Record {
    /// Whether the record has the field [`FIELD`].
    pub fn has_expiry(&self) -> bool {
        field(self).is_some()
    }

    /// The write sets of the record's expiries, except those of a lifetime that had ended when the key was written again.
    pub fn expiry_dots(&self) -> Vec<Dot> {
        let has_ended = |one: Stored| {
            values(self).any(|(_, value)| value.hlc.millis() >= one.expiry.deadline_ms && !one.covers(value.dot))
        };
        let expiries = field(self).into_iter().flat_map(Field::siblings);
        expiries.filter(|sibling| !Stored::read(sibling).is_some_and(has_ended)).map(|sibling| sibling.dot).collect()
    }
}

/// [`Record::visible`] for a record without the forms of a [register](crate::register).
pub(crate) fn without_expired(record: &Record, now_ms: u64) -> Cow<'_, Record> {
    if !record.has_expiry() {
        return Cow::Borrowed(record);
    }
    let deadlines = Deadlines::at(record, now_ms);
    let mut visible = record.clone();
    visible.retain_siblings(|path, sibling| path.as_str() != FIELD && deadlines.of_value(path, sibling) > now_ms);
    // No write has this dot, so none supersedes it.
    let derived = |value| Sibling { dot: Dot::new(Origin::RESERVED, 1), hlc: Hlc::default(), value };
    for (number, marks) in deadlines.marks(now_ms, |_| true) {
        visible.add_siblings(&sums::marks_field(number), [derived(sums::encode(&marks))]);
    }
    for (field, tombstone) in fragments::implied(&deadlines, now_ms, Objects::Fragments) {
        visible.add_siblings(&field, [derived(tombstone)]);
    }
    Cow::Owned(visible)
}

/// Whether a record has an expiry of version 2.
#[inline]
pub(crate) fn names_lives(record: &Record) -> bool {
    field(record).is_some_and(|field| field.siblings().iter().any(|one| one.value.starts_with(&[VERSION_WITH_LIVES])))
}

/// The stored expiries whose deadlines have passed.
pub fn passed(record: &Record, now_ms: u64) -> impl Iterator<Item = &Sibling> {
    let has_passed =
        move |one: &&Sibling| Expiry::decode(&one.value).is_some_and(|expiry| expiry.deadline_ms <= now_ms);
    field(record).into_iter().flat_map(Field::siblings).filter(has_passed)
}

/// When the last visible value of a record expires, which may be [`NEVER`]. Returns `None` if no value is visible.
pub fn deadline(record: &Record, now_ms: u64) -> Option<u64> {
    let deadlines = Deadlines::at(record, now_ms);
    content(record).map(|(path, sibling)| deadlines.of_value(path, sibling)).filter(|deadline| *deadline > now_ms).max()
}

/// The deadline that a patch of a record would inherit, which may be [`NEVER`]. Returns `None` if no value is visible.
pub fn inherited_deadline(record: &Record, now_ms: u64) -> Option<u64> {
    let last_ms = deadline(record, now_ms)?;
    if last_ms != NEVER || values(record).all(|(path, _)| path.as_str().is_empty()) {
        return Some(last_ms);
    }
    Some(Deadlines::at(record, now_ms).last_finite(now_ms).unwrap_or(NEVER))
}

/// When the next visible value of a record expires, which may be [`NEVER`].
pub fn next_deadline(record: &Record, now_ms: u64) -> u64 {
    let deadlines = Deadlines::of(record);
    let all = values(record).map(|(path, sibling)| deadlines.of_value(path, sibling));
    let listed = deadlines.listed().map(|(.., deadline_ms)| deadline_ms);
    let early = deadlines.ended().map(|(_, at_ms)| at_ms);
    all.chain(listed).chain(early).filter(|deadline| *deadline > now_ms).min().unwrap_or(NEVER)
}

/// The deadline of the value that the write set `dot` put into a record, which may be [`NEVER`].
pub fn deadline_of_value(record: &Record, dot: Dot) -> u64 {
    Deadlines::of(record).get(dot)
}

/// Whether the writes supersede a value that never expires.
pub fn supersedes_permanent(record: &Record, writes: &[FieldWrite]) -> bool {
    let deadlines = Deadlines::of(record);
    writes.iter().filter(|write| write.path.is_of_the_application()).any(|write| {
        let mut held = record.siblings(&write.path).iter();
        held.any(|value| write.supersedes.contains(&value.dot) && deadlines.get(value.dot) == NEVER)
    })
}

/// The deletes that remove the values that expired by `now_ms`, and the expiries that then cover nothing.
pub fn garbage(record: &Record, now_ms: u64) -> Vec<FieldWrite> {
    if !record.has_expiry() {
        return Vec::new();
    }
    let deadlines = Deadlines::of(record);
    let mut writes = Writes::default();
    writes.supersede_expired(record, &deadlines, &(0..=now_ms));
    let survivors = writes.survivors(&deadlines, now_ms);
    let unneeded = writes.remove_expiries(&deadlines, &survivors, now_ms, |_| false, &BTreeSet::new());
    let stays = |dot: &Dot| !unneeded.contains(dot) && deadlines.stored.iter().any(|one| one.dot == *dot);
    let witnesses = deadlines.stored.iter().filter(|one| one.ended.iter().any(stays)).map(|one| one.dot).collect();
    let removed = writes.remove_expiries(&deadlines, &survivors, now_ms, |_| false, &witnesses);
    writes.store_marks(record, &deadlines, &removed, now_ms);
    writes.store_tombstones(&deadlines, now_ms, Objects::Fragments);
    writes.into_vec()
}

/// Completes the writes that an edit makes to `record.visible(now_ms)`: applies `update`, and removes the record's
/// [`garbage`]. A delete thus also removes values that have expired only by this node's clock. Setting the deadline of
/// an absent key writes nothing, and neither does a patch that changes nothing.
pub fn complete(record: &Record, now_ms: u64, writes: Vec<FieldWrite>, update: Update) -> Vec<FieldWrite> {
    complete_with(record, now_ms, writes, update, None, &[])
}

/// Like [`complete`], but leaves the expired values of the lifetimes that are kept. If a renewal arrives,
/// they return as if they were concurrent with this write. `origin` is that of the write, and `objects` are the keyspace's
/// [modelled objects](crate::document::Required::modelled).
pub fn complete_keeping(
    record: &Record,
    now_ms: u64,
    writes: Vec<FieldWrite>,
    update: Update,
    origin: Origin,
    objects: &[String],
) -> Vec<FieldWrite> {
    complete_with(record, now_ms, writes, update, Some(origin), objects)
}

fn complete_with(
    record: &Record,
    now_ms: u64,
    writes: Vec<FieldWrite>,
    update: Update,
    keeping_origin: Option<Origin>,
    objects: &[String],
) -> Vec<FieldWrite> {
    let deadlines = Deadlines::at(record, now_ms);
    let puts = writes.iter().any(|write| write.put.is_some() && sums::number_of_marks(&write.path).is_none());
    let is_edited = puts || writes.iter().any(|write| !write.supersedes.is_empty());
    let mut writes = Writes(writes.into_iter().map(|write| (write.path.clone(), write)).collect());
    if update == Update::Renew && !record.has_expiry() {
        return if is_edited { writes.into_vec() } else { Vec::new() };
    }
    let survivors = writes.survivors(&deadlines, now_ms);
    let kept = match keeping_origin {
        Some(origin) => writes.keep_expired(&deadlines, &survivors, now_ms, origin),
        None => {
            writes.supersede_expired(record, &deadlines, &(0..=now_ms));
            BTreeSet::new()
        }
    };
    let mut finite = survivors.clone();
    finite.dots.retain(|dot| deadlines.get(*dot) != NEVER);
    let is_pending = |deadline_ms: u64| deadline_ms > now_ms && deadline_ms != NEVER;
    finite.totals.retain(|(number, total)| deadlines.continued(number, total).any(|(.., at_ms)| is_pending(at_ms)));

    let is_rewrite = matches!(update, Update::Rewritten(_));
    let update = if let Update::Rewritten(deadline_ms) = update { Update::All(deadline_ms) } else { update };
    let is_one_value = values(record).all(|(path, _)| path.as_str().is_empty());
    let covering = |deadline_ms, covered| Some((deadline_ms, covered));
    let (expiry, is_replaced): (_, fn(&Expiry) -> bool) = match update {
        Update::All(NEVER) if finite.is_empty() => (None, |_| false),
        Update::All(deadline_ms) if puts || survivors.has_content => {
            (covering(deadline_ms, survivors.clone()), |_| true)
        }
        Update::Written(deadline_ms) if puts => (covering(deadline_ms, Survivors::default()), |_| false),
        // A resolution replaces whole values, so it inherits their latest deadline even if that is `NEVER`.
        Update::Renew if is_one_value && values(record).any(|(_, one)| deadlines.get(one.dot) == NEVER) => {
            (None, |_| false)
        }
        Update::Renew if puts && !seeded_bug("patch-drops-deadline") => match deadlines.last_finite(now_ms) {
            Some(deadline_ms) => (covering(deadline_ms, finite), |held| held.deadline_ms != NEVER),
            None => (None, |_| false),
        },
        _ => (None, |_| false),
    };
    if !is_edited && (update == Update::Renew || (!survivors.has_content && matches!(update, Update::All(_)))) {
        return Vec::new();
    }
    let replaced = writes.remove_expiries(&deadlines, &survivors, now_ms, is_replaced, &kept);
    writes.store_marks(record, &deadlines, &replaced, now_ms);
    writes.store_tombstones(&deadlines, now_ms, if puts { Objects::Fragments } else { Objects::All });
    // Only an expiry can tell slower clocks that the kept ones have passed.
    let is_only_witness = expiry.is_none() && puts && !kept.is_empty() && !deadlines.have_ended(&kept, &replaced);
    if let Some((deadline_ms, covered)) = expiry.or_else(|| is_only_witness.then(|| (NEVER, Survivors::default()))) {
        let mut bytes = Expiry { deadline_ms, dots: covered.dots.into_iter().collect() }.encode().to_vec();
        // A patch states nothing, so it must keep every statement that extends a concurrent deadline.
        let at_ms = (update != Update::Renew && !is_only_witness).then_some(now_ms);
        let details = Details {
            at_ms,
            earlier: deadlines.history(&replaced, now_ms).until(at_ms.unwrap_or(NEVER)),
            is_sole: replaced.len() + kept.len() == deadlines.stored.len(),
            is_rewrite,
        };
        append_encoded(&details, &mut bytes);
        let listed = if is_only_witness { Vec::new() } else { writes.listed_totals(&covered.totals) };
        let objects = if deadline_ms == NEVER { Vec::new() } else { writes.present_objects(record, objects) };
        if !listed.is_empty() || !kept.is_empty() || !objects.is_empty() {
            append_encoded(&listed, &mut bytes);
        }
        if !kept.is_empty() || !objects.is_empty() {
            append_encoded(&kept, &mut bytes);
        }
        if !objects.is_empty() {
            append_encoded(&objects, &mut bytes);
        }
        writes.at(&FIELD.into()).put = Some(bytes.into());
    }
    writes.into_vec()
}

/// The [markers](crate::outlived) for these writes. A value is outlived if its field, or another shape of that, has been
/// written since its deadline.
pub fn outlived(record: &Record, now_ms: u64, writes: &[FieldWrite]) -> Vec<FieldWrite> {
    let deadlines = Deadlines::at(record, now_ms);
    if deadlines.stored.iter().all(|one| one.passes_ms > now_ms) {
        return Vec::new();
    }
    let writes: BTreeMap<&FieldPath, &FieldWrite> = writes.iter().map(|write| (&write.path, write)).collect();
    let mut shapes = record.clone();
    let mut record_ms = values(record).map(|(_, one)| one.hlc.millis()).max().unwrap_or(0);
    for write in writes.values().filter(|write| write.put.is_some() && write.path.is_of_the_application()) {
        let put = Sibling { dot: Dot::new(Origin::RESERVED, 1), hlc: Hlc::default(), value: Bytes::new() };
        shapes.add_siblings(&write.path, [put]);
        record_ms = now_ms;
    }
    let marker = |field: &Field| {
        let siblings = field.siblings();
        let written_ms = if shapes.has_another_shape(field.path()) {
            record_ms
        } else {
            let write = writes.get(field.path())?;
            if siblings.len() == 1 && (write.put.is_none() || !write.supersedes.is_empty()) {
                return None;
            }
            if write.put.is_some() { now_ms } else { siblings.iter().map(|one| one.hlc.millis()).max()? }
        };
        let expired = siblings.iter().filter(|one| deadlines.get(one.dot) <= written_ms.min(now_ms));
        crate::outlived::marker(field.path().as_str(), expired.map(|one| one.dot).collect())
    };
    record.fields().iter().filter(|field| field.path().is_of_the_application()).filter_map(marker).collect()
}

#[inline]
fn field(record: &Record) -> Option<&Field> {
    // Most records have no field that sorts this late.
    if record.fields().last()?.path().as_str().as_bytes().first() < FIELD.as_bytes().first() {
        return None;
    }
    let at = record.fields().binary_search_by(|field| field.path().as_str().cmp(FIELD)).ok()?;
    Some(&record.fields()[at])
}

/// All siblings of a record except its expiries, writers, marks and markers.
fn values(record: &Record) -> impl Iterator<Item = (&FieldPath, &Sibling)> {
    let has_values = |field: &&Field| {
        ![FIELD, about::FIELD].contains(&field.path().as_str()) && sums::number_of_marks(field.path()).is_none()
    };
    let fields = record.fields().iter().filter(has_values);
    let siblings = fields.flat_map(|field| field.siblings().iter().map(move |sibling| (field.path(), sibling)));
    siblings.filter(|(_, sibling)| !is_marker(&sibling.value))
}

/// The [`values`] without positions, which can remain after a delete.
fn content(record: &Record) -> impl Iterator<Item = (&FieldPath, &Sibling)> {
    values(record).filter(|(path, _)| elements::element_of_position(path).is_none())
}
