//! Commands that wait for a key, such as `BLPOP`. Each attempt is an ordinary request.
//!
//! **Architecture Invariant:** a timeout never abandons an attempt, because the element that it popped would be lost.

use std::future::poll_fn;
use std::hash::{BuildHasher, RandomState};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use polyarch_model::api::Request;
use polyarch_model::api::redis::{Commands, Mode};
use polyarch_node::KeyWaiter;
use polyarch_redis::{CommandError, ErrorReply, Flag, Invocation, Value};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Sleep, sleep};

use super::Session;
use super::replies::{Layout, Step, UNEXPECTED};
use crate::errors::refused;

/// What a waiter uses for each key, in addition to its length.
const KEY_BYTES: usize = 384;
/// The woken readers of one stream that read at a time.
const STREAM_READS_MAX: usize = 16;

/// The turns of woken readers of streams. Each has its own copy of the entries until its reply is encoded.
pub(crate) struct StreamReads {
    /// By the hash of the first key.
    turns: [Semaphore; 256],
    hasher: RandomState,
}

impl StreamReads {
    pub(crate) fn new() -> Self {
        Self { turns: std::array::from_fn(|_| Semaphore::new(STREAM_READS_MAX)), hasher: RandomState::new() }
    }

    /// Returns `None` for a command that needs no turn.
    async fn turn(&self, blocked: &Blocked) -> Option<SemaphorePermit<'_>> {
        if blocked.timer.is_none() || !blocked.invocation.has(Flag::WakesAll) {
            return None;
        }
        let hash = self.hasher.hash_one(blocked.invocation.awaited_keys().next());
        self.turns[hash as usize % self.turns.len()].acquire().await.ok()
    }
}

/// A blocking command without a reply. No later command of its connection runs.
pub(super) struct Blocked {
    invocation: Invocation,
    waiter: KeyWaiter,
    /// The timeout, from the first attempt that found nothing.
    timer: Option<Pin<Box<Sleep>>>,
    pub(super) memory_bytes: usize,
}

pub(super) enum Wakeup {
    Turn,
    Timeout,
}

impl Blocked {
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Wakeup> {
        if self.timer.as_mut().is_some_and(|timer| timer.as_mut().poll(context).is_ready()) {
            return Poll::Ready(Wakeup::Timeout);
        }
        self.waiter.poll_turn(context).map(|()| Wakeup::Turn)
    }
}

impl Session<'_> {
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    pub(super) async fn block(&mut self, mut invocation: Invocation, request_bytes: usize) -> Result<(), ErrorReply> {
        self.collect_replies().await;
        invocation.allow_blocking();
        let waiter = self.node()?.wait_for_keys(self.client.database, &invocation).map_err(refused)?;
        let memory_bytes = request_bytes + invocation.awaited_keys().count() * KEY_BYTES;
        self.blocked = Some(Box::new(Blocked { invocation, waiter, timer: None, memory_bytes }));
        self.resume().await;
        Ok(())
    }

    /// Makes one attempt if it is the blocked command's turn, or ends the command if its time is up.
    pub(crate) async fn resume(&mut self) {
        let Some(mut blocked) = self.blocked.take() else { return };
        let reply = match poll_fn(|context| Poll::Ready(blocked.poll(context))).await {
            Poll::Ready(Wakeup::Turn) => self.attempt(&mut blocked).await.transpose(),
            Poll::Ready(Wakeup::Timeout) => Some(Ok(Value::NullArray)),
            Poll::Pending => None,
        };
        self.monitor().set_blocked(reply.is_none() && blocked.timer.is_some());
        match reply {
            Some(reply) => self.reply(reply),
            None => self.blocked = Some(blocked),
        }
    }

    /// Returns `None` if the command stays blocked.
    async fn attempt(&mut self, blocked: &mut Blocked) -> Result<Option<Value>, ErrorReply> {
        let gateway = self.gateway;
        let _turn = gateway.stream_reads.turn(blocked).await;
        let mut value = Some(self.call(Mode::Single, vec![blocked.invocation.clone()], Layout::Single).await?);
        // A consumer group is gone with its stream, so its readers get the error.
        if blocked.timer.is_some() && blocked.invocation.spec().name != "xreadgroup" && value.iter().any(is_wrong_type)
        {
            value = self.attempt_with_types(blocked).await?;
        }
        match value {
            Some(Value::Blocked { timeout_ms, retry }) => {
                if !retry.is_empty() {
                    blocked.invocation = Invocation::new(retry)?;
                    blocked.invocation.allow_blocking();
                }
                let timeout = if timeout_ms == 0 { Duration::MAX } else { Duration::from_millis(timeout_ms) };
                blocked.timer.get_or_insert_with(|| Box::pin(sleep(timeout)));
            }
            Some(value) => return Ok(Some(value)),
            None => {}
        }
        blocked.waiter.miss();
        Ok(None)
    }

    /// Repeats an attempt that found a wrong type, without the awaited keys that have one. Returns `None` if no awaited key
    /// has the right type: the client then stays blocked, whereas a wrong destination of `BLMOVE` is reported.
    async fn attempt_with_types(&mut self, blocked: &Blocked) -> Result<Option<Value>, ErrorReply> {
        let awaited = Value::status(blocked.waiter.type_name());
        let mut invocation = blocked.invocation.clone();
        loop {
            let keys: Vec<Bytes> = invocation.awaited_keys().cloned().collect();
            let (types, value) = self.call_with_types(&keys, invocation.clone()).await?;
            if !is_wrong_type(&value) {
                return Ok(Some(value));
            }
            let Some(ready) = types.iter().position(|found| *found == awaited) else { return Ok(None) };
            // A pop examines no key after the first that is ready. The keys of a stream reader each have their own id.
            if ready == 0 || invocation.has(Flag::WakesAll) {
                return Ok(Some(value));
            }
            // Repeating the last key keeps the number of arguments.
            invocation
                .set_awaited_keys((0..keys.len()).map(|at| keys[(ready + at).min(keys.len() - 1)].clone()).collect());
        }
    }

    /// The types of some keys and the reply to a command, at one moment.
    async fn call_with_types(
        &mut self,
        keys: &[Bytes],
        invocation: Invocation,
    ) -> Result<(Vec<Value>, Value), ErrorReply> {
        let type_of = |key: &Bytes| Invocation::new([Bytes::from("type"), key.clone()]);
        let mut invocations = keys.iter().map(type_of).collect::<Result<Vec<_>, _>>()?;
        invocations.push(invocation);
        let layout = Layout::Transaction((0..invocations.len()).map(Step::Sent).collect());
        let mut types = match self.call(Mode::Transaction, invocations, layout).await? {
            Value::Array(values) => values,
            error => vec![error],
        };
        let value = types.pop().ok_or(UNEXPECTED)?;
        Ok((types, value))
    }

    async fn call(&mut self, mode: Mode, invocations: Vec<Invocation>, layout: Layout) -> Result<Value, ErrorReply> {
        let invocations = invocations.into_iter().map(|invocation| (self.client.database, invocation)).collect();
        let result = self.node()?.call(Request::Redis(Commands::of(mode, invocations))).await;
        Ok(self.replies.value_of(result, layout))
    }
}

fn is_wrong_type(value: &Value) -> bool {
    matches!(value, Value::Error(error) if *error == ErrorReply::from(CommandError::WrongType))
}
