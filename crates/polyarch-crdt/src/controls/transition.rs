//! A node's document before and after a write.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeSet;

use serde_json::Value;

use crate::document::{self, Declarations, sums};
use crate::expiry::{self, NEVER};
use crate::query::Document;
use crate::{AppliedSet, Dot, FieldChange, FieldPath, Hlc, Record, Sibling};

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
    pub(super) unseen: BTreeSet<FieldPath>,
}

pub(super) struct Version<'a> {
    /// The values that have not expired.
    pub(super) visible: &'a Record,
    /// The same with the sums added up.
    pub(super) folded: Cow<'a, Record>,
    /// The same without remnants.
    pub(super) kept: Cow<'a, Record>,
    /// When the first and the last value expire.
    deadlines_ms: [u64; 2],
    shown: OnceCell<Option<Value>>,
}

impl Transition<'_> {
    /// Passes the effect of `changes` on `stored` to `examine`.
    pub fn examine<'c, T>(
        stored: &Record,
        changes: impl Iterator<Item = FieldChange<'c>>,
        node: document::WritingNode<'_>,
        hlc: Hlc,
        examine: impl FnOnce(&Transition<'_>) -> T,
    ) -> T {
        let mut result = stored.clone();
        let mut written = BTreeSet::new();
        let mut unseen = BTreeSet::new();
        for change in changes {
            let _ = result.apply(node.dot, hlc, &change, node.applied);
            let path = sums::number_of_field(change.path).map_or_else(|| change.path.clone(), FieldPath::from);
            if supersedes_unseen(&change, stored, node.applied) {
                unseen.insert(path.clone());
            }
            written.insert(path);
        }
        let before = stored.visible(node.now_ms);
        let after = result.visible(node.now_ms);
        examine(&Transition {
            before: Version::new(stored, &before, node.declarations, node.now_ms),
            after: Version::new(&result, &after, node.declarations, node.now_ms),
            declarations: node.declarations,
            dot: node.dot,
            written,
            unseen,
        })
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

    /// Whether the write can change a field although a read returns the same value before and after it.
    pub(super) fn may_hide_change(&self, path: &FieldPath) -> bool {
        self.unseen.contains(path) || self.before.is_unsettled(path) || self.after.is_unsettled(path)
    }
}

impl<'a> Version<'a> {
    fn new(stored: &Record, visible: &'a Record, declarations: &Declarations, now_ms: u64) -> Self {
        let last_ms = if stored.has_expiry() { expiry::deadline(stored, now_ms) } else { None };
        Self {
            visible,
            folded: sums::folded(visible).0,
            kept: declarations.required.split(visible).kept,
            deadlines_ms: last_ms.map_or([NEVER; 2], |last_ms| [expiry::next_deadline(stored, now_ms), last_ms]),
            shown: OnceCell::new(),
        }
    }

    /// The document, with the latest value of each field.
    pub(super) fn shown(&self) -> Option<&Value> {
        self.shown.get_or_init(|| document::show(&self.kept, latest).map(|shown| shown.value)).as_ref()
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
