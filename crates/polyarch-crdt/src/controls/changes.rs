//! The changed paths of a write, as an entry of a history lists them.
//!
//! **Invariant:** applied in their order, the changes turn the node's document into its next version. Reverted in the
//! opposite order, they turn it back.

use std::ops::Not;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Number, Value};

use super::Transition;
use super::difference::equal_elements;
use super::transition::Version;
use crate::decimal::Decimal;
use crate::document::{
    self, ArrayForm, DOCUMENT_DEPTH_MAX, EMPTY_OBJECT, defaults, elements, is_same_value, longest_run, member_path,
    sums,
};
use crate::totals::Amount;
use crate::{FieldPath, Record, Sibling};

/// A deeper value would nest its entry too deeply to be parsed.
const VALUE_DEPTH_MAX: usize = DOCUMENT_DEPTH_MAX - 7;
/// An array or a whole object with more changes is recorded as one value, which is then smaller.
const INNER_CHANGES_MAX: usize = 1_000;

/// What a write has done to one path. Without a new value, an addition or a move, the path was removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PathChange {
    /// The amount that was added to a sum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub added: Option<Number>,
    /// Whether the path has conflicting values afterwards.
    #[serde(rename = "conflict", skip_serializing_if = "Not::not")]
    pub leaves_conflict: bool,
    /// The position of a list's element that was added or moved. An added element has it in the change of its id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<usize>,
    /// Whether an element of a list got another position.
    #[serde(rename = "moved", skip_serializing_if = "Not::not")]
    pub is_moved: bool,
    /// The written value.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub new: Option<Value>,
    /// The written value, if it is large.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_large: Option<LargeValue>,
    /// The values that the node had. There are several if they were in conflict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub old: Vec<Value>,
    /// As `index`, for an element that was removed or moved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_index: Option<usize>,
    /// Those values that are large.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub old_large: Vec<LargeValue>,
    /// A JSON Pointer, which is empty for the document. It names the elements of sets and lists by their ids, and those of
    /// other arrays by their positions after the earlier changes.
    pub path: String,
}

/// A value for which its entry had no room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LargeValue {
    /// The hash of its JSON, in hexadecimal.
    pub blake3: String,
    /// The length of its JSON.
    pub bytes: u64,
}

impl PathChange {
    /// Replaces each value with more than `bytes_max` bytes of JSON with its length and hash.
    pub fn shorten(&mut self, bytes_max: usize) {
        self.replace_large(|value| document::text(value).len() > bytes_max);
    }

    fn replace_large(&mut self, is_large: impl Fn(&Value) -> bool) {
        if let Some(value) = self.new.take_if(|value| is_large(value)) {
            self.new_large = Some(LargeValue::of(&value));
        }
        self.old_large.extend(self.old.extract_if(.., |value| is_large(value)).map(|value| LargeValue::of(&value)));
    }

    fn of_values(path: String, old: Option<&Value>, new: Option<&Value>) -> Self {
        Self { path, old: Vec::from_iter(old.cloned()), new: new.cloned(), ..Self::default() }
    }

    fn is_removal(&self) -> bool {
        self.new.is_none() && self.added.is_none() && !self.is_moved
    }
}

