//! Owned ranges, compare-and-set, ids and safe retries, in a ring of four processes.

#[path = "../support/mod.rs"]
mod support;

#[allow(dead_code)]
#[path = "../coordination/ring.rs"]
mod ring;

mod compare_and_set;
mod ids;
mod load;
mod ranges;
mod retries;
