//! Replies and their encoding in RESP2 and RESP3.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};

use bytes::{BufMut, Bytes, BytesMut};
use polyarch_protocol::catalog::MemberStatus;
use polyarch_protocol::client::Refusal;
use polyarch_redis::CommandError;

/// A reply. Clients' bytes appear only in [`Value::Bulk`], whose length is announced, or escaped in an [`Error`].
#[derive(Debug, Clone)]
pub(crate) enum Value {
    Status(&'static str),
    Error(Error),
    Integer(i64),
    Bulk(Bytes),
    /// Text that `redis-cli` prints without quotes.
    Text(String),
    Null,
    NullArray,
    Array(Vec<Value>),
    Set(Vec<Value>),
    /// Keys, each followed by its value.
    Map(Vec<Value>),
}

/// An error reply, which starts with its code.
#[derive(Debug, Clone)]
pub(crate) struct Error(pub(crate) Cow<'static, str>);

impl Value {
    pub(crate) const OK: Self = Self::Status("OK");

    pub(crate) fn bulk(text: impl Display) -> Self {
        Self::Bulk(text.to_string().into())
    }

    pub(crate) fn map(entries: impl IntoIterator<Item = (&'static str, Self)>) -> Self {
        Self::Map(entries.into_iter().flat_map(|(key, value)| [Self::Bulk(key.into()), value]).collect())
    }

    pub(crate) fn encode(&self, is_resp3: bool, output: &mut BytesMut) {
        match self {
            Self::Status(text) => line(output, "+", text.as_bytes()),
            Self::Error(Error(text)) => line(output, "-", text.replace(char::is_control, " ").as_bytes()),
            Self::Integer(number) => header(output, ':', number),
            Self::Bulk(bytes) => string(output, '$', "", bytes),
            Self::Text(text) if is_resp3 => string(output, '=', "txt:", text.as_bytes()),
            Self::Text(text) => string(output, '$', "", text.as_bytes()),
            Self::Null | Self::NullArray if is_resp3 => line(output, "_", b""),
            Self::Null => line(output, "$", b"-1"),
            Self::NullArray => line(output, "*", b"-1"),
            Self::Array(items) | Self::Set(items) | Self::Map(items) => {
                match self {
                    Self::Set(_) if is_resp3 => header(output, '~', items.len()),
                    Self::Map(_) if is_resp3 => header(output, '%', items.len() / 2),
                    _ => header(output, '*', items.len()),
                }
                items.iter().for_each(|item| item.encode(is_resp3, output));
            }
        }
    }
}

impl From<Option<Bytes>> for Value {
    fn from(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::Bulk)
    }
}

impl Error {
    pub(crate) const SYNTAX: Self = Self::fixed("ERR syntax error");
    pub(crate) const NO_AUTH: Self = Self::fixed("NOAUTH Authentication required.");

    pub(crate) const fn fixed(text: &'static str) -> Self {
        Self(Cow::Borrowed(text))
    }

    /// An error with the general code `ERR`.
    pub(crate) fn new(message: impl Display) -> Self {
        Self::with_code("ERR", message)
    }

    pub(crate) fn with_code(code: &str, message: impl Display) -> Self {
        Self(format!("{code} {message}").into())
    }

    /// The error of a node that serves no data. Redis uses `MASTERDOWN` for a replica that does not serve stale data.
    pub(crate) fn unavailable(refusal: Refusal) -> Self {
        Self::with_code(if refusal == Refusal::NotJoined { "LOADING" } else { "MASTERDOWN" }, refusal)
    }

    pub(crate) fn arity(command: &str) -> Self {
        Self::new(format_args!("wrong number of arguments for '{command}' command"))
    }
}

impl From<CommandError> for Error {
    fn from(error: CommandError) -> Self {
        Self::with_code(if error == CommandError::WrongType { "WRONGTYPE" } else { "ERR" }, error)
    }
}

/// Clients repeat a command after `LOADING` and `READONLY`, so these codes are only for commands that had no effect.
impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal {
            Refusal::Unauthenticated => "NOAUTH",
            Refusal::Forbidden { .. } => "NOPERM",
            Refusal::NotJoined | Refusal::Joining => "LOADING",
            Refusal::DiskFull { .. } => "OOM",
            Refusal::MemberIs(MemberStatus::Removed) => "MASTERDOWN",
            Refusal::MemberIs(_)
            | Refusal::Quiesced { .. }
            | Refusal::Twin { .. }
            | Refusal::ClockAhead { .. }
            | Refusal::WritesStopped(_) => "READONLY",
            _ => "ERR",
        };
        Self::with_code(code, refusal)
    }
}

/// The start of a client's argument, for an error message.
pub(crate) fn echoed(argument: &[u8]) -> impl Display {
    argument[..argument.len().min(128)].escape_ascii()
}

fn header(output: &mut BytesMut, kind: char, number: impl Display) {
    write!(output, "{kind}{number}\r\n").expect("the buffer grows as needed");
}

fn line(output: &mut BytesMut, prefix: &str, bytes: &[u8]) {
    output.put_slice(prefix.as_bytes());
    output.put_slice(bytes);
    output.put_slice(b"\r\n");
}

fn string(output: &mut BytesMut, kind: char, prefix: &str, bytes: &[u8]) {
    header(output, kind, prefix.len() + bytes.len());
    line(output, prefix, bytes);
}
