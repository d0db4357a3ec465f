//! From the edits of a draft to the writes of fields, with the dots that each supersedes.
//!
//! The conflict ledger is built without the catalog, so a write set names what the ledger must keep, in changes that
//! store nothing:
//!
//! - `!PATH` for a remnant that the write discards or completes.
//! - `!PATH` and `!!PATH` for one of two conflicting shapes that the write removes.
//! - `=NUMBER/PATH` for the value of reset changes that no read had returned.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Draft, Edits};
use crate::context::structure::SeenTotals;
use crate::document::elements::{self, clash};
use crate::document::pointer::{is_within, outer_paths};
use crate::document::sums::{self, Total};
use crate::document::{EMPTY_OBJECT, FieldEdit, FieldWrite, Remnant, defaults, field_writes};
use crate::totals::{self, Amount};
use crate::{Dot, FieldPath, Origin, Sibling, lww, seeded_bug};

impl Draft<'_> {
    /// The writes that replace the values which the writer read at the edited fields. [`Draft::complete`] must follow.
    pub fn field_writes(&self, edits: &Edits) -> Vec<FieldWrite> {
        let mut seen = Cow::Borrowed(self.context.fields());
        // The changes of a sum are reset by every write that would supersede its value.
        for (number, _) in self.context.totals() {
            seen.to_mut().entry(number.into()).or_default();
        }
        let all = edits.all().map(|(path, put)| FieldEdit { path: path.clone(), put: put.cloned() });
        let mut all: Vec<FieldEdit> = all.collect();
        if !self.is_plain {
            let shapes = Shapes::of(edits);
            let others = shapes.containers.iter().flat_map(|(path, form)| self.context.other_forms(path, form));
            all.extend(others.map(|path| FieldEdit { path: path.clone(), put: None }));
            let numbers = self.context.totals().map(|(number, _)| number).filter(|number| shapes.clash(number));
            all.extend(
                numbers
                    .filter(|number| !edits.put_within(number))
                    .map(|number| FieldEdit { path: number.into(), put: None }),
            );
        }
        field_writes(all, &seen)
    }

    /// Adds the writes that remnants, sums, positions, required objects and the conflict ledger need.
    pub fn complete(&self, edits: &Edits, writes: Vec<FieldWrite>) -> Vec<FieldWrite> {
        debug_assert!(
            !self.is_plain || (edits.amounts.is_empty() && edits.positions.is_empty()),
            "a plain write would lose them"
        );
        let given = writes.len();
        let mut writes = Writes(writes.into_iter().map(|write| (write.path.clone(), write)).collect());
        debug_assert_eq!(writes.0.len(), given, "a write set changes a field once");
        if !self.is_plain {
            let mut resets = self.discard_remnants(edits, &mut writes);
            let is_reset = |number: &str| writes.0.contains_key(number) && !edits.rebased.contains(number);
            let seen = self.context.totals().filter(|(number, _)| is_reset(number));
            seen.for_each(|(number, totals)| resets.entry(number).or_default().push(totals.clone()));
            resets.into_iter().for_each(|(number, totals)| self.reset(number, totals, &mut writes));
            self.add_amounts(edits, &mut writes);
            self.write_positions(edits, &mut writes);
            edits.anchors.iter().for_each(|path| self.put_anchor(path, &mut writes));
            self.write_tombstones(edits, &mut writes);
        }
        self.record_shapes(edits, &mut writes);
        debug_assert!(writes.0.values().all(|write| write.supersedes.is_sorted_by(|one, next| one < next)));
        writes.0.into_values().collect()
    }

    /// The paths of the remnants that these fields belong to, as far as the node or the writer knows them.
    pub fn remnants_of<'p>(&self, fields: impl Iterator<Item = &'p FieldPath>) -> BTreeSet<FieldPath> {
        let held = self.held.remnants.iter().map(|remnant| &remnant.path);
        let remnants: BTreeSet<&str> = held.chain(self.context.remnants()).map(FieldPath::as_str).collect();
        let mut found = BTreeSet::new();
        for field in fields.filter(|_| !remnants.is_empty()) {
            let path = sums::reset_number(field).map_or(field.as_str(), |(number, _)| number);
            found.extend(outer_paths(path).chain([path]).find(|path| remnants.contains(path)).map(FieldPath::from));
        }
        found
    }

    /// The paths at which the writes remove values of one shape and leave a conflicting one. The ledger recognizes only
    /// a write that supersedes both, so the write set must name these.
    pub fn removed_shapes(&self, edits: &Edits, writes: &[FieldWrite]) -> BTreeSet<FieldPath> {
        debug_assert!(writes.is_sorted_by(|one, next| one.path < next.path));
        // `{}` yields only to the fields below it.
        let remains = |field: &FieldPath, is_above: bool| {
            let write = writes.binary_search_by(|write| write.path.cmp(field)).ok().map(|at| &writes[at]);
            let yields = |dot: &Dot| {
                let held = self.record.siblings(field).iter().find(|sibling| sibling.dot == *dot);
                held.is_some_and(|held| {
                    (is_above && held.value == EMPTY_OBJECT) || self.kept().siblings(field).is_empty()
                })
            };
            // A sum can consist of changes alone.
            let is_sum =
                || self.context.totals().any(|(number, seen)| number == field.as_str() && seen.conflicting.is_some());
            write.is_none_or(|write| write.supersedes.is_empty())
                && (!self.context.dots(field).iter().all(yields) || is_sum())
        };
        let has_other_shape = |path: &&FieldPath| {
            elements::containers(path.as_str()).any(|(outer, form)| {
                remains(&outer.into(), true) || self.context.other_forms(outer, form).any(|other| remains(other, false))
            })
        };
        let was_read = |path: &&FieldPath| self.context.dots_within(path.as_str()).next().is_some();
        // `record_shapes` passes over a value that another write has removed since the read, maybe without its conflict.
        let is_passed_over = |write: &&FieldWrite| {
            let is_gone = |dot: &Dot| self.record.siblings(&write.path).iter().all(|sibling| sibling.dot != *dot);
            let mut below = self.context.dots_within(write.path.as_str()).map(|(field, _)| field);
            write.supersedes.iter().any(is_gone)
                && (below.any(|field| remains(field, false)) || has_other_shape(&&write.path))
        };
        let removals = writes.iter().filter(|write| write.put.is_none() && write.path.is_of_the_application());
        let passed_over = removals.filter(is_passed_over).map(|write| &write.path);
        edits.cleared.iter().filter(was_read).filter(has_other_shape).chain(passed_over).cloned().collect()
    }

    /// Supersedes the remnants whose object, or a parent of it, the edits create or rewrite. Returns the totals that the
    /// node has in them.
    fn discard_remnants(&self, edits: &Edits, writes: &mut Writes) -> BTreeMap<&str, Vec<SeenTotals>> {
        let is_created = |remnant: &FieldPath| {
            let mut paths = outer_paths(remnant.as_str()).chain([remnant.as_str()]);
            let new = paths.find(|path| !self.context.shows(path) || edits.cleared.contains(*path));
            new.is_some_and(|new| edits.fill(new))
        };
        for path in self.context.remnants().filter(|path| is_created(path) && !seeded_bug("remnant-leaks")) {
            self.context.dots_within(path.as_str()).for_each(|(field, dot)| writes.supersede(field, dot));
            for (number, _) in self.context.totals().filter(|(number, _)| is_within(number, path.as_str())) {
                writes.at(&number.into());
            }
        }
        let mut resets = BTreeMap::new();
        let is_discarded = |remnant: &&Remnant| is_created(&remnant.path) && !seeded_bug("own-remnant-leaks");
        for field in self.held.remnants.iter().filter(is_discarded).flat_map(|remnant| remnant.values.fields()) {
            let path = field.path();
            let defaults = self.record.siblings(path).iter().filter(|sibling| defaults::is_default(&sibling.value));
            field.siblings().iter().chain(defaults).for_each(|sibling| writes.supersede(path, sibling.dot));
            resets.insert(path.as_str(), vec![SeenTotals::of(self.record, &self.held, path.as_str())]);
        }
        resets
    }

    /// Supersedes totals, and leaves marks for the changes that continue them.
    fn reset(&self, number: &str, seen: Vec<SeenTotals>, writes: &mut Writes) {
        if let Some((dot, value)) = seen.iter().find_map(|totals| totals.conflicting.as_ref()) {
            writes.supersede(&number.into(), *dot);
            writes.supersede(&sums::reset_field(number, &value.to_json()), *dot);
        }
        let field = sums::totals_field(number);
        let mut marks: Vec<_> = seen.into_iter().flat_map(|totals| totals.marks).collect();
        marks.iter().for_each(|mark| writes.supersede(&field, mark.dot));
        // Nothing can continue this process's current total.
        let own = self.own_total(&field).map(|total| total.dot).filter(|own| marks.iter().any(|mark| mark.dot == *own));
        marks.retain(|mark| own.is_none_or(|own| own.origin != mark.dot.origin));
        if marks.is_empty() || seeded_bug("no-marks") {
            return;
        }
        let field = sums::marks_field(number);
        let stored = self.record.siblings(&field).iter().filter(|stored| stored.dot.origin != Origin::RESERVED);
        stored.for_each(|stored| writes.supersede(&field, stored.dot));
        let marks = totals::newest(marks.into_iter().chain(sums::marks(self.record, number).into_values()));
        writes.at(&field).put = Some(sums::encode(&marks.into_values().collect::<Vec<_>>()));
    }

    fn own_total(&self, field: &FieldPath) -> Option<&Sibling> {
        self.record.siblings(field).iter().find(|total| total.dot.origin == self.node.dot.origin)
    }

    fn add_amounts(&self, edits: &Edits, writes: &mut Writes) {
        for (number, amount) in &edits.amounts {
            let field = sums::totals_field(number.as_str());
            debug_assert!(sums::number_of_totals(&field).is_some(), "reads would not find this total");
            let mut total = Total { start: self.node.dot.seq, sum: amount.clone() };
            if let Some(own) = self.own_total(&field).filter(|_| !seeded_bug("total-per-change")) {
                let is_reset = writes.at(&field).supersedes.contains(&own.dot);
                if let Some(before) = sums::decode::<Total>(&own.value).filter(|_| !is_reset) {
                    total = Total { start: before.start, sum: before.sum.plus(amount) };
                }
                writes.supersede(&field, own.dot);
            }
            writes.at(&field).put = Some(sums::encode_total(total.start, total.sum, true));
        }
    }

    /// Writes the new positions, and removes those of the elements that the write removes.
    fn write_positions(&self, edits: &Edits, writes: &mut Writes) {
        let shapes = Shapes::of(edits);
        for (field, dots) in self.context.fields() {
            let Some(element) = elements::element_of_position(field) else { continue };
            let is_removed = || {
                let is_replaced = edits.clear(element) || shapes.clash(element);
                is_replaced && !edits.put_within(element)
            };
            if edits.positions.contains_key(element) || is_removed() {
                dots.iter().for_each(|dot| writes.supersede(field, *dot));
            }
        }
        for (element, position) in &edits.positions {
            writes.at(&elements::position_field(element.as_str())).put = Some(elements::encode_position(position));
        }
    }

    fn put_anchor(&self, path: &FieldPath, writes: &mut Writes) {
        debug_assert!(self.node.declarations.required.is_member(path.as_str()));
        let earlier = self.record.siblings(path).iter().filter(|sibling| sibling.value == EMPTY_OBJECT);
        for sibling in earlier.filter(|sibling| self.context.dots(path).contains(&sibling.dot)) {
            writes.supersede(path, sibling.dot);
        }
        writes.at(path).put.get_or_insert(Bytes::from_static(EMPTY_OBJECT));
    }

    /// Makes the ledger keep a value that a put supersedes only because it has another shape.
    ///
    /// The ledger recognizes conflicting shapes by a write that supersedes both, so one field of the remaining shape is
    /// written again. If this node does not have both shapes yet, the conflict stays open instead.
    fn record_shapes(&self, edits: &Edits, writes: &mut Writes) {
        let is_side_effect = |write: &&FieldWrite| {
            let path = write.path.as_str();
            write.put.is_none()
                && !write.supersedes.is_empty()
                && write.path.is_of_the_application()
                && self.context.has_another_shape(&write.path)
                && !edits.clear(path)
                && outer_paths(path).all(|outer| !edits.puts.contains_key(outer))
        };
        let paths: Vec<FieldPath> = writes.0.values().filter(is_side_effect).map(|write| write.path.clone()).collect();
        for path in paths {
            let dots = &writes.0[&path].supersedes;
            let is_known = dots.iter().all(|dot| self.node.applied.includes(*dot));
            let is_lost = |sibling: &Sibling| sibling.value != EMPTY_OBJECT && dots.contains(&sibling.dot);
            let is_other_shape = |field: &FieldPath| {
                field.is_of_the_application() && clash(field.as_str(), path.as_str()) && !path.is_below(field)
            };
            let others = || self.context.fields().iter().filter(|(field, _)| is_other_shape(field));
            let is_superseded = |field: &FieldPath| writes.0.get(field).is_some_and(|one| !one.supersedes.is_empty());
            let is_recorded = others().next().is_none() || others().any(|(field, _)| is_superseded(field));
            if is_recorded || (is_known && !self.kept().siblings(&path).iter().any(is_lost)) {
                continue;
            }
            let live = others().filter(|(field, _)| !writes.0.contains_key(*field)).find_map(|(field, seen)| {
                Some((field, lww(self.record.siblings(field)).filter(|sibling| seen.contains(&sibling.dot))?))
            });
            match live.filter(|_| is_known) {
                Some((field, sibling)) => {
                    writes.supersede(field, sibling.dot);
                    writes.at(field).put = Some(sibling.value.clone());
                }
                None => writes.at(&path).supersedes.clear(),
            }
        }
    }
}

