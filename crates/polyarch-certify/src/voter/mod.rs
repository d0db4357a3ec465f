//! The life cycle of a node's voter: outside the group, in the restart check, running, or failed.

mod check;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use polyarch_crdt::{AppliedSet, seeded_bug};
use polyarch_model::api::voter::{FromVoter, Group, ToVoter, VoterChange, VoterRole, VoterStatus};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::error::{ChangeError, VoterError};
use crate::handover::Handover;
use crate::health::Health;
use crate::inquiries::Inquiries;
use crate::instance::Instance;
use crate::journal::{Contents, Header, Journal, Record};
use crate::leader::Leader;
use crate::machine::Machine;
use crate::membership::Reconfiguration;
use crate::messages::{Request, Response};
use crate::network::Network;
use crate::restart::{Report, Reports};
use crate::types::{LogId, Outbox, Vote, server_id, voter_set};
use crate::{Host, VoterConfig};

const TICK: Duration = Duration::from_millis(100);
/// A voter that has had no leader for this many heartbeats counts as ready.
const READY_HEARTBEATS: u32 = 8;
/// The pause before a failed voter starts again.
const RESTART_AFTER: Duration = Duration::from_secs(10);

enum Phase {
    Outside,
    Checking(Reports),
    Running { instance: Box<Instance>, commands: mpsc::UnboundedSender<ToVoter> },
    Failed { reason: VoterError, since: Instant },
}

/// Work that runs concurrently with the voter's loop. A request for a report yields the member and its response.
type Task = BoxFuture<'static, Option<(u32, Option<Response>)>>;

struct Voter<H> {
    host: Arc<H>,
    config: VoterConfig,
    group: Group,
    outbox: Outbox,
    network: Network,
    applied: watch::Sender<AppliedSet>,
    journal: Option<Journal>,
    phase: Phase,
    tasks: FuturesUnordered<Task>,
    inquiries: Inquiries,
    /// When the evidence was last written to the Raft log.
    evidence_stored: Instant,
    handover: Handover,
    health: Health,
    /// What an invitation must name.
    nonce: u64,
    last_leadership: Arc<AtomicU64>,
    status: VoterStatus,
}

pub(crate) async fn run<H: Host>(host: Arc<H>, config: VoterConfig, mut inbox: mpsc::UnboundedReceiver<ToVoter>) {
    let Some(ToVoter::Follow(group)) = inbox.recv().await else { return };
    let mut voter = Voter::new(host, config, group);
    let mut result = voter.open().await;
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        if let Err(reason) = result {
            voter.close().await;
            voter.phase = Phase::Failed { reason, since: Instant::now() };
        }
        result = tokio::select! {
            biased;
            _ = ticks.tick(), if !matches!(voter.phase, Phase::Outside) => voter.tick().await,
            Some(done) = voter.tasks.next() => voter.take_report(done).await,
            message = inbox.recv() => match message {
                Some(message) => voter.take(message).await,
                None => return voter.close().await,
            },
        };
    }
}

impl<H: Host> Voter<H> {
    fn new(host: Arc<H>, config: VoterConfig, group: Group) -> Self {
        let (outbox, network) = Self::connect(&host, &config, &group);
        Self {
            nonce: config.seed,
            host,
            config,
            group,
            outbox,
            network,
            applied: watch::Sender::default(),
            journal: None,
            phase: Phase::Outside,
            tasks: FuturesUnordered::new(),
            inquiries: Inquiries::default(),
            evidence_stored: Instant::now(),
            handover: Handover::default(),
            health: Health::new(),
            last_leadership: Arc::default(),
            status: VoterStatus::default(),
        }
    }

    fn connect(host: &Arc<H>, config: &VoterConfig, group: &Group) -> (Outbox, Network) {
        let (host, id) = (host.clone(), group.id);
        let outbox: Outbox = Arc::new(move |message| host.send(id, message));
        (outbox.clone(), Network::new(outbox, 2 * config.heartbeat, config.seed >> 1))
    }

