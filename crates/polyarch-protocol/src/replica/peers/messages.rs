//! The first look at a peer's message, which decides the part that handles it.

use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::api::event::Event;
use polyarch_model::replication::digest_diff::{BucketKeys, PeerDigest};

use super::{Linker, Peers};
use crate::replica::Now;
use crate::replication::LinkId;
use crate::replication::call::Call;
use crate::replication::peer::{ClockReply, Heartbeat, PeerMessage, Refuse, Subscribe};

/// How long a member that sent an unknown message is neither dialled nor accepted. Upgrading one of the two nodes
/// usually takes longer.
const UNREADABLE_HOLD_MS: u64 = 10_000;

/// A member that sent an unknown message.
#[derive(Debug)]
pub(super) struct Unreadable {
    /// Its process, if it had sent a hello. Another process raises the alarm again.
    boot_id: Option<u128>,
    /// Until then it is neither dialled nor accepted.
    pub(super) until_ms: u64,
    /// Why its message was unreadable.
    reason: String,
}

/// What remains to be done about a message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// A valid hello of this process. The link is admitted unless its member was removed.
    Hello {
        boot_id: u128,
    },
    /// A member reports that this one was removed.
    Removed {
        by: u32,
        because: AppliedSet,
    },
    Call(Box<Call>),
    /// A heartbeat in its complete form.
    Heartbeat {
        from: u32,
        heartbeat: Heartbeat,
    },
    Subscribe(Subscribe),
    SubscribeMore(Vec<Origin>),
    Refuse(Refuse),
    ClockReply(ClockReply),
    Digest {
        from: u32,
        digest: Box<PeerDigest>,
    },
    BucketKeys {
        from: u32,
        keys: Box<BucketKeys>,
    },
}

impl Peers {
    /// Whether links to this member are suspended because it sent an unknown message.
    pub(super) fn is_unreadable(&self, server_id: u32, now: Now) -> bool {
        self.unreadable.get(&server_id).is_some_and(|held| now.mono_ms < held.until_ms)
    }

    /// The alarms of members that send unknown messages. After the suspension such a member is dialled again, and
    /// either repeats the error soon or is fixed.
    pub(in crate::replica) fn unreadable_alarms(&self, now: Now) -> impl Iterator<Item = Event> {
        let is_recent = move |held: &Unreadable| now.mono_ms < held.until_ms.saturating_add(UNREADABLE_HOLD_MS);
        let recent = self.unreadable.iter().filter(move |(_, held)| is_recent(held));
        recent.map(|(server_id, held)| Event::Unreadable { server_id: *server_id, reason: held.reason.clone() })
    }
}

impl Linker<'_> {
    /// Handles the messages that concern links, and returns what the others ask for.
    pub(super) fn receive(&mut self, link: LinkId, message: PeerMessage, now: Now) -> Option<Received> {
        let session = self.state.sessions.get_mut(&link)?;
        let from = session.server_id;
        match message {
            PeerMessage::Hello(hello) => {
                return self.check_hello(link, &hello, now).then_some(Received::Hello { boot_id: hello.boot_id });
            }
            // These two may be the response to a hello, before the link is established.
            PeerMessage::Twin(twin) => self.hold_as_twin(&twin.addresses, now),
            PeerMessage::Removed(because) => return Some(Received::Removed { by: from, because }),
            PeerMessage::Base(name) => self.note_base_of(link, name),
            PeerMessage::Returned(because) => session.outlived = because,
            // Calls have a stream of their own, so one can overtake the hello. Its caller repeats it.
            PeerMessage::Call(_) if session.established.is_none() => {}
            PeerMessage::Call(call) => return Some(Received::Call(call)),
            _ if session.established.is_none() => self.close(link, "the peer sent a message before its hello"),
            PeerMessage::Heartbeat(heartbeat) => return Some(Received::Heartbeat { from, heartbeat }),
            PeerMessage::BasedHeartbeat(based) => match based.resolve(self.catalog.bases()) {
                Some(heartbeat) => return Some(Received::Heartbeat { from, heartbeat }),
                None => self.close(link, "the peer's heartbeat refers to a base that this node does not have"),
            },
            PeerMessage::HeartbeatDelta(delta) => match session.heartbeat.as_ref().map(|last| delta.apply(last)) {
                Some(heartbeat) => return Some(Received::Heartbeat { from, heartbeat }),
                None => self.close(link, "the peer's first heartbeat is incomplete"),
            },
            PeerMessage::Subscribe(subscribe) => return Some(Received::Subscribe(subscribe)),
            PeerMessage::SubscribeMore(origins) => return Some(Received::SubscribeMore(origins)),
            PeerMessage::Refuse(refuse) => return Some(Received::Refuse(refuse)),
            PeerMessage::LinkStates(entries) => self.take_link_states(link, entries, now),
            PeerMessage::ClockProbe(probe) => {
                let reply = ClockReply { probe, clock_ms: now.wall_ms };
                self.outbox.send(&self.state.sessions, link, PeerMessage::ClockReply(reply));
            }
            PeerMessage::ClockReply(reply) => return Some(Received::ClockReply(reply)),
            PeerMessage::Progress(entries) => self.take_progress(link, entries),
            PeerMessage::PackedProgress(packed) => match packed.unpack() {
                Some(entries) => self.take_progress(link, entries),
                None => self.close(link, "the peer sent invalid progress reports"),
            },
            PeerMessage::Digest(digest) => return Some(Received::Digest { from, digest }),
            PeerMessage::BucketKeys(keys) => return Some(Received::BucketKeys { from, keys }),
        }
        None
    }

    /// Closes a link that delivered an unknown message. The sender has a bug.
    /// If it were redialled immediately, the error would repeat endlessly.
    pub(super) fn close_unreadable(&mut self, link: LinkId, reason: &str, now: Now) {
        let Some(session) = self.state.sessions.get(&link) else { return };
        let (server_id, boot_id) = (session.server_id, session.established);
        let until_ms = now.mono_ms.saturating_add(UNREADABLE_HOLD_MS);
        let before =
            self.state.unreadable.insert(server_id, Unreadable { boot_id, until_ms, reason: reason.to_owned() });
        if before.is_none_or(|before| before.boot_id != boot_id) {
            self.outbox.event(Event::Unreadable { server_id, reason: reason.to_owned() });
        }
        self.state.links_due = true;
        self.close(link, &format!("the peer sent a message that this version does not support: {reason}"));
    }

    /// Records the base that a peer announced for its sets.
    fn note_base_of(&mut self, link: LinkId, name: Dot) {
        let known = self.catalog.bases().get(name).cloned();
        if let Some(session) = self.state.sessions.get_mut(&link) {
            session.base = known.or(session.base.take());
        }
    }
}
