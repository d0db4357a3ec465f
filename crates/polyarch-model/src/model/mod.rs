//! The data model: cluster ids, keyspaces, write sets, their hash chains, digests, key ranges and id sequences.

pub mod chain;
pub mod cluster_id;
pub mod digest;
pub mod grant;
pub mod index;
pub mod keyspace;
pub mod range;
pub mod sequence;
pub mod write_set;
