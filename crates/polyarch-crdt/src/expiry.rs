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
//! ```

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::decimal::Decimal;
use crate::document::sums::{self, Mark, Total};
use crate::document::{FieldWrite, elements};
use crate::lifetime::{History, Lifetime, dropped_lifetimes};
use crate::{Dot, Field, FieldPath, Hlc, Origin, Record, Sibling, append_encoded, seeded_bug, totals};

/// The field that holds a record's expiries.
pub const FIELD: &str = "expires";
/// The deadline of values that were made persistent.
pub const NEVER: u64 = u64::MAX;
/// How long before its deadline a lifetime ends for a slow clock, if a writer has found that deadline passed. Without
/// this bound, one clock that is hours ahead would empty the keys that it writes at all sites.
pub const EARLY_MS_MAX: u64 = 5 * 60_000;

const VERSION: u8 = 1;
/// The largest backward step of the wall clock that [`clock`] ignores.
const STEP_BACK_MS_MAX: u64 = 1_000;

/// A value of the field [`FIELD`]: version (1), then this struct in postcard.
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
        postcard::from_bytes(bytes.strip_prefix(&[VERSION])?).ok()
    }
}

/// What follows an [`Expiry`] since level 4.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Details {
    /// `None` if the write only copied the deadline.
    at_ms: Option<u64>,
    earlier: History,
    /// Whether the write replaced all expiries of its node, so that any other renewal is concurrent with it.
    is_sole: bool,
    /// Whether it is that of [`Update::Rewritten`].
    is_rewrite: bool,
}

/// A total that an expiry has seen. These follow the [`Details`] if there are any, or if the dots of
/// [`Stored::ended`] follow them.
#[derive(Debug, Serialize, Deserialize)]
struct ListedTotal {
    number: String,
    /// `None` for a total of the expiry's own write set.
    dot: Option<Dot>,
    sum: Decimal,
}

/// The format in which expiries are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// That of 0.3, in which the latest of concurrent deadlines always applies.
    DeadlineOnly,
    /// With the history that shows whether an extension was in time.
    WithHistory,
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

    /// The record as clients see it at `now_ms`: without expired values, and without the expiries.
    pub fn visible(&self, now_ms: u64) -> Cow<'_, Self> {
        if !self.has_expiry() {
            return Cow::Borrowed(self);
        }
        let (deadlines, mut visible) = (Deadlines::at(self, now_ms), self.clone());
        visible.retain_siblings(|path, sibling| path.as_str() != FIELD && deadlines.of_value(path, sibling) > now_ms);
        for (number, marks) in deadlines.marks(now_ms, |_| true) {
            // No write has this dot, so none supersedes it.
            let marks =
                Sibling { dot: Dot::new(Origin::RESERVED, 1), hlc: Default::default(), value: sums::encode(&marks) };
            visible.add_siblings(&sums::marks_field(number), [marks]);
        }
        Cow::Owned(visible)
    }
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
    writes.into_vec()
}

/// Completes the writes that an edit makes to `record.visible(now_ms)`: applies `update`, and removes the record's
/// [`garbage`]. A delete thus also removes values that have expired only by this node's clock. Setting the deadline of
/// an absent key writes nothing, and neither does a patch that changes nothing.
pub fn complete(
    record: &Record,
    now_ms: u64,
    writes: Vec<FieldWrite>,
    update: Update,
    format: Format,
) -> Vec<FieldWrite> {
    complete_with(record, now_ms, writes, update, format, None)
}

/// Like [`complete`], but leaves the expired values of the [lifetimes that are kept](dropped_lifetimes). If a renewal arrives,
/// they return as if they were concurrent with this write. `origin` is that of the write.
pub fn complete_keeping(
    record: &Record,
    now_ms: u64,
    writes: Vec<FieldWrite>,
    update: Update,
    origin: Origin,
) -> Vec<FieldWrite> {
    complete_with(record, now_ms, writes, update, Format::WithHistory, Some(origin))
}

