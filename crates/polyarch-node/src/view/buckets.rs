//! Reads of the records in selected digest buckets.
//!
//! There is no index by bucket, so all records are read, at about 500,000 per second. The size of the result is
//! bounded, and only the requester waits for it.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{BufMut, Bytes, BytesMut};
use polyarch_model::api::{BucketPage, BucketScan, RecordOutline, Refusal};
use polyarch_model::limits::wire::{self, DIGEST_BUCKETS};
use polyarch_model::model::digest::Digest;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::replication::digest_diff::{BucketKeys, BucketReader, BucketsWanted};
use polyarch_store::state::{ScanBudget, ScanRange, StateError};
use tracing::warn;

use crate::view::View;

/// Bytes of records that are read for one page for a client. The page has no values, so it is usually much smaller.
const EXAMINED_BYTES: usize = 4 << 20;
/// Bytes after which a page for a client ends.
const PAGE_BYTES: usize = 1 << 20;
/// The approximate size of a sibling in a page, including its field.
const SIBLING_BYTES: usize = 48;
/// Siblings of one record that fit a frame.
const SIBLINGS_MAX: usize = wire::FRAME_BYTES_MAX / (2 * SIBLING_BYTES);

/// The keys of some buckets at one applied-set; `None` if more was applied meanwhile, a record cannot be read, or
/// `stop` is set.
pub(crate) fn keys_of(view: &View, wanted: BucketsWanted, stop: &AtomicBool) -> Option<BucketKeys> {
    let mut reader = BucketReader::new(wanted);
    let mut range = ScanRange::everything();
    while !stop.load(Ordering::Relaxed) {
        // Records are published together with their applied-set. If the set is the same before and after, the records
        // belong to it.
        let page = is_of(view, &reader).then(|| view.records.scan(&range, ScanBudget::PAGE))?;
        let page =
            page.inspect_err(|error| warn!(%error, "cannot read records for a comparison with a member")).ok()?;
        let has_room = page.records.iter().all(|(key, record)| reader.take(key, record));
        match page.records.last() {
            Some((last, _)) if has_room && page.is_full() => range = range.after(last.clone()),
            _ => return is_of(view, &reader).then(|| reader.finish()),
        }
    }
    None
}

fn is_of(view: &View, reader: &BucketReader) -> bool {
    *view.published().applied == *reader.applied()
}

/// A page of a client's scan.
///
/// # Errors
/// When a record cannot be read, or is too large for a response.
pub(crate) fn page(view: &View, scan: &BucketScan) -> Result<BucketPage, Refusal> {
    let limit = (scan.limit as usize).clamp(1, wire::OUTLINES_MAX);
    let found = view.records.scan(&range_of(scan)?, ScanBudget::new(limit, EXAMINED_BYTES));
    let found = found.map_err(|error: StateError| Refusal::Unreadable(error.to_string()))?;
    // After the records, so that the token includes them.
    let token = view.published().token;
    let is_last = !found.is_full();
    let wanted = Wanted::of(&scan.buckets);
    let (mut page, mut bytes) = (BucketPage { token, ..BucketPage::default() }, 0);
    for (key, record) in found.records {
        if bytes >= PAGE_BYTES {
            page.next = Some(Bytes::copy_from_slice(key.as_bytes()));
            return Ok(page);
        }
        page.examined += 1;
        page.next = (!is_last).then(|| successor(&key));
        if !wanted.has(Digest::bucket_of(&key)) || record.is_deleted() {
            continue;
        }
        let outline = RecordOutline::of(key, &record);
        let len = outline.siblings.len();
        if len > SIBLINGS_MAX {
            return Err(Refusal::TooManySiblings { siblings: len as u64, max: SIBLINGS_MAX as u64 });
        }
        let fields: usize = outline.siblings.iter().map(|s| SIBLING_BYTES + s.field.as_str().len()).sum();
        bytes += outline.key.as_bytes().len() + fields;
        page.records.push(outline);
    }
    Ok(page)
}

fn range_of(scan: &BucketScan) -> Result<ScanRange, Refusal> {
    match scan.from.is_empty() {
        true => Ok(ScanRange::everything()),
        false => RecordKey::from_bytes(scan.from.clone())
            .map(|from| ScanRange::everything().from(from))
            .ok_or_else(|| Refusal::Malformed("a bucket scan must start at a complete record key".into())),
    }
}

/// The smallest key after `key`.
fn successor(key: &RecordKey) -> Bytes {
    let mut bytes = BytesMut::with_capacity(key.as_bytes().len() + 1);
    bytes.extend_from_slice(key.as_bytes());
    bytes.put_u8(0);
    bytes.freeze()
}

/// The requested buckets; all, if the request lists none.
struct Wanted(Option<Vec<bool>>);

impl Wanted {
    fn of(buckets: &[u16]) -> Self {
        Self((!buckets.is_empty()).then(|| {
            let mut is_wanted = vec![false; DIGEST_BUCKETS];
            let known = buckets.iter().map(|bucket| usize::from(*bucket)).filter(|bucket| *bucket < DIGEST_BUCKETS);
            known.for_each(|bucket| is_wanted[bucket] = true);
            is_wanted
        }))
    }

    fn has(&self, bucket: usize) -> bool {
        self.0.as_ref().is_none_or(|is_wanted| is_wanted[bucket])
    }
}
