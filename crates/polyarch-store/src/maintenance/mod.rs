//! Maintenance of a data directory: backups and their chains, verification, repair, salvage, rebuild, conversion between
//! backends, and purge.

pub(crate) mod backup;
pub(crate) mod backup_chain;
pub(crate) mod convert;
pub(crate) mod purge;
pub(crate) mod rebuild;
pub(crate) mod repair;
pub(crate) mod salvage;
pub(crate) mod usage;
pub(crate) mod verify;
