//! Write concern.

use polyarch_model::client::{Refusal, Request};
use polyarch_model::commit::{Commit, WriteConcern};
use polyarch_model::edit::EditRequest;

use crate::batch::written;
use crate::call::UNTIL_DEADLINE;
use crate::client::Client;
use crate::error::Error;
use crate::sink::Sink;

impl Client {
    /// Returns a clone whose writes are acknowledged only when enough members have them on disk.
    ///
    /// If that takes longer than the timeout, the error is [`Refusal::Unreplicated`]. The write then stands and continues
    /// to replicate. Such writes share a connection, on which each also delays the later ones.
    #[must_use]
    pub fn with_write_concern(&self, concern: WriteConcern) -> Self {
        Self { concern: Some(concern), ..self.clone() }
    }

    /// Waits until enough members have everything that the node has applied, which includes a session's writes.
    ///
    /// # Errors
    /// [`Refusal::Unreplicated`] at the timeout, and the errors of [`Client::get`].
    pub async fn await_replication(&self, concern: WriteConcern) -> Result<(), Error> {
        self.call_any(with_concern(Commit::default(), concern, UNTIL_DEADLINE), written).await.map(drop)
    }

    /// Sends a write with a write concern.
    pub(crate) async fn call_replicated(
        &self,
        request: Request,
        concern: WriteConcern,
        sink: &mut dyn Sink,
    ) -> Result<usize, Error> {
        let commit = match request {
            Request::Write(write) => EditRequest::from(write).edits.into(),
            Request::Edit(edit) => edit.edits.into(),
            Request::Commit(commit) => *commit,
            other => return self.call_then_await(other, concern, sink).await,
        };
        self.dispatch(with_concern(commit, concern, UNTIL_DEADLINE), None, sink).await
    }

    /// For writes that cannot carry a concern themselves, such as schema changes.
    async fn call_then_await(
        &self,
        request: Request,
        concern: WriteConcern,
        sink: &mut dyn Sink,
    ) -> Result<usize, Error> {
        let session = self.in_session();
        // A concern that can never be met must be rejected before anything is written.
        match session.call_any(with_concern(Commit::default(), concern, 0), written).await {
            Ok(_) | Err(Error::Refused(Refusal::Unreplicated { .. })) => {}
            Err(error) => return Err(error),
        }
        let node = session.dispatch(request, None, sink).await?;
        match session.await_replication(concern).await {
            Ok(()) => Ok(node),
            Err(error @ Error::Refused(Refusal::Unreplicated { .. })) => Err(error),
            // The other errors state that nothing was written.
            Err(error) => Err(Error::OutcomeUnknown {
                node: self.nodes.address(node).clone(),
                cause: format!("the node accepted the write, but its write concern could not be checked ({error})"),
            }),
        }
    }
}

fn with_concern(mut commit: Commit, concern: WriteConcern, timeout_ms: u32) -> Request {
    (commit.concern, commit.timeout_ms) = (Some(concern), timeout_ms);
    Request::Commit(Box::new(commit))
}
