//! Link planning: the members to dial and the links to drop.
//!
//! A topology plans links between the *live* members: those that are reachable from this node over links that are up.
//! Two more rules are needed:
//!
//! - **All unreachable members are eventually dialled.** Otherwise the two halves of a broken ring, each a complete
//!   ring, would never reconnect, and a member whose planned links are all broken would stay isolated although others
//!   could reach it. They are dialled one by one, so that a starting node does not open a link to every member only to
//!   close it again. In a large star some sites are always down, so each node dials only one of them at a time.
//! - **An unplanned link is kept if it keeps the live members connected**, and is dropped otherwise. All nodes compute
//!   this in the same way from the shared link graph: planned links first, then the others in order of server ids, each
//!   if it joins two components (Kruskal's algorithm). Once nodes know the same graph, they agree on the links to keep,
//!   and no two nodes each drop the link that the other relies on. Until then, `link_hold_ms` and dialling cover the
//!   difference.
//!
//! A member that does not relay keeps its links, but the others also plan as if it were dead. It can thus return to
//! its place without a gap.
//!
//! The end with the smaller server id drops a link. One end is enough, and if the ends disagree (they may briefly know
//! different topologies) the link has a chance to stay. The other end does not undo the drop. It dials only planned
//! neighbours, whose links are kept, and unreachable members, whose link is kept if it is the only path.
//!
//! A node immediately dials its planned neighbours, both in the plan for the live members and in the plan for all
//! members. It dials one more unreachable member every `dial_next_ms`. In a cluster of more than eight members, a
//! linked node pauses these further dials whenever a member becomes reachable. Otherwise the spokes of a new hub would
//! link to each other, and the floods would overload the cluster.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_model::cluster::topology::{self, Edge, Parts, Topology};

use crate::cluster::link_state::LinkStates;

/// A star with more members is large. Outside its majority, a node keeps dialling this many unreachable members.
const STEADY_DIALS_MAX: usize = 8;

/// When links are opened and closed, in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkTimings {
    /// The interval at which one more unreachable member is dialled, among those that are not planned neighbours.
    /// Default 250.
    pub dial_next_ms: u64,
    /// How long a link must have been unneeded, without interruption, before it is dropped. It has
    /// to be longer than link states take to cross the cluster. Default 3,000.
    pub link_hold_ms: u64,
}

impl Default for LinkTimings {
    fn default() -> Self {
        Self { dial_next_ms: 250, link_hold_ms: 3_000 }
    }
}

/// The input of link planning.
#[derive(Debug)]
pub struct LinkPlanInput<'a> {
    /// All members that may be linked: joining ones too, not removed ones.
    pub members: &'a BTreeSet<u32>,
    /// Members that an operator cut off here: they are not dialled.
    pub cut: &'a BTreeSet<u32>,
    /// The configured topology.
    pub topology: &'a Topology,
    /// The link graph. Its own entry identifies this node and its current links.
    pub states: &'a LinkStates,
    /// Monotonic time, in milliseconds.
    pub now_ms: u64,
}

/// The actions that the link plan requests.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LinkActions {
    /// The members to keep dialling. A member that is no longer listed is not dialled again.
    pub dial: BTreeSet<u32>,
    /// Members whose link to close.
    pub drop: BTreeSet<u32>,
}

/// The link planner and its timers. Update it when anything in [`LinkPlanInput`] has changed, and with each
/// tick, always with the same [`LinkStates`].
#[derive(Debug, Default)]
pub struct LinkPlan {
    /// The last computed view, which makes an update cheap while only the time changes.
    view: Option<View>,
    /// Since when each member has been unreachable.
    unseen_ms: BTreeMap<u32, u64>,
    /// See [`LinkPlan::set_pause`].
    pause_ms: u64,
    /// When the last pause ends.
    resumed_ms: u64,
    /// Since when each of this node's links has been unneeded.
    unneeded_ms: BTreeMap<u32, u64>,
}

impl LinkPlan {
    /// Sets how long a linked node dials only its planned neighbours after a member has become reachable. When a large star
    /// moves to a new hub, the others are about to arrive, and each unplanned link would delay them with more floods.
    pub fn set_pause(&mut self, pause_ms: u64) {
        self.pause_ms = pause_ms;
    }

