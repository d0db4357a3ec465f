//! Peer sessions: the handshake, message dispatch, and closing of links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Base, Origin};

use super::Peers;
use super::clock_offset::ClockOffset;
use crate::api::event::Event;
use crate::replica::{Now, Output, Replica};
use crate::replication::LinkId;
use crate::replication::causal_buffer::CausalBuffer;
use crate::replication::peer::{ClockReply, Heartbeat, Hello, PeerMessage, PeerVersion, RefuseReason, Twin};
use crate::replication::plan::Pace;
use crate::storage::Storage;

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

/// One link, from its handshake to its loss.
#[derive(Debug)]
pub(in crate::replica) struct PeerSession {
    pub(in crate::replica) server_id: u32,
    dialed: bool,
    /// The negotiated protocol version.
    pub(in crate::replica) version: PeerVersion,
    /// The remote address.
    pub(super) address: String,
    /// The peer's boot id, once its hello was accepted.
    pub(super) established: Option<u128>,
    pub(in crate::replica) heartbeat: Option<Heartbeat>,
    /// The last heartbeat that this node sent on the link.
    pub(super) sent_heartbeat: Option<Arc<Heartbeat>>,
    /// A base that the peer also has, so that messages to it may name the base. Only on links of version 2 or later.
    pub(super) base: Option<Arc<Base>>,
    /// What the peer had when the link came up: with that applied, this node has caught up.
    pub(in crate::replica) first_applied: Option<AppliedSet>,
    /// While this node is loading: what the peer had when it first showed that it has the cluster's data.
    pub(super) load_target: Option<AppliedSet>,
    /// What this node had when the link came up.
    own_first_applied: AppliedSet,
    pub(in crate::replica) clock: ClockOffset,
    /// With equal applied-sets: whether the digests were equal.
    pub(in crate::replica) equal: Option<bool>,
    pub(super) subscription: u64,
    /// The origins of the newest subscription, each with its applied seq at that time.
    pub(super) subscribed: BTreeMap<Origin, u64>,
    /// The write sets of the peer's removal that the peer knows, and after which it was readmitted.
    pub(in crate::replica) outlived: AppliedSet,
    pub(super) pace: Pace,
    /// The origins that this peer refused to feed, each with the position of the refused subscription.
    pub(super) refused: BTreeMap<Origin, Refused>,
    pub(super) waiting: CausalBuffer,
    /// The origins in the peer's newest subscription to this node.
    pub(super) serving: BTreeSet<Origin>,
    /// Groups whose [`Output::GroupTaken`] is withheld while the causal buffer is too full.
    pub(super) owed: usize,
    /// The number of snapshots that this node is sending on the link.
    pub(super) snapshots_sent: u32,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Refused {
    pub(super) seq: u64,
    pub(super) since_ms: u64,
    pub(super) reason: RefuseReason,
}

impl PeerSession {
    pub(in crate::replica) fn new(server_id: u32, dialed: bool, version: PeerVersion, address: String) -> Self {
        Self {
            server_id,
            dialed,
            version,
            address,
            established: None,
            heartbeat: None,
            sent_heartbeat: None,
            base: None,
            first_applied: None,
            load_target: None,
            own_first_applied: AppliedSet::new(),
            clock: ClockOffset::default(),
            equal: None,
            subscription: 0,
            subscribed: BTreeMap::new(),
            outlived: AppliedSet::new(),
            pace: Pace::default(),
            refused: BTreeMap::new(),
            waiting: CausalBuffer::default(),
            serving: BTreeSet::new(),
            owed: 0,
            snapshots_sent: 0,
        }
    }

    /// Whether the peer was last known to have more of an origin than `applied`.
    pub(super) fn has_more_of(&self, origin: Origin, applied: &AppliedSet) -> bool {
        self.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.applied.seq(origin) > applied.seq(origin))
    }

    /// Whether the peer refused to feed an origin.
    pub(super) fn refuses(&self, origin: Origin) -> bool {
        self.refused.contains_key(&origin)
    }

    /// Whether the peer refused an origin because the requested write sets are missing or unreadable in its log.
    pub(super) fn is_missing_log_of(&self, origin: Origin) -> bool {
        let is_missing = |reason| matches!(reason, RefuseReason::LogRemoved | RefuseReason::LogUnreadable);
        self.refused.get(&origin).is_some_and(|refused| is_missing(refused.reason))
    }

    /// Whether the peer has subscribed to write sets that this node had when the link came up, and is still missing them.
    pub(super) fn serves_catch_up(&self) -> bool {
        self.heartbeat.as_ref().is_some_and(|heartbeat| {
            self.serving.iter().any(|origin| heartbeat.applied.seq(*origin) < self.own_first_applied.seq(*origin))
        })
    }

    /// Whether write sets may arrive on its feed.
    pub(in crate::replica) fn is_fed(&self) -> bool {
        !self.subscribed.is_empty() || !self.waiting.is_empty()
    }
}

impl Peers {
    pub(in crate::replica) fn session(&self, link: LinkId) -> Option<&PeerSession> {
        self.sessions.get(&link)
    }

