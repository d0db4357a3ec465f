//! Storage of the conflict ledger's resolved entries, as a log-structured merge tree (O'Neil et al. 1996).
//!
//! If two sites write the same keys, nearly every write creates an entry, and hardly any entry is read. The writer
//! therefore does as little as possible: it appends the conflicts that a write resolved, its *parts*, to the memtable's
//! *journal* (`journal.rs`). A checkpoint sorts the journal into *runs*, each of one record (`run.rs`), and writes them
//! to the state store as records: individually if they are few, and otherwise packed into the *blocks* of an *SSTable*
//! (`sstable.rs`). A stored run never changes until it is pruned as a whole. The reader merges these sources and
//! combines the parts of each entry (`page.rs`).
//!
//! Runs of one record overlap in time, because its writes come from several origins. No run crosses the border of a
//! *window* of about a second, so a reader knows where to begin.
//!
//! (Rejected: one record per entry, or per few milliseconds. If conflicts are spread over many keys, nearly every write
//! then adds a key to the memtable's order and to the state store. With longer intervals, the size of a record is
//! unbounded while timestamps do not advance, as happens after a clock was ahead. Also rejected: keeping runs in the
//! memtable. Finding the run of a part costs the writing thread three cache misses.)
//!
//! When the journal reaches 16 MiB, a *spill* writes it out alone, so conflicts do not cause records to be written more
//! often. For an open entry, the memtable keeps only a flag, and a reader or a checkpoint derives the entry from its
//! record.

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