    /// The members that are reachable only through members that do not relay.
    pub(crate) fn unrelayed(&self) -> impl Iterator<Item = u32> {
        self.view.iter().flat_map(|view| view.unrelayed.iter().copied())
    }

    /// Updates the plan and returns the actions.
    pub fn update(&mut self, input: &LinkPlanInput<'_>, timings: &LinkTimings) -> LinkActions {
        let view = match self.view.take() {
            Some(view) if view.is_of(input) => view,
            _ => View::of(input),
        };
        let waited_ms = |since_ms: u64| input.now_ms.saturating_sub(since_ms);
        let own = input.states.own();
        if own.peers().is_empty() {
            self.resumed_ms = 0;
        } else if self.pause_ms > 0 && self.unseen_ms.keys().any(|id| !view.unseen.contains(id)) {
            self.resumed_ms = input.now_ms.saturating_add(self.pause_ms);
        }
        note_since(&mut self.unseen_ms, &view.unseen, input.now_ms);
        let is_due = |id: &u32, nth: u64| {
            let since_ms = self.unseen_ms[id].max(self.resumed_ms);
            input.now_ms >= self.resumed_ms && waited_ms(since_ms) >= nth.saturating_mul(timings.dial_next_ms)
        };
        let lost = view.lost.iter().filter(|id| !input.cut.contains(id)).zip(0_u64..);
        let is_large_star = matches!(input.topology, Topology::Star { .. }) && view.members.len() > STEADY_DIALS_MAX;
        let mut others: Vec<u32> = lost.filter(|(id, nth)| is_due(id, *nth)).map(|(id, _)| *id).collect();
        if is_large_star {
            others.truncate(if view.has_majority() { 0 } else { STEADY_DIALS_MAX });
            others.extend(view.hubs_to_find(own.server_id));
            let in_turn = view.member_in_turn(input.now_ms / timings.dial_next_ms.max(1) + u64::from(own.server_id));
            // The pause does not apply, because some site of a large star may return in every pause.
            let is_long_gone = |since_ms: &u64| waited_ms(*since_ms) / STEADY_DIALS_MAX as u64 >= timings.dial_next_ms;
            others.extend(in_turn.filter(|id| self.unseen_ms.get(id).is_some_and(is_long_gone)));
        }
        let dial = view.neighbours.iter().chain(&others).filter(|id| !input.cut.contains(id) && !own.names(**id));
        note_since(&mut self.unneeded_ms, &view.unneeded, input.now_ms);
        let drop = view.unneeded.iter().filter(|id| waited_ms(self.unneeded_ms[*id]) >= timings.link_hold_ms);
        let actions = LinkActions { dial: dial.copied().collect(), drop: drop.copied().collect() };
        self.view = Some(view);
        actions
    }
}

/// The part of the plan that depends on the link graph and not on the time.
#[derive(Debug)]
struct View {
    changes: u64,
    members: BTreeSet<u32>,
    topology: Topology,
    /// This node's planned neighbours, among the live members and among all members. If one of the latter returns, it
    /// belongs next to this node.
    neighbours: BTreeSet<u32>,
    /// The unreachable members, including the `unrelayed` ones.
    unseen: BTreeSet<u32>,
    unrelayed: BTreeSet<u32>,
    /// The reachable members that do not relay.
    bypassed: BTreeSet<u32>,
    /// The unreachable members that are not neighbours, in dial order.
    lost: Vec<u32>,
    /// The members whose link this node may drop.
    unneeded: BTreeSet<u32>,
}