fn complete_with(
    record: &Record,
    now_ms: u64,
    writes: Vec<FieldWrite>,
    update: Update,
    format: Format,
    keeping_origin: Option<Origin>,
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
    // Only an expiry can tell slower clocks that the kept ones have passed.
    let is_only_witness = expiry.is_none() && puts && !kept.is_empty() && !deadlines.have_ended(&kept, &replaced);
    if let Some((deadline_ms, covered)) = expiry.or_else(|| is_only_witness.then(|| (NEVER, Survivors::default()))) {
        let mut bytes = Expiry { deadline_ms, dots: covered.dots.into_iter().collect() }.encode().to_vec();
        if format == Format::WithHistory {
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
            if !listed.is_empty() || !kept.is_empty() {
                append_encoded(&listed, &mut bytes);
            }
            if !kept.is_empty() {
                append_encoded(&kept, &mut bytes);
            }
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

fn field(record: &Record) -> Option<&Field> {
    let at = record.fields().binary_search_by(|field| field.path().as_str().cmp(FIELD)).ok()?;
    Some(&record.fields()[at])
}

/// All siblings of a record except its expiries and marks.
fn values(record: &Record) -> impl Iterator<Item = (&FieldPath, &Sibling)> {
    let fields = record
        .fields()
        .iter()
        .filter(|field| field.path().as_str() != FIELD && sums::number_of_marks(field.path()).is_none());
    fields.flat_map(|field| field.siblings().iter().map(move |sibling| (field.path(), sibling)))
}

/// The [`values`] without positions, which can remain after a delete.
fn content(record: &Record) -> impl Iterator<Item = (&FieldPath, &Sibling)> {
    values(record).filter(|(path, _)| elements::element_of_position(path).is_none())
}

/// A readable value of the field [`FIELD`].
struct Stored {
    dot: Dot,
    expiry: Expiry,
    lifetime: Lifetime,
    is_sole: bool,
    is_rewrite: bool,
    /// Whether it has a history, and was set for values that existed before.
    is_renewal: bool,
    /// The totals that it has seen, by the path of their number and their origin.
    listed: BTreeMap<String, BTreeMap<Origin, Mark>>,
    /// The expiries that its writer found to have passed, and left in the record. It and they do not extend each other.
    ended: Vec<Dot>,
    /// Its deadline, unless [`Deadlines::at`] has lowered that.
    passes_ms: u64,
}

impl Stored {
    fn read(sibling: &Sibling) -> Option<Self> {
        let (mut expiry, rest) = postcard::take_from_bytes::<Expiry>(sibling.value.strip_prefix(&[VERSION])?).ok()?;
        expiry.dots.sort_unstable();
        let (details, rest) = postcard::take_from_bytes::<Details>(rest).ok().unzip();
        let (totals, rest): (Vec<ListedTotal>, _) =
            rest.and_then(|rest| postcard::take_from_bytes(rest).ok()).unwrap_or_default();
        let ended = postcard::from_bytes(rest).unwrap_or_default();
        let is_renewal =
            details.is_some() && (!expiry.dots.is_empty() || totals.iter().any(|total| total.dot.is_some()));
        let mut listed: BTreeMap<String, BTreeMap<Origin, Mark>> = BTreeMap::new();
        for ListedTotal { number, dot, sum } in totals {
            let dot = dot.unwrap_or(sibling.dot);
            listed.entry(number).or_default().insert(dot.origin, Mark { dot, sum });
        }
        let is_sole = details.as_ref().is_some_and(|details| details.is_sole);
        let is_rewrite = details.as_ref().is_some_and(|details| details.is_rewrite);
        let history = match details {
            Some(Details { at_ms: Some(at_ms), earlier, .. }) => earlier.with(at_ms, sibling.dot),
            Some(copied) => copied.earlier,
            None => History::unknown(sibling),
        };
        let lifetime = Lifetime { deadline_ms: expiry.deadline_ms, history };
        let passes_ms = expiry.deadline_ms;
        Some(Self { dot: sibling.dot, expiry, lifetime, is_sole, is_rewrite, is_renewal, listed, ended, passes_ms })
    }

    fn mark(&self, number: &str, origin: Origin) -> Option<&Mark> {
        self.listed.get(number)?.get(&origin)
    }

    /// Whether this expiry keeps a shorter one from passing, for a value that it `covers` or not.
    fn extends(&self, shorter: &Self, covers: bool) -> bool {
        let is_rewritten = self.is_rewrite && covers && self.expiry.deadline_ms > shorter.expiry.deadline_ms;
        let is_other_lifetime = self.ended.contains(&shorter.dot) || shorter.ended.contains(&self.dot);
        is_rewritten || (self.lifetime.extends(&shorter.lifetime) && !is_other_lifetime)
    }

    fn covers(&self, dot: Dot) -> bool {
        self.dot == dot || self.expiry.dots.binary_search(&dot).is_ok()
    }
}

/// The expiries of a record.
struct Deadlines<'r> {
    record: &'r Record,
    stored: Vec<Stored>,
}

impl<'r> Deadlines<'r> {
    fn of(record: &'r Record) -> Self {
        Self { record, stored: field(record).into_iter().flat_map(Field::siblings).filter_map(Stored::read).collect() }
    }

    /// As a client sees them. One that a writer has found passed has passed for a slower clock too, which would otherwise
    /// mix two lifetimes. The sweeper must not rely on that writer's clock.
    fn at(record: &'r Record, now_ms: u64) -> Self {
        let mut deadlines = Self::of(record);
        let ended: Vec<Dot> = deadlines.ended().filter(|(_, at_ms)| *at_ms <= now_ms).map(|(dot, _)| dot).collect();
        for one in deadlines.stored.iter_mut().filter(|one| ended.contains(&one.dot)) {
            one.passes_ms = one.passes_ms.min(now_ms);
        }
        deadlines
    }

    /// The expiries that a writer has found passed, each with the time from which that counts.
    fn ended(&self) -> impl Iterator<Item = (Dot, u64)> {
        let ended = self.stored.iter().filter(|one| self.stored.iter().any(|later| later.ended.contains(&one.dot)));
        ended.map(|one| (one.dot, one.expiry.deadline_ms.saturating_sub(EARLY_MS_MAX)))
    }

    /// Whether an expiry that is not `replaced` names all these as ended.
    fn have_ended(&self, dots: &BTreeSet<Dot>, replaced: &[Dot]) -> bool {
        self.stored.iter().any(|one| !replaced.contains(&one.dot) && dots.iter().all(|dot| one.ended.contains(dot)))
    }

    /// The latest deadline of a visible value that expires.
    fn last_finite(&self, now_ms: u64) -> Option<u64> {
        let all = content(self.record).map(|(path, sibling)| self.of_value(path, sibling));
        all.filter(|deadline| *deadline > now_ms && *deadline != NEVER).max()
    }

    /// The deadline of a value.
    fn get(&self, dot: Dot) -> u64 {
        if let [only] = &self.stored[..] {
            return if only.covers(dot) { only.expiry.deadline_ms } else { NEVER };
        }
        let applying = self.applying(|one| one.covers(dot));
        let is_extended = |shorter: &Stored| applying.iter().any(|longer| longer.extends(shorter, longer.covers(dot)));
        applying.iter().filter(|one| !is_extended(one)).map(|one| one.passes_ms).min().unwrap_or(NEVER)
    }

    /// The deadline of any sibling. A total has one only if it has not changed since an expiry listed it.
    fn of_value(&self, path: &FieldPath, sibling: &Sibling) -> u64 {
        match sums::number_of_totals(path) {
            Some(number) => {
                let complete = self.continued(number, sibling).filter(|(_, mark, _)| mark.dot >= sibling.dot);
                complete.map(|(.., deadline_ms)| deadline_ms).min().unwrap_or(NEVER)
            }
            None if sums::number_of_marks(path).is_some() => NEVER,
            None => self.get(sibling.dot),
        }
    }

    /// When an expiry's entry for the total of an origin begins to act as a mark.
    fn of_entry(&self, listing: &Stored, number: &str, origin: Origin) -> u64 {
        let covers = |one: &Stored| one.mark(number, origin).is_some();
        let extending = self.applying(covers).into_iter().filter(|longer| longer.extends(listing, covers(longer)));
        extending.map(|longer| longer.passes_ms).max().unwrap_or(listing.passes_ms)
    }

    /// The entries that a total continues and no mark has reset, each with its expiry and its deadline.
    fn continued<'a>(
        &'a self,
        number: &'a str,
        total: &Sibling,
    ) -> impl Iterator<Item = (&'a Stored, &'a Mark, u64)> + use<'a, 'r> {
        let origin = total.dot.origin;
        let total: Option<Total> = sums::decode(&total.value);
        let reset = sums::marks(self.record, number).get(&origin).map(|mark| mark.dot);
        self.stored.iter().filter_map(move |one| {
            let mark = one.mark(number, origin).filter(|mark| Some(mark.dot) > reset)?;
            mark.applies_to(origin, total.as_ref()?).then(|| (one, mark, self.of_entry(one, number, origin)))
        })
    }

    /// All entries, each with its expiry, the path of its number, and its deadline.
    fn listed(&self) -> impl Iterator<Item = (&Stored, &str, &Mark, u64)> {
        let numbers =
            self.stored.iter().flat_map(|one| one.listed.iter().map(move |(number, marks)| (one, number, marks)));
        numbers.flat_map(move |(one, number, marks)| {
            marks.iter().map(move |(origin, mark)| (one, &**number, mark, self.of_entry(one, number, *origin)))
        })
    }

    /// The entries of some expiries that act as marks at a time, by the path of their number.
    fn marks(&self, now_ms: u64, is_included: impl Fn(&Stored) -> bool) -> BTreeMap<&str, Vec<Mark>> {
        let mut marks: BTreeMap<&str, Vec<Mark>> = BTreeMap::new();
        for (one, number, mark, deadline_ms) in self.listed() {
            if deadline_ms <= now_ms && is_included(one) && !seeded_bug("expiry-without-sums") {
                marks.entry(number).or_default().push(mark.clone());
            }
        }
        marks
    }

    /// The expiries that cover a value, and the concurrent renewals that extend those.
    fn applying(&self, covers: impl Fn(&Stored) -> bool) -> Vec<&Stored> {
        let (mut applying, others): (Vec<_>, Vec<_>) = self.stored.iter().partition(|one| covers(one));
        let extends = |renewal: &&Stored| {
            renewal.is_renewal && applying.iter().any(|one| one.is_sole && renewal.extends(one, false))
        };
        let renewals: Vec<_> = others.into_iter().filter(extends).collect();
        applying.extend(renewals);
        applying
    }

    /// What a new expiry stores of those that it replaces. A lifetime that has ended is not continued.
    fn history(&self, replaced: &[Dot], now_ms: u64) -> History {
        let continued = self.stored.iter().filter(|one| replaced.contains(&one.dot) && one.passes_ms > now_ms);
        History::continuing(continued.map(|one| &one.lifetime))
    }
}

/// The values that a write leaves in place.
#[derive(Default, Clone)]
struct Survivors<'a> {
    /// Those of all values except totals.
    dots: BTreeSet<Dot>,
    /// Each with the path of its number.
    totals: Vec<(&'a str, &'a Sibling)>,
    /// Whether any of them is not a position.
    has_content: bool,
}

