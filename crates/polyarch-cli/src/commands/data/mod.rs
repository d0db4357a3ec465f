//! Commands that read and write data.

pub(crate) mod authors;
pub(crate) mod batch;
mod conditions;
mod context;
mod conversion;
pub(crate) mod declarations;
pub(crate) mod delete;
pub(crate) mod document;
pub(crate) mod expiry;
mod expression;
mod filter;
pub(crate) mod find;
mod forms;
pub(crate) mod guard;
pub(crate) mod history;
mod idempotency;
pub(crate) mod ids;
pub(crate) mod index;
pub(crate) mod keyspace;
mod lua_rules;
pub(crate) mod merge;
#[cfg(feature = "mirror")]
pub(crate) mod mirror;
mod open_conflicts;
pub(crate) mod ranges;
pub(crate) mod record;
mod rejected_change;
mod required;
pub(crate) mod scan;
pub(crate) mod schema;
mod size_limit;
mod state;
pub(crate) mod text;
pub(crate) mod transfer;
mod types;
pub(crate) mod watch;
mod write_flags;