    /// Reads the Raft log if there is one, and discards it if it belongs to another group.
    async fn open(&mut self) -> Result<(), VoterError> {
        self.journal = Journal::open(&self.host, &self.config, false).await?;
        if self.journal.as_ref().is_some_and(|journal| journal.contents().header.group != Some(self.group.id)) {
            self.reset(Header::default()).await?;
        }
        let stored = self.journal.as_ref().map(|journal| journal.contents().evidence.clone());
        for (member, position) in stored.into_iter().flatten() {
            self.network.evidence().note(member, position);
        }
        self.join_if_listed().await
    }

    /// Empties the Raft log, which is created if necessary.
    async fn reset(&mut self, header: Header) -> Result<Journal, VoterError> {
        if self.journal.is_none() {
            self.journal = Journal::open(&self.host, &self.config, true).await?;
        }
        let journal = self.journal.clone().ok_or(VoterError::NoDirectory)?;
        let header = Header { group: Some(self.group.id), ..header };
        self.network.evidence().claim(None);
        journal.write(|_| vec![Record::Reset(header)]).await?;
        Ok(journal)
    }

    async fn stop(&mut self) {
        self.tasks.clear();
        self.network.cancel_all();
        self.health.note_stop();
        if let Phase::Running { instance, .. } = std::mem::replace(&mut self.phase, Phase::Outside) {
            (self.outbox)(FromVoter::Deposed);
            (self.outbox)(ChangeError::Stopped.into());
            // An error of the instance was reported when it occurred.
            let _ = instance.raft.shutdown().await;
        }
    }

    async fn close(&mut self) {
        self.stop().await;
        self.network.evidence().claim(None);
        self.store_evidence();
        if let Some(journal) = self.journal.take() {
            journal.close().await;
        }
    }

    fn report(&self) -> Report {
        match &self.journal {
            Some(journal) => Report::of(self.config.server_id, &journal.contents(), &self.group, self.nonce),
            None => Report::of(self.config.server_id, &Contents::default(), &self.group, self.nonce),
        }
    }

