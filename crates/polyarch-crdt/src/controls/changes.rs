//! The changed paths of a write, as an entry of a history lists them.

use std::ops::Not;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Number, Value};

use super::Transition;
use crate::decimal::Decimal;
use crate::document::{self, DOCUMENT_DEPTH_MAX, defaults, elements, sums};
use crate::totals::Amount;
use crate::{FieldPath, Record, Sibling};

/// A longer value is recorded as its length and hash.
const VALUE_BYTES_MAX: usize = 1 << 10;
/// So is one with more objects and arrays, which could nest its entry too deeply to be parsed.
const CONTAINERS_MAX: usize = DOCUMENT_DEPTH_MAX - 7;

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
    /// Those of them that are large.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub old_large: Vec<LargeValue>,
    /// A JSON Pointer, which names the elements of sets and lists by their ids. It is empty for the document.
    pub path: String,
}

/// A value above 1 KiB.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LargeValue {
    /// The hash of its JSON, in hexadecimal.
    pub blake3: String,
    /// The length of its JSON.
    pub bytes: u64,
}

impl Transition<'_> {
    /// The paths that the write changes, in order. A delete has only the empty path, and no values.
    pub fn changes(&self) -> Vec<PathChange> {
        if self.is_delete() {
            return vec![PathChange::default()];
        }
        let change = |path: &FieldPath| match elements::element_of_position(path) {
            Some(element) => self.move_of(path, element),
            None if path.is_of_the_application() && !self.is_implied(path) => self.change_of(path),
            None => None,
        };
        self.written.iter().filter_map(change).collect()
    }

    /// Whether a field is the anchor of an array whose elements are written too.
    fn is_implied(&self, path: &FieldPath) -> bool {
        elements::is_anchor(path.as_str())
            && self.written.range(path.clone()..).nth(1).is_some_and(|next| next.as_str().starts_with(path.as_str()))
    }

    fn move_of(&self, position: &FieldPath, element: &str) -> Option<PathChange> {
        let before = crate::lww(self.before.kept.siblings(position))?;
        let after = crate::lww(self.after.kept.siblings(position))?;
        (before.value != after.value).then(|| PathChange {
            path: element.to_owned(),
            is_moved: true,
            ..PathChange::default()
        })
    }

    fn change_of(&self, path: &FieldPath) -> Option<PathChange> {
        let before = self.before.folded.siblings(path);
        let after = self.after.folded.siblings(path);
        let added = self.addition(path).filter(|_| !after.is_empty());
        let is_same = before.first().map(text_of) == after.first().map(text_of);
        if is_same && added.is_none() && !self.may_hide_change(path) {
            return None;
        }
        let mut change = PathChange { path: path.as_str().to_owned(), added, ..PathChange::default() };
        change.leaves_conflict = self.after.has_conflict(path);
        for sibling in before {
            match LargeValue::of(sibling) {
                Some(large) => change.old_large.push(large),
                None => change.old.push(document::value_of(sibling)),
            }
        }
        change.old.dedup();
        let written = after.iter().find(|sibling| sibling.dot == self.dot).or_else(|| crate::lww(after));
        if let Some(sibling) = written.filter(|_| change.added.is_none()) {
            change.new_large = LargeValue::of(sibling);
            change.new = change.new_large.is_none().then(|| document::value_of(sibling));
        }
        Some(change)
    }

    /// What the write adds to a sum that it does not overwrite.
    fn addition(&self, path: &FieldPath) -> Option<Number> {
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
    fn of(sibling: &Sibling) -> Option<Self> {
        let text = text_of(sibling);
        let is_large = text.len() > VALUE_BYTES_MAX || memchr::memchr2_iter(b'[', b'{', text).count() > CONTAINERS_MAX;
        is_large.then(|| Self { blake3: blake3::hash(text).to_string(), bytes: text.len() as u64 })
    }
}

fn text_of(sibling: &Sibling) -> &[u8] {
    defaults::unmarked(&sibling.value)
}

/// Reads null as a value.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}
