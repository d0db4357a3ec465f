//! How the conflict ledger's entries of settled conflicts are kept.
//!
//! Where many write the same keys at once nearly each write makes one, and hardly any is ever read. So whoever writes does
//! as little as can be: what a write settled is appended to a *run* of its record (`run.rs`), in the order in which it
//! comes. The memtable has the runs that are new (`runs.rs`). A checkpoint gives them to the state as records, and there
//! none is ever changed, until it is forgotten whole. To put entries in order, and to unite the parts of each, is left to
//! whoever reads (`page.rs`), as in a log-structured merge tree (O'Neil et al. 1996).
//!
//! Runs of one record overlap in time, since its writes come from several origins. So that a reader knows where to begin,
//! none reaches over the border of a *window* of about a second.
//!
//! (Rejected: a record for each entry, or for all of some milliseconds. Where conflicts are spread over many keys that is
//! a place in the memtable's order and in the state for nearly each write; and with more milliseconds nothing bounds what
//! lies together while stamps stand still, as they do behind a clock that was ahead.)

mod page;
mod run;
mod runs;

pub(crate) use page::{first_entries, read_all_runs};
pub(crate) use run::{Run, RunKey};
pub(crate) use runs::Runs;

#[cfg(test)]
mod tests;
