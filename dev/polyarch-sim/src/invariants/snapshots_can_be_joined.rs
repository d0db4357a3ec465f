//! A donor's snapshot can be merged: it is complete, its parts are consecutive, and its histories match the receiver's.
//!
//! Source: a donor keeps accepting writes, writing checkpoints and removing log while it is read.

/// The invariant's name.
pub const NAME: &str = "snapshots_can_be_joined";
