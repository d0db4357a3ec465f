//! The parameters of a run, which the seed generates before the first event.
//!
//! Swarm testing (Groce et al. 2012): each seed omits some kinds of faults and actions and generates its own rates for
//! the others, because a bug that needs a combination is found only if that combination occurs.

use std::collections::BTreeSet;

use polyarch_model::limits::Limits;
use polyarch_protocol::Durability;

use crate::coordination;
use crate::formation::{self, Formation};
use crate::invariants::links_are_as_planned::Pair;
use crate::ownership;
use crate::redis;
use crate::rng::Rng;
use crate::slow_links::SlowLinks;
use crate::workloads::{WORKLOADS, Workload};

pub use crate::fault::{FAULTS, Fault};

/// The number of events after which a run counts as endless.
const EVENTS_MAX: u64 = 3_000_000;
/// The share of scenarios in which machines may be cloned, per mille.
const CLONES_PERMILLE: u64 = 150;
/// The share of scenarios with log truncation in which donors take seconds for a snapshot, per mille.
const LONG_WALKS_PERMILLE: u64 = 300;
/// The share of scenarios in which some links have limited bandwidth, per mille.
const SLOW_LINKS_PERMILLE: u64 = 150;

/// The part of their logs that nodes remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogRemoval {
    /// Nothing.
    Nothing,
    /// What every member has, once all have joined. No disk is then restored and no state store is lost, because
    /// recovery would need a snapshot.
    WhatAllHave,
    /// The same, and occasionally all log that the store does not need. A member that is missing it needs a snapshot.
    Cuts,
}

/// A kind of topology. Its hubs or links are generated when it is set, from the members at that time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Shape {
    /// Every member with every other.
    Mesh,
    /// Each member with the next.
    Ring,
    /// One hub, which is the first member.
    Star,
    /// One hub, which is one of the named hubs if any is reachable.
    StarWithHubs,
    /// Random links that connect all members.
    Custom,
}

/// The kinds of topologies, with their weights.
pub(crate) const SHAPES: [(Shape, u64); 5] =
    [(Shape::Mesh, 10), (Shape::Ring, 4), (Shape::Star, 2), (Shape::StarWithHubs, 2), (Shape::Custom, 4)];

/// An operator action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Act {
    /// Sets another topology.
    SwitchTopology,
    /// Two operators set two topologies at the same time.
    SwitchTwoTopologies,
    /// Drains a member.
    Drain,
    /// Removes a member by force, usually one that is cut off.
    Remove,
    /// Readmits a drained or removed member.
    Rejoin,
}

/// All operator actions, with their weights.
pub(crate) const ACTS: [(Act, u64); 5] =
    [(Act::SwitchTopology, 4), (Act::SwitchTwoTopologies, 2), (Act::Drain, 3), (Act::Remove, 3), (Act::Rejoin, 6)];

/// What a client of [`Workload::Anything`] does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Reads a key and remembers its context.
    Get,
    /// Writes a key.
    Put,
    /// Deletes a key.
    Delete,
    /// Writes and deletes several keys atomically.
    Batch,
}

/// What a write of such a client replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// Whatever the node holds.
    Held,
    /// Nothing.
    Nothing,
    /// The values of the client's last read.
    Fresh,
    /// The values of an older read of the client.
    Stale,
    /// The values of any client's read, on any node.
    Foreign,
}

