//! Link-state routing: the cluster-wide graph of links that are up.
//!
//! Every node floods one entry, the list of members that it has links to ([`LinkState`]), and keeps the newest entry of
//! every other node ([`LinkStates`]). A link counts when both ends list each other, so a dead node's last entry does no
//! harm and needs no timeout.
//!
//! `flood.rs` describes flooding, and how a restarted node supersedes its old entry. An entry that
//! [`LinkStates::take`] reports as [`LinkStateUpdate::Newer`] is forwarded. All
//! [`LinkStates::entries`] are sent on each new link, in both directions.
//!
//! If there are too many entries of unknown servers, further ones are dropped. That only costs a detour: a member that
//! appears unreachable is dialled, and sends its entry again.

use std::collections::BTreeSet;

use polyarch_model::cluster::topology::{self, Edge};
use serde::{Deserialize, Serialize};

use crate::cluster::flood::{self, Entry, FloodUpdate, Flooded};

/// In [`LinkState::linked`], the mark of a server that does not relay.
const NO_RELAY: u32 = 0;

/// The members that one server reports links to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkState {
    /// The server.
    pub server_id: u32,
    /// Its process.
    pub boot_id: u128,
    /// Increases with each change, from 1.
    pub version: u64,
    /// The other process of this server id whose entry this process last had to supersede.
    ///
    /// It distinguishes a second running process from a terminated one: an entry that supersedes *this* process was
    /// issued by a process that was alive after this one started. Counting how often another process's entry was newer
    /// proves nothing. A terminated process may have left several entries, each newer than the last, in parts of the
    /// cluster that become reachable one after the other.
    pub outdates: Option<u128>,
    /// The members to which it has an established link that is not silent, sorted and without duplicates. A server that
    /// does not relay also lists 0, which is no member. Releases before 0.8 forward that mark, and otherwise ignore it.
    pub linked: Vec<u32>,
}

impl LinkState {
    /// Most links of one server.
    pub const LINKED_MAX: usize = 4_096;

    /// The highest version that is accepted. The maximum integer could never be superseded, and counting never
    /// approaches this limit.
    pub const VERSION_MAX: u64 = flood::VERSION_MAX;

    /// The members to which the server has a link.
    pub fn peers(&self) -> &[u32] {
        self.linked.strip_prefix(&[NO_RELAY]).unwrap_or(&self.linked)
    }

    /// Whether other members may rely on the server to pass on their write sets.
    pub fn relays(&self) -> bool {
        !self.names(NO_RELAY)
    }

    fn set_relays(&mut self, relays: bool) {
        self.linked.retain(|id| *id != NO_RELAY);
        if !relays {
            self.linked.insert(0, NO_RELAY);
        }
    }

    /// The entry that [`LinkStates::set_relays`] would issue after this one to stop relaying.
    #[must_use]
    pub fn without_relaying(mut self) -> Self {
        self.version = (self.version + u64::from(self.relays())).min(Self::VERSION_MAX);
        self.set_relays(false);
        self
    }

    /// Whether the entry lists a link to the server.
    pub fn names(&self, server_id: u32) -> bool {
        self.linked.binary_search(&server_id).is_ok()
    }
}

impl Entry for LinkState {
    fn server_id(&self) -> u32 {
        self.server_id
    }

    fn boot_id(&self) -> u128 {
        self.boot_id
    }

    fn version(&self) -> u64 {
        self.version
    }

    fn set_version(&mut self, version: u64) {
        self.version = version;
    }

    fn is_valid(&self) -> bool {
        let ascends = self.linked.is_sorted_by(|one, two| one < two);
        ascends && self.linked.len() <= Self::LINKED_MAX && !self.names(self.server_id)
    }
}

