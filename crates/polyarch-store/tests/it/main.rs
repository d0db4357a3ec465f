//! Integration tests of the log, the memtable and the state store, in one binary so that they are built once.

#[path = "../support/mod.rs"]
mod support;

mod crash;
mod directory;
mod ledger;
mod memory;
mod readers;
mod repair;
mod snapshots;
mod state_damage;
mod state_kills;
mod storage_suite;