/// The parameters of one run. Times are in microseconds unless stated otherwise.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// How many nodes.
    pub nodes: usize,
    /// How many clients.
    pub clients: usize,
    /// The number of completed client operations before all faults end.
    pub operations: usize,
    /// The number of faults before all faults end.
    pub faults: usize,
    /// Keys in each keyspace.
    pub keys: usize,
    /// Kinds of faults with their weights.
    pub fault_kinds: Vec<(Fault, u64)>,
    /// Time between faults.
    pub fault_gap_us: (u64, u64),
    /// The duration of a lasting fault.
    pub fault_lasts_us: (u64, u64),
    /// How long a node stays down.
    pub down_us: (u64, u64),
    /// How many machines there are, and how they are linked at first.
    pub formation: Formation,
    /// The server ids of the machines, in their order in the formation.
    pub order: Vec<u32>,
    /// The pairs that can reach each other, if the network is not fully connected.
    pub reach: Option<BTreeSet<Pair>>,
    /// Whether there is a machine for clones, which run a copy of a disk while the original keeps running.
    pub has_clones: bool,
    /// The topology that is set when the clients start, unless the formation has one.
    pub shape: Shape,
    /// The operator actions, with weights. Many runs have none.
    pub acts: Vec<(Act, u64)>,
    /// The time between two operator actions.
    pub act_gap_us: (u64, u64),
    /// The number of seed nodes, which are the first nodes. A node without a link dials them.
    pub seeds_max: usize,
    /// The number of events after which a run counts as endless.
    pub events_max: u64,
    /// How long messages take.
    pub delay_us: (u64, u64),
    /// How long some messages take.
    pub slow_delay_us: (u64, u64),
    /// How many of 1,000 messages are slow.
    pub slow_permille: u64,
    /// The links with limited bandwidth. They stay slow after all faults have ended.
    pub slow_links: Option<SlowLinks>,
    /// When each node acknowledges.
    pub durability: Vec<Durability>,
    /// How often a node with [`Durability::Interval`] syncs.
    pub sync_interval_us: u64,
    /// When the last node first starts, counted from the start of the clients. It joins the running cluster with an
    /// empty disk. With `None` it starts with the others.
    pub joins_late_us: Option<u64>,
    /// How long a sync takes.
    pub sync_us: (u64, u64),
    /// The maximum number of inputs that share a sync.
    pub inputs_max: u64,
    /// The idle timeout of a link.
    pub link_timeout_us: u64,
    /// Steps of the wall clocks, in milliseconds.
    pub clock_step_ms: u64,
    /// How far wall clocks are off from the start, in milliseconds.
    pub clock_offset_ms: u64,
    /// Time between checkpoints of a node.
    pub checkpoint_gap_us: (u64, u64),
    /// The part of their logs that nodes remove.
    pub log_removal: LogRemoval,
    /// The interval at which nodes report their progress to members without a link, in milliseconds.
    pub progress_interval_ms: u64,
    /// Bytes of a snapshot's part.
    pub part_bytes: usize,
    /// Time between two parts that a donor reads.
    pub walk_gap_us: (u64, u64),
    /// Whether only scripted events happen.
    pub is_scripted: bool,
    /// Bytes of a log segment.
    pub segment_bytes: u64,
    /// Bytes of the log kept in memory.
    pub tail_bytes: usize,
    /// The bytes between two seek points of the log.
    pub mark_bytes: u64,
    /// Bytes of write sets in a feed's group.
    pub feed_group_bytes: usize,
    /// Bytes of write sets that may wait on a link.
    pub feed_waiting_bytes: usize,
    /// What clients of [`Workload::Anything`] do, with weights.
    pub actions: Vec<(Action, u64)>,
    /// What their writes replace, with weights.
    pub choices: Vec<(Choice, u64)>,
    /// Time between two operations of a client.
    pub think_us: (u64, u64),
    /// How many of 1,000 operations follow the previous one immediately.
    pub burst_permille: u64,
    /// The maximum number of concurrent operations of one client.
    pub pipeline: usize,
    /// How many of 1,000 operations a client does on another node than before.
    pub switch_permille: u64,
    /// How many of 1,000 requests carry the session's token.
    pub token_permille: u64,
    /// How many of 1,000 requests or responses are lost.
    pub lost_permille: u64,
    /// Closed epochs that make a base due.
    pub base_epochs_min: usize,
    /// The workloads, with weights. Each client runs one of them throughout.
    pub workloads: Vec<(Workload, u64)>,
    /// Whether only the history checkers run, and no invariant inspects the nodes.
    pub checks_only_history: bool,
    /// The settings of a coordination scenario.
    pub coordination: Option<coordination::Settings>,
    /// The settings of an ownership scenario.
    pub ownership: Option<ownership::Settings>,
    /// The settings of a Redis scenario.
    pub redis: Option<redis::Settings>,
    /// The configuration of every node in a rule scenario.
    pub rules: Option<polyarch_protocol::CoordinationConfig>,
    /// Whether the clients of that scenario are those of a [document scenario](crate::documents).
    pub has_documents: bool,
}

