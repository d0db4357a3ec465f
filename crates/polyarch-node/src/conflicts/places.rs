//! The mapping between stored records and the keys and fields that clients use. They differ in `redis` keyspaces.

use bytes::Bytes;
use polyarch_crdt::{FieldPath, Hlc, marker};
use polyarch_model::api::conflict::ConflictValue;
use polyarch_model::ledger::LedgerScope;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_redis::{self as redis, COLLECTIONS, CollectionType, Component, Part, element_of_path};

/// Where a value is stored.
pub(super) struct Place {
    pub(super) key: RecordKey,
    pub(super) field: FieldPath,
}

impl Place {
    /// The places that a client's key and field can stand for.
    pub(super) fn all_of(keyspace: KeyspaceId, key: &[u8], field: &FieldPath) -> Vec<Self> {
        let place = |key: &[u8], field: &str| Self { key: RecordKey::new(keyspace, key), field: field.into() };
        let in_head = |part: Part| place(&redis::Place::head(key), part.path());
        match (field.as_str(), element_of_path(field)) {
            (field, _) if !keyspace.is_redis() => vec![place(key, field)],
            ("", _) => vec![in_head(Part::Value)],
            (Component::TYPE_PATH, _) => Part::markers().map(in_head).collect(),
            (_, Some((of, element))) => vec![place(&redis::Place::element(key, of, &element), Part::Value.path())],
            (_, None) => Vec::new(),
        }
    }
}

/// The parts of the ledger that have the conflicts of a client's key, in ledger order.
pub(super) fn scopes_of_key(keyspace: KeyspaceId, key: &[u8]) -> Vec<LedgerScope> {
    if !keyspace.is_redis() {
        return vec![LedgerScope::Key(RecordKey::new(keyspace, key))];
    }
    let head = redis::Place::head(key);
    let mut starts: Vec<_> =
        with_values().map(|of| redis::Place::element(key, of, b"")).chain([head.clone()]).collect();
    starts.sort_unstable();
    let scope = |start: &Bytes| {
        let key = RecordKey::new(keyspace, start);
        if *start == head { LedgerScope::Key(key) } else { LedgerScope::Prefix(key) }
    };
    starts.iter().map(scope).collect()
}

/// The collections whose elements can conflict.
fn with_values() -> impl Iterator<Item = CollectionType> {
    COLLECTIONS.into_iter().filter(|of| of.has_values())
}

/// The path under which clients see a stored field.
pub(super) fn logical_field(key: &RecordKey, field: &FieldPath) -> FieldPath {
    match key.keyspace().is_redis().then(|| redis::Place::parse(key.key())).flatten() {
        Some(redis::Place { element: Some((of, element)), .. }) => of.path_of(element),
        Some(_) if matches!(Part::of(field), Some(Part::Marker(_))) => Component::TYPE_PATH.into(),
        _ => field.clone(),
    }
}

/// A stored value, with its timestamp, in the form in which clients see it.
pub(super) fn logical_value(key: &RecordKey, (hlc, value): (Hlc, Bytes)) -> (Hlc, Bytes) {
    match key.keyspace().is_redis().then(|| redis::Place::parse(key.key())).flatten() {
        Some(redis::Place { element: Some((of, _)), .. }) => (hlc, of.shown_value(value)),
        None if marker::is_marker(&value) => (hlc, Bytes::from_static(ConflictValue::DELETE)),
        _ => (hlc, value),
    }
}
