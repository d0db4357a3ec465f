//! Receipts of writes with an idempotency key.
//!
//! A receipt is in the write set of its write, so any node that has the effect can answer a retry. The sweeper deletes
//! old receipts after raising a *floor*, and a key at or below the floor is rejected.
//!
//! Clocks that were ahead leave the floor in the future, where it would reject every key. The clocks then decide which
//! keys are too old. That repeats no write whose key is valid, because receipts are also aged by the monotonic clock.
//!
//! A receipt is the last change of its write set, in the keyspace `KeyspaceId::RECEIPTS`. Numbers are big-endian, and
//! of sibling floors the greatest applies.
//!
//! ```text
//!          key                        value
//! receipt  UUID (16) | client name    hash of the request (16) | 1 if the write had an effect, or 0
//! floor    one zero byte              the newest time of a deleted receipt, in Unix milliseconds (8)
//! ```
//!
//! The hash is the first 16 bytes of BLAKE3 over the encoded edits, conditions and expiries.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::document::ReadId;
use polyarch_crdt::{FieldPath, append_encoded, seeded_bug};
use polyarch_model::api::causes::IdempotencyError;
use polyarch_model::api::commit::{Commit, Idempotency};
use polyarch_model::api::{Refusal, Written};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, Effect};
use polyarch_model::storage::Storage;

use super::ids::number_change;
use super::saved_reads;
use super::sizes::check_wire_count;
use super::staged::Staged;
use super::view::WriteView;
use crate::replica::Now;
use crate::replica::faults::Faults;
use crate::replica::peers::Peers;

/// How long after its key's time a receipt is kept, and how far a key may be ahead of the node's clock.
pub(in crate::replica) const RECEIPT_MS: u64 = 600_000;
/// A floor that is this close to the clocks counts as in the future, so that no key is rejected while they pass it.
const FLOOR_MARGIN_MS: u64 = 10_000;
/// The least time for which a receipt is kept. A key that a correct clock has accepted is then beyond that margin.
pub(in crate::replica) const RECEIPT_AGE_MS_MIN: u64 = RECEIPT_MS + FLOOR_MARGIN_MS;
/// Shorter than the key of any receipt.
const FLOOR_KEY: &[u8] = &[0];

/// A receipt that is not written yet.
pub(super) struct Receipt {
    key: Option<Bytes>,
    /// The stored reads that the write saves.
    reads: Vec<ReadId>,
    request: [u8; 16],
}

impl Receipt {
    fn of(commit: &Commit, client: &str) -> Option<Self> {
        let key = commit.idempotency.map(|idempotency| receipt_key(idempotency, client));
        let reads: Vec<ReadId> = commit.edits.iter().filter_map(|edit| edit.action.read_id()).collect();
        if key.is_none() && reads.is_empty() {
            return None;
        }
        let mut request = Vec::new();
        append_encoded(&(&commit.edits, &commit.conditions, &commit.expiries), &mut request);
        let request = *blake3::hash(&request).as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes");
        Some(Self { key, reads, request })
    }

    /// Adds the receipt to the changes of its write, at their end. Its value is the hash of the request (16), and whether
    /// the write changed anything else (1).
    pub(super) fn append_to(
        self,
        changes: &mut Vec<Change>,
        has_effect: bool,
        view: WriteView<'_>,
    ) -> Result<(), Refusal> {
        let value: Bytes = [&self.request[..], &[u8::from(has_effect)]].concat().into();
        let mut saved = BTreeSet::new();
        for read in self.reads.into_iter().filter(|_| has_effect) {
            if !saved.insert(read.id) {
                return Err(Refusal::AlreadySaved);
            }
            changes.push(record(saved_reads::key_by_id(read), value.clone()));
            changes.push(record(saved_reads::key_by_time(read, view.state.latest_ms()), Bytes::new()));
        }
        changes.extend(self.key.map(|key| record(key, value)));
        check_wire_count(changes)?;
        view.check_length(changes)
    }
}

fn record(key: Bytes, value: Bytes) -> Change {
    let effect = Effect::Put(value);
    Change { keyspace: KeyspaceId::RECEIPTS, key, field: FieldPath::opaque(), supersedes: Vec::new(), effect }
}

