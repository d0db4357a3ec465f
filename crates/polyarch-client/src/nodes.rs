//! A client's node list, its current node, and failover.
//!
//! A node that is down usually sends no reply, so nodes and their resolved addresses are dialled in a staggered race
//! ([`first_success`]), in list order. A node whose host reports a closed port is skipped immediately.
//!
//! Each round of dials runs in its own task. A call waits for the round until its own deadline, so calls with short
//! deadlines do not restart the same dial repeatedly.
//!
//! If a node has not responded within 300 ms, the client dials the next one as well.

use std::fmt;
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use polyarch_transport::{PlacementName, first_success};
use tokio::sync::Mutex as AsyncMutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::address::NodeAddress;
use crate::deadline::Deadline;
use crate::dialler::{DialFailure, Dialler};
use crate::error::{Error, Tried};
use crate::link::Link;
use crate::preference::Preference;
use crate::routes::Routes;

/// The backoff between failed rounds. It doubles from the minimum to the maximum, with jitter.
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_millis(1_000);

/// The nodes of a client.
pub(crate) struct Nodes {
    dialler: Dialler,
    nodes: Arc<[Node]>,
    /// The node that calls go to.
    current: Arc<AtomicUsize>,
    rounds: AsyncMutex<Rounds>,
    waiting: OnceLock<Arc<Self>>,
    certified: OnceLock<Arc<Self>>,
    pub(crate) preference: Arc<Preference>,
    pub(crate) routes: Routes,
}

struct Node {
    address: NodeAddress,
    /// Whether the client knows no other node.
    is_sole: bool,
    link: RwLock<Option<Arc<Link>>>,
    /// One dial at a time.
    dialling: AsyncMutex<()>,
    /// The failure of the last dial.
    failure: Mutex<Option<DialFailure>>,
}

/// Rounds of dials over all nodes. The holder of the lock drives them.
#[derive(Default)]
struct Rounds {
    /// At most one task, which returns the index of the connected node or the failure of each node.
    running: JoinSet<Result<usize, Vec<DialFailure>>>,
    failed: u32,
    not_before: Option<Instant>,
}

impl Nodes {
    pub(crate) fn new(dialler: Dialler, nodes: impl IntoIterator<Item = NodeAddress>, first: usize) -> Self {
        let addresses: Vec<NodeAddress> = nodes.into_iter().collect();
        let is_sole = addresses.len() == 1;
        let nodes: Arc<[Node]> = addresses.into_iter().map(|address| Node::new(address, is_sole)).collect();
        assert!(!nodes.is_empty(), "a client has at least one node");
        Self {
            current: Arc::new(AtomicUsize::new(first % nodes.len())),
            preference: Arc::new(Preference::new(first % nodes.len())),
            waiting: OnceLock::new(),
            certified: OnceLock::new(),
            dialler,
            nodes,
            rounds: AsyncMutex::default(),
            routes: Routes::default(),
        }
    }

    /// The same nodes, with connections of their own.
    pub(crate) fn detached(&self) -> Self {
        let addresses = self.nodes.iter().map(|node| node.address.clone());
        let detached = Self::new(self.dialler.clone(), addresses, self.preference.first);
        detached.current.store(self.current(), Ordering::Release);
        detached
    }

    /// The same nodes, with connections to a placement or to the root.
    pub(crate) fn in_placement(&self, placement: Option<&PlacementName>) -> Self {
        Self { dialler: self.dialler.in_placement(placement), ..self.detached() }
    }

    /// The connections for calls that can wait for other members. A node responds in order, so such calls would delay all
    /// others on their connection. All sets of connections fail over together.
    pub(crate) fn for_waiting(&self) -> &Self {
        self.waiting.get_or_init(|| self.other_connections())
    }

    /// The connections for calls that need the Raft leader. Without a quorum, they must delay no other keyspace.
    pub(crate) fn for_certified(&self) -> &Self {
        self.certified.get_or_init(|| self.other_connections())
    }

