//! The return to an earlier node of the list after a failover.
//!
//! While calls go to a later node, they start a probe in the background now and then. The client returns to a node that
//! accepts writes and has applied everything that the current node has.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, SessionToken};
use polyarch_model::client::{ClientRequest, Request, Response, ResponseV3, StatusView};
use tokio::time::Instant;

use crate::deadline::{Deadline, SHORT_TIMEOUT, Timeout};
use crate::link::Link;
use crate::nodes::Nodes;

/// The time from a failover or the end of a probe to the next probe.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a probed node may wait for the current node's writes, in milliseconds.
const CATCH_UP_MS: u32 = 1_000;

/// The order in which a client prefers its nodes, and its progress in returning to them.
pub(crate) struct Preference {
    /// The index of the most preferred node. The others follow in the order of the list, which wraps around.
    pub(crate) first: usize,
    /// Whether `state` may have work for a call at the first node. Checked without the lock.
    has_left: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` until a call has found the client at a later node.
    next_probe: Option<Instant>,
    is_probing: bool,
    /// The node that the client last returned to, until it fails over again.
    returned_to: Option<usize>,
    /// The writes without a session that later nodes have acknowledged.
    written: AppliedSet,
}

impl Preference {
    pub(crate) fn new(first: usize) -> Self {
        Self { first, has_left: AtomicBool::new(false), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a write without a session that the node `index` has acknowledged.
    pub(crate) fn note_written(&self, index: usize, gtid: Dot) {
        if index != self.first {
            self.state().written.reach(gtid);
            self.has_left.store(true, Ordering::Release);
        }
    }

    /// Takes the token by which a call without a session at the node `current` follows the writes before a return. Only
    /// one call gets it, so that calls continue if the line fails at that moment.
    pub(crate) fn take_token(&self, current: usize) -> Option<Bytes> {
        if !self.has_left.load(Ordering::Acquire) {
            return None;
        }
        let mut state = self.state();
        if state.returned_to != Some(current) {
            return None;
        }
        self.has_left.store(false, Ordering::Release);
        let seen = std::mem::take(&mut state.written);
        (!seen.is_empty()).then(|| SessionToken { seen }.to_bytes().into())
    }

    /// Delays the next probe, because the client has just left a node.
    pub(crate) fn note_failover(&self) {
        let mut state = self.state();
        state.returned_to = None;
        state.next_probe = Some(Instant::now() + PROBE_INTERVAL);
    }

    fn begin_probe(&self) -> bool {
        let now = Instant::now();
        let mut state = self.state();
        let is_due = *state.next_probe.get_or_insert(now + PROBE_INTERVAL) <= now && !state.is_probing;
        state.is_probing |= is_due;
        is_due
    }

    fn end_probe(&self, returned_to: Option<usize>) {
        let mut state = self.state();
        state.is_probing = false;
        state.next_probe = Some(Instant::now() + PROBE_INTERVAL);
        state.returned_to = returned_to.or(state.returned_to);
    }
}

impl Nodes {
    /// Starts a probe if one is due, after the node `index` has responded over `link`.
    pub(crate) fn probe_earlier_nodes(self: &Arc<Self>, index: usize, link: &Arc<Link>) {
        if index == self.preference.first || index != self.current() || !self.preference.begin_probe() {
            return;
        }
        let nodes = Arc::clone(self);
        let link = Arc::clone(link);
        tokio::spawn(async move {
            let ready = nodes.first_ready_before(index, &link).await;
            nodes.preference.end_probe(ready);
            if let Some(ready) = ready {
                nodes.switch(index, ready);
            }
        });
    }

    async fn first_ready_before(&self, current: usize, current_link: &Link) -> Option<usize> {
        let in_order = (0..self.len()).map(|offset| (self.preference.first + offset) % self.len());
        for index in in_order.take_while(|index| *index != current) {
            let Ok(link) = self.link_to(index, Instant::now() + SHORT_TIMEOUT).await else { continue };
            let mut seen = AppliedSet::new();
            status(current_link, None).await?.applied.into_iter().for_each(|dot| seen.reach(dot));
            let token = SessionToken { seen }.to_bytes().into();
            if status(&link, Some(token)).await.is_some_and(|status| status.writes_refused.is_none()) {
                return Some(index);
            }
        }
        None
    }
}

/// The status of a node, once it has applied `token`.
async fn status(link: &Link, token: Option<Bytes>) -> Option<Box<StatusView>> {
    let mut request = ClientRequest { id: 0, wait_ms: CATCH_UP_MS, token, request: Request::Status.into() };
    match link.call(&mut request, &mut Deadline::start(Timeout::Default)).await {
        Ok(Ok(ResponseV3::Frozen(Response::Status(status)))) => Some(status),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;

    const GTID: Dot = Dot::new(Origin::new(2, 7), 5);

    #[test]
    fn one_call_after_a_return_waits_for_the_writes_at_the_later_node() {
        let preference = Preference::new(0);
        preference.note_failover();
        preference.note_written(1, GTID);
        assert_eq!(preference.take_token(1), None);
        preference.end_probe(Some(0));
        assert_eq!(preference.take_token(0), Some(SessionToken::bytes_of_write(GTID).into()));
        assert_eq!(preference.take_token(0), None);
    }

    #[test]
    fn a_failover_to_the_first_node_waits_for_nothing() {
        let preference = Preference::new(0);
        preference.end_probe(Some(0));
        preference.note_failover();
        preference.note_written(1, GTID);
        preference.note_failover();
        assert_eq!(preference.take_token(0), None);
    }
}
