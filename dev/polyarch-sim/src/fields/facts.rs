//! The specification. A fact is a value or one change of a sum. It counts until a write that saw it removes it, or the
//! deadline passes after an expiry saw it. The specification has no totals, marks or positions.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::document::{FieldWrite, is_within};
use polyarch_crdt::totals::Amount;
use polyarch_crdt::{AppliedSet, Dot, Hlc};
use serde_json::{Value, json};

use super::schema::Schema;
use super::site::{DEADLINE_MS, Site};
use super::workload::decimal;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fact {
    pub(super) path: String,
    /// Whether it is a change of a sum, instead of a value.
    pub(super) is_change: bool,
    pub(super) dot: Dot,
}

pub(super) type Facts = BTreeMap<Fact, Value>;

/// A write set, with what it means.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) dot: Dot,
    pub(super) hlc: Hlc,
    pub(super) dependencies: AppliedSet,
    pub(super) writes: Vec<FieldWrite>,
    pub(super) declares: Option<usize>,
    pub(super) meaning: Meaning,
}

#[derive(Debug, Default)]
pub(super) struct Meaning {
    /// The applied-set of the writer's read.
    pub(super) saw: AppliedSet,
    /// The number of the node's schema, if a client changed the document.
    pub(super) schema: Option<usize>,
    pub(super) facts: Facts,
    /// Its facts that are the 0 from which a sum starts.
    pub(super) bases: BTreeSet<Fact>,
    pub(super) kills: BTreeSet<Fact>,
    pub(super) expiring: BTreeSet<Fact>,
    /// The paths at which it removed something.
    pub(super) cleared: Vec<String>,
    /// The address of the writer's document.
    pub(super) address: Option<Value>,
    /// The ids of the items, if it changed those.
    pub(super) order: Vec<String>,
    /// The items that it added, inserted again, or moved past another.
    pub(super) moved: BTreeSet<String>,
    /// The items that it may have removed.
    pub(super) removed: BTreeSet<String>,
}

/// All write sets, in an order that respects their dependencies.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) events: Vec<Event>,
}

impl Fact {
    /// Whether both are changes of one sum by one process, and this one is not the later.
    pub(super) fn precedes(&self, other: &Self) -> bool {
        let is_same_total = self.is_change && other.is_change && self.path == other.path;
        is_same_total && self.dot.origin == other.dot.origin && self.dot <= other.dot
    }
}

impl History {
    pub(super) fn applied_at<'a>(&'a self, site: &'a Site) -> impl Iterator<Item = &'a Event> + Clone {
        self.events.iter().filter(|event| site.applied.includes(event.dot))
    }

    pub(super) fn expiring_at<'a>(&'a self, site: &'a Site) -> BTreeSet<&'a Fact> {
        self.applied_at(site).flat_map(|event| &event.meaning.expiring).collect()
    }

    /// The facts that no applied write has removed: those that count, and those that have expired.
    pub(super) fn facts_at(&self, site: &Site) -> (Facts, Facts) {
        let killed: BTreeSet<&Fact> = self.applied_at(site).flat_map(|event| &event.meaning.kills).collect();
        let expiring = self.expiring_at(site);
        let all = self.applied_at(site).flat_map(|event| &event.meaning.facts);
        let live = all.filter(|(fact, _)| !killed.contains(fact)).map(|(fact, value)| (fact.clone(), value.clone()));
        live.partition(|(fact, _)| site.now_ms < DEADLINE_MS || !expiring.contains(fact))
    }

    /// The facts without the bases that yield to a chosen value. The changes of a sum keep their base, unless that value
    /// is a number.
    pub(super) fn without_yielded(&self, facts: &Facts) -> Facts {
        let is_base = |fact: &Fact| self.events.iter().any(|event| event.meaning.bases.contains(fact));
        let yields = |base: &Fact| {
            let has_changes = facts.keys().any(|fact| fact.is_change && fact.path == base.path);
            let mut values = facts.iter().filter(|(fact, _)| !fact.is_change && is_within(&fact.path, &base.path));
            values.any(|(fact, value)| match fact.path == base.path {
                true => !is_base(fact) && (!has_changes || value.is_number()),
                false => !has_changes,
            })
        };
        let mut counting = facts.clone();
        counting.retain(|fact, _| !(is_base(fact) && yields(fact)));
        counting
    }
}

/// Whether a document has a deadline for a patch to keep. One that is a single value, such as `{}`, lasts as long as any
/// of its siblings.
pub(super) fn has_deadline(facts: &Facts, expiring: &BTreeSet<&Fact>) -> bool {
    let is_one_value = facts.keys().all(|fact| fact.path.is_empty());
    if is_one_value && facts.keys().any(|fact| !expiring.contains(fact)) {
        return false;
    }
    facts.keys().any(|fact| expiring.contains(fact))
}

/// The facts that reads omit, each with the path of its remnant. Inner objects are judged first.
pub(super) fn omitted(facts: &Facts, schema: &Schema) -> BTreeMap<Fact, String> {
    let incomplete = facts.iter().filter(|(fact, value)| **value != json!({}) && schema.lacks(&fact.path, value));
    let mut omitted: BTreeMap<Fact, String> = incomplete.map(|(fact, _)| (fact.clone(), fact.path.clone())).collect();
    let objects: BTreeSet<&str> = facts.keys().flat_map(|fact| paths_to(&fact.path)).collect();
    for object in objects.into_iter().rev() {
        let is_own = |(fact, value): &(&Fact, &Value)| match fact.path.strip_prefix(object) {
            _ if omitted.contains_key(fact) => false,
            Some("") => **value == json!({}),
            Some(rest) => rest.starts_with('/') && !rest.starts_with("/~["),
            None => false,
        };
        let own: Vec<&Fact> = facts.iter().filter(is_own).map(|(fact, _)| fact).collect();
        let has =
            |name: &&str| own.iter().any(|fact| !fact.is_change && is_within(&fact.path, &format!("{object}/{name}")));
        if !schema.members(object).iter().all(has) {
            omitted.extend(own.into_iter().map(|fact| (fact.clone(), object.to_owned())));
        }
    }
    omitted
}

/// The distinct values of each field, as JSON text. Each number includes the changes of its sum.
pub(super) fn candidates<'a>(facts: impl Iterator<Item = (&'a Fact, &'a Value)>) -> BTreeMap<String, BTreeSet<String>> {
    let mut fields: BTreeMap<&str, (Vec<Value>, Vec<&Value>)> = BTreeMap::new();
    for (fact, value) in facts {
        let (values, changes) = fields.entry(&fact.path).or_default();
        if fact.is_change { changes.push(value) } else { values.push(value.clone()) }
    }
    let mut candidates = BTreeMap::new();
    for (path, (mut values, changes)) in fields {
        if !changes.is_empty() && !values.iter().any(Value::is_number) {
            values.push(json!(0));
        }
        for value in values.iter_mut().filter(|value| value.is_number()) {
            let sum = changes.iter().fold(decimal(Some(value)), |sum, change| sum.plus(&decimal(Some(change))));
            *value = Value::Number(sum.to_json());
        }
        candidates.insert(path.to_owned(), values.iter().map(text).collect());
    }
    candidates
}

pub(super) fn text(value: &Value) -> String {
    String::from_utf8_lossy(&polyarch_crdt::document::text(value)).into_owned()
}

/// The paths that contain a path, and the path itself.
fn paths_to(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(end, _)| &path[..end]).chain([path])
}
