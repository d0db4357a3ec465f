//! The entries of the ledger, and their meaning for clients.

use std::mem;
use std::sync::Arc;

use polyarch_crdt::{FieldPath, Record, Sibling, document};
use polyarch_model::api::Refusal;
use polyarch_model::api::conflict::{ConflictState, ConflictValue, ConflictView};
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};
use polyarch_model::ledger::Settled;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_store::state::{ScanBudget, ScanRange, paged};

use super::places::logical_value;
use crate::view::Reader;

/// The maximum number of entries in one page, and its approximate size.
pub(super) const PAGE_RECORDS: usize = 1_024;
pub(super) const PAGE_BYTES: usize = 1 << 20;
/// Entries of the first page. Many lookups need only the newest few.
const FIRST_PAGE_RECORDS: usize = 16;

/// Entries of the ledger in order, read a page at a time.
pub(super) fn entries(
    records: &Reader,
    range: ScanRange,
) -> impl Iterator<Item = Result<(RecordKey, Arc<Record>), Refusal>> {
    let mut page_records = FIRST_PAGE_RECORDS;
    let entries = paged(range, move |rest| {
        records.scan(rest, ScanBudget::new(mem::replace(&mut page_records, PAGE_RECORDS), PAGE_BYTES))
    });
    entries.map(|entry| entry.map_err(Refusal::from))
}

pub(super) fn is_of_a_document(catalog: &Catalog, key: &RecordKey) -> bool {
    let keyspace = catalog.called(key.keyspace()).filter(|_| !key.keyspace().is_redis());
    keyspace.is_some_and(|(_, definition)| definition.kind == KeyspaceKind::Doc)
}

/// As [`ConflictView::settled_state`], but the numbers of a document compare by value.
pub(super) fn settled_state(conflict: &ConflictView, is_document: bool) -> ConflictState {
    let values = &conflict.values;
    let is_same = |pair: &[ConflictValue]| match (&pair[0].known, &pair[1].known) {
        (Some((_, one)), Some((_, other))) => document::is_same_text(one, other),
        _ => false,
    };
    if is_document && !conflict.is_remnant() && values.len() > 1 && values.windows(2).all(is_same) {
        return ConflictState::Benign;
    }
    conflict.settled_state()
}

/// The resolved fields of a document, except where `{}` is the only other shape.
pub(super) fn document_fields(settled: &Settled) -> Vec<(&FieldPath, Vec<&Sibling>)> {
    // The entry has the resolving write's own values only on nodes where they arrived late.
    let mut superseded = Record::default();
    for (path, values) in settled.fields() {
        superseded.add_siblings(path, values.into_iter().cloned());
    }
    let fields = settled.fields();
    let is_conflict = |path| settled.is_marked(path) || document::has_conflicting_shape(&superseded, path);
    fields.filter(|(path, values)| values.len() > 1 || is_conflict(path)).collect()
}

pub(super) fn value(key: &RecordKey, sibling: &Sibling) -> ConflictValue {
    let known = Settled::knows(sibling).then(|| logical_value(key, (sibling.hlc, sibling.value.clone())));
    ConflictValue { dot: sibling.dot, known }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Dot, Hlc, Origin};

    use super::*;
    use crate::fixtures::Log;

    #[test]
    fn a_late_value_of_the_resolving_write_is_no_conflicting_shape() {
        let dot = |seq| Dot::new(Origin::new(1, 7), seq);
        let hlc = Hlc::new(1, 0);
        for (above, listed) in [("{}", 0), ("4", 2)] {
            let mut settled = Settled { key: Log::key(), dot: dot(3), hlc, values: Record::default() };
            settled.values.add_siblings(&"/t".into(), [Sibling { dot: dot(1), hlc, value: above.into() }]);
            settled.values.add_siblings(&"/t/a".into(), [Sibling { dot: dot(2), hlc, value: "1".into() }]);
            assert_eq!(document_fields(&settled).len(), listed);
            settled.values.add_siblings(&"/t".into(), [Sibling { dot: dot(3), hlc, value: "5".into() }]);
            assert_eq!(document_fields(&settled).len(), listed);
        }
    }
}
