//! The changes that create a document, which are applied in one step.

use polyarch_crdt::Record;
use polyarch_crdt::document::elements;

use crate::model::write_set::{Change, WriteSet};

/// The record that at least two adjacent changes from `first` on make of an empty one. `None` if they could cause a conflict,
/// an absorb entry or an entry of the ledger.
pub(super) fn new_document(write_set: &WriteSet, first: usize) -> Option<Record> {
    let changes = write_set.changes[first..].chunk_by(Change::shares_record).next()?;
    let keyspace = changes[0].keyspace;
    let is_document = changes.len() >= 2 && keyspace.is_of_clients() && !keyspace.is_redis();
    if !is_document || !changes.iter().all(|change| change.supersedes.is_empty() && change.effect.value().is_some()) {
        return None;
    }
    let len = changes.iter().take_while(|change| change.field.as_str().starts_with('/')).count();
    let (members, positions) = changes.split_at(len);
    let are_positions = positions.iter().all(|change| elements::element_of_position(&change.field).is_some());
    if !has_one_shape(members) || !are_positions || !positions.is_sorted_by(|one, next| one.field < next.field) {
        return None;
    }
    let values = changes.iter().map(|change| (&change.field, change.effect.value().expect("each adds a value")));
    Some(Record::of_values(write_set.dot, write_set.hlc, values))
}

fn has_one_shape(members: &[Change]) -> bool {
    if !members.iter().any(|change| has_tilde(change.field.as_str())) {
        return members.is_sorted_by(precedes_with_all_below);
    }
    members.iter().all(is_usual) && members.is_sorted_by(precedes_in_one_shape)
}

/// Whether a path has no name below an anchor or an element of a set.
fn is_usual(change: &Change) -> bool {
    let path = change.field.as_str();
    !has_tilde(path) || !path.split('/').rev().skip(1).any(has_no_members)
}

/// The path of an element has one.
fn has_tilde(path: &str) -> bool {
    path.as_bytes().contains(&b'~')
}

/// Whether a part of a path names an anchor or an element of a set.
fn has_no_members(part: &str) -> bool {
    part.starts_with("~[]") || (part.starts_with("~[") && part.ends_with(']'))
}

/// If this holds for all adjacent fields, no two fields have conflicting shapes.
fn precedes_in_one_shape(one: &Change, next: &Change) -> bool {
    let [path, next_path] = [one, next].map(|change| change.field.as_str());
    if !has_tilde(path) && !has_tilde(next_path) {
        return precedes_with_all_below(one, next);
    }
    let is_last = path.rsplit('/').next().is_some_and(has_no_members);
    let precedes = if is_last { path < next_path } else { precedes_with_all_below(one, next) };
    precedes && !elements::clash(path, next_path)
}

/// Whether a field, and every path below it, sorts before another field.
fn precedes_with_all_below(one: &Change, next: &Change) -> bool {
    let children = one.field.as_str().bytes().chain(*b"/");
    let difference = children.zip(next.field.as_str().bytes()).find(|(own, other)| own != other);
    difference.is_some_and(|(own, other)| own < other)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use polyarch_crdt::{AppliedSet, Dot, Hlc, Origin};
    use proptest::prelude::*;
    use proptest::sample::subsequence;

    use super::*;
    use crate::frontier::Frontier;
    use crate::ledger::pending::LedgerNotes;
    use crate::model::keyspace::{KeyspaceId, RecordKey};
    use crate::model::write_set::{Dependencies, Effect};
    use crate::storage::{Records, StorageError};

    const PATHS: [&str; 20] = [
        "",
        "+/a",
        "/a",
        "/a-b",
        "/a/b",
        "/a/c",
        "/a/~[]",
        "/a/~[]-1",
        "/a/~[]/b",
        "/a/~[]1",
        "/a/~[id]",
        "/a/~[id]1",
        "/a/~[id]1.5/b",
        "/a/~[id]1/b",
        "/a/é",
        "/ab",
        "/c/d",
        "@/a/~[]1",
        "@/a/~[id]1",
        "@/a/~[id]1/b/~[id]2",
    ];
    const UNSEEN: Dot = Dot::new(Origin::new(2, 1), 1);

    #[derive(Debug, Default)]
    struct Table {
        records: BTreeMap<RecordKey, Record>,
        contested: BTreeSet<RecordKey>,
        notes: LedgerNotes,
    }

    impl Records for Table {
        fn record_mut(&mut self, key: &RecordKey) -> Result<&mut Record, StorageError> {
            Ok(self.records.entry(key.clone()).or_default())
        }

        fn note_contested(&mut self, key: &RecordKey) -> Result<(), StorageError> {
            self.contested.insert(key.clone());
            Ok(())
        }

        fn ledger(&mut self) -> Option<&mut LedgerNotes> {
            Some(&mut self.notes)
        }
    }

    fn put(path: &str) -> Change {
        let keyspace = KeyspaceId { dot: Dot::new(Origin::new(1, 1), 9), index: 0 };
        Change {
            keyspace,
            key: "k".into(),
            field: path.into(),
            supersedes: Vec::new(),
            effect: Effect::Put("1".into()),
        }
    }

    fn write_set(changes: Vec<Change>) -> WriteSet {
        let dependencies = Dependencies::Whole { predecessor: None, applied: AppliedSet::new() };
        WriteSet { dot: Dot::new(Origin::new(3, 1), 1), hlc: Hlc::new(90_000, 0), dependencies, changes }
    }

    #[test]
    fn the_sorted_leaves_of_an_object_are_a_new_document() {
        let created = new_document(&write_set(["/a", "/ab", "/b/c", "/b/d"].map(put).into()), 0);
        assert_eq!(created.unwrap().fields().len(), 4);
        let paths = ["/a", "/b/~[id]", "/b/~[id]1/id", "/c/~[]", "/c/~[]\"x\"", "@/b/~[id]1"];
        assert_eq!(new_document(&write_set(paths.map(put).into()), 0).unwrap().fields().len(), 6);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(10_000))]

        #[test]
        fn one_step_has_the_effects_of_a_step_for_each_field(
            paths in subsequence(&PATHS[..], 2..5),
            oddity in 0..8,
        ) {
            let mut changes: Vec<Change> = paths.into_iter().map(put).collect();
            match oddity {
                0 => changes.swap(0, 1),
                1 => changes[1].effect = Effect::Delete,
                2 => changes[1].supersedes.push(UNSEEN),
                _ => {}
            }
            // A change of another record, after the first field, keeps the fields from being applied together.
            let [together, apart] = [changes.len(), 1].map(|place| {
                let mut changes = changes.clone();
                changes.insert(place, Change { key: "other".into(), ..put("") });
                let mut frontier = Frontier::default();
                let mut table = Table::default();
                let summary = frontier.apply(&mut table, &write_set(changes), b"").unwrap();
                (frontier, summary, format!("{table:?}"))
            });
            prop_assert_eq!(together, apart);
        }
    }
}
