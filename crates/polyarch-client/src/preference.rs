//! The return to an earlier node of the list after a failover.
//!
//! While reads and writes go to a later node, they start a probe in the background now and then. If an earlier node
//! accepts writes and has caught up, the probe holds new calls, waits for the running ones, and waits until that node
//! has their effects. Calls therefore keep their order across a return, also without a session.
//!
//! A probe starts every 2 s. The client returns to the first node of the list that qualifies, and holds new calls for
//! up to about a second.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use polyarch_crdt::{AppliedSet, Dot, SessionToken};
use polyarch_model::api::{ClientRequest, Report, Request, Response, StatusView};
use tokio::sync::{Mutex as AsyncMutex, RwLock, RwLockReadGuard};
use tokio::time::{Instant, sleep, timeout};

use crate::deadline::{Deadline, SHORT_TIMEOUT, Timeout};
use crate::link::Link;
use crate::nodes::Nodes;

/// The time from a failover or the end of a probe to the next probe.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A node that lags further behind the current node has not caught up.
const LAG_MAX: Duration = Duration::from_millis(500);
/// How long a return holds new calls, in addition to a few round trips.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// How long an unfinished listing keeps the client at its node.
const PAGING_MAX: Duration = Duration::from_secs(600);

/// The order in which a client prefers its nodes, and its progress in returning to them.
pub(crate) struct Preference {
    /// The index of the most preferred node. The others follow in the order of the list, which wraps around.
    pub(crate) first: usize,
    pub(crate) gate: Gate,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` until a call has found the client at a later node.
    next_probe: Option<Instant>,
    is_probing: bool,
    paging_until: Option<Instant>,
    /// The writes that later nodes have acknowledged. A node's status omits those that it has forwarded or not synced.
    written: AppliedSet,
}

/// Admits calls in their order, unless a return holds them.
#[derive(Default)]
pub(crate) struct Gate {
    /// Each running call has a read guard.
    running: RwLock<()>,
    /// The number of held calls. While there are any, later calls queue behind them.
    held: AtomicUsize,
    /// Held calls pass one at a time, because a read lock would wake them in any order.
    turn: AsyncMutex<()>,
}

impl Gate {
    /// Returns a guard that the call keeps until it ends.
    pub(crate) async fn enter(&self) -> RwLockReadGuard<'_, ()> {
        struct Held<'a>(&'a AtomicUsize);
        impl Drop for Held<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::AcqRel);
            }
        }
        if self.held.load(Ordering::Acquire) == 0
            && let Ok(guard) = self.running.try_read()
        {
            return guard;
        }
        self.held.fetch_add(1, Ordering::AcqRel);
        let _held = Held(&self.held);
        let _turn = self.turn.lock().await;
        self.running.read().await
    }
}

impl Preference {
    pub(crate) fn new(first: usize) -> Self {
        Self { first, gate: Gate::default(), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Delays the next probe, because the client has just left a node.
    pub(crate) fn note_failover(&self) {
        self.state().next_probe = Some(Instant::now() + PROBE_INTERVAL);
    }

    /// Records a response of a later node.
    fn note(&self, response: &Response) {
        // Only the node that began one of these listings can continue it.
        let paging_until = |has_more: bool| has_more.then(|| Instant::now() + PAGING_MAX);
        match response {
            Response::FoundWrites(page) => self.state().paging_until = paging_until(page.next.is_some()),
            Response::Conflicts(page) => {
                self.state().paging_until = paging_until(page.next.is_some());
            }
            response => written_by(response).into_iter().for_each(|gtid| self.state().written.reach(gtid)),
        }
    }

    fn is_paging(&self) -> bool {
        self.state().paging_until.is_some_and(|until| Instant::now() < until)
    }

    fn begin_probe(&self) -> bool {
        let now = Instant::now();
        let mut state = self.state();
        let is_due = *state.next_probe.get_or_insert(now + PROBE_INTERVAL) <= now && !state.is_probing;
        state.is_probing |= is_due;
        is_due
    }

    fn end_probe(&self) {
        let mut state = self.state();
        state.is_probing = false;
        state.next_probe = Some(Instant::now() + PROBE_INTERVAL);
    }
}

impl Nodes {
    /// Records a response of the node `index`. With `may_probe`, it also starts a probe if one is due.
    pub(crate) fn note_response(self: &Arc<Self>, index: usize, response: &Response, may_probe: bool) {
        if index == self.preference.first {
            return;
        }
        self.preference.note(response);
        if may_probe && index == self.current() && self.preference.begin_probe() {
            let nodes = Arc::clone(self);
            tokio::spawn(async move {
                nodes.probe(index).await;
                nodes.preference.end_probe();
            });
        }
    }

    /// Returns from the node `current` to the first earlier node that is ready.
    async fn probe(&self, current: usize) -> Option<()> {
        let in_order = (0..self.len()).map(|offset| (self.preference.first + offset) % self.len());
        for index in in_order.take_while(|index| *index != current) {
            let Ok(link) = self.link_all_to(index, Instant::now() + SHORT_TIMEOUT).await else { continue };
            let current_link = self.link_to(current, Instant::now() + SHORT_TIMEOUT).await.ok()?;
            let wanted = applied(&*status(&current_link, None).await?);
            sleep(LAG_MAX).await;
            let is_ready =
                |status: Box<StatusView>| status.writes_refused.is_none() && applied(&status).includes_all(&wanted);
            if status(&link, None).await.is_some_and(is_ready) && !self.preference.is_paging() {
                let hold = HOLD_MAX + 3 * (current_link.round_trip() + link.round_trip());
                return timeout(hold, self.hand_over((current, &current_link), (index, &link))).await.ok()?;
            }
        }
        None
    }

    async fn hand_over(&self, (from, from_link): (usize, &Link), (to, to_link): (usize, &Link)) -> Option<()> {
        let _no_calls = self.preference.gate.running.write().await;
        let mut seen = applied(&*status(from_link, None).await?);
        seen.join(&self.preference.state().written);
        status(to_link, Some(SessionToken { seen })).await.filter(|_| !self.preference.is_paging())?;
        self.preference.state().written = AppliedSet::new();
        self.switch(from, to);
        Some(())
    }
}

/// The status of a node, once it has applied `token`.
async fn status(link: &Link, token: Option<SessionToken>) -> Option<Box<StatusView>> {
    let token = token.map(|token| token.to_bytes().into());
    let wait_ms = LAG_MAX.as_millis() as u32;
    let mut request = ClientRequest { id: 0, wait_ms, token, home: None, request: Request::from(Report::Status) };
    match link.call(&mut request, &mut Deadline::start(Timeout::Default)).await {
        Ok(Ok(Response::Status(status))) => Some(status),
        _ => None,
    }
}

fn applied(status: &StatusView) -> AppliedSet {
    let mut applied = AppliedSet::new();
    status.applied.iter().for_each(|dot| applied.reach(*dot));
    applied
}

/// The write set that a response acknowledges.
pub(crate) fn written_by(response: &Response) -> Option<Dot> {
    match response {
        Response::Written(written) => written.dot,
        Response::Replies(replies) => replies.written.dot,
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_return_waits_for_running_calls_and_no_call_overtakes_a_held_one() {
        let gate = Gate::default();
        let running = gate.enter().await;
        let mut returning = pin!(gate.running.write());
        assert!((&mut returning).now_or_never().is_none());
        let mut held = pin!(gate.enter());
        assert!((&mut held).now_or_never().is_none());
        assert!(gate.enter().now_or_never().is_none(), "this call is cancelled");
        drop(running);
        drop(returning.await);

        let mut later = pin!(gate.enter());
        assert!((&mut later).now_or_never().is_none());
        let _both = (held.await, later.await);
        assert!(gate.enter().now_or_never().is_some());
    }
}