impl View {
    fn of(input: &LinkPlanInput<'_>) -> Self {
        let (members, topology) = (input.members.clone(), input.topology.clone());
        let me = input.states.own().server_id;
        let up = input.states.edges();
        let mut live = topology::component(me, &up);
        // A joining node is linked before its record arrives, and is not part of the plan yet.
        live.retain(|id| *id == me || members.contains(id));
        let mut planned = topology.edges(&live);
        let all: BTreeSet<u32> = members.iter().copied().chain([me]).collect();
        let mut wanted = &planned | &topology.edges(&all);
        let bypassed = &input.states.not_relaying() & &live;
        let mut unrelayed = BTreeSet::new();
        if !bypassed.is_empty() {
            let sound =
                up.iter().copied().filter(|edge| !edge.ends().iter().any(|end| bypassed.contains(end))).collect();
            let relayed = &topology::component(me, &sound) & &live;
            let bypass = topology.edges(&relayed);
            planned.extend(kept(&sound, &bypass));
            wanted.extend(bypass.into_iter().chain(topology.edges(&(&all - &bypassed))));
            if !bypassed.contains(&me) {
                unrelayed = &(&live - &relayed) - &bypassed;
            }
        }
        let neighbours = wanted.iter().filter_map(|edge| edge.other(me)).collect();
        let unseen = &(&members - &live) | &unrelayed;
        let mut lost = topology.preference(me, &members);
        lost.retain(|id| unseen.contains(id) && !BTreeSet::contains(&neighbours, id));
        let mut needed = kept(&up, &planned);
        // A link that its other end does not list may be dead in that direction, so the detour around it stays too.
        let is_mutual = |edge: &Edge| edge.other(me).is_none_or(|peer| input.states.lists(peer, me));
        if !up.iter().all(is_mutual) {
            let mutual: BTreeSet<Edge> = up.iter().copied().filter(is_mutual).collect();
            needed.extend(kept(&mutual, &planned));
        }
        let unneeded = unneeded(input, &needed);
        Self {
            changes: input.states.changes(),
            members,
            topology,
            neighbours,
            unseen,
            unrelayed,
            bypassed,
            lost,
            unneeded,
        }
    }

    fn has_majority(&self) -> bool {
        2 * self.unseen.len() < self.members.len()
    }

    /// The unreachable hubs of a star. Only the hubs look for each other once one of them is reachable.
    fn hubs_to_find(&self, me: u32) -> Vec<u32> {
        let Topology::Star { hubs } = &self.topology else { return Vec::new() };
        let has_hub = hubs
            .iter()
            .any(|hub| self.members.contains(hub) && !self.unseen.contains(hub) && !self.bypassed.contains(hub));
        let is_sought = |hub: &u32| self.unseen.contains(hub) && (!has_hub || hubs.contains(&me));
        hubs.iter().copied().filter(is_sought).take(STEADY_DIALS_MAX).collect()
    }

    /// The turns pass over reachable members too, so that few nodes dial a returning site together.
    fn member_in_turn(&self, turn: u64) -> Option<u32> {
        self.members.iter().nth((turn % self.members.len() as u64) as usize).copied()
    }

    fn is_of(&self, input: &LinkPlanInput<'_>) -> bool {
        self.changes == input.states.changes() && self.members == *input.members && self.topology == *input.topology
    }
}

/// The members whose link is unneeded, and may be dropped by this node because it has the smaller server id.
fn unneeded(input: &LinkPlanInput<'_>, kept: &BTreeSet<Edge>) -> BTreeSet<u32> {
    let own = input.states.own();
    // No plan includes a node without a record, and such a node cannot know what the others plan.
    if !input.members.contains(&own.server_id) {
        return BTreeSet::new();
    }
    let may_drop = |id: &&u32| input.members.contains(id) && own.server_id < **id;
    let is_unneeded = |id: &&u32| !kept.contains(&Edge::new(own.server_id, **id));
    own.linked.iter().filter(may_drop).filter(is_unneeded).copied().collect()
}

/// Records since when each of these members has continuously been in the set, and removes all other members.
fn note_since(times: &mut BTreeMap<u32, u64>, ids: &BTreeSet<u32>, now_ms: u64) {
    times.retain(|id, _| ids.contains(id));
    for id in ids {
        times.entry(*id).or_insert(now_ms);
    }
}

