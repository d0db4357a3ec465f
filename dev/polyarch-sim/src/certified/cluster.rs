//! The machines, their processes, and the event loop.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use polyarch_certify::{RestartRule, VoterConfig};
use polyarch_crdt::Dot;
use polyarch_model::api::voter::{FromVoter, ToVoter, VoterStatus};
use polyarch_model::api::{Refusal, Response};
use polyarch_model::limits::Limits;
use polyarch_protocol::{Durability, Input, LinkId, Output, ReplicaConfig, RequestTag, Timings};
use polyarch_store::StoreConfig;
use polyarch_store::files::simulated::SimulatedDisk;

use super::checks::{self, Observations};
use super::clients::Clients;
use super::databases::checks::check_replica;
use super::databases::{Connections, FIRST_CONNECTION};
use super::faults::Faults;
use super::network::{Frame, Network};
use super::voter::Voter;
use super::{Counts, Settings, Workload};
use crate::disk::{Devices, PAGE_BYTES};
use crate::invariants::{Checked, Violation, node_always_starts};
use crate::node::{Node, Process, WallClock};
use crate::world::CLUSTER;
use crate::{Rng, Sink, Trace};

/// A process runs at least this often, which is the precision of its timers.
const POLL_MS: (u64, u64) = (30, 70);
/// How long a delayed message is held.
pub(super) const HELD_MS: (u64, u64) = (100, 4_000);
/// The pause between two sweeps of the Redis databases.
const SWEEP_INTERVAL_MS: u64 = 2_000;

pub(super) enum Event {
    /// The regular run of a process, by machine and boot.
    Poll(usize, u64),
    Wake(usize),
    Synced(usize, u64),
    Frame(usize, LinkId, Frame),
    /// A delayed message between voters, for whichever process of the machine is running then.
    Held {
        at: usize,
        group: Dot,
        from: u32,
        bytes: Bytes,
    },
    /// A delayed frame enters its link.
    Resend(usize, LinkId, Frame),
    Client(usize),
    Connection(usize),
    Start(usize),
    PowerCut(usize),
    Heal(u64),
}

pub(super) struct Machine {
    pub(super) node: Node,
    pub(super) raft_disk: SimulatedDisk,
    /// Whether the Raft disk is about to fail in a write, which a power cut follows.
    pub(super) is_losing_power: bool,
    pub(super) status: VoterStatus,
    /// The write sets that the voter of this process has committed.
    pub(super) committed: BTreeSet<Dot>,
    voter: Option<Voter>,
    for_voter: Vec<ToVoter>,
    wake_ms: Option<u64>,
}

pub(super) struct Cluster {
    pub(super) workload: Workload,
    pub(super) settings: Settings,
    pub(super) rng: Rng,
    pub(super) now_ms: u64,
    pub(super) machines: Vec<Machine>,
    pub(super) network: Network,
    pub(super) clients: Clients,
    pub(super) connections: Connections,
    pub(super) faults: Faults,
    pub(super) observations: Observations,
    pub(super) counts: Counts,
    pub(super) trace: Trace,
    /// The responses to administrative requests.
    pub(super) responses: BTreeMap<u64, Result<Response, Refusal>>,
    events: BTreeMap<(u64, u64), Event>,
    last_id: u64,
}

/// The connection of administrative requests. Clients use their own numbers.
const ADMIN: u64 = u64::MAX;

pub(super) fn server_id(at: usize) -> u32 {
    at as u32 + 1
}

