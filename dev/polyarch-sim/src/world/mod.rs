//! One run: nodes, network, clients and faults on one virtual clock.
//!
//! Events happen in the order of their times, and simultaneous events in the order in which they were scheduled.
//! Everything else is generated from the seed, so the seed determines the run.

mod bad_days;
mod bottleneck;
mod checking;
mod clients;
mod clones;
mod coordination;
mod counted;
mod damage;
mod documents;
mod faults;
mod handovers;
mod happened;
mod images;
mod links;
mod meter;
mod network;
mod nodes;
mod operators;
mod ownership;
mod queue;
mod redis;
mod repairs;
mod rules;
mod scripted;
mod snapshots;
mod star;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use polyarch_crdt::{ClusterKey, Origin, Record};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::ledger::Settled;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::replication::snapshot::SnapshotId;
use polyarch_protocol::Durability;
use polyarch_protocol::peer::ClusterId;
use polyarch_store::state::{ScanBudget, ScanRange};

use crate::case::Case;
use crate::client_history::{COUNTER, ClientHistory, DOC, LWW, MV};
use crate::coordination::Outcome;
use crate::coverage::{self, Kind, Times};
use crate::disk::Devices;
use crate::evidence::Evidence;
use crate::fault::Fault;
use crate::formation::Formation;
use crate::history::History;
use crate::invariants::equal_applied_sets_equal_digests::{self, Digests};
use crate::invariants::lost_own_is_told::Reported;
use crate::invariants::{
    Checked, Violation, acked_is_durable, believed_was_had, converges, full_disk_is_survived, interval_loses_a_suffix,
    ledger_tells_each_conflict, no_lost_sibling, register_shows_unsuperseded,
};
use crate::node::{Node, WallClock};
use crate::registers::{FieldKey, Registers, Seen, shown_of};
use crate::rng::Rng;
use crate::scenario::{Act, LogRemoval, Scenario};
use crate::trace::{Sink, Trace};
use crate::workloads::Workload;
use clients::Client;
pub use happened::{Drawn, RecordedEvent};
use meter::Meter;
use network::{Network, Parcel};
use operators::Operators;
use queue::Queue;
pub(crate) use redis::Published;
pub use repairs::Salvaging;
pub use scripted::Replace;
pub use snapshots::Snapshots;
use streams::Streams;

/// The cluster's id in every run.
pub(crate) const CLUSTER: ClusterId = ClusterId(0x9019_a7c4);
/// How long nodes have, after all faults ended, until they must be equal.
const CONVERGENCE_BOUND_MS: u64 = 30_000;
/// The bound if logs are truncated, or restarted by a repair. All nodes may then need snapshots of each other, and each
/// merge ends the snapshots that its node is sending.
const CONVERGENCE_BY_SNAPSHOTS_BOUND_MS: u64 = 60_000;
/// The virtual time after which a run counts as endless.
const RUN_MAX_US: u64 = 900_000_000;
/// The longest time until a sound member relays again.
const PROBATION_MAX_US: u64 = 80_000_000;
/// How long all nodes must stay equal and linked as planned to count as converged.
const REST_US: u64 = 1_000_000;

/// The statistics of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// The hash of the trace.
    pub trace_hash: u64,
    /// Completed client operations.
    pub operations: usize,
    /// How many machines there were, and how they were linked at first.
    pub formation: Option<Formation>,
    /// Whether the network was not fully connected.
    pub is_reach_limited: bool,
    /// Faults that happened, by kind.
    pub faults: BTreeMap<Fault, usize>,
    /// Operator actions, by kind.
    pub acts: BTreeMap<Act, usize>,
    /// Responses to clients, by workload.
    pub workloads: BTreeMap<Workload, usize>,
    /// What the mechanisms of a coordination scenario did.
    pub outcomes: BTreeMap<Outcome, usize>,
    /// What the mechanisms of an ownership scenario did.
    pub ownership_outcomes: BTreeMap<crate::ownership::Outcome, usize>,
    /// What the mechanisms of a Redis scenario did.
    pub redis_outcomes: BTreeMap<crate::redis::Outcome, usize>,
    /// What the rules of a rule scenario did.
    pub rule_outcomes: BTreeMap<crate::rules::Outcome, usize>,
    /// Times that all others knew of a member's removal.
    pub removals: usize,
    /// The kinds of events that the scenario selected, and how often they occurred.
    pub kinds: BTreeMap<Kind, Times>,
    /// The topology in the end.
    pub topology: String,
    /// Acknowledged writes.
    pub acked: usize,
    /// Write sets applied, over all nodes.
    pub applied: usize,
    /// Acknowledged writes that were lost in crashes under interval durability.
    pub acked_and_lost: usize,
    /// Write sets that another node had when the last one joined late, its disk empty.
    pub joined_after: usize,
    /// Log segments removed.
    pub segments_removed: usize,
    /// Log segments that were deleted even if a member was missing them.
    pub segments_cut: usize,
    /// Log segments that were removed while the node had no link to some member.
    pub segments_removed_from_afar: usize,
    /// Bases that were published, as far as one node knew in the end.
    pub bases: usize,
    /// The outcomes of snapshots.
    pub snapshots: SnapshotReport,
    /// Power cuts that left a partial write in a file.
    pub torn: usize,
    /// Those of them that kept a page and lost an earlier one.
    pub reordered: usize,
    /// Repairs, by whether they kept the records.
    pub repairs: BTreeMap<bool, usize>,
    /// Times that a salvage was completely applied.
    pub salvages_applied: usize,
    /// Times a node started.
    pub starts: usize,
    /// Milliseconds of virtual time.
    pub virtual_ms: u64,
    /// Events.
    pub events: u64,
}

