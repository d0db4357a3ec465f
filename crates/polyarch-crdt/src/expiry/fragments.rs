//! The [tombstones] that a passed expiry implies, in the keyspace of a model.
//!
//! An edit that was concurrent with an expiry outlasts the other values, as it would outlast a delete. Reads derive the
//! tombstone from the expired values, and the next write or sweep stores it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::content;
use super::deadlines::Deadlines;
use super::stored::Stored;
use crate::FieldPath;
use crate::document::{FIELD_BYTES_MAX, matching_start, parts, sums, tombstones};

/// The objects that get a tombstone.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Objects {
    /// Those that have lost only some of their members.
    Fragments,
    /// Also those that have expired completely, because their values are removed while an edit may be on its way.
    All,
}

/// The tombstones by field. An expiry that a writer has found passed implies none, because that writer has stored them
/// or created the objects again.
pub(super) fn implied(deadlines: &Deadlines<'_>, now_ms: u64, objects: Objects) -> Vec<(FieldPath, Bytes)> {
    let ended: BTreeSet<_> = deadlines.ended().map(|(dot, _)| dot).collect();
    let is_open = |one: &&Stored| !one.objects.is_empty() && one.passes_ms <= now_ms && !ended.contains(&one.dot);
    let passed: Vec<&Stored> = deadlines.stored.iter().filter(is_open).collect();
    if passed.is_empty() {
        return Vec::new();
    }
    let (surviving, expired): (Vec<_>, Vec<_>) =
        content(deadlines.record).partition(|(path, sibling)| deadlines.of_value(path, sibling) > now_ms);
    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (path, sibling) in expired {
        let path = path.as_str();
        for pattern in passed.iter().filter(|one| one.covers(sibling.dot)).flat_map(|one| &one.objects) {
            let Some(object) = matching_start(pattern, path) else { continue };
            let name = parts(&path[object.len()..]).next().filter(|name| !name.starts_with("~["));
            missing.entry(object).or_default().extend(name);
        }
    }
    let surviving: BTreeSet<&str> = surviving.into_iter().map(|(path, _)| path.as_str()).collect();
    let has_value = |outer: &str| {
        let below = [outer, "/"].concat();
        surviving.contains(outer) || surviving.range(&*below..).next().is_some_and(|path| path.starts_with(&below))
    };
    if objects == Objects::Fragments {
        missing.retain(|object, _| has_value(object) || has_value(sums::totals_field(object).as_str()));
    }
    if missing.iter().all(|(object, names)| names.iter().all(|name| has_value(&format!("{object}/{name}")))) {
        return Vec::new();
    }
    let mut implied = Vec::new();
    for (object, names) in missing {
        let mut names = Vec::from_iter(names);
        names.sort_by_cached_key(|name| has_value(&format!("{object}/{name}")));
        let field = tombstones::field(object);
        if !names.is_empty() && field.as_str().len() <= FIELD_BYTES_MAX {
            implied.push((field, tombstones::encode(&names)));
        }
    }
    implied
}
