//! Requests between voters. They travel as routed calls, which can be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use polyarch_model::api::voter::FromVoter;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::evidence::{Evidence, Position};
use crate::format::{decode, encode};
use crate::messages::{Message, Request, Response};
use crate::types::Outbox;

/// The requests that this voter is waiting on, and what it has learned from the messages of the others.
#[derive(Clone)]
pub(crate) struct Network(Arc<Shared>);

struct Shared {
    outbox: Outbox,
    /// The timeout of a small request.
    timeout: Duration,
    /// Starts at a random number, because a response to an earlier process can still arrive.
    next_id: AtomicU64,
    waiting: Mutex<BTreeMap<(u32, u64), oneshot::Sender<Response>>>,
    evidence: Mutex<Evidence>,
    /// The members to which a request was not sent, because their evidence is missing.
    withheld: Mutex<BTreeSet<u32>>,
    /// When each member last took part in Raft.
    active: Mutex<BTreeMap<u32, Instant>>,
}

/// A request that was sent. Its response is ignored once this is dropped.
pub(crate) struct Call {
    network: Network,
    key: (u32, u64),
    receiver: oneshot::Receiver<Response>,
}

impl Call {
    /// Returns `None` if the request was cancelled or not sent. Cancel safe.
    pub(crate) async fn response(&mut self) -> Option<Response> {
        (&mut self.receiver).await.ok()
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.network.0.waiting.lock().remove(&self.key);
    }
}

impl Network {
    pub(crate) fn new(outbox: Outbox, timeout: Duration, first_id: u64) -> Self {
        Self(Arc::new(Shared {
            outbox,
            timeout,
            next_id: AtomicU64::new(first_id),
            waiting: Mutex::default(),
            evidence: Mutex::default(),
            withheld: Mutex::default(),
            active: Mutex::default(),
        }))
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.0.timeout
    }

    pub(crate) fn evidence(&self) -> MutexGuard<'_, Evidence> {
        self.0.evidence.lock()
    }

    /// Whether a member has taken part in Raft within this time.
    pub(crate) fn is_active(&self, member: u32, within: Duration) -> bool {
        self.0.active.lock().get(&member).is_some_and(|at| at.elapsed() < within)
    }

    /// Whether a request may be sent to a member, or served for it.
    pub(crate) fn admits(&self, member: u32, request: &Request) -> bool {
        matches!(request, Request::Evidence) || self.evidence().admits(member)
    }

    /// The members whose missing evidence has failed a request since the last call.
    pub(crate) fn take_withheld(&self) -> BTreeSet<u32> {
        std::mem::take(&mut self.0.withheld.lock())
    }

    /// Returns `None` if no response arrives in time.
    pub(crate) async fn call(&self, to: u32, request: Request) -> Option<Response> {
        let mut call = self.begin_call(to, request, false);
        tokio::time::timeout(self.0.timeout, call.response()).await.ok()?
    }

    /// Sends a request. With `is_ordered`, it does not overtake earlier ones on the same route.
    pub(crate) fn begin_call(&self, to: u32, request: Request, is_ordered: bool) -> Call {
        let id = self.0.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        if self.admits(to, &request) {
            self.0.waiting.lock().insert((to, id), sender);
            self.send(to, &Message::Request(id, Box::new(request)), is_ordered);
        } else {
            self.0.withheld.lock().insert(to);
        }
        Call { network: self.clone(), key: (to, id), receiver }
    }

    pub(crate) fn respond(&self, to: u32, id: u64, response: Response) {
        self.send(to, &Message::Response(id, Box::new(response)), false);
    }

    fn send(&self, to: u32, message: &Message, is_ordered: bool) {
        (self.0.outbox)(FromVoter::Send { to, bytes: encode(message).into(), is_ordered });
    }

    /// Passes a response to its caller, or returns a request with its id.
    pub(crate) fn receive(&self, from: u32, bytes: &[u8]) -> Option<(u64, Request)> {
        match decode(bytes)? {
            Message::Request(id, request) => {
                self.observe_request(from, &request);
                Some((id, *request))
            }
            Message::Response(id, response) => {
                self.observe_response(from, &response);
                // The caller may have just given up.
                let _ = self.0.waiting.lock().remove(&(from, id))?.send(*response);
                None
            }
        }
    }

    /// A leader sends its entries before it has synced them, so a request is evidence of a term only.
    fn observe_request(&self, from: u32, request: &Request) {
        if let Some(vote) = request.stored_vote() {
            self.evidence().note(from, Position::new(vote.leader_id.term, None));
        }
        if request.stored_vote().is_some() || matches!(request, Request::PreVote(_)) {
            self.0.active.lock().insert(from, Instant::now());
        }
    }

    fn observe_response(&self, from: u32, response: &Response) {
        match response {
            Response::Report(report) => self.evidence().note(from, Position::new(report.term, report.last)),
            Response::Append(_) | Response::Vote(_) => _ = self.0.active.lock().insert(from, Instant::now()),
            // A member responds to `Request::Evidence` before this one has reported what it saw of its earlier processes.
            Response::Evidence(..) => {}
            Response::Unavailable | Response::Snapshot(_) | Response::Transfer(_) | Response::Invited => {}
        }
    }

    /// Fails all requests that are waiting.
    pub(crate) fn cancel_all(&self) {
        self.0.waiting.lock().clear();
    }
}
