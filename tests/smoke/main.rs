//! One short test of each feature through the real binary, for `cargo test`. `tests/it` has the details and the faults.

#[path = "../support/mod.rs"]
mod support;

mod coordination;
mod data;
mod embedded;
mod examples;
mod first_cluster;
mod gateways;
mod hints;
mod invitations;
mod model_scenarios;
mod models;
mod operations;
mod registers;
mod replication;
mod reports;
mod serde_forms;
mod shared;
mod typed;
mod types;
