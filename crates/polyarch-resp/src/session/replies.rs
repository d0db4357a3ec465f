//! The replies of one connection, in the order of its commands.

use std::collections::VecDeque;

use bytes::BytesMut;
use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::{Refusal, Response};
use polyarch_node::{PendingResponse, work_on};
use polyarch_redis::{ErrorReply, Value, encode_resp};

use crate::cursors::Cursors;
use crate::errors::refused;
use crate::memory::LARGE_BYTES_MAX;
use crate::monitor::Monitor;
use crate::output::Output;

/// The gateway collects replies before it sends more when this many commands are with the node, or when those can return
/// this many stored values.
const PENDING_MAX: usize = 1_024;
const PENDING_VALUES_MAX: usize = 32;
/// After a larger reply, fewer values are requested at a time.
const ORDINARY_REPLY_BYTES: usize = 1 << 20;

/// How the node's response becomes a reply.
#[derive(Debug)]
pub(super) enum Layout {
    /// The reply is the last value.
    Single,
    Transaction(Vec<Step>),
}

/// One command of a transaction.
#[derive(Debug)]
pub(super) enum Step {
    Local(Value),
    /// With the index of its result in the response.
    Sent(usize),
}

#[derive(Debug)]
enum Slot {
    Ready(Value),
    Sent(PendingResponse, Layout),
}

pub(super) struct ReplyQueue {
    pub(super) monitor: Monitor,
    /// Encoded replies that the client has not received.
    pub(super) output: Output,
    /// The write sets of this connection.
    pub(super) written: AppliedSet,
    pub(super) last_write: Option<Dot>,
    /// Whether a command gets no reply, and so none after it: its certified outcome is unknown, or the earlier replies
    /// have used all memory.
    pub(super) is_undecided: bool,
    pending: VecDeque<Slot>,
    pending_values: usize,
    /// The size of the largest reply among those that were collected last.
    largest_bytes: usize,
}

impl ReplyQueue {
    pub(super) fn new(monitor: Monitor, output: Output) -> Self {
        Self {
            monitor,
            output,
            written: AppliedSet::new(),
            last_write: None,
            is_undecided: false,
            pending: VecDeque::new(),
            pending_values: 0,
            largest_bytes: 0,
        }
    }

    pub(super) fn forget_writes(&mut self) {
        self.written = AppliedSet::new();
        self.last_write = None;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        let weight = (self.largest_bytes / ORDINARY_REPLY_BYTES).max(1);
        self.pending.len() >= PENDING_MAX || self.pending_values.saturating_mul(weight) >= PENDING_VALUES_MAX
    }

    pub(super) fn push(&mut self, value: Value, is_resp3: bool, cursors: Cursors<'_>) {
        self.monitor.finish(&value);
        if self.is_idle() {
            self.encode(&value, is_resp3, cursors);
        } else {
            // A report such as `CLIENT LIST` can be as large as a stored value.
            let is_report = matches!(value, Value::Text(_) | Value::Array(_));
            self.pending_values = self.pending_values.saturating_add(is_report.into());
            self.pending.push_back(Slot::Ready(value));
        }
    }

    pub(super) fn push_sent(&mut self, response: PendingResponse, layout: Layout, values_max: usize) {
        self.monitor.defer();
        self.pending.push_back(Slot::Sent(response, layout));
        self.pending_values = self.pending_values.saturating_add(values_max);
    }

    /// Appends an array that RESP3 sends as a push: a message, or the confirmation of a subscription.
    pub(super) fn push_out_of_band(&mut self, array: &Value, is_resp3: bool) {
        debug_assert!(self.is_idle() && matches!(array, Value::Array(_)));
        self.output.push(|buffer| {
            let start = buffer.len();
            encode_resp(array, is_resp3, &|_| 0, buffer);
            if is_resp3 {
                buffer[start] = b'>';
            }
        });
    }

    /// Waits for all responses and encodes them.
    pub(super) async fn collect(&mut self, is_resp3: bool, cursors: Cursors<'_>) {
        if self.pending_values > 0 {
            self.largest_bytes = 0;
        }
        while let Some(slot) = self.pending.pop_front() {
            let value = match slot {
                Slot::Ready(value) => value,
                Slot::Sent(response, layout) => {
                    let value = self.value_of(response.await, layout);
                    self.monitor.finish_deferred(&value);
                    value
                }
            };
            self.output.await_turn(bytes_of(&value)).await;
            self.encode(&value, is_resp3, cursors);
        }
        self.pending_values = 0;
    }

    fn encode(&mut self, value: &Value, is_resp3: bool, cursors: Cursors<'_>) {
        self.is_undecided |= self.output.own_bytes() > LARGE_BYTES_MAX;
        if !self.is_undecided {
            let bytes = bytes_of(value);
            self.largest_bytes = self.largest_bytes.max(bytes);
            let encode =
                |buffer: &mut BytesMut| encode_resp(value, is_resp3, &|position| cursors.issue(position), buffer);
            work_on(bytes, || self.output.push(encode));
        }
    }

    pub(super) fn value_of(&mut self, result: Result<Response, Refusal>, layout: Layout) -> Value {
        let mut result = match result {
            Ok(Response::Replies(result)) => result,
            Ok(_) => return Value::Error(UNEXPECTED),
            Err(refusal) => {
                self.is_undecided |= refusal == Refusal::Undecided;
                return Value::Error(refused(refusal));
            }
        };
        result.written.dot.into_iter().for_each(|dot| self.written.reach(dot));
        self.last_write = result.written.dot.or(self.last_write);
        let last = result.values.len().saturating_sub(1);
        let mut value = |step| match step {
            Step::Local(value) => value,
            Step::Sent(index) => match result.values.get_mut(index) {
                Some(value) => std::mem::replace(value, Value::Null),
                None => Value::Error(UNEXPECTED),
            },
        };
        match layout {
            _ if result.is_aborted => Value::NullArray,
            Layout::Single => value(Step::Sent(last)),
            Layout::Transaction(steps) => Value::Array(steps.into_iter().map(value).collect()),
        }
    }
}

/// About the size of a reply.
fn bytes_of(value: &Value) -> usize {
    match value {
        Value::Bulk(bytes) => bytes.len(),
        Value::Array(items) | Value::Set(items) | Value::Map(items) | Value::Pairs(items) | Value::Entries(items) => {
            size_of_val(&items[..]) + items.iter().map(bytes_of).sum::<usize>()
        }
        _ => 0,
    }
}

pub(super) const UNEXPECTED: ErrorReply =
    ErrorReply::fixed("ERR the node sent an unexpected response, so the outcome is unknown");
