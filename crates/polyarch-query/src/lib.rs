//! The query engine: from a query and the records of one keyspace to a page of documents or totals.
//!
//! The crate is pure. It reads records through a [`Source`], and its caller decides when work pauses. The node adds the
//! threads, the clock and the memory limit of indexes. Paths and conditions are in [`polyarch_crdt::query`].
//!
//! - `selection`: a checked query, with its keys and its order.
//! - `plan`: the choice of indexes.
//! - `run`: the work on one request, and the cursor that continues it.
//! - `report`: the groups and measures of reports and totals.
//! - `listing`: the keys of a live view.
//! - `index`: the entries of an index, their updates, searches and cached form.
//! - `documents`: records as conditions see them.
//! - `warnings`: the values that a query could not compare.
//!
//! **Architecture Invariant:** an index changes the cost of a query, and never its result. Each returned document is read,
//! and meets all conditions. Totals use an entry instead only if it shows all that the document would.

mod documents;
mod index;
mod listing;
mod plan;
mod report;
mod run;
mod selection;
mod source;
#[cfg(test)]
mod tests;
mod warnings;

pub use documents::Documents;
pub use index::Index;
pub use index::image::IndexImage;
pub use index::indexer::Indexer;
pub use listing::scanned_keys;
pub use plan::proposed_keys;
pub use plan::scans::Scans;
pub use report::table::Table;
pub use run::Run;
pub use run::cursor::{Position, advance_forged_cursor};
pub use run::divided::{Work, Workers};
pub use selection::{Selection, within};
pub use source::Source;
