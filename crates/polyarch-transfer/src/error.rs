//! The errors of a transfer and of its input.

use std::any::Any;
use std::fmt::Display;

/// The reason why a transfer did not complete.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The input or an option is invalid, or a local file cannot be used.
    #[error("{0}")]
    Local(String),
    /// The source or the target cannot transfer the data.
    #[error("{0}")]
    Refused(String),
    /// The Redis server did not respond.
    #[error("{0}")]
    Unreachable(String),
    /// The import has ended, but left out keys.
    #[error("{0}")]
    Incomplete(String),
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] polyarch_client::Error),
    /// The caller's own error, from a callback. A type parameter would compile each transfer in the caller's crate.
    #[error("the caller has stopped the transfer")]
    Caller(Box<dyn Any + Send + Sync>),
    /// An error, and the line or key at which it occurred.
    #[error("{1}: {0}")]
    At(Box<Self>, String),
    /// An error, and the action to take.
    #[error("{0}; {1}")]
    Hinted(Box<Self>, String),
}

impl TransferError {
    pub(crate) fn local(message: impl Display) -> Self {
        Self::Local(message.to_string())
    }

    pub(crate) fn refused(message: impl Display) -> Self {
        Self::Refused(message.to_string())
    }

    /// The error of one write among many. A guard's own message would read as if none of them was made.
    pub(crate) fn of_one_key(error: polyarch_client::Error) -> Self {
        if let Some(polyarch_client::Refusal::Guarded(violation)) = error.refusal() {
            return Self::Refused(violation.to_string().replace("; nothing was written", ""));
        }
        error.into()
    }

    pub(crate) fn at(self, place: impl Display) -> Self {
        Self::At(Box::new(self), place.to_string())
    }

    pub(crate) fn hint(self, action: impl Display) -> Self {
        Self::Hinted(Box::new(self), action.to_string())
    }
}

/// An error in an input file.
#[derive(Debug)]
pub struct InputError {
    pub(crate) line: u64,
    pub(crate) cause: String,
    pub(crate) hint: Option<String>,
}

impl InputError {
    /// An error in the record that starts on `line`, counted from 1.
    pub fn new(line: u64, cause: impl Display) -> Self {
        Self { line, cause: cause.to_string(), hint: None }
    }

    /// Adds the action to take.
    pub fn hint(self, hint: impl Display) -> Self {
        Self { hint: Some(hint.to_string()), ..self }
    }

    /// The error of a transfer that was reading the file called `name`.
    pub fn in_file(self, name: &str) -> TransferError {
        let error = TransferError::Local(format!("{name}, line {}: {}", self.line, self.cause));
        self.hint.into_iter().fold(error, TransferError::hint)
    }
}
