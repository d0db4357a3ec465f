//! The receipts of a batch, from which any leader can answer another copy of it.
//!
//! Each write set of a batch has a receipt with the outcomes since the previous one. That includes requests that wrote
//! nothing: a retry could otherwise run a failed `SET NX` after the `DEL` that followed it. Receipts are numbered within
//! their slot, so the next batch overwrites them, and the sweeper deletes them with the receipts of idempotency keys.
//!
//! If the client's node has subscribers, its server id and the key events of the write set follow the receipt in
//! the same value.
//!
//! ```text
//! key     session (16) | FF | slot (4) | position among the batch's write sets (2)      big-endian
//! value   a `Receipt` | from level 6, optionally: server id | sequence of `KeyEvent`    in postcard
//! ```

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Record};
use polyarch_model::codec;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, Effect};
use polyarch_redis::KeyEvent;
use serde::{Deserialize, Serialize};

use crate::api::batch::Ticket;
use crate::api::forward;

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
        let values = record.siblings(&FieldPath::opaque()).iter();
        let receipts = values.filter_map(|one| postcard::from_bytes(&one.value).ok());
        receipts.max_by_key(|receipt: &Self| receipt.number)
    }

    /// The change that replaces `held`, the record under `key`.
    pub(in crate::replica) fn change(
        &self,
        key: &RecordKey,
        held: &Record,
        events: Option<(u32, Vec<KeyEvent>)>,
    ) -> Change {
        let supersedes: Vec<Dot> = held.siblings(&FieldPath::opaque()).iter().map(|sibling| sibling.dot).collect();
        let value = events.map_or_else(|| forward::encode(self), |events| forward::encode(&(self, events)));
        let effect = Effect::Put(value);
        Change { keyspace: key.keyspace(), key: key.key_bytes(), field: FieldPath::opaque(), supersedes, effect }
    }
}

/// The key events of a certified write set, if this last change of it has them for the member `server_id`.
pub(in crate::replica) fn recorded_key_events(change: &Change, server_id: u32) -> Option<Vec<KeyEvent>> {
    if change.keyspace != KeyspaceId::RECEIPTS || change.key.get(size_of::<u128>()) != Some(&SEPARATOR) {
        return None;
    }
    let (_, member, events): (Receipt, u32, _) = forward::decode(change.effect.value()?)?;
    (member == server_id).then_some(events)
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
        let change = receipt.change(&key, &record("earlier".into()), None);
        assert_eq!(recorded_key_events(&change, 2), None);
        let events = vec![KeyEvent::new(3, KeyEvent::DEL, "k".into())];
        let change = receipt.change(&key, &record("earlier".into()), Some((2, events.clone())));
        assert_eq!([1, 2].map(|member| recorded_key_events(&change, member)), [None, Some(events)]);
        assert_eq!(change.supersedes, [dot(1)]);
        assert_eq!(Receipt::read(&record(change.effect.value().unwrap().clone())), Some(receipt));
    }

    #[test]
    fn a_receipt_with_key_events_has_the_bytes_of_0_6_0() {
        let key = Receipt::key(Ticket { session: 5, slot: 3, number: 9 }, 0);
        let receipt = Receipt { number: 9, outcomes: vec!["o".into()] };
        let events = vec![KeyEvent::new(3, KeyEvent::DEL, "k".into())];
        let change = receipt.change(&key, &Record::default(), Some((2, events)));
        assert_eq!(change.effect.value().unwrap()[..], *b"\x09\x01\x01o\x02\x01\x03\x00\x03del\x01k");

        use polyarch_redis::EventClass::*;
        let classes = [Generic, String, List, Set, Hash, SortedSet, Expired, Evicted, Stream, Module, New];
        assert_eq!(forward::encode(&classes)[..], [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    }
}