/// The outcomes of the snapshots in a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SnapshotReport {
    /// Fetches begun.
    pub begun: usize,
    /// Fetches that resumed an earlier one.
    pub resumed: usize,
    /// Snapshots that nodes could not fetch or merge.
    pub failed: usize,
    /// Snapshots merged.
    pub joined: usize,
    /// Processes that ended while they fetched, merged or sent a snapshot.
    pub crashes_within: usize,
}

impl std::ops::AddAssign for SnapshotReport {
    fn add_assign(&mut self, other: Self) {
        self.begun += other.begun;
        self.resumed += other.resumed;
        self.failed += other.failed;
        self.joined += other.joined;
        self.crashes_within += other.crashes_within;
    }
}

impl Report {
    /// How many faults happened.
    pub fn fault_count(&self) -> usize {
        self.faults.values().sum()
    }
}

/// A run.
pub struct World {
    scenario: Scenario,
    /// The case, which selects among the generated events.
    case: Case,
    /// The omittable events that happened.
    happened: Vec<RecordedEvent>,
    /// When all faults ended.
    healed_at_us: Option<u64>,
    /// The random stream of the current event.
    rng: Rng,
    streams: Streams,
    now_us: u64,
    queue: Queue,
    trace: Trace,
    nodes: Vec<Node>,
    network: Network,
    clients: Vec<Client>,
    history: History,
    digests: Digests,
    phase: Phase,
    keyspaces: Vec<Keyspace>,
    /// The clients' requests and responses.
    client_history: ClientHistory,
    /// What their contexts name, by the number of the read.
    contexts: BTreeMap<usize, clients::Remembered>,
    /// Some wall clock was off by more than half an hour, at some time.
    clocks_were_far_off: bool,
    cluster_key: ClusterKey,
    is_founded: bool,
    /// The write sets of the first node when the clients started.
    founding: Seen,
    dials: BTreeSet<(usize, usize)>,
    images: Vec<images::Images>,
    /// What is known of each node's disk.
    evidence: Vec<Evidence>,
    /// What each node ever had on its disk, as far as it was looked at.
    ever_durable: Vec<Seen>,
    /// All writes from before the last destruction of data. Their values may be in no ledger.
    destroyed: BTreeSet<polyarch_crdt::Dot>,
    /// The values that clients read as siblings, by server id.
    siblings_shown: BTreeMap<u32, BTreeSet<(FieldKey, polyarch_crdt::Dot)>>,
    /// Whether any disk was ever corrupted.
    was_damaged: bool,
    /// For each draining node, its write sets when it learned of the drain.
    drains: Vec<Option<Seen>>,
    /// The subscriptions that donors rejected, by donor, receiver and origin.
    refusals: BTreeMap<(usize, usize, Origin), snapshots::FeedRefusal>,
    /// Each process's reports about its own lost write sets.
    reported: Vec<Reported>,
    clones: clones::Clones,
    armed: Vec<faults::Armed>,
    operators: Operators,
    coordination: coordination::Coordination,
    ownership: ownership::Ownership,
    redis: crate::redis::model::Model,
    queues: crate::redis::queues::Queues,
    lifetimes: crate::redis::lifetimes::Lifetimes,
    /// The traffic on links, during a measurement.
    meter: Option<Meter>,
    /// Only in the run of a [`Star`](crate::star::Star).
    hubs: Option<star::Hubs>,
    has_bad_days: bool,
    /// Whether a member has ever asked the others to replicate around it.
    has_bypassed: bool,
    report: Report,
    requests_made: u64,
    /// The Redis commands of the requests that no node has received yet, by their numbers.
    typed_commands: BTreeMap<u64, Vec<polyarch_redis::Command>>,
    document_reads: documents::Reads,
    fetches_made: u64,
}

