//! The calls that define a schema, and those that operate a cluster.

mod keyspaces;

mod controls;
pub(crate) mod conversion;
pub(crate) mod declarations;
mod indexes;
pub(crate) mod ranges;
pub(crate) mod rules;
mod schema;
mod sites;
mod size_limit;
mod types;

mod backups;
mod disk;
pub(crate) mod ensure;
mod history;
mod logins;
mod members;
pub(crate) mod quiesce;
pub(crate) mod snapshot;
mod status;
mod strict;
mod users;
