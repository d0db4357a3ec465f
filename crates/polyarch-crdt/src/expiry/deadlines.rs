//! The deadline that a record's expiries give to each of its values.

use std::collections::{BTreeMap, BTreeSet};

use super::stored::Stored;
use super::{EARLY_MS_MAX, NEVER, content, field};
use crate::document::sums::{self, Mark, Total};
use crate::lifetime::History;
use crate::{Dot, Field, FieldPath, Origin, Record, Sibling, seeded_bug};

/// The expiries of a record.
pub(crate) struct Deadlines<'r> {
    pub(super) record: &'r Record,
    pub(super) stored: Vec<Stored>,
}

impl<'r> Deadlines<'r> {
    #[inline]
    pub(crate) fn of(record: &'r Record) -> Self {
        let read = |field: &Field| field.siblings().iter().filter_map(Stored::read).collect();
        Self { record, stored: field(record).map(read).unwrap_or_default() }
    }

    pub(crate) fn record(&self) -> &'r Record {
        self.record
    }

    /// As a client sees them. One that a writer has found passed has passed for a slower clock too, which would otherwise
    /// mix two lifetimes. The sweeper must not rely on that writer's clock.
    pub(crate) fn at(record: &'r Record, now_ms: u64) -> Self {
        let mut deadlines = Self::of(record);
        if deadlines.stored.len() < 2 {
            return deadlines;
        }
        let ended: Vec<Dot> = deadlines.ended().filter(|(_, at_ms)| *at_ms <= now_ms).map(|(dot, _)| dot).collect();
        for one in deadlines.stored.iter_mut().filter(|one| ended.contains(&one.dot)) {
            one.passes_ms = one.passes_ms.min(now_ms);
        }
        deadlines
    }

    /// The expiries that a writer has found passed, each with the time from which that counts.
    pub(super) fn ended(&self) -> impl Iterator<Item = (Dot, u64)> {
        let ended = self.stored.iter().filter(|one| self.stored.iter().any(|later| later.ended.contains(&one.dot)));
        ended.map(|one| (one.dot, one.expiry.deadline_ms.saturating_sub(EARLY_MS_MAX)))
    }

    /// Whether an expiry that is not `replaced` names all these as ended.
    pub(super) fn have_ended(&self, dots: &BTreeSet<Dot>, replaced: &[Dot]) -> bool {
        self.stored.iter().any(|one| !replaced.contains(&one.dot) && dots.iter().all(|dot| one.ended.contains(dot)))
    }

    /// The latest deadline of a visible value that expires.
    pub(super) fn last_finite(&self, now_ms: u64) -> Option<u64> {
        let all = content(self.record).map(|(path, sibling)| self.of_value(path, sibling));
        all.filter(|deadline| *deadline > now_ms && *deadline != NEVER).max()
    }

    /// The deadline of a value.
    #[inline]
    pub(crate) fn get(&self, dot: Dot) -> u64 {
        match &self.stored[..] {
            [only] if only.covers(dot) => only.expiry.deadline_ms,
            [] | [_] => NEVER,
            all if all.iter().any(|one| one.lives.is_some()) => self.deciding(dot).map_or(NEVER, |one| one.passes_ms),
            _ => self.get_without_lives(dot),
        }
    }

    fn get_without_lives(&self, dot: Dot) -> u64 {
        let applying = self.applying(|one| one.covers(dot));
        let is_extended = |shorter: &Stored| applying.iter().any(|longer| longer.extends(shorter, longer.covers(dot)));
        applying.iter().filter(|one| !is_extended(one)).map(|one| one.passes_ms).min().unwrap_or(NEVER)
    }

    /// The deadline of any sibling. A total has one only if it has not changed since an expiry listed it.
    pub(super) fn of_value(&self, path: &FieldPath, sibling: &Sibling) -> u64 {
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
    pub(super) fn of_entry(&self, listing: &Stored, number: &str, origin: Origin) -> u64 {
        let covers = |one: &Stored| one.mark(number, origin).is_some();
        let extending = self.applying(covers).into_iter().filter(|longer| longer.extends(listing, covers(longer)));
        extending.map(|longer| longer.passes_ms).max().unwrap_or(listing.passes_ms)
    }

    /// The entries that a total continues and no mark has reset, each with its expiry and its deadline.
    pub(super) fn continued<'a>(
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
    pub(super) fn listed(&self) -> impl Iterator<Item = (&Stored, &str, &Mark, u64)> {
        let numbers =
            self.stored.iter().flat_map(|one| one.listed.iter().map(move |(number, marks)| (one, number, marks)));
        numbers.flat_map(move |(one, number, marks)| {
            marks.iter().map(move |(origin, mark)| (one, &**number, mark, self.of_entry(one, number, *origin)))
        })
    }

    /// The entries of some expiries that act as marks at a time, by the path of their number.
    pub(super) fn marks(&self, now_ms: u64, is_included: impl Fn(&Stored) -> bool) -> BTreeMap<&str, Vec<Mark>> {
        let mut marks: BTreeMap<&str, Vec<Mark>> = BTreeMap::new();
        for (one, number, mark, deadline_ms) in self.listed() {
            if deadline_ms <= now_ms && is_included(one) && !seeded_bug("expiry-without-sums") {
                marks.entry(number).or_default().push(mark.clone());
            }
        }
        marks
    }

    /// The expiries that cover a value, and the concurrent renewals that extend those.
    pub(super) fn applying(&self, covers: impl Fn(&Stored) -> bool) -> Vec<&Stored> {
        let (mut applying, others): (Vec<_>, Vec<_>) = self.stored.iter().partition(|one| covers(one));
        let extends = |renewal: &&Stored| {
            renewal.is_renewal && applying.iter().any(|one| one.is_sole && renewal.extends(one, false))
        };
        let renewals: Vec<_> = others.into_iter().filter(extends).collect();
        applying.extend(renewals);
        applying
    }

    /// What a new expiry stores of those that it replaces. A lifetime that has ended is not continued.
    pub(super) fn history(&self, replaced: &[Dot], now_ms: u64) -> History {
        let continued = self.stored.iter().filter(|one| replaced.contains(&one.dot) && one.passes_ms > now_ms);
        History::continuing(continued.map(|one| &one.lifetime))
    }
}
