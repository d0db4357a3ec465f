//! Initializes an empty data directory without an operator: the node joins its cluster, or creates it.
//!
//! **Architecture Invariant.** Silence is never a reason to create a cluster. A founder that has lost its disk cannot
//! distinguish peers that do not exist yet from members that are down, so every peer must report that it is empty, and
//! no member may have dialled.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use polyarch_protocol::peer::ClusterId;
use polyarch_transport::{CloseCode, Credentials, Endpoint, Obstacle, TransportConfig};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};
use tracing::info;

use super::admin_password::admin_password;
use super::callers::{Callers, LISTENING};
use super::discovery::{Problem, Report, Wait, ask, in_use_max, no_answer, report_empty};
use super::init::{Founding, adopt, check_vacant, credentials, found, lock_vacant};
use crate::access::passwords;
use crate::config::bootstrap::BootstrapConfig;
use crate::config::derived::transport_config;
use crate::config::settings::NodeSettings;
use crate::directory::identity::{NodeIdentity, identity};
use crate::error::StartError;
use crate::metrics::serve_probes_while_joining;
use crate::tasks::boxed::Boxed;

pub(super) const NO_FOUNDER: &str = "`bootstrap.founder` is not set, so this node can only join an existing cluster; for \
                                     a new cluster, set it to the same server id on all nodes";
/// The pause between two queries of a peer.
const QUERY_PAUSE: Duration = Duration::from_millis(500);
/// How often a change of what the node waits for is reported, and how often the same is reported again.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);
/// How long closed connections may keep the node's port.
const PORT_RELEASE_MAX: Duration = Duration::from_secs(30);
const PORT_POLL: Duration = Duration::from_millis(20);

/// Initializes an empty data directory, and returns when the node can start. All nodes of a cluster can call this, in
/// any order and with the same [`BootstrapConfig`].
///
/// The node joins as soon as one of its `peers` reports a cluster. The founder creates the cluster when every peer reports
/// an empty directory. There is no timeout. Meanwhile the node answers health checks, and it logs what it waits for and
/// passes the same text to `progress`. A founder sets the voters after its [start](crate::NodeBuilder::start_with).
///
/// # Errors
/// If the directory is in use or not empty, an address cannot be bound, the node and all peers reject each other's certificates, a
/// running member has the same server id, or the administrator's password is unusable. No cluster was created.
pub async fn bootstrap(settings: &NodeSettings, progress: impl FnMut(&str)) -> Result<NodeIdentity, StartError> {
    bootstrap_from(Source::Peers, settings, progress).await
}

/// Like [`bootstrap`], but the node creates no cluster, and also joins that of the sites which dial it. It then takes
/// their data, users and revocations on trust.
///
/// # Errors
/// As [`bootstrap`].
pub async fn bootstrap_from_sites(
    settings: &NodeSettings,
    progress: impl FnMut(&str),
) -> Result<NodeIdentity, StartError> {
    bootstrap_from(Source::Sites, settings, progress).await
}

/// Whose cluster a node may join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Peers,
    Sites,
}

async fn bootstrap_from(
    source: Source,
    settings: &NodeSettings,
    mut progress: impl FnMut(&str),
) -> Result<NodeIdentity, StartError> {
    // `progress` may not be `Send`, so it stays outside of the boxed future.
    let (sender, mut texts) = unbounded_channel::<String>();
    let report = async {
        while let Some(text) = texts.recv().await {
            progress(&text);
        }
    };
    tokio::join!(initialize_boxed(source, settings, sender), report).0
}

fn initialize_boxed(
    source: Source,
    settings: &NodeSettings,
    progress: UnboundedSender<String>,
) -> Boxed<'_, Result<NodeIdentity, StartError>> {
    Box::pin(initialize(source, settings, progress))
}

