//! The work on one request of a query, one record at a time.
//!
//! Candidates come in the order of their keys. That is the order of a query without a sort, and of the documents with one
//! sort value, whose values an index supplies in order. Any other order needs a [`Ranking`] of all candidates.
//!
//! With an index of the sort, a document is returned only in the pass of its current value. An index keeps 255 bytes of
//! each order key, and a hash of a longer one. The ties that it cannot order need a ranking, as a sort without an index
//! does. A ranking is a pass over all candidates that keeps the positions of the next page. The query then reads those
//! documents again, and skips any that has moved.

mod candidates;
mod covered;
pub(crate) mod cursor;
pub(crate) mod divided;
mod fields;

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::query::{Evaluation, QueryPath, STEPS_MAX, Steps};
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{Query, QueryFault, QueryPage, index_command};
use polyarch_model::api::response_size::{
    PAGE_BYTES, RESPONSE_BYTES_MAX, bytes_of, bytes_of_document, check_fits, too_long,
};
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::stored::StoredRecord;

use crate::documents::{Documents, check_steps};
use crate::index::Index;
use crate::plan::Plan;
use crate::plan::lookup::ideal_index;
use crate::plan::scans::Scans;
use crate::run::candidates::Candidates;
use crate::run::covered::CoveredTotals;
use crate::run::cursor::{Cursor, Position, Ranking};
use crate::run::divided::{DividedScan, Workers};
use crate::selection::Selection;
use crate::source::Source;
use crate::warnings::Warnings;

/// The most results of a sort without an index. Each page of those reads all candidates.
const RANKED_MAX: u32 = 10_000;
/// The documents that are read before a path is reported as missing.
const SAMPLED_MAX: usize = 64;
const SAMPLED_STEPS_MAX: usize = STEPS_MAX / 16;

/// One request of a query: [`Run::plan`], then [`Run::advance`] as long as there is time, and then [`Run::into_page`].
pub struct Run {
    selection: Selection,
    query: Query,
    plan: Option<Plan>,
    /// It comes before the plan, which takes over if the entries prove to be of little use.
    covered: Option<CoveredTotals>,
    cursor: Cursor,
    /// The current pass, and for one that is not a ranking the sort value of its documents.
    pass: Option<(Candidates, Vec<u8>)>,
    divided: DividedScan,
    page: QueryPage,
    /// The results, if the caller needs no documents.
    positions: Option<Vec<Position>>,
    page_bytes: usize,
    matches: u64,
    warnings: Warnings,
    /// The time by which the current slice hides values as expired.
    now_ms: u64,
    has_begun: bool,
    is_finished: bool,
}

/// Whether a request continues after a step.
#[derive(PartialEq)]
enum Flow {
    Continue,
    Respond,
}

impl Run {
    /// Starts or continues the query from which `selection` was made.
    ///
    /// # Errors
    /// If its cursor is from another query.
    pub fn new(selection: Selection, query: Query) -> Result<Self, Refusal> {
        Ok(Self {
            cursor: selection.cursor(&query)?,
            selection,
            query,
            plan: None,
            covered: None,
            pass: None,
            divided: DividedScan::default(),
            page: QueryPage::default(),
            positions: None,
            page_bytes: 0,
            matches: 0,
            warnings: Warnings::default(),
            now_ms: 0,
            has_begun: false,
            is_finished: false,
        })
    }

    /// A query for the positions that follow one.
    pub fn of_positions(selection: Selection, query: Query, after: Option<Position>) -> Result<Self, Refusal> {
        let cursor = Cursor { after, ..Cursor::default() };
        Ok(Self { cursor, positions: Some(Vec::new()), ..Self::new(selection, query)? })
    }

    /// Its results, and whether they are the last.
    pub fn into_positions(self) -> (Vec<Position>, bool) {
        debug_assert!(self.positions.is_some());
        (self.positions.unwrap_or_default(), self.is_finished)
    }

    /// Whether a response now would bring the query closer to its end.
    pub fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Whether an index can make it faster.
    pub fn may_use_indexes(&self) -> bool {
        !self.selection.filter.is_empty() || !self.selection.order.is_by_key() || self.query.is_aggregate()
    }

