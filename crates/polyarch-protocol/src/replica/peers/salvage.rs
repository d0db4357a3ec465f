//! Application of write sets that a repair recovered from this node's damaged log.
//!
//! They enter as a peer's do, and only when it is their turn: what lay in the damaged places has to come
//! from peers first. Whoever has them hands them over again until they are applied.

use bytes::Bytes;

use crate::model::write_set::WriteSet;
use crate::replica::{Now, Replica};
use crate::replication::causal_buffer::is_due;
use crate::storage::Storage;

impl<S: Storage> Replica<S> {
    /// Applies those write sets, from a repair or from Raft, whose dependencies are applied.
    pub(in crate::replica) fn apply_if_due(&mut self, write_sets: &[Bytes], now: Now) {
        for bytes in write_sets {
            if self.is_full() || self.has_failed() {
                return;
            }
            // One of a newer version waits for an upgrade.
            let Ok(write_set) = WriteSet::decode(bytes) else { continue };
            let is_stopped = self.peers.paused.contains_key(&write_set.dot.origin);
            let is_next = is_due(&write_set, self.frontier.heads.applied());
            if is_stopped || !is_next || self.unfit_base_of(&write_set).is_some() {
                continue;
            }
            let result = self.commit_remote(&write_set, bytes, now);
            if self.is_stopped_by(result, bytes.len(), now) {
                return;
            }
        }
        self.take_waiting(now);
    }

    /// Whether there is nobody who could bring more than this node has: some member is linked and none of
    /// those that are has more, or there is no other member.
    pub fn has_all_that_is_known(&self) -> bool {
        // One that knows of no member, not even itself, has yet to hear from others.
        let is_alone = self.catalog.present().iter().eq([&self.config.server_id]);
        let mut heard = self.peers.established().filter_map(|(_, session)| session.heartbeat.as_ref()).peekable();
        let applied = self.frontier.heads.applied();
        is_alone || heard.peek().is_some() && heard.all(|heartbeat| applied.includes_all(&heartbeat.applied))
    }
}
