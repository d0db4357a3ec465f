//! The envelope of every message: a kind byte, a version byte, and the message in postcard.
//!
//! postcard misreads an appended field and silently ignores trailing bytes, so each layout has its own version, and no
//! bytes may follow a message. Enum variants are appended only. The frame reader checks lengths before it reads
//! anything. A length inside a message allocates nothing by itself: memory grows with the bytes that were sent. Items
//! are larger in memory than in postcard, so lists of large items have their own limits.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use polyarch_crdt::append_encoded;
use serde::de::{DeserializeOwned, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::limits::wire;

/// The kind of message in a frame. The previous layout of the client protocol has `Q`, `q`, `A` and `a`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A `PeerMessage`.
    Peer = b'P',
    /// A `FeedGroup`.
    Feed = b'F',
    /// A `FeedGroup`, compressed.
    CompressedFeed = b'Z',
    /// A [`crate::api::ClientRequest`].
    Request = b'T',
    /// A [`crate::api::ClientResponse`].
    Response = b'E',
    /// The same, compressed.
    CompressedResponse = b'X',
    /// A [`crate::cluster::catalog::SystemRecord`], as a value of the system keyspace.
    System = b'S',
    /// A [`crate::replication::snapshot::SnapshotRequest`].
    SnapshotRequest = b'R',
    /// A [`crate::replication::snapshot::SnapshotPart`].
    SnapshotPart = b'N',
    /// A [`crate::replication::snapshot_transfer::SnapshotFetch`].
    SnapshotFetch = b'G',
    /// A [`crate::replication::snapshot::SnapshotPart`], compressed.
    CompressedSnapshotPart = b'Y',
    /// The start of a stream of routed calls.
    Calls = b'C',
    /// A [`crate::replication::pubsub::Packet`], or the start of a stream of them.
    PubSub = b'M',
    /// A part of a large message between members.
    Part = b'L',
    /// A [`crate::replication::increment::IncrementFetch`].
    IncrementFetch = b'I',
    /// A request for a snapshot or an increment that is read by an undo.
    UndoRead = b'U',
}

/// Why a frame cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// The message is not of the expected kind.
    #[error("unexpected message (kind byte {0:#04x})")]
    Kind(u8),
    /// A layout of another version of polyarch.
    #[error("message has format version {0}, which this version of polyarch does not support")]
    Version(u8),
    /// The message is truncated or corrupt, or has an unknown variant.
    #[error("malformed message")]
    Malformed,
}

const VERSION: u8 = 1;
/// An initial capacity that fits most messages.
const MESSAGE_BYTES: usize = 256;

/// The envelope of a message.
pub(crate) fn header(kind: Kind) -> [u8; 2] {
    [kind as u8, VERSION]
}

/// The bytes of `message` in its envelope.
pub fn encode<T: Serialize>(kind: Kind, message: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(MESSAGE_BYTES);
    bytes.extend_from_slice(&header(kind));
    append_encoded(message, &mut bytes);
    bytes
}

/// Reads what [`encode`] wrote.
///
/// # Errors
/// When the bytes are of another kind or version, malformed, or followed by more.
pub fn decode<T: DeserializeOwned>(kind: Kind, bytes: &[u8]) -> Result<T, CodecError> {
    match postcard::take_from_bytes(body(kind, bytes)?) {
        Ok((message, [])) => Ok(message),
        _ => Err(CodecError::Malformed),
    }
}

/// Encodes a value that is part of a message, without a kind or a version.
pub fn encode_unframed(value: &impl Serialize) -> Bytes {
    let mut bytes = Vec::new();
    polyarch_crdt::append_encoded(value, &mut bytes);
    if bytes.len() > 1 << 20 {
        bytes.shrink_to_fit();
    }
    bytes.into()
}

/// Reads the changes of a write. More than [`wire::CHANGES_MAX`] are rejected before they are read.
pub(crate) fn changes<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::CHANGES_MAX, items: PhantomData })
}