/// A keyspace that clients use.
#[derive(Debug, Clone)]
struct Keyspace {
    name: &'static str,
    kind: KeyspaceKind,
    id: KeyspaceId,
}

/// The keyspaces of every run.
const KEYSPACES: [(&str, KeyspaceKind); 4] =
    [(LWW, KeyspaceKind::Lww), (MV, KeyspaceKind::Mv), (DOC, KeyspaceKind::Doc), (COUNTER, KeyspaceKind::Counter)];

/// The phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The first node initializes the cluster and creates the keyspaces.
    Founding,
    /// Clients and faults.
    Safety,
    /// Only scripted events.
    Scripted,
    /// No more faults. All nodes must converge.
    Liveness {
        /// The deadline for convergence.
        until_us: u64,
        /// Since when the nodes have been converged without interruption.
        rest_since_us: Option<u64>,
    },
    /// The run has ended.
    Done,
}

/// A scheduled event.
#[derive(Debug)]
enum Event {
    /// A process handles its queued input.
    Wake { at: usize, boot: u64 },
    /// A process's sync is done.
    Synced { at: usize, boot: u64 },
    /// A process gets a timer tick, and dials.
    Tick { at: usize, boot: u64 },
    /// A process begins a checkpoint.
    Checkpoint { at: usize, boot: u64 },
    /// A checkpoint is written.
    RunCheckpoint { at: usize, boot: u64 },
    /// A process continues to read for a feed.
    PollFeed { at: usize, boot: u64, link: u64 },
    /// A process continues to read for a snapshot.
    PollSnapshot { at: usize, boot: u64, link: u64, fetch: u64 },
    /// The pin of an interrupted snapshot scan is released.
    ReleaseScan { at: usize, boot: u64, id: SnapshotId },
    /// The donor of a snapshot may have been silent for too long.
    SnapshotSilence { at: usize, boot: u64, fetch: u64 },
    /// A snapshot is merged.
    RunMerge { at: usize, boot: u64 },
    /// The driver learns that a snapshot is merged.
    Joined { at: usize, boot: u64 },
    /// A dial succeeds.
    Connect { from: (usize, u64), to: (usize, u64) },
    /// A slow link is free for the next bytes to one side.
    Transmit { link: u64, side: usize },
    /// A parcel arrives at one side of a link.
    Deliver { link: u64, side: usize, parcel: Parcel },
    /// A process learns that a link is gone.
    LinkDown { at: usize, boot: u64, link: u64 },
    /// The last control message of a closing link has been delivered.
    CloseLink { link: u64 },
    /// A link's idle timeout expires.
    LinkTimeout { link: u64 },
    /// A node's process is started.
    Start { at: usize },
    /// An operator recovers a node that does not start.
    RecoverDisk { at: usize },
    /// An operator verifies a node's disk.
    Verify { at: usize, boot: u64 },
    /// A process continues to apply its salvage.
    Salvage { at: usize, boot: u64 },
    /// A node's process ends.
    Stop { at: usize, boot: u64, how: faults::End },
    /// A fault happens.
    Fault,
    /// A fault ends.
    FaultEnds(faults::Lasting),
    /// The seed's topology is set.
    SetTopology,
    /// An operator does something.
    Act,
    /// An operator removes a member.
    Remove { at: usize },
    /// A client does something.
    Step { client: usize },
    /// A request arrives at a node.
    Request { at: usize, client: usize, request: u64, frame: Bytes },
    /// A response arrives at a client.
    Answer { client: usize, request: u64, frame: Bytes },
    /// A client gives up on a request.
    GiveUp { client: usize, request: u64 },
    /// Checks whether the phase is over.
    Review,
    /// Checks all records of a node.
    Inspect { at: usize, boot: u64 },
}

impl World {
    /// The world of a case.
    pub fn new(case: &Case, sink: Sink) -> Self {
        Self { case: case.clone(), ..Self::of(case.scenario(), case.seed, sink) }
    }

