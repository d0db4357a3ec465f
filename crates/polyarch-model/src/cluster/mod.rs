//! Cluster state: the catalog, the topology, and the link state and progress of each member.

pub(crate) mod account;
pub(crate) mod bases;
pub mod catalog;
pub mod certification;
pub(crate) mod directory;
pub(crate) mod flood;
pub(crate) mod level;
pub(crate) mod link_state;
pub mod ownership;
pub(crate) mod progress;
pub(crate) mod revocation;
pub mod schema;
pub(crate) mod topology;
pub(crate) mod users;