/// Reads the changes, commands or replies of a large transaction, up to [`wire::LARGE_CHANGES_MAX`].
pub fn many_changes<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::LARGE_CHANGES_MAX, items: PhantomData })
}

/// Reads any number of large items. Serde would allocate for their announced number before it reads the first.
pub(crate) fn large_items<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: usize::MAX, items: PhantomData })
}

/// Reads the addresses of a member. More than [`wire::ADDRESSES_MAX`] are rejected before they are read.
pub fn addresses<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::ADDRESSES_MAX, items: PhantomData })
}

/// Reads link states. More than [`wire::LINK_STATES_MAX`] are rejected before they are read.
pub fn link_states<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::LINK_STATES_MAX, items: PhantomData })
}

/// Reads progress entries. More than [`wire::PROGRESS_MAX`] are rejected before they are read.
pub fn progress<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::PROGRESS_MAX, items: PhantomData })
}

/// Reads the hubs or links of a topology. More than [`wire::TOPOLOGY_NAMES_MAX`] are rejected before they are read.
pub(crate) fn topology<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::TOPOLOGY_NAMES_MAX, items: PhantomData })
}

/// Reads the epochs of a base. More than [`wire::BASE_EPOCHS_MAX`] are rejected before they are read.
pub(crate) fn closed_epochs<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::BASE_EPOCHS_MAX, items: PhantomData })
}

/// Reads the records of a snapshot part. More than a donor sends are rejected before they are read.
pub(crate) fn snapshot_records<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::PART_RECORDS_MAX, items: PhantomData })
}

/// Reads the buckets whose keys are compared, up to the limit of one comparison.
pub(crate) fn compared_buckets<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u16>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::BUCKETS_COMPARED_MAX, items: PhantomData })
}

/// Reads the buckets that a client requests, up to the total number of buckets.
pub(crate) fn buckets<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u16>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::DIGEST_BUCKETS, items: PhantomData })
}

/// Reads the records of [`crate::api::Response::Buckets`], up to the limit of one page.
pub(crate) fn outlines<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::OUTLINES_MAX, items: PhantomData })
}

/// Reads the states in a conflict query, up to the total number of states.
pub(crate) fn conflict_states<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::CONFLICT_STATES_MAX, items: PhantomData })
}

/// Reads conflict rates, up to the number of keyspaces that a node counts.
pub(crate) fn conflict_rates<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::CONFLICT_RATES_MAX, items: PhantomData })
}

/// Reads hot keys, up to the number of keys that a node counts.
pub(crate) fn hot_keys<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(AtMost { max: wire::HOT_KEYS_MAX, items: PhantomData })
}

struct AtMost<T> {
    max: usize,
    items: PhantomData<T>,
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for AtMost<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at most {} items", self.max)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<T>, A::Error> {
        // Most lists have one item, and the first push would allocate space for four.
        let mut items = Vec::with_capacity(usize::from(seq.size_hint() == Some(1)));
        if seq.size_hint().is_some_and(|len| len > self.max) {
            return Err(A::Error::custom("too many items"));
        }
        while let Some(item) = seq.next_element()? {
            // postcard gives no hint for a length that exceeds the remaining bytes.
            if items.len() == self.max {
                return Err(A::Error::custom("too many items"));
            }
            // The capacity doubles, but not beyond the announced length.
            if let Some(remaining) = seq.size_hint().filter(|_| items.len() == items.capacity()) {
                items.reserve_exact(items.len().max(4).min(remaining + 1));
            }
            items.push(item);
        }
        Ok(items)
    }
}

/// The bytes of a message after its kind and version.
///
/// # Errors
/// When the bytes are of another kind or version.
pub fn body(kind: Kind, bytes: &[u8]) -> Result<&[u8], CodecError> {
    match bytes {
        [k, VERSION, body @ ..] if *k == kind as u8 => Ok(body),
        [k, version, ..] if *k == kind as u8 => Err(CodecError::Version(*version)),
        [k, ..] => Err(CodecError::Kind(*k)),
        [] => Err(CodecError::Malformed),
    }
}
