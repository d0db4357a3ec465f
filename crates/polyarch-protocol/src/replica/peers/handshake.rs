//! The life of a link: its handshake, the choice between two links to one member, and its end.

use polyarch_crdt::seeded_bug;
use polyarch_model::api::event::Event;

use super::Linker;
use super::delivery::shared;
use super::sessions::PeerSession;
use crate::replica::{Now, Output};
use crate::replication::LinkId;
use crate::replication::peer::{Hello, PeerMessage, Twin};

impl Linker<'_> {
    /// Closes a new link to a member that an operator has cut off. Returns whether it did.
    pub(super) fn refuse_cut(&mut self, link: LinkId, server_id: u32) -> bool {
        let is_cut = self.state.cut.contains(&server_id);
        if is_cut {
            // Without a hello, so that the peer does not count each of its dials as a link.
            self.close(link, "the link was cut by an operator");
        }
        is_cut
    }

    /// Begins the handshake on a new link.
    pub(super) fn open(&mut self, link: LinkId, session: PeerSession, now: Now) {
        if self.state.is_unreadable(session.server_id, now) {
            return self.close(link, "the peer recently sent a message that this version does not support");
        }
        let returned = self.membership.outdated_removal(session.server_id).cloned();
        self.state.sessions.insert(link, session);
        if let Some(because) = returned {
            self.outbox.send(&self.state.sessions, link, PeerMessage::Returned(because));
        }
        let hello = Hello {
            cluster_id: Some(self.config.cluster_id),
            server_id: self.config.server_id,
            boot_id: self.config.boot_id,
        };
        if let Some(name) = self.durable.applied.base().map(|base| base.name()) {
            self.outbox.send(&self.state.sessions, link, PeerMessage::Base(name));
        }
        self.outbox.send(&self.state.sessions, link, PeerMessage::Hello(hello));
    }

    /// Whether a hello is that of another member of this cluster. Closes the link if the hello is invalid.
    pub(super) fn check_hello(&mut self, link: LinkId, hello: &Hello, now: Now) -> bool {
        let Some(session) = self.state.sessions.get(&link) else { return false };
        let (server_id, own_id) = (session.server_id, self.config.server_id);
        let reason = match hello.cluster_id {
            // A node about to join only wants to learn the cluster's id.
            None => return false,
            _ if session.established.is_some() => "the peer sent a second hello".to_owned(),
            Some(theirs) if theirs != self.config.cluster_id => {
                format!("the peer belongs to cluster {theirs}, this node to {}", self.config.cluster_id)
            }
            _ if hello.server_id != server_id => {
                format!("the peer's certificate has server id {server_id}, but its hello has {}", hello.server_id)
            }
            // This node has dialled itself.
            _ if server_id == own_id && hello.boot_id == self.config.boot_id => {
                self.close(link, "a node cannot link to itself");
                return false;
            }
            _ if server_id == own_id => {
                let addresses = vec![self.config.addresses.join(", "), session.address.clone()];
                self.hold_as_twin(&addresses, now);
                self.outbox.send(&self.state.sessions, link, PeerMessage::Twin(Twin { addresses }));
                self.close(link, "the peer has the same server id as this node; stop one of the two");
                return false;
            }
            Some(_) => return true,
        };
        self.outbox.event(self.state.rejections.add(server_id, &reason, now.mono_ms));
        self.close(link, &reason);
        false
    }

    /// Establishes a link whose hello is valid, unless it is that of a duplicate process.
    pub(super) fn admit(&mut self, link: LinkId, boot_id: u128, now: Now) {
        let server_id = self.state.sessions[&link].server_id;
        if !self.refuse_twin(link, server_id, boot_id, now) {
            self.establish(link, server_id, boot_id);
        }
    }

    fn establish(&mut self, link: LinkId, server_id: u32, boot_id: u128) {
        self.state.rejections.remove(server_id);
        self.state.newly_linked.insert(server_id);
        if let Some(session) = self.state.sessions.get_mut(&link) {
            session.established = Some(boot_id);
            session.own_first_applied = self.durable.applied.clone();
        }
        let others = self
            .state
            .sessions
            .iter()
            .filter(|(id, s)| **id != link && s.server_id == server_id && s.established.is_some());
        let others: Vec<LinkId> = others.map(|(id, _)| *id).collect();
        // A removed node is rejected right after each hello.
        if others.is_empty() && !self.is_removed {
            self.outbox.event(Event::Linked { server_id });
        }
        for other in others {
            let loser = if self.outranks(link, other) { other } else { link };
            if let Some(displaced) =
                self.state.sessions[&loser].established.filter(|_| !self.state.is_same_process(link, other))
            {
                let newest = self.state.sessions.keys().next_back().copied();
                self.state.twins.displace(server_id, displaced, newest);
            }
            self.close(loser, "another link to the same member is kept");
        }
        if self.state.sessions.contains_key(&link) {
            self.send_all_link_states(link);
            self.send_progress(link);
            self.state.gossip.has_new_link = true;
        }
        self.linked_changed();
    }

    /// Which of two links to one member is kept; both ends decide alike. The link of the running process, which
    /// connected later, wins. Then the link that the smaller server id dialled wins, and then the link with the later
    /// hello.
    fn outranks(&self, newer: LinkId, older: LinkId) -> bool {
        let (new, old) = (&self.state.sessions[&newer], &self.state.sessions[&older]);
        let by_smaller = |session: &PeerSession| session.dialed == (self.config.server_id < session.server_id);
        if self.state.is_same_process(newer, older) { by_smaller(new) || !by_smaller(old) } else { newer > older }
    }

    /// Whether the process that sent a hello on `link` had lost its link to another process of the same server id that
    /// is still linked. If so, both are notified, and the returning process is rejected until it is its turn.
    fn refuse_twin(&mut self, link: LinkId, server_id: u32, boot_id: u128, now: Now) -> bool {
        if !self.state.twins.has_returned(server_id, boot_id, link) {
            return false;
        }
        let Some((other, _)) =
            self.state.established().find(|(_, s)| s.server_id == server_id && s.established != Some(boot_id))
        else {
            // The other process is gone, so this one is no duplicate.
            self.state.twins.forget(server_id);
            return false;
        };
        let addresses = vec![self.state.sessions[&other].address.clone(), self.state.sessions[&link].address.clone()];
        if self.state.twins.take_alarm(server_id, &addresses, now) {
            self.outbox.event(Event::Twin { server_id, addresses: addresses.clone() });
        }
        let reason = format!("two running processes have server id {server_id}, at {}", addresses.join(" and "));
        for link in [other, link] {
            let twin = Twin { addresses: addresses.clone() };
            self.outbox.send(&self.state.sessions, link, PeerMessage::Twin(twin));
        }
        if self.state.twins.take_turn(server_id, now) {
            return false;
        }
        self.close(link, &reason);
        true
    }

    /// Rejects all but plain writes for a while, because another running process has this server id.
    pub(super) fn hold_as_twin(&mut self, addresses: &[String], now: Now) {
        if seeded_bug("twin-ignored") {
            return;
        }
        if let Some(alarm) = self.state.twins.hold(self.config.server_id, addresses, now) {
            self.outbox.event(alarm);
        }
    }

    pub(super) fn close(&mut self, link: LinkId, reason: &str) {
        self.end_session(link);
        self.outbox.push(Output::CloseLink(link, reason.to_owned()));
    }

    /// Ends the session of a link; the member may have another. Returns whether there was one.
    pub(super) fn end_session(&mut self, link: LinkId) -> bool {
        let Some(session) = self.state.sessions.remove(&link) else { return false };
        self.state.delivered = self.state.delivered.max(shared(&session, &self.durable.applied));
        let server_id = session.server_id;
        if session.established.is_some() && !self.state.is_linked(server_id) && !self.is_removed {
            self.outbox.event(Event::Unlinked { server_id });
            self.state.progress.reissue();
        }
        self.state.differences.interrupt(server_id);
        self.linked_changed();
        true
    }
}
