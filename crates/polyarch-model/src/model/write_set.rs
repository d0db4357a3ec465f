//! Write sets, the unit of logging and replication, and their encoding.

pub(crate) mod by_record;
mod rules;

use bytes::Bytes;
use polyarch_crdt::document::FieldWrite;
use polyarch_crdt::marker::is_marker;
use polyarch_crdt::{AppliedSet, Dot, FieldChange, FieldPath, Hlc, append_encoded};
use serde::{Deserialize, Serialize};

use self::by_record::take;
pub use self::rules::{check_new_changes, has_duplicate_field};
use crate::codec;
use crate::limits::wire;
use crate::model::keyspace::{KeyspaceId, RecordKey};

/// The first byte of an encoded write set.
const KIND: u8 = b'W';
/// The second byte: the layout that follows.
const VERSION: u8 = 1;
const VERSION_BY_RECORD: u8 = 2;
/// Size estimates that cover most write sets without their changes, and most changes without their key and value.
const HEAD_BYTES: usize = 64;
const CHANGE_BYTES: usize = 64;

/// The atomic changes of one transaction, and their dependencies.
///
/// The bytes that the origin encoded are authoritative: they enter the log, the feeds and the hash chain unchanged, and
/// are never encoded again. Layout: kind (1), version (1), then this struct in postcard, starting with the dot. The dot
/// also comes first in later versions, so a node that does not know a version quarantines only that origin's feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteSet {
    /// Its identity.
    pub dot: Dot,
    /// The timestamp from its origin's hybrid logical clock.
    pub hlc: Hlc,
    /// The write sets that must be applied first.
    pub dependencies: Dependencies,
    /// Each change has a different `(keyspace, key, field)`, except that releases up to 0.8.0 could repeat a delete.
    #[serde(deserialize_with = "codec::many_changes")]
    pub changes: Vec<Change>,
}

/// What a write set's origin had applied when it wrote it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dependencies {
    /// The complete applied-set, in an epoch's first write set. It identifies the last write set that the server had of
    /// its previous epoch.
    Whole {
        /// The last write set of the server's previous epoch, if there was one.
        predecessor: Option<Dot>,
        /// The whole applied-set, without the contents of the origin's base. It includes the write set of that base, or
        /// a later write set of the same origin, and so implies the base.
        applied: AppliedSet,
    },
    /// The changes of the applied-set since the origin's previous write set; often empty.
    Changed(AppliedSet),
}

impl Dependencies {
    /// The write sets that must be applied first.
    pub fn applied(&self) -> &AppliedSet {
        match self {
            Self::Whole { applied, .. } | Self::Changed(applied) => applied,
        }
    }
}

/// What a write set does to one field of one record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The key in it.
    pub key: Bytes,
    /// The field; empty for opaque values.
    pub field: FieldPath,
    /// The exact dots this replaces.
    pub supersedes: Vec<Dot>,
    /// What replaces them. Variants are appended only.
    pub effect: Effect,
}

/// The result of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Nothing: a delete.
    Delete,
    /// A value.
    Put(Bytes),
}

impl Effect {
    /// The value, unless this deletes.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Delete => None,
            Self::Put(value) => Some(value),
        }
    }
}

impl Change {
    /// The change that writes one field.
    pub fn of_field(keyspace: KeyspaceId, key: Bytes, FieldWrite { path, supersedes, put }: FieldWrite) -> Self {
        Self { keyspace, key, field: path, supersedes, effect: put.map_or(Effect::Delete, Effect::Put) }
    }

    /// The change without its key.
    pub fn into_field_write(self) -> FieldWrite {
        FieldWrite { put: self.effect.value().cloned(), path: self.field, supersedes: self.supersedes }
    }

    /// The same, borrowed.
    #[inline]
    pub fn as_field_change(&self) -> FieldChange<'_> {
        FieldChange { path: &self.field, supersedes: &self.supersedes, put: self.effect.value() }
    }

    /// Whether it deletes, with or without a [marker](polyarch_crdt::marker).
    #[inline]
    pub fn is_delete(&self) -> bool {
        self.effect.value().is_none_or(|value| is_marker(value) && !self.keyspace.is_redis())
    }

    /// Whether both change the same record.
    #[inline]
    pub fn shares_record(&self, other: &Self) -> bool {
        // The changes of a document share the memory of their key.
        self.keyspace == other.keyspace && (std::ptr::eq(&*self.key, &*other.key) || self.key == other.key)
    }

    /// The record it changes.
    pub fn record_key(&self) -> RecordKey {
        RecordKey::new(self.keyspace, &self.key)
    }
}

