//! Scenarios for certified keyspaces: list-append transactions on real replicas and voters, under faults. Those for
//! certified Redis [`databases`] add their own clients and faults.
//!
//! A voter is asynchronous, so these scenarios have a small event loop of their own. They share the nodes and the disks
//! with the other scenarios. No node removes its log, so Raft snapshots occur and Polyarch snapshots do not.

pub mod checks;
mod clients;
mod cluster;
pub mod databases;
mod faults;
mod history;
mod majority;
mod network;
pub mod three_faults;
mod voter;

use std::fmt;
use std::ops::AddAssign;
use std::panic::{AssertUnwindSafe, catch_unwind};

use polyarch_certify::RestartRule;
use polyarch_crdt::ClusterKey;
use polyarch_model::api::admin::Command;
use polyarch_model::cluster::catalog::{KeyspaceKind, MemberStatus};
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::topology::Topology;
use polyarch_protocol::{Input, RequestTag};

use crate::bugs::{self, Bug};
use crate::invariants::{Checked, Violation, require};
use crate::run::NO_PANIC;
use crate::{Rng, Sink};
use checks::MAKES_PROGRESS;
use clients::KEYSPACE;
use cluster::Cluster;

/// The seeded bugs that these scenarios detect.
pub const BUGS: [Bug; 11] = [
    Bug { name: "conditions-ignored", what: "the leader commits a transaction whose reads have changed" },
    Bug { name: "read-barrier-skipped", what: "a read does not ask the leader" },
    Bug { name: "acknowledged-before-commit", what: "the leader responds before a majority has the write set" },
    Bug { name: "raft-log-not-synced", what: "a voter acknowledges entries that are not on disk" },
    Bug { name: "voter-restart-unchecked", what: "a restarted voter trusts its disk" },
    Bug { name: "restored-voter-keeps-its-term", what: "a restarted voter does not move to an unused term" },
    Bug { name: "restored-voter-votes-for-anyone", what: "a restarted voter supports a candidate that lacks entries" },
    Bug { name: "invited-voter-votes-for-anyone", what: "a voter that is added again supports an outdated candidate" },
    Bug { name: "restarted-voter-awaits-all", what: "a voter that has merely restarted waits for every other voter" },
    Bug { name: "restore-evidence-ignored", what: "a voter trusts its disk although a member has seen it further" },
    Bug { name: "evidence-not-stored", what: "a voter forgets in a restart how far the others were" },
];

/// The kind of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// Transactions on a certified keyspace.
    Lists,
    /// A certified Redis database.
    Databases,
    /// Transactions on a certified keyspace, during and after [a restore that no member notices](three_faults).
    ThreeFaults,
}

impl Workload {
    /// The seeded bugs that its scenarios detect.
    pub fn bugs(self) -> &'static [Bug] {
        match self {
            Self::Lists => &BUGS,
            Self::Databases => &databases::BUGS,
            Self::ThreeFaults => &three_faults::BUGS,
        }
    }
}

const FAULTS: usize = 8;
/// How long a cluster without faults may take for any step.
const PROGRESS_MS: u64 = 40_000;
const COMMAND_TIMEOUT_MS: u32 = 5_000;

/// What a seed fixes for its whole run.
#[derive(Debug, Clone, Copy)]
struct Settings {
    nodes: usize,
    voters: usize,
    topology: &'static str,
    heartbeat_ms: u64,
    log_bytes: usize,
    delay_ms_max: u64,
    sync_ms_max: u64,
    held_permille: u64,
    /// How often the voters are changed, relative to the faults.
    change_weight: u64,
    restart_rule: RestartRule,
}

impl Settings {
    fn draw(rng: &mut Rng) -> Self {
        let (nodes, voters) = rng.weighted(&[((3, 3), 3), ((4, 3), 3), ((5, 3), 2), ((5, 5), 2), ((6, 5), 1)]);
        Self {
            nodes,
            voters,
            topology: rng.weighted(&[("mesh", 1), ("ring", 1)]),
            heartbeat_ms: rng.weighted(&[(250, 3), (500, 1)]),
            log_bytes: rng.weighted(&[(1 << 10, 2), (4 << 10, 2), (1 << 20, 1)]),
            delay_ms_max: rng.weighted(&[(2, 1), (10, 1), (30, 1)]),
            sync_ms_max: rng.weighted(&[(2, 2), (20, 1)]),
            held_permille: rng.weighted(&[(0, 1), (5, 1), (30, 1)]),
            change_weight: rng.weighted(&[(0, 1), (4, 1), (10, 2)]),
            restart_rule: rng.weighted(&[(RestartRule::Majority, 3), (RestartRule::AllVoters, 2)]),
        }
    }
}