/// A UUIDv7 begins with its time, so receipts are stored in order of age.
fn receipt_key(idempotency: Idempotency, client: &str) -> Bytes {
    [&idempotency.key.to_be_bytes()[..], client.as_bytes()].concat().into()
}

/// The time in the key of a receipt, in Unix milliseconds. `None` for the floor.
pub(in crate::replica) fn receipt_ms(key: &RecordKey) -> Option<u64> {
    key.key().first_chunk().map(|uuid| key_ms(u128::from_be_bytes(*uuid)))
}

/// The time in an idempotency key or a session, in Unix milliseconds.
pub(in crate::replica) fn key_ms(uuid: u128) -> u64 {
    (uuid >> 80) as u64
}

/// Finds and creates receipts.
pub(in crate::replica) struct Receipts<'a, S> {
    pub(super) view: WriteView<'a>,
    pub(super) staged: Staged<'a, S>,
    pub(super) faults: &'a Faults,
    pub(super) peers: &'a Peers,
}

impl<S: Storage> Receipts<'_, S> {
    /// The response to a commit that has already taken effect, if this node has its receipt.
    pub(in crate::replica) fn replay(&mut self, commit: &Commit, client: &str) -> Result<Option<Written>, Refusal> {
        let key =
            commit.idempotency.map(|idempotency| (receipt_key(idempotency, client), Refusal::IdempotencyMismatch));
        let reads = commit.edits.iter().filter_map(|edit| edit.action.read_id());
        for (key, mismatch) in
            key.into_iter().chain(reads.map(|read| (saved_reads::key_by_id(read), Refusal::AlreadySaved)))
        {
            // A staged receipt may never reach the disk.
            if let Some(reason) = self.faults.failure() {
                return Err(Refusal::WritesStopped(reason.to_owned()));
            }
            let record = self.staged.record(&RecordKey::new(KeyspaceId::RECEIPTS, &key))?;
            let Some(held) = record.siblings(&FieldPath::opaque()).first() else { continue };
            // The token is this node's applied-set: the old GTID does not imply what the session has seen since.
            return match Receipt::of(commit, client).and_then(|receipt| held.value.strip_prefix(&receipt.request)) {
                Some([0]) => Ok(Some(self.view.nothing_written())),
                Some(_) => {
                    Ok(Some(Written { dot: Some(held.dot), hlc: Some(held.hlc), ..self.view.nothing_written() }))
                }
                None => Err(mismatch),
            };
        }
        Ok(None)
    }

    /// The receipt for a commit that has none yet, unless its key's time rules that out.
    pub(super) fn new_receipt(&mut self, commit: &Commit, client: &str, now: Now) -> Result<Option<Receipt>, Refusal> {
        if let Some(idempotency) = commit.idempotency {
            self.check_receipt_time(idempotency.key, idempotency.is_retry, now)?;
        }
        Ok(Receipt::of(commit, client))
    }

    /// Rejects a key whose receipts may have been swept, or would stay too long.
    fn check_receipt_time(&mut self, key: u128, is_retry: bool, now: Now) -> Result<(), Refusal> {
        let floor_ms = self.floor_ms()?;
        let time = self.view.state.time();
        // The client may share this node's wrong clock. No earlier attempt of such a key can have been swept.
        if time.distrusts_clock() && !is_retry && key_ms(key).abs_diff(now.wall_ms) <= RECEIPT_MS {
            return Ok(());
        }
        let is_ahead = !time.is_lost() && key_ms(key) > time.at(now).saturating_add(RECEIPT_MS);
        let is_too_old = key_ms(key) <= floor_ms
            && (is_ahead || !self.is_valid_below_floor(key, floor_ms, now))
            && !seeded_bug("receipt-floor-ignored");
        match (is_too_old, is_ahead) {
            (true, _) if is_retry => Err(Refusal::RetryTooLate),
            (false, false) => Ok(()),
            _ => Err(IdempotencyError::Clock.into()),
        }
    }

    /// Whether the floor is in the future and the key is recent, by the clocks of this node and of all linked members. One
    /// clock that is behind must not make old keys valid again.
    fn is_valid_below_floor(&self, key: u128, floor_ms: u64, now: Now) -> bool {
        let linked_ms = self.peers.heartbeats().map(|heartbeat| heartbeat.clock_ms).max();
        let latest_ms = linked_ms.unwrap_or(0).max(now.wall_ms);
        (linked_ms.is_some() || self.view.catalog.present().len() <= 1)
            && floor_ms.saturating_add(FLOOR_MARGIN_MS) > latest_ms
            && key_ms(key) + RECEIPT_MS > latest_ms
            && !seeded_bug("future-floor-rejects-keys")
    }

    /// The newest time of a deleted receipt.
    pub(in crate::replica) fn floor_ms(&mut self) -> Result<u64, Refusal> {
        self.staged.high_water_mark(&RecordKey::new(KeyspaceId::RECEIPTS, FLOOR_KEY)).map(|(floor_ms, _)| floor_ms)
    }

    /// The change that raises the floor to `floor_ms`, unless it is already that high.
    pub(in crate::replica) fn floor_change(&mut self, floor_ms: u64) -> Result<Option<Change>, Refusal> {
        let (held_ms, held) = self.staged.high_water_mark(&RecordKey::new(KeyspaceId::RECEIPTS, FLOOR_KEY))?;
        Ok((floor_ms > held_ms)
            .then(|| number_change(KeyspaceId::RECEIPTS, Bytes::from_static(FLOOR_KEY), held, floor_ms)))
    }
}

