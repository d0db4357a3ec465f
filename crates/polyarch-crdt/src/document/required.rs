//! Required fields, and the remnants that reads omit.
//!
//! A delete removes only the values that its writer saw, so a concurrent edit leaves a part of the object. If that part
//! is missing a required field, it is a *remnant*. Reads omit a remnant, and the record keeps it until a write discards
//! or completes it. Nothing is stored about that state, so a change of the required fields takes effect immediately.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::elements::{self, ArrayForm, unused_positions};
use super::pointer::{member_at, member_path, parts, unescaped};
use super::{EMPTY_OBJECT, FIELD_BYTES_MAX, fields_below, latest, read, show, sums, tombstones, value_of};
use crate::decimal::Decimal;
use crate::encoded::EncodedRecord;
use crate::{FieldPath, Record, Sibling, seeded_bug};

/// The most required fields of a keyspace. Each read matches its fields against all of them.
pub const REQUIRED_MAX: usize = 256;
/// In a pattern, any member of an object or element of an array.
const ANY: &str = "*";

/// The fields that the objects of a keyspace's documents must have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Required {
    /// JSON Pointers in which `*` stands for any member or element. Sorted and distinct.
    patterns: Vec<String>,
    /// The patterns of the objects whose removal leaves a [tombstone](tombstones). A stored one counts in any case.
    modelled: Vec<String>,
}

/// Why a list of required fields is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RequiredError {
    /// A pattern does not name a member.
    #[error(
        "`{}` does not name a required field; expected a path that ends with a name, such as `/name`, \
         `/address/city` or `/items/*/id`",
        .0.escape_debug()
    )]
    Pattern(String),
    /// The list is too long.
    #[error("{0} required fields, the limit is {REQUIRED_MAX}")]
    TooMany(usize),
}

/// The values of a document, object or array that is missing a required field. Reads omit them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Remnant {
    /// The JSON Pointer of the object or array. It is empty for the document.
    pub path: FieldPath,
    /// The JSON Pointer of a missing field.
    pub missing: FieldPath,
    /// The values, by field.
    pub values: Record,
}

/// A record, divided into what reads return and what they omit.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Split<'a> {
    /// The record without its remnants, and with the changes of its sums [added up](sums::folded).
    pub kept: Cow<'a, Record>,
    /// The remnants, in the order of their paths.
    pub remnants: Vec<Remnant>,
    unrounded: sums::Unrounded,
}

impl Remnant {
    /// The remnant as JSON, with the latest value of each field.
    pub fn value(&self) -> Value {
        let document = show(&self.values, |_, siblings| latest(siblings));
        document.and_then(|shown| member_at(&shown.value, self.path.as_str()).cloned()).unwrap_or_default()
    }
}

impl Required {
    /// No required fields.
    pub const NONE: Self = Self { patterns: Vec::new(), modelled: Vec::new() };

    /// Checks a list from a client.
    ///
    /// # Errors
    /// If a pattern is invalid, or there are too many.
    pub fn parse(patterns: &[String]) -> Result<Self, RequiredError> {
        if patterns.len() > REQUIRED_MAX {
            return Err(RequiredError::TooMany(patterns.len()));
        }
        match patterns.iter().find(|pattern| !is_pattern(pattern)) {
            Some(invalid) => Err(RequiredError::Pattern(invalid.chars().take(200).collect())),
            None => Ok(patterns.iter().cloned().collect()),
        }
    }

    /// The patterns, in order.
    pub fn patterns(&self) -> &[String] {
        &self.patterns
    }

    /// Makes what survives the removal of these objects a remnant, even if it has all required fields.
    pub fn use_tombstones(&mut self, patterns: Vec<String>) {
        self.modelled = patterns;
    }

    /// The patterns of the objects whose removal leaves a tombstone.
    pub fn modelled(&self) -> &[String] {
        &self.modelled
    }

    pub(super) fn has_tombstones(&self) -> bool {
        !self.modelled.is_empty()
    }

    pub(super) fn leaves_tombstone(&self, object: &str) -> bool {
        self.modelled.iter().any(|pattern| rest_of(pattern, object) == Some(""))
    }

