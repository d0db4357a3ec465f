//! Application of write sets that a repair recovered from this node's damaged log.
//!
//! They take the same path as a peer's write sets, and only once their dependencies are applied: the write sets in the
//! damaged parts must come from peers first. The caller passes them again until they are applied.

use bytes::Bytes;

use crate::model::write_set::WriteSet;
use crate::replica::{Now, Replica};
use crate::replication::causal_buffer::is_due;
use crate::storage::Storage;

impl<S: Storage> Replica<S> {
    /// Applies those write sets, from a repair or from Raft, whose dependencies are applied.
    pub(in crate::replica) fn apply_if_due(&mut self, write_sets: &[Bytes], now: Now) {
        for bytes in write_sets {
            if self.is_too_full_to_certify() || self.has_failed() {
                return;
            }
            // A write set of a newer version waits for an upgrade.
            let Ok(write_set) = WriteSet::decode(bytes) else { continue };
            let is_stopped = self.peers.paused.contains_key(&write_set.dot.origin);
            let is_next = is_due(&write_set, self.frontier.heads.applied());
            if is_stopped || !is_next || self.invalid_base_reason(&write_set).is_some() {
                continue;
            }
            let result = self.commit_remote(&write_set, bytes, now);
            if self.is_stopped_by(result, bytes.len(), now) {
                return self.stop_certifying(&write_set, bytes.len());
            }
        }
        self.take_waiting(now);
    }

    /// Whether no member can supply more than this node has: either some member is linked and no linked member has
    /// more, or there is no other member.
    pub fn has_all_that_is_known(&self) -> bool {
        // A node that knows no member, not even itself, has yet to receive data from others.
        let is_alone = self.catalog.present().iter().eq([&self.config.server_id]);
        let mut reported = self.peers.established().filter_map(|(_, session)| session.heartbeat.as_ref()).peekable();
        let applied = self.frontier.heads.applied();
        is_alone || reported.peek().is_some() && reported.all(|heartbeat| applied.includes_all(&heartbeat.applied))
    }
}