/// What happened in one or more runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Acknowledged transactions that appended.
    pub commits: u64,
    /// Linearizable reads.
    pub reads: u64,
    /// Requests that a certified Redis database has answered.
    pub replies: u64,
    /// Those of them that are watched transactions, and were not aborted.
    pub watched: u64,
    /// Those of them that share a write set with the one before.
    pub shared: u64,
    /// Transactions, reads and Redis requests that failed.
    pub failed: u64,
    /// Transactions and Redis requests with an unknown outcome.
    pub unknown: u64,
    /// Faults, and requests for other voters.
    pub faults: u64,
    /// Machines that were restored or emptied.
    pub restores: u64,
    /// New groups that replaced one with two histories.
    pub repairs: u64,
    /// Leaderships.
    pub leaderships: u64,
    /// Committed configurations of the group.
    pub configurations: u64,
    /// Raft snapshots that a voter installed after it had committed entries.
    pub snapshots: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.commits += other.commits;
        self.reads += other.reads;
        self.replies += other.replies;
        self.watched += other.watched;
        self.shared += other.shared;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.faults += other.faults;
        self.restores += other.restores;
        self.repairs += other.repairs;
        self.leaderships += other.leaderships;
        self.configurations += other.configurations;
        self.snapshots += other.snapshots;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { commits, reads, failed, unknown, faults, restores, leaderships, configurations, snapshots, .. } =
            self;
        if self.replies > 0 {
            let Self { replies, watched, shared, .. } = self;
            write!(f, "{replies} Redis replies, {watched} watched transactions, {shared} in shared write sets; ")?;
        }
        if self.repairs > 0 {
            write!(f, "{} repairs; ", self.repairs)?;
        }
        write!(f, "{commits} commits, {reads} reads, {failed} failed, {unknown} unknown; {faults} faults, ")?;
        write!(
            f,
            "{restores} restores, {leaderships} leaderships, {configurations} configurations, {snapshots} snapshots"
        )
    }
}

/// The result of one seed.
#[derive(Debug, Clone)]
pub struct Run {
    /// The first invariant that was broken.
    pub violation: Option<Violation>,
    /// The hash of the trace, which is the same on every run of the seed.
    pub trace_hash: u64,
    /// What happened.
    pub counts: Counts,
}

/// Runs one seed, with one of the [workload's bugs](Workload::bugs) or without.
pub fn run(workload: Workload, seed: u64, bug: Option<Bug>, sink: Sink) -> Run {
    checks::watch_panics();
    bugs::switch_on(bug);
    let mut cluster = Cluster::new(workload, seed, sink);
    let result = catch_unwind(AssertUnwindSafe(|| cluster.run(seed)));
    bugs::switch_on(None);
    let panicked = |_| checks::no_task_panicked().and(Err(Violation::new(NO_PANIC, "the simulator panicked")));
    Run { violation: result.unwrap_or_else(panicked).err(), trace_hash: cluster.trace.hash(), counts: cluster.counts }
}

impl Cluster {
    fn run(&mut self, seed: u64) -> Checked {
        let settings = self.settings;
        self.note(format_args!("{settings:?}"));
        self.form()?;
        self.faults.held_permille = settings.held_permille;
        match self.workload {
            Workload::Lists => self.run_lists()?,
            Workload::Databases => self.run_databases(seed)?,
            Workload::ThreeFaults => self.run_three_faults(seed)?,
        }
        self.clients.history.check_isolation()?;
        self.clients.history.check_outcomes()?;
        self.check_digests()?;
        // The two histories of the three faults have conflicts. The final read has checked the later keys.
        if self.workload == Workload::ThreeFaults { Ok(()) } else { self.check_no_conflicts() }
    }

