//! Linearizable reads of certified keyspaces.
//!
//! Before such a read, the node obtains from the leader a token of every committed transaction, and waits until it has
//! applied that token. One request to the leader serves all reads that arrived before it was sent.

use std::sync::Arc;
use std::time::Duration;

use polyarch_crdt::{AppliedSet, SessionToken};
use polyarch_model::api::{Read, Refusal, Response};
use polyarch_protocol::{Input, RequestTag, Submission, Work};
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;

use super::pipeline::missing;
use super::streams::Streams;
use crate::channels::{ToDriver, ToDriverSender};
use crate::telemetry::stalls::Deadline;
use crate::view::View;

/// How long a read waits if its request has no timeout.
const WAIT_DEFAULT: Duration = Duration::from_secs(2);

/// The barrier of one instance.
pub(crate) struct ReadBarrier {
    view: Arc<View>,
    driver: ToDriverSender,
    streams: Arc<Streams>,
    /// The last successful request to the leader: when it was sent, and its token.
    last: Mutex<Option<(Instant, AppliedSet)>>,
}

/// A connection to the driver for one request.
struct Connection<'a>(&'a ToDriverSender, u64);

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        // The driver may have stopped.
        let _ = self.0.send(ToDriver::CloseClient(self.1));
    }
}

impl ReadBarrier {
    pub(crate) fn new(view: Arc<View>, driver: ToDriverSender, streams: Arc<Streams>) -> Self {
        Self { view, driver, streams, last: Mutex::default() }
    }

    /// Whether a read that is not stale must pass the barrier first.
    pub(super) fn applies_to(&self, read: &Read) -> bool {
        let name = match read {
            _ if !self.view.routes_writes() => return false,
            Read::Get { keyspace, .. } | Read::Lifetime { keyspace, .. } => keyspace,
            Read::Scan(scan) => &scan.keyspace,
            Read::Query(query) => &query.keyspace,
            Read::Explain { .. }
            | Read::Buckets(_)
            | Read::KeyspaceStats { .. }
            | Read::FieldRules { .. }
            | Read::Keyspaces
            | Read::Watch(_)
            | Read::State(_)
            | Read::Report(_) => return false,
        };
        let catalog = self.view.published().catalog;
        catalog.keyspace(name).is_some_and(|(id, _)| catalog.certification().certifies(id))
    }

    /// Waits until this node has every transaction that was committed before `arrived`.
    pub(super) async fn pass(&self, arrived: Instant, wait: Duration) -> Result<(), Refusal> {
        let deadline = self.view.stalls.deadline(arrived, if wait.is_zero() { WAIT_DEFAULT } else { wait });
        let token =
            deadline.wait(self.committed_at(arrived, deadline)).await.unwrap_or_else(|| Err(self.no_quorum()))?;
        let mut advanced = self.view.advanced();
        while !self.view.published().applied.includes_all(&token) {
            if !matches!(deadline.wait(advanced.changed()).await, Some(Ok(()))) {
                return Err(Refusal::Behind { missing: missing(&token, &self.view.published().applied) });
            }
        }
        Ok(())
    }

    fn no_quorum(&self) -> Refusal {
        let catalog = self.view.published().catalog;
        let voters =
            catalog.certification().leader().iter().flat_map(|leader| &leader.voters.voters).copied().collect();
        Refusal::NoQuorum { voters }
    }

    async fn committed_at(&self, arrived: Instant, deadline: Deadline<'_>) -> Result<AppliedSet, Refusal> {
        let mut last = self.last.lock().await;
        loop {
            if let Some((_, token)) = last.as_ref().filter(|(sent, _)| *sent > arrived) {
                return Ok(token.clone());
            }
            let sent = Instant::now();
            let until = deadline.at();
            match self.ask_leader(until.saturating_duration_since(sent)).await {
                Ok(token) => return Ok(last.insert((sent, token)).1.clone()),
                Err(Refusal::LeaderChanged | Refusal::OutcomeUnknown { .. }) if sent < until => {}
                Err(refusal) => return Err(refusal),
            }
        }
    }

    async fn ask_leader(&self, wait: Duration) -> Result<AppliedSet, Refusal> {
        let connection = Connection(&self.driver, self.streams.take_number());
        let (sender, mut answers) = mpsc::unbounded_channel();
        let work = Work::ReadBarrier { timeout_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX).max(1) };
        let submission = Box::new(Submission { seen: Some(AppliedSet::new()), ..work.into() });
        let input = Input::Submit(RequestTag { connection: connection.1, request: 0 }, submission);
        for message in [ToDriver::OpenClient(connection.1, sender), input.into()] {
            self.driver.send(message).map_err(|_| Refusal::Stopping)?;
        }
        match answers.recv().await.and_then(|mut answers| answers.pop()) {
            Some((_, Ok(Response::Written(written)))) => {
                SessionToken::from_bytes(&written.token).map(|token| token.seen).map_err(|_| Refusal::Token)
            }
            Some((_, Err(refusal))) => Err(refusal),
            _ => Err(Refusal::Stopping),
        }
    }
}
