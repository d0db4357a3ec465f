//! The typed commands and replies of release 0.3, and their conversion to and from argument lists.
//!
//! All of this is frozen. A new command has no typed form, and changes nothing here.
//!
//! A node converts a typed command to an argument list, runs that, and converts the reply back. Before level 4, an
//! owner may understand only typed commands, so the forwarding node converts in the other direction. That node rejects
//! a command without a typed form if another member owns its keys.

pub(crate) mod command;
mod from_typed;
pub(crate) mod reply;
pub(crate) mod to_typed;