impl Survivors<'_> {
    fn is_empty(&self) -> bool {
        self.dots.is_empty() && self.totals.is_empty()
    }
}

/// The writes to one record, by field.
#[derive(Default)]
struct Writes(BTreeMap<FieldPath, FieldWrite>);

impl Writes {
    fn at(&mut self, path: &FieldPath) -> &mut FieldWrite {
        self.0.entry(path.clone()).or_insert_with(|| FieldWrite {
            path: path.clone(),
            supersedes: Vec::new(),
            put: None,
        })
    }

    fn supersede(&mut self, path: &FieldPath, dot: Dot) {
        let supersedes = &mut self.at(path).supersedes;
        if let Err(at) = supersedes.binary_search(&dot) {
            supersedes.insert(at, dot);
        }
    }

    fn supersedes(&self, path: &FieldPath, dot: Dot) -> bool {
        self.0.get(path).is_some_and(|write| write.supersedes.contains(&dot))
    }

    /// Supersedes the values with these deadlines.
    fn supersede_expired(&mut self, record: &Record, deadlines: &Deadlines<'_>, range_ms: &RangeInclusive<u64>) {
        for (path, sibling) in values(record).filter(|(path, one)| range_ms.contains(&deadlines.of_value(path, one))) {
            self.supersede(path, sibling.dot);
        }
    }

