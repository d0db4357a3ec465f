//! Routes that run Redis commands, and the conversion of their replies.

/// The arguments of a command, from anything that converts to bytes.
macro_rules! command {
    ($($argument:expr),+) => { vec![$(bytes::Bytes::from($argument)),+] };
}
pub(super) use command;

mod edit;
mod groups;

use axum::http::StatusCode;
use bytes::Bytes;
use polyarch_model::api::redis::{Commands, DatabaseId};
use polyarch_model::api::{Request, Written};
use polyarch_redis::{ErrorReply, Invocation, Value};
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

use super::fetch;
use crate::call::Call;
use crate::problem::Problem;

pub(super) fn router() -> OpenApiRouter {
    edit::router().merge(groups::router())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum RedisType {
    String,
    Hash,
    Set,
    List,
    Zset,
    Stream,
}

impl RedisType {
    /// The type in a reply of `TYPE`, or `None` for an absent key.
    pub(super) fn of_reply(reply: Value) -> Option<Self> {
        let name = text(reply);
        let all = [Self::String, Self::Hash, Self::Set, Self::List, Self::Zset, Self::Stream];
        all.into_iter().find(|of| name == of.name())
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::List => "list",
            Self::Zset => "zset",
            Self::Stream => "stream",
        }
    }

    pub(super) fn length_command(self) -> &'static str {
        match self {
            Self::String => "STRLEN",
            Self::Hash => "HLEN",
            Self::Set => "SCARD",
            Self::List => "LLEN",
            Self::Zset => "ZCARD",
            Self::Stream => "XLEN",
        }
    }
}

fn database_of(keyspace: &str) -> Result<DatabaseId, Problem> {
    DatabaseId::named(keyspace)
        .ok_or_else(|| Problem::wrong_kind("this route is for the keyspaces redis-0 to redis-15"))
}

pub(super) fn invocation(command: Vec<Bytes>) -> Result<Invocation, Problem> {
    Invocation::new(command).map_err(|error| rejected(&error))
}

/// Runs one command. An error reply becomes a problem.
pub(super) async fn run(call: &Call, database: DatabaseId, command: Vec<Bytes>) -> Result<Value, Problem> {
    Ok(invoke(call, database, invocation(command)?).await?.0)
}

pub(super) async fn invoke(call: &Call, database: DatabaseId, one: Invocation) -> Result<(Value, Written), Problem> {
    let mut replies = fetch!(call, Request::Redis(Commands::in_database(database, [one])?), Replies);
    let reply = replies.values.pop().ok_or_else(Problem::unexpected)?;
    Ok((checked(reply)?, replies.written))
}

/// Runs commands as a transaction. Their replies can be errors.
pub(super) async fn run_all(
    call: &Call,
    database: DatabaseId,
    commands: Vec<Vec<Bytes>>,
) -> Result<Vec<Value>, Problem> {
    if commands.is_empty() {
        return Ok(Vec::new());
    }
    let invocations = commands.into_iter().map(invocation).collect::<Result<Vec<_>, _>>()?;
    Ok(fetch!(call, Request::Redis(Commands::in_database(database, invocations)?), Replies).values)
}

pub(super) fn checked(reply: Value) -> Result<Value, Problem> {
    match reply {
        Value::Error(error) => Err(rejected(&error)),
        reply => Ok(reply),
    }
}

fn rejected(error: &ErrorReply) -> Problem {
    let (code, message) = error.text().split_once(' ').unwrap_or(("", error.text()));
    if code == "NOGROUP" || message == "no such key" {
        return Problem::not_found(message);
    }
    // The position in the server's own script means nothing to the caller.
    let cause = message.split(" script: ").next().unwrap_or(message);
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "command", cause)
}

/// An integer that is not negative.
pub(super) fn count(reply: &Value) -> Option<u64> {
    match reply {
        Value::Integer(number) => u64::try_from(*number).ok(),
        _ => None,
    }
}

/// A single value as a client of RESP2 receives it.
pub(super) fn text(reply: Value) -> Bytes {
    match reply {
        Value::Bulk(bytes) => bytes,
        Value::Status(word) => word.into_owned().into(),
        Value::Double(number) => number.to_string().into(),
        _ => Bytes::new(),
    }
}

pub(super) fn items(reply: Value) -> Vec<Value> {
    match reply {
        Value::Array(items) | Value::Map(items) | Value::Pairs(items) => items,
        _ => Vec::new(),
    }
}

pub(super) fn texts(reply: Value) -> Vec<Bytes> {
    items(reply).into_iter().map(text).collect()
}

/// The start of a range that follows a stream id.
pub(super) fn after_id(id: &[u8]) -> Bytes {
    [&b"("[..], id].concat().into()
}
