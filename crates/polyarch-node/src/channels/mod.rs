//! The channels between the driver's thread and the node's tasks.

pub(crate) mod answers;