    /// Chooses among indexes that cover all records. Without this call before the first [`Run::advance`], it scans.
    pub fn plan(&mut self, indexes: Vec<Arc<Index>>) {
        debug_assert!(!self.has_begun, "a request has one plan");
        let Selection { filter, order, range, .. } = &self.selection;
        self.plan = Plan::best(indexes.clone(), filter, order, range, self.is_count());
        // A cursor continues in the order of the keys.
        if self.query.is_aggregate() && self.query.after.is_none() {
            self.covered = CoveredTotals::best(indexes, &self.selection, self.plan.as_ref(), &mut self.warnings);
        }
        if self.covered.is_none() {
            self.adopt_plan();
        }
    }

    fn adopt_plan(&mut self) {
        let Selection { order, range, .. } = &self.selection;
        let examines_all = |plan: &Plan| self.query.is_aggregate() || (!order.is_by_key() && !plan.is_sorted());
        self.plan.take_if(|plan| examines_all(plan) && plan.is_slower_than_scan(range));
        if let Some(plan) = self.plan.as_ref().filter(|_| self.query.after.is_none()) {
            plan.inspect(range, &mut self.warnings);
        }
    }

    /// Whether the entries of indexes can have all that it needs.
    fn is_count(&self) -> bool {
        let Selection { catalog, keyspace, is_count, .. } = &self.selection;
        let is_indexed = |by: &QueryPath| catalog.indexes(*keyspace).iter().flatten().any(|path| path == by.as_str());
        *is_count && self.selection.totals_by().is_none_or(is_indexed)
    }

    /// Works for one slice, and returns whether the page is complete. It hides the values that have expired by `now_ms`.
    ///
    /// # Errors
    /// If a record cannot be read, or the result exceeds a limit.
    pub fn advance(&mut self, source: &dyn Source, now_ms: u64, workers: &dyn Workers) -> Result<bool, Refusal> {
        self.now_ms = now_ms;
        while self.step(source, workers)? == Flow::Continue {
            if workers.is_over() {
                self.pass.iter_mut().for_each(|(candidates, _)| candidates.detach());
                return Ok(false);
            }
        }
        self.pass = None;
        self.divided = DividedScan::default();
        Ok(true)
    }

    /// Whether the examined documents were all without one of the query's paths.
    pub fn misses_paths(&self) -> bool {
        !self.warnings.missing_paths().is_empty()
    }

