//! Scans in ascending order, and the rendering of the pages of all scans.

use bytes::Bytes;
use polyarch_model::api::documents::{PageRead, RecordRead};
use polyarch_model::api::response_size::{PAGE_BYTES, RESPONSE_BYTES_MAX, bytes_of_document, check_fits, too_long};
use polyarch_model::api::users::Access;
use polyarch_model::api::{Refusal, Response, ScanRequest};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::{RecordKey, element_key, sets_prefix, split_element};
use polyarch_store::state::{ScanBudget, ScanRange, StoredRecord};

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
        let budget = ScanBudget::new(limit, PAGE_BYTES);
        let read = match found.kind {
            KeyspaceKind::Doc => self.view.records.scan_stored(&range, budget),
            _ => self.view.records.scan(&range, budget).map(Into::into),
        }?;
        let token = self.view.published().token;
        let has_more = read.is_full();
        Ok(Response::Page(self.render_page(&found, read.records, has_more)?, token))
    }

    /// Renders as many of `records` as fit a response. `has_more`: whether the scan continues after the last of them.
    pub(super) fn render_page(
        &self,
        found: &Found,
        records: Vec<(RecordKey, StoredRecord)>,
        mut has_more: bool,
    ) -> Result<PageRead, Refusal> {
        let is_set = found.kind == KeyspaceKind::Set;
        let renderer = self.renderer(found);
        let mut page = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let rules = RuleBudget::start();
        for (record_key, stored) in records {
            let fits = |read: &RecordRead| bytes + bytes_of_document(read) <= RESPONSE_BYTES_MAX;
            if let Some(read) = renderer.in_place(&record_key, &stored, true).filter(fits) {
                bytes += record_key.key().len() + bytes_of_document(&read);
                page.push((last.insert(record_key.key_bytes()).clone(), read));
                continue;
            }
            let record = self.view.records.decode(&record_key, &stored)?;
            let readable = Readable::new(found.kind, &record, self.view.time_for(&record));
            let len = readable.bytes();
            if (bytes + len > RESPONSE_BYTES_MAX || rules.is_spent()) && !page.is_empty() {
                has_more = true;
                break;
            }
            check_fits(len).map_err(|_| too_long(&record_key, len))?;
            last = Some(record_key.key_bytes());
            // Each element of a set is an entry under the set's key.
            let (key, shown) = match split_element(record_key.key()).filter(|_| is_set) {
                Some((set, element)) => (set.into(), RecordRead::from(render::set([(element, &*record)]))),
                None => (record_key.key_bytes(), renderer.read(&record_key, &readable)),
            };
            if !shown.view.siblings.is_empty() {
                bytes += record_key.key().len() + len;
                page.push((key, shown));
            }
        }
        Ok((page, last.filter(|_| has_more)))
    }
}
