//! What one thread finds in consecutive records.

use std::hint::black_box;

use bytes::Bytes;
use polyarch_crdt::query::{Evaluation, Screen};
use polyarch_model::api::Refusal;
use polyarch_model::stored::StoredRecord;

use super::Page;
use crate::documents::Documents;
use crate::report::table::Table;
use crate::run::cursor::Position;
use crate::selection::Selection;
use crate::source::Source;
use crate::warnings::Warnings;

/// How many records are loaded into the processor's cache together, and how much of each.
const PREFETCHED_RECORDS: usize = 16;
const PREFETCHED_BYTES: usize = 512;
const CACHE_LINE_BYTES: usize = 64;

#[derive(Default)]
pub(super) struct Part {
    /// The number of its records, which is at least 1.
    pub(super) len: usize,
    pub(super) last_key: Bytes,
    pub(super) warnings: Warnings,
    /// For [`Goal::Results`]: whether the last record matches. No other one does.
    pub(super) ends_with_result: bool,
    /// For [`Goal::Ranking`].
    pub(super) positions: Vec<Position>,
    /// For [`Goal::Totals`].
    pub(super) matches: u64,
    pub(super) table: Option<Table>,
}

/// What a pass does with matching documents.
pub(super) enum Goal {
    Results,
    Ranking,
    Totals,
}

pub(super) struct Examiner<'a> {
    pub(super) source: &'a dyn Source,
    pub(super) selection: &'a Selection,
    pub(super) goal: Goal,
    /// That of totals or of a report.
    pub(super) table: Option<&'a Table>,
    pub(super) now_ms: u64,
}

impl Examiner<'_> {
    /// Takes at least one record from a page. A result ends the part, because the response can end there.
    pub(super) fn examine(&self, page: &mut Page, is_over: &dyn Fn() -> bool) -> Result<Part, Refusal> {
        let screen = Screen::of(&self.selection.filter);
        let has_zone = self.selection.has_zone();
        let mut part = Part { table: self.table.map(Table::emptied), ..Part::default() };
        loop {
            if part.len.is_multiple_of(PREFETCHED_RECORDS) {
                page.records.iter().take(PREFETCHED_RECORDS).for_each(|(_, record)| prefetch(record));
            }
            let (key, mut record) = page.records.pop_front().expect("a page has a record");
            page.first += 1;
            part.len += 1;
            let is_excluded = record.postcard().is_some_and(|bytes| {
                screen.excludes(bytes, &|path, test, key| part.warnings.can_skip(path, test, key, has_zone))
            });
            if !is_excluded {
                let add = |document: &Evaluation<'_>| self.add(key.key(), document, &mut part);
                Documents::of(self.source).inspect_stored(key.key(), &mut record, self.now_ms, add)??;
            }
            if page.records.is_empty() || part.ends_with_result || (!is_excluded && is_over()) {
                return Ok(Part { last_key: key.key_bytes(), ..part });
            }
        }
    }

    fn add(&self, key: &[u8], document: &Evaluation<'_>, part: &mut Part) -> Result<(), Refusal> {
        let Part { warnings, table, .. } = part;
        match self.goal {
            Goal::Results => part.ends_with_result = self.selection.matches(document, warnings),
            Goal::Ranking => {
                let value = self.selection.sort_value_observed(document, warnings);
                part.positions.extend(value.map(|value| Position::new(value, Bytes::copy_from_slice(key))));
            }
            Goal::Totals => {
                let table = table.as_mut().expect("totals have a table");
                part.matches += u64::from(self.selection.count(document, table, warnings)?);
            }
        }
        Ok(())
    }
}

/// These loads overlap, while a parser would wait for each line of memory in turn.
fn prefetch(record: &StoredRecord) {
    let bytes = record.encoded().unwrap_or_default();
    for line in bytes.chunks(CACHE_LINE_BYTES).take(PREFETCHED_BYTES / CACHE_LINE_BYTES) {
        black_box(line[0]);
    }
}