    fn other_connections(&self) -> Arc<Self> {
        Arc::new(Self {
            current: Arc::clone(&self.current),
            preference: Arc::clone(&self.preference),
            ..self.detached()
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn dialler(&self) -> &Dialler {
        &self.dialler
    }

    pub(crate) fn address(&self, index: usize) -> &NodeAddress {
        &self.nodes[index].address
    }

    /// Returns a link to the current node, or to the next reachable node, which becomes current.
    pub(crate) async fn link(&self, deadline: &Deadline) -> Result<(usize, Arc<Link>), Error> {
        if let Some(link) = self.current_link() {
            return Ok(link);
        }
        let mut linked = timeout_at(deadline.at_if_all_closed(), self.run_rounds()).await;
        let is_closed = |node: &Node| node.last_failure().is_some_and(|failure| failure.is_closed);
        if linked.is_err() && !self.nodes.iter().all(is_closed) {
            linked = timeout_at(deadline.at(), self.run_rounds()).await;
        }
        linked.ok().flatten().ok_or_else(|| self.unreachable())
    }

    /// A link to one node, without making it the current one.
    pub(crate) async fn link_to(&self, index: usize, deadline: Instant) -> Result<Arc<Link>, Error> {
        match timeout_at(deadline, self.nodes[index].open(&self.dialler)).await {
            Ok(Ok(link)) => Ok(link),
            Ok(Err(_)) | Err(_) => Err(self.unreachable()),
        }
    }

    /// Like [`link_to`](Self::link_to), and also opens the other connections that are in use. Without them, a later node
    /// with an open connection would win the next race of dials.
    pub(crate) async fn link_all_to(&self, index: usize, deadline: Instant) -> Result<Arc<Link>, Error> {
        let link = self.link_to(index, deadline).await?;
        for others in [&self.waiting, &self.certified].into_iter().filter_map(OnceLock::get) {
            others.link_to(index, deadline).await?;
        }
        Ok(link)
    }

    /// Fails over to the next node if `index` is the current node. With `is_gone`, the link is also discarded.
    pub(crate) fn leave(&self, index: usize, link: &Arc<Link>, is_gone: bool) {
        self.preference.note_failover();
        self.switch(index, (index + 1) % self.nodes.len());
        if is_gone {
            self.nodes[index].forget(link);
        }
    }

    /// The index of the node that calls go to.
    pub(crate) fn current(&self) -> usize {
        self.current.load(Ordering::Acquire)
    }

    /// Makes `to` the current node, unless another call has already left `from`.
    pub(crate) fn switch(&self, from: usize, to: usize) {
        let _ = self.current.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire);
    }

    /// An open link to the node with this server id.
    pub(crate) fn link_of(&self, server_id: u32) -> Option<(usize, Arc<Link>)> {
        let mut links = self.nodes.iter().enumerate().filter_map(|(index, node)| Some((index, node.live_link()?)));
        links.find(|(_, link)| link.server_id() == Some(server_id))
    }

    pub(crate) fn current_link(&self) -> Option<(usize, Arc<Link>)> {
        let index = self.current();
        self.nodes[index].live_link().map(|link| (index, link))
    }

    /// Dials in rounds until a link is open. Returns `None` if no retry can succeed.
    async fn run_rounds(&self) -> Option<(usize, Arc<Link>)> {
        let mut rounds = self.rounds.lock().await;
        loop {
            if let Some(link) = self.current_link() {
                return Some(link);
            }
            if rounds.running.is_empty() {
                if let Some(not_before) = rounds.not_before {
                    sleep_until(not_before).await;
                }
                let round = self.round();
                rounds.running.spawn(round);
            }
            // Cancel safe: the round continues, and the next caller waits for it.
            match rounds.running.join_next().await {
                Some(Ok(Ok(index))) => {
                    rounds.failed = 0;
                    rounds.not_before = None;
                    if self.current.swap(index, Ordering::AcqRel) != index {
                        self.preference.note_failover();
                    }
                }
                Some(Ok(Err(failures))) => {
                    rounds.not_before = Some(Instant::now() + backoff(rounds.failed));
                    rounds.failed = rounds.failed.saturating_add(1);
                    if failures.iter().all(|failure| failure.is_lasting) {
                        return None;
                    }
                }
                // The runtime is shutting down.
                Some(Err(_)) | None => return None,
            }
        }
    }

    /// Dials all nodes, starting with the current node, until one connects.
    fn round(&self) -> impl Future<Output = Result<usize, Vec<DialFailure>>> + Send + 'static {
        let first = self.current();
        let attempts: Vec<_> = (0..self.nodes.len())
            .map(|offset| {
                let (nodes, dialler) = (Arc::clone(&self.nodes), self.dialler.clone());
                let index = (first + offset) % nodes.len();
                async move { nodes[index].open(&dialler).await.map(|_link| index) }
            })
            .collect();
        first_success(attempts)
    }

    fn unreachable(&self) -> Error {
        let tried = self.nodes.iter().map(|node| match node.last_failure() {
            Some(DialFailure { reason, obstacle, certificate_fault, .. }) => {
                Tried { node: node.address.clone(), reason, obstacle, certificate_fault }
            }
            None => Tried::unanswered(
                node.address.clone(),
                "the connection timed out; check that the node is running and that UDP is not blocked",
            ),
        });
        Error::Unreachable { tried: tried.collect() }
    }
}

impl fmt::Debug for Nodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.nodes.iter().map(|node| node.address.as_str())).finish()
    }
}

