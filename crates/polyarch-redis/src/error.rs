//! Error replies. Client libraries match on the texts of Redis, so those are kept.

use std::borrow::Cow;
use std::fmt::Display;

use serde::{Deserialize, Serialize};

/// An error reply, which starts with its code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct ErrorReply(Cow<'static, str>);

impl ErrorReply {
    /// An unknown option, or options that contradict each other.
    pub const SYNTAX: Self = Self::fixed("ERR syntax error");

    /// An error whose text includes its code.
    pub const fn fixed(text: &'static str) -> Self {
        Self(Cow::Borrowed(text))
    }

    /// Like [`ErrorReply::fixed`], for a text that is not constant.
    pub fn verbatim(text: String) -> Self {
        Self(text.into())
    }

    /// An error with the general code `ERR`.
    pub fn new(message: impl Display) -> Self {
        Self::with_code("ERR", message)
    }

    /// An error with another code.
    pub fn with_code(code: &str, message: impl Display) -> Self {
        Self(format!("{code} {message}").into())
    }

    /// The code and the message.
    pub fn text(&self) -> &str {
        &self.0
    }

    /// The wrong number of arguments for a command.
    pub fn arity(command: &str) -> Self {
        Self::new(format_args!("wrong number of arguments for '{command}' command"))
    }
}

/// Why one command failed. Client libraries match on these texts. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum CommandError {
    /// The key has another type.
    #[error("Operation against a key holding the wrong kind of value")]
    WrongType,
    /// The string is not a 64-bit integer.
    #[error("value is not an integer or out of range")]
    NotInteger,
    /// The hash field is not a 64-bit integer.
    #[error("hash value is not an integer")]
    FieldNotInteger,
    /// The sum does not fit in 64 bits.
    #[error("increment or decrement would overflow")]
    Overflow,
    /// The key to rename is absent.
    #[error("no such key")]
    NoSuchKey,
}

impl From<CommandError> for ErrorReply {
    fn from(error: CommandError) -> Self {
        Self::with_code(if error == CommandError::WrongType { "WRONGTYPE" } else { "ERR" }, error)
    }
}

/// The start of a client's argument, for an error message.
pub fn echoed(argument: &[u8]) -> impl Display {
    argument[..argument.len().min(128)].escape_ascii()
}
