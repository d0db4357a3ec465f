//! Link management: link states, and the links to dial and to drop.

use std::collections::BTreeSet;

use polyarch_crdt::Dot;
use polyarch_model::api::Refusal;

use super::rivals::Winners;
use super::twins::UNKNOWN_ADDRESS;
use super::{Linker, Peers};
use crate::cluster::link_state::{Distances, LinkState, LinkStateUpdate, LinkStates};
use crate::replica::Now;
use crate::replication::LinkId;
use crate::replication::plan::LinkPlanInput;

impl Peers {
    pub(in crate::replica) fn link_states(&self) -> &LinkStates {
        &self.link_states
    }

    /// Whether a member is reachable only through members that do not relay.
    pub(in crate::replica) fn is_unrelayed(&self, server_id: u32) -> bool {
        self.link_plan.unrelayed().any(|id| id == server_id)
    }

    /// Whether the links must be planned now. That is the case after a change, and with each tick.
    pub(super) fn take_links_due(&mut self) -> bool {
        std::mem::take(&mut self.links_due)
    }

    pub(super) fn set_silent(&mut self, link: LinkId, is_silent: bool) {
        if let Some(session) = self.sessions.get_mut(&link) {
            self.silence_changed |= session.is_silent != is_silent;
            session.is_silent = is_silent;
        }
    }

    /// Computes the distances again if link states have changed. Returns whether they have.
    pub(super) fn update_distances(&mut self) -> bool {
        let is_outdated = self.distances_of != self.link_states.changes();
        if is_outdated {
            self.distances = Distances::of(&self.link_states);
            self.distances_of = self.link_states.changes();
        }
        is_outdated
    }
}

