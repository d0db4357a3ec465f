//! The routed calls that do not wait for the driver: Raft's messages, relayed calls, and the notices of stalls, Sentinels
//! and scripts.
//!
//! The router follows the routes that the replica computed last. It leaves any other call to the replica.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use polyarch_crdt::Dot;
use polyarch_model::api::admin::CoordinationCounters;
use polyarch_model::api::voter::{Group, ToVoter};
use polyarch_model::storage::Storage;
use polyarch_protocol::call::{Call, CallBody, CallRoutes, ScriptCall};
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{LinkId, LinkState, Replica};
use tokio::sync::mpsc::{Sender, UnboundedSender, WeakUnboundedSender};

use super::calls::CallQueue;
use super::inquiries::Inquiries;
use super::sentinels::Sentinels;
use crate::telemetry::stalls::Stalls;

/// With more members, the spokes of a star do not all announce their stalls, which the hub would relay to all others.
const ANNOUNCING_MEMBERS_MAX: usize = 32;

pub(crate) struct CallRouter {
    pub(crate) sentinels: Sentinels,
    pub(crate) inquiries: Inquiries,
    state: RwLock<State>,
    stalls: Arc<Stalls>,
    /// Whether this process has received a forwarded request or a Raft message.
    serves_members: AtomicBool,
    sent: AtomicU64,
    relayed: AtomicU64,
}

#[derive(Default)]
struct State {
    routes: CallRoutes,
    /// The newest link state of this node.
    link_state: Option<LinkState>,
    queues: HashMap<LinkId, CallQueue>,
    /// The voter's group and inbox. The driver ends the voter by closing that.
    voter: Option<(Dot, WeakUnboundedSender<ToVoter>)>,
    scripts: Option<Sender<(u32, ScriptCall)>>,
}

impl CallRouter {
    pub(crate) fn new(stalls: Arc<Stalls>) -> Self {
        Self {
            sentinels: Sentinels::default(),
            inquiries: Inquiries::default(),
            state: RwLock::default(),
            stalls,
            serves_members: AtomicBool::new(false),
            sent: AtomicU64::new(0),
            relayed: AtomicU64::new(0),
        }
    }

    pub(crate) fn open_link(&self, link: LinkId, queue: CallQueue) {
        self.state.write().queues.insert(link, queue);
    }

    pub(crate) fn close_link(&self, link: LinkId) {
        self.state.write().queues.remove(&link);
    }

    pub(crate) fn follow_routes(&self, replica: &Replica<impl Storage>) {
        let changed = replica.call_routes(&self.state.read().routes);
        if let Some(routes) = changed {
            self.state.write().routes = routes;
        }
    }

    pub(crate) fn follow_link_state(&self, own: &LinkState) {
        let known = self.state.read().link_state.as_ref().map(|known| known.version);
        if known != Some(own.version) {
            self.state.write().link_state = Some(own.clone());
        }
    }

    /// Asks all members to replicate around this node, whose driver cannot.
    pub(crate) fn announce_blocked(&self) {
        let state = self.state.read();
        let Some(entry) = state.link_state.clone().map(LinkState::without_relaying) else { return };
        for (_, queue) in state.queues.iter().filter(|(link, _)| state.routes.has_link(**link)) {
            queue.send_control(PeerMessage::LinkStates(vec![entry.clone()]));
        }
    }

    /// Sends the voter its group. No message of another group follows that.
    pub(crate) fn follow_group(&self, group: Group, inbox: &UnboundedSender<ToVoter>) {
        let mut state = self.state.write();
        state.voter = Some((group.id, inbox.downgrade()));
        // The runtime may have stopped.
        let _ = inbox.send(ToVoter::Follow(group));
    }

    /// Sends a message of this node's voter. Returns false if the replica must do that.
    ///
    /// The messages of a node whose driver is stuck wait for that driver, so the other voters elect a new leader.
    pub(crate) fn send_for_voter(&self, group: Dot, to: u32, bytes: Bytes, is_ordered: bool) -> bool {
        let state = self.state.read();
        let (id, body) = CallBody::of_voter(group, bytes, is_ordered);
        state.routes.follows(group) && !self.stalls.is_stuck() && self.send(&state, state.routes.call(to, id, body))
    }

    /// Notifies all reachable members that this node's driver has been stalled for this long.
    pub(crate) fn announce_stall(&self, stall_ms: u64) {
        if self.serves_members.load(Ordering::Relaxed) || !self.state.read().is_one_of_many_spokes() {
            self.notify_members(&CallBody::Stalled(u32::try_from(stall_ms).unwrap_or(u32::MAX)));
        }
    }

