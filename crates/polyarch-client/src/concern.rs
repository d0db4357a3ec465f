//! Write concern.

use polyarch_model::api::commit::{Commit, WriteConcern};
use polyarch_model::api::{Refusal, Request};

use crate::batch::written;
use crate::call::UNTIL_DEADLINE;
use crate::client::Client;
use crate::error::Error;
use crate::sink::Sink;

/// # Write concern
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
        self.call_any(only_waiting(concern, UNTIL_DEADLINE), written).await.map(drop)
    }

    /// Sends a write with a write concern.
    pub(crate) async fn call_replicated(
        &self,
        mut request: Request,
        concern: WriteConcern,
        sink: &mut dyn Sink,
    ) -> Result<usize, Error> {
        let Some(batch) = request.batch_mut() else { return self.call_then_await(request, concern, sink).await };
        let commit = batch.make_commit();
        commit.concern = Some(concern);
        commit.timeout_ms = UNTIL_DEADLINE;
        self.dispatch(request, None, sink).await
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
        match session.call_any(only_waiting(concern, 0), written).await {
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

/// A commit that writes nothing.
fn only_waiting(concern: WriteConcern, timeout_ms: u32) -> Request {
    let mut commit = Commit::default();
    commit.concern = Some(concern);
    commit.timeout_ms = timeout_ms;
    commit.into()
}
