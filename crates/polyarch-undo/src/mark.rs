//! The marks by which an undo recognizes its writes in the log, so that a repetition adds nothing twice.
//!
//! A mark is in the write set that it marks. That of a native write is its idempotency key, whose receipt is stored. Redis
//! commands have no such key, so a script also writes a string that expires after a millisecond. Its key follows the
//! marked key closely, and therefore has the same owner.
//!
//! (Rejected: a journal in a file or a keyspace. It cannot be written atomically with a certified or a Redis write.)

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_model::api::commit::Commit;
use polyarch_model::model::chain::ChainHash;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_redis::{Part, Place};

pub(crate) const KEY_SUFFIX: &[u8] = b"\0polyarch-undo";

/// What a selected write adds to the tag of a key. Nodes apply writes in different orders, so a tag is a sum.
pub(crate) fn tag_of(dot: Dot) -> u32 {
    let ChainHash([a, b, c, d, ..]) = ChainHash::default().extended(dot.to_string().as_bytes());
    u32::from_be_bytes([a, b, c, d])
}

/// The idempotency key for a new UUIDv7: the time (6 bytes), the mark (2), the tag (4) and random bytes (4).
pub(crate) fn idempotency_key(uuid: u128, tag: u32) -> u128 {
    let mut bytes = uuid.to_be_bytes();
    bytes[6..8].copy_from_slice(&Commit::UNDO_MARK);
    bytes[8..12].copy_from_slice(&tag.to_be_bytes());
    u128::from_be_bytes(bytes)
}

/// The idempotency key of a [note](crate::overwritten), whose hash replaces the tag and the random bytes.
pub(crate) fn note_key(uuid: u128, hash: u64) -> u128 {
    idempotency_key(uuid, 0) >> 64 << 64 | u128::from(hash)
}

/// The hash, if a write set is a note.
pub(crate) fn note_in(write_set: &WriteSet) -> Option<u64> {
    let [receipt] = &write_set.changes[..] else { return None };
    tag_in(receipt)?;
    Some(u64::from_be_bytes(*receipt.key.get(8..)?.first_chunk()?))
}

/// The Redis command that marks a write of `key`.
pub(crate) fn command(key: &[u8], tag: u32) -> Vec<Bytes> {
    vec!["set".into(), [key, KEY_SUFFIX].concat().into(), tag.to_string().into(), "px".into(), "1".into()]
}

/// Whether a Redis key is a mark.
pub(crate) fn is_mark(key: &[u8]) -> bool {
    key.ends_with(KEY_SUFFIX)
}

/// Whether any undo has written a write set.
pub fn is_revert(write_set: &WriteSet) -> bool {
    write_set.changes.iter().any(|change| tag_in(change).is_some())
}

/// The tag, if a change is a mark.
pub(crate) fn tag_in(change: &Change) -> Option<u32> {
    let value = change.effect.value()?;
    if change.keyspace == KeyspaceId::RECEIPTS {
        let tag = change.key.get(6..)?.strip_prefix(&Commit::UNDO_MARK)?.first_chunk()?;
        return Some(u32::from_be_bytes(*tag));
    }
    let is_string = Place::is_head(&change.key) && change.field.as_str() == Part::Value.path();
    if !(change.keyspace.is_redis() && is_string && is_mark(&change.key)) {
        return None;
    }
    str::from_utf8(value).ok()?.parse().ok()
}
