//! The replication progress of other members, from heartbeats for linked members and from flooded entries for the rest.

use std::borrow::Cow;

use polyarch_crdt::{AppliedSet, Origin, seeded_bug};

use super::Peers;
use crate::cluster::progress::{MemberProgress, ProgressTaken};
use crate::replica::{Now, Replica};
use crate::replication::LinkId;
use crate::replication::peer::PeerMessage;
use crate::storage::Storage;

/// Where all hear this member's heartbeats, its progress is told so many times less often: it counts once a link is lost.
/// In a mesh that is so, and its floods are the greatest.
const HEARD_INTERVALS: u64 = 12;

/// Something of an origin that others have and this node has not.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lag {
    /// The greatest that was known when this was noted.
    seq: u64,
    since_ms: u64,
}

impl Peers {
    /// The greatest seq of each origin that a linked member says it has.
    pub(in crate::replica) fn known_of_others(&self) -> AppliedSet {
        let mut known = AppliedSet::new();
        for heartbeat in self.established().filter_map(|(_, session)| session.heartbeat.as_ref()) {
            known.join(&heartbeat.applied);
        }
        known
    }

    /// Since when write sets of an origin have been known to be missing here.
    pub(in crate::replica) fn lag_since_ms(&self, origin: Origin) -> Option<u64> {
        self.lags.get(&origin).map(|lag| lag.since_ms)
    }
}

impl<S: Storage> Replica<S> {
    /// Whether every other member is known to have durably applied `applied`: what every one has
    /// may leave the log. Members count that were not removed, also those that are down.
    ///
    /// Nothing is known of a member that no way over links of version 2 leads to since this process
    /// started: then the answer is no.
    pub fn all_members_have(&self, applied: &AppliedSet) -> bool {
        let has = |server_id: u32| match self.applied_of(server_id) {
            Some(theirs) => theirs.includes_all(applied),
            None => seeded_bug("unknown-is-taken-for-all"),
        };
        self.catalog.present().into_iter().all(has)
    }

    /// What a server is known to have durably applied: this one, or any of which something is known.
    /// It may have more by now.
    pub fn applied_of(&self, server_id: u32) -> Option<Cow<'_, AppliedSet>> {
        if server_id == self.config.server_id {
            return Some(Cow::Borrowed(&self.durable.applied));
        }
        let linked = self.peers.established().find(|(_, session)| session.server_id == server_id);
        let heard = linked.and_then(|(_, session)| session.heartbeat.as_ref());
        heard
            .map(|heartbeat| Cow::Borrowed(&heartbeat.applied))
            .or_else(|| self.peers.progress.of(server_id, self.catalog.bases()).map(Cow::Owned))
    }

    /// Tells a new link all that is known of everybody.
    pub(super) fn send_progress(&mut self, link: LinkId) {
        for entries in self.peers.progress.messages() {
            self.send(link, PeerMessage::Progress(entries));
        }
    }

    /// Takes what a peer says of members.
    pub(super) fn take_progress(&mut self, from: LinkId, entries: Vec<MemberProgress>) {
        let mut newer = Vec::new();
        for entry in entries {
            match self.peers.progress.take(&entry) {
                ProgressTaken::Newer => newer.push(entry),
                ProgressTaken::Nothing => {}
                ProgressTaken::Unsound => {
                    self.close(from, "the peer sent invalid progress reports");
                    break;
                }
            }
        }
        if !newer.is_empty() {
            self.flood(&PeerMessage::Progress(newer), Some(from));
        }
    }

    /// Tells all how far this member is, when that is due and news.
    pub(in crate::replica) fn tell_progress(&mut self, now: Now) {
        let waited_ms = now.mono_ms.saturating_sub(self.peers.progress_told_ms);
        let interval_ms = self.config.timings.progress_interval_ms;
        let is_for_later = || waited_ms < interval_ms.saturating_mul(HEARD_INTERVALS) && self.is_heard_by_all();
        if waited_ms < interval_ms || is_for_later() {
            return;
        }
        if let Some(own) = self.peers.progress.tell(&self.durable.applied) {
            self.peers.progress_told_ms = now.mono_ms;
            self.flood(&PeerMessage::Progress(vec![own]), None);
        }
    }

    fn is_heard_by_all(&self) -> bool {
        self.in_sight()
            .into_iter()
            .all(|server_id| server_id == self.config.server_id || self.peers.is_linked(server_id))
    }

    /// Notes of which origins the member on `link`, just heard, has more, and since when. Looks at
    /// that member only: there are as many heartbeats as members.
    pub(super) fn note_lags(&mut self, link: LinkId, now: Now) {
        let held = self.frontier.heads.applied();
        let heard = || self.peers.sessions.values().filter_map(|session| session.heartbeat.as_ref());
        self.peers.lags.retain(|origin, lag| {
            held.seq(*origin) < lag.seq && heard().any(|heartbeat| held.seq(*origin) < heartbeat.applied.seq(*origin))
        });
        let Some(heartbeat) = self.peers.sessions.get(&link).and_then(|session| session.heartbeat.as_ref()) else {
            return;
        };
        for dot in heartbeat.applied.since(held).iter() {
            self.peers.lags.entry(dot.origin).or_insert(Lag { seq: dot.seq, since_ms: now.mono_ms });
        }
    }
}

/// How many write sets of `wanted` are not in `held`.
pub(in crate::replica) fn missing(held: &AppliedSet, wanted: &AppliedSet) -> u64 {
    let lacking = wanted.since(held);
    lacking.iter().map(|dot| dot.seq.saturating_sub(held.seq(dot.origin))).fold(0, u64::saturating_add)
}
