//! A seeded simulator of whole clusters.
//!
//! It runs the production replica, feeds, log and store over a virtual network, clock and disk, injects faults, and
//! checks the results against the promises. A seed determines a run, which replays to the same trace hash. The approach
//! is that of FoundationDB's and TigerBeetle's simulators.
//!
//! - [`scenario`]: the parameters that a seed generates, including the [`formation`] and the kinds of [`fault`]
//! - [`world`]: nodes, network, clients and faults on one virtual clock
//! - [`workloads`]: the behaviour of clients, one per file
//! - [`invariants`]: the checks of the nodes' state, one per file
//! - [`checkers`]: the history checkers, which compare only the responses to clients with the promises
//! - [`coordination`]: scenarios for barriers, schema changes, quiesce, write concern, expiry and watch
//! - [`ownership`]: scenarios for key ranges, compare-and-set, ids and idempotency keys
//! - [`redis`]: scenarios for the counters, collections and deadlines of Redis commands
//! - [`fields`]: histories of one document with sums, sets, lists, whole objects and required fields
//! - [`deadlines`]: histories of lifetimes and renewals under wrong clocks
//! - [`register_laws`]: histories of `lww` and `mv` keys with deletes, writers, renewals and long absences
//! - [`life_laws`]: histories of documents and Redis keys that are created, edited, removed and renewed
//! - [`rules`]: scenarios for merge rules in Lua
//! - [`documents`]: scenarios for declared forms, shapes and resolutions
//! - [`certified`]: scenarios for certified keyspaces and Redis databases, with their Raft voters
//! - [`registers`], [`History`]: the expected state, derived from external observations
//! - [`evidence`]: the permitted effects of disk corruption, derived in the same way
//! - [`script`], [`story`]: small scenarios with only scripted events
//! - [`exhaustive`]: every ordering of a few events on three nodes
//! - [`topologies`]: the cost of each topology, measured in healthy clusters
//! - [`bugs`]: seeded bugs, which show that the checkers detect defects
//!
//! **Architecture Invariant:** nothing here reads a wall clock, a random source of the system, or a `HashMap` in
//! iteration order. All randomness comes from the seed.

pub mod bugs;
pub mod case;
pub mod certified;
pub mod chain;
pub mod checkers;
pub mod client_history;
pub mod coordination;
pub mod coverage;
pub mod deadlines;
pub mod disk;
pub mod documents;
pub mod evidence;
pub mod exhaustive;
pub mod fault;
pub mod fields;
pub mod formation;
pub mod invariants;
pub mod life_laws;
pub mod node;
pub mod ownership;
pub mod quiet;
pub mod redis;
pub mod register_laws;
pub mod registers;
pub mod rules;
pub mod run;
pub mod run_history;
pub mod scenario;
pub mod script;
pub mod shrink;
pub mod slow_links;
pub mod star;
pub mod story;
pub mod topologies;
pub mod workloads;
pub mod world;

mod history;
mod rng;
mod sites;
mod trace;

pub use history::{History, IntendedChange, Intent, NodeHistory, Replaces};
pub use rng::Rng;
pub use trace::{Sink, Trace};
