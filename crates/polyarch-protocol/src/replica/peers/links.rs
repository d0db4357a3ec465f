//! Link management: link states, dialling and dropping links, and detection of duplicate server ids.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use polyarch_crdt::Dot;

use super::Peers;
use super::sessions::PeerSession;
use crate::api::event::Event;
use crate::api::{Refusal, Response};
use crate::cluster::catalog::{Member, MemberStatus};
use crate::cluster::link_state::{Distances, LinkState, LinkStateUpdate, LinkStates};
use crate::replica::{Now, Replica, RequestTag};
use crate::replication::LinkId;
use crate::replication::call::CallRoutes;
use crate::replication::peer::{PeerMessage, PeerVersion, Twin};
use crate::replication::plan::LinkPlanInput;
use crate::storage::Storage;

/// How long a node rejects writes after a member last reported a duplicate of its server id. A rejected process redials
/// well within this time, and receives the report again.
const TWIN_HOLD_MS: u64 = 15_000;
/// The most addresses of duplicate processes that are kept, and their maximum length. They come from a peer.
const TWIN_ADDRESSES_MAX: usize = 4;
const TWIN_ADDRESS_CHARS_MAX: usize = 256;
/// The address of a duplicate process that was detected only from its link state.
const UNKNOWN_ADDRESS: &str = "an unknown address";
/// The most replaced processes of one server that are remembered, to recognize them if they return.
const DISPLACED_MAX: usize = 8;
/// A call may have come on the best link to its recipient, and the next may have closed since the routes were computed.
const NEXT_HOPS_MAX: usize = 3;

/// What is known of processes that share a server id.
#[derive(Debug, Default)]
pub(super) struct Twins {
    /// For each linked server, the processes whose link was closed in favour of a newer process, each with the newest
    /// link id at that time. If such a process returns on a later link while the newer process is still linked, both
    /// are running: a terminated process never returns.
    displaced: BTreeMap<u32, VecDeque<(u128, Option<LinkId>)>>,
    /// Servers with duplicate processes, each with the time until which the alarm is not repeated.
    logged: BTreeMap<u32, u64>,
    /// The duplicates of this server: their addresses, and until when this node rejects writes.
    own: Option<(Vec<String>, u64)>,
}

impl Peers {
    pub(in crate::replica) fn link_states(&self) -> &LinkStates {
        &self.link_states
    }

    /// The link on the shortest known path to a member, among those that carry calls. A call never returns on the link
    /// that it came `from`.
    pub(in crate::replica) fn next_hop(&self, to: u32, from: Option<LinkId>) -> Option<LinkId> {
        self.paths_to(to).filter(|(_, link)| Some(*link) != from).min().map(|(_, link)| link)
    }

    /// The links that lead to a member, each after the number of further hops.
    fn paths_to(&self, to: u32) -> impl Iterator<Item = (u32, LinkId)> {
        self.call_links().filter_map(move |(link, session)| Some((self.distances.hops(session.server_id, to)?, link)))
    }

    fn call_links(&self) -> impl Iterator<Item = (LinkId, &PeerSession)> {
        self.established().filter(|(_, session)| session.version >= PeerVersion::V3)
    }

    /// Whether links or link states have changed since these routes were computed.
    pub(in crate::replica) fn has_outdated(&self, routes: &CallRoutes) -> bool {
        routes.version != self.distances_of || !self.call_links().map(|(link, _)| link).eq(routes.links.keys().copied())
    }

    /// The links of the calls of the member `own`.
    pub(in crate::replica) fn call_routes(&self, own: u32) -> CallRoutes {
        let mut members = self.distances.reached(own);
        members.extend(self.call_links().map(|(_, session)| session.server_id));
        members.remove(&own);
        let best_links = |member| {
            let mut paths: Vec<_> = self.paths_to(member).collect();
            paths.sort_unstable();
            paths.into_iter().take(NEXT_HOPS_MAX).map(|(_, link)| link).collect()
        };
        CallRoutes {
            server_id: own,
            version: self.distances_of,
            links: self.call_links().map(|(link, session)| (link, session.version)).collect(),
            next_hops: members.into_iter().map(|member| (member, best_links(member))).collect(),
            ..CallRoutes::default()
        }
    }

