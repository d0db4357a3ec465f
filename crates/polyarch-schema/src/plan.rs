//! The differences between two schemas of a keyspace. A dry run prints them, and a real run removes them.

use crate::KeyspaceSchema;

/// The settings that one request changes, in the order of the requests. Indexes follow the declarations, because a
/// change of those builds them again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Part {
    /// The keyspace itself.
    Keyspace,
    /// Whether it is strict.
    Strict,
    /// The size limit of a Redis database.
    SizeLimit,
    /// Types, forms and merge rules.
    Fields,
    /// Required fields.
    Required,
    /// Indexes.
    Indexes,
    /// Guards and the history, which follow the other parts of all keyspaces.
    Controls,
}

/// What happens to a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Change {
    /// It is removed.
    Remove,
    /// It is added.
    Add,
}

/// One line of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// The request that it belongs to.
    pub part: Part,
    /// What happens.
    pub change: Change,
    /// The setting, such as `/stock=@sum` or `index /name`.
    pub setting: String,
}

/// The settings after an operator has applied `wanted`. Those that only `held` has stay, unless it `prunes`.
pub(crate) fn applied(held: &KeyspaceSchema, wanted: &KeyspaceSchema, prunes: bool) -> KeyspaceSchema {
    let mut target = wanted.clone();
    let effective = held.fields.effective();
    target.fields = effective.clone();
    for new in wanted.fields.missing_from(&effective) {
        target.fields.assign(new.clone());
    }
    if prunes {
        target.fields = target.fields.all().iter().filter(|one| wanted.fields.contains(one)).cloned().collect();
    } else {
        target.max_bytes = wanted.max_bytes.or(held.max_bytes);
        target.is_strict |= held.is_strict;
        target.required.extend(held.required.iter().cloned());
        target.indexes.extend(held.indexes.iter().cloned());
        target.controls.history = wanted.controls.history.clone().or_else(|| held.controls.history.clone());
        target.controls.guards =
            held.controls.guards.clone().into_iter().chain(wanted.controls.guards.clone()).collect();
    }
    target
}

/// The differences that lead to `target`, in order. `held` is `None` if the keyspace does not exist.
pub fn plan(held: Option<&KeyspaceSchema>, target: &KeyspaceSchema) -> Vec<Difference> {
    let mut plan = Vec::new();
    let mut push = |part, change, setting| plan.push(Difference { part, change, setting });
    if held.is_none() {
        push(Part::Keyspace, Change::Add, format!("keyspace of the kind {}", target.definition()));
    }
    let bare = target.bare();
    let held = held.unwrap_or(&bare);
    match target.max_bytes {
        same if same == held.max_bytes => {}
        Some(bytes) => push(Part::SizeLimit, Change::Add, format!("a size limit of {bytes} bytes")),
        None => push(Part::SizeLimit, Change::Remove, "a size limit".to_owned()),
    }
    for (change, one, other) in [(Change::Remove, held, target), (Change::Add, target, held)] {
        if one.is_strict && !other.is_strict {
            push(Part::Strict, change, "strict".to_owned());
        }
        for field in one.fields.effective().missing_from(&other.fields.effective()) {
            push(Part::Fields, change, field.to_string());
        }
        for field in one.required.difference(&other.required) {
            push(Part::Required, change, format!("required field {field}"));
        }
        for paths in one.indexes.difference(&other.indexes) {
            push(Part::Indexes, change, format!("index {}", paths.join(" ")));
        }
        let guards = &one.controls.guards;
        for name in guards.keys().filter(|name| guards.get(*name) != other.controls.guards.get(*name)) {
            push(Part::Controls, change, format!("guard {name}"));
        }
        if let Some(history) = one.controls.history.as_ref().filter(|_| one.controls.history != other.controls.history)
        {
            push(Part::Controls, change, history.to_string());
        }
    }
    if held.controls.has_losers && !target.controls.has_losers {
        push(Part::Controls, Change::Remove, "the guards or histories that lost against concurrent ones".to_owned());
    }
    plan.sort_by_key(|difference| (difference.part, difference.change));
    plan
}
