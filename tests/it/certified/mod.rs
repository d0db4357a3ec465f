//! Certified keyspaces over real processes.

mod flow_control;
mod group;
mod history;
mod quorum;
mod replication;
mod restarts;
mod restores;
mod schema;
mod transactions;
mod voters;
