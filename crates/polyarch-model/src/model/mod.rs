//! The data model: keyspaces, write sets, their hash chains, and digests.

pub(crate) mod chain;
pub(crate) mod digest;
pub(crate) mod grant;
pub(crate) mod keyspace;
pub mod range;
pub mod sequence;
pub(crate) mod write_set;