impl Transition<'_> {
    /// The paths that the write changes, removals first. A delete ends with the empty path, which has the document.
    pub fn changes(&self) -> Vec<PathChange> {
        let mut changes = if self.is_delete() { self.deletion() } else { self.field_changes() };
        for change in &mut changes {
            change.replace_large(|value| depth(value) > VALUE_DEPTH_MAX);
        }
        changes
    }

    /// The document has only one value of each conflict, so those fields are listed too.
    fn deletion(&self) -> Vec<PathChange> {
        let conflicts =
            self.written.iter().filter(|path| path.is_of_the_application() && self.before.has_conflict(path));
        let mut changes: Vec<PathChange> = conflicts.filter_map(|path| self.change_of(path)).collect();
        let remnant = || document::show(&self.before.folded, |_, all| document::latest(all)).map(|shown| shown.value);
        let old = Vec::from_iter(self.before.shown().cloned().or_else(remnant));
        changes.push(PathChange { old, ..PathChange::default() });
        changes
    }

    fn field_changes(&self) -> Vec<PathChange> {
        let change = |path: &FieldPath| match elements::element_of_position(path) {
            Some(element) => self.move_of(path, element),
            None if path.is_of_the_application() => self.change_of(path),
            None => None,
        };
        // An object that loses its last member can have had its `{}` before.
        let is_object = |path: &FieldPath| self.after.folded.siblings(path).iter().any(|one| one.value == EMPTY_OBJECT);
        let mut paths = self.written.clone();
        paths.extend(self.written.iter().flat_map(FieldPath::ancestors).map(FieldPath::from).filter(is_object));
        let (mut changes, others): (Vec<_>, Vec<_>) = paths.iter().filter_map(change).partition(PathChange::is_removal);
        // An array is removed after its elements.
        changes.sort_by(|one, other| other.path.cmp(&one.path));
        for change in others {
            let mut inner = Vec::new();
            if let ([old], Some(new), false) = (&change.old[..], &change.new, change.leaves_conflict) {
                list_differences(&change.path, old, new, &mut inner);
            }
            if (1..=INNER_CHANGES_MAX).contains(&inner.len()) && inner[0].path != change.path {
                changes.append(&mut inner);
            } else {
                changes.push(change);
            }
        }
        changes
    }

    fn move_of(&self, position: &FieldPath, element: &str) -> Option<PathChange> {
        let before = crate::lww(self.before.kept.siblings(position))?;
        let after = crate::lww(self.after.kept.siblings(position))?;
        (before.value != after.value).then_some(PathChange {
            path: element.to_owned(),
            is_moved: true,
            index: Some(self.after.index(element)?),
            old_index: Some(self.before.index(element)?),
            ..PathChange::default()
        })
    }

    fn change_of(&self, path: &FieldPath) -> Option<PathChange> {
        let before = values_of(&self.before, path);
        let after = values_of(&self.after, path);
        let added = self.addition(path).filter(|_| !after.is_empty());
        let is_same = before.first().map(text_of) == after.first().map(text_of);
        if is_same && added.is_none() && !self.may_hide_change(path) {
            return None;
        }
        let mut change = PathChange { path: path.as_str().to_owned(), added, ..PathChange::default() };
        change.leaves_conflict = self.after.has_conflict(path);
        change.old = before.iter().map(document::value_of).collect();
        change.old.dedup();
        let written = after.iter().find(|sibling| sibling.dot == self.dot).or_else(|| crate::lww(after));
        change.new = written.filter(|_| change.added.is_none()).map(document::value_of);
        if let Some((array, _)) = path.as_str().rsplit_once('/').filter(|_| elements::is_anchor(path.as_str())) {
            let empty = Value::Array(Vec::new());
            let [old, new] = [before, after].map(|anchors| anchors.first().map(|_| &empty));
            return (old != new).then(|| PathChange::of_values(array.to_owned(), old, new));
        }
        if let Some(element) = identified_element(path.as_str()) {
            change.index = self.after.index(element).filter(|_| before.is_empty());
            change.old_index = self.before.index(element).filter(|_| after.is_empty());
        }
        Some(change)
    }

    /// What the write adds to a sum that it does not overwrite.
    pub(super) fn addition(&self, path: &FieldPath) -> Option<Number> {
        let mut values = self.after.visible.siblings(path).iter();
        if values.any(|value| value.dot == self.dot && !(defaults::is_default(&value.value) && text_of(value) == b"0"))
        {
            return None;
        }
        self.after.visible.siblings(&sums::totals_field(path.as_str())).iter().find(|total| total.dot == self.dot)?;
        let sum = |record: &Record| {
            sums::changes(record, path.as_str()).iter().fold(Decimal::default(), |sum, (_, added)| sum.plus(added))
        };
        Some(sum(self.after.visible).minus(&sum(self.before.visible)).to_json())
    }
}

