//! Reads of `redis` keyspaces from the published state.
//!
//! A read of several records is valid if nothing was published meanwhile. Otherwise the driver repeats it on the staged
//! state, unless it is so large that writes would wait noticeably. The driver also runs the reads that need an index.

mod notifications;
mod pubsub;
mod scripts;

use std::sync::Arc;

use polyarch_model::api::event::Event;
use polyarch_model::api::redis::{Commands, Mode};
use polyarch_model::api::redis_limit::RedisLimit;
use polyarch_model::api::users::Access;
use polyarch_model::api::{Refusal, Response, Written};
use polyarch_protocol::Input;
use polyarch_redis::{Audience, Flag, KeySpec, Transaction};

use super::Service;
use crate::access::admission::Client;
use crate::access::permissions::Permissions;
use crate::channels::ToDriver;
use crate::channels::call_router::CallRouter;
use crate::reads::redis_source::{PublishedRecords, ReadError, Usage};
use crate::redis::pubsub::Broker;
use crate::redis::script_runs::ScriptRuns;
use crate::tasks::blocking;
pub(super) use scripts::is_script_kill;

/// The most records of a single command that the driver reads.
const ATOMIC_RECORDS_MAX: usize = 10_000;

/// The state of Redis that is not stored in a keyspace.
pub(crate) struct Redis {
    pub(crate) scripts: Arc<polyarch_lua::ScriptCache>,
    pub(crate) script_runs: Arc<ScriptRuns>,
    pub(crate) broker: Arc<Broker>,
    /// Carries the notices of Sentinel between members.
    pub(crate) router: Arc<CallRouter>,
}

/// The outcome of [`Service::read_commands`].
pub(super) enum Attempt {
    Done(Response),
    /// A write interfered or a database became certified, so the driver must run the request.
    Interrupted(Commands),
    /// The request is much cheaper in the driver.
    NeedsIndex(Commands),
}

impl Attempt {
    fn of(result: Result<Option<Response>, ReadError>, request: Commands) -> Result<Self, Refusal> {
        match result {
            Ok(Some(response)) => Ok(Self::Done(response)),
            Ok(None) => Ok(Self::Interrupted(request)),
            Err(ReadError::NeedsIndex) => Ok(Self::NeedsIndex(request)),
            Err(error) => Err(error.of_blocking_read()),
        }
    }
}

impl Service {
    /// Gives up on the waiting commands of a connection whose client has left.
    pub(crate) fn stop_retries(&self, connection: u64) {
        self.redis.script_runs.remove_connection(connection, true);
        // The driver may have stopped.
        let _ = self.driver.send(ToDriver::Requests(vec![Input::StopRetries(connection)]));
    }

    /// Wakes the driver if it may have to start following deadlines.
    fn follow_subscribers(&self) {
        if self.redis.broker.subscriptions.key_events().announces_any() {
            // The driver may have stopped.
            let _ = self.driver.send(ToDriver::Requests(Vec::new()));
        }
    }

    /// Counts a rejection that the replica has not made, and raises its alarm.
    pub(super) fn report_rejection(&self, alarm: Event) {
        if self.view.rejections.note(&alarm) {
            // The driver may have stopped.
            let _ = self.driver.send(ToDriver::LogEvent(alarm));
        }
    }

    /// Runs a read of a few single records on the calling thread. Returns `None` for any other read, or if a write
    /// interfered.
    pub(super) fn read_commands_now(&self, request: &mut Commands) -> Option<Result<Response, Refusal>> {
        if request.has(Flag::Script) {
            return None;
        }
        match self.run_reads(request, &mut Usage::without_blocking(), true) {
            Ok(response) => response.map(Ok),
            Err(ReadError::WouldBlock | ReadError::NeedsIndex) => None,
            Err(ReadError::Refused(refusal)) => Some(Err(refusal)),
        }
    }

    /// Runs any read, on a blocking thread if necessary. Without `prefers_index`, it scans whatever it needs.
    pub(super) async fn read_commands(
        self: Arc<Self>,
        client: &Arc<Client>,
        mut request: Commands,
        prefers_index: bool,
    ) -> Result<Attempt, Refusal> {
        match self.run_reads(&mut request, &mut Usage::without_blocking(), prefers_index) {
            Ok(None) | Err(ReadError::WouldBlock) => {}
            result => return Attempt::of(result, request),
        }
        let permit = self.reads.scan_turn(client).await;
        let reading = blocking(move || {
            let _permit = permit;
            Attempt::of(self.run_reads(&mut request, &mut Usage::default(), prefers_index), request)
        });
        reading.await
    }

    fn run_reads(
        &self,
        request: &mut Commands,
        usage: &mut Usage,
        prefers_index: bool,
    ) -> Result<Option<Response>, ReadError> {
        usage.prefers_index = prefers_index && !lists_keys(request);
        let before = self.view.published();
        if !request.is_active_active(&before.catalog) {
            return Ok(None);
        }
        let now_ms = self.view.expiry_clock();
        usage.reply_bytes = request.reply_bytes();
        let values = request.run_each(|database, invocation| {
            let mut transaction = Transaction::read_only(now_ms);
            let source = PublishedRecords::new(&self.view, database.resolve(&before.catalog)?, usage);
            let result = transaction.run(source, invocation);
            if let Err(ReadError::Refused(refusal)) = &result
                && let Some(limit) = RedisLimit::of(refusal)
            {
                let key = invocation.keys().next().cloned().unwrap_or_default();
                self.report_rejection(limit.alarm(database, &key, refusal));
            }
            result
        })?;
        let after = self.view.published();
        let is_valid = usage.records <= 1
            || Arc::ptr_eq(&before.applied, &after.applied)
            || (request.mode == Mode::Single && (usage.records > ATOMIC_RECORDS_MAX || lists_keys(request)));
        let is_valid = is_valid && request.is_active_active(&after.catalog);
        let written = Written { dot: None, hlc: None, token: after.token };
        Ok(is_valid.then(|| Response::Replies(request.replies(values, written))))
    }
}

fn lists_keys(request: &Commands) -> bool {
    request.invocations().iter().any(|(_, invocation)| invocation.spec().keys == KeySpec::Readable)
}

/// Limits the listings of a request to the keys that the client may read, bounds the work for each record, and seeds
/// random choices.
pub(super) fn restrict(request: &mut Commands, permissions: &Permissions) -> Result<(), Refusal> {
    request
        .invocations()
        .iter()
        .try_for_each(|(_, invocation)| invocation.check_limits())
        .map_err(|cause| Refusal::Malformed(cause.into()))?;
    request.limit_listings(|database| permissions.prefixes(database.keyspace(), Access::Read));
    request.set_seeds(crate::random::random_u64);
    Ok(())
}