async fn initialize(
    source: Source,
    settings: &NodeSettings,
    progress: UnboundedSender<String>,
) -> Result<NodeIdentity, StartError> {
    let config = &settings.config;
    let (credentials, cluster, server_id) = credentials(config)?;
    check_vacant(&config.data_dir)?;
    let mut peers = Peers::new(config.other_peers(), server_id, &settings.bootstrap);
    peers.source = source;
    // The hubs of sites hold their placements by a pattern.
    let is_hub = credentials.placements().iter().any(polyarch_transport::PlacementPattern::is_prefix);
    peers.is_listening = is_hub || source == Source::Sites;
    if peers.reports.is_empty() && !peers.is_founder() && source == Source::Peers {
        return Err(StartError::NoPeers);
    }
    let is_founder = peers.is_founder();
    let listener = Endpoint::bind(credentials.clone(), config.listen, transport_config(config))?;
    listener.turn_away_clients();
    // A restore must not fill a directory that this node reports as empty.
    let lock = lock_vacant(&config.data_dir)?;
    let callers = Arc::<Mutex<Callers>>::default();
    let decision = tokio::select! {
        biased;
        Err(error) = serve_probes_while_joining(config) => Err(error),
        decision = async {
            tokio::select! {
                decision = decide(credentials, peers, &callers, in_use_max(config), progress) => decision,
                Err(error) = respond(&listener, &config.data_dir, server_id, is_founder, &callers) => Err(error),
            }
        } => decision,
    };
    release(listener, config.listen).await;
    drop(lock);
    if let Some(identity) = NodeIdentity::read(&config.data_dir)? {
        info!("the data directory is no longer empty; starting with its data");
        return Ok(identity);
    }
    let (verb, identity) = match decision? {
        Decision::Join(cluster_id) => ("joined", adopt(config, identity(cluster, cluster_id, server_id))?),
        Decision::Found => ("created", found(config, cluster, server_id, founding(&settings.bootstrap)?)?),
    };
    info!(cluster = %identity.cluster, cluster_id = %identity.cluster_id, server_id, "{verb} the cluster");
    Ok(identity)
}

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Join(ClusterId),
    Found,
}

/// The latest report of each peer, and what follows from them.
#[derive(Clone)]
struct Peers {
    reports: BTreeMap<String, Result<Report, Problem>>,
    server_id: u32,
    founder: Option<u32>,
    voters: Vec<u32>,
    source: Source,
    callers: Callers,
    /// Whether a site may not have had the time to dial.
    is_listening: bool,
}

impl Peers {
    fn new(addresses: Vec<String>, server_id: u32, config: &BootstrapConfig) -> Self {
        let silent = |address: String| (address.clone(), Err(Problem::new(&address, "no response")));
        let reports = addresses.into_iter().map(silent).collect();
        Self {
            reports,
            server_id,
            founder: config.founder,
            voters: config.voters.clone(),
            source: Source::Peers,
            callers: Callers::default(),
            is_listening: false,
        }
    }

    fn is_founder(&self) -> bool {
        self.founder == Some(self.server_id)
    }

    /// A peer that reaches a member with this node's server id.
    fn reaches_same_id(&self) -> Option<&String> {
        self.reports.iter().find_map(|(address, report)| matches!(report, Ok(Report::InUse(_))).then_some(address))
    }

    fn decision(&self) -> Option<Decision> {
        if self.reaches_same_id().is_some() {
            return None;
        }
        for report in self.reports.values() {
            if let Ok(Report::Member(cluster_id)) = report {
                return Some(Decision::Join(*cluster_id));
            }
        }
        if self.is_listening {
            return None;
        }
        if self.source == Source::Sites {
            return self.callers.cluster().map(Decision::Join);
        }
        (self.is_founder() && self.callers.is_empty() && self.obstacles().is_empty()).then_some(Decision::Found)
    }

    /// Why a founder cannot rule out an existing cluster.
    fn obstacles(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        let mut empty = BTreeSet::from([self.server_id]);
        for (address, report) in &self.reports {
            match report {
                // A name can still resolve to an address that another node has taken over.
                Ok(Report::Empty(id)) if !empty.insert(*id) => {
                    obstacles.push(format!("{address}: server {id} also responds at another address in `peers`"));
                }
                Ok(_) => {}
                Err(problem) => obstacles.push(problem.to_string()),
            }
        }
        if obstacles.is_empty() {
            let absent = self.voters.iter().filter(|voter| !empty.contains(voter));
            obstacles.extend(absent.map(|voter| format!("voter {voter} has no address in `peers`")));
        }
        obstacles
    }

    /// The error if waiting cannot help, because of the certificates.
    fn distrust(&self) -> Option<StartError> {
        let distrusted =
            |report: &Result<_, Problem>| report.clone().err().filter(|it| it.obstacle != Obstacle::NoAnswer);
        let problems: Vec<Problem> = self.reports.values().map(distrusted).collect::<Option<_>>()?;
        (!problems.is_empty()).then(|| no_answer(&problems))
    }

    fn progress(&self) -> String {
        if let Some(address) = self.reaches_same_id() {
            return format!(
                "waiting for the running member with server id {} to stop ({address} reaches it)",
                self.server_id
            );
        }
        if self.source == Source::Sites && (self.callers.is_empty() || self.callers.cluster().is_some()) {
            return "waiting for a site that has the cluster".to_owned();
        }
        if let Some(advice) = self.callers.advice() {
            return advice;
        }
        if self.is_founder() && self.is_listening && self.obstacles().is_empty() {
            return "waiting a few seconds for the sites of an existing cluster, before creating a new one".to_owned();
        }
        if self.is_founder() {
            let obstacles = self.obstacles().join("; ");
            return format!("waiting for a peer that has the cluster, or for all peers to create it ({obstacles})");
        }
        let states = self.reports.iter().map(|(address, report)| match report {
            Ok(_) => format!("{address}: it is waiting too"),
            Err(problem) => problem.to_string(),
        });
        let waiting = format!("waiting for a peer that has the cluster ({})", states.collect::<Vec<_>>().join("; "));
        match self.missing_founder() {
            Some(cause) => format!("{waiting}; {cause}"),
            None => waiting,
        }
    }

