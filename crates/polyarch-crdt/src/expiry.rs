//! Expiry: a delete that is scheduled for a wall-clock time.
//!
//! An [`Expiry`] is a sibling of the field `expires` in the record of the values that it covers. It holds a deadline and
//! the dots of those values, and also covers the values of its own write set. A value that none covers never expires, so a
//! concurrent put survives. Otherwise it has the first of their deadlines that no concurrent
//! [lifetime](crate::lifetime) extends. The renewal of a value also extends that of a put which replaced it concurrently.
//!
//! Reads hide expired values ([`Record::visible`]), and an ordinary delete removes them later ([`garbage`]). Until then
//! they stay in the record, so no clock affects the digest.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::document::FieldWrite;
use crate::lifetime::{History, Lifetime};
use crate::{Dot, Field, FieldPath, Record, Sibling, append_encoded, seeded_bug};

/// The field that holds a record's expiries.
pub const FIELD: &str = "expires";
/// The deadline of values that were made persistent.
pub const NEVER: u64 = u64::MAX;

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

    /// The write sets of the record's expiries.
    pub fn expiry_dots(&self) -> Vec<Dot> {
        field(self).into_iter().flat_map(Field::siblings).map(|sibling| sibling.dot).collect()
    }

    /// The record as clients see it at `now_ms`: without expired values, and without the expiries.
    pub fn visible(&self, now_ms: u64) -> Cow<'_, Self> {
        if !self.has_expiry() {
            return Cow::Borrowed(self);
        }
        let (deadlines, mut visible) = (Deadlines::of(self), self.clone());
        visible.retain_siblings(|path, sibling| path.as_str() != FIELD && deadlines.get(sibling.dot) > now_ms);
        Cow::Owned(visible)
    }
}

/// When the last visible value of a record expires, which may be [`NEVER`]. Returns `None` if no value is visible.
pub fn deadline(record: &Record, now_ms: u64) -> Option<u64> {
    let deadlines = Deadlines::of(record);
    values(record).map(|(_, sibling)| deadlines.get(sibling.dot)).filter(|deadline| *deadline > now_ms).max()
}

/// When the next visible value of a record expires, which may be [`NEVER`].
pub fn next_deadline(record: &Record, now_ms: u64) -> u64 {
    let deadlines = Deadlines::of(record);
    let all = values(record).map(|(_, sibling)| deadlines.get(sibling.dot));
    all.filter(|deadline| *deadline > now_ms).min().unwrap_or(NEVER)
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
    writes.supersede_expired(record, &deadlines, now_ms);
    let survivors = writes.survivors(record);
    writes.remove_expiries(&deadlines, &survivors, |_| false);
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
    let deadlines = Deadlines::of(record);
    let puts = writes.iter().any(|write| write.put.is_some());
    let is_edited = puts || writes.iter().any(|write| !write.supersedes.is_empty());
    let mut writes = Writes(writes.into_iter().map(|write| (write.path.clone(), write)).collect());
    writes.supersede_expired(record, &deadlines, now_ms);
    let survivors = writes.survivors(record);
    let mut finite = survivors.clone();
    finite.retain(|dot| deadlines.get(*dot) != NEVER);

    let is_rewrite = matches!(update, Update::Rewritten(_));
    let update = if let Update::Rewritten(deadline_ms) = update { Update::All(deadline_ms) } else { update };
    let covering =
        |deadline_ms, dots: &BTreeSet<Dot>| Some(Expiry { deadline_ms, dots: dots.iter().copied().collect() });
    let (expiry, is_replaced): (_, fn(&Expiry) -> bool) = match update {
        Update::All(NEVER) if finite.is_empty() => (None, |_| false),
        Update::All(deadline_ms) if puts || !survivors.is_empty() => (covering(deadline_ms, &survivors), |_| true),
        Update::Written(deadline_ms) if puts => (covering(deadline_ms, &BTreeSet::new()), |_| false),
        // A resolution replaces whole values, so it inherits their latest deadline even if that is `NEVER`.
        Update::Renew if record.siblings(&FieldPath::opaque()).iter().any(|one| deadlines.get(one.dot) == NEVER) => {
            (None, |_| false)
        }
        Update::Renew if puts && !seeded_bug("patch-drops-deadline") => {
            let current = values(record).map(|(_, sibling)| deadlines.get(sibling.dot));
            match current.filter(|deadline| *deadline > now_ms && *deadline != NEVER).max() {
                Some(deadline_ms) => (covering(deadline_ms, &finite), |held| held.deadline_ms != NEVER),
                None => (None, |_| false),
            }
        }
        _ => (None, |_| false),
    };
    if !is_edited && (update == Update::Renew || (survivors.is_empty() && matches!(update, Update::All(_)))) {
        return Vec::new();
    }
    let replaced = writes.remove_expiries(&deadlines, &survivors, is_replaced);
    if let Some(expiry) = expiry {
        let mut bytes = expiry.encode().to_vec();
        if format == Format::WithHistory {
            // A patch states nothing, so it must keep every statement that extends a concurrent deadline.
            let at_ms = (update != Update::Renew).then_some(now_ms);
            let details = Details {
                at_ms,
                earlier: deadlines.history(&replaced, now_ms).until(at_ms.unwrap_or(NEVER)),
                is_sole: replaced.len() == deadlines.stored.len(),
                is_rewrite,
            };
            append_encoded(&details, &mut bytes);
        }
        writes.at(&FIELD.into()).put = Some(bytes.into());
    }
    writes.into_vec()
}

