//! A running `openraft` instance: its requests, its log compaction and its status.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics, ServerState, SnapshotPolicy};
use polyarch_crdt::seeded_bug;
use polyarch_model::api::voter::{Group, VoterLag, VoterRole, VoterStatus};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::VoterConfig;
use crate::contradiction::Contradiction;
use crate::error::VoterError;
use crate::journal::Journal;
use crate::leader::leading_term;
use crate::machine::Machine;
use crate::messages::{AppendResponse, Request, Response};
use crate::network::Network;
use crate::peer::Peers;
use crate::restart::{Report, Reports};
use crate::types::{LogId, Raft, Types, server_id, voter_set};

/// A follower takes no more entries while its log has this many bytes, which happens if its replica stores nothing.
const LOG_BYTES_MAX: usize = 128 << 20;
/// A leader stops sending entries to the voters that keep its log from being purged, once the log has this many times
/// [`VoterConfig::log_bytes`]. They catch up by feeds and a snapshot.
const LAG_FACTOR_MAX: usize = 8;
/// How many heartbeats an invited member waits for the leader's first message. It starts again if it is recorded later.
const INVITED_HEARTBEATS: u32 = 16;
/// The time between attempts to pass write sets to a stalled replica.
const RETRY: Duration = Duration::from_secs(1);

pub(crate) struct Instance {
    pub(crate) raft: Raft,
    pub(crate) machine: Machine,
    journal: Journal,
    config: VoterConfig,
    /// The reports of the restart check, until this voter has all reported entries.
    reports: Option<Reports>,
    /// The version of the last configuration without this voter, if it was invited.
    invited_at: Option<(u64, u64)>,
    /// When the leader's last message arrived.
    contact: Option<Instant>,
    /// The contact after which this voter last stood for election early.
    early_election: Option<Instant>,
    /// The commit index in the leader's last message, and its value at the last tick.
    pub(crate) leader_commit: Option<LogId>,
    catch_up_target: Option<LogId>,
    horizon: watch::Sender<Option<LogId>>,
    /// For each follower: a log index that it has not reached, and since when.
    goals: BTreeMap<u64, (Option<u64>, Instant)>,
    contradiction: Contradiction,
    started: Instant,
    retried: Instant,
}

fn raft_config(config: &VoterConfig) -> openraft::Config {
    let heartbeat_ms = config.heartbeat.as_millis() as u64;
    openraft::Config {
        cluster_name: "polyarch".to_owned(),
        heartbeat_interval: heartbeat_ms,
        election_timeout_min: heartbeat_ms * 7 / 5,
        election_timeout_max: config.lease().as_millis() as u64,
        enable_pre_vote: Some(true),
        // Elections and compaction are controlled by `Instance::tick`.
        enable_elect: false,
        enable_leader_restore: Some(false),
        // An undetected restore of a follower must not stop the leader.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::from(u32::MAX),
        ..openraft::Config::default()
    }
}

/// The box keeps the code of `openraft` in this crate. Otherwise the node, its tests and the simulator each compile it.
#[inline(never)]
fn new_raft(
    server_id: u32,
    config: Arc<openraft::Config>,
    peers: Peers,
    journal: Journal,
    machine: Machine,
) -> BoxFuture<'static, Result<Raft, VoterError>> {
    async move { Ok(Raft::new(server_id.into(), config, peers, journal, machine).await?) }.boxed()
}

impl Instance {
    pub(crate) async fn start(
        config: &VoterConfig,
        network: Network,
        journal: Journal,
        machine: Machine,
        reports: Option<Reports>,
        invited_at: Option<(u64, u64)>,
    ) -> Result<Self, VoterError> {
        let raft_config = Arc::new(raft_config(config).validate().map_err(Box::new)?);
        let horizon = watch::Sender::new(None);
        let peers = Peers { network, horizon: horizon.subscribe(), heartbeat: config.heartbeat };
        let raft = new_raft(config.server_id, raft_config, peers, journal.clone(), machine.clone()).await;
        Ok(Self {
            raft: raft?,
            machine,
            journal,
            config: config.clone(),
            reports,
            invited_at,
            contact: None,
            early_election: None,
            leader_commit: None,
            catch_up_target: None,
            horizon,
            goals: BTreeMap::new(),
            contradiction: Contradiction::default(),
            started: Instant::now(),
            retried: Instant::now(),
        })
    }

