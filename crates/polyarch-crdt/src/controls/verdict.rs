//! Whether a guard rejects a write.
//!
//! A guard examines the document, or with `each` every element. It rejects the write if it rejects that of one *target*.

use std::cell::{LazyCell, OnceCell};

use serde_json::Value;

use super::difference::{Allowed, Target, changed_path, elements, overlaps};
use super::guard::{ParsedGuard, WriteKind};
use super::reading::{Bound, Reading, record_of};
use super::transition::{Transition, Version};
use crate::document::{Declarations, EMPTY_OBJECT, Form, is_within, member_at};
use crate::expiry::NEVER;
use crate::query::QueryPath;
use crate::query::text::{Clause, Leaf, leaves};
use crate::{Dot, FieldPath, Hlc, Origin, Sibling};

impl ParsedGuard {
    /// The path that a login without an exemption may not change in this way, if there is one. It is empty if the write
    /// deletes the document or changes its deadline.
    pub fn violation(&self, write: &Transition<'_>, subject: &str) -> Option<String> {
        // A deadline deletes the document later, when `when` may hold.
        let deadline_ms = write.new_deadline_ms().filter(|_| self.on.contains(&WriteKind::Delete));
        if deadline_ms.is_some_and(|ms| ms != NEVER) && self.can_reject_delete(write.declarations, subject) {
            return Some(String::new());
        }
        self.decide(write, subject, deadline_ms.is_some() && self.each.is_none())
    }

    /// Like [`ParsedGuard::violation`], for a write whose change of the deadline is not its author's.
    pub fn violation_of_values(&self, write: &Transition<'_>, subject: &str) -> Option<String> {
        self.decide(write, subject, false)
    }

    /// Whether the write brings the document into a state in which the guard forbids its delete for every subject.
    pub fn begins_to_keep(&self, write: &Transition<'_>) -> bool {
        let is_general = self.each.is_none() && !self.leaves().any(|leaf| leaf.is_personal());
        let holds = |version| {
            let reading = write.reading(version, "");
            reading.all_hold(&reading.checks(&self.when, None), None)
        };
        is_general
            && self.on.contains(&WriteKind::Delete)
            && !write.is_delete()
            && !holds(&write.before)
            && holds(&write.after)
            && self.can_reject_delete(write.declarations, "")
    }

    fn decide(&self, write: &Transition<'_>, subject: &str, changes_deadline: bool) -> Option<String> {
        let each = self.each.as_ref();
        let before = write.reading(&write.before, subject);
        let after = write.reading(&write.after, subject);
        let when = before.checks(&self.when, each);
        let becomes = LazyCell::new(|| after.checks(&self.becomes, each));
        let ending = LazyCell::new(|| {
            let shown = [before, after].map(|reading| Reading { counts_hidden: false, ..reading });
            [shown[0], shown[1], after].map(|reading| reading.checks(&self.when, each))
        });
        let changes = Changes { guard: self, write, outside: vec![OnceCell::new(); self.protected.len()] };
        let empty = Value::Object(Default::default());
        for target in self.targets(write) {
            let path = &*target.path;
            let [old, new] = target.values.map(|value| value.map(|value| Bound { path, value }));
            let kind = if write.is_delete() { WriteKind::Delete } else { target.kind() };
            if !self.on.contains(&kind) || !before.all_hold(&when, old) {
                continue;
            }
            if write.is_delete() {
                return self.can_reject_delete(write.declarations, subject).then(String::new);
            }
            let found = if !after.all_hold(&becomes, new.or(Some(Bound { path, value: &empty }))) {
                let [was_shown, is_shown, still_holds] = &*ending;
                let is_hidden = |at: usize| before.holds(&was_shown[at], old) && !after.holds(&is_shown[at], new);
                let mut fixed = (0..self.when.len()).filter_map(|at| Some((at, self.fixed_path(&self.when[at])?)));
                let ended = fixed.find(|(at, _)| is_hidden(*at) || !after.holds(&still_holds[*at], new));
                ended.map(|(_, path)| path.as_str().to_owned())
            } else if kind == WriteKind::Delete {
                Some(target.path.clone())
            } else {
                // All fields of a new document change, so a condition shows better which one is wrong.
                let is_new = kind == WriteKind::Create && each.is_none() && self.stated.is_empty();
                let cause = |changed| if is_new { self.holding_path(&after).unwrap_or(changed) } else { changed };
                changes.first(&target).map(cause).or(changes_deadline.then(String::new))
            };
            if found.is_some() {
                return found;
            }
        }
        let each = each?;
        let may_hold = || {
            let mut conditions = self.when.iter().zip(&when);
            conditions.all(|(clause, check)| clause.is_about(each) || before.holds(check, None))
        };
        let container = each.as_str().strip_suffix("/*").expect("the guard was parsed");
        if self.on != [WriteKind::Delete] && write.puts_other_shape(container) && may_hold() {
            return Some(container.to_owned());
        }
        if self.on == [WriteKind::Create] {
            return None;
        }
        let rejects_removal = LazyCell::new(|| after.all_hold(&becomes, Some(Bound { path: "", value: &empty })));
        // The node cannot examine an element that it has not received, or that is in the other array of a conflict.
        let has_hidden_elements = |field: &FieldPath| {
            let is_array = field.as_str().matches('/').count() < each.names().len();
            write.is_unseen(field) || (is_array && write.before.has_conflict(field) && *rejects_removal)
        };
        let field = write.hidden_changes().iter().find(|field| has_hidden_elements(field) && self.protects(field))?;
        may_hold().then(|| field.as_str().to_owned())
    }