/// The result of receiving an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum LinkStateUpdate {
    /// The entry is newer than the known one. Forward it on all other links.
    Newer,
    /// The entry contains nothing new.
    Stale,
    /// The entry is this server's, and not older than the last that this process issued.
    OwnOutdated {
        /// This process's entry, which now supersedes the received one. Send it on all links, but no more often than
        /// other changes: two running processes of one server id supersede each other endlessly.
        own: LinkState,
        /// Whether the issuing process had read an entry of this process, which proves that two processes ran
        /// concurrently under one server id. While both run, each detects this again whenever the other supersedes its
        /// entry.
        twin: bool,
    },
    /// The entry is invalid and was ignored. Its sender has a bug or is malicious.
    Invalid,
}

/// The newest entry of each server, including this server.
#[derive(Debug, Clone)]
pub struct LinkStates {
    entries: Flooded<LinkState>,
    changes: u64,
}

impl LinkStates {
    /// The initial state of a process, which has no links.
    pub fn new(server_id: u32, boot_id: u128) -> Self {
        let own = LinkState { server_id, boot_id, version: 1, outdates: None, linked: Vec::new() };
        Self { entries: Flooded::new(own), changes: 0 }
    }

    /// This server's entry.
    pub fn own(&self) -> &LinkState {
        self.entries.own()
    }

    /// All entries, starting with this server's. They are sent on each new link.
    pub fn entries(&self) -> impl Iterator<Item = &LinkState> {
        self.entries.entries()
    }

    /// Increases whenever an edge may have changed. Derived values, such as [`Distances`], are valid while it stays the
    /// same.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Sets the members to which this process has established links. If they changed, returns the entry to send on all
    /// links.
    pub fn set_own(&mut self, linked: &BTreeSet<u32>) -> Option<LinkState> {
        let own = self.own();
        let others = linked.iter().copied().filter(|id| *id != own.server_id);
        let mark = (!own.relays()).then_some(NO_RELAY);
        let linked: Vec<u32> = mark.into_iter().chain(others).take(LinkState::LINKED_MAX).collect();
        if linked == own.linked {
            return None;
        }
        self.entries.revise(|own| own.linked = linked);
        self.changes += 1;
        Some(self.own().clone())
    }

    /// Sets whether this process relays. If that changed, returns the entry to send on all links.
    pub fn set_relays(&mut self, relays: bool) -> Option<LinkState> {
        if self.own().relays() == relays {
            return None;
        }
        self.entries.revise(|own| own.set_relays(relays));
        self.changes += 1;
        Some(self.own().clone())
    }

    /// The servers whose last entry states that they do not relay.
    pub fn not_relaying(&self) -> BTreeSet<u32> {
        self.entries().filter(|entry| !entry.relays()).map(|entry| entry.server_id).collect()
    }

    /// See [`Flooded::has_rival_of`].
    pub(crate) fn has_rival_of(&self, entry: &LinkState) -> bool {
        self.entries.has_rival_of(entry)
    }

    /// Handles an entry that a peer issued or forwarded.
    pub fn take(&mut self, entry: &LinkState) -> LinkStateUpdate {
        match self.entries.take(entry) {
            FloodUpdate::Newer => {
                self.changes += 1;
                LinkStateUpdate::Newer
            }
            FloodUpdate::Stale => LinkStateUpdate::Stale,
            FloodUpdate::OwnOutdated => self.outdate(entry),
            FloodUpdate::Invalid => LinkStateUpdate::Invalid,
        }
    }

    /// Supersedes an entry of this server. An entry that was forged with the maximum version cannot be superseded;
    /// feeds then fall back on their stall rule.
    fn outdate(&mut self, entry: &LinkState) -> LinkStateUpdate {
        let boot_id = self.own().boot_id;
        let foreign = entry.boot_id != boot_id;
        self.entries.supersede(entry.version, |own| {
            if foreign {
                own.outdates = Some(entry.boot_id);
            }
        });
        self.changes += 1;
        LinkStateUpdate::OwnOutdated { own: self.own().clone(), twin: foreign && entry.outdates == Some(boot_id) }
    }

    /// Sets the current members. Entries of removed members do not count. Some entries of unknown servers are kept,
    /// because those servers may be joining.
    pub fn retain(&mut self, members: &BTreeSet<u32>) {
        if self.entries.retain(members) {
            self.changes += 1;
        }
    }