    /// Handles a request of another voter's `openraft`. The future yields `None` if it is not served.
    pub(crate) fn serve(&mut self, mut request: Request, group: &Group) -> BoxFuture<'static, Option<Response>> {
        let own = self.journal.contents().header.vote;
        let committed = self.raft.metrics().borrow_watched().local_committed;
        self.contradiction.check(&request, own, committed);
        if let Request::Vote(vote) = &mut request
            && let Some(from) = &mut vote.leadership_transfer_from
            && let Some(own) = own
        {
            // A term has one leader, and `openraft` still compares the terms.
            from.leader_id.voted_for = own.leader_id.voted_for;
        }
        let is_served = match &request {
            _ if self.is_contradicted() => false,
            Request::Append(append) => {
                self.contact = Some(Instant::now());
                self.leader_commit = self.leader_commit.max(append.leader_commit);
                let has_room = self.journal.contents().bytes < LOG_BYTES_MAX;
                // One write set can exceed the limit, and cannot be stored before all its entries have arrived.
                append.entries.is_empty() || has_room || self.machine.is_stored()
            }
            Request::Vote(vote) | Request::PreVote(vote) => vote.last_log_id >= self.floor(group),
            Request::Snapshot(_, summary) => self.machine.has_data_of(summary),
            Request::Transfer(transfer) => transfer.to_node_id() != self.raft.node_id() || self.may_campaign(group),
            Request::Report | Request::Invite { .. } | Request::Evidence | Request::SlowDisk => false,
        };
        let raft = self.raft.clone();
        let response = async move {
            match request {
                _ if !is_served => None,
                Request::Append(append) => {
                    let last = append.last_log_id();
                    let result = raft.append_entries(append).await.ok()?;
                    Some(Response::Append(AppendResponse::new(&result, last)))
                }
                Request::Vote(vote) => raft.vote(vote).await.ok().map(Response::Vote),
                Request::PreVote(vote) => raft.pre_vote(vote).await.ok().map(Response::Vote),
                Request::Snapshot(vote, summary) => {
                    raft.install_full_snapshot(vote, summary.into_snapshot()).await.ok().map(Response::Snapshot)
                }
                Request::Transfer(transfer) => raft.handle_transfer_leader(transfer).await.ok().map(Response::Transfer),
                Request::Report | Request::Invite { .. } | Request::Evidence | Request::SlowDisk => None,
            }
        };
        response.boxed()
    }

    /// Whether other voters have committed another log than this one.
    pub(crate) fn is_contradicted(&self) -> bool {
        (self.contradiction.is_found() || self.machine.has_missed_a_commit()) && !seeded_bug("divergence-ignored")
    }

    /// Replaces a report of the restart check. Entries that were never committed can vanish with a restored disk, and no
    /// candidate could reach the floor then. A later report is as valid as a first one that was delayed.
    pub(crate) fn renew_report(&mut self, member: u32, report: Report) {
        if let Some(reports) = &mut self.reports {
            reports.insert(member, report);
        }
    }

    /// The least last entry that a candidate must have.
    fn floor(&self, group: &Group) -> Option<LogId> {
        let reported = self.reports.as_ref().and_then(|reports| reports.floor(group));
        reported.max(self.journal.contents().header.floor).max(self.contradiction.announced())
    }

    fn may_campaign(&self, group: &Group) -> bool {
        let last = self.journal.contents().last_log_id();
        self.reports.is_none() && last >= self.floor(group) && group.can_lead && !self.is_contradicted()
    }

    pub(crate) fn metrics(&self) -> RaftMetrics<Types> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Whether a leader has recorded a configuration without this voter, and its log has no later one. An invitation that
    /// no leader follows up also ends.
    pub(crate) fn is_removed(&self, group: &Group) -> bool {
        let (metrics, recorded) = (self.metrics(), &group.voters);
        let is_abandoned =
            self.contact.is_none() && self.started.elapsed() >= self.config.heartbeat * INVITED_HEARTBEATS;
        !recorded.nodes().contains(&self.config.server_id)
            && (recorded.version > self.invited_at || is_abandoned)
            && recorded.version >= voter_set(&metrics.membership_config).version
            && metrics.state != ServerState::Leader
    }

    /// Does the periodic work. An error means that the instance has stopped.
    pub(crate) async fn tick(&mut self, group: &Group, is_stalled: bool) -> Result<VoterStatus, VoterError> {
        let metrics = self.metrics();
        metrics.running_state.clone()?;
        let last = self.journal.contents().last_log_id();
        if self.reports.take_if(|reports| reports.are_met(last, group)).is_some() {
            self.journal.update_header(|header| header.is_verified = true).await?;
        }
        if !is_stalled && self.is_election_due(&metrics, group) {
            self.early_election = self.contact;
            self.raft.trigger().elect(true).await?;
        }
        self.raft.runtime_config().elect(!is_stalled && self.may_campaign(group));
        self.compact(&metrics).await?;
        if self.retried.elapsed() >= RETRY {
            self.retried = Instant::now();
            self.machine.repeat_if_stalled();
        }
        let mut status = self.status(&metrics);
        if let Some(reports) = self.reports.as_ref().filter(|_| !status.has_leader) {
            status.awaited = reports.ahead_of(last, group);
        }
        Ok(status)
    }

    /// `openraft` waits for the lease and then for an election timeout. The first attempt needs only the lease to end.
    /// The voters take turns, so that they do not split the vote.
    fn is_election_due(&self, metrics: &RaftMetrics<Types>, group: &Group) -> bool {
        let is_before = |voter: &u64| *voter < metrics.id && Some(*voter) != metrics.current_leader;
        let turn = metrics.membership_config.voter_ids().filter(is_before).count() as u32;
        let delay = self.config.lease() + self.config.heartbeat / 20 + self.config.heartbeat * 2 * turn / 5;
        metrics.state == ServerState::Follower
            && metrics.vote.committed
            && self.contact != self.early_election
            && self.contact.is_some_and(|at| at.elapsed() >= delay)
            && self.may_campaign(group)
            && self.journal.slow_sync().is_none()
    }

    /// Whether this voter votes without restriction, and has what its leader had committed at the previous call.
    pub(crate) fn has_caught_up(&mut self) -> bool {
        let metrics = self.metrics();
        let target = std::mem::replace(&mut self.catch_up_target, self.leader_commit);
        let is_current = target.is_some() && metrics.last_applied >= target && self.reports.is_none();
        is_current || leading_term(&metrics, self.config.lease()).is_some()
    }

    /// Purges only up to the snapshot before the last, so that a follower that is slightly behind needs none.
    async fn compact(&self, metrics: &RaftMetrics<Types>) -> Result<(), openraft::errors::Fatal<Types>> {
        let bytes = self.journal.contents().bytes;
        match metrics.snapshot.filter(|_| metrics.snapshot > metrics.purged) {
            Some(snapshot) if bytes >= 2 * self.config.log_bytes => {
                self.raft.trigger().purge_log(snapshot.index).await?;
                if bytes >= LAG_FACTOR_MAX * self.config.log_bytes {
                    self.horizon.send_replace(Some(snapshot));
                }
                Ok(())
            }
            None if bytes >= self.config.log_bytes && metrics.last_applied > metrics.snapshot => {
                self.raft.trigger().snapshot().await
            }
            _ => Ok(()),
        }
    }

    fn status(&mut self, metrics: &RaftMetrics<Types>) -> VoterStatus {
        let (mut status, lease) = (VoterStatus::default(), self.config.lease());
        status.term = metrics.current_term;
        status.role = match metrics.state {
            ServerState::Leader => VoterRole::Leader,
            ServerState::Candidate => VoterRole::Candidate,
            ServerState::Follower => VoterRole::Follower,
            ServerState::Learner | ServerState::Shutdown => VoterRole::Learner,
        };
        status.has_leader =
            leading_term(metrics, lease).is_some() || self.contact.is_some_and(|at| at.elapsed() < lease);
        let followers = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
        self.goals.retain(|id, _| followers.clone().any(|(follower, _)| follower == id));
        status.lags = followers.map(|(id, matched)| self.lag(metrics, *id, matched.map(|at| at.index))).collect();
        status
    }

    fn lag(&mut self, metrics: &RaftMetrics<Types>, id: u64, matched: Option<u64>) -> VoterLag {
        let new_goal = (metrics.last_log_index, Instant::now());
        let goal = self.goals.entry(id).or_insert(new_goal);
        if matched >= goal.0 {
            *goal = new_goal;
        }
        let acked = metrics.heartbeat.as_ref().and_then(|acks| *acks.get(&id)?);
        // A response is expected once per heartbeat, and needs up to another to arrive.
        let overdue = acked.map(|acked| acked.elapsed().saturating_sub(2 * self.config.heartbeat)).unwrap_or_default();
        let mut lag = VoterLag::default();
        lag.server_id = server_id(id);
        lag.entries = metrics.last_log_index.unwrap_or(0).saturating_sub(matched.unwrap_or(0));
        lag.lag_ms = goal.1.elapsed().max(overdue).as_millis() as u64;
        lag
    }
}