    /// The first link of a call from `own` to `to`, if `to` is reachable.
    pub(in crate::replica) fn route_to(&self, own: u32, to: u32) -> Option<LinkId> {
        self.next_hop(to, None).filter(|_| self.is_linked(to) || self.distances.hops(own, to).is_some())
    }

    /// The longest that a message on a link is expected to take.
    pub(in crate::replica) fn delay_ms_max(&self, link: LinkId) -> u64 {
        self.session(link).map_or(0, |session| session.pace.delay_ms_max())
    }

    /// Records that a newer process of a server has replaced an older one.
    pub(super) fn displace(&mut self, server_id: u32, boot_id: u128) {
        let newest = self.sessions.keys().next_back().copied();
        let displaced = self.twins.displaced.entry(server_id).or_default();
        displaced.retain(|(known, _)| *known != boot_id);
        displaced.push_back((boot_id, newest));
        if displaced.len() > DISPLACED_MAX {
            displaced.pop_front();
        }
    }

    /// The addresses of the processes with this server id, if there is a duplicate.
    pub(in crate::replica) fn own_twins(&self) -> Option<&[String]> {
        self.twins.own.as_ref().map(|(addresses, _)| &addresses[..])
    }
}

impl<S: Storage> Replica<S> {
    /// Handles a change of the set of sessions.
    pub(super) fn linked_changed(&mut self) {
        let linked: BTreeSet<u32> = self.peers.established().map(|(_, session)| session.server_id).collect();
        if let Some(own) = self.peers.link_states.set_own(&linked) {
            self.flood_link_states(vec![own], None);
        }
        self.peers.gossip.changed = true;
        self.peers.links_due = true;
    }

    /// Sends all known link states on a new link.
    pub(super) fn send_all_link_states(&mut self, link: LinkId) {
        let entries: Vec<LinkState> = self.peers.link_states.entries().cloned().collect();
        self.send_link_states(link, &entries);
    }

    /// Handles link states from a peer. Planning waits for the next tick, because hundreds of these messages arrive
    /// when a mesh forms.
    pub(super) fn take_link_states(&mut self, from: LinkId, entries: Vec<LinkState>, now: Now) {
        let mut newer = Vec::new();
        for entry in entries {
            match self.peers.link_states.take(&entry) {
                LinkStateUpdate::Newer => newer.push(entry),
                LinkStateUpdate::Stale => {}
                // Sent with the next tick, because two running processes supersede each other endlessly.
                LinkStateUpdate::OwnOutdated { twin, .. } => {
                    self.peers.own_outdated = true;
                    if twin {
                        let unknown = || vec![self.config.addresses.join(", "), UNKNOWN_ADDRESS.to_owned()];
                        // The report of a member that saw both processes has better addresses.
                        let addresses = self.peers.own_twins().map_or_else(unknown, <[String]>::to_vec);
                        self.hold_as_twin(&addresses, now);
                    }
                }
                LinkStateUpdate::Invalid => {
                    self.close(from, "the peer sent invalid link states");
                    break;
                }
            }
        }
        self.flood_link_states(newer, Some(from));
    }