    /// The links that are up. A link between other servers counts if both ends list it. This server's links always
    /// count, because the other end's entry may still be in flight.
    pub fn edges(&self) -> BTreeSet<Edge> {
        let me = self.own().server_id;
        let own = self.own().peers().iter().map(|id| Edge::new(me, *id));
        let both = |one: u32, two: u32| self.entries.other(two).is_some_and(|entry| entry.names(one));
        let others = self.entries.others().flat_map(|entry| {
            let later = entry.linked.iter().filter(|id| **id > entry.server_id && both(entry.server_id, **id));
            later.map(|id| Edge::new(entry.server_id, *id))
        });
        own.chain(others).collect()
    }

    /// Whether the entry of another server lists a link to `peer`.
    pub fn lists(&self, server_id: u32, peer: u32) -> bool {
        self.entries.other(server_id).is_some_and(|entry| entry.names(peer))
    }

    /// The servers that are reachable from `of`, including `of`.
    pub fn component(&self, of: u32) -> BTreeSet<u32> {
        topology::component(of, &self.edges())
    }
}

/// The number of hops between any two servers.
///
/// The caller computes it when link states change and caches it, because feeds are planned with every tick.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Distances {
    /// The server ids, sorted.
    ids: Vec<u32>,
    /// One for each id.
    rows: Vec<Row>,
}

/// The distances from one server.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Row {
    /// One hop count for each id; [`UNREACHED`] if there is no path.
    Hops(Vec<u32>),
    /// All paths lead through the only neighbour, which has this index. A star thus needs a single row.
    Leaf(usize),
}

const UNREACHED: u32 = u32::MAX;

impl Distances {
    /// Computes the distances over the links that are up.
    pub fn of(states: &LinkStates) -> Self {
        let edges = states.edges();
        let ids: BTreeSet<u32> = edges.iter().flat_map(|edge| edge.ends()).collect();
        let ids: Vec<u32> = ids.into_iter().collect();
        let index = |id: u32| ids.binary_search(&id).expect("every end is among them");
        let mut neighbours = vec![Vec::new(); ids.len()];
        for [one, two] in edges.iter().map(|edge| edge.ends().map(index)) {
            neighbours[one].push(two);
            neighbours[two].push(one);
        }
        let row = |from: usize| match neighbours[from][..] {
            [only] if neighbours[only].len() > 1 => Row::Leaf(only),
            _ => Row::Hops(breadth_first(from, &neighbours)),
        };
        let rows = (0..ids.len()).map(row).collect();
        Self { ids, rows }
    }

    /// The number of links on the shortest path between two servers: 0 from a server to itself, and `None` if no path
    /// is known.
    pub fn hops(&self, from: u32, to: u32) -> Option<u32> {
        if from == to {
            return Some(0);
        }
        let hops = self.hops_by_index(self.index(from)?, self.index(to)?);
        (hops != UNREACHED).then_some(hops)
    }

    /// The servers that are reachable from a server, including that server.
    pub fn reached(&self, from: u32) -> BTreeSet<u32> {
        let Some(from) = self.index(from) else { return [from].into() };
        let reached = self.ids.iter().enumerate().filter(|(to, _)| self.hops_by_index(from, *to) != UNREACHED);
        reached.map(|(_, id)| *id).collect()
    }

    /// Whether a path from `own` to a third server may begin with `peer`. It cannot if the peer has no other link.
    pub(crate) fn leads_further(&self, own: u32, peer: u32) -> bool {
        self.index(peer).is_some_and(|peer| !matches!(self.rows[peer], Row::Leaf(only) if self.ids[only] == own))
    }

    fn index(&self, id: u32) -> Option<usize> {
        self.ids.binary_search(&id).ok()
    }

    fn hops_by_index(&self, from: usize, to: usize) -> u32 {
        match &self.rows[from] {
            Row::Hops(hops) => hops[to],
            Row::Leaf(only) => self.hops_by_index(*only, to).saturating_add(1),
        }
    }
}

