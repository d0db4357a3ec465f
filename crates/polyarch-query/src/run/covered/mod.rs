//! Totals and reports from the entries of one index that has all their paths.
//!
//! Totals need no order of keys, so `walk` visits the entries in the order of their values, and `sums` adds them up. A
//! document is read only if its entry does not show the result: it has a deadline, a long value or a default, or it
//! causes a warning. If that is true of many, the request starts again with its plan.
//!
//! No cursor can continue such a walk, because a document could move across it between two requests. One request
//! therefore finishes it. The memory limit of indexes bounds that time.

mod sums;
mod walk;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_model::api::Refusal;

use self::sums::{Outcome, Sums};
use self::walk::Walk;
use crate::index::Index;
use crate::plan::lookup::Lookup;
use crate::plan::{Plan, SCANNED_PER_CANDIDATE};
use crate::report::table::Table;
use crate::run::divided::Workers;
use crate::run::{Flow, Run};
use crate::selection::Selection;
use crate::source::Source;
use crate::warnings::Warnings;

/// Reading a candidate costs as much as adding this many entries.
const ENTRIES_PER_CANDIDATE: usize = 16;
/// Visiting an entry costs as much as skipping this many.
const SKIPPED_PER_VISIT: usize = 16;
/// From the first of these numbers of reads on, a walk ends if a scan would be faster. At the second it ends in any case.
const READS_MAX: [u64; 2] = [4_096, 65_536];

pub(super) struct CoveredTotals {
    index: Arc<Index>,
    walk: Walk,
    sums: Sums,
    /// The documents that the last step has left to be read.
    unread: Vec<Bytes>,
    /// The documents that were read, and can have several entries.
    uncertain: BTreeSet<Bytes>,
    visited: u64,
}

impl CoveredTotals {
    /// `None` if no index has all paths, or the plan has far fewer candidates.
    pub(super) fn best(
        indexes: Vec<Arc<Index>>,
        selection: &Selection,
        plan: Option<&Plan>,
        warnings: &mut Warnings,
    ) -> Option<Self> {
        let (implied, _) = selection.filter.implied();
        let covering = indexes.into_iter().filter_map(|index| {
            let sums = Sums::new(&index.paths, selection)?;
            let lookup = Lookup::new(0, &index.paths, implied.tests(), &[]);
            Some((index, sums, lookup))
        });
        let (index, sums, lookup) = covering.min_by_key(|(.., lookup)| std::cmp::Reverse(lookup.rank()))?;
        let allowed = &selection.range;
        // The plan locks all indexes, so this comes first.
        let enough = plan.and_then(|plan| plan.few_candidates(allowed)).map(|few| ENTRIES_PER_CANDIDATE * (few + 1));
        let entries = index.entries.read();
        if enough.is_some_and(|enough| lookup.sample(&entries, allowed, enough).len() == enough) {
            return None;
        }
        lookup.inspect(&entries, allowed, warnings);
        let walk = Walk::new(&entries, lookup.spans(), allowed);
        drop(entries);
        Some(Self { index, walk, sums, unread: Vec::new(), uncertain: BTreeSet::new(), visited: 0 })
    }

    pub(super) fn paths(&self) -> Vec<String> {
        self.index.paths.iter().map(|path| path.as_str().to_owned()).collect()
    }

    /// Adds the next entries. Returns false if they cannot give the result.
    fn add_entries(&mut self, selection: &Selection, limit: usize, warnings: &mut Warnings) -> bool {
        let entries = self.index.entries.read();
        if let Some(columns) = self.sums.repeated_columns() {
            let skipped =
                self.walk.skip_equal(&entries, &selection.range, columns, limit.saturating_mul(SKIPPED_PER_VISIT));
            self.sums.repeat(skipped as u64);
            self.visited += skipped as u64;
            if skipped > 0 || self.walk.is_finished() {
                return true;
            }
        }
        let mut is_useful = true;
        self.walk.advance(&entries, &selection.range, limit, |entry| {
            self.visited += 1;
            match self.sums.add(entry, selection, warnings) {
                Outcome::Done => {}
                Outcome::NeedsDocument => {
                    let key = Bytes::copy_from_slice(entry.key());
                    if !entry.flags().is_uncertain || self.uncertain.insert(key.clone()) {
                        self.unread.push(key);
                    }
                }
                Outcome::NeedsKeyOrder => is_useful = false,
            }
        });
        is_useful
    }
}

impl Run {
    /// Reads one document, or else adds the next entries.
    pub(super) fn step_covered(&mut self, source: &dyn Source, workers: &dyn Workers) -> Result<Flow, Refusal> {
        let covered = self.covered.as_mut().expect("an index covers the totals");
        if let Some(key) = covered.unread.pop() {
            self.count(source, &key, None)?;
            return Ok(Flow::Continue);
        }
        let table = self.cursor.table.as_mut().expect("totals have a table");
        if covered.walk.is_finished() || covered.sums.is_full() {
            covered.sums.flush(table)?;
        }
        if covered.walk.is_finished() {
            return Ok(self.finish_window(None));
        }
        let is_useful = covered.add_entries(&self.selection, workers.page_len(), &mut self.warnings);
        let reads = self.page.examined + covered.unread.len() as u64;
        let is_slow = reads > READS_MAX[0] && reads * SCANNED_PER_CANDIDATE as u64 > covered.visited;
        if !is_useful || is_slow || reads > READS_MAX[1] {
            self.covered = None;
            self.cursor.table = self.cursor.table.as_ref().map(Table::emptied);
            self.warnings = Warnings::default();
            self.matches = 0;
            self.adopt_plan();
        }
        Ok(Flow::Continue)
    }
}