    /// Why no node may create the cluster, if other nodes wait too.
    fn missing_founder(&self) -> Option<String> {
        if !self.reports.values().any(Result::is_ok) {
            return None;
        }
        match self.founder {
            None => Some(NO_FOUNDER.to_owned()),
            // A waiting founder rejects queries, so its report is a problem.
            Some(founder) if self.reports.values().all(Result::is_ok) => Some(format!(
                "`bootstrap.founder` is {founder}, but no peer is the founder; check that setting on all nodes, and `peers`"
            )),
            Some(_) => None,
        }
    }
}

/// Queries each peer repeatedly and on its own, so that a silent peer delays no other.
async fn decide(
    credentials: Credentials,
    mut peers: Peers,
    callers: &Mutex<Callers>,
    in_use_max: Duration,
    progress: UnboundedSender<String>,
) -> Result<Decision, StartError> {
    let endpoint = Endpoint::client(credentials, TransportConfig::default())?;
    let mut queries = query_all(&endpoint, &peers);
    let mut ticks = interval(PROGRESS_INTERVAL);
    let mut reported = (String::new(), Instant::now());
    let mut last_unused = Instant::now();
    let begun = Instant::now();
    loop {
        peers.is_listening &= begun.elapsed() < LISTENING;
        if peers.decision() == Some(Decision::Found) {
            // Reports of different ages could miss a cluster that has moved from one peer to another.
            peers.reports.extend(query_all(&endpoint, &peers).join_all().await);
        }
        peers.callers.clone_from(&callers.lock());
        if let Some(decision) = peers.decision() {
            return Ok(decision);
        }
        if let Some(error) = peers.distrust() {
            return Err(error);
        }
        match peers.reaches_same_id() {
            // Waiting longer would let this node join during the next restart of that member.
            Some(address) if last_unused.elapsed() > in_use_max => {
                return Err(StartError::ServerIdInUse { server_id: peers.server_id, address: address.clone() });
            }
            Some(_) => {}
            None => last_unused = Instant::now(),
        }
        tokio::select! {
            Some(Ok((address, report))) = queries.join_next() => {
                queries.spawn(query(endpoint.clone(), address.clone(), QUERY_PAUSE));
                peers.reports.insert(address, report);
            }
            _ = ticks.tick() => {
                let text = peers.progress();
                if text != reported.0 || reported.1.elapsed() >= REMINDER_INTERVAL {
                    info!("{text}");
                    // The receiver outlives this future.
                    let _ = progress.send(text.clone());
                    reported = (text, Instant::now());
                }
            }
        }
    }
}

fn query_all(endpoint: &Endpoint, peers: &Peers) -> JoinSet<(String, Result<Report, Problem>)> {
    peers.reports.keys().map(|address| query(endpoint.clone(), address.clone(), Duration::ZERO)).collect()
}

async fn query(endpoint: Endpoint, address: String, pause: Duration) -> (String, Result<Report, Problem>) {
    sleep(pause).await;
    let report = ask(&endpoint, &address, Wait::UntilPortClosed).await;
    (address, report)
}

/// Responds to the queries of other nodes, until it is dropped or the directory is no longer vacant.
async fn respond(
    listener: &Endpoint,
    directory: &Path,
    server_id: u32,
    is_founder: bool,
    callers: &Arc<Mutex<Callers>>,
) -> Result<(), StartError> {
    let mut responses = JoinSet::new();
    while let Some(connection) = listener.accept().await {
        while responses.try_join_next().is_some() {}
        // The lock does not exclude a disk that is mounted late.
        check_vacant(directory)?;
        let caller = connection.identity().server_id().unwrap_or_default();
        let callers = callers.clone();
        responses.spawn(report_empty(connection, server_id, move |cluster_id| {
            let mut callers = callers.lock();
            if let Some(cluster_id) = cluster_id {
                callers.note(caller, cluster_id);
                return Some("this node has no data yet");
            }
            if !callers.is_empty() {
                return Some("sites of an existing cluster dial this empty node");
            }
            // Two nodes that each take themselves for the founder must not both create a cluster.
            is_founder.then_some("this node is the founder, and has not created the cluster yet")
        }));
    }
    std::future::pending().await
}