fn breadth_first(from: usize, neighbours: &[Vec<usize>]) -> Vec<u32> {
    let mut hops = vec![UNREACHED; neighbours.len()];
    hops[from] = 0;
    let mut reached = vec![from];
    let mut next = 0;
    while let Some(at) = reached.get(next).copied() {
        next += 1;
        for neighbour in &neighbours[at] {
            if hops[*neighbour] == UNREACHED {
                hops[*neighbour] = hops[at] + 1;
                reached.push(*neighbour);
            }
        }
    }
    hops
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::flood::UNKNOWN_SERVERS_MAX;

    fn entry(server_id: u32, boot_id: u128, version: u64, linked: &[u32]) -> LinkState {
        LinkState { server_id, boot_id, version, outdates: None, linked: linked.to_vec() }
    }

    fn states(own: &[u32], others: &[(u32, &[u32])]) -> LinkStates {
        let mut states = LinkStates::new(1, 100);
        let _ = states.set_own(&own.iter().copied().collect());
        for (id, linked) in others {
            assert_eq!(states.take(&entry(*id, 1, 1, linked)), LinkStateUpdate::Newer);
        }
        states
    }

    #[test]
    fn a_link_counts_when_both_ends_name_each_other_or_one_end_is_here() {
        let states = states(&[2, 3], &[(2, &[1, 4]), (3, &[]), (4, &[2, 5]), (5, &[])]);
        let edges: Vec<String> = states.edges().iter().map(Edge::to_string).collect();
        assert_eq!(edges, ["1-2", "1-3", "2-4"], "5 has gone, 3 has not yet said that it has a link");
        assert_eq!(states.component(4), [1, 2, 3, 4].into());
        assert_eq!(states.component(5), [5].into());
        let distances = Distances::of(&states);
        let to_four: Vec<_> = (1..=6).map(|id| distances.hops(id, 4)).collect();
        assert_eq!(to_four, [Some(2), Some(1), Some(3), Some(0), None, None]);
        assert_eq!(Distances::default().hops(6, 6), Some(0));
        for id in 1..=6 {
            assert_eq!(distances.reached(id), states.component(id), "{id}");
        }
    }

    #[test]
    fn an_entry_is_forwarded_once() {
        let mut states = LinkStates::new(1, 100);
        assert_eq!(states.take(&entry(2, 7, 3, &[1])), LinkStateUpdate::Newer);
        let changes = states.changes();
        assert_eq!(states.take(&entry(2, 7, 3, &[1])), LinkStateUpdate::Stale);
        assert_eq!(states.take(&entry(2, 9, 2, &[1])), LinkStateUpdate::Stale);
        assert_eq!(states.changes(), changes);
        assert_eq!(states.take(&entry(2, 8, 3, &[])), LinkStateUpdate::Newer, "two processes: the boot id decides");
        assert_eq!(states.take(&entry(2, 7, 4, &[])), LinkStateUpdate::Newer);
        assert_eq!(states.set_own(&[].into()), None);
        assert_eq!(states.set_own(&[2].into()).map(|own| own.version), Some(2));
        assert_eq!(states.set_own(&[2].into()), None);
    }

    #[test]
    fn invalid_entries_are_ignored() {
        let mut states = LinkStates::new(1, 100);
        let many: Vec<u32> = (10..10 + LinkState::LINKED_MAX as u32 + 1).collect();
        let version = LinkState::VERSION_MAX + 1;
        for unsound in [
            entry(2, 1, 1, &many),
            entry(2, 1, 1, &[4, 3]),
            entry(2, 1, 1, &[3, 3]),
            entry(2, 1, 1, &[2]),
            entry(2, 1, 0, &[]),
            entry(2, 1, version, &[]),
            entry(1, 1, u64::MAX, &[]),
        ] {
            assert_eq!(states.take(&unsound), LinkStateUpdate::Invalid);
        }
        assert_eq!(states.entries().count(), 1);
        assert!(matches!(states.take(&entry(1, 1, LinkState::VERSION_MAX, &[])), LinkStateUpdate::OwnOutdated { .. }));
        assert_eq!(states.set_own(&[2].into()).map(|own| own.version), Some(LinkState::VERSION_MAX));
    }

    #[test]
    fn entries_of_removed_members_are_dropped_and_those_of_joining_members_wait_for_their_record() {
        let mut states = states(&[2, 9], &[(2, &[1]), (3, &[2]), (9, &[1])]);
        states.retain(&[1, 2, 3].into());
        assert_eq!(states.component(1), [1, 2, 9].into(), "9 is joining");
        states.retain(&[1, 2, 3, 9].into());
        states.retain(&[1, 2, 9].into());
        let kept: Vec<u32> = states.entries().map(|entry| entry.server_id).collect();
        assert_eq!(kept, [1, 2, 9]);
        for id in 900..2_000 {
            let _ = states.take(&entry(id, 1, 1, &[]));
        }
        assert_eq!(states.entries().count(), 3 + UNKNOWN_SERVERS_MAX);
        states.retain(&(1..=2_000).collect());
        assert_eq!(states.take(&entry(1_999, 1, 1, &[])), LinkStateUpdate::Newer, "a member has its place");
    }

    /// The record of a member's removal may arrive after the entry that it issued since its readmission, and that entry
    /// is not sent again.
    #[test]
    fn the_entry_of_a_member_counts_again_after_its_readmission() {
        let mut states = states(&[2], &[(2, &[1, 4]), (4, &[2])]);
        states.retain(&[1, 2, 4].into());
        let before = states.changes();
        states.retain(&[1, 2].into());
        assert_eq!(states.component(1), [1, 2].into());
        states.retain(&[1, 2, 4].into());
        assert_eq!(states.component(1), [1, 2, 4].into());
        assert!(states.changes() > before + 1, "plans are made anew");
    }

    /// Entries of a terminated process do not indicate a duplicate server id, even in several parts of the cluster.
    #[test]
    fn a_restarted_process_supersedes_its_old_entries_without_an_alarm() {
        let mut states = LinkStates::new(1, 100);
        for version in [5, 9, 9, 20] {
            let taken = states.take(&entry(1, 77, version, &[2]));
            let own = states.own().clone();
            match taken {
                LinkStateUpdate::OwnOutdated { own: issued, twin: false } => {
                    assert_eq!((issued, own.version), (own, version + 1));
                }
                taken => assert_eq!((taken, own.version), (LinkStateUpdate::Stale, 10)),
            }
        }
        assert_eq!(states.own().outdates, Some(77));
        let echo = states.own().clone();
        assert_eq!(states.take(&echo), LinkStateUpdate::Stale);
        // This machine was reverted together with its memory, so it is the same process.
        let before = entry(1, 100, 40, &[3]);
        assert!(matches!(states.take(&before), LinkStateUpdate::OwnOutdated { own, twin: false } if own.version == 41));
    }

    #[test]
    fn two_running_processes_of_one_server_id_detect_each_other() {
        let mut twins = [LinkStates::new(1, 100), LinkStates::new(1, 200)];
        let mut forwarded = [0; 2];
        let mut sent = twins[0].own().clone();
        for turn in 1..=10 {
            let to = turn % 2;
            match twins[to].take(&sent) {
                LinkStateUpdate::OwnOutdated { own, twin } => {
                    sent = own;
                    forwarded[to] += usize::from(twin);
                }
                taken => assert_eq!((turn, taken), (1, LinkStateUpdate::Stale)),
            }
        }
        assert_eq!(forwarded, [5, 4], "each time but the first, when it might be a process that is gone");
        // One process is stopped. The restart of the other is not a duplicate.
        let mut restarted = LinkStates::new(1, 300);
        for old in &twins {
            let taken = restarted.take(old.own());
            assert!(!matches!(taken, LinkStateUpdate::OwnOutdated { twin: true, .. }));
        }
    }
}
