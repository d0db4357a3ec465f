//! The document scenarios: clients edit, resolve and convert documents with declared forms and nested shapes.
//!
//! They have the faults of the [rule scenarios](crate::rules). [`crate::fields`] checks the algebra in more detail, but
//! without replicas, and therefore without a ledger.

pub mod no_write_is_lost_silently;
pub(crate) mod workload;

use std::ops::Range;

/// The seeds that generate document scenarios.
pub const SEEDS: Range<u64> = 5_000_000_000..6_000_000_000;
