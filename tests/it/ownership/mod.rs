//! Owned ranges, compare-and-set, ids and safe retries, in a ring of four processes.

mod compare_and_set;
mod ids;
pub(crate) mod load;
mod ranges;
mod restarts;
mod retries;
