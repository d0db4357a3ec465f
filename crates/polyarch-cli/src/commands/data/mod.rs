//! Commands that read and write data.

pub(crate) mod batch;
mod code_page;
mod conditions;
mod context;
mod conversion;
mod decoder;
pub(crate) mod delete;
pub(crate) mod document;
pub(crate) mod expiry;
mod idempotency;
pub(crate) mod ids;
pub(crate) mod keyspace;
mod lua_rules;
pub(crate) mod merge;
mod open_conflicts;
pub(crate) mod ranges;
pub(crate) mod record;
mod rejected_change;
pub(crate) mod scan;
mod size_limit;
mod state;
pub(crate) mod text;
pub(crate) mod transfer;
pub(crate) mod watch;
mod write_flags;
