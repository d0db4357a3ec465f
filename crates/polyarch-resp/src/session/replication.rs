//! Commands that wait for replication: `WAIT`, `WAITAOF`, and session tokens.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use polyarch_crdt::SessionToken;
use polyarch_model::api::commit::{Commit, WriteConcern};
use polyarch_model::api::redis::{Commands, Mode};
use polyarch_model::api::{Refusal, Request, Response};
use polyarch_node::LocalConnection;
use polyarch_redis::{Arguments, ErrorReply, Value};
use tokio::time::Instant;

use super::Session;
use super::replies::UNEXPECTED;
use crate::errors::refused;

/// The longest wait of one request. The node keeps it that long even if the client disconnects.
const ATTEMPT_MAX: Duration = Duration::from_secs(60);

/// A `WAIT` or `WAITAOF` that is ready to run.
pub(crate) struct Wait {
    node: LocalConnection,
    /// The connection's writes. Forwarded ones may not have reached this node yet.
    token: Bytes,
    options: Options,
}

struct Options {
    /// Whether it is `WAITAOF`, which also reports the local log.
    is_aof: bool,
    others: u32,
    /// `None` waits without a limit.
    until: Option<Instant>,
}

impl Options {
    fn parse(arguments: Arguments<'_>) -> Result<Self, ErrorReply> {
        let (is_aof, last) = (arguments.all.len() == 4, arguments.all.len() - 1);
        if is_aof && !matches!(arguments.integer(1)?, 0 | 1) {
            return Err(ErrorReply::new("numlocal must be 0 or 1"));
        }
        let others = arguments.integer(last - 1)?.clamp(0, u16::MAX.into()) as u32;
        let timeout = Some(timeout(arguments, last)?).filter(|timeout| !timeout.is_zero());
        Ok(Self { is_aof, others, until: timeout.and_then(|timeout| Instant::now().checked_add(timeout)) })
    }

    /// `copies` includes this node's.
    fn reply(&self, copies: u32) -> Value {
        let [local, others] = [copies.min(1), copies.saturating_sub(1)].map(|count| Value::Integer(count.into()));
        if self.is_aof { Value::Array(vec![local, others]) } else { others }
    }
}

impl Wait {
    pub(crate) async fn run(self) -> Result<Value, ErrorReply> {
        let mut wanted = self.options.others + 1;
        loop {
            let remaining = self.options.until.map_or(Duration::MAX, |until| until - Instant::now());
            let (mut commit, attempt) = (Commit::default(), remaining.min(ATTEMPT_MAX));
            (commit.concern, commit.timeout_ms) = (Some(WriteConcern::Members(wanted)), attempt.as_millis() as u32);
            match self.node.send_after(Request::from(commit), self.token.clone(), attempt).await.await {
                Ok(_) => return Ok(self.options.reply(wanted)),
                Err(Refusal::ConcernTooHigh { members, .. }) => wanted = members,
                Err(Refusal::Unreplicated { .. } | Refusal::Behind { .. }) if remaining > attempt => {}
                Err(Refusal::Unreplicated { have, .. }) => return Ok(self.options.reply(have.len() as u32)),
                Err(Refusal::Behind { .. }) => return Ok(self.options.reply(0)),
                Err(refusal) => return Err(refused(refusal)),
            }
        }
    }
}

/// The reply to `WAIT` within a transaction, whose writes are nowhere yet.
pub(super) fn reply_without_waiting(arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    Ok(Options::parse(arguments)?.reply(0))
}

impl Session<'_> {
    pub(super) fn wait(&self, arguments: Arguments<'_>) -> Result<Wait, ErrorReply> {
        let token = SessionToken { seen: self.replies.written.clone() }.to_bytes().into();
        Ok(Wait { node: self.node()?.clone(), token, options: Options::parse(arguments)? })
    }

    pub(super) async fn token(&self) -> Result<Value, ErrorReply> {
        let Response::Replies(read) = self.node()?.call(empty_read()).await.map_err(refused)? else {
            return Err(UNEXPECTED);
        };
        let mut token = SessionToken::from_bytes(&read.written.token).map_err(|_| UNEXPECTED)?;
        token.seen.join(&self.replies.written);
        Ok(Value::bulk(BASE64.encode(token.to_bytes())))
    }

    pub(super) async fn after(&self, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
        let token = BASE64.decode(&arguments.all[1]).map_err(|_| refused(Refusal::Token))?;
        self.node()?.send_after(empty_read(), token.into(), timeout(arguments, 2)?).await.await.map_err(refused)?;
        Ok(Value::OK)
    }
}

fn empty_read() -> Request {
    Request::Redis(Commands::of(Mode::Transaction, Vec::new()))
}

fn timeout(arguments: Arguments<'_>, index: usize) -> Result<Duration, ErrorReply> {
    let ms = arguments.integer(index).map_err(|_| ErrorReply::new("timeout is not an integer or out of range"))?;
    ms.try_into().map(Duration::from_millis).map_err(|_| ErrorReply::new("timeout is negative"))
}