    /// Sends a call to all reachable members whose route carries it, and returns those members.
    pub(crate) fn notify_members(&self, notice: &CallBody) -> Vec<u32> {
        let mut members = self.reachable();
        members.retain(|member| self.notify(*member, notice.clone()));
        members
    }

    /// The other members to which links lead.
    pub(crate) fn reachable(&self) -> Vec<u32> {
        self.state.read().routes.members().collect()
    }

    /// The restricted sites that are linked to this node.
    pub(crate) fn linked_sites(&self) -> Vec<u32> {
        self.state.read().routes.sites().collect()
    }

    /// Sends a call without an id. Returns false if no route carries it.
    pub(crate) fn notify(&self, member: u32, notice: CallBody) -> bool {
        let state = self.state.read();
        let call = state.routes.call(member, 0, notice);
        let Some(queue) = state.queue_for(&call, None) else { return false };
        queue.send(Box::new(call));
        true
    }

    /// Sets the receiver of the calls about scripts, each with its sender.
    pub(crate) fn pass_script_calls(&self, receiver: Sender<(u32, ScriptCall)>) {
        self.state.write().scripts = Some(receiver);
    }

    /// See [`Stalls::note_transfer`].
    pub(crate) fn note_transfer(&self, continues: bool) {
        self.stalls.note_transfer(continues);
    }

    /// Handles a call that arrived on `link`, or returns it for the replica.
    pub(crate) fn receive(&self, link: LinkId, mut call: Box<Call>) -> Option<Box<Call>> {
        let state = self.state.read();
        if state.routes.takes_from_site(link, &call) {
            self.deliver(&state, &call);
            return None;
        }
        if !state.routes.has_link(link) {
            return Some(call);
        }
        if state.routes.ends_here(&call) {
            if matches!(call.body, CallBody::Forward(_) | CallBody::Raft { .. }) {
                self.serves_members.store(true, Ordering::Relaxed);
            }
            return (!self.deliver(&state, &call)).then_some(call);
        }
        let Some(queue) = state.queue_for(&call, Some(link)).filter(|_| call.hops_left > 0) else { return Some(call) };
        call.hops_left -= 1;
        self.relayed.fetch_add(1, Ordering::Relaxed);
        queue.send(call);
        None
    }

    /// Adds the router's calls to those of the replica.
    pub(crate) fn add_counts(&self, counters: &mut CoordinationCounters) {
        counters.calls_sent += self.sent.load(Ordering::Relaxed);
        counters.calls_relayed += self.relayed.load(Ordering::Relaxed);
    }

    fn send(&self, state: &State, call: Call) -> bool {
        let Some(queue) = state.queue_for(&call, None) else { return false };
        self.sent.fetch_add(1, Ordering::Relaxed);
        queue.send(Box::new(call));
        true
    }

    fn deliver(&self, state: &State, call: &Call) -> bool {
        match &call.body {
            CallBody::Stalled(stall_ms) => {
                self.stalls.take_notice(*stall_ms);
                true
            }
            CallBody::Sentinel(notice) if state.routes.members().any(|member| member == call.from) => {
                self.sentinels.record(call.from, notice);
                true
            }
            CallBody::Inquiry(number, frame) => self.inquiries.receive(call.from, *number, frame),
            CallBody::Inquired(number, frame) => self.inquiries.complete(call.from, *number, frame),
            CallBody::Script(script) => {
                state.scripts.as_ref().is_some_and(|scripts| scripts.try_send((call.from, script.clone())).is_ok())
            }
            CallBody::Raft { group, bytes } if state.routes.follows(*group) && !self.stalls.is_stuck() => {
                let voter = state.voter.as_ref().filter(|(followed, _)| followed == group);
                let inbox = voter.and_then(|(_, inbox)| inbox.upgrade());
                inbox
                    .is_some_and(|inbox| inbox.send(ToVoter::Message { from: call.from, bytes: bytes.clone() }).is_ok())
            }
            _ => false,
        }
    }
}

impl State {
    /// While the hub changes, a spoke has two links.
    fn is_one_of_many_spokes(&self) -> bool {
        self.queues.len() <= 2 && self.routes.members().count() >= ANNOUNCING_MEMBERS_MAX
    }

    /// A call never returns on the link that it came `from`. A stalled driver has not removed the links that closed.
    fn queue_for(&self, call: &Call, from: Option<LinkId>) -> Option<&CallQueue> {
        let is_usable = |link| Some(link) != from && self.queues.get(&link).is_some_and(CallQueue::is_open);
        self.queues.get(&self.routes.next_hop(call, is_usable)?)
    }
}