    /// Plans the links again after a change, and with each tick.
    pub(in crate::replica) fn plan_links(&mut self, now: Now) {
        if !std::mem::take(&mut self.peers.links_due) || self.has_failed() {
            return;
        }
        if self.peers.distances_of != self.peers.link_states.changes() {
            self.peers.distances = Distances::of(&self.peers.link_states);
            self.peers.distances_of = self.peers.link_states.changes();
            self.replan(now);
        }
        let input = LinkPlanInput {
            members: &self.catalog.present(),
            cut: &self.peers.cut,
            topology: self.catalog.topology(),
            states: &self.peers.link_states,
            now_ms: now.mono_ms,
        };
        // Link states have to cross the cluster before a link is dropped, however slow the links are.
        let delay_ms = self.peers.sessions.values().map(|session| session.pace.delay_ms_max()).max().unwrap_or(0);
        let mut timings = self.config.timings.links.clone();
        timings.link_hold_ms = timings.link_hold_ms.max(delay_ms);
        self.peers.link_plan.set_pause(timings.dial_next_ms.saturating_mul(self.peers.size_factor.pow(2) - 1));
        timings.dial_next_ms = timings.dial_next_ms.saturating_mul(self.peers.size_factor);
        let actions = self.peers.link_plan.update(&input, &timings);
        self.peers.dial = actions.dial;
        self.peers.dial.extend(self.handoff_targets_to_dial());
        let unreadable: Vec<u32> =
            self.peers.dial.iter().copied().filter(|id| self.peers.is_unreadable(*id, now)).collect();
        unreadable.iter().for_each(|id| _ = self.peers.dial.remove(id));
        // Whichever end is catching up may be missing the topology itself. The link would then be dialled again, the feeds
        // would start over, and on a slow link they would never finish.
        let is_missing = |dot: Dot| !self.durable.applied.includes(dot) && !self.peers.paused.contains_key(&dot.origin);
        let dropped = self.peers.sessions.iter().filter(|(_, session)| {
            actions.drop.contains(&session.server_id)
                && !session.serves_catch_up()
                && !session.first_applied.as_ref().is_some_and(|first| first.iter().any(is_missing))
        });
        let links: Vec<LinkId> =
            dropped.map(|(link, _)| *link).filter(|link| !self.peers.carries_snapshot(*link)).collect();
        for link in links {
            self.close(link, "the topology has no such link");
        }
    }

    /// The handoff targets to dial while this member is draining and has no link to a member that stays, for example in
    /// a star whose hub is draining. The topology does not plan such a link, so it is short-lived.
    fn handoff_targets_to_dial(&self) -> Vec<u32> {
        let stays = |id: u32| self.catalog.member(id).is_some_and(|member| member.status.takes_writes());
        if !self.membership.is_draining() || self.peers.established().any(|(_, session)| stays(session.server_id)) {
            return Vec::new();
        }
        self.catalog.present().into_iter().filter(|id| stays(*id) && !self.peers.cut.contains(id)).collect()
    }

    /// The link work of each tick.
    pub(in crate::replica) fn tick_links(&mut self, now: Now) {
        self.tick_floods();
        if std::mem::take(&mut self.peers.own_outdated) {
            self.flood_link_states(vec![self.peers.link_states.own().clone()], None);
        }
        self.peers.links_due = true;
        self.peers.twins.own.take_if(|(_, until_ms)| *until_ms <= now.mono_ms);
        let is_removed = self.own_record_is(MemberStatus::Removed);
        self.membership.expire(&self.catalog, self.frontier.heads.applied(), is_removed, now);
        let members = self.catalog.present();
        self.peers.unreadable.retain(|server_id, held| held.until_ms > now.mono_ms || members.contains(server_id));
        self.peers.twins.logged.retain(|_, until_ms| *until_ms > now.mono_ms);
        let linked: BTreeSet<u32> = self.peers.established().map(|(_, session)| session.server_id).collect();
        self.peers.twins.displaced.retain(|server_id, _| linked.contains(server_id));
    }

    /// Whether the process that sent a hello on `link` had lost its link to another process of the same server id that
    /// is still linked. If so, both are notified, and the returning process is rejected.
    pub(super) fn refuse_twin(&mut self, link: LinkId, boot_id: u128, now: Now) -> bool {
        let server_id = self.peers.sessions[&link].server_id;
        let Some(displaced) = self.peers.twins.displaced.get_mut(&server_id) else { return false };
        if !displaced.iter().any(|(known, newest)| *known == boot_id && Some(link) > *newest) {
            return false;
        }
        let Some((other, _)) =
            self.peers.established().find(|(_, s)| s.server_id == server_id && s.established != Some(boot_id))
        else {
            // The other process is gone, so this one is no duplicate.
            self.peers.twins.displaced.remove(&server_id);
            return false;
        };
        let addresses = vec![self.peers.sessions[&other].address.clone(), self.peers.sessions[&link].address.clone()];
        if self.peers.twins.logged.insert(server_id, now.mono_ms.saturating_add(TWIN_HOLD_MS)).is_none() {
            self.event(Event::Twin { server_id, addresses: addresses.clone() });
        }
        let reason = format!("two running processes have server id {server_id}, at {}", addresses.join(" and "));
        for link in [other, link] {
            let twin = Twin { addresses: addresses.clone() };
            self.send(link, PeerMessage::Twin(twin));
        }
        self.close(link, &reason);
        true
    }

