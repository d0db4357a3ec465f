//! Certified keyspaces over real processes.

#[path = "../support/mod.rs"]
mod support;

#[allow(dead_code)]
#[path = "../fire/relay.rs"]
mod relay;
#[allow(dead_code)]
#[path = "../coordination/ring.rs"]
mod ring;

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
