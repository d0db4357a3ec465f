//! What a request waits for before it runs: its session token, the read barrier, and its connection's forwarded writes.

use std::time::Duration;

use polyarch_crdt::{AppliedSet, SessionToken};
use polyarch_model::api::{Execution, Refusal, Request, RequestClass};
use tokio::time::Instant;

use super::transport::Envelope;
use super::{Pipeline, Transport};
use crate::access::admission::RequestPermit;
use crate::service::redis::is_script_kill;

/// How long a read waits for the forwarded writes of its connection to be replicated to this node.
const FORWARDED_WAIT_MAX: Duration = Duration::from_secs(4);
/// No request is received while a read waits for a leader. If none is found, the requests that start within this time have
/// used up an unknown part of their deadlines, so they do not wait for a leader again.
pub(super) const BACKLOG_TIME: Duration = Duration::from_millis(200);

/// A request that cannot start yet.
pub(super) struct Held {
    pub(super) envelope: Envelope,
    pub(super) permit: RequestPermit,
    /// The session token that it waits for, and until when. Without one, it waits for earlier requests.
    pub(super) token: Option<(SessionToken, Instant)>,
    pub(super) since: Instant,
}

impl<T: Transport> Pipeline<T> {
    pub(super) fn has_reached(&self, token: &SessionToken) -> bool {
        self.service.view.published().applied.includes_all(&token.seen)
    }

    /// Starts the held request if it may start, or rejects it if its token is late. Returns whether either happened.
    pub(super) fn release_held(&mut self) -> bool {
        let Some(mut held) = self.held.take() else { return false };
        let Envelope { id, class, ref request, .. } = held.envelope;
        match &held.token {
            _ if let Err(refusal) = self.service.authorize(self.permissions.current(), request, class) => {
                self.reject(id, refusal);
            }
            Some((token, until)) if !self.has_reached(token) => {
                if Instant::now() < *until {
                    self.held = Some(held);
                } else {
                    let missing = missing(&token.seen, &self.service.view.published().applied);
                    self.reject(id, Refusal::Behind { missing });
                }
            }
            _ => {
                if let Some(timeout_ms) = held.envelope.request.timeout_ms_mut() {
                    *timeout_ms =
                        timeout_ms.saturating_sub(u32::try_from(held.since.elapsed().as_millis()).unwrap_or(u32::MAX));
                }
                self.start(held.envelope, held.permit);
            }
        }
        self.held.is_none()
    }

    /// Whether a read has just waited for a leader in vain, so that the requests behind it must not wait again.
    pub(super) fn has_backlog(&self) -> bool {
        self.no_quorum_at.is_some_and(|at| at.elapsed() < BACKLOG_TIME)
    }

    /// Whether a read waits for other members.
    pub(super) fn must_wait(&mut self, request: &Request, class: RequestClass) -> bool {
        if is_script_kill(request) {
            return false;
        }
        class.execution == Execution::Published && (!self.has_forwarded_writes() || self.needs_barrier(request, class))
    }

    fn needs_barrier(&self, request: &Request, class: RequestClass) -> bool {
        !class.is_stale && matches!(request, Request::Read(read) if self.service.read_barrier.applies_to(read))
    }

    pub(super) async fn wait_to_read(
        &mut self,
        request: &Request,
        class: RequestClass,
        since: Instant,
        wait: Duration,
    ) -> Result<(), Refusal> {
        if self.needs_barrier(request, class) {
            let passed = self.service.read_barrier.pass(since, wait).await;
            // A shortened wait must not shorten others, or no read could succeed again.
            if matches!(passed, Err(Refusal::NoQuorum { .. })) && since.elapsed() >= BACKLOG_TIME {
                self.no_quorum_at = Some(Instant::now());
            }
            passed?;
        }
        self.await_forwarded_writes().await
    }

    /// Whether this node has applied the writes that it forwarded for this connection.
    fn has_forwarded_writes(&mut self) -> bool {
        if !self.forwarded.is_empty() {
            self.forwarded = self.forwarded.since(&self.service.view.published().applied);
        }
        self.forwarded.is_empty()
    }

    /// Only one read fails if they do not arrive: reads must continue while the owner is unreachable.
    async fn await_forwarded_writes(&mut self) -> Result<(), Refusal> {
        let stalls = self.service.view.stalls.clone();
        let deadline = stalls.deadline(Instant::now(), FORWARDED_WAIT_MAX);
        while !self.has_forwarded_writes() {
            if !matches!(deadline.wait(self.advanced.changed()).await, Some(Ok(()))) {
                return Err(Refusal::Behind {
                    missing: missing(&std::mem::take(&mut self.forwarded), &AppliedSet::new()),
                });
            }
        }
        Ok(())
    }
}

/// Lists the first few write sets of `wanted` that are not in `applied`, for a message.
pub(in crate::service) fn missing(wanted: &AppliedSet, applied: &AppliedSet) -> String {
    let missing = wanted.since(applied);
    let shown: Vec<String> = missing.iter().take(3).map(|dot| dot.to_string()).collect();
    let more = missing.len().saturating_sub(shown.len());
    match more {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
