//! The reads of live state, for each kind of keyspace. They may block.

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::document::{InPlace, Required};
use polyarch_crdt::query::{Evaluation, STEPS_MAX, Steps};
use polyarch_crdt::{Record, expiry};
use polyarch_model::api::documents::RecordRead;
use polyarch_model::api::response_size::{PAGE_BYTES, VIEW_BYTES, bytes_of, check_fits, too_long};
use polyarch_model::api::{RecordView, Refusal};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::{RecordKey, sets_prefix};
use polyarch_model::watch::client_key;
use polyarch_query::Documents;
use polyarch_redis::Place;
use polyarch_store::state::{ScanBudget, ScanRange, StoredRecord};

use super::changed::Cause;
use super::selection::Selection;
use crate::query::{Indexes, KeyspaceSource};
use crate::reads::Reads;
use crate::reads::pager::{Remaining, Visit};
use crate::reads::readable::Readable;
use crate::reads::redis::next_redis_deadline;
use crate::view::Found;
use crate::view::listeners::Rendering;

/// The records that one step of a scan reads.
const SCAN_KEYS_MAX: usize = 1_000;
const SCAN_BUDGET: ScanBudget = ScanBudget::new(SCAN_KEYS_MAX, PAGE_BYTES);

/// A key as it was read.
pub(super) enum Fetched {
    /// It is rendered later, because a merge rule can be slow and the key may have to be read again.
    Stored(Arc<Record>),
    /// A key that consists of several records.
    Rendered(RecordView),
}

impl Fetched {
    /// Its approximate size in a response.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Stored(record) => bytes_of(record),
            Self::Rendered(view) => view.siblings.iter().map(|sibling| VIEW_BYTES + sibling.value.len()).sum(),
        }
    }
}

/// Reads the keys of a selection.
pub(super) struct KeyReader<'a> {
    /// Those of all documents. Beyond their limit, the rest of a page waits for the next scan permit.
    pub(super) steps: Steps,
    pub(super) reads: &'a Reads,
    pub(super) indexes: &'a Indexes,
    pub(super) selection: &'a Selection,
}

impl<'a> KeyReader<'a> {
    pub(super) fn new(reads: &'a Reads, indexes: &'a Indexes, selection: &'a Selection) -> Self {
        Self { steps: Steps::up_to(STEPS_MAX / 2), reads, indexes, selection }
    }

    /// The next keys that have records and may match at any time, and the key after which more may follow.
    pub(super) fn keys(&self, prefix: &Bytes, after: Option<&[u8]>) -> Result<(Vec<Bytes>, Option<Bytes>), Refusal> {
        if self.selection.is_one_key {
            return Ok((vec![prefix.clone()], None));
        }
        if let Some(filter) = self.selection.filter() {
            return self.indexes.candidate_keys(&self.selection.found, filter, (prefix, after), SCAN_KEYS_MAX);
        }
        let Found { keyspace, kind, .. } = self.selection.found;
        let range = if keyspace.is_redis() {
            ScanRange::prefix_after(keyspace, &Place::head(prefix), after.map(Place::head).as_deref())
        } else if kind == KeyspaceKind::Set {
            let after_elements = after.map(|set| [&sets_prefix(set)[..], &[0, 2]].concat());
            ScanRange::prefix_after(keyspace, &sets_prefix(prefix), after_elements.as_deref())
        } else {
            ScanRange::prefix_after(keyspace, prefix, after)
        };
        let read = self.reads.view.records.scan_stored(&range, SCAN_BUDGET)?;
        let mut keys: Vec<Bytes> =
            read.records.iter().filter_map(|(key, _)| client_key(keyspace, kind, key.key())).collect();
        keys.dedup();
        let next = keys.last().filter(|_| read.is_full()).cloned();
        Ok((keys, next))
    }

    /// Like [`Self::keys`], but it can omit the keys that are absent now.
    pub(super) fn present_keys(
        &self,
        prefix: &Bytes,
        after: Option<&[u8]>,
    ) -> Result<(Vec<Bytes>, Option<Bytes>), Refusal> {
        let Found { keyspace, kind, .. } = self.selection.found;
        let has_one_record_per_key = !keyspace.is_redis() && kind != KeyspaceKind::Set;
        if self.selection.is_one_key || self.selection.filter().is_some() || !has_one_record_per_key {
            return self.keys(prefix, after);
        }
        let range = ScanRange::prefix_after(keyspace, prefix, after);
        let pager = self.reads.pager(Remaining::Forward(range), SCAN_KEYS_MAX);
        let now_ms = pager.now_ms();
        let mut keys = Vec::new();
        let visit = |key: &RecordKey, stored: &StoredRecord| -> Result<Visit, Refusal> {
            let is_plain = stored.postcard().is_some_and(|bytes| InPlace::new(bytes, &Required::NONE).is_some());
            if !is_plain && Readable::new(kind, &*self.reads.view.records.decode(key, stored)?, now_ms).is_absent() {
                return Ok(Visit::Absent);
            }
            keys.push(key.key_bytes());
            Ok(Visit::Added)
        };
        let next = pager.fill(|remaining, budget| self.reads.next_records(kind, remaining, budget), visit)?;
        Ok((keys, next.map(|key| key.key_bytes())))
    }

