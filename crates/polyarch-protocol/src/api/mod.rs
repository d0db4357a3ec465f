//! The forms in which the requests of clients travel between members.

pub(crate) mod batch;
pub(crate) mod forward;
