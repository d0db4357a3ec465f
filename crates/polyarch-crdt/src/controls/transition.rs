//! A node's document before and after a write.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::difference::is_alike;
use crate::document::{self, Declarations, ShownDocument, StoredForm, elements, sums};
use crate::expiry::{self, NEVER};
use crate::query::Document;
use crate::{AppliedSet, Dot, FieldChange, FieldPath, Hlc, Record, Sibling};

/// The value that reads return for the concurrent values of a field, if a merge rule decides it.
pub type MergedValue<'a> = &'a dyn Fn(&FieldPath, &[Sibling]) -> Option<Value>;

/// A document before and after a write that is not made yet. The writer's context has no part in it.
pub struct Transition<'a> {
    pub(super) before: Version<'a>,
    pub(super) after: Version<'a>,
    pub(super) declarations: &'a Declarations,
    /// The dot that the written values have in `after`.
    pub(super) dot: Dot,
    /// The fields of the write, with those of each sum under its path.
    pub(super) written: BTreeSet<FieldPath>,
    /// Those in which it supersedes values that the node has not received.
    unseen: BTreeSet<FieldPath>,
    hidden_changes: OnceCell<Vec<FieldPath>>,
}

pub(super) struct Version<'a> {
    /// The values that have not expired.
    pub(super) visible: &'a Record,
    /// The same with the sums added up, and with one value where a merge rule decides.
    pub(super) folded: Cow<'a, Record>,
    /// The same without remnants.
    pub(super) kept: Cow<'a, Record>,
    /// When the first and the last value expire.
    deadlines_ms: [u64; 2],
    shown: OnceCell<Option<ShownDocument>>,
    indexes: OnceCell<BTreeMap<String, usize>>,
}

impl Transition<'_> {
    /// Passes the effect of `changes` on `stored` to `examine`. All conflicts count as open.
    pub fn examine<'c, T>(
        stored: &Record,
        changes: impl Iterator<Item = FieldChange<'c>>,
        node: document::WritingNode<'_>,
        hlc: Hlc,
        examine: impl FnOnce(&Transition<'_>) -> T,
    ) -> T {
        Self::examine_merged(stored, changes, node, hlc, &|_, _| None, examine)
    }

    /// Like [`Transition::examine`], with the conflicts that `merged` decides. A conflict to which the write adds a value
    /// stays open, because that value can win later.
    pub fn examine_merged<'c, T>(
        stored: &Record,
        changes: impl Iterator<Item = FieldChange<'c>>,
        node: document::WritingNode<'_>,
        hlc: Hlc,
        merged: MergedValue<'_>,
        examine: impl FnOnce(&Transition<'_>) -> T,
    ) -> T {
        let mut result = stored.clone();
        let mut written = BTreeSet::new();
        let mut unseen = BTreeSet::new();
        for change in changes {
            let _ = result.apply(node.dot, hlc, &change, node.applied);
            let path = value_path(change.path);
            if supersedes_unseen(&change, stored, node.applied) {
                unseen.insert(path.clone());
            }
            written.insert(path);
        }
        let before = stored.visible(node.now_ms);
        let after = result.visible(node.now_ms);
        let is_put = |path: &FieldPath| after.siblings(path).iter().any(|sibling| sibling.dot == node.dot);
        let unless_put =
            |path: &FieldPath, siblings: &[Sibling]| if is_put(path) { None } else { merged(path, siblings) };
        examine(&Transition {
            before: Version::new(stored, &before, node.declarations, node.now_ms).merged(merged),
            after: Version::new(&result, &after, node.declarations, node.now_ms).merged(&unless_put),
            declarations: node.declarations,
            dot: node.dot,
            written,
            unseen,
            hidden_changes: OnceCell::new(),
        })
    }

    /// For each field of the write, whether it only repeats what the document has. Unless the write `is_exact`, `"9.50"`
    /// repeats the declared number 9.5.
    pub fn repetitions<'f>(&self, fields: impl Iterator<Item = &'f FieldPath>, is_exact: bool) -> Vec<bool> {
        let list_of = |field: &'_ FieldPath| Some(elements::element_of_position(field)?.rsplit_once('/')?.0.to_owned());
        let keeps_place = |field: &FieldPath| {
            let indexes =
                elements::element_of_position(field).map(|one| (self.before.index(one), self.after.index(one)));
            !self.unseen.contains(field) && indexes.is_some_and(|(old, new)| old.is_some() && old == new)
        };
        let reordered: BTreeSet<String> =
            self.written.iter().filter(|one| !keeps_place(one)).filter_map(list_of).collect();
        let is_repeated = |field: &FieldPath| {
            if let Some(list) = list_of(field) {
                return !reordered.contains(&list);
            }
            let path = value_path(field);
            // A small addition can be below the precision of a read.
            let adds = || self.addition(&path).is_some_and(|amount| amount.as_f64() != Some(0.0));
            // An equal sibling can remain, which another site removes.
            let is_put = self.after.visible.siblings(field).iter().any(|sibling| sibling.dot == self.dot);
            let is_removal = field.is_of_the_application() && !is_put;
            !is_removal && self.keeps_value(&path, is_exact) && !self.is_unsure(&path) && !adds()
        };
        fields.map(is_repeated).collect()
    }

    /// Whether reads return no document afterwards.
    pub fn is_delete(&self) -> bool {
        !document_of(&self.after.kept).exists()
    }

    /// The document's new deadline, which may be [`NEVER`], if the write changes it.
    pub fn new_deadline_ms(&self) -> Option<u64> {
        let is_changed = self.before.deadlines_ms != self.after.deadlines_ms && !self.is_delete();
        is_changed.then_some(self.after.deadlines_ms[0])
    }

    /// The written fields that change although reads may return the same value before and after the write.
    pub(super) fn hidden_changes(&self) -> &[FieldPath] {
        self.hidden_changes
            .get_or_init(|| self.written.iter().filter(|path| self.may_hide_change(path)).cloned().collect())
    }

    /// A value that is stored again outlives a concurrent removal.
    pub(super) fn may_hide_change(&self, path: &FieldPath) -> bool {
        self.written.contains(path) && (self.is_unsure(path) || self.keeps_value(path, false))
    }

    /// Whether the write replaces a value of the field that the node has not received.
    pub(super) fn is_unseen(&self, path: &FieldPath) -> bool {
        self.unseen.contains(path)
    }

    /// Whether the two documents do not have all values that the write replaces or leaves in a field.
    fn is_unsure(&self, path: &FieldPath) -> bool {
        self.is_unseen(path) || self.before.is_unsettled(path) || self.after.is_unsettled(path)
    }

    fn keeps_value(&self, path: &FieldPath, is_exact: bool) -> bool {
        let values = [&self.before, &self.after].map(|version| version.folded.siblings(path).first());
        let [Some(old), Some(new)] = values.map(|value| value.filter(|_| path.is_of_the_application())) else {
            return false;
        };
        let [old, new] = [old, new].map(document::value_of);
        if is_exact {
            document::is_same_value(&old, &new)
        } else {
            is_alike(self.declarations, path.as_str(), &old, &new)
        }
    }
}

