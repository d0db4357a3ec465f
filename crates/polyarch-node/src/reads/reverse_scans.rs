//! Scans in descending order.
//!
//! A page lists the last keys of its range, and then reads each of them.

use bytes::Bytes;
use polyarch_model::api::documents::PageRead;
use polyarch_model::api::users::Access;
use polyarch_model::api::{Refusal, Response, ScanRequest};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::{RecordKey, elements_prefix, sets_prefix, split_element};
use polyarch_store::state::{ScanBudget, ScanRange, StateError, StoredPage};

use super::Reads;
use super::pager::Remaining;
use super::scans::PAGE_RECORDS_MAX;
use crate::access::permissions::Permissions;
use crate::view::Found;

/// How many keys are listed at a time.
const LISTED_KEYS: usize = 64;

impl Reads {
    /// Returns a page from the last granted prefix that has keys left. Like a forward scan, it reads no other key.
    pub(super) fn reverse_scan(&self, scan: &ScanRequest, permissions: &Permissions) -> Result<Response, Refusal> {
        let found = self.view.resolve(&scan.keyspace)?;
        if found.keyspace.is_redis() {
            let keyspace = scan.keyspace.clone();
            return Err(Refusal::WrongKind { keyspace, kind: found.kind, action: "reverse scans".to_owned() });
        }
        let mut prefixes = vec![scan.prefix.clone()];
        if !permissions.allows(&scan.keyspace, &scan.prefix, Access::Read) {
            prefixes = permissions.prefixes(&scan.keyspace, Access::Read);
            prefixes.retain(|prefix| prefix.starts_with(&scan.prefix));
        }
        let mut page = PageRead::default();
        while let Some(prefix) = prefixes.pop().filter(|_| scan.limit > 0) {
            page = self.last_page(&found, &prefix, scan)?;
            let (records, next) = &mut page;
            if next.is_none() && !records.is_empty() && !prefixes.is_empty() {
                *next = Some(position_before(&found, prefix));
            }
            if next.is_some() {
                break;
            }
        }
        Ok(Response::Page(page, self.view.published().token))
    }

    fn last_page(&self, found: &Found, prefix: &[u8], scan: &ScanRequest) -> Result<PageRead, Refusal> {
        let range = match found.kind {
            KeyspaceKind::Set => ScanRange::prefix(found.keyspace, &sets_prefix(prefix)),
            _ => ScanRange::prefix(found.keyspace, prefix),
        };
        // A page can end at an element of a set.
        let before = scan.after.clone().map(|after| match split_element(&after) {
            Some(_) => after,
            None => position_before(found, after),
        });
        let before = before.map(|before| RecordKey::new(found.keyspace, &before));
        let limit = (scan.limit as usize).min(PAGE_RECORDS_MAX);
        self.page(found, Remaining::Reverse(range, before), limit)
    }

    /// The last records of a range that are before a key, in descending order. It passes over removed records, as a
    /// forward scan does.
    pub(crate) fn last_records(
        &self,
        range: &ScanRange,
        mut before: Option<RecordKey>,
        budget: ScanBudget,
    ) -> Result<StoredPage, StateError> {
        let mut page = StoredPage::new(budget);
        loop {
            let keys = self.view.records.last_keys(range, before.as_ref(), LISTED_KEYS)?;
            before = keys.get(LISTED_KEYS - 1).cloned();
            for key in keys {
                let record = self.view.records.get_stored(&key)?;
                page.push(key, record);
                if page.is_full() {
                    return Ok(page);
                }
            }
            if before.is_none() {
                return Ok(page);
            }
        }
    }
}

/// The position before all records of a key.
fn position_before(found: &Found, key: Bytes) -> Bytes {
    if found.kind == KeyspaceKind::Set { elements_prefix(&key).into() } else { key }
}
