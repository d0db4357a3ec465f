//! Connections to other members: dialling, links, feeds and snapshot transfers.

mod backlog;
pub(crate) mod call_stream;
mod dial_log;
pub(crate) mod dialling;
pub(crate) mod feed_reader;
pub(crate) mod last_addresses;
pub(crate) mod links;
pub(crate) mod snapshots;
