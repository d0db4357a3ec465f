//! The markers by which a write set names the remnants that it discards or completes.
//!
//! The ledger knows no required fields, and must follow from the write sets alone. A marker is a change that deletes a
//! nonexistent field of the document: `!` and the remnant's path. The ledger keeps all values that the write set
//! supersedes at that path and below it.
//!
//! The removal of one of two conflicting shapes has such a marker too, and a second one with `!!`.

use std::collections::BTreeSet;

use polyarch_crdt::FieldPath;

use crate::limits::wire;
use crate::model::keyspace::RecordKey;
use crate::model::write_set::{Change, Effect};

const PREFIX: char = '!';

/// The marker of a document's remnant. If the remnant's path leaves no room for the prefix, it marks the parent.
fn marker(key: &RecordKey, remnant: &FieldPath) -> Change {
    let field = marker_fields(remnant).find(|field| field.as_str().len() <= wire::FIELD_BYTES_MAX).unwrap_or_default();
    Change { keyspace: key.keyspace(), key: key.key_bytes(), field, supersedes: Vec::new(), effect: Effect::Delete }
}

/// The markers of several remnants of a document. Long paths can share one.
pub fn markers(key: &RecordKey, remnants: &BTreeSet<FieldPath>) -> Vec<Change> {
    let mut markers: Vec<Change> = remnants.iter().map(|remnant| marker(key, remnant)).collect();
    markers.sort_by(|one, next| one.field.cmp(&next.field));
    markers.dedup();
    markers
}

/// What a write set marks in addition to a path, if the values there are a shape instead of a remnant.
pub fn of_shape(path: &FieldPath) -> FieldPath {
    FieldPath::from(&*format!("{PREFIX}{}", path.as_str()))
}

/// The fields of the markers that would cover a field, nearest first.
pub(super) fn marker_fields(field: &FieldPath) -> impl Iterator<Item = FieldPath> {
    let paths = [field.as_str()].into_iter().chain(field.ancestors());
    paths.map(|path| FieldPath::from(&*format!("{PREFIX}{path}")))
}

pub(super) fn is_marker(change: &Change) -> bool {
    change.field.as_str().starts_with(PREFIX) && change.keyspace.is_of_clients() && !change.keyspace.is_redis()
}

/// The positions of the changes that supersede values of a marked remnant.
pub(crate) fn marked(changes: &[Change]) -> BTreeSet<usize> {
    let markers = changes.iter().filter(|change| is_marker(change));
    let markers: BTreeSet<_> = markers.map(|marker| (marker.keyspace, &marker.key, &marker.field)).collect();
    if markers.is_empty() {
        return BTreeSet::new();
    }
    let is_marked = |change: &Change| {
        !change.supersedes.is_empty()
            && marker_fields(&change.field).any(|field| markers.contains(&(change.keyspace, &change.key, &field)))
    };
    changes.iter().enumerate().filter(|(_, change)| is_marked(change)).map(|(at, _)| at).collect()
}
