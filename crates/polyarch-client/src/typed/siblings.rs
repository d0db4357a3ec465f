//! One read of a register, in the application's type.

use bytes::Bytes;
use polyarch_crdt::document;
use polyarch_crdt::merge::Candidate;
use polyarch_model::api::SiblingView;
use polyarch_model::api::documents::DeleteView;
use serde::de::DeserializeOwned;

use super::decode_error;
use crate::error::Error;
use crate::record::Record;

/// The concurrent values of a register, the latest last. There is at least one, and in an `lww` keyspace only one.
#[derive(Debug, Clone)]
pub struct Siblings<T> {
    pub(super) key: Bytes,
    pub(super) record: Record,
    values: Vec<T>,
    /// The write of each value.
    writes: Vec<SiblingView>,
}

impl<T: DeserializeOwned> Siblings<T> {
    pub(super) fn of(keyspace: &str, key: &[u8], record: Record) -> Result<Self, Error> {
        let mut latest_first: Vec<&SiblingView> = record.siblings().iter().collect();
        latest_first.sort_by_key(|write| std::cmp::Reverse((write.hlc, write.dot)));
        let mut writes: Vec<SiblingView> = Vec::new();
        for write in latest_first {
            if writes.iter().all(|later| later.value != write.value) {
                writes.insert(0, write.clone());
            }
        }
        let values: Result<_, _> = writes.iter().map(|write| serde_json::from_slice(&write.value)).collect();
        let values = values.map_err(|cause| decode_error(keyspace, key, cause))?;
        Ok(Self { key: Bytes::copy_from_slice(key), record, values, writes })
    }
}

impl<T> Siblings<T> {
    /// The values. Equal ones count once.
    pub fn values(&self) -> &[T] {
        &self.values
    }

    /// The values alone.
    pub fn into_values(self) -> Vec<T> {
        self.values
    }

    /// The value with the latest timestamp.
    pub fn latest(&self) -> &T {
        self.values.last().expect("a record has a value")
    }

    /// Each value with the id of the server that accepted it.
    pub fn by_server(&self) -> impl Iterator<Item = (u32, &T)> {
        self.writes.iter().map(|write| write.dot.origin.server_id).zip(&self.values)
    }

    /// Whether there are several values.
    pub fn is_conflict(&self) -> bool {
        self.values.len() > 1
    }

    /// The deletes that are concurrent with the values; see [`Record::deletes`].
    pub fn deletes(&self) -> &[DeleteView] {
        self.record.deletes()
    }

    /// The record of the same read, with GTIDs and timestamps.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The stored JSON of the latest value.
    pub(super) fn latest_json(&self) -> serde_json::Value {
        document::read(&self.writes.last().expect("a record has a value").value)
    }

    pub(super) fn candidates(&self) -> Vec<Candidate> {
        let candidate = |one: &SiblingView| Candidate { value: document::read(&one.value), dot: one.dot, hlc: one.hlc };
        self.record.siblings().iter().map(candidate).collect()
    }
}
