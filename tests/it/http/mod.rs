//! The HTTP API of real processes.

pub(crate) mod api;
mod bodies;
mod browsing;
mod caches;
mod changes;
mod conflicts;
mod documents;
mod keys;
mod lifetimes;
mod load;
mod nginx;
pub(crate) mod roles;
mod security;
mod sites;
mod state;
