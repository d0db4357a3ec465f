//! Requests and responses of a watch, and its cursor.

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, FieldPath, Hlc, SessionToken, append_encoded};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::api::documents::RecordRead;
use crate::cluster::bases::BasedSet;
use crate::model::keyspace::KeyspaceId;

const CURSOR_VERSION: u8 = 1;

/// A request for the next changes of a keyspace. The node responds as soon as there are any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WatchRequest {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// Where to continue. With `None` the node immediately returns the cursor of the present.
    pub after: Option<Cursor>,
    /// How long the node may wait for a change, in milliseconds; at most a minute.
    pub wait_ms: u32,
}

/// The response to a [`WatchRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WatchPage {
    /// In causal order. Empty if the wait ended without a change.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub events: Vec<WriteEvent>,
    /// Where to continue. It also advances past writes that do not match.
    pub cursor: Cursor,
}

/// The matching changes of one write set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WriteEvent {
    /// Resumes the watch after this event, at any node.
    pub cursor: Cursor,
    /// The write set.
    pub gtid: Dot,
    /// Its HLC timestamp.
    pub hlc: Hlc,
    /// At least one.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub changes: Vec<KeyChange>,
}

/// A change of one key, or of one field of a document.
///
/// A put can lose against a concurrent write, and a delete can leave values. A copy of the keys must therefore apply
/// [`current`](Self::current) instead of the operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyChange {
    /// The key.
    pub key: Bytes,
    /// The field of a document as a JSON Pointer. Empty for other kinds.
    pub field: FieldPath,
    /// What happened.
    pub operation: Operation,
    /// The GTIDs of the values that the change replaces or removes.
    pub supersedes: Vec<Dot>,
    /// The key as the node read it when it sent the change.
    ///
    /// Of the changes of one key that the node sends together, only the last has it. Sets and Redis keys never have it,
    /// and a node of release 0.9.0 does not send it.
    pub current: Option<Current>,
}

impl KeyChange {
    /// A change without its current value, and without dots.
    pub(crate) fn new(key: Bytes, field: FieldPath, operation: Operation) -> Self {
        Self { key, field, operation, supersedes: Vec::new(), current: None }
    }
}

/// A key at the delivery of a change. It includes that change, and can include later writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Current {
    /// The key has no value.
    Absent,
    /// The key has these values.
    Present(Box<CurrentRecord>),
    /// The values do not fit the response, or the node is missing writes that another node has delivered. Read the key,
    /// in the session of the watch or with the [token](Cursor::token) of the event's cursor.
    Omitted,
}

impl Current {
    /// The result of a read, which may have no value.
    pub fn new(read: RecordRead, deadline_ms: Option<u64>) -> Self {
        if read.view.siblings.is_empty() {
            Self::Absent
        } else {
            Self::Present(Box::new(CurrentRecord { read, deadline_ms }))
        }
    }
}

/// The values and the deadline of a key that exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CurrentRecord {
    /// The key as a read returns it, without remnants.
    pub read: RecordRead,
    /// When the key expires, in Unix milliseconds. The event of the expiry arrives later, with the sweep.
    pub deadline_ms: Option<u64>,
}

impl CurrentRecord {
    /// The concurrent values of an `mv` key, or else one value. A document is JSON text, and a counter is decimal text.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.read.view.siblings.iter().map(|sibling| &sibling.value)
    }
}

/// What a [`KeyChange`] does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Operation {
    /// Writes this value. A field's value is JSON text.
    Put(Bytes),
    /// Removes values, by a client's request or because they expired.
    Delete,
    /// Adds this element to a set.
    Add(Bytes),
    /// Removes this element from a set.
    Remove(Bytes),
    /// Increments, sets or deletes a counter.
    Count,
    /// Sets or removes the key's deadline, and changes no value.
    Expire,
}

/// A position in the changes of one keyspace. It is valid on every node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The low bits of the cluster's id.
    pub(crate) cluster: u32,
    pub(crate) keyspace: KeyspaceId,
    /// The write sets that were delivered or skipped. A session token would not do, because it omits what it implies.
    pub(crate) passed: BasedSet,
}

impl Cursor {
    /// The keyspace that is watched.
    pub fn keyspace(&self) -> KeyspaceId {
        self.keyspace
    }

    /// A session token for reads that must include everything up to this position.
    pub fn token(&self) -> Bytes {
        SessionToken { seen: self.seen() }.to_bytes().into()
    }

    /// The passed write sets, with the write set of the base instead of its epochs.
    pub(crate) fn seen(&self) -> AppliedSet {
        let mut seen = self.passed.rest.clone();
        self.passed.base.into_iter().for_each(|base| seen.reach(base));
        seen
    }

    /// The cursor as opaque bytes: version (1), the cursor in postcard, and a checksum (4). The checksum is the low 4
    /// bytes, little-endian, of the XXH3-64 hash of the preceding bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode_cursor(CURSOR_VERSION, self)
    }

    /// Reads the result of [`Cursor::to_bytes`]. Returns `None` for any other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        decode_cursor(CURSOR_VERSION, bytes)
    }
}

pub(super) fn encode_cursor(version: u8, cursor: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![version];
    append_encoded(cursor, &mut bytes);
    bytes.extend(checksum(&bytes));
    bytes
}

pub(super) fn decode_cursor<T: DeserializeOwned>(version: u8, bytes: &[u8]) -> Option<T> {
    let (bytes, sum) = bytes.split_last_chunk()?;
    let body = bytes.strip_prefix(&[version]).filter(|_| *sum == checksum(bytes))?;
    postcard::from_bytes(body).ok()
}

/// Users copy cursors by hand, and an altered cursor would skip or repeat changes.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    (xxhash_rust::xxh3::xxh3_64(bytes) as u32).to_le_bytes()
}