    fn run_lists(&mut self) -> Checked {
        self.start_clients();
        for _ in 0..FAULTS {
            self.run_within((200, 14 * self.settings.heartbeat_ms))?;
            self.inject_fault()?;
        }
        self.run_within((0, 2_000))?;
        self.end_faults();
        self.recover()
    }

    /// Forms the cluster and its group. Images are taken at every stage.
    fn form(&mut self) -> Checked {
        let Settings { nodes, voters, topology, .. } = self.settings;
        (0..nodes).try_for_each(|at| self.start(at))?;
        self.push(0, Input::Found(ClusterKey { id: 1, secret: [7; 32] }, Level::NEWEST));
        self.expect("all nodes join", |cluster| {
            let catalogs = (0..nodes).filter_map(|at| cluster.process(at)).map(|process| &process.catalog);
            let members = catalogs.flat_map(|catalog| catalog.members());
            members.filter(|member| member.status == MemberStatus::Active).count() == nodes * nodes
        })?;
        let topology: Topology = topology.parse().expect("it is a topology");
        self.request("the topology is set", |tag| Input::SetTopology(tag, topology.clone()))?;
        (0..nodes).for_each(|at| self.take_image(at));
        let set_voters = faults::set_voters(&self.draw_machines(voters));
        self.command(&set_voters)?;
        let (name, kind) = (KEYSPACE.to_owned(), KeyspaceKind::Lww);
        self.command(&Command::CreateCertified { name, kind, sequence: Default::default() })?;
        (0..nodes).for_each(|at| self.take_image(at));
        Ok(())
    }

    /// Requires that the cluster works again, and reads all keys.
    fn recover(&mut self) -> Checked {
        let (nodes, ended_ms) = (self.machines.len(), self.now_ms);
        self.expect("every node commits", |cluster| {
            cluster.clients.committed_ms.values().filter(|at_ms| **at_ms > ended_ms).count() == nodes
        })?;
        self.clients.are_stopping = true;
        self.expect("every request gets a response", |cluster| cluster.clients.are_idle())?;
        let set_voters = faults::set_voters(&self.draw_machines(self.settings.voters));
        self.command(&set_voters)?;
        self.expect("all nodes and voters catch up", Self::has_converged)?;
        self.retry("the final read succeeds", |cluster, at| {
            cluster.begin_final_read(at)?;
            cluster.expect("the final read gets a response", |cluster| cluster.clients.are_idle())?;
            Ok(cluster.clients.history.last_read().is_some())
        })?;
        self.expect("all nodes and voters catch up", Self::has_converged)
    }

    fn expect(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) -> Checked {
        let is_done = self.run_until(PROGRESS_MS, is_done)?;
        self.require_progress(what, is_done)
    }

    fn require_progress(&self, what: &str, is_done: bool) -> Checked {
        require(MAKES_PROGRESS, is_done, || {
            let voters = self.machines.iter().map(|machine| (machine.status.role, machine.status.term));
            format!("expected within {PROGRESS_MS} ms: {what}. The voters are {:?}", voters.collect::<Vec<_>>())
        })
    }

    /// Repeats `attempt` on running nodes until it succeeds.
    fn retry(&mut self, what: &str, attempt: impl Fn(&mut Self, usize) -> Result<bool, Violation>) -> Checked {
        let end_ms = self.now_ms + PROGRESS_MS;
        loop {
            let at = self.rng.index(self.machines.len());
            if self.process(at).is_some() && attempt(self, at)? {
                return Ok(());
            }
            self.require_progress(what, self.now_ms < end_ms)?;
            self.run_within((200, 500))?;
        }
    }

    fn request(&mut self, what: &str, input: impl Fn(RequestTag) -> Input) -> Checked {
        self.retry(what, |cluster, at| {
            cluster.note(format_args!("node {} is asked: {what}", cluster::server_id(at)));
            let request = cluster.administer(at, &input);
            cluster.run_until(2 * u64::from(COMMAND_TIMEOUT_MS), |cluster| cluster.responses.contains_key(&request))?;
            Ok(cluster.responses.get(&request).is_some_and(Result::is_ok))
        })
    }

    fn command(&mut self, command: &Command) -> Checked {
        self.request(&format!("{command:?}"), |tag| Input::Administer(tag, command.clone(), COMMAND_TIMEOUT_MS))
    }
}