impl Scenario {
    /// Generates a scenario.
    pub fn draw(rng: &mut Rng) -> Self {
        let formation = Formation::draw(rng);
        let nodes = formation.draw_nodes(rng);
        let order = formation::draw_order(rng, nodes);
        let reach = formation.draw_reach(rng, &order);
        let has_clones = rng.chance(CLONES_PERMILLE);
        let log_removal =
            rng.weighted(&[(LogRemoval::Nothing, 45), (LogRemoval::WhatAllHave, 25), (LogRemoval::Cuts, 30)]);
        let is_cut = log_removal == LogRemoval::Cuts;
        let mut fault_kinds = swarm(rng, &FAULTS, 250);
        fault_kinds.retain(|(kind, _)| {
            let has_what_it_takes = *kind != Fault::Clone || (has_clones && reach.is_none());
            has_what_it_takes && kind.happens_with(log_removal)
        });
        // Snapshot scans that outlast partitions, while the keys and the log change.
        let walks_are_long = is_cut && rng.chance(LONG_WALKS_PERMILLE);
        // Segments must be small, or there is nothing to remove.
        let (segment_bytes_max, checkpoint_gaps) = match is_cut {
            true if walks_are_long => (1_500, [((20_000, 150_000), 5), ((50_000, 300_000), 4)]),
            true => (3_000, [((50_000, 300_000), 5), ((200_000, 1_000_000), 4)]),
            false => (16_384, [((50_000, 500_000), 5), ((500_000, 4_000_000), 4)]),
        };
        Self {
            nodes,
            clients: rng.between((3, 8)) as usize,
            operations: rng.between((500, 600)) as usize,
            faults: rng.between((20, 30)) as usize,
            keys: rng.between((1, 4)) as usize,
            fault_kinds,
            log_removal,
            durability: draw_durability(rng, nodes),
            sync_interval_us: rng.weighted(&[(5_000, 2), (100_000, 4), (1_000_000, 2), (4_000_000, 1)]),
            joins_late_us: rng.chance(200).then(|| rng.between((500_000, 10_000_000))),
            has_clones: has_clones && reach.is_none(),
            reach,
            formation,
            order,
            shape: rng.weighted(&SHAPES),
            acts: draw_acts(rng, log_removal),
            act_gap_us: rng.weighted(&[((200_000, 2_000_000), 3), ((1_000_000, 6_000_000), 3)]),
            seeds_max: nodes,
            events_max: EVENTS_MAX,
            is_scripted: false,
            fault_gap_us: rng.weighted(&[((50_000, 800_000), 5), ((200_000, 1_000_000), 4), ((1_000, 200_000), 1)]),
            fault_lasts_us: rng.weighted(&[((50_000, 1_000_000), 4), ((500_000, 6_000_000), 4)]),
            down_us: rng.weighted(&[((1_000, 300_000), 6), ((100_000, 3_000_000), 4)]),
            delay_us: rng.weighted(&[((50, 500), 5), ((500, 20_000), 3), ((10, 100_000), 2)]),
            slow_delay_us: (20_000, rng.between((50_000, 1_500_000))),
            slow_permille: rng.weighted(&[(0, 2), (20, 4), (150, 3)]),
            slow_links: None,
            sync_us: rng.weighted(&[((100, 400), 4), ((1_000, 10_000), 4), ((100, 60_000), 3)]),
            inputs_max: rng.weighted(&[(1, 1), (4, 2), (64, 6)]),
            link_timeout_us: rng.between((300_000, 3_000_000)),
            clock_step_ms: rng.weighted(&[(1, 3), (10, 2), (100, 3), (1_000, 2)]),
            clock_offset_ms: rng.weighted(&[(0, 3), (20, 2), (2_000, 2), (1_700_000, 1)]),
            checkpoint_gap_us: rng.weighted(&checkpoint_gaps),
            segment_bytes: rng.between((1_024, segment_bytes_max)),
            tail_bytes: rng.weighted(&[(0, 3), (1_000, 3), (1 << 20, 3)]),
            mark_bytes: rng.between((200, 4_096)),
            feed_group_bytes: rng.weighted(&[(1, 1), (300, 3), (2_000, 3), (256 << 10, 2)]),
            feed_waiting_bytes: rng.weighted(&[(200, 2), (2_000, 2), (16 << 20, 5)]),
            actions: swarm(rng, &[(Action::Get, 30), (Action::Put, 40), (Action::Delete, 12), (Action::Batch, 18)], 60),
            choices: swarm(
                rng,
                &[
                    (Choice::Held, 25),
                    (Choice::Nothing, 15),
                    (Choice::Fresh, 25),
                    (Choice::Stale, 12),
                    (Choice::Foreign, 25),
                ],
                120,
            ),
            think_us: rng.weighted(&[((1_000, 150_000), 5), ((20_000, 250_000), 4)]),
            burst_permille: rng.weighted(&[(0, 2), (300, 4), (800, 2)]),
            pipeline: rng.between((1, 5)) as usize,
            switch_permille: rng.weighted(&[(0, 1), (100, 3), (500, 3)]),
            token_permille: rng.weighted(&[(0, 1), (300, 2), (1_000, 2)]),
            lost_permille: rng.weighted(&[(0, 3), (20, 3)]),
            progress_interval_ms: rng.weighted(&[(200, 2), (1_000, 4), (5_000, 2)]),
            part_bytes: match walks_are_long {
                true => 1,
                false => rng.weighted(&[(1, 3), (150, 3), (600, 2), (64 << 10, 1)]),
            },
            walk_gap_us: match walks_are_long {
                true => (100_000, 400_000),
                false => rng.weighted(&[((1, 1_000), 3), ((1_000, 100_000), 4), ((50_000, 300_000), 2)]),
            },
            base_epochs_min: rng.weighted(&[(16, 2), (4, 3), (1, 3)]),
            workloads: swarm(rng, &WORKLOADS, 400),
            checks_only_history: false,
            coordination: None,
            ownership: None,
            redis: None,
            rules: None,
            has_documents: false,
        }
    }
}

