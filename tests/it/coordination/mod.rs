//! Schema changes, quiesce, write concern, conditions, expiry and watch. Tests that need relaying use a ring of four processes.

mod concern;
mod expiry;
mod quiesce;
pub(crate) mod ring;
mod schema;
mod watch;