    /// The path of the first comparison of `becomes` that holds.
    fn holding_path(&self, after: &Reading<'_>) -> Option<String> {
        let holds = |leaf: &Leaf| after.all_hold(&after.checks(&[Clause::Leaf(leaf.clone())], None), None);
        leaves(&self.becomes).into_iter().find(|leaf| holds(leaf)).map(|leaf| leaf.path.as_str().to_owned())
    }

    fn protects(&self, field: &FieldPath) -> bool {
        self.protected.iter().any(|protected| overlaps(protected, field))
            && !Allowed::of(&self.allowed).at(field.as_str()).is_all()
    }

    fn targets<'a>(&self, write: &'a Transition<'_>) -> Vec<Target<'a>> {
        let documents = [write.before.shown(), write.after.shown()];
        match &self.each {
            Some(each) => elements(write.declarations, each, documents),
            None => vec![Target { path: String::new(), values: documents }],
        }
    }

    /// A path of a condition that must not be ended to get around the guard, because `becomes` does not examine it.
    fn fixed_path<'a>(&self, clause: &'a Clause) -> Option<&'a QueryPath> {
        let examined = leaves(&self.becomes);
        let mut paths = leaves(std::slice::from_ref(clause)).into_iter().map(|leaf| &leaf.path);
        paths.find(|path| !self.allows(path) && examined.iter().all(|other| other.path != **path))
    }

    /// Whether it rejects the delete of a document for which `when` holds.
    fn can_reject_delete(&self, declarations: &Declarations, subject: &str) -> bool {
        let value = Sibling { dot: Dot::new(Origin::RESERVED, 1), hlc: Hlc::default(), value: EMPTY_OBJECT.into() };
        let record = record_of(&FieldPath::opaque(), value);
        let version = Version::new(&record, &record, declarations, 0);
        let reading = Reading { version: &version, declarations, subject, counts_hidden: false };
        let element = Bound { path: "", value: &Value::Object(Default::default()) };
        reading.all_hold(&reading.checks(&self.becomes, self.each.as_ref()), Some(element))
            || self.when.iter().any(|clause| self.fixed_path(clause).is_some())
    }
}

/// The changes of protected paths.
struct Changes<'a> {
    guard: &'a ParsedGuard,
    write: &'a Transition<'a>,
    /// For each protected path outside the elements, the result that all of them share.
    outside: Vec<OnceCell<Option<String>>>,
}

impl Changes<'_> {
    fn first(&self, target: &Target<'_>) -> Option<String> {
        let above = self.guard.each.as_ref().map_or(&[][..], QueryPath::names);
        self.guard.protected.iter().zip(&self.outside).find_map(|(protected, outside)| {
            let names = protected.names();
            if names.starts_with(above) || above.starts_with(names) {
                return self.within(target, protected, names.get(above.len()..).unwrap_or_default());
            }
            let document =
                Target { path: String::new(), values: [self.write.before.shown(), self.write.after.shown()] };
            outside.get_or_init(|| self.within(&document, protected, names)).clone()
        })
    }

    /// `names` lead from the target to the protected values. The documents are compared, so their stored form does not
    /// matter.
    fn within(&self, target: &Target<'_>, protected: &QueryPath, names: &[String]) -> Option<String> {
        let allowed = Allowed::of(&self.guard.allowed);
        let path = &*target.path;
        changed_path(self.write.declarations, path, names, &allowed.at(path), target.values).or_else(|| {
            let is_own = |field: &&FieldPath| is_within(field.as_str(), path) || is_within(path, field.as_str());
            let mut hidden = self.write.hidden_changes().iter().filter(is_own);
            let found = hidden.find(|field| overlaps(protected, field) && !allowed.at(field.as_str()).is_all());
            found.map(|field| field.as_str().to_owned())
        })
    }
}

impl Transition<'_> {
    /// Whether the write stores a value without elements where a guard expects them. A program could take `"admin"` for
    /// `["admin"]`.
    fn puts_other_shape(&self, container: &str) -> bool {
        let old = self.before.shown().and_then(|document| member_at(document, container));
        let new = self.after.shown().and_then(|document| member_at(document, container));
        let is_other = match new {
            None | Some(Value::Null | Value::Array(_)) => false,
            Some(Value::Object(_)) => matches!(self.declarations.form(container), Some(Form::Array(_))),
            Some(_) => true,
        };
        is_other && old != new
    }

    fn reading<'a>(&'a self, version: &'a Version<'a>, subject: &'a str) -> Reading<'a> {
        Reading { version, declarations: self.declarations, subject, counts_hidden: true }
    }
}
