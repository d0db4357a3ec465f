//! Integration tests of the CRDT laws, in one binary so that they are built once.

#[path = "../support/mod.rs"]
mod support;

mod allocation;
mod applied_set;
mod base;
mod conditions;
mod counters;
mod documents;
mod expiry;
mod hlc;
mod hostile_bytes;
mod merge_rules;
mod oracle;
mod outcomes;
mod permutations;
mod pieces;
mod second_oracle;
mod shortcuts;
mod views;
