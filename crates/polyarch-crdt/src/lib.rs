//! The CRDTs of Polyarch. The crate uses no clocks, disks, sockets or threads.
//!
//! The central idea is that the identity of a transaction ([`Dot`], printed as a GTID), the set of transactions a node
//! has applied ([`AppliedSet`]) and the change a transaction makes to a [`Record`] are the event, the causal context
//! and the delta of a delta-state CRDT (Almeida, Shoker, Baquero 2018), with one context for the whole node (Gonçalves
//! et al., DottedDB, 2017).
//!
//! Everything else depends on two consequences:
//!
//! - a value is live exactly when its dot has been applied and no applied write superseded it;
//! - a dot that is in the applied-set but not in the record was superseded or deleted, so deleted data never returns. The
//!   [marker] of a delete only decides its conflicts with concurrent writes.
//!
//! **Architecture Invariant:** nothing in this crate reads a clock, a disk, a socket, a random source or a `HashMap` in
//! iteration order. All such inputs are arguments.
//!
//! The applied-set is a `crdts::VClock` of dots. Registers, documents, sets and counters are Polyarch's own and share
//! that one clock, because `crdts::MVReg` loses a write when two clients write through one server with the same
//! context. `MVReg`, `Orswot` and `PNCounter` are oracles in the property tests.

pub mod about;
mod applied_set;
mod base;
mod context;
pub mod controls;
pub mod counter;
pub mod decimal;
pub mod document;
mod dot;
mod duplicates;
mod encoded;
mod encoding;
pub mod expiry;
mod few;
mod hlc;
pub mod lifetime;
pub mod marker;
pub mod merge;
mod number;
pub mod outlived;
pub mod position;
pub mod query;
mod record;
pub mod register;
mod seeded;
mod token;
pub mod totals;
mod view;
mod visible;

pub use applied_set::AppliedSet;
pub use base::{Base, BaseError, ClosedEpoch};
pub use context::{CausalContext, ClusterKey, ClusterKeys, ContextError, ContextSource, SealedContext};
pub use dot::{Dot, Origin, ParseDotError};
pub use encoding::append_encoded;
pub use hlc::{Hlc, HlcClock, Observed};
pub use record::{Field, FieldChange, FieldPath, Outcome, Record, Sibling, SiblingRef};
pub use seeded::seeded_bug;
#[cfg(feature = "seeded-bugs")]
pub use seeded::{switch_on, switch_on_in_process};
pub use token::{SessionToken, TokenError};
pub use view::lww;