    /// A world of a given scenario.
    pub fn of(mut scenario: Scenario, seed: u64, sink: Sink) -> Self {
        if scenario.has_clones {
            scenario.durability.push(Durability::Sync);
        }
        let mut rng = Rng::stream(seed, "machines", &[]);
        let nodes = (0..scenario.machines()).map(|at| Node {
            server_id: at as u32 + 1,
            devices: Devices::new(rng.bits()),
            clock: WallClock {
                offset_ms: rng.below(2 * scenario.clock_offset_ms + 1) as i64 - scenario.clock_offset_ms as i64,
                step_ms: scenario.clock_step_ms,
                frozen_ms: None,
                strobe: None,
                least_ms: u64::MAX,
                skipped_ms: 0,
            },
            process: None,
            boot: 0,
            paused_until_us: 0,
        });
        let nodes: Vec<Node> = nodes.collect();
        let clients = (0..scenario.clients)
            .map(|at| {
                let rng = Rng::stream(seed, "client", &[at as u64]);
                Client::new(at % scenario.nodes, rng, &scenario.workloads)
            })
            .collect();
        let mut secret = [0; 32];
        secret[..8].copy_from_slice(&rng.bits().to_le_bytes());
        Self {
            history: History::new(nodes.len()),
            coordination: coordination::Coordination::new(nodes.len()),
            ownership: ownership::Ownership::default(),
            redis: Default::default(),
            lifetimes: Default::default(),
            queues: Default::default(),
            images: nodes.iter().map(|_| images::Images::default()).collect(),
            evidence: vec![Evidence::default(); nodes.len()],
            ever_durable: vec![Seen::default(); nodes.len()],
            destroyed: BTreeSet::new(),
            siblings_shown: BTreeMap::new(),
            drains: vec![None; nodes.len()],
            was_damaged: false,
            refusals: BTreeMap::new(),
            clones: clones::Clones::default(),
            reported: nodes.iter().map(|_| Reported::default()).collect(),
            armed: vec![faults::Armed::default(); nodes.len()],
            network: Network::new(scenario.reach.as_ref()),
            report: Report {
                formation: Some(scenario.formation),
                is_reach_limited: scenario.reach.is_some(),
                ..Report::default()
            },
            nodes,
            clients,
            scenario,
            rng,
            case: Case::of_seed(seed, None),
            happened: Vec::new(),
            healed_at_us: None,
            streams: Streams::new(seed),
            now_us: 0,
            queue: Queue::default(),
            trace: Trace::new(sink),
            digests: Digests::default(),
            phase: Phase::Founding,
            keyspaces: Vec::new(),
            client_history: ClientHistory::default(),
            contexts: BTreeMap::new(),
            clocks_were_far_off: false,
            cluster_key: ClusterKey { id: 1, secret },
            is_founded: false,
            founding: Seen::default(),
            dials: BTreeSet::new(),
            operators: Operators::default(),
            meter: None,
            hubs: None,
            has_bad_days: false,
            has_bypassed: false,
            requests_made: 0,
            typed_commands: BTreeMap::new(),
            document_reads: documents::Reads::default(),
            fetches_made: 0,
        }
    }

    /// The scenario.
    pub fn scenario(&self) -> &Scenario {
        &self.scenario
    }

