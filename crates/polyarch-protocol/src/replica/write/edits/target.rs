//! The record that an edit changes.

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, Effect};

pub(super) struct EditTarget {
    pub(super) keyspace: KeyspaceId,
    pub(super) key: Bytes,
    pub(super) record_key: RecordKey,
}

impl EditTarget {
    pub(super) fn new(keyspace: KeyspaceId, key: Bytes) -> Self {
        let record_key = RecordKey::new(keyspace, &key);
        Self { keyspace, key, record_key }
    }

    pub(super) fn change(&self, field: FieldPath, supersedes: Vec<Dot>, put: Option<Bytes>) -> Change {
        let effect = put.map_or(Effect::Delete, Effect::Put);
        Change { keyspace: self.keyspace, key: self.key.clone(), field, supersedes, effect }
    }
}