    /// All links, established or not.
    pub(in crate::replica) fn links(&self) -> Vec<LinkId> {
        self.sessions.keys().copied().collect()
    }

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

    fn is_same_process(&self, one: LinkId, other: LinkId) -> bool {
        self.sessions[&one].established == self.sessions[&other].established
    }

    pub(in crate::replica) fn established(&self) -> impl Iterator<Item = (LinkId, &PeerSession)> {
        self.sessions.iter().filter(|(_, s)| s.established.is_some()).map(|(link, s)| (*link, s))
    }

    pub(in crate::replica) fn is_established(&self, link: LinkId) -> bool {
        self.sessions.get(&link).is_some_and(|session| session.established.is_some())
    }

    /// Adds an established session, for the unit tests of other parts.
    #[cfg(test)]
    pub(in crate::replica) fn link_to(&mut self, server_id: u32) {
        let session = PeerSession::new(server_id, true, PeerVersion::V4, String::new());
        self.sessions.insert(LinkId(server_id.into()), PeerSession { established: Some(1), ..session });
    }

    pub(super) fn is_linked(&self, server_id: u32) -> bool {
        self.established().any(|(_, s)| s.server_id == server_id)
    }
}

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn link_up(&mut self, link: LinkId, session: PeerSession, now: Now) {
        // Without a hello, so that the peer does not count each of its dials as a link.
        if self.peers.cut.contains(&session.server_id) {
            return self.close(link, "the link was cut by an operator");
        }
        if self.reject_outdated(link, session.server_id, session.version) {
            return;
        }
        if self.peers.is_unreadable(session.server_id, now) {
            return self.close(link, "the peer recently sent a message that this version does not support");
        }
        let returned =
            self.membership.outdated_removal(session.server_id).filter(|_| session.version >= PeerVersion::V2).cloned();
        self.peers.sessions.insert(link, session);
        if let Some(because) = returned {
            self.send(link, PeerMessage::Returned(because));
        }
        let hello = Hello {
            cluster_id: Some(self.config.cluster_id),
            server_id: self.config.server_id,
            boot_id: self.config.boot_id,
        };
        if let Some(name) = self.durable.applied.base().map(|base| base.name()) {
            self.send(link, PeerMessage::Base(name));
        }
        self.send(link, PeerMessage::Hello(hello));
    }

    pub(in crate::replica) fn link_down(&mut self, link: LinkId, now: Now) {
        let Some(session) = self.peers.sessions.remove(&link) else { return };
        self.unlinked(&session);
        self.replan(now);
    }

    /// A session has ended; the member may have another.
    fn unlinked(&mut self, session: &PeerSession) {
        let server_id = session.server_id;
        if session.established.is_some() && !self.peers.is_linked(server_id) && !self.is_removed() {
            self.event(Event::Unlinked { server_id });
            self.peers.progress.reissue();
        }
        self.interrupt_comparison(server_id);
        self.linked_changed();
    }

    pub(in crate::replica) fn message(&mut self, link: LinkId, message: PeerMessage, now: Now) {
        let Some(session) = self.peers.sessions.get_mut(&link) else { return };
        if message.since() > session.version {
            return self.unreadable(
                link,
                "the peer sent a message of a later protocol version than the link negotiated",
                now,
            );
        }
        match message {
            PeerMessage::Hello(hello) => self.hello(link, &hello, now),
            // These two may be the response to a hello, before the link is established.
            PeerMessage::Twin(twin) => self.hold_as_twin(&twin.addresses, now),
            PeerMessage::Removed(because) => {
                let by = session.server_id;
                self.hold_as_removed(by, &because, now);
            }
            PeerMessage::Base(name) => self.note_base_of(link, name),
            PeerMessage::Returned(because) => session.outlived = because,
            // Calls have a stream of their own, so one can overtake the hello. Its caller repeats it.
            PeerMessage::Call(_) if session.established.is_none() => {}
            PeerMessage::Call(call) => self.take_call(link, call, now),
            _ if session.established.is_none() => self.close(link, "the peer sent a message before its hello"),
            PeerMessage::Heartbeat(heartbeat) => self.heartbeat(link, heartbeat, now),
            PeerMessage::BasedHeartbeat(based) => match based.resolve(self.catalog.bases()) {
                Some(heartbeat) => self.heartbeat(link, heartbeat, now),
                None => self.close(link, "the peer's heartbeat refers to a base that this node does not have"),
            },
            PeerMessage::HeartbeatDelta(delta) => match session.heartbeat.as_ref().map(|last| delta.apply(last)) {
                Some(heartbeat) => self.heartbeat(link, heartbeat, now),
                None => self.close(link, "the peer's first heartbeat is incomplete"),
            },
            PeerMessage::Subscribe(subscribe) => self.serve(link, subscribe),
            PeerMessage::Refuse(refuse) => self.refused(link, &refuse, now),
            PeerMessage::LinkStates(entries) => self.take_link_states(link, entries, now),
            PeerMessage::ClockProbe(probe) => {
                self.send(link, PeerMessage::ClockReply(ClockReply { probe, clock_ms: now.wall_ms }));
            }
            PeerMessage::ClockReply(reply) => self.take_clock_reply(link, reply, now),
            PeerMessage::Progress(entries) => self.take_progress(link, entries),
            PeerMessage::Digest(digest) => {
                let server_id = session.server_id;
                self.take_digest(link, server_id, &digest);
            }
            PeerMessage::BucketKeys(keys) => {
                let server_id = session.server_id;
                self.take_keys(server_id, *keys);
            }
        }
    }

    /// Closes a link that delivered an unknown message. The sender uses a version that was not negotiated, or has a
    /// bug. If it were redialled immediately, the error would repeat endlessly.
    pub(in crate::replica) fn unreadable(&mut self, link: LinkId, reason: &str, now: Now) {
        let Some(session) = self.peers.sessions.get(&link) else { return };
        let (server_id, boot_id) = (session.server_id, session.established);
        let until_ms = now.mono_ms.saturating_add(UNREADABLE_HOLD_MS);
        let before =
            self.peers.unreadable.insert(server_id, Unreadable { boot_id, until_ms, reason: reason.to_owned() });
        if before.is_none_or(|before| before.boot_id != boot_id) {
            self.event(Event::Unreadable { server_id, reason: reason.to_owned() });
        }
        self.peers.links_due = true;
        self.close(link, &format!("the peer sent a message that this version does not support: {reason}"));
        self.replan(now);
    }

    fn hello(&mut self, link: LinkId, hello: &Hello, now: Now) {
        let Some(session) = self.peers.sessions.get_mut(&link) else { return };
        let (server_id, own_id) = (session.server_id, self.config.server_id);
        let reason = match hello.cluster_id {
            // A node about to join only wants to learn the cluster's id.
            None => return,
            _ if session.established.is_some() => "the peer sent a second hello".to_owned(),
            Some(theirs) if theirs != self.config.cluster_id => {
                format!("the peer belongs to cluster {theirs}, this node to {}", self.config.cluster_id)
            }
            _ if hello.server_id != server_id => {
                format!("the peer's certificate has server id {server_id}, but its hello has {}", hello.server_id)
            }
            // This node has dialled itself.
            _ if server_id == own_id && hello.boot_id == self.config.boot_id => {
                return self.close(link, "a node cannot link to itself");
            }
            _ if server_id == own_id => {
                let addresses = vec![self.config.addresses.join(", "), session.address.clone()];
                self.hold_as_twin(&addresses, now);
                self.send(link, PeerMessage::Twin(Twin { addresses }));
                return self.close(link, "the peer has the same server id as this node; stop one of the two");
            }
            Some(_) => {
                if !self.refuse_removed(link) && !self.refuse_twin(link, hello.boot_id, now) {
                    self.establish(link, server_id, hello.boot_id);
                }
                return;
            }
        };
        self.event(Event::Refused { server_id, reason: reason.clone() });
        self.close(link, &reason);
    }

    fn establish(&mut self, link: LinkId, server_id: u32, boot_id: u128) {
        if let Some(session) = self.peers.sessions.get_mut(&link) {
            session.established = Some(boot_id);
            session.own_first_applied = self.durable.applied.clone();
        }
        let others = self
            .peers
            .sessions
            .iter()
            .filter(|(id, s)| **id != link && s.server_id == server_id && s.established.is_some());
        let others: Vec<LinkId> = others.map(|(id, _)| *id).collect();
        // A removed node is rejected right after each hello.
        if others.is_empty() && !self.is_removed() {
            self.event(Event::Linked { server_id });
        }
        for other in others {
            let loser = if self.outranks(link, other) { other } else { link };
            if let Some(displaced) =
                self.peers.sessions[&loser].established.filter(|_| !self.peers.is_same_process(link, other))
            {
                self.peers.displace(server_id, displaced);
            }
            self.close(loser, "another link to the same member is kept");
        }
        if self.peers.sessions.contains_key(&link) {
            self.send_all_link_states(link);
            self.send_progress(link);
            self.peers.gossip.has_new_link = true;
        }
        self.linked_changed();
    }

    /// Which of two links to one member is kept; both ends decide alike. The link of the running process, which
    /// connected later, wins. Then the link that the smaller server id dialled wins, and then the link with the later
    /// hello.
    fn outranks(&self, newer: LinkId, older: LinkId) -> bool {
        let (new, old) = (&self.peers.sessions[&newer], &self.peers.sessions[&older]);
        let by_smaller = |session: &PeerSession| session.dialed == (self.config.server_id < session.server_id);
        match self.peers.is_same_process(newer, older) {
            true => by_smaller(new) || !by_smaller(old),
            false => newer > older,
        }
    }

    pub(in crate::replica) fn close(&mut self, link: LinkId, reason: &str) {
        if let Some(session) = self.peers.sessions.remove(&link) {
            self.unlinked(&session);
        }
        self.output(Output::CloseLink(link, reason.to_owned()));
    }

    /// Whether a member's hello on this link was accepted.
    pub fn is_established(&self, link: LinkId) -> bool {
        self.peers.is_established(link)
    }
}
