//! The encodings of Redis commands and replies.
//!
//! A client's request has at most 65,535 commands, each with the number of its database (1 byte). The client protocol has
//! [`argument_lists`] and [`values`]. Between members and in receipts, a request has one of three forms:
//!
//! - **Typed,** only from a client of 0.9.0: a mode from 0 to 4, and a sequence of typed commands.
//! - **Argument lists:** the number 5, a mode, and a sequence of invocations. Each reply is then
//!   `Reply::Value(Some(bytes))`, and the bytes are an encoded `Value`.
//! - **Large argument lists:** the same with the number 6. Such a request can have 1,048,576 commands, and replies of
//!   256 MiB instead of 15 MiB.

use std::borrow::Cow;

use polyarch_redis::{Command, Invocation, Reply};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Commands, DatabaseId, Mode, Replies, decode_value, malformed_value};
use crate::codec;

/// The commands of a client's request: the mode and the invocations.
pub(in crate::api) mod argument_lists {
    use super::{Commands, DatabaseId, Deserialize, Deserializer, Invocation, Mode, Serialize, Serializer, codec};

    pub(in crate::api) fn serialize<S: Serializer>(commands: &Commands, serializer: S) -> Result<S::Ok, S::Error> {
        (commands.mode, commands.invocations()).serialize(serializer)
    }

    pub(in crate::api) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Commands, D::Error> {
        #[derive(Deserialize)]
        struct Encoded(Mode, #[serde(deserialize_with = "codec::changes")] Vec<(DatabaseId, Invocation)>);
        Encoded::deserialize(deserializer).map(|Encoded(mode, invocations)| Commands::of(mode, invocations))
    }
}

/// The replies to a client. Each value is encoded separately, so that its decoder can limit the nesting.
pub(in crate::api) mod values {
    use bytes::Bytes;

    use super::{Deserialize, Deserializer, Replies, Serialize, Serializer, codec, decode_value};
    use crate::api::Written;

    pub(in crate::api) fn serialize<S: Serializer>(replies: &Replies, serializer: S) -> Result<S::Ok, S::Error> {
        let values: Vec<Bytes> = replies.values.iter().map(codec::encode_unframed).collect();
        (values, replies.is_aborted, &replies.written).serialize(serializer)
    }

    pub(in crate::api) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Replies, D::Error> {
        #[derive(Deserialize)]
        struct Encoded(#[serde(deserialize_with = "codec::changes")] Vec<Bytes>, bool, Written);
        let Encoded(values, is_aborted, written) = Encoded::deserialize(deserializer)?;
        let values = values.iter().map(|bytes| decode_value(bytes)).collect();
        Ok(Replies::of_values(values, written).with_aborted(is_aborted))
    }
}

/// The first five variants have the numbers of their modes.
#[derive(Deserialize)]
pub(super) enum EncodedCommands<L> {
    Single(#[serde(deserialize_with = "codec::changes")] Vec<(DatabaseId, Command)>),
    Transaction(#[serde(deserialize_with = "codec::changes")] Vec<(DatabaseId, Command)>),
    Watched(#[serde(deserialize_with = "codec::changes")] Vec<(DatabaseId, Command)>),
    Watch(#[serde(deserialize_with = "codec::changes")] Vec<(DatabaseId, Command)>),
    WatchMore(#[serde(deserialize_with = "codec::changes")] Vec<(DatabaseId, Command)>),
    Invocations(Mode, #[serde(deserialize_with = "codec::changes")] Vec<(DatabaseId, Invocation)>),
    /// A request that [may be large](Commands::allow_large).
    Large(Mode, L),
}

/// The commands of a large request. Only members send them, because they are decoded before any authorization.
#[derive(Deserialize)]
struct FromMembers(#[serde(deserialize_with = "codec::many_changes")] Vec<(DatabaseId, Invocation)>);

/// No bytes decode to it.
#[derive(Deserialize)]
pub(super) enum NotFromClients {}

impl From<FromMembers> for Vec<(DatabaseId, Invocation)> {
    fn from(FromMembers(invocations): FromMembers) -> Self {
        invocations
    }
}

impl From<NotFromClients> for Vec<(DatabaseId, Invocation)> {
    fn from(never: NotFromClients) -> Self {
        match never {}
    }
}

/// Reads the commands that a member has forwarded, which may be large.
pub fn forwarded_commands<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Commands, D::Error> {
    EncodedCommands::<FromMembers>::deserialize(deserializer).map(Commands::from)
}

/// Reads the requests of a member's batch, each with the id of its watch.
pub fn batched_commands<'de, D: Deserializer<'de>, W: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<(Commands, Option<W>)>, D::Error> {
    let requests: Vec<(EncodedCommands<FromMembers>, _)> = codec::link_states(deserializer)?;
    Ok(requests.into_iter().map(|(request, watch)| (request.into(), watch)).collect())
}

/// The number of [`EncodedCommands::Invocations`].
const INVOCATIONS_TAG: u32 = 5;
/// The number of [`EncodedCommands::Large`].
const LARGE_TAG: u32 = 6;

impl Serialize for Commands {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.typed {
            Some(commands) => (self.mode, commands).serialize(serializer),
            _ if self.may_be_large() => (LARGE_TAG, self.mode, self.invocations()).serialize(serializer),
            _ => (INVOCATIONS_TAG, self.mode, self.invocations()).serialize(serializer),
        }
    }
}

impl<L: Into<Vec<(DatabaseId, Invocation)>>> From<EncodedCommands<L>> for Commands {
    fn from(encoded: EncodedCommands<L>) -> Self {
        let typed = |mode, commands: Vec<(DatabaseId, Command)>| {
            let invocations = commands.iter().map(|(database, command)| (*database, command.to_invocation()));
            let request = Self::of(mode, invocations.collect());
            Self { typed: Some(commands.into()), ..request }
        };
        match encoded {
            EncodedCommands::Single(commands) => typed(Mode::Single, commands),
            EncodedCommands::Transaction(commands) => typed(Mode::Transaction, commands),
            EncodedCommands::Watched(commands) => typed(Mode::Watched, commands),
            EncodedCommands::Watch(commands) => typed(Mode::Watch, commands),
            EncodedCommands::WatchMore(commands) => typed(Mode::WatchMore, commands),
            EncodedCommands::Invocations(mode, invocations) => Self::of(mode, invocations),
            EncodedCommands::Large(mode, invocations) => {
                let mut request = Self::of(mode, invocations.into());
                request.allow_large(true);
                request
            }
        }
    }
}

impl Replies {
    /// The replies as they are sent. A value travels encoded in a [`Reply::Value`].
    pub fn encoded(&self) -> Cow<'_, [Reply]> {
        if self.values.is_empty() {
            return Cow::Borrowed(&self.replies);
        }
        self.values.iter().map(|value| Reply::Value(Some(codec::encode_unframed(value)))).collect()
    }

    /// Restores [`Replies::values`] in the response to argument lists that came over the network.
    #[must_use]
    pub fn with_decoded_values(mut self) -> Self {
        let decode = |reply| match reply {
            Reply::Value(Some(bytes)) => decode_value(&bytes),
            _ => malformed_value(),
        };
        self.values = self.replies.drain(..).map(decode).collect();
        self
    }
}

impl Serialize for Replies {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.encoded(), self.is_aborted, &self.written).serialize(serializer)
    }
}
