//! The keys that a live view lists.

use std::ops::Bound;

use bytes::Bytes;
use polyarch_crdt::query::{Evaluation, Filter, STEPS_MAX, Screen};
use polyarch_model::api::Refusal;
use polyarch_model::api::response_size::PAGE_BYTES;
use polyarch_model::scan::ScanBudget;

use crate::documents::Documents;
use crate::source::Source;

const BUDGET: ScanBudget = ScanBudget::new(1_024, PAGE_BYTES);

/// Scans the records with a prefix that follow `after`, until `is_over` or about `limit` keys are found. Returns the keys
/// of the documents that match before or after any deadline, and the last scanned key unless the scan is complete.
///
/// # Errors
/// If a record cannot be read.
pub fn scanned_keys(
    source: &dyn Source,
    filter: &Filter,
    (prefix, after): (&[u8], Option<&[u8]>),
    limit: usize,
    is_over: &dyn Fn() -> bool,
) -> Result<(Vec<Bytes>, Option<Bytes>), Refusal> {
    debug_assert!(limit > 0);
    let screen = Screen::of(filter);
    let mut keys = Vec::new();
    let mut after = after.map(Bytes::copy_from_slice);
    loop {
        let page = source.scan(prefix, after.as_deref().map_or(Bound::Unbounded, Bound::Excluded), BUDGET)?;
        for (key, record) in &page.records {
            if record.postcard().is_some_and(|bytes| screen.excludes(bytes, &|_, _, _| true)) {
                continue;
            }
            let mut may_match = false;
            Documents::of(source).inspect_always(key.key(), record, |document| {
                let document = Evaluation::new(document, STEPS_MAX);
                // The read of the document reports that it needs too many steps.
                may_match = may_match
                    || filter.matches_observed(&document, &mut |_, _, _, _| {})
                    || document.steps().is_exceeded();
            })?;
            keys.extend(may_match.then(|| key.key_bytes()));
            if keys.len() >= limit || is_over() {
                return Ok((keys, Some(key.key_bytes())));
            }
        }
        after = page.end().map(|key| key.key_bytes());
        if after.is_none() || is_over() {
            return Ok((keys, after));
        }
    }
}