impl Scenario {
    /// Generates the slow links, which combine with every fault and operator action.
    pub(crate) fn draw_links(&mut self, rng: &mut Rng) {
        self.slow_links = rng.chance(SLOW_LINKS_PERMILLE).then(|| SlowLinks::draw(rng, self.nodes));
    }

    /// Whether it is not a coordination, ownership, Redis or rule scenario.
    pub(crate) fn is_replication(&self) -> bool {
        self.coordination.is_none() && self.ownership.is_none() && self.redis.is_none() && self.rules.is_none()
    }

    /// Restricts the run to the history checkers. Only the invariants can determine what a fault destroyed, so all
    /// faults that destroy data are disabled.
    pub(crate) fn check_only_history(&mut self) {
        self.checks_only_history = true;
        self.fault_kinds.retain(|(kind, _)| !kind.may_destroy());
        self.durability.fill(Durability::Sync);
        self.has_clones = false;
    }

    /// A fault-free scenario for measurements. All links have the same delay, and every other node dials the first.
    pub fn counted(nodes: usize, delay_us: u64) -> Self {
        Self {
            delay_us: (delay_us, delay_us),
            seeds_max: 1,
            events_max: u64::MAX,
            feed_group_bytes: 256 << 10,
            segment_bytes: 1 << 20,
            checkpoint_gap_us: (5_000_000, 6_000_000),
            ..Self::scripted(nodes)
        }
    }

    /// A fault-free scenario in which only scripted events happen.
    pub fn scripted(nodes: usize) -> Self {
        Self {
            nodes,
            clients: 1,
            operations: 0,
            faults: 0,
            keys: 1,
            fault_kinds: Vec::new(),
            fault_gap_us: (0, 0),
            fault_lasts_us: (0, 0),
            down_us: (1_000, 1_000),
            delay_us: (200, 1_000),
            slow_delay_us: (0, 0),
            slow_permille: 0,
            slow_links: None,
            durability: vec![Durability::Sync; nodes],
            sync_interval_us: 0,
            joins_late_us: None,
            formation: Formation::Drawn,
            order: (1..=nodes as u32).collect(),
            reach: None,
            has_clones: false,
            shape: Shape::Mesh,
            acts: Vec::new(),
            act_gap_us: (0, 0),
            seeds_max: nodes,
            events_max: EVENTS_MAX,
            sync_us: (200, 400),
            inputs_max: 16,
            link_timeout_us: 500_000,
            clock_step_ms: 1,
            clock_offset_ms: 0,
            checkpoint_gap_us: (200_000, 400_000),
            log_removal: LogRemoval::Nothing,
            progress_interval_ms: 5_000,
            part_bytes: 64 << 10,
            walk_gap_us: (1_000, 1_000),
            is_scripted: true,
            segment_bytes: 16_384,
            tail_bytes: 1 << 20,
            mark_bytes: 4_096,
            feed_group_bytes: 4_096,
            feed_waiting_bytes: 16 << 20,
            actions: vec![(Action::Get, 1)],
            choices: vec![(Choice::Held, 1)],
            think_us: (0, 0),
            burst_permille: 0,
            pipeline: 1,
            switch_permille: 0,
            token_permille: 0,
            lost_permille: 0,
            base_epochs_min: Limits::default().base_epochs_min,
            workloads: vec![(Workload::Anything, 1)],
            checks_only_history: false,
            coordination: None,
            ownership: None,
            redis: None,
            rules: None,
            has_documents: false,
        }
    }
}