/// Why bytes are not a write set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteSetError {
    /// Not the kind byte of a write set.
    #[error("not a write set (kind byte {0:#04x})")]
    Kind(u8),
    /// Written by a newer version: upgrade this node.
    #[error("write set has format version {0}, which this version of polyarch does not support; upgrade this node")]
    Version(u8),
    /// Longer than any member may write.
    #[error("write set is {len} bytes, the format's limit is {max}")]
    TooLong {
        /// Its length.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// Truncated, corrupt, or not canonical.
    #[error("malformed write set: {0}")]
    Malformed(&'static str),
}

impl WriteSet {
    /// Whether the timestamps of its server start again from this write set's.
    pub fn resets_timestamps(&self) -> bool {
        matches!(&self.changes[..], [only] if only.keyspace == KeyspaceId::SYSTEM && only.key.starts_with(b"clock-reset/"))
    }

    /// About how many bytes an encoded write set takes as records, which repeat its GTID in each field.
    pub fn applied_bytes(bytes: &[u8]) -> usize {
        match bytes {
            [KIND, VERSION_BY_RECORD, body @ ..] => bytes.len() + by_record::omitted_bytes(body),
            _ => bytes.len(),
        }
    }

    /// The bytes that are sent and stored: in layout 2 if changes share a key, and otherwise in layout 1.
    pub fn encode_compactly(&self) -> Bytes {
        (self.changes.len() > 1).then(|| by_record::encode(self)).flatten().unwrap_or_else(|| self.encode())
    }

    /// The bytes in layout 1, in which each change has its key.
    pub fn encode(&self) -> Bytes {
        let values = self.changes.iter().map(|change| change.key.len() + change.effect.value().map_or(0, Bytes::len));
        let mut bytes = Vec::with_capacity(HEAD_BYTES + values.map(|value| value + CHANGE_BYTES).sum::<usize>());
        bytes.extend_from_slice(&[KIND, VERSION]);
        append_encoded(self, &mut bytes);
        bytes.into()
    }

    /// Reads and checks bytes from a peer or a disk.
    ///
    /// # Errors
    /// When the bytes are not a write set of a known version, or break a rule of the format.
    pub fn decode(bytes: &[u8]) -> Result<Self, WriteSetError> {
        let decoded = match versioned(bytes)? {
            (VERSION_BY_RECORD, body) => by_record::decode(body),
            _ => postcard::take_from_bytes::<Self>(body(bytes)?).map_err(|_| by_record::InvalidEncoding),
        };
        let write_set = match decoded {
            Ok((write_set, [])) => write_set,
            Ok(_) => return Err(WriteSetError::Malformed("trailing bytes")),
            Err(_) => return Err(WriteSetError::Malformed("invalid postcard encoding")),
        };
        write_set.check()?;
        Ok(write_set)
    }

    /// Reads only the dot, without checking the rest. It also works for later versions.
    ///
    /// # Errors
    /// When the bytes do not begin as a write set does.
    pub fn peek_dot(bytes: &[u8]) -> Result<Dot, WriteSetError> {
        let (_, body) = versioned(bytes)?;
        let (dot, _) = postcard::take_from_bytes::<Dot>(body).map_err(|_| WriteSetError::Malformed("no dot"))?;
        Ok(dot)
    }

    /// Reads the dot, the timestamp and the dependencies, and whether the keyspace and the key of any change are wanted.
    /// It copies no change, and checks nothing.
    pub(crate) fn peek(
        bytes: &[u8],
        is_wanted: Option<&impl Fn(KeyspaceId, &[u8]) -> bool>,
    ) -> Result<(Dot, Hlc, Dependencies, bool), WriteSetError> {
        let is_by_record = versioned(bytes)?.0 == VERSION_BY_RECORD;
        let mut rest = body(bytes)?;
        let mut read = || {
            let (dot, hlc) = take(&mut rest)?;
            let count: Option<usize> = is_by_record.then(|| take(&mut rest)).transpose()?;
            let dependencies = take(&mut rest)?;
            let Some(is_wanted) = is_wanted else { return Ok((dot, hlc, dependencies, false)) };
            let mut left = count.map_or_else(|| take(&mut rest), Ok)?;
            while left > 0 {
                let (keyspace, key) = take(&mut rest)?;
                if is_wanted(keyspace, key) {
                    return Ok((dot, hlc, dependencies, true));
                }
                let len = if is_by_record { take(&mut rest)? } else { 1 };
                for _ in 0..len {
                    // An option has the encoding of an effect.
                    take::<(&[u8], Vec<Dot>, Option<&[u8]>)>(&mut rest)?;
                }
                left = left.saturating_sub(len);
            }
            Ok((dot, hlc, dependencies, false))
        };
        read().map_err(|by_record::InvalidEncoding| WriteSetError::Malformed("invalid postcard encoding"))
    }

    /// Reads only the dot and the timestamp, without checking the rest.
    pub(crate) fn peek_stamp(bytes: &[u8]) -> Result<(Dot, Hlc), WriteSetError> {
        let (stamp, _) = postcard::take_from_bytes(body(bytes)?).map_err(|_| WriteSetError::Malformed("no dot"))?;
        Ok(stamp)
    }
}

fn body(bytes: &[u8]) -> Result<&[u8], WriteSetError> {
    match versioned(bytes)? {
        (VERSION | VERSION_BY_RECORD, body) => Ok(body),
        (version, _) => Err(WriteSetError::Version(version)),
    }
}

/// The version of a write set, and what follows it.
fn versioned(bytes: &[u8]) -> Result<(u8, &[u8]), WriteSetError> {
    match bytes {
        _ if bytes.len() > wire::LARGE_WRITE_SET_BYTES_MAX => {
            Err(WriteSetError::TooLong { len: bytes.len(), max: wire::LARGE_WRITE_SET_BYTES_MAX })
        }
        [KIND, version, body @ ..] => Ok((*version, body)),
        [kind, ..] => Err(WriteSetError::Kind(*kind)),
        [] => Err(WriteSetError::Malformed("empty")),
    }
}
