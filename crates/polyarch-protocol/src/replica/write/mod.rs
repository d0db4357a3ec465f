//! The write path: from a client's request to a write set.

pub(super) mod clock;
pub(super) mod coordinator;
pub(super) mod resolve;
pub(super) mod review;
pub(super) mod rules;