impl LargeValue {
    fn of(value: &Value) -> Self {
        let text = document::text(value);
        Self { blake3: blake3::hash(&text).to_string(), bytes: text.len() as u64 }
    }
}

/// The values of a field. A `{}` that only keeps an object with members is none.
fn values_of<'a>(version: &'a Version<'_>, path: &FieldPath) -> &'a [Sibling] {
    let values = version.folded.siblings(path);
    let has_members = || {
        let below = version.folded.fields_from(path.children_from().as_str());
        below.iter().any(|field| !field.siblings().is_empty())
    };
    if values.iter().all(|one| one.value == EMPTY_OBJECT) && has_members() { &[] } else { values }
}

/// The element of a list whose id a field has.
fn identified_element(path: &str) -> Option<&str> {
    let id_of = |element: &str| match elements::parse(element.rsplit_once('/')?.1)? {
        (ArrayForm::List(id), Some(_)) => Some(id),
        _ => None,
    };
    let (outer, _) = path.rsplit_once('/')?;
    if id_of(path).is_some() {
        return Some(path);
    }
    id_of(outer).filter(|id| member_path(outer, id) == path).map(|_| outer)
}

/// Lists the changes inside an array or a whole object. No object becomes empty on the way.
fn list_differences(path: &str, old: &Value, new: &Value, changes: &mut Vec<PathChange>) {
    match (old, new) {
        _ if changes.len() > INNER_CHANGES_MAX || is_same_value(old, new) => {}
        (Value::Array(old), Value::Array(new)) => list_elements(path, old, new, changes),
        (Value::Object(old), Value::Object(new)) if old.keys().any(|name| new.contains_key(name)) => {
            for name in old.keys().chain(new.keys().filter(|name| !old.contains_key(*name))) {
                list_pair(member_path(path, name), old.get(name), new.get(name), changes);
            }
        }
        _ => changes.push(PathChange::of_values(path.to_owned(), Some(old), Some(new))),
    }
}

/// Keeps the longest run of unchanged elements. Those between two of them are paired in their order.
fn list_elements(path: &str, old: &[Value], new: &[Value], changes: &mut Vec<PathChange>) {
    let first = old.iter().zip(new).take_while(|(one, other)| is_same_value(one, other)).count();
    let ends = old[first..].iter().rev().zip(new[first..].iter().rev());
    let last = ends.take_while(|(one, other)| is_same_value(one, other)).count();
    let old = &old[first..old.len() - last];
    let new = &new[first..new.len() - last];
    let sources = equal_elements(old, new, Value::clone);
    let kept = longest_run(&sources).into_iter().filter_map(|index| Some((sources[index]?, index)));
    let mut old_start = 0;
    let mut new_start = 0;
    for (old_end, new_end) in kept.chain([(old.len(), new.len())]) {
        let replaced = &old[old_start..old_end];
        let written = &new[new_start..new_end];
        for offset in 0..replaced.len().max(written.len()) {
            let index = first + new_start + offset.min(written.len());
            list_pair(format!("{path}/{index}"), replaced.get(offset), written.get(offset), changes);
        }
        old_start = old_end + 1;
        new_start = new_end + 1;
    }
}

fn list_pair(path: String, old: Option<&Value>, new: Option<&Value>, changes: &mut Vec<PathChange>) {
    match (old, new) {
        _ if changes.len() > INNER_CHANGES_MAX => {}
        (Some(old), Some(new)) => list_differences(&path, old, new, changes),
        _ => changes.push(PathChange::of_values(path, old, new)),
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

fn text_of(sibling: &Sibling) -> &[u8] {
    defaults::unmarked(&sibling.value)
}

/// Reads null as a value.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}