    /// Reads a key, and its [next deadline](Self::next_deadline).
    pub(super) fn fetch(&self, key: &[u8], now_ms: u64) -> Result<(Fetched, u64), Refusal> {
        let found = &self.selection.found;
        let (view, deadline_ms) = if found.keyspace.is_redis() {
            (self.reads.get_redis(found, key)?, self.next_deadline(key, now_ms)?)
        } else if found.kind == KeyspaceKind::Set {
            (self.reads.get_set(found.keyspace, key)?, expiry::NEVER)
        } else {
            let record = self.record(key)?;
            let deadline_ms = expiry::next_deadline(&record, now_ms);
            // Other documents must not fill the page. A merge rule can be slow, so one that needs it is tested later.
            let has_siblings = || record.fields().iter().any(|field| field.siblings().len() > 1);
            let is_tested = self.selection.filter().is_some() && !self.steps.is_exceeded() && !has_siblings();
            if is_tested && !self.matches(key, &record.visible(now_ms))? {
                return Ok((Fetched::Stored(Arc::default()), deadline_ms));
            }
            return Ok((Fetched::Stored(record), deadline_ms));
        };
        Ok((Fetched::Rendered(view), deadline_ms))
    }

    /// The key as a listing has it at `now_ms`. A document that does not match is absent.
    pub(super) fn render(
        &self,
        key: &[u8],
        fetched: Fetched,
        cause: Cause,
        now_ms: u64,
    ) -> Result<RecordRead, Refusal> {
        let record = match fetched {
            Fetched::Stored(record) => record,
            Fetched::Rendered(view) => return Ok(view.into()),
        };
        let found = &self.selection.found;
        let readable = Readable::new(found.kind, &record, now_ms);
        if let Readable::Fields(visible, _) = &readable
            && !self.matches(key, visible)?
        {
            return Ok(RecordRead::document(RecordView::default(), Vec::new()));
        }
        let record_key = RecordKey::new(found.keyspace, key);
        let len = readable.bytes();
        check_fits(len).map_err(|_| too_long(&record_key, len))?;
        let render = || self.reads.renderer(found).read(&record_key, &readable).with_remnants(Vec::new());
        if cause == Cause::Listed || found.kind != KeyspaceKind::Doc {
            return Ok(render());
        }
        let deadline_ms = expiry::next_deadline(&record, now_ms);
        let rendering = Rendering { record: record.clone(), catalog: found.catalog.clone(), deadline_ms };
        Ok(self.reads.view.listeners.render(&record_key, rendering, len, render))
    }

    fn matches(&self, key: &[u8], visible: &Record) -> Result<bool, Refusal> {
        let Some(filter) = self.selection.filter() else { return Ok(true) };
        self.inspect(key, visible, |document| filter.matches_observed(document, &mut |_, _, _, _| {}))
    }

    /// The sort value of a document at `now_ms`, if it matches.
    pub(super) fn sort_value(&self, key: &[u8], record: &Record, now_ms: u64) -> Result<Option<Vec<u8>>, Refusal> {
        let Some(checked) = &self.selection.checked else { return Ok(None) };
        self.inspect(key, &record.visible(now_ms), |document| checked.sort_value(document))
    }

    fn inspect<T>(
        &self,
        key: &[u8],
        visible: &Record,
        inspect: impl FnOnce(&Evaluation<'_>) -> T,
    ) -> Result<T, Refusal> {
        Documents::of(&self.source()).inspect(key, visible, |document| {
            let result = inspect(document);
            self.steps.take(document.steps().taken());
            result
        })
    }

    fn source(&self) -> KeyspaceSource<'_> {
        KeyspaceSource { reads: self.reads, found: &self.selection.found }
    }

    /// The first time after `now_ms` at which a deadline changes a key, which may be [`expiry::NEVER`].
    pub(super) fn next_deadline(&self, key: &[u8], now_ms: u64) -> Result<u64, Refusal> {
        let keyspace = self.selection.found.keyspace;
        if keyspace.is_redis() {
            return next_redis_deadline(&self.reads.view, keyspace, key, now_ms);
        }
        Ok(expiry::next_deadline(&*self.record(key)?, now_ms))
    }

    pub(super) fn record(&self, key: &[u8]) -> Result<Arc<Record>, Refusal> {
        Ok(self.reads.view.records.get(&RecordKey::new(self.selection.found.keyspace, key))?)
    }
}
