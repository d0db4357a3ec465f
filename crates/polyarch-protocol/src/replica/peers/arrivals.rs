//! The write sets that feeds deliver: which are skipped, which wait for a dependency, and which are applied.

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, seeded_bug};
use polyarch_model::model::write_set::WriteSet;

use super::{Feeder, Peers};
use crate::replica::{Now, Output};
use crate::replication::LinkId;
use crate::replication::causal_buffer::{WaitingWriteSet, is_due};

/// A group of write sets that has arrived completely.
#[derive(Debug, Clone, Copy)]
pub(super) struct Group {
    /// Whether it belongs to the newest subscription. Other groups are discarded.
    pub(super) is_current: bool,
    /// Whether changes of the feeds have waited for its end.
    pub(super) held_up_changes: bool,
}

/// What the bytes of a write set turn out to be.
#[derive(Debug)]
pub(super) enum Arrival {
    /// Already applied, or not asked for.
    Skipped,
    /// Its link is gone.
    Unlinked,
    /// Not even its origin can be read, for this reason.
    Unreadable(String),
    /// Only its GTID can be read.
    Poisoned(Dot, String),
    /// `lost_from`: the sender, if the write set is one of this server's own.
    New { write_set: WriteSet, lost_from: Option<u32> },
}

/// The place of a new write set in the causal order.
#[derive(Debug)]
pub(super) enum Order {
    /// It is in the link's buffer, or was there already.
    Waits,
    /// Its link is gone.
    Unlinked,
    /// Its predecessor has not arrived.
    Gap,
    /// Its dependencies are applied.
    Due(WriteSet, Bytes),
}

impl Peers {
    /// Records that a part of a group has arrived.
    pub(in crate::replica) fn feed_progress(&mut self, link: LinkId, now: Now) {
        if let Some(session) = self.sessions.get_mut(&link).filter(|_| !seeded_bug("slow-feed-is-stalled")) {
            session.pace.received_part(now.mono_ms);
        }
    }

    /// Records that a group has arrived. `None` if its link is gone.
    pub(super) fn begin_group(
        &mut self,
        link: LinkId,
        subscription: u64,
        write_sets: &[Bytes],
        now: Now,
    ) -> Option<Group> {
        let session = self.sessions.get_mut(&link)?;
        let held_up_changes = session.pace.finish_frame();
        let is_current = session.established.is_some() && session.subscription == subscription;
        if is_current && !write_sets.is_empty() {
            session.pace.received_group(now.mono_ms);
        }
        Some(Group { is_current, held_up_changes })
    }

    /// Removes a buffered write set, of any link, whose dependencies are applied.
    pub(super) fn pop_due(&mut self, applied: &AppliedSet) -> Option<WaitingWriteSet> {
        let buffers = self.sessions.values_mut().map(|session| &mut session.waiting);
        buffers.filter(|buffer| !buffer.is_empty()).find_map(|buffer| buffer.pop_due(applied))
    }

    /// Decodes a write set from a repair or from Raft, if it can be applied now. The caller passes the others again:
    /// the write sets in the damaged parts of a log must come from peers first.
    pub(super) fn decode_if_due(&self, bytes: &Bytes, applied: &AppliedSet) -> Option<WriteSet> {
        // A write set of a newer version waits for an upgrade.
        let write_set = WriteSet::decode(bytes).ok()?;
        (is_due(&write_set, applied) && !self.quarantine.contains(write_set.dot.origin)).then_some(write_set)
    }
}

impl Feeder<'_> {
    /// Decodes a write set from a feed, unless it is to be skipped.
    pub(super) fn decode(&mut self, link: LinkId, bytes: &Bytes) -> Arrival {
        let Some(session) = self.state.sessions.get(&link) else { return Arrival::Unlinked };
        let dot = match WriteSet::peek_dot(bytes) {
            Ok(dot) => dot,
            Err(error) => return Arrival::Unreadable(error.to_string()),
        };
        let is_own = dot.origin.server_id == self.config.server_id;
        if self.heads.applied().includes(dot) {
            self.counters.skipped += 1;
            self.counters.returned += u64::from(is_own);
            return Arrival::Skipped;
        }
        if seeded_bug("drop-by-origin") && is_own {
            return Arrival::Skipped;
        }
        // Neither decoded nor checked: a peer can affect only the origins that it was asked for.
        if !session.subscribed.contains_key(&dot.origin) || self.state.quarantine.contains(dot.origin) {
            self.counters.skipped += 1;
            return Arrival::Skipped;
        }
        match WriteSet::decode(bytes) {
            Ok(write_set) => Arrival::New { write_set, lost_from: is_own.then_some(session.server_id) },
            Err(error) => Arrival::Poisoned(dot, error.to_string()),
        }
    }

    /// Buffers a new write set, or returns it if it is due.
    pub(super) fn order(&mut self, link: LinkId, write_set: WriteSet, bytes: Bytes, now: Now) -> Order {
        let Some(session) = self.state.sessions.get_mut(&link) else { return Order::Unlinked };
        let applied = self.heads.applied();
        let dot = write_set.dot;
        let buffered = session.waiting.last_seq(dot.origin);
        let last = applied.seq(dot.origin).max(buffered.unwrap_or(0));
        if dot.seq <= last {
            self.counters.skipped += 1;
            return Order::Waits;
        }
        if dot.seq != last + 1 {
            return Order::Gap;
        }
        if buffered.is_none() && is_due(&write_set, applied) {
            return Order::Due(write_set, bytes);
        }
        session.waiting.push(WaitingWriteSet { write_set, bytes, since_ms: now.mono_ms });
        Order::Waits
    }

    /// Confirms a group, and those that were withheld, on each link whose buffer has room.
    pub(super) fn finish_group(&mut self, link: LinkId) {
        if let Some(session) = self.state.sessions.get_mut(&link) {
            session.owed += 1;
        }
        for (link, session) in &mut self.state.sessions {
            if session.waiting.bytes() <= self.config.limits.feed_waiting_bytes_max {
                for _ in 0..std::mem::take(&mut session.owed) {
                    self.outbox.push(Output::GroupTaken(*link));
                }
            }
        }
    }

    /// Checks whether member `from` has more of this server's earlier epochs than this node.
    pub(super) fn note_losses(&mut self, from: u32, theirs: &AppliedSet, now: Now) {
        // The write sets of a duplicate process were never here, and a duplicate has its own alarm.
        if self.state.own_twins().is_some() || seeded_bug("amnesia-unnoticed") {
            return;
        }
        let applied = self.heads.applied();
        let is_lost = |dot: &Dot| dot.origin.server_id == self.config.server_id && Some(dot.origin) != self.open_origin;
        let missing = theirs.since(applied);
        if let Some(alarm) = self.state.lost_writes.note(from, missing.iter().filter(is_lost), applied, now) {
            self.outbox.event(alarm);
        }
    }
}
