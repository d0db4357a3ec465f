//! The typed commands and replies, and their conversion to argument lists.
//!
//! All of this is frozen. A new command has no typed form, and changes nothing here.
//!
//! A client converts a typed command to an argument list, sends that, and converts the reply back.

pub(crate) mod command;
pub(crate) mod from_typed;
pub(crate) mod reply;
