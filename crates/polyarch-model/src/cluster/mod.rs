//! The replicated records of a cluster: the catalog, the topology, key owners, voters and users.

pub mod account;
pub mod bases;
pub mod catalog;
pub mod certification;
pub mod clocks;
pub mod directory;
pub mod enrolment;
pub mod level;
pub mod ownership;
pub mod restores;
mod restriction;
pub mod revocation;
pub mod schema;
pub mod site_states;
pub mod topology;
pub mod users;
