//! The mapping between stored records and the keys and fields that clients use. They differ in `redis` keyspaces.

use polyarch_crdt::FieldPath;
use polyarch_protocol::{KeyspaceId, LedgerScope, RecordKey};
use polyarch_redis::{self as redis, Component, Part, Type, field_of_path, path_of_field};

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
        match (field.as_str(), field_of_path(field)) {
            (field, _) if !keyspace.is_redis() => vec![place(key, field)],
            ("", _) => vec![in_head(Part::Value)],
            (Component::TYPE_PATH, _) => vec![in_head(Part::Hash), in_head(Part::Set)],
            (_, Some(name)) => vec![place(&redis::Place::element(key, Type::Hash, &name), Part::Value.path())],
            (_, None) => Vec::new(),
        }
    }
}

/// The parts of the ledger that have the conflicts of a client's key, in ledger order.
pub(super) fn scopes_of_key(keyspace: KeyspaceId, key: &[u8]) -> Vec<LedgerScope> {
    match keyspace.is_redis() {
        true => vec![
            LedgerScope::Prefix(RecordKey::new(keyspace, &redis::Place::element(key, Type::Hash, b""))),
            LedgerScope::Key(RecordKey::new(keyspace, &redis::Place::head(key))),
        ],
        false => vec![LedgerScope::Key(RecordKey::new(keyspace, key))],
    }
}

/// The path under which clients see a stored field.
pub(super) fn logical_field(key: &RecordKey, field: &FieldPath) -> FieldPath {
    match key.keyspace().is_redis().then(|| redis::Place::parse(key.key())).flatten() {
        Some(redis::Place { element: Some((_, name)), .. }) => path_of_field(name),
        Some(_) if matches!(Part::of(field), Some(Part::Hash | Part::Set)) => Component::TYPE_PATH.into(),
        _ => field.clone(),
    }
}
