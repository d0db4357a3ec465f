//! Operations on the data directory of a stopped node: init, join, restore and repair.

pub(crate) mod availability_files;
pub(crate) mod bootstrap;
pub(crate) mod check;
pub(crate) mod convert;
mod discovery;
pub(crate) mod first_voters;
pub(crate) mod init;
pub(crate) mod markers;
pub(crate) mod repair;
pub(crate) mod restore;
