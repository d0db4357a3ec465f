//! The steps that the replica takes for the links of restricted sites.

use polyarch_crdt::AppliedSet;
use polyarch_model::cluster::catalog::{MemberStatus, member_key};
use polyarch_model::storage::Storage;

use super::filter::{self, Taken};
use super::{Followers, SERVED_ORIGINS_MAX};
use crate::replica::peers::sessions::PeerSession;
use crate::replica::{Now, Output, Replica};
use crate::replication::LinkId;
use crate::replication::feed::{Feed, FeedExtension};
use crate::replication::peer::{ClockReply, Heartbeat, Hello, PeerMessage};

/// How long a hub that loads the root from its sites waits for further sites, which may have more.
const TRUST_MS_MIN: u64 = 15_000;

impl<S: Storage> Replica<S> {
    /// Records that the certificate of a server, which may be this one, marks it as a restricted site with these placements.
    /// Call it for the root only, and before the [`Input::LinkUp`](crate::Input::LinkUp) of that server.
    pub fn note_restricted(&mut self, server_id: u32, placements: Vec<String>) {
        if server_id == self.config.server_id {
            self.following.is_marked = true;
        } else {
            self.followers.marked.insert(server_id, placements);
        }
    }

    /// Takes write sets from restricted sites until this node has loaded all that they have. That trusts them completely.
    pub fn load_from_sites(&mut self, now: Now) {
        self.followers.trusted_until_ms = Some(now.mono_ms + TRUST_MS_MIN);
    }

    /// Whether the hello of a restricted site on this link was accepted.
    pub fn is_followed_on(&self, link: LinkId) -> bool {
        self.followers.is_established(link)
    }

    /// Whether the links of a server are those of a restricted site.
    pub fn is_follower(&self, server_id: u32) -> bool {
        let is_restricted =
            self.followers.marked.contains_key(&server_id) || self.catalog.restricted_site(server_id).is_some();
        is_restricted && self.followers.trusted_until_ms.is_none()
    }

    /// Takes a new link, unless it leads to a member. Returns whether it did.
    pub(in crate::replica) fn open_follower(&mut self, link: LinkId, session: &PeerSession, now: Now) -> bool {
        let is_follower = self.is_follower(session.server_id);
        if self.is_restricted() && (is_follower || !session.dialed) {
            self.output(Output::CloseLink(link, "a restricted site links only to the hubs that it dials".to_owned()));
            return true;
        }
        if !is_follower {
            return false;
        }
        if let Some(oldest) =
            self.followers.open(link, session.server_id, session.version, session.address.clone(), now)
        {
            self.close_follower(oldest, "the site has newer links");
        }
        let hello = Hello {
            cluster_id: Some(self.config.cluster_id),
            server_id: self.config.server_id,
            boot_id: self.config.boot_id,
        };
        self.output(Output::Send(link, PeerMessage::Hello(hello)));
        true
    }

    pub(in crate::replica) fn end_follower(&mut self, link: LinkId) {
        self.followers.sessions.remove(&link);
    }

    pub(in crate::replica) fn close_follower(&mut self, link: LinkId, reason: &str) {
        self.end_follower(link);
        self.output(Output::CloseLink(link, reason.to_owned()));
    }

    fn reject_follower(&mut self, link: LinkId, server_id: u32, reason: &str, now: Now) {
        let event = self.peers.rejections.add(server_id, reason, now.mono_ms);
        self.event(event);
        self.close_follower(link, reason);
    }

    /// The write sets are not even decoded. A quarantine of their origin would let a site stop the feeds of others.
    pub(in crate::replica) fn reject_write_sets(&mut self, link: LinkId, now: Now) {
        if let Some(alarm) = self.followers.note_write_sets(link, now) {
            self.event(alarm);
        }
        self.close_follower(link, "a restricted site writes nothing in the root");
    }

    pub(in crate::replica) fn follower_message(&mut self, link: LinkId, message: PeerMessage, now: Now) {
        let Some((taken, session)) = filter::take(message).zip(self.followers.sessions.get_mut(&link)) else { return };
        match taken {
            Taken::Hello(hello) if session.boot_id.is_none() => self.admit_follower(link, &hello, now),
            Taken::Hello(_) => self.close_follower(link, "the peer sent a second hello"),
            _ if session.boot_id.is_none() => self.close_follower(link, "the peer sent a message before its hello"),
            Taken::Heartbeat(heartbeat) => self.note_progress(link, &heartbeat.applied, heartbeat.digest, now),
            Taken::BasedHeartbeat(based) => {
                if let Some(heartbeat) = based.resolve(self.catalog.bases()) {
                    self.note_progress(link, &heartbeat.applied, heartbeat.digest, now);
                }
            }
            Taken::HeartbeatDelta(delta) => self.note_progress(link, &delta.advanced, delta.digest, now),
            Taken::Subscribe(subscribe) => {
                session.serving = subscribe.origins.iter().map(|(origin, _)| *origin).collect();
                self.output(Output::Serve(link, Feed::new(subscribe)));
            }
            Taken::SubscribeMore(mut origins) => {
                origins.retain(|origin| session.serving.len() < SERVED_ORIGINS_MAX && session.serving.insert(*origin));
                if !origins.is_empty() {
                    self.output(Output::ServeMore(link, FeedExtension { origins, from: None }));
                    self.output(Output::FeedMore(link));
                }
            }
            Taken::ClockProbe(probe) => {
                self.output(Output::Send(link, PeerMessage::ClockReply(ClockReply { probe, clock_ms: now.wall_ms })));
            }
        }
    }

