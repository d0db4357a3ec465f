//! `PUBLISH` and `SPUBLISH`. They only record a message, which the client's node sends once the write is acknowledged.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Flag::{Publishes, Write};
use crate::database::{Database, Outcome};
use crate::spec::spec;
use crate::{Arguments, ErrorReply, EventFlags, Invocation, KeySpec, Spec, Transaction, Value};

/// The keyspace name under which grants treat channels as keys.
pub const CHANNELS: &str = "redis-channels";

const NO_KEYS: KeySpec = KeySpec::Arguments { first: 1, last: 0, step: 1 };

/// One step of matching a pattern takes as long as reading this many bytes of records.
const STEP_BYTES: usize = 4;

pub(super) static COMMANDS: &[Spec] = &[
    spec("publish", 3, &[Write, Publishes], NO_KEYS, publish),
    spec("spublish", 3, &[Write, Publishes], NO_KEYS, publish),
];

/// A pub/sub message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChannelMessage {
    /// Whether the channel is in the namespace of `SPUBLISH`.
    pub is_sharded: bool,
    /// The channel.
    pub channel: Bytes,
    /// The content.
    pub payload: Bytes,
}

/// The subscribers of the node that runs a transaction.
pub trait Audience: fmt::Debug + Send + Sync {
    /// The number of subscriptions that match a message.
    fn receivers(&self, message: &ChannelMessage) -> usize;
    /// The most comparisons of bytes that [`receivers`](Self::receivers) needs.
    fn steps_max(&self, message: &ChannelMessage) -> usize;
    /// The key events that are enabled. There are none while no subscriber could receive one.
    fn key_events(&self) -> EventFlags {
        EventFlags::default()
    }
}

impl ChannelMessage {
    /// The longest channel name or pattern.
    pub const CHANNEL_BYTES_MAX: usize = 4 << 10;
    /// The longest payload.
    pub const PAYLOAD_BYTES_MAX: usize = 4 << 20;

    /// A message within the limits.
    ///
    /// # Errors
    /// If the channel or the payload is too long.
    pub fn new(is_sharded: bool, channel: Bytes, payload: Bytes) -> Result<Self, ErrorReply> {
        Self::check_channel(&channel)?;
        check_length("message", &payload, Self::PAYLOAD_BYTES_MAX)?;
        Ok(Self { is_sharded, channel, payload })
    }

    /// The message of a command with [`Flag::Publishes`](crate::Flag::Publishes).
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn of(arguments: Arguments<'_>) -> Result<Self, ErrorReply> {
        Self::new(arguments.name == "spublish", arguments.at(1), arguments.at(2))
    }

    /// Checks a channel name or a pattern.
    ///
    /// # Errors
    /// If it is too long.
    pub fn check_channel(channel: &[u8]) -> Result<(), ErrorReply> {
        check_length("channel or pattern", channel, Self::CHANNEL_BYTES_MAX)
    }

    /// The length of the channel and the payload.
    pub fn bytes(&self) -> usize {
        self.channel.len() + self.payload.len()
    }
}

impl Invocation {
    /// The channel to which the command publishes.
    pub fn channel(&self) -> Option<&Bytes> {
        self.has(Publishes).then(|| &self.arguments().all[1])
    }
}

impl Transaction {
    /// Sets the subscribers that `PUBLISH` counts.
    #[must_use]
    pub fn with_audience(mut self, audience: Option<Arc<dyn Audience>>) -> Self {
        self.audience = audience;
        self
    }

    /// Moves the messages that were published so far into a reply, as a [`Value::Published`].
    pub fn attach_messages(&mut self, reply: Value) -> Value {
        if self.messages.is_empty() {
            return reply;
        }
        Value::Published { reply: Box::new(reply), messages: std::mem::take(&mut self.messages) }
    }
}

impl Value {
    /// Reduces a [`Value::Published`] to its reply, and returns its messages.
    pub fn take_messages(&mut self) -> Vec<ChannelMessage> {
        let Self::Published { reply, messages } = self else { return Vec::new() };
        let messages = std::mem::take(messages);
        *self = std::mem::replace(&mut **reply, Self::Null);
        messages
    }
}

fn publish(database: &mut Database<'_>, arguments: Arguments<'_>) -> Outcome<Value> {
    let message = ChannelMessage::of(arguments)?;
    database.reserve(size_of::<ChannelMessage>() + message.bytes())?;
    let steps = database.transaction.audience.as_ref().map_or(0, |audience| audience.steps_max(&message));
    database.count_work(steps.saturating_mul(STEP_BYTES))?;
    let receivers = database.transaction.audience.as_ref().map_or(0, |audience| audience.receivers(&message));
    database.transaction.messages.push(message);
    Ok(Value::count(receivers))
}

fn check_length(what: &str, bytes: &[u8], max: usize) -> Result<(), ErrorReply> {
    if bytes.len() > max {
        return Err(ErrorReply::new(format_args!("{what} is {} bytes, the limit is {max}", bytes.len())));
    }
    Ok(())
}
