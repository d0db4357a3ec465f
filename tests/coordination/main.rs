//! Schema changes, quiesce, write concern, conditions, expiry, watch and the upgrade gate, in a ring of four processes.

#[path = "../support/mod.rs"]
mod support;

mod concern;
mod expiry;
mod quiesce;
mod ring;
mod schema;
mod upgrade;
mod watch;
