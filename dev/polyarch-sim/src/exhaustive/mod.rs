//! Runs every ordering of a few events on three nodes: puts, deletes with every possible context, feeds, power cuts,
//! kills, restored disks, checkpoints, and the steps of snapshots, interleaved with the other events.
//!
//! The nodes run the production replica and store on simulated disks. Their expected state is derived from the text of
//! `docs/reference/promises.md`. Only one of several equivalent orderings is run; `order.rs` explains why that omits
//! nothing. After each event, the affected nodes are checked. After each ordering, all nodes replicate to each other
//! and must converge.
//!
//! Random seeds reach deep states by chance, whereas this search omits no shallow one. It finds every violation that
//! needs at most the given number of events, with the shortest ordering that causes it.

mod event;
mod fetches;
mod heal;
mod machine;
mod model;
mod next;
mod order;
mod search;
mod start;

pub use event::{Context, Ending, Event, Feeding};
pub use order::Order;
pub use search::{Broken, Found, Scope, Search};

/// The number of nodes.
pub(crate) const NODES: usize = 3;
/// The maximum number of keys.
pub(crate) const KEYS_MAX: usize = 2;