    /// Supersedes the expired values that cannot be kept, and returns the expiries that must stay to hide the others.
    fn keep_expired(
        &mut self,
        deadlines: &Deadlines<'_>,
        survivors: &Survivors<'_>,
        now_ms: u64,
        origin: Origin,
    ) -> BTreeSet<Dot> {
        let record = deadlines.record;
        let of_values = values(record).map(|(path, sibling)| deadlines.of_value(path, sibling));
        let all = of_values.chain(deadlines.listed().map(|(.., deadline_ms)| deadline_ms));
        let passed: Vec<u64> = all.filter(|at_ms| *at_ms <= now_ms).collect::<BTreeSet<_>>().into_iter().collect();
        if passed.is_empty() {
            return BTreeSet::new();
        }
        let dropped = &passed[dropped_lifetimes(passed.len())];
        // The write may replace what extends an expiry for other values, so that expiry cannot stay.
        let applying = survivors.dots.iter().flat_map(|dot| deadlines.applying(|one| one.covers(*dot)));
        let shared: BTreeSet<Dot> = applying.map(|one| one.dot).collect();
        let mut kept = BTreeSet::new();
        let mut keep = |deadline_ms: u64, mut hiding: Vec<&Stored>| {
            hiding.retain(|one| one.passes_ms <= now_ms);
            let can_stay = !dropped.contains(&deadline_ms) && !hiding.iter().any(|one| shared.contains(&one.dot));
            kept.extend(hiding.iter().filter(|_| can_stay).map(|one| one.dot));
            can_stay
        };
        for (path, sibling) in values(record) {
            let deadline_ms = deadlines.of_value(path, sibling);
            if self.supersedes(path, sibling.dot) && sums::number_of_totals(path).is_none() {
                continue;
            }
            let mut stays = deadline_ms > now_ms;
            if let Some(number) = sums::number_of_totals(path) {
                for (.., entry_ms) in deadlines.continued(number, sibling).filter(|(.., at_ms)| *at_ms <= now_ms) {
                    let is_kept =
                        keep(entry_ms, deadlines.applying(|one| one.mark(number, sibling.dot.origin).is_some()));
                    stays |= is_kept && entry_ms == deadline_ms;
                }
                if stays && deadline_ms <= now_ms && sibling.dot.origin == origin {
                    self.continue_total(path, sibling);
                }
            } else if !stays {
                stays = keep(deadline_ms, deadlines.applying(|one| one.covers(sibling.dot)));
            }
            if !stays {
                self.supersede(path, sibling.dot);
            }
        }
        kept
    }

