//! The driver's end of the node's Raft voter, which starts when the cluster has a group.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use polyarch_certify::{Host, RestartRule, VoterConfig};
use polyarch_crdt::Dot;
use polyarch_model::api::voter::{FromVoter, ToVoter};
use polyarch_protocol::Input;
use polyarch_store::files::Directory;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::Committer;
use super::quorum::{QuorumTracker, Rejoin};
use crate::channels::call_router::CallRouter;
use crate::channels::{ToDriver, ToDriverSender};
use crate::config::settings::{NodeSettings, RestartCheck};
use crate::directory::raft_log::{RAFT_DIRECTORY, recover_raft_log};
use crate::random::random_u64;
use crate::telemetry::stalls::Stalls;

/// How long a stopping node waits for its voter. A runtime that nothing drives would never end it.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How many heartbeats a stopping leader waits for its successor.
const HANDOVER_HEARTBEATS: u32 = 6;
/// How long it then runs, to redirect the requests of members that have not learned of the successor yet.
const HANDOVER_LINGER: Duration = Duration::from_millis(200);

pub(super) struct Voter {
    config: VoterConfig,
    host: NodeHost,
    runtime: Handle,
    /// The voter's inbox, and a channel that closes when the voter has ended.
    running: Option<(UnboundedSender<ToVoter>, mpsc::Receiver<()>)>,
    /// Signalled when a handover has ended.
    handover: Option<oneshot::Sender<()>>,
    quorum: QuorumTracker,
    rejoin: Rejoin,
}

/// Transfers any Raft leadership of a node that is about to stop, and waits a limited time for the successor.
pub(crate) async fn hand_over(driver: &ToDriverSender, settings: &NodeSettings) {
    let (sender, ended) = oneshot::channel();
    // The driver may have ended.
    let _ = driver.send(ToDriver::HandOver(sender));
    let limit = Duration::from_millis(settings.cluster.voter_heartbeat_ms) * HANDOVER_HEARTBEATS;
    if let Ok(Ok(())) = timeout(limit, ended).await {
        sleep(HANDOVER_LINGER).await;
    }
}

impl Voter {
    pub(super) fn new(settings: &NodeSettings, committer: &Committer, router: Arc<CallRouter>) -> Self {
        let mut config = VoterConfig::new(committer.replica.server_id(), random_u64());
        config.heartbeat = Duration::from_millis(settings.cluster.voter_heartbeat_ms);
        config.restart_rule = match settings.cluster.restart_check {
            RestartCheck::Majority => RestartRule::Majority,
            RestartCheck::AllMembers => RestartRule::AllVoters,
            RestartCheck::TrustDisk => RestartRule::TrustDisk,
        };
        let host = NodeHost {
            data_dir: settings.config.data_dir.clone(),
            driver: committer.inbox.clone(),
            router,
            stalls: committer.view.stalls.clone(),
        };
        let quorum = QuorumTracker::new(config.heartbeat);
        let ready_wait = Duration::from_millis(settings.cluster.ready_wait_ms.into());
        let rejoin = Rejoin::new(config.heartbeat, Instant::now() + ready_wait);
        Self { config, host, runtime: Handle::current(), running: None, handover: None, quorum, rejoin }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn send(&mut self, message: ToVoter) {
        let (inbox, _) = self.running.get_or_insert_with(|| {
            let ((sender, inbox), (alive, ended)) = (unbounded_channel(), mpsc::channel());
            let voter = polyarch_certify::run(self.host.clone(), self.config.clone(), inbox);
            self.runtime.spawn(async move {
                voter.await;
                drop(alive);
            });
            (sender, ended)
        });
        match message {
            ToVoter::Follow(group) => self.host.router.follow_group(group, inbox),
            // The runtime may have stopped.
            message => _ = inbox.send(message),
        }
    }

    /// Begins a handover. `ended` is dropped if there is nothing to hand over.
    pub(super) fn begin_handover(&mut self, committer: &mut Committer, ended: oneshot::Sender<()>) {
        committer.handle(Input::HandOver);
        self.handover = committer.replica.is_handing_over().then_some(ended);
    }

    /// Publishes the voter's readiness, the quorum, and the end of a handover.
    pub(super) fn publish(&mut self, committer: &Committer) {
        let replica = &committer.replica;
        let quorum = replica.quorum();
        let now = Instant::now();
        let has_rejoined = !replica.votes() || self.rejoin.update(quorum, replica.is_missing_a_voter_link(), now);
        committer.view.has_quorum.store(self.quorum.update(quorum, now), Ordering::Relaxed);
        committer.view.is_voter_ready.store(has_rejoined && replica.is_voter_ready(), Ordering::Relaxed);
        if let Some(ended) = self.handover.take_if(|_| !committer.replica.is_handing_over()) {
            // The node may have stopped waiting.
            let _ = ended.send(());
        }
    }

    /// Ends the voter, which must not write once the data directory is unlocked.
    pub(super) fn stop(&mut self) {
        if let Some((inbox, ended)) = self.running.take() {
            drop(inbox);
            let _ = ended.recv_timeout(STOP_TIMEOUT);
        }
    }
}

#[derive(Clone)]
struct NodeHost {
    data_dir: PathBuf,
    driver: ToDriverSender,
    router: Arc<CallRouter>,
    stalls: Arc<Stalls>,
}

impl Host for NodeHost {
    type Files = Directory;

    fn open_files(&self, create: bool) -> io::Result<Option<Directory>> {
        recover_raft_log(&self.data_dir)?;
        let directory = self.data_dir.join(RAFT_DIRECTORY);
        match if create { Directory::open(&directory) } else { Directory::existing(&directory) } {
            Err(error) if error.kind() == ErrorKind::NotFound && !create => Ok(None),
            opened => opened.map(Some),
        }
    }

    async fn run_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        tokio::task::spawn_blocking(work).await.ok()
    }

    fn send(&self, group: Dot, message: FromVoter) {
        if let FromVoter::PartCommitted { continues } = message {
            self.stalls.note_transfer(continues);
        }
        if let FromVoter::Send { to, bytes, is_ordered } = &message
            && self.router.send_for_voter(group, *to, bytes.clone(), *is_ordered)
        {
            return;
        }
        // The driver may have stopped.
        let _ = self.driver.send(Input::Voter(group, message).into());
    }

    fn is_stalled(&self) -> bool {
        self.stalls.own_stall().is_some()
    }
}
