//! The planner of `polyarch undo`: from a history to the ordinary writes that revert a part of it.
//!
//! - `history` is the input, which the caller reads from backups and from a node's log.
//! - `selection` and `keyspaces` find the selected keys and the dropped settings in it, and `entries` the authors.
//! - `replay` computes each `key` twice, `cell` by cell: as it is, and as it would be without the selected writes.
//!   `documents`, `sums` and `packed` have the parts that are specific to documents, `registers` those of `lww` and `mv`
//!   keys, and `deadlines` and `sweeps` those of expiry.
//! - `plan` turns the difference into edits, or finds no safe rule. `script` has those of Redis keys, and `declared`
//!   those of documents with declarations.
//! - `doubts`, `conversions`, `overwritten` and `transactions` find the reverts that could leave a wrong result.
//! - `requests`, `outcomes` and `old_values` are the output. Each request has a `mark`.
//!
//! The caller sends the requests, passes the new write sets to [`Replay::catch_up`], and plans again, until no
//! difference is left.
//!
//! **Architecture Invariant:** the undo's own writes never change what is wanted. Any interrupted or overtaken write is
//! therefore only a difference that the next round or the next run removes.
//!
//! **Architecture Invariant:** nothing in this crate reads a clock, a disk, a socket, a random source or a `HashMap` in
//! iteration order.

mod cell;
mod conversions;
mod deadlines;
mod declared;
mod devices;
mod documents;
mod doubts;
mod entries;
mod history;
mod key;
mod keyspaces;
mod mark;
mod old_values;
mod outcomes;
mod outlived;
mod overwritten;
mod packed;
mod plan;
mod registers;
mod replay;
mod requests;
mod script;
mod selection;
mod sums;
mod sweeps;
mod transactions;

pub use history::{History, ReplayError};
pub use key::KeyHistory;
pub use keyspaces::{Dropped, SelectedKeyspace, Setting};
pub use mark::is_revert;
pub use outcomes::{KeyOutcome, Outcomes};
pub use plan::Unsafe;
pub use replay::{KeyName, Replay, SurveyedWrite};
pub use requests::{Note, Plan, ROUNDS_MAX, Requests};
pub use selection::{SelectedField, Selection};