    /// Makes a new total continue the expired one of its origin, because an origin has only one. The entries that hide the
    /// old total then act as marks.
    fn continue_total(&mut self, path: &FieldPath, expired: &Sibling) {
        let Some(put) = self.0.get_mut(path).and_then(|write| write.put.as_mut()) else { return };
        if let Some(continued) = sums::continuing(&expired.value, put) {
            *put = continued;
            self.supersede(path, expired.dot);
        }
    }

    fn survivors<'a>(&self, deadlines: &Deadlines<'a>, now_ms: u64) -> Survivors<'a> {
        let survives = |(path, sibling): &(&FieldPath, &Sibling)| {
            !self.supersedes(path, sibling.dot) && deadlines.of_value(path, sibling) > now_ms
        };
        let mut survivors = Survivors::default();
        for (path, sibling) in values(deadlines.record).filter(survives) {
            survivors.has_content |= elements::element_of_position(path).is_none();
            match sums::number_of_totals(path) {
                Some(number) => survivors.totals.push((number, sibling)),
                None => _ = survivors.dots.insert(sibling.dot),
            }
        }
        survivors
    }

    /// The entries of a new expiry: these totals, and those that are written with it.
    fn listed_totals(&self, covered: &[(&str, &Sibling)]) -> Vec<ListedTotal> {
        let held = covered.iter().map(|(number, total)| (*number, Some(total.dot), &total.value));
        let written =
            self.0.values().filter_map(|write| Some((sums::number_of_totals(&write.path)?, None, write.put.as_ref()?)));
        let listed = |(number, dot, total): (&str, _, &Bytes)| {
            Some(ListedTotal { number: number.to_owned(), dot, sum: sums::decode::<Total>(total)?.sum })
        };
        held.chain(written).filter_map(listed).collect()
    }

    /// Stores the entries of removed expiries that act as marks. Marks that these writes put already include them.
    fn store_marks(&mut self, record: &Record, deadlines: &Deadlines<'_>, removed: &[Dot], now_ms: u64) {
        for (number, marks) in deadlines.marks(now_ms, |one| removed.contains(&one.dot)) {
            let field = sums::marks_field(number);
            let write = self.at(&field);
            if write.put.is_none() {
                let marks = totals::newest(marks.into_iter().chain(sums::marks(record, number).into_values()));
                write.supersedes = record.siblings(&field).iter().map(|stored| stored.dot).collect();
                write.put = Some(sums::encode(&marks.into_values().collect::<Vec<_>>()));
            }
        }
    }

    /// Removes the expiries that apply to no survivor or for which `is_replaced` holds, unless they are `kept`. Returns
    /// their dots.
    fn remove_expiries(
        &mut self,
        deadlines: &Deadlines<'_>,
        survivors: &Survivors<'_>,
        now_ms: u64,
        is_replaced: fn(&Expiry) -> bool,
        kept: &BTreeSet<Dot>,
    ) -> Vec<Dot> {
        let applying = survivors.dots.iter().flat_map(|dot| deadlines.applying(|one| one.covers(*dot)));
        let mut needed: BTreeSet<Dot> = applying.map(|one| one.dot).collect();
        for (number, total) in &survivors.totals {
            if deadlines.continued(number, total).any(|(.., deadline_ms)| deadline_ms > now_ms) {
                let applying = deadlines.applying(|one| one.mark(number, total.dot.origin).is_some());
                needed.extend(applying.into_iter().map(|one| one.dot));
            }
        }
        let removed = deadlines.stored.iter().filter(|one| is_replaced(&one.expiry) || !needed.contains(&one.dot));
        let removed: Vec<Dot> = removed.map(|one| one.dot).filter(|dot| !kept.contains(dot)).collect();
        self.at(&FIELD.into()).supersedes.clone_from(&removed);
        removed
    }

    /// In order of fields, so an expiry is deleted after its values.
    fn into_vec(self) -> Vec<FieldWrite> {
        self.0.into_values().filter(|write| write.put.is_some() || !write.supersedes.is_empty()).collect()
    }
}
