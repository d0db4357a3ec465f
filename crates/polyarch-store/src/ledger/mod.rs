//! Storage of the conflict ledger's resolved entries, as a log-structured merge tree (O'Neil et al. 1996).
//!
//! Where two sites write the same keys nearly each write makes one, and hardly any is ever read. So whoever writes does
//! as little as can be: what a write settled, its *parts*, is appended to the memtable's *journal* (`journal.rs`). A
//! checkpoint sorts that into *runs*, each of one record (`run.rs`), and gives those to the state as records: each by itself
//! where they are few, and else packed into the *blocks* of an *SSTable* (`sstable.rs`). There none is ever changed, until it
//! is forgotten whole. To merge all that, and to unite the parts of each entry, is left to whoever reads (`page.rs`).
//!
//! Runs of one record overlap in time, since its writes come from several origins. So that a reader knows where to begin,
//! none reaches over the border of a *window* of about a second.
//!
//! (Rejected: a record for each entry, or for all of some milliseconds. Where conflicts are spread over many keys that is
//! a place in the memtable's order and in the state for nearly each write; and with more milliseconds nothing bounds what
//! lies together while stamps stand still, as they do behind a clock that was ahead. Also rejected: to keep runs in the
//! memtable. To find the run of a part is to wait for memory three times, in the thread that writes.)

mod journal;
mod page;
pub(crate) mod retention;
mod run;
mod sorted;
mod sstable;

pub(crate) use journal::Journal;
pub(crate) use page::{append_entries, read_all_runs};
pub(crate) use sorted::SortedRuns;
pub(crate) use sstable::newest_under;

#[cfg(test)]
mod tests;