impl Linker<'_> {
    /// Handles a change of the set of sessions, or of their silence.
    pub(super) fn linked_changed(&mut self) {
        let heard = self.state.established().filter(|(_, session)| !session.is_silent);
        let linked: BTreeSet<u32> = heard.map(|(_, session)| session.server_id).collect();
        if let Some(own) = self.state.link_states.set_own(&linked) {
            self.flood_link_states(vec![own], None);
        }
        self.state.gossip.changed = true;
        self.state.links_due = true;
    }

    /// Stops relaying for a fault that is present, or else resumes when that is due.
    pub(super) fn review_relaying(&mut self, fault: Option<&'static str>, now: Now) {
        let Peers { relaying, lags, link_states, .. } = &mut *self.state;
        let event = match fault {
            Some(reason) => relaying.pause(reason, now.mono_ms),
            None => relaying.resume(lags.values().map(|lag| lag.since_ms), now.mono_ms),
        };
        if let Some((event, own)) = event.zip(link_states.set_relays(!relaying.is_paused())) {
            self.outbox.event(event);
            self.flood_link_states(vec![own], None);
            self.state.links_due = true;
        }
    }

    /// Sends all known link states on a new link.
    pub(super) fn send_all_link_states(&mut self, link: LinkId) {
        let entries: Vec<LinkState> = self.state.link_states.entries().cloned().collect();
        self.send_link_states(link, &entries);
    }

    /// Handles link states from a peer. Planning waits for the next tick, because hundreds of these messages arrive
    /// when a mesh forms.
    pub(super) fn take_link_states(&mut self, from: LinkId, entries: Vec<LinkState>, now: Now) {
        let mut newer = Vec::new();
        let mut winners = Winners::default();
        for entry in entries {
            let has_rival = self.state.link_states.has_rival_of(&entry);
            let update = self.state.link_states.take(&entry);
            if has_rival {
                winners.note(entry.server_id, from, update == LinkStateUpdate::Newer, self.state);
            }
            match update {
                LinkStateUpdate::Newer => newer.push(entry),
                LinkStateUpdate::Stale => {}
                // Sent with the next tick, because two running processes supersede each other endlessly.
                LinkStateUpdate::OwnOutdated { twin, .. } => {
                    self.state.own_outdated = true;
                    if twin {
                        let unknown = || vec![self.config.addresses.join(", "), UNKNOWN_ADDRESS.to_owned()];
                        // The report of a member that saw both processes has better addresses.
                        let addresses = self.state.own_twins().map_or_else(unknown, <[String]>::to_vec);
                        self.hold_as_twin(&addresses, now);
                    }
                }
                LinkStateUpdate::Invalid => {
                    self.close(from, "the peer sent invalid link states");
                    break;
                }
            }
        }
        for (link, authors) in winners.0 {
            let entries = self.state.link_states.entries().filter(|entry| authors.contains(&entry.server_id));
            let entries: Vec<LinkState> = entries.cloned().collect();
            self.send_link_states(link, &entries);
        }
        self.flood_link_states(newer, Some(from));
    }

    /// Chooses the members to dial, and closes the links that the topology does not have.
    pub(super) fn plan(&mut self, now: Now) {
        let input = LinkPlanInput {
            members: &self.catalog.present(),
            cut: &self.state.cut,
            topology: self.catalog.topology(),
            states: &self.state.link_states,
            now_ms: now.mono_ms,
        };
        // Link states have to cross the cluster before a link is dropped, however slow the links are.
        let delay_ms = self.state.sessions.values().map(|session| session.pace.delay_ms_max()).max().unwrap_or(0);
        let mut timings = self.config.timings.links.clone();
        timings.link_hold_ms = timings.link_hold_ms.max(delay_ms);
        self.state.link_plan.set_pause(timings.dial_next_ms.saturating_mul(self.state.size_factor.pow(2) - 1));
        timings.dial_next_ms = timings.dial_next_ms.saturating_mul(self.state.size_factor);
        let actions = self.state.link_plan.update(&input, &timings);
        self.state.dial = actions.dial;
        self.state.dial.extend(self.handoff_targets_to_dial());
        let unreadable: Vec<u32> =
            self.state.dial.iter().copied().filter(|id| self.state.is_unreadable(*id, now)).collect();
        unreadable.iter().for_each(|id| _ = self.state.dial.remove(id));
        self.drop_links_to(|server_id| actions.drop.contains(&server_id));
    }

    /// The plan of a restricted site, which dials these members and drops no link.
    pub(super) fn follow(&mut self, mut hubs: BTreeSet<u32>, now: Now) {
        let state = &mut *self.state;
        hubs.retain(|id| {
            !state.link_states.own().names(*id) && !state.cut.contains(id) && !state.is_unreadable(*id, now)
        });
        state.dial = hubs;
    }

    /// Closes the links to members that are not planned, except those that a catch-up needs.
    fn drop_links_to(&mut self, is_unplanned: impl Fn(u32) -> bool) {
        // Whichever end is catching up may be missing the topology itself. The link would then be dialled again, the feeds
        // would start over, and on a slow link they would never finish.
        let is_missing = |dot: Dot| !self.durable.applied.includes(dot) && !self.state.quarantine.contains(dot.origin);
        let dropped = self.state.sessions.iter().filter(|(_, session)| {
            is_unplanned(session.server_id)
                && !session.serves_catch_up()
                && !session.first_applied.as_ref().is_some_and(|first| first.iter().any(is_missing))
        });
        let links: Vec<LinkId> =
            dropped.map(|(link, _)| *link).filter(|link| !self.state.carries_snapshot(*link)).collect();
        for link in links {
            self.close(link, "the topology has no such link");
        }
    }

    /// The handoff targets to dial while this member is draining and has no link to a member that stays, for example in
    /// a star whose hub is draining. The topology does not plan such a link, so it is short-lived.
    fn handoff_targets_to_dial(&self) -> Vec<u32> {
        let stays = |id: u32| self.catalog.member(id).is_some_and(|member| member.status.takes_writes());
        if !self.membership.is_draining() || self.state.established().any(|(_, session)| stays(session.server_id)) {
            return Vec::new();
        }
        self.catalog.present().into_iter().filter(|id| stays(*id) && !self.state.cut.contains(id)).collect()
    }

    /// The link work of each tick.
    pub(super) fn tick(&mut self, now: Now) {
        if std::mem::take(&mut self.state.silence_changed) {
            self.linked_changed();
        }
        self.tick_floods();
        if std::mem::take(&mut self.state.own_outdated) {
            self.flood_link_states(vec![self.state.link_states.own().clone()], None);
        }
        self.state.links_due = true;
        let members = self.catalog.present();
        self.state.unreadable.retain(|server_id, held| held.until_ms > now.mono_ms || members.contains(server_id));
        let linked: BTreeSet<u32> = self.state.established().map(|(_, session)| session.server_id).collect();
        self.state.twins.expire(&linked, now);
        self.state.rejections.expire(now);
    }

    /// Closes the links to a member, and accepts none until [`Linker::heal`].
    pub(super) fn cut(&mut self, server_id: u32) -> Result<(), Refusal> {
        self.check_other_member(server_id)?;
        self.state.cut.insert(server_id);
        self.state.links_due = true;
        let links: Vec<LinkId> =
            self.state.sessions.iter().filter(|(_, s)| s.server_id == server_id).map(|(link, _)| *link).collect();
        links.into_iter().for_each(|link| self.close(link, "the link was cut by an operator"));
        Ok(())
    }

    pub(super) fn heal(&mut self, server_id: u32) -> Result<(), Refusal> {
        self.check_other_member(server_id)?;
        self.state.cut.remove(&server_id);
        self.state.links_due = true;
        Ok(())
    }

    fn check_other_member(&self, server_id: u32) -> Result<(), Refusal> {
        if server_id == self.config.server_id || self.catalog.member(server_id).is_none() {
            return Err(Refusal::UnknownMember(server_id));
        }
        Ok(())
    }
}
