//! The [tombstones] of the objects that a write removes, or writes again.

use std::collections::BTreeSet;

use super::writes::Writes;
use super::{Draft, Edits};
use crate::document::{FIELD_BYTES_MAX, tombstones};

impl Draft<'_> {
    pub(super) fn write_tombstones(&self, edits: &Edits, writes: &mut Writes) {
        let required = &self.node.declarations.required;
        if !required.has_tombstones {
            return;
        }
        for (object, field) in tombstones::all(self.record) {
            if edits.fill(object) || (self.context.shows(object) && edits.touch(object)) {
                field.siblings().iter().for_each(|sibling| writes.supersede(field.path(), sibling.dot));
            }
        }
        let mut removed = BTreeSet::new();
        for path in edits.cleared.iter().chain(edits.puts.keys()) {
            self.find_removed(edits, path.as_str(), &mut removed);
        }
        for object in removed {
            let optional = self.context.members(object).into_iter().filter(|member| !required.is_member(member));
            let names: Vec<&str> = optional.map(|member| &member[object.len() + 1..]).collect();
            let field = tombstones::field(object);
            if !names.is_empty() && field.as_str().len() <= FIELD_BYTES_MAX {
                writes.at(&field).put = Some(tombstones::encode(&names));
            }
        }
    }

    /// Collects the outermost objects of which nothing remains when the value at a path is replaced.
    fn find_removed<'p>(&'p self, edits: &Edits, path: &'p str, found: &mut BTreeSet<&'p str>) {
        let members = self.context.members(path);
        let is_removed = !members.is_empty() && !self.context.shows_leaf(path) && !edits.fill(path);
        if is_removed {
            found.insert(path);
        }
        // Any edit inside an only member would satisfy the object's own tombstone.
        if !is_removed || members.len() == 1 {
            members.into_iter().for_each(|member| self.find_removed(edits, member, found));
        }
    }
}
