//! The [tombstones] of the objects that a write removes, or writes again.

use std::collections::BTreeSet;

use super::writes::Writes;
use super::{Draft, Edits};
use crate::document::{FIELD_BYTES_MAX, tombstones};
use crate::{Dot, FieldPath, Origin};

impl Draft<'_> {
    pub(super) fn write_tombstones(&self, edits: &Edits, writes: &mut Writes) {
        let mut removed = BTreeSet::new();
        if self.node.declarations.required.has_tombstones() {
            for path in edits.cleared.iter().chain(edits.puts.keys()) {
                self.find_removed(edits, path.as_str(), &mut removed);
            }
        }
        for (object, field) in tombstones::all(self.record).filter(|(_, field)| !tombstones::is_disabled(field)) {
            let is_edited = edits.touch(object) && !removed.contains(object) && self.returns(object, "");
            if edits.write_object(object) || is_edited {
                self.replace_tombstones(field.path(), writes);
                writes.at(field.path()).put = Some(tombstones::encode(&[]));
            }
        }
        for object in removed {
            self.write_tombstone(object, writes);
        }
    }

    fn write_tombstone(&self, object: &str, writes: &mut Writes) {
        let field = tombstones::field(object);
        let is_held = |(path, dot): (&FieldPath, Dot)| self.record.siblings(path).iter().any(|one| one.dot == dot);
        if self.context.dots_within(object).any(is_held) {
            self.replace_tombstones(&field, writes);
        } else if !self.is_behind(object) {
            // The writer has read a former object.
            return;
        }
        let required = &self.node.declarations.required;
        let others = self.context.members(object).into_iter().filter(|member| !required.is_member(member));
        let names: Vec<&str> = others.map(|member| &member[object.len() + 1..]).collect();
        if !names.is_empty() && field.as_str().len() <= FIELD_BYTES_MAX {
            writes.at(&field).put = Some(tombstones::encode(&names));
        }
    }

    fn replace_tombstones(&self, field: &FieldPath, writes: &mut Writes) {
        let stored = self.record.siblings(field).iter().filter(|sibling| sibling.dot.origin != Origin::RESERVED);
        stored.for_each(|sibling| writes.supersede(field, sibling.dot));
    }

    /// Collects the model's objects of which nothing remains when the value at a path is replaced.
    fn find_removed<'p>(&'p self, edits: &Edits, path: &'p str, found: &mut BTreeSet<&'p str>) {
        let members = self.context.members(path);
        let was_object = !members.is_empty() && !self.context.shows_leaf(path);
        if was_object && !edits.write_object(path) && self.node.declarations.required.leaves_tombstone(path) {
            found.insert(path);
        }
        members.into_iter().for_each(|member| self.find_removed(edits, member, found));
    }
}

impl Edits {
    /// Whether an object is put at a path, or a value is put or added below it.
    fn write_object(&self, path: &str) -> bool {
        self.puts.get(path).map_or_else(|| self.fill(path), |value| value.starts_with(b"{"))
    }
}
