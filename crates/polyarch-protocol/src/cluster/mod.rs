//! The flooded link state and progress of each member.

pub(crate) mod flood;
pub(crate) mod link_state;
pub(crate) mod packed_progress;
pub(crate) mod progress;
