//! Replication between members: messages, feeds, causal delivery and planning.

pub mod call;
pub(crate) mod causal_buffer;
pub(crate) mod feed;
pub mod parts;
pub mod peer;
pub(crate) mod plan;
pub mod pubsub;

/// The driver's number for a link. A process never reuses a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);
