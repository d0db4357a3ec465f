//! Write sets with [markers of outlived values](polyarch_crdt::outlived), as the ledger and watches must see them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use polyarch_crdt::outlived::marked_path;
use polyarch_crdt::{Dot, FieldPath};

use crate::model::write_set::{Change, Effect};

/// The values of one field that a write set marks as outlived.
pub(crate) struct Marked<'a> {
    pub(crate) marker: &'a Change,
    pub(crate) path: FieldPath,
    /// The dots that the write set supersedes at that path.
    pub(crate) superseded: &'a [Dot],
}

pub(crate) fn has_markers(changes: &[Change]) -> bool {
    changes.iter().any(|change| path_of(change).is_some())
}

pub(crate) fn marked(changes: &[Change]) -> Vec<Marked<'_>> {
    let superseding = changes.iter().filter(|change| !change.supersedes.is_empty());
    let superseded: BTreeMap<_, &[Dot]> = superseding
        .map(|change| ((change.keyspace, &change.key, change.field.as_str()), &change.supersedes[..]))
        .collect();
    let marked = changes.iter().filter_map(|marker| {
        let path = path_of(marker)?;
        let superseded = superseded.get(&(marker.keyspace, &marker.key, path)).copied().unwrap_or_default();
        Some(Marked { marker, path: path.into(), superseded })
    });
    marked.collect()
}

/// The changes as they would be if the outlived values had been deleted before.
pub fn without_outlived(changes: &[Change]) -> Cow<'_, [Change]> {
    if !has_markers(changes) {
        return Cow::Borrowed(changes);
    }
    let markers = changes.iter().filter_map(|one| Some(((one.keyspace, &one.key, path_of(one)?), &one.supersedes)));
    let markers: BTreeMap<_, _> = markers.collect();
    let mut remaining = Vec::new();
    for change in changes.iter().filter(|change| path_of(change).is_none()) {
        let mut rest = change.clone();
        if let Some(dots) = markers.get(&(change.keyspace, &change.key, change.field.as_str())) {
            rest.supersedes.retain(|dot| !dots.contains(dot));
            if rest.supersedes.is_empty() && rest.effect == Effect::Delete {
                continue;
            }
        }
        remaining.push(rest);
    }
    Cow::Owned(remaining)
}

fn path_of(change: &Change) -> Option<&str> {
    marked_path(&change.field).filter(|_| change.keyspace.is_of_clients() && change.effect == Effect::Delete)
}
