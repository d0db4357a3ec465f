//! The deletes, marks and totals that complete a write to a record with expiries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;

use super::deadlines::Deadlines;
use super::fragments::Objects;
use super::stored::{ListedTotal, Stored};
use super::{Expiry, FIELD, fragments, values};
use crate::document::sums::{self, Total};
use crate::document::{FieldWrite, elements, matching_start};
use crate::lifetime::dropped_lifetimes;
use crate::{Dot, FieldPath, Origin, Record, Sibling, totals};

/// The values that a write leaves in place.
#[derive(Default, Clone)]
pub(super) struct Survivors<'a> {
    /// Those of all values except totals.
    pub(super) dots: BTreeSet<Dot>,
    /// Each with the path of its number.
    pub(super) totals: Vec<(&'a str, &'a Sibling)>,
    /// Whether any of them is not a position.
    pub(super) has_content: bool,
}

impl Survivors<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.dots.is_empty() && self.totals.is_empty()
    }
}

/// The writes to one record, by field.
#[derive(Default)]
pub(super) struct Writes(pub(super) BTreeMap<FieldPath, FieldWrite>);

impl Writes {
    pub(super) fn at(&mut self, path: &FieldPath) -> &mut FieldWrite {
        self.0.entry(path.clone()).or_insert_with(|| FieldWrite {
            path: path.clone(),
            supersedes: Vec::new(),
            put: None,
        })
    }

    pub(super) fn supersede(&mut self, path: &FieldPath, dot: Dot) {
        let supersedes = &mut self.at(path).supersedes;
        if let Err(at) = supersedes.binary_search(&dot) {
            supersedes.insert(at, dot);
        }
    }

    pub(super) fn supersedes(&self, path: &FieldPath, dot: Dot) -> bool {
        self.0.get(path).is_some_and(|write| write.supersedes.contains(&dot))
    }

    /// Supersedes the values with these deadlines.
    pub(super) fn supersede_expired(
        &mut self,
        record: &Record,
        deadlines: &Deadlines<'_>,
        range_ms: &RangeInclusive<u64>,
    ) {
        for (path, sibling) in values(record).filter(|(path, one)| range_ms.contains(&deadlines.of_value(path, one))) {
            self.supersede(path, sibling.dot);
        }
    }

    /// Supersedes the expired values that cannot be kept, and returns the expiries that must stay to hide the others.
    pub(super) fn keep_expired(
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
            let passed: Vec<&Stored> = hiding.iter().copied().filter(|one| one.passes_ms <= now_ms).collect();
            // An extension that a faster clock has ended takes the shorter expiry with it, and only that may name the value.
            hiding.retain(|one| one.passes_ms <= now_ms || passed.iter().any(|longer| longer.extends(one, false)));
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
    pub(super) fn continue_total(&mut self, path: &FieldPath, expired: &Sibling) {
        let Some(put) = self.0.get_mut(path).and_then(|write| write.put.as_mut()) else { return };
        if let Some(continued) = sums::continuing(&expired.value, put) {
            *put = continued;
            self.supersede(path, expired.dot);
        }
    }

    pub(super) fn survivors<'a>(&self, deadlines: &Deadlines<'a>, now_ms: u64) -> Survivors<'a> {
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
    pub(super) fn listed_totals(&self, covered: &[(&str, &Sibling)]) -> Vec<ListedTotal> {
        let held = covered.iter().map(|(number, total)| (*number, Some(total.dot), &total.value));
        let written =
            self.0.values().filter_map(|write| Some((sums::number_of_totals(&write.path)?, None, write.put.as_ref()?)));
        let listed = |(number, dot, total): (&str, _, &Bytes)| {
            Some(ListedTotal { number: number.to_owned(), dot, sum: sums::decode::<Total>(total)?.sum })
        };
        held.chain(written).filter_map(listed).collect()
    }

    /// Stores the entries of removed expiries that act as marks. Marks that these writes put already include them.
    pub(super) fn store_marks(&mut self, record: &Record, deadlines: &Deadlines<'_>, removed: &[Dot], now_ms: u64) {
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

    /// Stores the tombstones that passed expiries imply, unless these writes have their own.
    pub(super) fn store_tombstones(&mut self, deadlines: &Deadlines<'_>, now_ms: u64, objects: Objects) {
        for (field, tombstone) in fragments::implied(deadlines, now_ms, objects) {
            self.at(&field).put.get_or_insert(tombstone);
        }
    }

    /// The patterns that match an object of the record or of these writes.
    pub(super) fn present_objects<'p>(&self, record: &Record, patterns: &'p [String]) -> Vec<&'p String> {
        let paths = || values(record).map(|(path, _)| path).chain(self.0.keys());
        let is_present = |pattern: &&String| paths().any(|path| matching_start(pattern, path.as_str()).is_some());
        patterns.iter().filter(is_present).collect()
    }

    /// Removes the expiries that apply to no survivor or for which `is_replaced` holds, unless they are `kept`. Returns
    /// their dots.
    pub(super) fn remove_expiries(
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
    pub(super) fn into_vec(self) -> Vec<FieldWrite> {
        self.0.into_values().filter(|write| write.put.is_some() || !write.supersedes.is_empty()).collect()
    }
}