    /// Whether no field is required, by a pattern or by a tombstone.
    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty() && !self.has_tombstones()
    }

    /// Whether the value at a path is a required field of its object.
    pub fn is_member(&self, path: &str) -> bool {
        self.patterns.iter().any(|pattern| rest_of(pattern, path) == Some(""))
    }

    /// The path of a required field that is missing anywhere in the value at `path`.
    pub fn missing(&self, path: &str, value: &Value) -> Option<FieldPath> {
        let missing = self.patterns.iter().find_map(|pattern| missing_below(rest_of(pattern, path)?, value))?;
        Some(FieldPath::from(&*format!("{path}{missing}")))
    }

    /// The path of a required field that a new document is missing. Inside a document, a value such as `null` can take the
    /// place of an object. The document itself cannot, because each program reads it as an object.
    pub fn missing_in_document(&self, document: &Value) -> Option<FieldPath> {
        if document.is_object() {
            return self.missing("", document);
        }
        self.missing("", &Value::Object(Map::new())).or_else(|| self.missing("", document))
    }

    /// The members of the object at a path that patterns lead through, each with whether the pattern ends there. A name is
    /// escaped, and can be `*`.
    pub(super) fn constraints<'a>(&'a self, path: &'a str) -> impl Iterator<Item = (&'a str, bool)> {
        let next = self.patterns.iter().filter_map(move |pattern| split_first(rest_of(pattern, path)?));
        next.map(|(name, rest)| (name, rest.is_empty()))
    }

    /// Prepares a record without expired values for a read: adds up its sums, and separates its remnants.
    pub fn split<'a>(&self, record: &'a Record) -> Split<'a> {
        let mut unrounded = sums::Unrounded::new();
        let (kept, only_changes) = sums::fold(record, &mut unrounded);
        let mut split = Split { kept, remnants: Vec::new(), unrounded };
        if !self.patterns.is_empty() || tombstones::all(record).next().is_some() {
            self.omit_values(record, &mut split);
            // A missing inner object can make its parent a remnant. A path sorts after those that contain it.
            for (object, members) in self.objects(record).into_iter().rev() {
                omit_object(&object.into(), &members, &only_changes, &mut split);
            }
            split.remnants.sort_by(|one, other| one.path.cmp(&other.path));
        }
        let unused: BTreeSet<FieldPath> = unused_positions(&split.kept).map(|field| field.path().clone()).collect();
        if !unused.is_empty() {
            split.kept.to_mut().retain_siblings(|path, _| !unused.contains(path));
        }
        debug_assert!(split.remnants.is_sorted_by(|one, next| one.path < next.path), "a path has one remnant");
        split
    }

    /// Whether a stored object has no remnant. It is false for some that have none.
    pub(super) fn is_certainly_met(&self, record: &EncodedRecord<'_>) -> bool {
        // Totals and marks sort before all values.
        let has_sums = record.fields.first().is_none_or(|first| !first.path.starts_with(b"/"));
        let has_tombstone = has_sums && record.fields_from("-/").any(|one| tombstones::is_field(one.path));
        let is_met =
            |pattern: &String| (!has_sums && is_in_each_element(pattern, record)) || is_certainly_met(pattern, record);
        !has_tombstone && self.patterns.iter().all(is_met)
    }

    /// Omits the arrays, whole objects and elements of sets that are missing a member.
    fn omit_values(&self, record: &Record, split: &mut Split<'_>) {
        for field in record.fields().iter().filter(|field| field.path().is_of_the_application()) {
            let path = field.path();
            if self.patterns.iter().all(|pattern| rest_of(pattern, path.as_str()).is_none_or(str::is_empty)) {
                continue;
            }
            for sibling in field.siblings().iter().filter(|sibling| sibling.value != EMPTY_OBJECT) {
                let value = match parts(path.as_str()).last().and_then(elements::parse) {
                    Some((ArrayForm::Set, Some(element))) => element,
                    _ => value_of(sibling),
                };
                if let Some(missing) = self.missing(path.as_str(), &value).filter(|_| !seeded_bug("values-unchecked")) {
                    split.omit(path, missing, |other, one| other == path && one.dot == sibling.dot);
                }
            }
        }
    }

    /// The paths of a record at which an object would need members, each with their escaped names.
    fn objects<'a>(&'a self, record: &'a Record) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
        let mut objects: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for pattern in &self.patterns {
            let (parent, member) = pattern.rsplit_once('/').expect("a pattern ends with a name");
            let paths = record.fields().iter().map(|field| field.path()).filter(|path| path.is_of_the_application());
            let paths = paths.map(FieldPath::as_str).chain(sums::all_totals(record).map(|(number, _)| number));
            for object in paths.filter_map(|path| matching_start(parent, path)) {
                objects.entry(object).or_default().insert(member);
            }
        }
        for (object, field) in tombstones::all(record) {
            objects.entry(object).or_default().extend(tombstones::required(field));
        }
        objects
    }
}