impl<'a> Version<'a> {
    pub(super) fn new(stored: &Record, visible: &'a Record, declarations: &Declarations, now_ms: u64) -> Self {
        let last_ms = if stored.has_expiry() { expiry::deadline(stored, now_ms) } else { None };
        Self {
            visible,
            folded: sums::folded(visible).0,
            kept: declarations.required.split(visible).kept,
            deadlines_ms: last_ms.map_or([NEVER; 2], |last_ms| [expiry::next_deadline(stored, now_ms), last_ms]),
            shown: OnceCell::new(),
            indexes: OnceCell::new(),
        }
    }

    fn merged(mut self, merged: MergedValue<'_>) -> Self {
        let mut decided = Vec::new();
        for field in self.folded.fields().iter().filter(|field| field.is_in_conflict()) {
            let path = field.path();
            let is_plain = self.kept.siblings(path).len() == field.siblings().len()
                && !document::has_conflicting_shape(&self.folded, path);
            if path.is_of_the_application()
                && is_plain
                && self.has_conflict(path)
                && let Some(value) = merged(path, field.siblings())
            {
                decided.push((path.clone(), Sibling { value: document::text(&value), ..field.siblings()[0].clone() }));
            }
        }
        for (path, sibling) in decided {
            self.folded.to_mut().replace_siblings(&path, vec![sibling.clone()]);
            self.kept.to_mut().replace_siblings(&path, vec![sibling]);
        }
        self
    }

    /// The document, with the latest value of each open conflict.
    pub(super) fn shown(&self) -> Option<&Value> {
        self.document().map(|shown| &shown.value)
    }

    fn document(&self) -> Option<&ShownDocument> {
        self.shown.get_or_init(|| document::show(&self.kept, latest)).as_ref()
    }

    /// The position of an element in its list.
    pub(super) fn index(&self, element: &str) -> Option<usize> {
        let indexes = self.indexes.get_or_init(|| {
            let mut indexes = BTreeMap::new();
            for form in self.document().into_iter().flat_map(|shown| shown.forms.values()) {
                if let StoredForm::Elements(document::ArrayForm::List(_), elements) = form {
                    indexes.extend(elements.iter().cloned().zip(0..));
                }
            }
            indexes
        });
        indexes.get(element).copied()
    }

    pub(super) fn has_conflict(&self, path: &FieldPath) -> bool {
        let values = self.folded.siblings(path);
        (values.len() > 1 && !document::have_one_value(values))
            || (!values.is_empty() && document::has_conflicting_shape(&self.folded, path))
    }

    /// Whether a field is in conflict or in a remnant, so that [`Version::shown`] does not have all its values.
    pub(super) fn is_unsettled(&self, path: &FieldPath) -> bool {
        path.is_of_the_application()
            && (self.has_conflict(path) || self.folded.siblings(path).len() != self.kept.siblings(path).len())
    }
}

pub(super) fn document_of(kept: &Record) -> Document<'_> {
    Document { kept, merge: &latest }
}

/// The path of the sum that a field belongs to, or else that of the field.
fn value_path(field: &FieldPath) -> FieldPath {
    let number = sums::number_of_field(field).or_else(|| Some(sums::reset_number(field)?.0));
    number.map_or_else(|| field.clone(), FieldPath::from)
}

fn latest(_: &FieldPath, siblings: &[Sibling]) -> Value {
    document::latest(siblings)
}

/// A leader's record has the values of its proposals, which are not applied yet.
fn supersedes_unseen(change: &FieldChange<'_>, stored: &Record, applied: &AppliedSet) -> bool {
    let is_stored = |dot: Dot| stored.siblings(change.path).iter().any(|sibling| sibling.dot == dot);
    change
        .supersedes
        .iter()
        .any(|dot| !applied.includes(*dot) && !is_stored(*dot) && dot.origin != crate::Origin::RESERVED)
}
