//! Review records: claims on a key's conflicts, and the client that resolved them.
//!
//! It is replicated, in a keyspace of its own that no client reaches by name, under the record's key. What is said
//! concurrently is all heard.
//!
//! Who settled them is said by the write set that does it, for the ledger of each node, and leaves nothing else behind: a
//! change that deletes a field which never was, with the client's name for its path.

use bytes::Bytes;
use polyarch_crdt::{FieldPath, Record};
use serde::{Deserialize, Serialize};

use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::model::write_set::{Change, Effect};

/// One thing that was said, as long as it stands. Version (1), then this in postcard. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Review {
    /// Somebody is about to.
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
    /// Where it is written what is said of a record.
    pub fn key(of: &RecordKey) -> RecordKey {
        RecordKey::new(KeyspaceId::REVIEWS, of.as_bytes())
    }

    /// The claims that hold at `now_ms`, Unix milliseconds.
    pub fn claims(record: &Record, now_ms: u64) -> Vec<Claim> {
        let said = record.siblings(&FieldPath::opaque()).iter().filter_map(|sibling| Self::decode(&sibling.value));
        said.map(|Self::Claimed(claim)| claim).filter(|claim| claim.until_ms > now_ms).collect()
    }

    /// Says that a client settles the conflicts of a record; `key`: [`Review::key`] of it.
    pub(crate) fn settled_by(reviewer: &str, key: &RecordKey) -> Change {
        let (keyspace, key, field) = (key.keyspace(), key.key_bytes(), reviewer.into());
        Change { keyspace, key, field, supersedes: Vec::new(), effect: Effect::Delete }
    }

    /// The record and the client of which a change of reviews says that.
    pub(crate) fn settled(change: &Change) -> Option<(RecordKey, &str)> {
        let reviewer = Some(change.field.as_str()).filter(|name| !name.is_empty())?;
        Some((RecordKey::from_bytes(change.key.clone())?, reviewer))
    }

    /// The bytes that are replicated.
    pub fn encode(&self) -> Bytes {
        postcard::to_extend(self, vec![VERSION]).expect("a Vec takes all that is written").into()
    }

    /// Reads them; `None` for what another version wrote.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [VERSION, body @ ..] => postcard::from_bytes(body).ok(),
            _ => None,
        }
    }
}