    fn admit_follower(&mut self, link: LinkId, hello: &Hello, now: Now) {
        let server_id = self.followers.sessions[&link].server_id;
        let own = self.config.cluster_id;
        // A node about to join only wants to learn the cluster's id.
        let Some(theirs) = hello.cluster_id else { return };
        if theirs != own {
            let reason = format!("the peer belongs to cluster {theirs}, this node to {own}");
            return self.reject_follower(link, server_id, &reason, now);
        }
        if self.refuse_removed_follower(link, server_id) {
            return;
        }
        self.peers.rejections.remove(server_id);
        self.record_marked(server_id, now);
        // The next heartbeat is the difference from the last one, for this link as for the others.
        self.send_heartbeats(now);
        let heartbeat = self.own_heartbeat(now);
        self.output(Output::Send(link, PeerMessage::Heartbeat(heartbeat)));
        self.followers.sessions.entry(link).and_modify(|session| session.boot_id = Some(hello.boot_id));
    }

    /// Records a site whose record is missing, as after a restore from an earlier backup.
    fn record_marked(&mut self, server_id: u32, now: Now) {
        if let Some(placements) = self.followers.marked.get(&server_id).cloned() {
            // If this node cannot write, the next tick tries again.
            let _ = self.change_catalog(now, |editor| editor.record_marked(server_id, placements));
        }
    }

    /// Returns whether the site was removed, and its link is closed.
    fn refuse_removed_follower(&mut self, link: LinkId, server_id: u32) -> bool {
        if self.catalog.restricted_site(server_id).is_none_or(|site| site.status != MemberStatus::Removed) {
            return false;
        }
        let because: AppliedSet = self.held(&member_key(server_id)).unwrap_or_default().into_iter().collect();
        self.output(Output::Send(link, PeerMessage::Removed(because)));
        self.close_follower(link, "this member was removed from the cluster");
        true
    }

    fn note_progress(&mut self, link: LinkId, reported: &AppliedSet, digest: Option<u128>, now: Now) {
        if let Some(alarm) = self.followers.note_heartbeat(link, reported, digest, &self.durable.applied, now) {
            self.event(alarm);
        }
    }

    /// The work of each tick.
    pub(in crate::replica) fn tick_followers(&mut self, now: Now) {
        if self.is_restricted() {
            return self.look_for_lost_write_sets(now);
        }
        self.followers.expire(now);
        if self.followers.trusted_until_ms.is_some_and(|until_ms| now.mono_ms >= until_ms)
            && !self.is_loading()
            && self.has_all_that_is_known()
        {
            self.followers.trusted_until_ms = None;
        }
        self.close_misplaced_links();
        for (link, server_id) in self.followers.links().collect::<Vec<_>>() {
            if self.has_failed() {
                self.close_follower(link, "this node's storage has failed");
            } else if !self.refuse_removed_follower(link, server_id)
                && self.catalog.restricted_site(server_id).is_none()
            {
                self.record_marked(server_id, now);
            }
        }
        self.send_heartbeats(now);
    }

    /// Closes the sessions of members that have become restricted sites. They dial again.
    pub(in crate::replica) fn close_misplaced_links(&mut self) {
        for link in self.peers.links() {
            if self.peers.session(link).is_some_and(|session| self.is_follower(session.server_id)) {
                self.close(link, "this member is a restricted site now");
            }
        }
    }

    fn send_heartbeats(&mut self, now: Now) {
        let Followers { sessions, sent, .. } = &self.followers;
        let is_due = sent.as_ref().is_none_or(|(last, sent_ms)| {
            last.applied != self.durable.applied || now.mono_ms >= sent_ms + self.config.timings.gossip_interval_ms
        });
        if sessions.is_empty() || !is_due {
            return;
        }
        let heartbeat = self.own_heartbeat(now);
        let delta = sent.as_ref().and_then(|(last, _)| heartbeat.delta_from(last));
        let message = delta.map_or_else(|| PeerMessage::Heartbeat(heartbeat.clone()), PeerMessage::HeartbeatDelta);
        for (link, _) in self.followers.links().collect::<Vec<_>>() {
            self.output(Output::Send(link, message.clone()));
        }
        self.followers.sent = Some((heartbeat, now.mono_ms));
    }

    fn own_heartbeat(&self, now: Now) -> Heartbeat {
        Heartbeat {
            applied: self.durable.applied.clone(),
            digest: self.durable.digest.filter(|_| !self.is_loading()),
            clock_ms: now.wall_ms,
            paused: self.peers.paused_origins().collect(),
        }
    }
}
