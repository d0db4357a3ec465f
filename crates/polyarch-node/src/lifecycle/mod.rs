//! Operations on the data directory of a stopped node: init, join, restore, repair, rebuild, conversion and purge.

mod admin_password;
pub(crate) mod bootstrap;
mod callers;
pub(crate) mod check;
pub(crate) mod convert;
mod discovery;
pub(crate) mod init;
pub(crate) mod placements;
pub(crate) mod purge;
pub(crate) mod rebuild;
pub(crate) mod repair;
pub(crate) mod restore;
