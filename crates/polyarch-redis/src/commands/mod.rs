//! The commands.

pub(crate) mod keys;
pub(crate) mod strings;
