//! Typed commands and their replies.

pub(crate) mod command;
pub(crate) mod reply;
