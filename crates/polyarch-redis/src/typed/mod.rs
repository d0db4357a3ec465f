//! The typed commands and replies of release 0.3, and their conversion to and from argument lists.
//!
//! All of this is frozen. A new command has no typed form, and changes nothing here.

pub(crate) mod command;
mod from_typed;
pub(crate) mod reply;
pub(crate) mod to_typed;