impl Cluster {
    pub(super) fn new(workload: Workload, seed: u64, sink: Sink) -> Self {
        let mut rng = Rng::stream(seed, "certified", &[]);
        let mut settings = Settings::draw(&mut rng);
        if workload == Workload::ThreeFaults {
            settings.restart_rule = RestartRule::Majority;
        }
        let machine = |at| {
            let offset_ms = rng.below(200) as i64;
            let clock =
                WallClock { offset_ms, step_ms: 1, frozen_ms: None, strobe: None, least_ms: u64::MAX, skipped_ms: 0 };
            let devices = Devices::new(rng.bits());
            Machine {
                node: Node { server_id: server_id(at), devices, clock, process: None, boot: 0, paused_until_us: 0 },
                raft_disk: SimulatedDisk::new(rng.bits(), PAGE_BYTES),
                is_losing_power: false,
                status: VoterStatus::default(),
                committed: BTreeSet::new(),
                voter: None,
                for_voter: Vec::new(),
                wake_ms: None,
            }
        };
        Self {
            machines: (0..settings.nodes).map(machine).collect(),
            workload,
            settings,
            rng,
            now_ms: 0,
            network: Network::default(),
            clients: Clients::default(),
            connections: Connections::default(),
            faults: Faults::default(),
            observations: Observations::default(),
            counts: Counts::default(),
            trace: Trace::new(sink),
            responses: BTreeMap::new(),
            events: BTreeMap::new(),
            last_id: 0,
        }
    }

    pub(super) fn note(&mut self, what: fmt::Arguments<'_>) {
        self.trace.note(self.now_ms * 1_000, what);
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn schedule(&mut self, at_ms: u64, event: Event) {
        let id = self.next_id();
        self.events.insert((at_ms, id), event);
    }

    pub(super) fn schedule_within(&mut self, delay_ms: (u64, u64), event: Event) {
        let at_ms = self.now_ms + self.rng.between(delay_ms);
        self.schedule(at_ms, event);
    }

    /// Runs until `is_done`, for at most `limit_ms`. Returns whether it is done.
    pub(super) fn run_until(&mut self, limit_ms: u64, is_done: impl Fn(&Self) -> bool) -> Result<bool, Violation> {
        let end_ms = self.now_ms + limit_ms;
        while !is_done(self) {
            let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end_ms) else {
                self.now_ms = end_ms;
                return Ok(false);
            };
            let ((at_ms, _), event) = next.remove_entry();
            self.now_ms = at_ms;
            self.handle(event)?;
            checks::no_task_panicked()?;
        }
        Ok(true)
    }

    pub(super) fn run_within(&mut self, duration_ms: (u64, u64)) -> Checked {
        let duration_ms = self.rng.between(duration_ms);
        self.run_until(duration_ms, |_| false).map(drop)
    }

    fn handle(&mut self, event: Event) -> Checked {
        match event {
            Event::Poll(at, boot) | Event::Synced(at, boot) if self.machines[at].node.process_of(boot).is_none() => {}
            Event::Poll(at, boot) => {
                self.schedule_within(POLL_MS, Event::Poll(at, boot));
                if !self.is_paused(at) {
                    self.dial(at);
                    self.step(at, true)?;
                }
            }
            Event::Wake(at) => {
                if self.machines[at].wake_ms.take_if(|wake_ms| *wake_ms <= self.now_ms).is_some() {
                    self.step(at, true)?;
                }
            }
            Event::Synced(at, boot) if self.is_paused(at) => self.schedule_within(POLL_MS, Event::Synced(at, boot)),
            Event::Synced(at, _) => self.finish_sync(at)?,
            Event::Frame(at, link, frame) => self.receive(at, link, frame),
            Event::Held { at, group, from, bytes } => {
                let followed = self.process(at).and_then(|process| process.catalog.certification().group());
                if followed == Some(group) && self.machines[at].voter.is_some() {
                    self.machines[at].for_voter.push(ToVoter::Message { from, bytes });
                    self.wake(at, self.now_ms);
                }
            }
            Event::Resend(at, link, frame) => self.send(at, link, frame),
            Event::Client(client) => self.run_client(client)?,
            Event::Connection(client) => self.run_connection(client),
            Event::Start(at) => self.start(at)?,
            Event::PowerCut(at) => self.cut_power(at),
            Event::Heal(partition) => self.heal(partition),
        }
        Ok(())
    }

    pub(super) fn process(&self, at: usize) -> Option<&Process> {
        self.machines[at].node.process.as_ref()
    }

    pub(super) fn is_paused(&self, at: usize) -> bool {
        self.machines[at].node.paused_until_us > self.now_ms * 1_000
    }

