//! Review records: claims on a key's conflicts, and the client that resolved them.
//!
//! Reviews are replicated under the record's key, in a dedicated keyspace that clients cannot access by name.
//! Concurrent reviews are all kept.
//!
//! The resolving write set identifies the reviewer for each node's ledger, and leaves no record. It contains a change
//! that deletes a nonexistent field whose path is the client's name.

use bytes::Bytes;
use polyarch_crdt::{FieldPath, Record};
use serde::{Deserialize, Serialize};

use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::model::write_set::{Change, Effect};

/// A review that is in force. Layout: version (1), then this in postcard. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Review {
    /// A reviewer intends to resolve the conflicts.
    Claimed(Claim),
}

/// A reviewer's claim on the conflicts of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The name in the reviewer's client certificate.
    pub by: String,
    /// When the claim expires, in Unix milliseconds.
    pub until_ms: u64,
}

const VERSION: u8 = 1;

impl Review {
    /// The key of a record's reviews.
    pub fn key(of: &RecordKey) -> RecordKey {
        RecordKey::new(KeyspaceId::REVIEWS, of.as_bytes())
    }

    /// The claims that hold at `now_ms`, Unix milliseconds.
    pub fn claims(record: &Record, now_ms: u64) -> Vec<Claim> {
        let reviews = record.siblings(&FieldPath::opaque()).iter().filter_map(|sibling| Self::decode(&sibling.value));
        reviews.map(|Self::Claimed(claim)| claim).filter(|claim| claim.until_ms > now_ms).collect()
    }

    /// The change that identifies the client that resolves a record's conflicts. `key` is the record's [`Review::key`].
    pub fn settled_by(reviewer: &str, key: &RecordKey) -> Change {
        let (keyspace, key, field) = (key.keyspace(), key.key_bytes(), reviewer.into());
        Change { keyspace, key, field, supersedes: Vec::new(), effect: Effect::Delete }
    }

    /// The record and the client in a change that [`Review::settled_by`] created.
    pub(crate) fn settled(change: &Change) -> Option<(RecordKey, &str)> {
        let reviewer = Some(change.field.as_str()).filter(|name| !name.is_empty())?;
        Some((RecordKey::from_bytes(change.key.clone())?, reviewer))
    }

    /// The bytes that are replicated.
    pub fn encode(&self) -> Bytes {
        postcard::to_vec(&(VERSION, self)).expect("a Vec takes all that is written").into()
    }

    /// Decodes a review; `None` if another version wrote it.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [VERSION, body @ ..] => postcard::from_bytes(body).ok(),
            _ => None,
        }
    }
}
