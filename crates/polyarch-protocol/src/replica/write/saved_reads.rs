//! The receipts of writes that save a read with a [`ReadId`], such as a submitted form.
//!
//! A form can be open for any time, so its id has no time. Such a receipt is therefore two records among the other
//! [receipts](super::receipts): one is found by the id, and the other tells the sweeper when to delete both.
//!
//! ```text
//! ff, id (16)                          the value of a receipt
//! time (6), zeros (10), fe, id (16)    nothing
//! ```
//!
//! The first record has the hash of the request. The time in the second key is one day ahead, and the sweeper deletes
//! both records when that time is due.

use bytes::Bytes;
use polyarch_crdt::document::ReadId;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

/// How long after its first save a read cannot be saved again.
const SAVED_MS: u64 = 24 * 3_600_000;
/// As the first byte of a time, it is never due.
const BY_ID: u8 = 0xff;
/// No name of a client has this byte.
const BY_TIME: u8 = 0xfe;

pub(super) fn key_by_id(read: ReadId) -> Bytes {
    [&[BY_ID][..], &read.id.to_be_bytes()].concat().into()
}

pub(super) fn key_by_time(read: ReadId, now_ms: u64) -> Bytes {
    let time = u128::from(now_ms.saturating_add(SAVED_MS)) << 80;
    [&time.to_be_bytes()[..], &[BY_TIME], &read.id.to_be_bytes()].concat().into()
}

/// The record that the sweeper deletes with this one.
pub(in crate::replica) fn companion(key: &RecordKey) -> Option<RecordKey> {
    let rest = key.key().get(size_of::<u128>()..).filter(|_| key.keyspace() == KeyspaceId::RECEIPTS)?;
    let id = rest.strip_prefix(&[BY_TIME])?;
    Some(RecordKey::new(KeyspaceId::RECEIPTS, &[&[BY_ID], id].concat()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::write::receipts::receipt_ms;

    #[test]
    fn both_records_of_a_saved_read_are_due_a_day_after_the_save() {
        let read = ReadId::new(1, 77);
        let by_id = RecordKey::new(KeyspaceId::RECEIPTS, &key_by_id(read));
        let by_time = RecordKey::new(KeyspaceId::RECEIPTS, &key_by_time(read, 5));
        assert_eq!(receipt_ms(&by_time), Some(86_400_005));
        assert!(receipt_ms(&by_id) > Some(1 << 47));
        assert_eq!(companion(&by_time), Some(by_id));
    }
}