    pub(super) fn start(&mut self, at: usize) -> Checked {
        if self.process(at).is_some() {
            return Ok(());
        }
        let server_id = server_id(at);
        let mut config = ReplicaConfig {
            server_id,
            boot_id: u128::from(self.rng.bits()) << 64 | u128::from(self.rng.bits()),
            cluster_id: CLUSTER,
            name: format!("node-{server_id}"),
            addresses: vec![format!("node-{server_id}:7400")],
            durability: Durability::Sync,
            limits: Limits::default(),
            timings: Timings::default(),
            conflicts_per_million_max: 1_000,
            merge_rules: Vec::new(),
            coordination: Default::default(),
        };
        config.coordination.has_peers = true;
        if self.workload == Workload::Databases {
            config.coordination.sweep_interval_ms = SWEEP_INTERVAL_MS;
        }
        let mut store = StoreConfig::default();
        (store.log.segment_bytes, store.log.allocate_bytes) = (16 << 10, 4 << 10);
        let node = &mut self.machines[at].node;
        let now = node.now(self.now_ms * 1_000);
        node.start(config, &store, now)
            .map_err(|error| node_always_starts::violation(server_id, &error.to_string()))?;
        let boot = node.boot;
        self.note(format_args!("node {server_id} starts"));
        self.schedule(self.now_ms, Event::Poll(at, boot));
        Ok(())
    }

    /// Ends a machine's process. What it wrote stays in the page cache.
    pub(super) fn kill(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        (machine.node.process, machine.voter, machine.node.paused_until_us) = (None, None, 0);
        (machine.for_voter, machine.status, machine.committed) = Default::default();
        machine.node.devices.kill();
        machine.raft_disk.restart();
        self.drop_links_of(at);
        self.abandon_clients_of(at);
        self.connections.close_all_at(at);
    }

    pub(super) fn push(&mut self, at: usize, input: Input) {
        if let Some(process) = &mut self.machines[at].node.process {
            process.inputs.push_back((input, None));
            self.wake(at, self.now_ms);
        }
    }

    /// Sends an administrative request, and returns its key in [`Cluster::responses`].
    pub(super) fn administer(&mut self, at: usize, input: impl FnOnce(RequestTag) -> Input) -> u64 {
        let request = self.next_id();
        self.push(at, input(RequestTag { connection: ADMIN, request }));
        request
    }

    fn wake(&mut self, at: usize, at_ms: u64) {
        if self.machines[at].wake_ms.is_none_or(|wake_ms| at_ms < wake_ms) {
            self.machines[at].wake_ms = Some(at_ms);
            self.schedule(at_ms, Event::Wake(at));
        }
    }

    /// One turn of the driver, and then one of the voter.
    fn step(&mut self, at: usize, runs_voter: bool) -> Checked {
        if self.is_paused(at) {
            return Ok(());
        }
        let node = &mut self.machines[at].node;
        let (now, boot) = (node.now(self.now_ms * 1_000), node.boot);
        let Some(process) = &mut node.process else { return Ok(()) };
        if !process.is_syncing {
            if process.replica.tick_due_ms() <= now.mono_ms {
                process.inputs.push_back((Input::Tick, None));
            }
            while let Some((input, _)) = process.inputs.pop_front() {
                process.replica.handle(input, now);
                if self.workload == Workload::Databases {
                    check_replica(server_id(at), process)?;
                }
            }
            for (write_set, _) in std::mem::take(&mut process.replica.storage_mut().appended) {
                self.observations.note_payload(&write_set)?;
            }
            if process.is_staged() {
                process.is_syncing = true;
                self.schedule_within((1, self.settings.sync_ms_max), Event::Synced(at, boot));
            }
            while let Some(output) = self.poll_output(at) {
                self.perform(at, output)?;
            }
        }
        if runs_voter || !self.machines[at].for_voter.is_empty() {
            self.run_voter(at)?;
        }
        Ok(())
    }

    fn poll_output(&mut self, at: usize) -> Option<Output> {
        let process = self.machines[at].node.process.as_mut()?;
        process.replica.poll_output(process.durable_end)
    }

