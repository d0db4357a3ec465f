//! The steps that the replica takes for the handlers of its peers: outputs, commits, and calls of its other parts.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Origin, seeded_bug};
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::catalog::{Member, MemberStatus};
use polyarch_model::frontier::Frontier;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::replication::digest_diff::BucketKeys;
use polyarch_model::storage::{Storage, StorageError};
use polyarch_redis::Audience;

use super::arrivals::{Arrival, Order};
use super::messages::Received;
use super::progress::missing;
use super::queries::Queries;
use super::sessions::PeerSession;
use super::{Comparer, Feeder, Gossiper, Linker, Outbox};
use crate::cluster::link_state::LinkState;
use crate::replica::{Now, Output, Replica, RequestTag};
use crate::replication::LinkId;
use crate::replication::peer::{Heartbeat, PeerMessage};
use crate::replication::pubsub::PacketRoutes;

impl<S: Storage> Replica<S> {
    fn with_linker<T>(&mut self, decide: impl FnOnce(&mut Linker<'_>) -> T) -> T {
        let is_removed = self.is_removed();
        let mut linker = Linker {
            state: &mut self.peers,
            config: &self.config,
            catalog: &self.catalog,
            membership: &self.membership,
            durable: &self.durable,
            is_removed,
            outbox: Outbox::default(),
        };
        let decision = decide(&mut linker);
        let outbox = linker.outbox;
        self.empty_outbox(outbox);
        decision
    }

    fn with_feeder<T>(&mut self, decide: impl FnOnce(&mut Feeder<'_>) -> T) -> T {
        let leading_origin = self.leading_origin();
        let is_too_full = self.is_too_full_to_replicate();
        let mut feeder = Feeder {
            state: &mut self.peers,
            counters: &mut self.counters,
            config: &self.config,
            catalog: &self.catalog,
            heads: &self.frontier.heads,
            open_origin: self.writes.open_origin(),
            leading_origin,
            is_too_full,
            outbox: Outbox::default(),
        };
        let decision = decide(&mut feeder);
        let outbox = feeder.outbox;
        self.empty_outbox(outbox);
        decision
    }

    fn with_gossiper<T>(&mut self, decide: impl FnOnce(&mut Gossiper<'_>) -> T) -> T {
        let own_origins = [self.writes.open_origin(), self.leading_origin()];
        let has_failed = self.has_failed();
        let mut gossiper = Gossiper {
            state: &mut self.peers,
            config: &self.config,
            catalog: &self.catalog,
            heads: &self.frontier.heads,
            durable: &self.durable,
            own_origins,
            has_failed,
            outbox: Outbox::default(),
        };
        let decision = decide(&mut gossiper);
        let outbox = gossiper.outbox;
        self.empty_outbox(outbox);
        decision
    }

    fn with_comparer(&mut self, decide: impl FnOnce(&mut Comparer<'_>)) {
        let mut comparer = Comparer {
            state: &mut self.peers.differences,
            sessions: &mut self.peers.sessions,
            catalog: &self.catalog,
            durable: &self.durable,
            digest: &self.frontier.digest,
            outbox: Outbox::default(),
        };
        decide(&mut comparer);
        let outbox = comparer.outbox;
        self.empty_outbox(outbox);
    }

    /// Queues a handler's outputs before anything else is staged, so that none waits for a later sync than it needs.
    fn empty_outbox(&mut self, outbox: Outbox) {
        for output in outbox.into_outputs() {
            self.output(output);
        }
    }

    fn peer_queries(&self) -> Queries<'_> {
        Queries {
            state: &self.peers,
            server_id: self.config.server_id,
            catalog: &self.catalog,
            staged: self.frontier.heads.applied(),
            durable: &self.durable.applied,
        }
    }

    /// The work of each tick.
    pub(in crate::replica) fn tick_peers(&mut self, now: Now) {
        if self.peers.has_many_links() {
            self.peers.update_distances();
            self.peers.forget_unreported_lags(self.frontier.heads.applied());
        }
        let is_at_rest = self.ticks.is_at_rest() && !self.is_full() && self.peers.are_feeds_at_rest();
        if !(is_at_rest && self.peers.is_large_cluster()) {
            self.replan(now);
        }
        let has_space_or_tries = self.peers.snapshots.may_fetch(self.is_full(), now);
        let can_store = !self.has_failed() && has_space_or_tries;
        self.with_feeder(|feeder| feeder.fetch_when_unfed(can_store, now));
        self.with_linker(|linker| linker.tick(now));
        for (server_id, addresses) in self.other_twins() {
            // If this node cannot write, the next tick tries again.
            let _ = self.change_catalog(now, |editor| editor.record_copy(server_id, addresses));
        }
        let fault = self.relay_fault(now);
        self.review_relaying(fault, now);
        let is_removed = self.own_record_is(MemberStatus::Removed);
        self.membership.expire(&self.catalog, self.frontier.heads.applied(), is_removed, now);
        self.with_linker(|linker| linker.flood_progress(now));
        if self.peers.has_many_links() {
            self.plan_links(now);
        }
    }

    /// The other servers that run twice, each with the addresses of the processes.
    pub(in crate::replica) fn other_twins(&self) -> BTreeMap<u32, Vec<String>> {
        self.peers.other_twins().into_iter().chain(self.followers.twins()).collect()
    }

    /// What keeps this member from passing on the write sets of others.
    fn relay_fault(&mut self, now: Now) -> Option<&'static str> {
        let is_catching_up = self.is_loading() || self.peers.snapshots.is_expected();
        let is_late = self.peers.relaying.note_catch_up(is_catching_up, now.mono_ms);
        if self.is_full() {
            Some("its disk is full")
        } else if self.peers.quarantine.origins().next().is_some() {
            Some("a feed is quarantined")
        } else {
            is_late.then_some("it is catching up")
        }
    }

    pub(in crate::replica) fn review_relaying(&mut self, fault: Option<&'static str>, now: Now) {
        if !seeded_bug("sick-member-relays") {
            self.with_linker(|linker| linker.review_relaying(fault, now));
        }
    }

    /// This member's link state. While the driver is blocked, it sends [`LinkState::without_relaying`] in the replica's
    /// name, and then passes [`Input::Blocked`](crate::Input::Blocked).
    pub fn link_state(&self) -> &LinkState {
        self.peers.link_states.own()
    }

    /// The reachable servers whose write sets can arrive here. No seed needs to be dialled for them.
    pub fn relayed_servers(&self) -> BTreeSet<u32> {
        &self.reachable_servers() - &self.peers.link_plan.unrelayed().collect()
    }

    /// The work after each input.
    pub(in crate::replica) fn advance_peers(&mut self, now: Now) {
        self.with_gossiper(|gossiper| gossiper.finish_loading_if_caught_up());
        self.note_regained(now);
        self.plan_links_and_gossip(now);
    }

    fn plan_links_and_gossip(&mut self, now: Now) {
        if !self.peers.has_many_links() {
            self.plan_links(now);
        }
        self.with_gossiper(|gossiper| gossiper.send_due(now));
    }

    fn plan_links(&mut self, now: Now) {
        if self.peers.take_links_due() && !self.has_failed() {
            if self.peers.update_distances() {
                self.replan(now);
            }
            if self.is_restricted() {
                let hubs = self.hubs_to_follow();
                self.with_linker(|linker| linker.follow(hubs, now));
            } else {
                self.with_linker(|linker| linker.plan(now));
            }
        }
    }

    pub(in crate::replica) fn link_up(&mut self, link: LinkId, session: PeerSession, now: Now) {
        if self.reject_outdated(link, session.server_id, session.version) || self.open_follower(link, &session, now) {
            return;
        }
        let is_cut = self.with_linker(|linker| linker.refuse_cut(link, session.server_id));
        if !is_cut {
            self.with_linker(|linker| linker.open(link, session, now));
        }
    }

    pub(in crate::replica) fn link_down(&mut self, link: LinkId, now: Now) {
        if self.with_linker(|linker| linker.end_session(link)) {
            self.replan_soon(now);
        }
    }

    pub(in crate::replica) fn close(&mut self, link: LinkId, reason: &str) {
        self.with_linker(|linker| linker.close(link, reason));
    }

    pub(in crate::replica) fn unreadable(&mut self, link: LinkId, reason: &str, now: Now) {
        if self.peers.session(link).is_some() {
            self.with_linker(|linker| linker.close_unreadable(link, reason, now));
            self.replan(now);
        }
    }

    pub(in crate::replica) fn cut_link(&mut self, tag: RequestTag, server_id: u32) {
        let result = self.with_linker(|linker| linker.cut(server_id));
        self.answer(tag, result.map(|()| Response::Done));
    }

    pub(in crate::replica) fn heal_link(&mut self, tag: RequestTag, server_id: u32) {
        let result = self.with_linker(|linker| linker.heal(server_id));
        self.answer(tag, result.map(|()| Response::Done));
    }

    pub(in crate::replica) fn message(&mut self, link: LinkId, message: PeerMessage, now: Now) {
        let Some(received) = self.with_linker(|linker| linker.receive(link, message, now)) else { return };
        match received {
            Received::Hello { boot_id } => {
                let is_refused = self.refuse_removed(link);
                if !is_refused {
                    self.with_linker(|linker| linker.admit(link, boot_id, now));
                    self.end_absences(now);
                }
            }
            Received::Removed { by, because } => self.hold_as_removed(by, &because, now),
            Received::Call(call) => self.take_call(link, call, now),
            Received::Heartbeat { from, heartbeat } => self.take_heartbeat(link, from, heartbeat, now),
            Received::Subscribe(subscribe) => self.with_feeder(|feeder| feeder.serve(link, subscribe)),
            Received::SubscribeMore(origins) => self.with_feeder(|feeder| feeder.serve_more(link, origins)),
            Received::Refuse(refuse) => self.with_feeder(|feeder| feeder.refused(link, &refuse, now)),
            Received::ClockReply(reply) => {
                let is_usable = self.with_gossiper(|gossiper| gossiper.take_clock_reply(link, reply, now));
                if is_usable {
                    self.compare_clocks();
                }
            }
            Received::Digest { from, digest } => {
                self.with_comparer(|comparer| comparer.take_digest(link, from, &digest));
            }
            Received::BucketKeys { from, keys } => self.with_comparer(|comparer| comparer.take_keys(from, *keys)),
        }
    }

    fn take_heartbeat(&mut self, link: LinkId, from: u32, mut heartbeat: Heartbeat, now: Now) {
        self.express_by_own_base(&mut heartbeat.applied);
        self.with_gossiper(|gossiper| gossiper.note_base_in_heartbeat(link, &heartbeat.applied));
        self.close_epoch_if_overtaken(&heartbeat.applied);
        self.note_losses(from, &heartbeat.applied, now);
        self.with_comparer(|comparer| comparer.check_digest(link, &heartbeat, now));
        self.with_gossiper(|gossiper| gossiper.check_clock(link, heartbeat.clock_ms, now));
        if !self.peers.is_large_cluster() {
            self.compare_clocks();
        }
        let Some(heard) = self.with_gossiper(|gossiper| gossiper.record(link, heartbeat, now)) else { return };
        if heard.is_news {
            self.ticks.note_activity();
        }
        if heard.needs_feed {
            self.replan_soon(now);
        }
        // The heartbeat may have ended the loading.
        self.reach_floor(now);
        self.announce_member(heard.is_caught_up, now);
    }

    pub(in crate::replica) fn take_scanned(&mut self, ours: Option<BucketKeys>) {
        self.with_comparer(|comparer| comparer.take_scanned(ours));
    }

    /// Looks for lost write sets of this server in what a member reports or sends. Call it before applying that,
    /// because a feed may be ahead of heartbeats. It ignores the open epoch: call `close_epoch_if_overtaken` first.
    fn note_losses(&mut self, from: u32, theirs: &AppliedSet, now: Now) {
        self.check_for_restore(theirs);
        self.with_feeder(|feeder| feeder.note_losses(from, theirs, now));
    }

    fn note_regained(&mut self, now: Now) {
        let coalesce_ms = self.config.timings.gossip_coalesce_ms;
        if let Some(event) = self.peers.lost_writes.note_regained(&self.durable.applied, coalesce_ms, now) {
            self.event(event);
        }
    }

    /// Plans the feeds again, and subscribes where the plan changed.
    pub(in crate::replica) fn replan(&mut self, now: Now) {
        self.with_feeder(|feeder| feeder.replan(now));
    }

    /// Follows an event that all links can have together, and that counts as activity.
    fn replan_soon(&mut self, now: Now) {
        if !self.peers.has_many_links() {
            self.replan(now);
        }
    }

    pub(in crate::replica) fn retry_origin(
        &mut self,
        origin: Option<Origin>,
        now: Now,
    ) -> Result<Vec<Origin>, Refusal> {
        self.with_feeder(|feeder| feeder.retry(origin, now))
    }

    /// Wakes the feeds that serve any of these origins.
    pub(in crate::replica) fn wake_feeds(&mut self, origins: &BTreeSet<Origin>) {
        // What is durable needs nothing more of the log.
        self.outputs.extend_immediate(self.peers.links_serving(origins).map(Output::FeedMore));
        if !origins.is_empty() {
            self.outputs.extend_immediate(self.followers.links().map(|(link, _)| Output::FeedMore(link)));
        }
    }

    pub(in crate::replica) fn feed_group(&mut self, link: LinkId, subscription: u64, write_sets: Vec<Bytes>, now: Now) {
        let Some(group) = self.peers.begin_group(link, subscription, &write_sets, now) else { return };
        if group.is_current {
            for bytes in write_sets {
                if self.take_from_feed(link, bytes, now) {
                    break;
                }
            }
            self.take_waiting(now);
        }
        self.with_feeder(|feeder| feeder.finish_group(link));
        if group.held_up_changes {
            self.replan_soon(now);
        }
    }

    /// Skips, applies or buffers one write set. Returns whether the rest of its group must be discarded.
    fn take_from_feed(&mut self, link: LinkId, bytes: Bytes, now: Now) -> bool {
        let (write_set, lost_from) = match self.with_feeder(|feeder| feeder.decode(link, &bytes)) {
            Arrival::New { write_set, lost_from } => (write_set, lost_from),
            Arrival::Skipped => return false,
            Arrival::Unlinked => return true,
            Arrival::Unreadable(reason) => {
                self.unreadable(link, &reason, now);
                return true;
            }
            Arrival::Poisoned(dot, reason) => {
                self.with_feeder(|feeder| feeder.poison(dot, reason, now));
                return true;
            }
        };
        if let Some(from) = lost_from {
            self.note_losses(from, &[write_set.dot].into_iter().collect(), now);
        }
        match self.with_feeder(|feeder| feeder.order(link, write_set, bytes, now)) {
            Order::Waits => false,
            Order::Unlinked => true,
            Order::Gap => {
                self.close(link, "the peer's feed has a gap");
                self.replan(now);
                true
            }
            Order::Due(write_set, bytes) => {
                if let Some(reason) = self.invalid_base_reason(&write_set) {
                    self.with_feeder(|feeder| feeder.poison(write_set.dot, reason, now));
                    return true;
                }
                let result = self.commit_remote(&write_set, &bytes, now);
                self.is_stopped_by(result, &write_set, WriteSet::applied_bytes(&bytes), now)
            }
        }
    }

    /// Applies the buffered write sets of all links whose dependencies are now applied.
    fn take_waiting(&mut self, now: Now) {
        while let Some(due) = self.peers.pop_due(self.frontier.heads.applied()) {
            if let Some(reason) = self.invalid_base_reason(&due.write_set) {
                self.with_feeder(|feeder| feeder.poison(due.write_set.dot, reason, now));
                continue;
            }
            let result = self.commit_remote(&due.write_set, &due.bytes, now);
            if self.is_stopped_by(result, &due.write_set, WriteSet::applied_bytes(&due.bytes), now) {
                return;
            }
        }
    }

    /// Applies those write sets, from a repair or from Raft, whose dependencies are applied.
    pub(in crate::replica) fn apply_if_due(&mut self, write_sets: &[Bytes], now: Now) {
        for bytes in write_sets {
            if self.is_too_full_to_certify() || self.has_failed() {
                return;
            }
            let Some(write_set) = self.peers.decode_if_due(bytes, self.frontier.heads.applied()) else { continue };
            if self.invalid_base_reason(&write_set).is_some() {
                continue;
            }
            let result = self.commit_remote(&write_set, bytes, now);
            if self.is_stopped_by(result, &write_set, WriteSet::applied_bytes(bytes), now) {
                return self.stop_certifying(&write_set, WriteSet::applied_bytes(bytes));
            }
        }
        self.take_waiting(now);
    }

    pub(in crate::replica) fn fetch_failed(&mut self, reason: String, now: Now) {
        if let Some(event) = self.peers.snapshots.fail(reason, self.config.timings.feeds.feed_stall_ms, now) {
            self.event(event);
        }
    }

    pub(in crate::replica) fn fetch_interrupted(&mut self, reason: String, now: Now) {
        self.peers.snapshots.note_interruption(now);
        self.fetch_failed(reason, now);
    }

    /// Continues from `frontier`, the result of merging a snapshot with all of this node's records. Everything that was
    /// appended must be durable, and so must the merged state.
    ///
    /// # Errors
    /// When the system keyspace cannot be read.
    pub fn adopt(&mut self, frontier: Frontier, now: Now) -> Result<(), StorageError> {
        debug_assert!(self.durable.staged.is_empty(), "nothing is staged when a snapshot is adopted");
        let from = self.peers.snapshots.finish();
        let gained = frontier.heads.applied().since(self.frontier.heads.applied());
        self.counters.received += missing(self.frontier.heads.applied(), frontier.heads.applied());
        self.close_epoch_if_overtaken(frontier.heads.applied());
        if let Some(from) = from {
            self.note_losses(from, frontier.heads.applied(), now);
        }
        self.frontier = frontier;
        self.durable.position = self.storage.staged_end();
        self.durable.applied = self.frontier.heads.applied().clone();
        self.durable.digest = Some(self.frontier.digest.total());
        self.writes.recover_clock(&self.frontier, &self.config, now);
        gained.iter().for_each(|dot| self.writes.note_applied(dot));
        let before = self.catalog.clone();
        self.catalog = Arc::new(before.reloaded(&self.storage.keyspace_records(KeyspaceId::SYSTEM)?));
        self.membership.note_catalog_change(before);
        self.follow_bases();
        self.event(Event::SnapshotJoined { from, origins: gained.len() });
        self.note_regained(now);
        self.peers.gossip.is_urgent = true;
        // Peers that subscribe to the gained origins learn that those write sets are not in the log.
        self.wake_feeds(&gained.iter().map(|dot| dot.origin).collect());
        self.with_feeder(|feeder| feeder.resubscribe_to(&gained, now));
        self.take_waiting(now);
        self.replan(now);
        self.coordination.sweep.note_snapshot(&self.catalog);
        self.coordination.eviction.note_snapshot();
        // Any key may have changed.
        self.watches = Default::default();
        self.notifier.note_snapshot();
        if !seeded_bug("index-survives-snapshot") {
            self.indexes.clear();
        }
        self.advance_coordination(now);
        self.follow_catalog();
        self.plan_links_and_gossip(now);
        debug_assert_eq!(self.validate(), Ok(()));
        Ok(())
    }

    /// The member that a snapshot is being fetched from.
    pub fn fetches_snapshot_from(&self) -> Option<u32> {
        self.peers.snapshots.donor()
    }

    /// Whether a member's hello on this link was accepted.
    pub fn is_established(&self, link: LinkId) -> bool {
        self.peers.is_established(link)
    }

    /// Whether a member has accepted a link of this replica, and that link is up.
    pub fn has_link(&self) -> bool {
        self.peers.heartbeats().next().is_some()
    }

    /// Records the transport's estimate of a link's round-trip time, from which the link's timeouts are derived.
    pub fn set_round_trip(&mut self, link: LinkId, round_trip_ms: u64) {
        self.peers.set_round_trip(link, round_trip_ms);
    }

    /// Records whether the transport has stopped hearing the peer of a link that is still open. From the next tick, a
    /// silent link is left out of the link graph, so that other links are dialled. Its session and transfers remain.
    pub fn set_silent(&mut self, link: LinkId, is_silent: bool) {
        self.peers.set_silent(link, is_silent);
    }

    /// The multiple by which a cluster of this size slows its dials and floods: 1 for up to eight members.
    pub fn size_factor(&self) -> u64 {
        self.peers.size_factor
    }

    /// How often this process has planned its feeds.
    pub fn feed_plans(&self) -> u64 {
        self.peers.feed_plan.updates
    }

    /// The members to keep dialling.
    pub fn members_to_dial(&self) -> impl Iterator<Item = &Member> {
        self.peers.dial.iter().filter_map(|server_id| self.catalog.member(*server_id))
    }

    /// The servers that are reachable over links that are up, directly or indirectly, including this node.
    pub fn reachable_servers(&self) -> BTreeSet<u32> {
        self.peers.distances.reached(self.config.server_id)
    }

    /// The members whose link an operator took down.
    pub fn cut(&self) -> &BTreeSet<u32> {
        &self.peers.cut
    }

    /// Whether to dial the configured addresses in addition to the planned members. That is the case while no other
    /// member is known, or a member is unreachable. Nodes that join concurrently may have met only each other, and the
    /// path to the known members may lead through a member that is still unknown.
    pub fn wants_seeds(&self) -> bool {
        if self.is_restricted() { !self.peers.dial.is_empty() } else { self.peer_queries().wants_seeds() }
    }

    /// Whether every other member is known to have durably applied `applied`, which may then be removed from the log.
    /// All members that were not removed count, including those that are down.
    ///
    /// If a member has not been reachable over links of version 2 since this process started, its progress is unknown,
    /// and the result is false.
    pub fn all_members_have(&self, applied: &AppliedSet) -> bool {
        self.peer_queries().all_members_have(applied)
    }

    /// What a server, which may be this one, is known to have durably applied. It may have more by now.
    pub fn applied_of(&self, server_id: u32) -> Option<Cow<'_, AppliedSet>> {
        self.peer_queries().applied_of(server_id)
    }

    /// Whether no member can supply more than this node has: either some member is linked and no linked member has
    /// more, or there is no other member.
    pub fn has_all_that_is_known(&self) -> bool {
        self.peer_queries().has_all_that_is_known()
    }

    /// Whether a member that should be running is unreachable, or a planned link to such a member is not up.
    pub fn is_missing_a_member(&self) -> bool {
        if self.is_restricted() { !self.has_link() } else { self.peer_queries().is_missing_a_member() }
    }

    /// Whether this node may be missing write sets that a member had when its link came up, or that a reachable member
    /// without a link has reported.
    pub fn is_behind_a_member(&self) -> bool {
        self.peer_queries().is_behind_a_member()
    }

    /// Makes the replica reject writes until it has caught up with a member that has the cluster's data. The caller must
    /// repeat this after each restart until [`Replica::is_loading`] is false.
    pub fn begin_loading(&mut self) {
        self.peers.loading.begin();
    }

    /// Also ends the loading once these write sets are applied. A node that rebuilds its data knows what it had, and may
    /// find that all of its peers are loading too. Until its own write sets among them and the salvage are applied,
    /// catching up with a member no longer ends the loading. An empty set stands for all that the linked members have.
    pub fn finish_loading_at(&mut self, former: AppliedSet) {
        self.peers.loading.finish_at(former, self.config.server_id);
    }

    /// Whether the loading waits for this node's former writes, although the linked members have nothing more.
    pub fn awaits_own_writes(&self) -> bool {
        self.peers.loading.awaits_own_writes(&self.durable.applied) && self.has_all_that_is_known()
    }

    pub(in crate::replica) fn hold_loading_for_salvage(&mut self, waits: bool) {
        self.peers.loading.set_salvage_waits(waits);
    }

    /// Sets whether a node with a full disk fetches snapshots. If deletes follow write sets for which it has no space, only
    /// a snapshot can bring them. Default false.
    pub fn allow_snapshots_when_full(&mut self, is_allowed: bool) {
        self.peers.snapshots.allow_when_full(is_allowed);
    }

    /// Whether the replica has not yet received the cluster's data.
    pub fn is_loading(&self) -> bool {
        self.peers.loading.is_active()
    }

    /// Sets the subscribers that `PUBLISH` counts in a transaction or script.
    pub fn set_audience(&mut self, audience: Arc<dyn Audience>) {
        self.audience = Some(audience);
    }

    /// The current routes, or `None` if the `known` ones are still valid.
    pub fn packet_routes(&self, known: &PacketRoutes) -> Option<PacketRoutes> {
        self.peers.packet_routes(self.config.server_id, known)
    }
}