    /// Looks for those paths in a few other documents, because the examined ones may just not use an optional member. A
    /// later page does not know what the earlier ones had.
    pub fn sample_paths(&mut self, source: &dyn Source) -> Result<(), Refusal> {
        let documents = Documents::of(source);
        let mut candidates = Candidates::new(None, None, false, 1);
        let steps = Steps::up_to(SAMPLED_STEPS_MAX);
        for _ in 0..SAMPLED_MAX {
            let missing = self.warnings.missing_paths();
            if missing.is_empty() || steps.is_exceeded() {
                break;
            }
            let Some((key, Some(mut record))) = candidates.next(source, &self.selection, None)? else {
                break;
            };
            let sampled = documents.inspect_stored(&key, &mut record, self.now_ms, |document| {
                let found = missing.iter().filter(|path| self.query.after.is_some() || document.has(path));
                found.for_each(|path| self.warnings.confirm(path));
                steps.take(document.steps().taken());
            });
            // A document outside the result does not fail the query by its size.
            sampled.or_else(|error| if steps.is_exceeded() { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    /// The results so far, with a cursor unless they are the last. `scans` records an index that was missing.
    pub fn into_page(self, scans: &Scans) -> QueryPage {
        debug_assert!(self.positions.is_none(), "the results would be lost");
        debug_assert!(self.page.documents.len() <= self.query.limit as usize);
        let Self { selection, query, plan, covered, cursor, mut page, .. } = self;
        let has_sort = !selection.order.is_by_key();
        let is_wasteful = has_sort || page.examined >= 10 * self.matches;
        if is_wasteful && covered.is_none() && plan.as_ref().is_none_or(|plan| has_sort && !plan.is_sorted()) {
            scans.note(selection.keyspace, page.examined, || {
                ideal_index(selection.filter.implied().0.tests(), &selection.order.paths)
            });
        }
        page.warnings = self.warnings.into_list();
        page.index = covered.as_ref().map(CoveredTotals::paths).or_else(|| plan.as_ref().map(Plan::paths));
        if !self.is_finished {
            page.next = Some(cursor.into_bytes(&query, selection.keyspace, &selection.types()));
        } else if let Some(table) = cursor.table {
            if table.is_of_totals() {
                page.totals = table.into_totals(selection.totals_by().is_some());
            } else {
                page.rows = table.into_rows();
            }
        }
        page
    }

    fn step(&mut self, source: &dyn Source, workers: &dyn Workers) -> Result<Flow, Refusal> {
        if self.covered.is_some() {
            debug_assert!(self.query.is_aggregate());
            return self.step_covered(source, workers);
        }
        let is_reverse = self.selection.is_reverse();
        // These need no read, and let a full page report the end.
        match &self.cursor.ranking {
            Some(ranking) if ranking.is_complete && ranking.peek(is_reverse).is_none() => return Ok(self.end_ranking()),
            None if self.divided.is_empty() && self.pass.as_ref().is_some_and(|(rest, _)| rest.is_exhausted()) => {
                return Ok(self.end_pass());
            }
            _ => {}
        }
        if self.missing() == 0 || self.page_bytes >= PAGE_BYTES {
            return Ok(Flow::Respond);
        }
        self.has_begun |= self.cursor.ranking.is_some() || self.pass.is_some();
        match &self.cursor.ranking {
            Some(ranking) if ranking.is_complete => self.return_ranked(source),
            _ if self.is_divided(workers) => self.step_divided(source, workers),
            Some(_) => self.rank(source, workers),
            None if self.pass.is_some() => self.examine(source),
            None => self.begin_pass(workers),
        }
    }

    /// The documents that the page still has space for.
    fn missing(&self) -> usize {
        self.query.limit as usize - self.positions.as_ref().map_or(self.page.documents.len(), Vec::len)
    }

    /// The first window that may have documents after the cursor.
    fn next_window(&self, plan: &Plan) -> Option<Vec<u8>> {
        let Selection { order, range, .. } = &self.selection;
        let after = self.cursor.after.as_ref().map_or(&[][..], |after| &after.value);
        match self.cursor.finished.as_deref() {
            Some(done) if after.is_empty() || after.starts_with(done) || (done < after) == order.is_reverse => {
                plan.next_window(order, range, done, false)
            }
            _ => plan.next_window(order, range, after, true),
        }
    }

    /// Whether a candidate matches, if the indexes show that.
    fn decide(&mut self, key: &[u8]) -> Option<bool> {
        self.plan.as_ref()?.decide(key, &mut self.warnings)
    }

    /// Counts a matching document without reading it, if that is possible.
    fn count_unread(&mut self, key: &[u8]) -> bool {
        let Some(table) = self.cursor.table.as_mut().filter(|_| self.selection.is_count) else { return false };
        let Some(by) = self.selection.totals_by() else { return table.count_one().is_ok() };
        let groups = self.plan.as_ref().and_then(|plan| plan.keys_at(key, by));
        // Only a document has the spelling of a new group.
        let groups = groups.filter(|keys| keys.iter().all(|key| table.has(key)));
        groups.is_some_and(|keys| keys.into_iter().all(|key| table.add_total(key, None, 1, Decimal::default()).is_ok()))
    }

    /// Adds a document to the totals or the report, if it matches.
    fn count(&mut self, source: &dyn Source, key: &[u8], scanned: Option<StoredRecord>) -> Result<(), Refusal> {
        debug_assert!(self.selection.range.contains(key), "the client may not read it");
        let mut record = self.read(source, key, scanned)?;
        let table = self.cursor.table.as_mut().expect("totals have a table");
        let is_counted = Documents::of(source).inspect_stored(key, &mut record, self.now_ms, |document| {
            self.selection.count(document, table, &mut self.warnings)
        });
        self.matches += u64::from(is_counted??);
        Ok(())
    }

    fn read(
        &mut self,
        source: &dyn Source,
        key: &[u8],
        scanned: Option<StoredRecord>,
    ) -> Result<StoredRecord, Refusal> {
        self.page.examined += 1;
        scanned.map_or_else(|| source.get(key), Ok)
    }

    fn begin_pass(&mut self, workers: &dyn Workers) -> Result<Flow, Refusal> {
        debug_assert!(self.pass.is_none() && self.cursor.ranking.is_none());
        let Selection { filter, order, catalog, keyspace, .. } = &self.selection;
        let is_reverse = self.selection.is_reverse();
        let after = self.cursor.after.as_ref();
        let window = match &self.plan {
            _ if order.is_by_key() => Vec::new(),
            Some(plan) if plan.is_sorted() => {
                let Some(window) = self.next_window(plan) else {
                    self.is_finished = true;
                    return Ok(Flow::Respond);
                };
                window
            }
            _ if self.cursor.ranked.saturating_add(self.cursor.skip) < RANKED_MAX => {
                self.cursor.ranking = Some(Ranking::new(None));
                return Ok(Flow::Continue);
            }
            // The results so far come before the error.
            _ if self.has_begun => return Ok(Flow::Respond),
            _ => {
                let command =
                    index_command(&catalog.name_of(*keyspace), &ideal_index(filter.implied().0.tests(), &order.paths));
                return Err(QueryFault::MissingIndex.refusal(format!(
                    "a sort without a ready index returns at most {RANKED_MAX} documents; run `{command}`, and continue \
                     when `polyarch index list` shows it as ready"
                )));
            }
        };
        if !order.is_one_value(&window) {
            self.cursor.ranking = Some(Ranking::new(Some(window)));
            return Ok(Flow::Continue);
        }
        let after = after.filter(|after| after.value == window).map(|after| after.key.clone());
        let expected = if self.query.is_aggregate() { usize::MAX } else { self.missing() };
        let expected = expected.min(self.first_batch_max(workers));
        let candidates = Candidates::new(Some(window.clone()), after, is_reverse, expected);
        self.pass = Some((candidates, window));
        Ok(Flow::Continue)
    }

    /// Returns or counts the next candidate, if it matches and belongs to this pass.
    fn examine(&mut self, source: &dyn Source) -> Result<Flow, Refusal> {
        let (candidates, value) = self.pass.as_mut().expect("a pass has begun");
        let next = candidates.next(source, &self.selection, self.plan.as_ref())?;
        let Some((key, record)) = next else { return Ok(self.end_pass()) };
        let position = Position { value: value.clone(), key };
        if self.decide(&position.key).is_some_and(|matches| !matches || self.count_unread(&position.key)) {
            self.cursor.after = Some(position);
            return Ok(Flow::Continue);
        }
        if !self.query.is_aggregate() {
            let record = self.read(source, &position.key, record)?;
            return self.offer(source, position, record, false);
        }
        self.count(source, &position.key, record)?;
        self.cursor.after = Some(position);
        Ok(Flow::Continue)
    }

    fn end_pass(&mut self) -> Flow {
        let window = self.pass.take().map(|(_, window)| window);
        self.finish_window(window.filter(|_| !self.selection.order.is_by_key()))
    }

    /// `window`: the one whose documents were all returned, or `None` if all documents were.
    fn finish_window(&mut self, window: Option<Vec<u8>>) -> Flow {
        self.is_finished = window.is_none();
        self.cursor.finished = window;
        if self.is_finished { Flow::Respond } else { Flow::Continue }
    }

    /// Adds the next candidate to the ranking.
    fn rank(&mut self, source: &dyn Source, workers: &dyn Workers) -> Result<Flow, Refusal> {
        let expected = self.first_batch_max(workers);
        let ranking = self.cursor.ranking.as_mut().expect("a ranking has begun");
        let new = || (Candidates::new(ranking.window.clone(), ranking.after.clone(), false, expected), Vec::new());
        let (candidates, _) = self.pass.get_or_insert_with(new);
        let Some((key, record)) = candidates.next(source, &self.selection, self.plan.as_ref())? else {
            ranking.is_complete = true;
            self.pass = None;
            return Ok(Flow::Continue);
        };
        ranking.after = Some(key.clone());
        if self.decide(&key) == Some(false) {
            return Ok(Flow::Continue);
        }
        let mut record = self.read(source, &key, record)?;
        let documents = Documents::of(source);
        let value = documents.inspect_stored(&key, &mut record, self.now_ms, |document| {
            self.selection.sort_value_observed(document, &mut self.warnings)
        });
        if let Some(value) = value? {
            self.add_to_ranking(Position { value, key });
        }
        Ok(Flow::Continue)
    }

    fn add_to_ranking(&mut self, position: Position) {
        let limit = self.missing() + self.cursor.skip as usize;
        let is_reverse = self.selection.is_reverse();
        let ranking = self.cursor.ranking.as_mut().expect("a ranking has begun");
        let left = RANKED_MAX.saturating_sub(self.cursor.ranked) as usize;
        let limit = if ranking.window.is_none() { limit.min(left) } else { limit };
        let is_in_window = ranking.window.as_ref().is_none_or(|window| position.value.starts_with(window));
        if is_in_window && self.cursor.after.as_ref().is_none_or(|after| position.follows(after, is_reverse)) {
            ranking.add(position, limit, is_reverse);
        }
    }

    /// Reads the first document of a complete ranking again.
    fn return_ranked(&mut self, source: &dyn Source) -> Result<Flow, Refusal> {
        let is_reverse = self.selection.is_reverse();
        let ranking = self.cursor.ranking.as_ref().expect("a ranking has begun");
        let position = ranking.peek(is_reverse).expect("an empty ranking has ended").clone();
        // The client has had the cursor, and its grants can have changed.
        if self.selection.range.contains(&position.key) {
            let record = source.get(&position.key)?;
            if self.offer(source, position, record, true)? == Flow::Respond {
                return Ok(Flow::Respond);
            }
        }
        let ranking = self.cursor.ranking.as_mut().expect("a ranking has begun");
        ranking.pop(is_reverse);
        self.cursor.ranked = self.cursor.ranked.saturating_add(u32::from(ranking.window.is_none()));
        Ok(Flow::Continue)
    }

    fn end_ranking(&mut self) -> Flow {
        match self.cursor.ranking.take() {
            Some(Ranking { cutoff: None, window, .. }) => self.finish_window(window),
            _ => Flow::Continue,
        }
    }

    /// Adds a document to the page if it matches and has this position, and advances the cursor. If the page has no space
    /// for it, the cursor stays. `is_observed`: whether the warnings already cover it.
    fn offer(
        &mut self,
        source: &dyn Source,
        position: Position,
        mut record: StoredRecord,
        is_observed: bool,
    ) -> Result<Flow, Refusal> {
        let Selection { filter, order, fields, .. } = &self.selection;
        // The rendering shows whether a document exists.
        let is_listing = filter.is_empty() && order.is_by_key() && self.cursor.skip == 0 && self.positions.is_none();
        let inspect = |document: &Evaluation<'_>| {
            let warnings = if is_observed { &mut Warnings::default() } else { &mut self.warnings };
            let is_result =
                is_listing || self.selection.sort_value_observed(document, warnings).as_ref() == Some(&position.value);
            if is_result && self.cursor.skip == 0 {
                self.warnings.observe_selected(fields, document);
            }
            is_result
        };
        let documents = Documents::of(source);
        let is_result = (is_listing && fields.is_empty())
            || documents.inspect_stored(&position.key, &mut record, self.now_ms, inspect)?;
        match &mut self.positions {
            _ if !is_result => {}
            _ if self.cursor.skip > 0 => self.cursor.skip -= 1,
            Some(positions) => {
                self.page_bytes += position.bytes();
                positions.push(position.clone());
            }
            None => {
                if self.push(source, &position.key, &record)? == Flow::Respond {
                    return Ok(Flow::Respond);
                }
            }
        }
        self.cursor.after = Some(position);
        Ok(Flow::Continue)
    }

    /// Renders a document for the page, if it exists and fits.
    fn push(&mut self, source: &dyn Source, key: &Bytes, stored: &StoredRecord) -> Result<Flow, Refusal> {
        debug_assert!(self.selection.range.contains(key), "the client may not read it");
        debug_assert_eq!(self.cursor.skip, 0);
        let Selection { keyspace, fields, .. } = &self.selection;
        let has_context = self.query.has_contexts && fields.is_empty();
        let mut len = 0;
        let mut read = if let Some(read) = source.render_in_place(key, stored, has_context) {
            read
        } else {
            let record = source.decode(key, stored)?;
            let visible = record.visible(self.now_ms);
            len = bytes_of(&visible);
            if self.page_bytes + len > RESPONSE_BYTES_MAX && !self.page.documents.is_empty() {
                return Ok(Flow::Respond);
            }
            check_fits(len).map_err(|_| too_long(&RecordKey::new(*keyspace, key), len))?;
            source.render(key, &visible, has_context.then(|| record.expiry_dots()).as_deref())
        };
        if !fields.is_empty() {
            let steps = Steps::up_to(STEPS_MAX);
            fields::select(&mut read, fields, &steps);
            check_steps(key, &steps)?;
        }
        if !read.view.siblings.is_empty() {
            self.page_bytes +=
                key.len() + if read.open_conflicts().is_empty() { bytes_of_document(&read) } else { len };
            self.page.documents.push((key.clone(), read.with_remnants(Vec::new())));
            self.matches += 1;
        }
        Ok(Flow::Continue)
    }
}