/// Keeps the valid patterns. Stored lists are read in this way, and concurrent ones are united.
impl FromIterator<String> for Required {
    fn from_iter<I: IntoIterator<Item = String>>(patterns: I) -> Self {
        let patterns: BTreeSet<String> = patterns.into_iter().filter(|pattern| is_pattern(pattern)).collect();
        Self { patterns: patterns.into_iter().collect(), modelled: Vec::new() }
    }
}

impl<'a> Split<'a> {
    /// That of a record without remnants and sums.
    pub(crate) fn of_leaves(record: &'a Record) -> Self {
        Self { kept: Cow::Borrowed(record), remnants: Vec::new(), unrounded: sums::Unrounded::new() }
    }

    /// The exact value of a sum, given the value that a read returns.
    pub(crate) fn exact_sum(&self, path: &str, returned: &Value) -> Option<Decimal> {
        let returned = sums::amount_of(returned)?;
        let mut unrounded = self.unrounded.get(path).into_iter().flatten();
        let exact = unrounded.find(|exact| Decimal::of_json(&exact.to_json()) == returned);
        Some(exact.cloned().unwrap_or(returned))
    }

    /// Moves values into the remnant at a path.
    fn omit(&mut self, path: &FieldPath, missing: FieldPath, is_omitted: impl Fn(&FieldPath, &Sibling) -> bool) {
        debug_assert!(super::is_within(missing.as_str(), path.as_str()));
        if self.remnants.iter().all(|remnant| remnant.path != *path) {
            self.remnants.push(Remnant { path: path.clone(), missing, values: Record::default() });
        }
        let remnant = self.remnants.iter_mut().rfind(|remnant| remnant.path == *path).expect("it was just added");
        for field in self.kept.field(path).into_iter().chain(fields_below(&self.kept, path)) {
            let omitted = field.siblings().iter().filter(|sibling| is_omitted(field.path(), sibling));
            remnant.values.add_siblings(field.path(), omitted.cloned());
        }
        self.kept.to_mut().retain_siblings_from(path.as_str(), |field, sibling| !is_omitted(field, sibling));
    }
}

/// Omits the object at a path, if the record has one and it is missing one of these members. The changes of a sum do not
/// count as a member, or they would undo a concurrent delete.
fn omit_object(
    object: &FieldPath,
    members: &BTreeSet<&str>,
    only_changes: &BTreeSet<FieldPath>,
    split: &mut Split<'_>,
) {
    debug_assert!(object.is_of_the_application());
    let record = &*split.kept;
    let start = object.as_str().len() + 1;
    let is_member = |path: &FieldPath| path.is_below(object) && !path.as_str()[start..].starts_with("~[");
    let is_empty = |path: &FieldPath, sibling: &Sibling| path == object && sibling.value == EMPTY_OBJECT;
    let exists = fields_below(record, object).any(|field| is_member(field.path()))
        || record.siblings(object).iter().any(|sibling| is_empty(object, sibling));
    let has_value = |path: &FieldPath| {
        let own = record.field(path).filter(|field| !field.siblings().is_empty());
        let mut fields = own.into_iter().chain(fields_below(record, path));
        fields.any(|field| !only_changes.contains(field.path()) || seeded_bug("totals-suffice"))
    };
    let mut paths = members.iter().map(|member| FieldPath::from(&*format!("{}/{member}", object.as_str())));
    if let Some(missing) = paths.find(|path| exists && !has_value(path)) {
        split.omit(object, missing, |path, sibling| is_member(path) || is_empty(path, sibling));
    }
}