/// The links to keep among those that are up: the planned links, and as many others as are needed to connect the
/// components that the planned links leave.
fn kept(up: &BTreeSet<Edge>, planned: &BTreeSet<Edge>) -> BTreeSet<Edge> {
    let mut parts = Parts::default();
    let mut kept: BTreeSet<Edge> = up.intersection(planned).copied().collect();
    kept.iter().for_each(|edge| _ = parts.join(*edge));
    kept.extend(up.difference(planned).filter(|edge| parts.join(**edge)));
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOBODY: [u32; 0] = [];
    use crate::cluster::link_state::{LinkState, LinkStateUpdate};

    /// A node 3 among members 1 to 6.
    struct Node {
        plan: LinkPlan,
        states: LinkStates,
        topology: Topology,
        members: BTreeSet<u32>,
        cut: BTreeSet<u32>,
        version: u64,
    }

    impl Node {
        fn in_a(topology: &str) -> Self {
            Self {
                plan: LinkPlan::default(),
                states: LinkStates::new(3, 1),
                topology: topology.parse().expect("it is one"),
                members: (1..=6).collect(),
                cut: BTreeSet::new(),
                version: 0,
            }
        }

        /// Sets the links that are up in the entire cluster.
        fn see(&mut self, links: &[(u32, u32)]) {
            self.version += 1;
            let linked = |id: u32| -> BTreeSet<u32> {
                links.iter().filter_map(|(one, two)| Edge::new(*one, *two).other(id)).collect()
            };
            let _ = self.states.set_own(&linked(3));
            for server_id in self.members.iter().copied().filter(|id| *id != 3) {
                let linked = linked(server_id).into_iter().collect();
                let entry = LinkState { server_id, boot_id: 1, version: self.version, outdates: None, linked };
                assert_eq!(self.states.take(&entry), LinkStateUpdate::Newer);
            }
        }

        fn at(&mut self, now_ms: u64) -> (Vec<u32>, Vec<u32>) {
            let (members, cut, topology, states) = (&self.members, &self.cut, &self.topology, &self.states);
            let input = LinkPlanInput { members, cut, topology, states, now_ms };
            let actions = self.plan.update(&input, &LinkTimings::default());
            (actions.dial.into_iter().collect(), actions.drop.into_iter().collect())
        }
    }

    #[test]
    fn a_spoke_of_a_large_star_dials_absent_sites_one_at_a_time() {
        let mut node = Node { members: (1..=100).collect(), ..Node::in_a("star:1,2") };
        node.see(&(2..=80).map(|spoke| (1, spoke)).collect::<Vec<_>>());
        let mut dialled = BTreeSet::new();
        for turn in 0..110 {
            let (dial, _) = node.at(turn * 250);
            assert!(dial.len() <= 1, "{dial:?}");
            dialled.extend(dial);
        }
        assert_eq!(dialled, (81..=100).collect());
    }

    #[test]
    fn spokes_that_have_only_each_other_dial_the_hubs_without_a_pause() {
        let mut node = Node { members: (1..=100).collect(), ..Node::in_a("star:1,2") };
        node.plan.set_pause(60_000);
        node.at(0);
        node.see(&[(3, 4)]);
        assert_eq!(node.at(100).0, [1, 2]);
    }

    #[test]
    fn planned_neighbours_are_dialled_immediately_and_the_others_one_by_one_until_they_are_reachable() {
        let mut node = Node::in_a("ring");
        assert_eq!(node.at(0).0, [2, 4, 5], "two neighbours, and the first of the others");
        assert_eq!(node.at(249).0, [2, 4, 5]);
        assert_eq!(node.at(250).0, [1, 2, 4, 5]);
        assert_eq!(node.at(500).0, [1, 2, 4, 5, 6]);
        node.see(&[(3, 4), (4, 5), (5, 6)]);
        assert_eq!(node.at(600).0, [1, 2, 6], "6 is a neighbour while 1 and 2 are not seen");
        node.see(&[(3, 4), (4, 5), (5, 6), (6, 1), (1, 2)]);
        assert_eq!(node.at(700).0, [2]);
    }

    #[test]
    fn a_spoke_of_a_new_hub_waits_while_the_others_arrive() {
        let mut node = Node::in_a("star:1,2");
        node.plan.set_pause(2_000);
        assert_eq!(node.at(0).0, [1, 2]);
        node.see(&[(2, 3)]);
        assert_eq!(node.at(1_000).0, [1]);
        node.see(&[(2, 3), (2, 4)]);
        assert_eq!(node.at(2_500).0, [1]);
        assert_eq!(node.at(4_499).0, [1]);
        assert_eq!(node.at(4_500).0, [1, 5], "the others may be unable to reach the hub");
        node.see(&[(2, 3), (2, 4), (2, 5)]);
        assert_eq!(node.at(4_600).0, [1]);
        node.see(&[]);
        assert_eq!(node.at(4_700).0, [1, 2, 6], "a node without a link does not wait");
    }

    #[test]
    fn a_member_that_was_cut_off_is_not_dialled() {
        let mut node = Node::in_a("mesh");
        node.cut = [2, 6].into();
        assert_eq!(node.at(0).0, [1, 4, 5]);
    }

    #[test]
    fn an_unneeded_link_is_dropped_after_a_while_by_its_smaller_end() {
        let mut node = Node::in_a("ring");
        let ring = [(1, 2), (2, 3), (3, 4), (4, 5), (5, 6), (6, 1)];
        node.see(&[&ring[..], &[(3, 5), (1, 3)]].concat());
        assert_eq!(node.at(100).1, NOBODY);
        assert_eq!(node.at(3_099).1, NOBODY);
        assert_eq!(node.at(3_100).1, [5], "1 drops its own");
        assert_eq!(node.at(3_100).0, NOBODY);
    }

    #[test]
    fn the_hold_time_restarts_when_a_link_is_needed_in_between() {
        let mut node = Node::in_a("ring");
        let ring = [(1, 2), (2, 3), (3, 4), (4, 5), (5, 6), (6, 1), (3, 5)];
        node.see(&ring);
        assert_eq!(node.at(0).1, NOBODY);
        node.see(&ring[1..]);
        assert_eq!(node.at(2_000).1, NOBODY, "3-5 is not needed for that");
        node.see(&[(1, 2), (2, 3), (3, 5), (5, 6), (6, 1)]);
        assert_eq!(node.at(2_500).1, NOBODY, "4 is gone");
        node.see(&ring);
        assert_eq!(node.at(2_600).1, NOBODY);
        assert_eq!(node.at(5_599).1, NOBODY);
        assert_eq!(node.at(5_600).1, [5]);
    }

    #[test]
    fn unplanned_links_are_kept_if_they_connect_components() {
        // The ring is broken at 2-3 and 5-6; 3-6 and 4-6 both repair it.
        let mut node = Node::in_a("ring");
        node.see(&[(1, 2), (3, 4), (4, 5), (6, 1), (3, 6), (4, 6), (3, 5)]);
        assert_eq!(node.at(0), (vec![2], vec![]));
        assert_eq!(node.at(3_000), (vec![2], vec![5]), "3-6 comes first and stays");
    }

    #[test]
    fn a_detour_is_kept_while_the_hub_does_not_hear_this_node() {
        let mut node = Node::in_a("star:1");
        node.see(&[(1, 2), (1, 4), (1, 5), (1, 6), (3, 4)]);
        let _ = node.states.set_own(&[1, 4].into());
        node.at(0);
        assert_eq!(node.at(9_000).1, NOBODY);
        node.see(&[(1, 2), (1, 3), (1, 4), (1, 5), (1, 6), (3, 4)]);
        node.at(10_000);
        assert_eq!(node.at(13_000).1, [4]);
    }

    #[test]
    fn a_joining_member_is_not_dropped_before_all_members_know_it() {
        let mut node = Node::in_a("star:1");
        node.see(&[(1, 2), (1, 3), (1, 4), (1, 5), (1, 6), (3, 9)]);
        let _ = node.states.set_own(&[1, 4, 9].into());
        node.at(0);
        assert_eq!(node.at(3_000).1, [4], "9 is no member yet");
        // A node that has no record itself drops nothing.
        node.members.remove(&3);
        assert_eq!(node.at(9_000).1, NOBODY);
    }
}
