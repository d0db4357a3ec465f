//! The receipts of a batch, from which any leader can answer another copy of it.
//!
//! Each write set of a batch has a receipt with the outcomes since the previous one. That includes requests that wrote
//! nothing: a retry could otherwise run a failed `SET NX` after the `DEL` that followed it. Receipts are numbered within
//! their slot, so the next batch overwrites them, and the sweeper deletes them with the receipts of idempotency keys.

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Record};
use serde::{Deserialize, Serialize};

use crate::api::batch::Ticket;
use crate::api::forward;
use crate::codec;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::model::write_set::{Change, Effect};

/// Follows the session in a key. It is never in UTF-8, so no client's name begins with it.
const SEPARATOR: u8 = 0xff;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::replica) struct Receipt {
    /// The [number](Ticket::number) of the batch.
    pub(in crate::replica) number: u64,
    #[serde(deserialize_with = "codec::link_states")]
    pub(in crate::replica) outcomes: Vec<Bytes>,
}

impl Receipt {
    /// The key of the receipt of a batch's write set number `index`.
    pub(in crate::replica) fn key(ticket: Ticket, index: u16) -> RecordKey {
        let session = ticket.session.to_be_bytes();
        let key = [&session[..], &[SEPARATOR], &ticket.slot.to_be_bytes(), &index.to_be_bytes()].concat();
        RecordKey::new(KeyspaceId::RECEIPTS, &key)
    }

    pub(in crate::replica) fn read(record: &Record) -> Option<Self> {
        let receipts = record.siblings(&FieldPath::opaque()).iter().filter_map(|one| forward::decode(&one.value));
        receipts.max_by_key(|receipt: &Self| receipt.number)
    }

    /// The change that replaces `held`, the record under `key`.
    pub(in crate::replica) fn change(&self, key: &RecordKey, held: &Record) -> Change {
        let supersedes: Vec<Dot> = held.siblings(&FieldPath::opaque()).iter().map(|sibling| sibling.dot).collect();
        let effect = Effect::Put(forward::encode(self));
        Change { keyspace: key.keyspace(), key: key.key_bytes(), field: FieldPath::opaque(), supersedes, effect }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixture::{dot, record};
    use crate::replica::write::receipts::receipt_ms;

    #[test]
    fn a_receipt_replaces_the_previous_one_of_its_slot_and_has_the_time_of_its_session() {
        let ticket = Ticket { session: 77 << 80 | 5, slot: 3, number: 9 };
        let key = Receipt::key(ticket, 0);
        assert_eq!(key, Receipt::key(Ticket { number: 10, ..ticket }, 0));
        assert_eq!(receipt_ms(&key), Some(77));
        let receipt = Receipt { number: 9, outcomes: vec!["first".into(), "second".into()] };
        let change = receipt.change(&key, &record("earlier".into()));
        assert_eq!(change.supersedes, [dot(1)]);
        assert_eq!(Receipt::read(&record(change.effect.value().unwrap().clone())), Some(receipt));
    }
}