/// Closes the endpoint, and waits until the node can bind its address. If it cannot, its start reports that.
async fn release(listener: Endpoint, address: SocketAddr) {
    listener.close(CloseCode::NONE, "the node is starting").await;
    drop(listener);
    let begun = Instant::now();
    while UdpSocket::bind(address).is_err() && begun.elapsed() < PORT_RELEASE_MAX {
        sleep(PORT_POLL).await;
    }
}

/// Only a node that creates the cluster needs the password, so the secret can be deleted afterwards.
fn founding(config: &BootstrapConfig) -> Result<Founding, StartError> {
    let hash = admin_password(config)?.as_ref().map(passwords::hash_now).transpose();
    let hash = hash.map_err(|refusal| StartError::AdminPassword { problem: refusal.to_string() })?;
    Ok(Founding {
        admin: hash.map(|hash| (config.admin_user.clone(), hash)),
        has_voters: !config.voters.is_empty(),
        topology: config.topology.clone(),
        ..Founding::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decision(founder: u32, voters: &[u32], reports: &[Option<Report>]) -> Option<Decision> {
        peers(Some(founder), voters, reports).decision()
    }

    /// The peers of server 1, one for each report. `None` is a silent peer.
    fn peers(founder: Option<u32>, voters: &[u32], reports: &[Option<Report>]) -> Peers {
        let config = BootstrapConfig { founder, voters: voters.to_vec(), ..BootstrapConfig::default() };
        let addresses: Vec<String> = (0..reports.len()).map(|index| format!("peer-{index}:7400")).collect();
        let mut peers = Peers::new(addresses.clone(), 1, &config);
        let answered =
            addresses.into_iter().zip(reports).filter_map(|(address, report)| Some((address, Ok((*report)?))));
        peers.reports.extend(answered);
        peers
    }

    #[test]
    fn a_node_neither_joins_nor_creates_a_cluster_while_its_server_id_is_in_use() {
        let in_use = Some(Report::InUse(ClusterId(7)));
        assert_eq!(decision(1, &[], &[in_use]), None);
        assert_eq!(decision(2, &[], &[Some(Report::Member(ClusterId(7))), in_use]), None);
    }

    #[test]
    fn nodes_that_wait_for_each_other_name_the_missing_founder() {
        let empty = Some(Report::Empty(2));
        assert!(peers(None, &[], &[empty, None]).progress().contains("`bootstrap.founder` is not set"));
        assert!(peers(Some(9), &[], &[empty]).progress().contains("`bootstrap.founder` is 9"));
        assert!(!peers(Some(3), &[], &[empty, None]).progress().contains("founder"));
        assert!(!peers(None, &[], &[None]).progress().contains("founder"), "its cluster may be down");
    }

    #[test]
    fn only_the_founder_creates_a_cluster_and_only_if_every_peer_is_another_empty_node() {
        let empty = |id| Some(Report::Empty(id));
        assert_eq!(decision(1, &[1, 2, 3], &[empty(2), empty(3)]), Some(Decision::Found));
        assert_eq!(decision(1, &[], &[]), Some(Decision::Found));
        assert_eq!(decision(2, &[], &[empty(2), empty(3)]), None);
        assert_eq!(decision(1, &[], &[None, None]), None);
        assert_eq!(decision(1, &[], &[None, empty(3), empty(4), empty(5)]), None);
        assert_eq!(decision(1, &[], &[empty(3), empty(3)]), None);
        assert_eq!(decision(1, &[1, 2, 3], &[empty(2)]), None);
    }

    #[test]
    fn a_node_that_sites_dial_creates_no_cluster_and_joins_theirs_only_on_request() {
        let mut peers = peers(Some(1), &[], &[Some(Report::Empty(2))]);
        assert_eq!(Peers { is_listening: true, ..peers.clone() }.decision(), None);
        assert_eq!(Peers { source: Source::Sites, ..peers.clone() }.decision(), None);
        peers.callers.note(3, ClusterId(7));
        assert_eq!(peers.decision(), None);
        assert!(peers.progress().contains("--from-sites"));
        peers.source = Source::Sites;
        assert_eq!(peers.decision(), Some(Decision::Join(ClusterId(7))));
        peers.callers.note(4, ClusterId(8));
        assert_eq!(peers.decision(), None);
        assert!(peers.progress().contains("2 different clusters"));
    }

    #[test]
    fn one_member_is_enough_to_join() {
        let reports = [Some(Report::Empty(2)), None, Some(Report::Member(ClusterId(7)))];
        assert_eq!(decision(1, &[], &reports), Some(Decision::Join(ClusterId(7))));
        assert_eq!(decision(2, &[], &reports), Some(Decision::Join(ClusterId(7))));
    }
}