    /// Rejects writes for a while, because another running process has this server id.
    pub(super) fn hold_as_twin(&mut self, addresses: &[String], now: Now) {
        let server_id = self.config.server_id;
        let shortened = |address: &String| address.chars().take(TWIN_ADDRESS_CHARS_MAX).collect();
        let addresses: Vec<String> = addresses.iter().take(TWIN_ADDRESSES_MAX).map(shortened).collect();
        // The alarm is logged again once the addresses are known.
        let is_logged =
            self.peers.own_twins().is_some_and(|logged| !logged.iter().any(|address| address == UNKNOWN_ADDRESS));
        if !is_logged && self.peers.own_twins() != Some(&addresses[..]) {
            self.event(Event::Twin { server_id, addresses: addresses.clone() });
        }
        self.peers.twins.own = Some((addresses, now.mono_ms.saturating_add(TWIN_HOLD_MS)));
    }

    /// The multiple by which a cluster of this size slows its dials and floods: 1 for up to eight members.
    pub fn size_factor(&self) -> u64 {
        self.peers.size_factor
    }

    /// The members to keep dialling.
    pub fn members_to_dial(&self) -> impl Iterator<Item = &Member> {
        self.peers.dial.iter().filter_map(|server_id| self.catalog.member(*server_id))
    }

    /// The servers that are reachable over links that are up, directly or indirectly, including this node.
    pub fn reachable_servers(&self) -> BTreeSet<u32> {
        self.peers.distances.reached(self.config.server_id)
    }

    /// Whether to dial the configured addresses in addition to the planned members. That is the case while no other
    /// member is known, or a member is unreachable. Nodes that join concurrently may have met only each other, and the
    /// path to the known members may lead through a member that is still unknown.
    pub fn wants_seeds(&self) -> bool {
        let me = self.config.server_id;
        let present = self.catalog.members().filter(|member| member.status != MemberStatus::Removed);
        let mut others = present.map(|member| member.server_id).filter(|id| *id != me).peekable();
        others.peek().is_none()
            || others.any(|id| self.peers.distances.hops(me, id).is_none() && !self.peers.cut.contains(&id))
    }

    /// The members whose link an operator took down.
    pub fn cut(&self) -> &BTreeSet<u32> {
        &self.peers.cut
    }

    pub(in crate::replica) fn cut_link(&mut self, tag: RequestTag, server_id: u32) {
        if let Some(refusal) = self.unknown_member(server_id) {
            return self.answer(tag, Err(refusal));
        }
        self.peers.cut.insert(server_id);
        self.peers.links_due = true;
        let links: Vec<LinkId> =
            self.peers.sessions.iter().filter(|(_, s)| s.server_id == server_id).map(|(link, _)| *link).collect();
        links.into_iter().for_each(|link| self.close(link, "the link was cut by an operator"));
        self.answer(tag, Ok(Response::Done));
    }

    pub(in crate::replica) fn heal_link(&mut self, tag: RequestTag, server_id: u32) {
        if let Some(refusal) = self.unknown_member(server_id) {
            return self.answer(tag, Err(refusal));
        }
        self.peers.cut.remove(&server_id);
        self.peers.links_due = true;
        self.answer(tag, Ok(Response::Done));
    }

    fn unknown_member(&self, server_id: u32) -> Option<Refusal> {
        let known = server_id != self.config.server_id && self.catalog.member(server_id).is_some();
        (!known).then_some(Refusal::UnknownMember(server_id))
    }
}
