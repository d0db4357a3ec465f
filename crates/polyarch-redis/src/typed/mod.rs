//! The typed commands and replies, and their conversion to and from argument lists.
//!
//! All of this is frozen. A new command has no typed form, and changes nothing here.
//!
//! A node converts a typed command to an argument list, runs that, and converts the reply back.

pub(crate) mod command;
mod from_typed;
pub(crate) mod reply;
pub(crate) mod to_typed;
