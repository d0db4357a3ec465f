//! The expired values that a record keeps for a renewal.
//!
//! A command works on a draft without them, and they return when the draft is stored. Only a delete, the
//! sweeper and the limit of [kept lifetimes](polyarch_crdt::lifetime::dropped_lifetimes) remove them all. An overwrite resets
//! the increments.

use polyarch_crdt::document::FieldWrite;
use polyarch_crdt::{Dot, Sibling, outlived};

use crate::records::draft::Draft;
use crate::records::horizon::{Horizon, hides};
use crate::records::part::{Part, Parts};

const WRITTEN: Parts = Parts::CONTENT.union(Parts::MARKERS);

/// What a horizon hides of a draft.
#[derive(Debug, Clone, Default)]
pub(crate) struct Expired {
    /// The strings, state and increments that are set aside.
    aside: Vec<(Part, Sibling)>,
    /// All that was found expired, including markers.
    found: Vec<(Part, Dot)>,
    /// The latest of them, if the record had nothing else.
    last: Option<Dot>,
}

impl Draft {
    /// Sets aside the strings and increments that a key's horizon hides.
    pub(crate) fn hide(&mut self, horizon: Option<&Horizon>) {
        if horizon.is_none() || !self.written().any(|one| hides(horizon, one)) {
            return;
        }
        let has_nothing_else = self.written().all(|one| hides(horizon, one));
        let latest = self.written().max_by_key(|one| (one.hlc, one.dot)).map(|one| one.dot);
        self.expired_mut().last = latest.filter(|_| has_nothing_else);
        for part in self.parts_among(WRITTEN) {
            let hidden: Vec<Sibling> = self.get(part).iter().filter(|one| hides(horizon, one)).cloned().collect();
            self.expired_mut().found.extend(hidden.iter().map(|one| (part, one.dot)));
            if part.is_content() {
                self.take_out(part, &hidden.iter().map(|one| one.dot).collect::<Vec<_>>());
                self.expired_mut().aside.extend(hidden.into_iter().map(|one| (part, one)));
            }
        }
    }

    /// Returns the values that are set aside to the record.
    #[inline]
    pub(crate) fn reveal(&mut self) {
        if self.has_hidden() {
            for (part, sibling) in std::mem::take(&mut self.expired_mut().aside) {
                self.insert(part, sibling);
            }
        }
    }

    pub(crate) fn has_hidden(&self) -> bool {
        !self.expired().aside.is_empty()
    }

    pub(crate) fn hidden(&self) -> impl Iterator<Item = &Sibling> {
        self.expired().aside.iter().map(|(_, value)| value)
    }

    pub(crate) fn hidden_strings(&self) -> impl Iterator<Item = &Sibling> {
        self.expired().aside.iter().filter(|(part, _)| *part == Part::Value).map(|(_, string)| string)
    }

    /// Deletes some of the values that are set aside.
    pub(crate) fn delete_hidden(&mut self, is_deleted: impl Fn(&Sibling) -> bool) {
        if !self.has_hidden() {
            return;
        }
        let deleted: Vec<_> = self.expired_mut().aside.extract_if(.., |(_, one)| is_deleted(one)).collect();
        let dots: Vec<Dot> = deleted.iter().map(|(_, one)| one.dot).collect();
        deleted.into_iter().for_each(|(part, sibling)| self.insert(part, sibling));
        self.reset_if(|one| dots.contains(&one.dot));
    }

    /// Deletes the increments that are set aside. They would otherwise be added to a number that overwrites them.
    pub(crate) fn delete_hidden_increments(&mut self) {
        let increments = self.expired().aside.iter().filter(|(part, _)| Parts::INCREMENTS.contains(*part));
        let dots: Vec<Dot> = increments.map(|(_, one)| one.dot).collect();
        self.delete_hidden(|one| dots.contains(&one.dot));
    }

    /// Deletes all strings and increments, also those that a horizon hides.
    pub(crate) fn purge(&mut self, horizon: Option<&Horizon>) {
        self.hide(horizon);
        self.reset();
        self.delete_hidden(|_| true);
    }

    /// Records that the superseded deadlines had passed, so that the write counts as a sweep.
    pub(crate) fn note_swept_deadlines(&mut self) {
        let dots: Vec<Dot> = self.superseded(Part::Ttl).collect();
        self.expired_mut().found.extend(dots.into_iter().map(|dot| (Part::Ttl, dot)));
    }

    /// The [markers](outlived) for the changes of this draft. Increments and markers of one type need none, because they
    /// are no conflict.
    pub(crate) fn outlived(&self) -> Vec<FieldWrite> {
        let Expired { found, last, .. } = self.expired();
        if found.is_empty() {
            return Vec::new();
        }
        let count = |part: Part| self.get(part).len() + self.superseded(part).count();
        let types = Part::markers().filter(|marker| count(*marker) > 0).count();
        let has_increments = Part::INCREMENTS.into_iter().any(|part| count(part) > 0);
        let is_written = self.written().any(|one| one.dot == self.own);
        let is_changed = is_written || WRITTEN.iter().any(|part| self.superseded(part).next().is_some());
        let needs_markers = is_changed && count(Part::Value) + types + usize::from(has_increments) > 1;
        let marker = |part: Part| {
            let of_part = found.iter().filter(|(of, _)| *of == part).map(|(_, dot)| *dot);
            let mut dots: Vec<Dot> = of_part.filter(|dot| is_written || Some(*dot) != *last).collect();
            dots.sort_unstable();
            dots.dedup();
            outlived::marker(part.path(), dots)
        };
        WRITTEN.iter().filter(|_| needs_markers).chain([Part::Ttl]).filter_map(marker).collect()
    }
}