/// In four of five scenarios, every node syncs before it acknowledges. In the others, some or none do.
fn draw_durability(rng: &mut Rng, nodes: usize) -> Vec<Durability> {
    let permille = rng.weighted(&[(0, 16), (600, 3), (1_000, 1)]);
    let drawn = (0..nodes).map(|_| match rng.chance(permille) {
        true => Durability::Interval,
        false => Durability::Sync,
    });
    drawn.collect()
}

/// Half of the scenarios have no operator actions. A removed member may be missing log that all others have, so no
/// member is removed if that log is deleted and no snapshots are sent.
fn draw_acts(rng: &mut Rng, log_removal: LogRemoval) -> Vec<(Act, u64)> {
    let mut acts = match rng.chance(500) {
        true => swarm(rng, &ACTS, 200),
        false => Vec::new(),
    };
    acts.retain(|(act, _)| log_removal != LogRemoval::WhatAllHave || *act != Act::Remove);
    acts
}

/// Omits each of `items` with a probability of `permille`, and generates new weights for the others. The first item
/// always stays, so that the result is not empty.
pub(crate) fn swarm<T: Copy>(rng: &mut Rng, items: &[(T, u64)], permille: u64) -> Vec<(T, u64)> {
    let mut drawn = Vec::new();
    for (at, (item, weight)) in items.iter().enumerate() {
        let stays = !rng.chance(permille);
        let factor = rng.weighted(&[(1, 2), (2, 3), (6, 2)]);
        if stays || at == 0 {
            drawn.push((*item, weight * factor));
        }
    }
    drawn
}

#[cfg(test)]
mod tests {
    use polyarch_model::cluster::topology::Topology;

    use super::*;

    #[test]
    fn half_the_scenarios_have_no_mesh_and_half_have_operator_actions() {
        let mut rng = Rng::new(1);
        let worlds: Vec<Scenario> = (0..1_000).map(|_| Scenario::draw(&mut rng)).collect();
        let of = |is: &dyn Fn(&Scenario) -> bool| worlds.iter().filter(|world| is(world)).count();
        let is_mesh = |world: &Scenario| match world.formation.topology(&world.order) {
            Some(topology) => topology == Topology::Mesh,
            None => world.shape == Shape::Mesh,
        };
        assert!((300..600).contains(&of(&is_mesh)));
        assert!((400..600).contains(&of(&|world| world.acts.is_empty())));
        let removes = |world: &Scenario| world.acts.iter().any(|(act, _)| *act == Act::Remove);
        assert!(of(&removes) > 150);
        assert_eq!(of(&|world| world.log_removal == LogRemoval::WhatAllHave && removes(world)), 0);
    }

    #[test]
    fn most_scenarios_sync_first_and_the_others_are_mixed_or_interval_only() {
        let mut rng = Rng::new(1);
        let worlds: Vec<Vec<Durability>> = (0..1_000).map(|_| Scenario::draw(&mut rng).durability).collect();
        let having = |durability| worlds.iter().filter(|nodes| nodes.contains(&durability)).count();
        let (with_sync, with_interval) = (having(Durability::Sync), having(Durability::Interval));
        assert!((140..260).contains(&with_interval), "{with_interval}");
        assert!((20..100).contains(&(1_000 - with_sync)), "{with_sync}");
        assert!(with_sync + with_interval > 1_050, "{with_sync} + {with_interval}");
    }
}
