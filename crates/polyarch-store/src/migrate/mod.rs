//! The readers of local formats that only earlier releases have written.

pub(crate) mod backup;
pub(crate) mod checkpoint;