fn field(record: &Record) -> Option<&Field> {
    let at = record.fields().binary_search_by(|field| field.path().as_str().cmp(FIELD)).ok()?;
    Some(&record.fields()[at])
}

/// All siblings of a record except its expiries.
fn values(record: &Record) -> impl Iterator<Item = (&FieldPath, &Sibling)> {
    let fields = record.fields().iter().filter(|field| field.path().as_str() != FIELD);
    fields.flat_map(|field| field.siblings().iter().map(move |sibling| (field.path(), sibling)))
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
}

impl Stored {
    fn read(sibling: &Sibling) -> Option<Self> {
        let (mut expiry, rest) = postcard::take_from_bytes::<Expiry>(sibling.value.strip_prefix(&[VERSION])?).ok()?;
        expiry.dots.sort_unstable();
        let details = postcard::from_bytes::<Details>(rest).ok();
        let is_renewal = details.is_some() && !expiry.dots.is_empty();
        let is_sole = details.as_ref().is_some_and(|details| details.is_sole);
        let is_rewrite = details.as_ref().is_some_and(|details| details.is_rewrite);
        let history = match details {
            Some(Details { at_ms: Some(at_ms), earlier, .. }) => earlier.with(at_ms, sibling.dot),
            Some(copied) => copied.earlier,
            None => History::unknown(sibling),
        };
        let lifetime = Lifetime { deadline_ms: expiry.deadline_ms, history };
        Some(Self { dot: sibling.dot, expiry, lifetime, is_sole, is_rewrite, is_renewal })
    }

    fn covers(&self, dot: Dot) -> bool {
        self.dot == dot || self.expiry.dots.binary_search(&dot).is_ok()
    }
}

/// The expiries of a record.
struct Deadlines {
    stored: Vec<Stored>,
}

impl Deadlines {
    fn of(record: &Record) -> Self {
        Self { stored: field(record).into_iter().flat_map(Field::siblings).filter_map(Stored::read).collect() }
    }

    /// The deadline of a value.
    fn get(&self, dot: Dot) -> u64 {
        if let [only] = &self.stored[..] {
            return if only.covers(dot) { only.expiry.deadline_ms } else { NEVER };
        }
        let applying = self.applying(dot);
        let is_extended = |shorter: &Stored| {
            applying.iter().any(|longer| {
                let is_rewritten =
                    longer.is_rewrite && longer.covers(dot) && longer.expiry.deadline_ms > shorter.expiry.deadline_ms;
                is_rewritten || longer.lifetime.extends(&shorter.lifetime)
            })
        };
        applying.iter().filter(|one| !is_extended(one)).map(|one| one.expiry.deadline_ms).min().unwrap_or(NEVER)
    }

    /// The expiries that cover a value, and the concurrent renewals that extend those.
    fn applying(&self, dot: Dot) -> Vec<&Stored> {
        let (mut applying, others): (Vec<_>, Vec<_>) = self.stored.iter().partition(|one| one.covers(dot));
        let extends = |renewal: &&Stored| {
            renewal.is_renewal && applying.iter().any(|one| one.is_sole && renewal.lifetime.extends(&one.lifetime))
        };
        let renewals: Vec<_> = others.into_iter().filter(extends).collect();
        applying.extend(renewals);
        applying
    }

    /// What a new expiry stores of those that it replaces. A lifetime that has ended is not continued.
    fn history(&self, replaced: &[Dot], now_ms: u64) -> History {
        let continued = self.stored.iter().filter(|one| replaced.contains(&one.dot) && one.expiry.deadline_ms > now_ms);
        History::continuing(continued.map(|one| &one.lifetime))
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

    fn supersede_expired(&mut self, record: &Record, deadlines: &Deadlines, now_ms: u64) {
        for (path, sibling) in values(record).filter(|(_, sibling)| deadlines.get(sibling.dot) <= now_ms) {
            let supersedes = &mut self.at(path).supersedes;
            if let Err(at) = supersedes.binary_search(&sibling.dot) {
                supersedes.insert(at, sibling.dot);
            }
        }
    }

    /// The dots of the values that these writes leave in place.
    fn survivors(&self, record: &Record) -> BTreeSet<Dot> {
        let is_superseded =
            |path, dot| self.0.get::<FieldPath>(path).is_some_and(|write| write.supersedes.contains(dot));
        values(record)
            .filter(|(path, sibling)| !is_superseded(path, &sibling.dot))
            .map(|(_, sibling)| sibling.dot)
            .collect()
    }

    /// Removes the expiries that apply to no survivor or for which `is_replaced` holds, and returns their dots.
    fn remove_expiries(
        &mut self,
        deadlines: &Deadlines,
        survivors: &BTreeSet<Dot>,
        is_replaced: fn(&Expiry) -> bool,
    ) -> Vec<Dot> {
        let needed: BTreeSet<Dot> =
            survivors.iter().flat_map(|dot| deadlines.applying(*dot)).map(|one| one.dot).collect();
        let removed = deadlines.stored.iter().filter(|one| is_replaced(&one.expiry) || !needed.contains(&one.dot));
        let removed: Vec<Dot> = removed.map(|one| one.dot).collect();
        self.at(&FIELD.into()).supersedes.clone_from(&removed);
        removed
    }

    /// In order of fields, so an expiry is deleted after its values.
    fn into_vec(self) -> Vec<FieldWrite> {
        self.0.into_values().filter(|write| write.put.is_some() || !write.supersedes.is_empty()).collect()
    }
}
