//! Scans in ascending order, and the rendering of the pages of all scans.

use bytes::Bytes;
use polyarch_model::api::documents::{PageRead, RecordRead};
use polyarch_model::api::response_size::{RESPONSE_BYTES_MAX, bytes_of_document, check_fits, too_long};
use polyarch_model::api::users::Access;
use polyarch_model::api::{Refusal, Response, ScanRequest};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::{RecordKey, element_key, sets_prefix, split_element};
use polyarch_store::state::{ScanBudget, ScanRange, StateError, StoredPage, StoredRecord};

use super::pager::{Pager, Remaining, Visit};
use super::readable::Readable;
use super::{Reads, render};
use crate::access::permissions::Permissions;
use crate::rules::lua::RuleBudget;
use crate::view::Found;

/// The maximum number of records in one page of a scan.
pub(super) const PAGE_RECORDS_MAX: usize = 1_000;

impl Reads {
    /// Returns a page from the first granted prefix that has keys left. Filtering a page of the whole range instead would
    /// read other users' keys, and reveal one as the position of the next page.
    pub(super) fn granted_scan(&self, scan: &ScanRequest, permissions: &Permissions) -> Result<Response, Refusal> {
        if permissions.allows(&scan.keyspace, &scan.prefix, Access::Read) {
            return self.scan(scan);
        }
        let is_set = self.view.resolve(&scan.keyspace)?.kind == KeyspaceKind::Set;
        let position = |(key, read): &(Bytes, RecordRead)| match read.view.siblings.last().filter(|_| is_set) {
            Some(element) => Bytes::copy_from_slice(&element_key(key, &element.value)),
            None => key.clone(),
        };
        let prefixes = permissions.prefixes(&scan.keyspace, Access::Read);
        let mut prefixes = prefixes.into_iter().filter(|prefix| prefix.starts_with(&scan.prefix)).peekable();
        while let Some(prefix) = prefixes.next() {
            let mut page = self.scan(&ScanRequest { prefix, ..scan.clone() })?;
            if let Response::Page((records, next @ None), _) = &mut page {
                let Some(last) = records.last() else { continue };
                *next = prefixes.peek().map(|_| position(last));
            }
            return Ok(page);
        }
        self.scan(&ScanRequest { limit: 0, ..scan.clone() })
    }

    fn scan(&self, scan: &ScanRequest) -> Result<Response, Refusal> {
        let found = self.view.resolve(&scan.keyspace)?;
        let limit = (scan.limit as usize).min(PAGE_RECORDS_MAX);
        if limit == 0 {
            return Ok(Response::Page((Vec::new(), None), self.view.published().token));
        }
        if found.keyspace.is_redis() {
            return self.scan_redis(&found, scan, limit);
        }
        let is_set = found.kind == KeyspaceKind::Set;
        let range = if is_set {
            ScanRange::prefix(found.keyspace, &sets_prefix(&scan.prefix))
        } else {
            ScanRange::prefix(found.keyspace, &scan.prefix)
        };
        let range = match &scan.after {
            // The position after a set's key is after all its elements, but a page can end at one of them.
            Some(after) if is_set && split_element(after).is_none() => {
                range.after(RecordKey::new(found.keyspace, &[&sets_prefix(after)[..], &[0, 2]].concat()))
            }
            Some(after) => range.after(RecordKey::new(found.keyspace, after)),
            None => range,
        };
        let page = self.page(&found, Remaining::Forward(range), limit)?;
        Ok(Response::Page(page, self.view.published().token))
    }

    /// Begins a page of at most `limit` records.
    pub(crate) fn pager(&self, remaining: Remaining, limit: usize) -> Pager<'_> {
        let probe = self.view.gaps.probe(remaining.range(), || self.view.expiry_clock());
        Pager::new(probe, remaining, limit)
    }

    /// One read of a [`Pager`].
    pub(crate) fn next_records(
        &self,
        kind: KeyspaceKind,
        remaining: &Remaining,
        budget: ScanBudget,
    ) -> Result<StoredPage, StateError> {
        match remaining {
            Remaining::Forward(range) if kind == KeyspaceKind::Doc => self.view.records.scan_stored(range, budget),
            Remaining::Forward(range) => self.view.records.scan(range, budget).map(Into::into),
            Remaining::Reverse(range, before) => self.last_records(range, before.clone(), budget),
        }
    }

    /// Renders the next `limit` present records, or as many as fit a response.
    pub(super) fn page(&self, found: &Found, remaining: Remaining, limit: usize) -> Result<PageRead, Refusal> {
        let is_set = found.kind == KeyspaceKind::Set;
        let renderer = self.renderer(found);
        let pager = self.pager(remaining, limit);
        let now_ms = pager.now_ms();
        let mut page = Vec::new();
        let mut bytes = 0;
        let rules = RuleBudget::start();
        let visit = |record_key: &RecordKey, stored: &StoredRecord| -> Result<Visit, Refusal> {
            let fits = |read: &RecordRead| bytes + bytes_of_document(read) <= RESPONSE_BYTES_MAX;
            if let Some(read) = renderer.in_place(record_key, stored, true).filter(fits) {
                bytes += record_key.key().len() + bytes_of_document(&read);
                page.push((record_key.key_bytes(), read));
                return Ok(Visit::Added);
            }
            let record = self.view.records.decode(record_key, stored)?;
            let readable = Readable::new(found.kind, &record, now_ms);
            if readable.is_absent() {
                return Ok(Visit::Absent);
            }
            let len = readable.bytes();
            if (bytes + len > RESPONSE_BYTES_MAX || rules.is_spent()) && !page.is_empty() {
                return Ok(Visit::Deferred);
            }
            check_fits(len).map_err(|_| too_long(record_key, len))?;
            // Each element of a set is an entry under the set's key.
            let (key, shown) = match split_element(record_key.key()).filter(|_| is_set) {
                Some((set, element)) => (set.into(), RecordRead::from(render::set([(element, &*record)]))),
                None => (record_key.key_bytes(), renderer.read(record_key, &readable)),
            };
            if shown.view.siblings.is_empty() {
                return Ok(Visit::Omitted);
            }
            bytes += record_key.key().len() + len;
            page.push((key, shown));
            Ok(Visit::Added)
        };
        let next = pager.fill(|remaining, budget| self.next_records(found.kind, remaining, budget), visit)?;
        Ok((page, next.map(|key| key.key_bytes())))
    }
}
