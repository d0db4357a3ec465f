//! Schema changes, quiesce, write concern, conditions, expiry, watch and the upgrade gate, in a ring of four processes.

mod concern;
mod expiry;
mod quiesce;
pub(crate) mod ring;
mod schema;
mod watch;