/// Whether a pattern such as `/items/*/id` names a leaf of each element of a stored list.
fn is_in_each_element(pattern: &str, record: &EncodedRecord<'_>) -> bool {
    let Some(star) = pattern.bytes().position(|byte| byte == b'*') else { return false };
    let list = &pattern[..star];
    let member = &pattern.as_bytes()[star + 1..];
    let has_two_names = list[1..].bytes().position(|byte| byte == b'/').is_some_and(|end| end + 2 == list.len())
        && member.first() == Some(&b'/')
        && !member[1..].contains(&b'/');
    if !has_two_names {
        return false;
    }
    let mut fields = record.fields_within(&list[..list.len() - 1]).map(|field| field.path.get(list.len()..));
    let is_anchor = |rest: &[u8]| rest.starts_with(b"~[") && rest.ends_with(b"]") && !rest.contains(&b'/');
    if !fields.next().flatten().is_some_and(|rest| is_anchor(rest) && !rest.starts_with(b"~[]")) {
        return false;
    }
    let mut current = None;
    let mut is_found = true;
    for rest in fields.flatten() {
        let Some((element, inner)) = rest.iter().position(|byte| *byte == b'/').map(|end| rest.split_at(end)) else {
            return false;
        };
        if Some(element) != current && !std::mem::take(&mut is_found) {
            return false;
        }
        current = Some(element);
        is_found |= inner == member;
    }
    is_found
}

fn is_certainly_met(pattern: &str, record: &EncodedRecord<'_>) -> bool {
    let has_value = |path: &str| record.fields_within(path).next().is_some();
    let (parent, member) = pattern.split_at(pattern.bytes().rposition(|byte| byte == b'/').unwrap_or(0));
    let Some((first, _)) = split_first(parent) else { return has_value(pattern) };
    let top = if first == ANY { "" } else { &parent[..=first.len()] };
    let totals = sums::totals_field(top);
    let mut checked = None;
    record.fields_within(top).chain(record.fields_within(totals.as_str())).all(|field| {
        let Ok(stored) = str::from_utf8(field.path) else { return false };
        let path = stored.trim_start_matches('+');
        match matching_start(parent, path) {
            Some(object) if object.len() < path.len() => {
                checked.replace(object) == Some(object) || has_value(&[object, member].concat())
            }
            _ => rest_of(pattern, path).is_none_or(|rest| {
                // The value of a set's element is in its path.
                let text = field.value.filter(|_| path == stored && !path.contains("~[]"));
                text.is_some_and(|text| missing_below(rest, &read(text)).is_none())
            }),
        }
    })
}

fn is_pattern(text: &str) -> bool {
    let has_name = text.rsplit_once('/').is_some_and(|(_, name)| !name.is_empty() && name != ANY);
    has_name && text.len() <= FIELD_BYTES_MAX && !text.contains("**") && FieldPath::from(text).check_pointer().is_ok()
}

/// What remains of a pattern after its start has matched all of a path.
fn rest_of<'a>(pattern: &'a str, path: &str) -> Option<&'a str> {
    parts(path).try_fold(pattern, |rest, name| {
        let (part, rest) = split_first(rest)?;
        (part == ANY || part == name).then_some(rest)
    })
}

/// The start of a path that matches all of a pattern.
pub(crate) fn matching_start<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
    let rest = parts(pattern).try_fold(path, |rest, part| {
        let (name, rest) = split_first(rest)?;
        (part == ANY || part == name).then_some(rest)
    })?;
    Some(&path[..path.len() - rest.len()])
}

/// The first name of a path, and the path after it.
fn split_first(path: &str) -> Option<(&str, &str)> {
    let path = path.strip_prefix('/')?;
    Some(path.split_at(path.find('/').unwrap_or(path.len())))
}

/// The path, relative to `value`, of a field that the pattern requires and the value does not have.
fn missing_below(pattern: &str, value: &Value) -> Option<String> {
    let (part, rest) = split_first(pattern)?;
    let inside = |name: &str, member: &Value| Some(member_path("", name) + &missing_below(rest, member)?);
    match value {
        Value::Array(items) if part == ANY => {
            items.iter().enumerate().find_map(|(index, item)| Some(format!("/{index}{}", missing_below(rest, item)?)))
        }
        Value::Object(members) if part == ANY => members.iter().find_map(|(name, member)| inside(name, member)),
        Value::Object(members) => match members.get_key_value(&unescaped(part)) {
            Some((name, member)) => inside(name, member),
            None => rest.is_empty().then(|| format!("/{part}")),
        },
        _ => None,
    }
}