    /// Runs to the end.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn run(&mut self) -> Result<Report, Violation> {
        self.begin();
        while self.phase != Phase::Done {
            self.step()?;
        }
        Ok(self.finished_report())
    }

    /// Performs the next event.
    fn step(&mut self) -> Checked {
        let Some((at_us, event)) = self.queue.pop() else {
            return Err(Violation::new(converges::NAME, "nothing is left to happen, and the run is not over"));
        };
        self.now_us = at_us;
        self.report.events += 1;
        if self.now_us > RUN_MAX_US || self.report.events > self.scenario.events_max {
            let what = format!(
                "no end after {} ms and {} events in {:?}",
                self.now_us / 1_000,
                self.report.events,
                self.phase
            );
            return Err(Violation::new(converges::NAME, what));
        }
        self.in_its_stream(event)
    }

    /// What the run did so far.
    pub fn finished_report(&self) -> Report {
        Report {
            trace_hash: self.trace.hash(),
            acked: self.history.acked_count(),
            acked_and_lost: self.history.acked_and_lost_count(),
            applied: (0..self.nodes.len()).map(|at| self.history.node(at).order().len()).sum(),
            virtual_ms: self.now_us / 1_000,
            kinds: coverage::counted(&self.scenario, &self.report),
            topology: self.history.node(0).topology().to_string(),
            bases: self.nodes.iter().filter_map(|node| node.process.as_ref()).map(known_bases).max().unwrap_or(0),
            ..self.report.clone()
        }
    }

    fn begin(&mut self) {
        let late = usize::from(self.scenario.joins_late_us.is_some());
        for at in 0..self.members() - late {
            let delay_us = self.rng.below(20_000);
            self.after(delay_us, Event::Start { at });
        }
        self.after(100_000, Event::Review);
    }

    fn happen(&mut self, event: Event) -> Checked {
        match event {
            Event::Wake { at, boot } => self.wake(at, boot),
            Event::Synced { at, boot } => self.sync_done(at, boot),
            Event::Tick { at, boot } => self.tick(at, boot),
            Event::Checkpoint { at, boot } => self.begin_checkpoint(at, boot),
            Event::RunCheckpoint { at, boot } => self.run_checkpoint(at, boot),
            Event::PollFeed { at, boot, link } => self.poll_feed(at, boot, link),
            Event::PollSnapshot { at, boot, link, fetch } => self.poll_snapshot(at, boot, link, fetch),
            Event::ReleaseScan { at, boot, id } => {
                self.forget_walk(at, boot, id);
                Ok(())
            }
            Event::SnapshotSilence { at, boot, fetch } => {
                self.snapshot_silence(at, boot, fetch);
                Ok(())
            }
            Event::RunMerge { at, boot } => self.run_merge(at, boot),
            Event::Joined { at, boot } => {
                self.join_ended(at, boot);
                Ok(())
            }
            Event::Connect { from, to } => self.connect(from, to),
            Event::Transmit { link, side } => self.transmit(link, side),
            Event::Deliver { link, side, parcel } => self.deliver(link, side, parcel),
            Event::LinkDown { at, boot, link } => self.link_down(at, boot, link),
            Event::CloseLink { link } => {
                self.break_link(link);
                Ok(())
            }
            Event::LinkTimeout { link } => self.time_out_link(link),
            Event::Start { at } => self.start(at),
            Event::RecoverDisk { at } => self.recover_disk(at),
            Event::Verify { at, boot } => self.verify(at, boot),
            Event::Salvage { at, boot } => self.salvage(at, boot),
            Event::Stop { at, boot, how } => self.stop_if(at, boot, how),
            Event::Fault => self.fault(),
            Event::FaultEnds(lasting) => self.fault_ends(lasting),
            Event::SetTopology => {
                self.set_first_topology();
                Ok(())
            }
            Event::Act => {
                self.act();
                Ok(())
            }
            Event::Remove { at } => {
                self.remove(at);
                Ok(())
            }
            Event::Step { client } => self.client_steps(client),
            Event::Request { at, client, request, frame } => self.request_arrives(at, client, request, frame),
            Event::Answer { client, request, frame } => self.answer_arrives(client, request, &frame),
            Event::GiveUp { client, request } => self.give_up(client, request),
            Event::Review => self.review(),
            Event::Inspect { at, boot } => self.inspect_from_time_to_time(at, boot),
        }
    }

    /// Schedules an event.
    fn after(&mut self, delay_us: u64, event: Event) {
        self.queue.push(self.now_us + delay_us, event);
    }

    fn between(&mut self, range: (u64, u64)) -> u64 {
        self.rng.between(range)
    }

    fn note(&mut self, what: fmt::Arguments<'_>) {
        self.trace.note(self.now_us, what);
    }

    /// Ends phases.
    fn review(&mut self) -> Checked {
        match self.phase {
            Phase::Founding => self.review_founding(),
            Phase::Safety => {
                self.review_removal();
                self.review_twins();
                if self.is_safety_over() {
                    self.healed_at_us = Some(self.now_us);
                    self.heal()?;
                    self.begin_closing();
                    self.begin_ownership_closing();
                    let until_us = self.now_us + self.convergence_bound_ms() * 1_000;
                    self.phase = Phase::Liveness { until_us, rest_since_us: None };
                }
            }
            Phase::Liveness { until_us, rest_since_us } => self.review_liveness(until_us, rest_since_us)?,
            Phase::Scripted | Phase::Done => {}
        }
        if self.phase != Phase::Done {
            self.after(100_000, Event::Review);
        }
        Ok(())
    }

    /// Whether enough operations and faults have happened, or the case's end time has come.
    fn is_safety_over(&self) -> bool {
        match self.case.heals_at_us {
            Some(heals_at_us) => self.now_us >= heals_at_us,
            None => {
                let report = &self.report;
                report.operations >= self.scenario.operations && report.fault_count() >= self.scenario.faults
            }
        }
    }

    fn review_founding(&mut self) {
        let Some(process) = &self.nodes[0].process else { return };
        let catalog = process.replica.catalog();
        let found: Vec<Keyspace> = KEYSPACES
            .iter()
            .filter_map(|(name, kind)| catalog.keyspace(name).map(|(id, _)| Keyspace { name, kind: *kind, id }))
            .collect();
        if found.len() == KEYSPACES.len() && process.is_at_rest() {
            self.keyspaces = found;
            self.founding = self.history.node(0).durable().seen().clone();
            self.is_founded = true;
            if self.scenario.is_scripted {
                self.phase = Phase::Scripted;
                return;
            }
            self.phase = Phase::Safety;
            self.note(format_args!("clients and faults begin"));
            for client in 0..self.clients.len() {
                let delay_us = self.rng.below(200_000);
                self.after(delay_us, Event::Step { client });
            }
            if let Some(delay_us) = self.scenario.joins_late_us {
                self.after(delay_us, Event::Start { at: self.members() - 1 });
            }
            let gap_us = self.between(self.scenario.fault_gap_us);
            self.after(gap_us, Event::Fault);
            self.operators_begin();
            return;
        }
        self.create_missing_keyspaces();
    }

    fn review_liveness(&mut self, until_us: u64, rest_since_us: Option<u64>) -> Checked {
        self.rejoin_all();
        self.continue_closing();
        self.continue_ownership_closing();
        let is_quiet = self.clients.iter().all(Client::is_quiet)
            && self.nodes[..self.members()].iter().all(|node| {
                let process = node.process.as_ref();
                process.is_some_and(|p| p.is_at_rest() && !p.has_failed)
            });
        let sets: Vec<&Seen> = (0..self.members()).map(|at| self.history.node(at).durable().seen()).collect();
        let are_equal = match self.scenario.checks_only_history {
            true => self.report_equal_applied_sets(),
            false => sets.windows(2).all(|pair| pair[0] == pair[1]),
        };
        if are_equal {
            self.continue_redis_closing()?;
        }
        // A queued tick does not interrupt convergence, but the final checks need all input to be handled.
        let are_salvaged = (0..self.members()).all(|at| self.check_salvage(at).is_ok());
        let is_closed = || {
            self.check_closed().is_ok() && self.check_ownership_closed().is_ok() && self.check_redis_closed().is_ok()
        };
        let is_rest = are_equal && are_salvaged && self.unless_history_only(self.check_order()).is_ok() && is_closed();
        let rest_since_us = is_rest.then(|| rest_since_us.unwrap_or(self.now_us));
        if is_quiet && rest_since_us.is_some_and(|since_us| self.now_us - since_us >= REST_US) {
            let looked = self.check_end();
            self.unless_history_only(looked)?;
            self.run_checkers()?;
            self.note(format_args!("all nodes are equal"));
            self.phase = Phase::Done;
            return Ok(());
        }
        // A member that could not relay gets its place back later, but that must not delay the data.
        let probation_us = if are_equal && self.has_bypassed { PROBATION_MAX_US } else { 0 };
        if self.now_us < until_us + probation_us {
            self.phase = Phase::Liveness { until_us, rest_since_us };
            return Ok(());
        }
        if self.scenario.checks_only_history {
            self.run_checkers()?;
        }
        let sets = (0..self.members()).map(|at| self.history.node(at).durable().seen());
        let nodes: Vec<(u32, &Seen)> = self.nodes.iter().map(|node| node.server_id).zip(sets).collect();
        let bound_ms = self.convergence_bound_ms();
        converges::check(bound_ms, &nodes)?;
        (0..self.members()).try_for_each(|at| self.check_salvage(at))?;
        self.check_order()?;
        self.check_closed()?;
        self.check_ownership_closed()?;
        self.check_redis_closed()?;
        Err(Violation::new(converges::NAME, format!("no rest {bound_ms} ms after all faults ended")))
    }

    fn check_end(&mut self) -> Checked {
        let waiting = self.waiting_in_the_end();
        let mut ledgers = Vec::new();
        for at in 0..self.members() {
            self.inspect(at)?;
            self.check_rules(at, &crate::rules::workload::KEYS)?;
            self.check_documents(at)?;
            let server_id = self.nodes[at].server_id;
            let is_full = self.nodes[at].process.as_ref().is_some_and(|process| process.replica.is_full());
            full_disk_is_survived::check_end(server_id, is_full)?;
            let node = self.history.node(at);
            self.check_salvage(at)?;
            let acked: Vec<_> = self.history.acked_and_kept().filter(|dot| !waiting.contains(dot)).collect();
            acked_is_durable::check_everywhere(server_id, node.durable().seen(), acked.iter().copied())?;
            self.reported[at].check_end(server_id, |origin| self.history.is_missing(at, origin))?;
            interval_loses_a_suffix::check_gone(server_id, node.staged().seen(), self.history.lost())?;
            let fresh = Registers::of(node.order());
            let live = |place: &FieldKey| (place.clone(), fresh.live_dots(place).into_iter().collect::<BTreeSet<_>>());
            let expected: BTreeMap<_, _> = fresh.live_places().map(live).collect();
            let shown = self.all_shown(at)?;
            if shown != expected {
                let what = format!("in the end node {server_id} shows {shown:?}, and the oracle says {expected:?}");
                return Err(Violation::new(register_shows_unsuperseded::NAME, what));
            }
            let applied: Vec<_> = node.order().iter().collect();
            no_lost_sibling::check(server_id, &applied, acked, &shown)?;
            // The ledger's invariant would count concurrent expiries, id marks and receipts as conflicts.
            if let Some(mut reported) = self.reported_conflicts(at)?.filter(|_| self.scenario.is_replication()) {
                ledger_tells_each_conflict::check(server_id, &applied, &mut reported)?;
                ledger_tells_each_conflict::check_shown(
                    server_id,
                    &applied,
                    self.siblings_kept(at),
                    &shown,
                    &reported,
                )?;
                ledgers.push(reported);
            }
        }
        if !self.scenario.is_replication() {
            return self.check_ownership_history();
        }
        // A context may name what a node acknowledged and had not synced when it crashed.
        let is_gone = |dot| self.destroyed.contains(&dot) || self.history.is_lost(dot);
        let is_excused = |dot| is_gone(dot) || self.evidence.iter().any(|e| e.is_in_log(dot));
        let applied: Vec<_> = self.history.node(0).order().iter().collect();
        ledger_tells_each_conflict::check_values(&applied, &ledgers, is_excused)
    }

    /// The values that a member has returned as siblings and cannot have lost. A node that acknowledges before it syncs
    /// returns values that a power cut loses, and the original of a clone never had what the clone returned.
    fn siblings_kept(&self, at: usize) -> impl Iterator<Item = &(FieldKey, polyarch_crdt::Dot)> {
        let keeps = self.scenario.durability[at] == Durability::Sync && !self.report.faults.contains_key(&Fault::Clone);
        let shown = self.siblings_shown.get(&self.nodes[at].server_id).filter(|_| keeps);
        shown.into_iter().flatten().filter(|(_, dot)| !self.destroyed.contains(dot))
    }

    /// When a node starts after any destruction of data, records all writes so far, because ledgers may be missing
    /// their values. The same applies after a torn state store, which cannot happen with the production stores.
    fn note_destroyed(&mut self) {
        let is_torn = self.armed.iter().any(|armed| armed.was_torn);
        if is_torn || self.report.faults.keys().any(|fault| fault.may_destroy()) {
            self.destroyed = self.history.writes().collect();
        }
    }

    /// The dots of all values on a node.
    fn all_shown(&self, at: usize) -> Result<BTreeMap<FieldKey, BTreeSet<polyarch_crdt::Dot>>, Violation> {
        let Some(process) = &self.nodes[at].process else { return Ok(BTreeMap::new()) };
        let records = process.reader.scan(&ScanRange::everything(), ScanBudget::UNLIMITED).map(|page| page.records);
        let records = records.map_err(|error| Violation::new(register_shows_unsuperseded::NAME, error.to_string()))?;
        let mut shown = BTreeMap::new();
        for (key, record) in records {
            for field in record.fields().iter().filter(|field| !field.siblings().is_empty()) {
                let place = FieldKey { key: key.clone(), field: field.path().clone() };
                shown.insert(place, field.siblings().iter().map(|sibling| sibling.dot).collect());
            }
        }
        Ok(shown)
    }

    /// The conflicts in a node's ledger.
    fn reported_conflicts(&self, at: usize) -> Result<Option<ledger_tells_each_conflict::Reported>, Violation> {
        let Some(process) = &self.nodes[at].process else { return Ok(None) };
        let unreadable = |error: polyarch_store::state::StateError| {
            Violation::new(ledger_tells_each_conflict::NAME, error.to_string())
        };
        let entries = |part| {
            process
                .reader
                .scan(&ScanRange::prefix(part, b""), ScanBudget::UNLIMITED)
                .map(|page| page.records)
                .map_err(unreadable)
        };
        let mut reported = ledger_tells_each_conflict::Reported::default();
        let open = entries(KeyspaceId::OPEN)?.into_iter();
        reported.open = open.filter_map(|(key, _)| RecordKey::from_bytes(key.key())).collect();
        for (key, entry) in entries(KeyspaceId::SETTLED)? {
            let Some(settled) = Settled::read(&key, Record::clone(&entry)) else {
                return Err(Violation::new(ledger_tells_each_conflict::NAME, format!("{key:?} is no entry")));
            };
            // A value that arrived late, or was replaced alone, is stored under its own GTID.
            for field in settled.values.fields() {
                let place = FieldKey { key: settled.key.clone(), field: field.path().clone() };
                let known = field.siblings().iter().filter(|sibling| Settled::knows(sibling));
                reported.values.extend(known.map(|sibling| (place.clone(), sibling.dot)));
            }
            for (field, values) in settled.fields() {
                let place = FieldKey { key: settled.key.clone(), field: field.clone() };
                reported.settled.insert((place, settled.dot), values.iter().map(|sibling| sibling.dot).collect());
            }
        }
        Ok(Some(reported))
    }

    fn inspect_from_time_to_time(&mut self, at: usize, boot: u64) -> Checked {
        if self.nodes[at].boot != boot || self.nodes[at].process.is_none() {
            return Ok(());
        }
        let looked = self.inspect(at);
        self.unless_history_only(looked)?;
        self.schedule_inspection(at, boot);
        Ok(())
    }

    /// The cost of an inspection grows with the square of the cluster's size, so a large cluster has fewer.
    fn schedule_inspection(&mut self, at: usize, boot: u64) {
        let delay_us = self.between((300_000, 1_500_000)) * self.nodes.len().div_ceil(8) as u64;
        self.after(delay_us, Event::Inspect { at, boot });
    }

    /// Records what each node has on its disk.
    fn note_durable(&mut self) {
        for at in 0..self.nodes.len() {
            let member = self.member_of(at);
            self.ever_durable[member].join(self.history.node(at).durable().seen());
        }
    }

    /// Checks that other nodes really had what this node believes they have.
    fn check_beliefs(&mut self, at: usize) -> Checked {
        self.note_durable();
        let Some(process) = &self.nodes[at].process else { return Ok(()) };
        let member = self.member_of(at);
        let others = self.ever_durable[..self.members()].iter().enumerate();
        for (other, ever) in others.filter(|(other, _)| *other != member) {
            if let Some(believed) = process.replica.applied_of(other as u32 + 1) {
                believed_was_had::check(self.nodes[at].server_id, other as u32 + 1, &believed, ever)?;
            }
        }
        Ok(())
    }

    /// Checks all published records of a node, and recomputes its digest.
    fn inspect(&mut self, at: usize) -> Checked {
        let node = &self.nodes[at];
        let (server_id, published) = (node.server_id, self.history.node(at).published());
        let Some(process) = &node.process else { return Ok(()) };
        let records = process.reader.scan(&ScanRange::everything(), ScanBudget::UNLIMITED).map(|page| page.records);
        let records = records.map_err(|error| Violation::new(register_shows_unsuperseded::NAME, error.to_string()))?;
        let mut counted = polyarch_model::model::digest::Digest::default();
        let mut shown_places = BTreeSet::new();
        for (key, record) in &records {
            if let Err(why) = record.validate() {
                return Err(Violation::new(
                    register_shows_unsuperseded::NAME,
                    format!("node {server_id}: {key:?}: {why}"),
                ));
            }
            for field in record.fields() {
                let place = FieldKey { key: key.clone(), field: field.path().clone() };
                for sibling in field.siblings() {
                    self.history.supersessions.check(server_id, published.seen(), &place, sibling.dot)?;
                    counted.add(key, field.path(), sibling);
                }
                let shown = shown_of(record, &place.field);
                register_shows_unsuperseded::check(server_id, "published", &place, &shown, &published.live(&place))?;
                shown_places.insert(place);
            }
        }
        if let Some(place) = published.live_places().find(|place| !shown_places.contains(place)) {
            register_shows_unsuperseded::check(server_id, "published", place, &[], &published.live(place))?;
        }
        self.check_beliefs(at)?;
        self.check_redis(at)?;
        let node = &self.nodes[at];
        let published = self.history.node(at).published();
        let Some(process) = &node.process else { return Ok(()) };
        if self.history.node(at).staged().seen() == published.seen() {
            let kept = process.replica.frontier().digest.total();
            equal_applied_sets_equal_digests::check_recount(server_id, kept, counted.total())?;
        }
        Ok(())
    }
}

impl World {
    fn convergence_bound_ms(&self) -> u64 {
        let bound_ms = match self.scenario.log_removal {
            _ if self.was_damaged => CONVERGENCE_BY_SNAPSHOTS_BOUND_MS,
            LogRemoval::Cuts => CONVERGENCE_BY_SNAPSHOTS_BOUND_MS,
            LogRemoval::Nothing | LogRemoval::WhatAllHave => CONVERGENCE_BOUND_MS,
        };
        bound_ms + self.slow_convergence_ms()
    }
}

fn known_bases(process: &crate::node::Process) -> usize {
    process.replica.catalog().bases().len()
}
