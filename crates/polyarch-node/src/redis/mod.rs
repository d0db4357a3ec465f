//! The state of Redis commands outside the replica: blocked clients, channels, running scripts and rejections.

pub(crate) mod blocking;
pub(crate) mod pubsub;
pub(crate) mod rejections;
pub(crate) mod script_runs;
