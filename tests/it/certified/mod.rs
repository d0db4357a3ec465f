//! Certified keyspaces over real processes.

mod flow_control;
pub(crate) mod group;
pub(crate) mod history;
mod planned_restarts;
mod quorum;
mod replication;
mod restarts;
mod restores;
mod schema;
pub(crate) mod slow_disk;
mod transactions;
mod voters;
