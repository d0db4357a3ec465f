//! The pace and the receivers of flooded link states.
//!
//! A single change crosses the cluster without delay. When many links of a large cluster change together, as after the
//! loss of a hub, a node sends only the newest entry of each server, once per tick.
//!
//! A node forwards an entry only to the peers that the entry does not list, because its author sends it to those. The
//! delay applies in a cluster of more than eight members, after four floods in one tick.

use std::collections::BTreeMap;

use super::Linker;
use crate::cluster::link_state::LinkState;
use crate::replication::LinkId;
use crate::replication::peer::PeerMessage;

/// The floods between two ticks that are not delayed.
const IMMEDIATE_FLOODS_MAX: u32 = 4;
/// The most link states in one message, which must fit a frame even if each lists thousands of links.
const LINK_STATES_PER_MESSAGE: usize = 64;

/// The link states that are not forwarded yet.
#[derive(Debug, Default)]
pub(super) struct Floods {
    /// By server, with the link on which the entry arrived.
    unsent: BTreeMap<u32, (LinkState, Option<LinkId>)>,
    since_tick: u32,
}

impl Floods {
    fn add(&mut self, entry: LinkState, from: Option<LinkId>) {
        self.unsent.insert(entry.server_id, (entry, from));
    }

    /// Removes the entries that may be sent now.
    fn take_due(&mut self) -> Vec<(LinkState, Option<LinkId>)> {
        if self.unsent.is_empty() || self.since_tick >= IMMEDIATE_FLOODS_MAX {
            return Vec::new();
        }
        self.since_tick += 1;
        std::mem::take(&mut self.unsent).into_values().collect()
    }

    fn tick(&mut self) {
        self.since_tick = 0;
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if !self.unsent.is_empty() && self.since_tick < IMMEDIATE_FLOODS_MAX {
            return Err("a link state is held back without a reason");
        }
        Ok(())
    }
}

impl Linker<'_> {
    /// Forwards entries that arrived on a link, or with `None` this server's entry.
    pub(super) fn flood_link_states(&mut self, entries: Vec<LinkState>, from: Option<LinkId>) {
        entries.into_iter().for_each(|entry| self.state.floods.add(entry, from));
        self.send_due_floods();
    }

    pub(super) fn tick_floods(&mut self) {
        self.state.floods.tick();
        self.send_due_floods();
    }

    fn send_due_floods(&mut self) {
        // The floods of a small cluster are cheap, and it settles sooner without a delay.
        if self.state.size_factor == 1 {
            self.state.floods.tick();
        }
        let due = self.state.floods.take_due();
        if due.is_empty() {
            return;
        }
        if self.state.has_many_links() {
            self.state.floods.since_tick = IMMEDIATE_FLOODS_MAX;
        }
        let links: Vec<(LinkId, u32)> =
            self.state.established().map(|(link, session)| (link, session.server_id)).collect();
        for (link, server_id) in links {
            // A server sends its entry to all members that the entry lists. If one of those links fails, it issues another.
            let is_needed = |(entry, from): &&(LinkState, Option<LinkId>)| {
                from.is_none_or(|from| from != link && !entry.names(server_id))
            };
            let entries: Vec<LinkState> = due.iter().filter(is_needed).map(|(entry, _)| entry.clone()).collect();
            self.send_link_states(link, &entries);
        }
    }

    pub(super) fn send_link_states(&mut self, link: LinkId, entries: &[LinkState]) {
        for entries in entries.chunks(LINK_STATES_PER_MESSAGE) {
            self.outbox.send(&self.state.sessions, link, PeerMessage::LinkStates(entries.to_vec()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(server_id: u32, version: u64) -> LinkState {
        LinkState { server_id, boot_id: 1, version, outdates: None, linked: Vec::new() }
    }

    #[test]
    fn a_burst_waits_for_the_tick_and_only_the_newest_entries_are_sent() {
        let mut floods = Floods::default();
        let mut sent = 0;
        for version in 1..=100 {
            floods.add(entry(1, version), None);
            floods.add(entry(2, version), Some(LinkId(7)));
            sent += floods.take_due().len();
            assert_eq!(floods.validate(), Ok(()));
        }
        assert_eq!(sent, 2 * IMMEDIATE_FLOODS_MAX as usize);
        floods.tick();
        assert_eq!(floods.take_due(), [(entry(1, 100), None), (entry(2, 100), Some(LinkId(7)))]);
        assert_eq!(floods.take_due(), []);
    }
}
