//! Writes that take effect once, and are therefore retried when their response is lost.

use polyarch_crdt::document::sums;
use polyarch_model::api::commit::{Commit, Idempotency};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{ClientRequest, Refusal, Request};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use crate::batch::Batch;
use crate::call::UNTIL_DEADLINE;
use crate::client::Client;
use crate::deadline::Deadline;
use crate::error::Error;
use crate::nodes::backoff;
use crate::sink::Sink;

/// The writes that get an idempotency key if they have none. They are sent without it if the node rejects the key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keyed {
    None,
    Increments,
    All,
}

impl Batch {
    /// Retries the batch like an increment. A changed number can be one: only the node knows which fields are sums.
    pub(crate) fn retried(mut self) -> Self {
        if self.client.keyed == Keyed::Increments {
            self.client.keyed = Keyed::All;
        }
        self
    }

    /// Gives the batch a new idempotency key, so that the client retries it when the response is lost, and it takes effect
    /// once. A batch with an increment gets a key by default. Each key costs a small record for ten minutes.
    pub fn idempotent(mut self) -> Self {
        self.options.idempotency = Some(new_key());
        self
    }

    /// Like [`Batch::idempotent`], for exported values that need not fit their declarations. It needs the role `admin`.
    #[doc(hidden)]
    pub fn restoring(mut self) -> Self {
        let new = new_key();
        let mut key = new.key.to_be_bytes();
        key[6..8].copy_from_slice(&Commit::IMPORT_MARK);
        self.options.idempotency = Some(Idempotency { key: u128::from_be_bytes(key), ..new });
        self
    }

    /// Like [`Batch::idempotent`], with a key that was never sent before.
    #[doc(hidden)]
    pub fn first_attempt(mut self, key: Uuid) -> Self {
        self.options.idempotency = Some(Idempotency { key: key.as_u128(), home: None, is_retry: false });
        self
    }

    /// Like [`Batch::idempotent`] with the caller's key, so that another process can repeat the batch too.
    ///
    /// The key must be a UUIDv7 of the last ten minutes, and is private to the client's name. Unless the keys have an
    /// owner, the member with the lowest server id runs the batch, and must be reachable.
    /// [`Batch::idempotency_key_decided_by`] selects another member.
    pub fn idempotency_key(mut self, key: Uuid) -> Self {
        self.options.idempotency = Some(Idempotency { key: key.as_u128(), home: None, is_retry: true });
        self
    }

    /// Like [`Batch::idempotency_key`], but the member `server_id` runs the batch unless the keys have an owner.
    ///
    /// Every attempt with this key must name the same member. Otherwise the batch can take effect twice.
    pub fn idempotency_key_decided_by(mut self, key: Uuid, server_id: u32) -> Self {
        self.options.idempotency = Some(Idempotency { key: key.as_u128(), home: Some(server_id), is_retry: true });
        self
    }

    /// Like [`Batch::idempotency_key_decided_by`], for a key that was never sent before. The member then accepts keys
    /// without an owner even if it has restarted while it is cut off.
    ///
    /// Repeat the batch with [`Batch::idempotency_key_decided_by`]. A second "first attempt" can take effect again at a
    /// member that was restored from an older disk.
    pub fn first_attempt_decided_by(mut self, key: Uuid, server_id: u32) -> Self {
        self.options.idempotency = Some(Idempotency { key: key.as_u128(), home: Some(server_id), is_retry: false });
        self
    }
}

impl Client {
    /// Whether a request has an idempotency key or gets one by default.
    pub(crate) fn is_idempotent(&self, request: &Request) -> bool {
        let is_increment = |edit: &Edit| match &edit.action {
            Action::Increment(_) => true,
            Action::SetFields(fields) => fields.iter().any(|field| sums::number_of_totals(&field.path).is_some()),
            _ => false,
        };
        let gets_key = |edits: &[Edit]| match self.keyed {
            Keyed::None => false,
            Keyed::Increments => edits.iter().any(is_increment),
            Keyed::All => true,
        };
        let has_key = request.commit().is_some_and(|commit| commit.idempotency.is_some());
        has_key || request.batch().is_some_and(|batch| gets_key(batch.edits()))
    }

    /// Sends a request for which [`Client::is_idempotent`] holds.
    pub(crate) async fn call_idempotent(
        &self,
        mut plain: ClientRequest,
        deadline: &mut Deadline,
        sink: &mut dyn Sink,
    ) -> Result<usize, Error> {
        let mut keyed = plain.clone();
        let commit = keyed.request.batch_mut().expect("only batches are idempotent").make_commit();
        let is_optional = commit.idempotency.is_none();
        commit.idempotency.get_or_insert_with(new_key);
        commit.timeout_ms = UNTIL_DEADLINE;
        match self.send(&mut keyed, deadline, sink).await {
            Err(Error::Refused(Refusal::IdempotencyUnavailable(_))) if is_optional => {
                self.send(&mut plain, deadline, sink).await
            }
            Err(unknown) if unknown.is_outcome_unknown() => self.retry(keyed, unknown, deadline, sink).await,
            result => result,
        }
    }

    /// Repeats a request until its outcome is known. Otherwise returns `unknown`: an error of a retry does not show that
    /// the first attempt had no effect.
    async fn retry(
        &self,
        mut request: ClientRequest,
        unknown: Error,
        deadline: &mut Deadline,
        sink: &mut dyn Sink,
    ) -> Result<usize, Error> {
        let mut failures = 0;
        while deadline.allows_retry() {
            if let Some(commit) = request.request.commit_mut() {
                commit.idempotency.iter_mut().for_each(|key| key.is_retry = true);
                commit.timeout_ms = UNTIL_DEADLINE;
            }
            match self.send(&mut request, deadline, sink).await {
                Err(Error::Refused(Refusal::RetryTooLate | Refusal::IdempotencyMismatch)) => break,
                // The deciding member has no receipt and the condition fails, or the write stands.
                result @ (Ok(_)
                | Err(Error::Refused(
                    Refusal::Changed { .. }
                    | Refusal::Outdated { .. }
                    | Refusal::Unreplicated { .. }
                    | Refusal::Guarded(_)
                    | Refusal::AlreadySaved,
                ))) => {
                    return result;
                }
                Err(_) => sleep_until(deadline.at().min(Instant::now() + backoff(failures))).await,
            }
            failures += 1;
        }
        Err(unknown)
    }
}

/// The home is set when the first attempt is sent.
fn new_key() -> Idempotency {
    Idempotency { key: Uuid::now_v7().as_u128(), home: None, is_retry: false }
}