    fn finish_sync(&mut self, at: usize) -> Checked {
        let node = &mut self.machines[at].node;
        let now = node.now(self.now_ms * 1_000);
        let Some(process) = &mut node.process else { return Ok(()) };
        let end = process.replica.storage_mut().store.sync().expect("this disk does not fail");
        (process.is_syncing, process.durable_end) = (false, end);
        process.replica.handle(Input::Durable(end), now);
        if self.workload == Workload::Databases {
            check_replica(server_id(at), process)?;
        }
        process.published = process.replica.durable_applied().clone();
        process.catalog = process.replica.catalog().clone();
        self.continue_reads_at(at)?;
        self.step(at, false)
    }

    fn perform(&mut self, at: usize, output: Output) -> Checked {
        match output {
            Output::Answer(RequestTag { connection: ADMIN, request }, result) => {
                self.note(format_args!("request {request}: {:?}", result.as_ref().map(drop)));
                self.responses.insert(request, result);
            }
            Output::Answer(tag, result) if tag.connection >= FIRST_CONNECTION => self.take_replies(tag, result)?,
            Output::Answer(tag, result) => self.take_response(tag, result)?,
            Output::Send(link, message) if self.workload == Workload::Databases => {
                self.send_unreliably(at, link, &message);
            }
            Output::Send(link, message) => self.send(at, link, Frame::Control(message.encode())),
            Output::Serve(link, feed) => self.serve(at, link, Some(feed)),
            Output::ServeMore(..) => unreachable!("the cluster is small"),
            Output::FeedMore(link) => self.serve(at, link, None),
            Output::GroupTaken(_) => {}
            Output::CloseLink(link, _) => self.close(at, link),
            Output::FetchSnapshot(_) => unreachable!("no node removes its log"),
            Output::ScanBuckets(wanted) => {
                let keys = self.process(at).and_then(|process| process.keys_of(wanted));
                self.push(at, Input::BucketsScanned(keys));
            }
            Output::Scan(scan) => {
                if let Some(scanned) = self.process(at).map(|process| process.scan(&scan)) {
                    self.push(at, Input::Scanned(scanned));
                }
            }
            Output::Event(event) => {
                self.note(format_args!("node {}: {event}", server_id(at)));
                if !self.observations.has_two_histories {
                    checks::event_is_harmless(server_id(at), &event)?;
                }
            }
            Output::Voter(message) => {
                if let ToVoter::Propose { after, write_set, .. } = &message {
                    self.observations.note_proposal(*after, write_set, self.now_ms)?;
                }
                self.machines[at].for_voter.push(message);
            }
        }
        Ok(())
    }

    fn run_voter(&mut self, at: usize) -> Checked {
        let machine = &mut self.machines[at];
        if machine.voter.is_none() && !machine.for_voter.is_empty() {
            let mut config = VoterConfig::new(server_id(at), self.rng.bits());
            config.heartbeat = Duration::from_millis(self.settings.heartbeat_ms);
            config.log_bytes = self.settings.log_bytes;
            config.restart_rule = self.settings.restart_rule;
            machine.voter =
                Some(Voter::start(config, machine.raft_disk.clone(), self.settings.sync_ms_max, self.now_ms));
        }
        let Some(voter) = &mut machine.voter else { return Ok(()) };
        if !voter.can_run(self.now_ms) {
            self.wake(at, self.now_ms + 1);
            return Ok(());
        }
        let (sent, disk_done_ms) = voter.run(self.now_ms, std::mem::take(&mut machine.for_voter));
        for (group, message) in sent {
            self.observe_voter(at, &message)?;
            match message {
                FromVoter::Send { to, bytes, .. } if self.rng.chance(self.faults.held_permille) => {
                    let held = Event::Held { at: to as usize - 1, group, from: server_id(at), bytes };
                    self.schedule_within(HELD_MS, held);
                }
                message => {
                    if let Some(process) = &mut self.machines[at].node.process {
                        process.inputs.push_back((Input::Voter(group, message), None));
                    }
                    self.wake(at, self.now_ms + 1);
                }
            }
        }
        disk_done_ms.into_iter().for_each(|at_ms| self.wake(at, at_ms));
        Ok(())
    }
}