    /// The report includes entries that are not synced yet, because a leader may already count on them. It is returned
    /// only after the sync, so that they cannot vanish.
    fn synced_report(&self) -> BoxFuture<'static, Option<Report>> {
        let report = self.report();
        match &self.journal {
            Some(journal) => journal.synced().map(|synced| synced.ok().map(|()| report)).boxed(),
            None => std::future::ready(Some(report)).boxed(),
        }
    }

    async fn take(&mut self, message: ToVoter) -> Result<(), VoterError> {
        match (message, &self.phase) {
            (ToVoter::Follow(group), _) => return self.follow(group).await,
            (ToVoter::Applied(applied), _) => _ = self.applied.send_replace(applied),
            (ToVoter::Message { from, bytes }, _) => {
                if let Some((id, request)) = self.network.receive(from, &bytes) {
                    return self.serve(from, id, request).await;
                }
            }
            (ToVoter::Start(change), Phase::Outside | Phase::Failed { .. }) => {
                let started = self.start_group(change).await;
                return started.inspect_err(|reason| (self.outbox)(FromVoter::ChangeFailed(reason.to_string())));
            }
            (ToVoter::ChangeVoters(change), Phase::Running { instance, .. }) => {
                self.tasks.push(self.reconfiguration(instance).change(change).map(|()| None).boxed());
            }
            (ToVoter::Start(_) | ToVoter::ChangeVoters(_), _) => {
                (self.outbox)(ChangeError::RoleChanged.into());
            }
            // The receiver lives as long as the instance.
            (command, Phase::Running { commands, .. }) => _ = commands.send(command),
            (ToVoter::Propose { .. } | ToVoter::Confirm { .. }, _) => {}
        }
        Ok(())
    }

    async fn follow(&mut self, group: Group) -> Result<(), VoterError> {
        if group.id == self.group.id {
            self.group = group;
            return self.join_if_listed().await;
        }
        self.close().await;
        (self.outbox, self.network) = Self::connect(&self.host, &self.config, &group);
        self.group = group;
        self.status = VoterStatus::default();
        self.health = Health::new();
        self.open().await
    }

    async fn start_group(&mut self, change: VoterChange) -> Result<(), VoterError> {
        let journal = self.reset(Header { is_verified: true, ..Header::default() }).await?;
        self.start(journal, None, None, Some(change)).await
    }

    /// Starts Raft. With `first_change`, it creates the group and leads only after that change.
    async fn start(
        &mut self,
        journal: Journal,
        reports: Option<Reports>,
        invited_at: Option<(u64, u64)>,
        first_change: Option<VoterChange>,
    ) -> Result<(), VoterError> {
        let machine = Machine::new(journal.clone(), self.outbox.clone(), self.applied.subscribe());
        let instance =
            Instance::start(&self.config, self.network.clone(), journal, machine, reports, invited_at).await?;
        let leader = Leader {
            raft: instance.raft.clone(),
            machine: instance.machine.clone(),
            outbox: self.outbox.clone(),
            lease: self.config.lease(),
            last_id: self.last_leadership.clone(),
        };
        let (reconfiguration, (commands, queue)) = (self.reconfiguration(&instance), mpsc::unbounded_channel());
        let leading = async move {
            if let Some(change) = first_change {
                reconfiguration.start_group(change).await;
            }
            leader.run(queue).await;
            None
        };
        self.tasks.push(leading.boxed());
        self.phase = Phase::Running { instance: Box::new(instance), commands };
        Ok(())
    }

    fn reconfiguration(&self, instance: &Instance) -> Reconfiguration {
        Reconfiguration { raft: instance.raft.clone(), network: self.network.clone(), outbox: self.outbox.clone() }
    }

    async fn serve(&mut self, from: u32, id: u64, request: Request) -> Result<(), VoterError> {
        if matches!(request, Request::Append(_) | Request::Snapshot(..)) {
            self.health.note_leader();
        }
        if matches!(request, Request::SlowDisk) {
            self.handover.note_slow_voter(from);
        }
        let is_admitted = self.network.admits(from, &request);
        if !self.network.evidence().admits(from) {
            self.inquire(from, TICK);
        }
        let response = match (request, &mut self.phase) {
            (Request::Report | Request::Evidence, Phase::Failed { .. }) => std::future::ready(None).boxed(),
            _ if !is_admitted => std::future::ready(None).boxed(),
            (Request::Report, _) => self.synced_report().map(|report| report.map(Response::Report)).boxed(),
            (Request::Evidence, _) => {
                let seen = self.network.evidence().of(from);
                self.synced_report().map(move |report| Some(Response::Evidence(report?, seen))).boxed()
            }
            (Request::Invite { nonce, version, floor }, _) if nonce == self.nonce => {
                self.accept_invitation(from, version, floor).await?;
                std::future::ready(Some(Response::Invited)).boxed()
            }
            (request, Phase::Running { instance, .. }) => instance.serve(request, &self.group),
            _ => std::future::ready(None).boxed(),
        };
        let network = self.network.clone();
        let responding =
            response.map(move |response| network.respond(from, id, response.unwrap_or(Response::Unavailable)));
        self.tasks.push(responding.map(|()| None).boxed());
        Ok(())
    }

    /// Starts with an empty log. Voters that missed this member's removal still count on its old votes and entries, so
    /// the leader's term and `floor` replace the results of a restart check.
    async fn accept_invitation(
        &mut self,
        leader: u32,
        version: Option<(u64, u64)>,
        floor: LogId,
    ) -> Result<(), VoterError> {
        self.nonce = self.nonce.wrapping_add(1);
        self.stop().await;
        let vote = self.journal.as_ref().and_then(|journal| journal.contents().header.vote);
        let term = floor.leader_id.term;
        let vote = vote.filter(|vote| vote.leader_id.term >= term).or(Some(Vote::new(term, leader.into())));
        let floor = (!seeded_bug("invited-voter-votes-for-anyone")).then_some(floor);
        let journal = self.reset(Header { vote, floor, is_verified: true, ..Header::default() }).await?;
        self.start(journal, None, version, None).await
    }

    async fn tick(&mut self) -> Result<(), VoterError> {
        self.follow_lost_writes().await?;
        match &mut self.phase {
            Phase::Outside => {}
            Phase::Checking(_) => self.continue_check().await?,
            Phase::Running { instance, .. } if instance.is_removed(&self.group) => {
                self.close().await;
                self.open().await?;
            }
            Phase::Running { instance, .. } if instance.is_contradicted() && instance.machine.is_stored() => {
                return self.discard_log().await;
            }
            Phase::Running { .. } => self.tick_running().await?,
            Phase::Failed { since, .. } if since.elapsed() >= RESTART_AFTER => {
                self.phase = Phase::Outside;
                self.open().await?;
            }
            Phase::Failed { reason, .. } => {
                let mut status = VoterStatus::default();
                (status.role, status.failure) = (VoterRole::Failed, Some(reason.to_string()));
                self.set_status(status);
            }
        }
        if self.evidence_stored.elapsed() >= self.config.heartbeat {
            self.store_evidence();
        }
        if let Some(health) = self.health.update(self.slow_sync(), self.config.heartbeat * READY_HEARTBEATS) {
            (self.outbox)(FromVoter::Health(health));
        }
        Ok(())
    }

    /// Empties a contradicted log whose committed write sets the replica has. The voter then fails, which raises an alarm,
    /// and rejoins like one whose disk was lost.
    async fn discard_log(&mut self) -> Result<(), VoterError> {
        self.stop().await;
        let vote = self.journal.as_ref().and_then(|journal| journal.contents().header.vote);
        self.reset(Header { vote, ..Header::default() }).await?;
        Err(VoterError::Contradicted)
    }

    fn slow_sync(&self) -> Option<Duration> {
        self.journal.as_ref()?.slow_sync()
    }

    async fn tick_running(&mut self) -> Result<(), VoterError> {
        let is_slow = self.slow_sync().is_some();
        let Phase::Running { instance, .. } = &mut self.phase else { return Ok(()) };
        let mut status = instance.tick(&self.group, self.host.is_stalled()).await?;
        if instance.has_caught_up() {
            self.health.note_caught_up();
        }
        let metrics = instance.metrics();
        let committed = instance.leader_commit;
        if let Some(successor) = self.handover.due(&metrics, &self.group, is_slow) {
            instance.raft.trigger().transfer_leader(successor).await?;
        }
        self.report_slow_sync(metrics.current_leader.map(server_id));
        let voters = voter_set(&metrics.membership_config);
        let mut polled = &voters.nodes() | &self.network.take_withheld();
        polled.extend(&status.awaited);
        self.poll(polled, committed, status.has_leader);
        if !status.has_leader && status.awaited.is_empty() {
            status.awaited = voters.voters.into_iter().filter(|voter| self.is_missing(*voter)).collect();
        }
        self.set_status(status);
        Ok(())
    }

    /// Keeps a leader with a slow disk from handing over to voters that are as slow.
    fn report_slow_sync(&self, leader: Option<u32>) {
        let was_slow = self.journal.as_ref().is_some_and(Journal::was_last_sync_slow);
        if let Some(leader) = leader.filter(|leader| was_slow && *leader != self.config.server_id) {
            drop(self.network.begin_call(leader, Request::SlowDisk, false));
        }
    }

    /// Whether another voter is unreachable, or has sent nothing during a whole round of an election.
    fn is_missing(&self, voter: u32) -> bool {
        let is_active = self.network.is_active(voter, self.config.lease() * 3);
        voter != self.config.server_id && (self.group.unreachable.contains(&voter) || !is_active)
    }

    fn set_status(&mut self, status: VoterStatus) {
        if self.status != status {
            self.status = status.clone();
            (self.outbox)(FromVoter::Status(status));
        }
    }
}