#[cfg(test)]
mod tests {
    use polyarch_model::api::commit::KeyExpiry;

    use super::*;
    use crate::replica::write::fixture::{Memory, NOW, Node};

    fn receipts(node: &mut Node) -> Receipts<'_, Memory> {
        let view = WriteView::new(&node.state, &node.config, &node.catalog, &node.frontier, &node.redis_limits);
        let staged = Staged { storage: &mut node.storage, proposals: None };
        Receipts { view, staged, faults: &node.faults, peers: &node.peers }
    }

    /// A commit whose idempotency key has this time.
    fn commit(key_ms: u64, is_retry: bool) -> Commit {
        let mut commit = Commit::from(Vec::new());
        commit.idempotency = Some(Idempotency { key: u128::from(key_ms) << 80, home: None, is_retry });
        commit
    }

    #[test]
    fn a_retry_gets_the_first_response_if_its_client_and_request_are_the_same() {
        let mut node = Node::new(&[]);
        let mut commit = commit(NOW.wall_ms, false);
        assert_eq!(receipts(&mut node).replay(&commit, "app"), Ok(None));
        let receipt = receipts(&mut node).new_receipt(&commit, "app", NOW).unwrap().unwrap();
        let mut changes = vec![number_change(KeyspaceId::IDS, Bytes::from_static(b"effect"), Vec::new(), 1)];
        receipt.append_to(&mut changes, true, node.view()).unwrap();
        let dot = node.write(changes);
        assert_eq!(receipts(&mut node).replay(&commit, "app").unwrap().unwrap().dot, Some(dot));
        assert_eq!(receipts(&mut node).replay(&commit, "other"), Ok(None));
        commit.expiries.push(KeyExpiry { keyspace: "a".to_owned(), key: "k".into(), ttl_ms: None });
        assert_eq!(receipts(&mut node).replay(&commit, "app"), Err(Refusal::IdempotencyMismatch));
    }

    #[test]
    fn a_key_at_the_floor_or_far_ahead_is_rejected() {
        let mut node = Node::new(&[]);
        let floor_ms = NOW.wall_ms - RECEIPT_MS;
        let floor = receipts(&mut node).floor_change(floor_ms).unwrap().unwrap();
        node.write(vec![floor]);
        assert_eq!(receipts(&mut node).floor_change(floor_ms), Ok(None));
        let mut refusal = |key_ms| receipts(&mut node).new_receipt(&commit(key_ms, true), "app", NOW).err();
        assert_eq!(refusal(floor_ms), Some(Refusal::RetryTooLate));
        assert_eq!(refusal(floor_ms + 1), None);
        assert!(matches!(refusal(NOW.wall_ms + RECEIPT_MS + 1), Some(Refusal::IdempotencyUnavailable(_))));
    }
}