/// The shapes that the puts of a write create.
struct Shapes<'a> {
    puts: &'a BTreeMap<FieldPath, Bytes>,
    /// Each object or array that contains a put, with its form.
    containers: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> Shapes<'a> {
    fn of(edits: &'a Edits) -> Self {
        let containers = edits.puts.keys().flat_map(|put| elements::containers(put.as_str())).collect();
        Self { puts: &edits.puts, containers }
    }

    /// Whether any put has a [`clash`] with a path.
    fn clash(&self, path: &'a str) -> bool {
        let forms = |at: &'a str| self.containers.range((at, "")..).take_while(move |(other, _)| *other == at);
        let differs =
            |(at, form): (&'a str, _)| self.puts.contains_key(at) || forms(at).any(|(_, other)| *other != form);
        forms(path).next().is_some() || elements::containers(path).any(differs)
    }
}

/// The writes of one record, by field.
pub(super) struct Writes(BTreeMap<FieldPath, FieldWrite>);

impl Writes {
    pub(super) fn at(&mut self, path: &FieldPath) -> &mut FieldWrite {
        let new = || FieldWrite { path: path.clone(), supersedes: Vec::new(), put: None };
        self.0.entry(path.clone()).or_insert_with(new)
    }

    pub(super) fn supersede(&mut self, path: &FieldPath, dot: Dot) {
        let supersedes = &mut self.at(path).supersedes;
        if let Err(index) = supersedes.binary_search(&dot) {
            supersedes.insert(index, dot);
        }
    }
}
