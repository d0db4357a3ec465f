//! Sending, relaying and dispatch of routed calls.
//!
//! `Reach`, and the responses to `Reach` and `Forward`, leave their sender only after its log is synced, also with
//! `durability = "interval"`.
//!
//! The caller repeats `Reach` every 500 ms until its deadline. With four or more members, a barrier backs off: up to 2
//! s, or up to 8 s for a confirmation.

use polyarch_crdt::seeded_bug;
use polyarch_model::storage::Storage;

use crate::replica::{Now, Replica};
use crate::replication::LinkId;
use crate::replication::call::{Call, CallBody, CallRoutes};
use crate::replication::peer::PeerMessage;

/// The other end of a call that this node received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Caller {
    pub(super) server_id: u32,
    pub(super) boot_id: u128,
    pub(super) id: u64,
}

impl<S: Storage> Replica<S> {
    /// Makes a call, which may be to this node.
    pub(super) fn call(&mut self, to: u32, id: u64, body: CallBody, now: Now) {
        match self.addressed(to, self.config.boot_id, id, body) {
            call if to == self.config.server_id => self.dispatch(call, now),
            call => self.send_call(call, true),
        }
    }

    /// Calls another member. Unless the body `names_staged` write sets, it waits for no sync that nothing else needs.
    pub(super) fn call_member(&mut self, to: u32, id: u64, body: CallBody, names_staged: bool) {
        let call = self.addressed(to, self.config.boot_id, id, body);
        self.send_call(call, names_staged);
    }

    /// Sends the response to another member's call.
    pub(super) fn reply(&mut self, caller: Caller, body: CallBody) {
        let call = self.addressed(caller.server_id, caller.boot_id, caller.id, body);
        self.send_call(call, true);
    }

    fn addressed(&self, to: u32, caller: u128, id: u64, body: CallBody) -> Call {
        Call { from: self.config.server_id, to, caller, id, hops_left: self.hops_max(), body }
    }

    /// While link states are spreading, a route can have a loop. No path without one is longer than this.
    fn hops_max(&self) -> u16 {
        u16::try_from(self.catalog.members().count()).unwrap_or(u16::MAX)
    }

    /// The current routes, or `None` if the `known` ones are still valid.
    pub fn call_routes(&self, known: &CallRoutes) -> Option<CallRoutes> {
        let group = self.followed_group();
        let hops_max = self.hops_max();
        let has_sites = self.followers.links().eq(known.sites.iter().map(|(link, site)| (*link, *site)));
        if known.group == group && known.hops_max == hops_max && has_sites && !self.peers.has_outdated(known) {
            return None;
        }
        Some(CallRoutes {
            boot_id: self.config.boot_id,
            hops_max,
            group,
            sites: self.followers.links().collect(),
            ..self.peers.call_routes(self.config.server_id)
        })
    }

    /// A message that names staged write sets leaves after they are synced.
    fn send_call(&mut self, call: Call, names_staged: bool) {
        match self.peers.next_hop(call.to, None) {
            Some(link) => {
                self.coordination.counters.calls_sent += 1;
                match names_staged {
                    true => self.send_when_durable(link, PeerMessage::Call(Box::new(call))),
                    false => self.send(link, PeerMessage::Call(Box::new(call))),
                }
            }
            None => self.coordination.counters.calls_dropped += 1,
        }
    }

    /// Handles a call that arrived on `link`.
    pub(in crate::replica) fn take_call(&mut self, link: LinkId, mut call: Box<Call>, now: Now) {
        if call.to == self.config.server_id {
            return self.dispatch(*call, now);
        }
        match self
            .peers
            .next_hop(call.to, Some(link))
            .filter(|_| call.hops_left > 0 && !seeded_bug("calls-not-relayed"))
        {
            Some(next) => {
                call.hops_left -= 1;
                self.coordination.counters.calls_relayed += 1;
                self.send(next, PeerMessage::Call(call));
            }
            None => self.coordination.counters.calls_dropped += 1,
        }
    }

    fn dispatch(&mut self, Call { from, caller, id, body, .. }: Call, now: Now) {
        self.coordination.is_busy = true;
        match body {
            CallBody::Reach { set, report } => {
                self.take_reach(Caller { server_id: from, boot_id: caller, id }, set, report, now);
            }
            CallBody::Forward(group) => self.serve_group(Caller { server_id: from, boot_id: caller, id }, group, now),
            CallBody::Raft { group, bytes } => self.take_raft_message(from, group, bytes),
            // The node measures stalls, and calls `postpone_deadlines`.
            CallBody::Stalled(_) => {}
            // The node handles these without its driver.
            CallBody::Sentinel(_) | CallBody::Script(_) | CallBody::Inquiry(..) | CallBody::Inquired(..) => {}
            // A response to an earlier process of this server, whose ids this process uses again.
            CallBody::Reached(_) | CallBody::Forwarded(_) | CallBody::ScriptMissing
                if caller != self.config.boot_id => {}
            CallBody::Forwarded(results) => self.take_results(from, id, &results, now),
            CallBody::ScriptMissing => self.repeat_with_texts(from, id, now),
            CallBody::Reached(None) => self.coordination.concerns.acknowledge(from, id),
            CallBody::Reached(Some(report)) => {
                if !self.take_voter_clock(from, id, report.clock_ms, now) {
                    self.check_for_restore(&report.applied);
                    self.coordination.barriers.take_report(from, id, report, now);
                }
            }
        }
    }
}