impl Node {
    fn new(address: NodeAddress, is_sole: bool) -> Self {
        Self { address, is_sole, link: RwLock::default(), dialling: AsyncMutex::default(), failure: Mutex::default() }
    }

    fn live_link(&self) -> Option<Arc<Link>> {
        let link = self.link.read().unwrap_or_else(PoisonError::into_inner);
        link.as_ref().filter(|link| link.is_open()).map(Arc::clone)
    }

    fn forget(&self, link: &Arc<Link>) {
        let mut held = self.link.write().unwrap_or_else(PoisonError::into_inner);
        if held.as_ref().is_some_and(|held| Arc::ptr_eq(held, link)) {
            *held = None;
        }
    }

    async fn open(&self, dialler: &Dialler) -> Result<Arc<Link>, DialFailure> {
        let _one_at_a_time = self.dialling.lock().await;
        if let Some(link) = self.live_link() {
            return Ok(link);
        }
        let dialled = dialler.dial(&self.address, self.is_sole).await;
        let failure = dialled.as_ref().err().cloned();
        if let Some(failure) = &failure {
            tracing::debug!(node = %self.address, reason = failure.reason, "cannot connect");
        }
        *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = failure;
        let link = Arc::new(dialled?);
        *self.link.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&link));
        Ok(link)
    }

    fn last_failure(&self) -> Option<DialFailure> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The exponential backoff after a number of failures. Up to half is subtracted at random, so that clients that failed
/// together do not retry together.
pub(crate) fn backoff(failures: u32) -> Duration {
    let longest = BACKOFF_MIN.saturating_mul(1 << failures.min(10)).min(BACKOFF_MAX);
    // Without a source of randomness there is no jitter, which is harmless.
    let jitter = f64::from(getrandom::u32().unwrap_or(0)) / f64::from(u32::MAX) / 2.0;
    longest.mul_f64(1.0 - jitter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_limit_and_keep_at_least_a_half() {
        for (failures, longest) in [(0, BACKOFF_MIN), (1, 2 * BACKOFF_MIN), (10, BACKOFF_MAX), (u32::MAX, BACKOFF_MAX)]
        {
            let pause = backoff(failures);
            assert!(pause <= longest && pause >= longest / 2, "{failures}: {pause:?}");
        }
    }
}
