//! Commands that back up, restore, verify, repair and convert a data directory.

pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod dropped_writes;
pub(crate) mod fork;
pub(crate) mod log;
mod log_find;
pub(crate) mod repair;
pub(crate) mod restore;
pub(crate) mod storage;
pub(crate) mod undo;
pub(crate) mod verify;
