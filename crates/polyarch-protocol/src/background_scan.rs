//! Scans that the replica requests and the driver runs in the background, on the records that readers see.

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::document::{elements, sums};
use polyarch_crdt::{Record, expiry};
use polyarch_model::model::digest::record_hash;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::scan::{ScanBudget, ScanPage};
use polyarch_redis::{Part, Source, SourcePage, Transaction};

use crate::size_scan::{Recency, sizes};

/// One page of the sweeper. Unless it is behind, it examines at most ten pages a second.
const SWEEP_BUDGET: ScanBudget = ScanBudget::new(2_048, 4 << 20);
/// Receipts are small, and must be deleted as fast as clients write.
const RECEIPTS_BUDGET: ScanBudget = ScanBudget::new(16_384, 4 << 20);

/// A scan of the keys of one keyspace that begin with a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackgroundScan {
    pub(crate) id: u64,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) prefix: Bytes,
    pub(crate) after: Option<RecordKey>,
    pub(crate) goal: Goal,
}

/// What a scan looks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// In one page, the records that have a value.
    Live,
    /// In one page, the records that have [`expiry::garbage`] at this time, or unused marks or positions.
    Expired(u64),
    /// The digest of the whole range.
    Digest,
    /// In one page of a Redis database, the [`sizes`] of the keys at this time.
    Sizes(u64),
    /// In one page of heads, those that are at most this recent at this time.
    Evictable(Recency, u64),
}

/// The result of [`BackgroundScan::run`], for [`Input::Scanned`](crate::Input::Scanned).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scanned {
    pub(crate) id: u64,
    /// `None` if the records could not be read.
    pub(crate) found: Option<Found>,
    /// Only for [`Goal::Expired`].
    pub(crate) outlook: Option<PageOutlook>,
}

/// What will become of some records if nothing is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Outlook {
    /// When the first of them has garbage. It is 0 if one has some already.
    pub(crate) due_ms: u64,
    /// Whether they have only values and the markers of collections: no deadlines, marks or long names.
    pub(crate) is_plain: bool,
}

/// The [`Outlook`] of one page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PageOutlook {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) outlook: Outlook,
    pub(crate) is_last: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Found {
    /// The matching keys, and the last key examined unless the range has ended.
    Keys(Vec<RecordKey>, Option<RecordKey>),
    Digest(u128),
    /// With the last key examined, as for `Keys`.
    Sizes(Vec<(Recency, u64)>, Option<RecordKey>),
}

impl Outlook {
    /// That of no records.
    pub(crate) const PLAIN: Self = Self { due_ms: expiry::NEVER, is_plain: true };

    /// Includes further records.
    pub(crate) fn add(&mut self, other: Self) {
        self.due_ms = self.due_ms.min(other.due_ms);
        self.is_plain &= other.is_plain;
    }
}

impl BackgroundScan {
    /// Runs the scan. `read` returns a page of the records after a key, in key order, or `None` if it fails. The page may
    /// continue into the next keyspace. `get` returns one record, or `None` if it fails.
    pub fn run(
        &self,
        mut read: impl FnMut(&RecordKey, ScanBudget) -> Option<ScanPage<Arc<Record>>>,
        get: impl FnMut(&RecordKey) -> Option<Arc<Record>>,
    ) -> Scanned {
        let mut page = |after: Option<RecordKey>| self.page(after.as_ref(), &mut read);
        let found = match self.goal {
            Goal::Live => page(self.after.clone()).map(|page| keys(page, |_, record| !record.is_deleted())),
            Goal::Expired(now_ms) => {
                let (found, outlook) = self.find_garbage(&mut read, now_ms).unzip();
                return Scanned { id: self.id, found, outlook };
            }
            Goal::Digest => digest(page).map(Found::Digest),
            Goal::Sizes(now_ms) => page(self.after.clone())
                .and_then(|(records, next)| Some(Found::Sizes(sizes(&records, now_ms, get)?, next))),
            Goal::Evictable(cutoff, now_ms) => page(self.after.clone()).map(|page| {
                keys(page, |key, head| Recency::of(key, head, now_ms).is_some_and(|recency| recency <= cutoff))
            }),
        };
        Scanned { id: self.id, found, outlook: None }
    }

    /// The keyspace that is scanned.
    pub fn keyspace(&self) -> KeyspaceId {
        self.keyspace
    }

    fn find_garbage(
        &self,
        read: &mut impl FnMut(&RecordKey, ScanBudget) -> Option<ScanPage<Arc<Record>>>,
        now_ms: u64,
    ) -> Option<(Found, PageOutlook)> {
        let (records, next) = self.page(self.after.as_ref(), read)?;
        let outlooks = if self.keyspace.is_redis() {
            redis_outlooks(&records, Elements(self.keyspace, read), now_ms)?
        } else {
            records.iter().map(|(_, record)| outlook_of(record, now_ms)).collect()
        };
        let mut page = PageOutlook { keyspace: self.keyspace, outlook: Outlook::PLAIN, is_last: next.is_none() };
        let mut keys = Vec::new();
        for ((key, _), outlook) in records.into_iter().zip(outlooks) {
            page.outlook.add(outlook);
            if outlook.due_ms == 0 {
                keys.push(key);
            }
        }
        Some((Found::Keys(keys, next), page))
    }

    fn page(
        &self,
        after: Option<&RecordKey>,
        read: &mut impl FnMut(&RecordKey, ScanBudget) -> Option<ScanPage<Arc<Record>>>,
    ) -> Option<Page> {
        // No key is empty, so the prefix itself is before the first key.
        let start = RecordKey::new(self.keyspace, &self.prefix);
        let budget = if self.keyspace == KeyspaceId::RECEIPTS { RECEIPTS_BUDGET } else { SWEEP_BUDGET };
        let page = read(after.unwrap_or(&start), budget)?;
        let is_in_range = |key: &RecordKey| key.as_bytes().starts_with(start.as_bytes());
        let next = page.records.last().map(|(key, _)| key.clone()).filter(|last| page.is_full() && is_in_range(last));
        Some((page.records.into_iter().take_while(|(key, _)| is_in_range(key)).collect(), next))
    }
}

/// Records, and the key after which the next page begins.
type Page = (Vec<(RecordKey, Arc<Record>)>, Option<RecordKey>);

fn keys((records, next): Page, matches: impl Fn(&RecordKey, &Record) -> bool) -> Found {
    Found::Keys(records.into_iter().filter(|(key, record)| matches(key, record)).map(|(key, _)| key).collect(), next)
}

fn outlook_of(record: &Record, now_ms: u64) -> Outlook {
    if !elements::garbage(record, &|_| true).is_empty() {
        return Outlook { due_ms: 0, is_plain: false };
    }
    if !record.has_expiry() {
        return Outlook { is_plain: !sums::has_marks(record), ..Outlook::PLAIN };
    }
    let due_ms = if expiry::garbage(record, now_ms).is_empty() { expiry::next_deadline(record, now_ms) } else { 0 };
    Outlook { due_ms, is_plain: false }
}

fn redis_outlooks(records: &[(RecordKey, Arc<Record>)], elements: impl Source, now_ms: u64) -> Option<Vec<Outlook>> {
    let is_plain_part = |part: Part| part.is_content() || matches!(part, Part::Marker(_));
    let outlooks = Transaction::read_only(now_ms).with(elements, |database| {
        let mut outlooks = Vec::with_capacity(records.len());
        for (key, record) in records {
            let is_plain = record.fields().iter().all(|field| Part::of(field.path()).is_some_and(is_plain_part));
            outlooks.push(Outlook { due_ms: database.garbage_due_ms(key.key(), record)?, is_plain });
        }
        Ok(outlooks)
    });
    outlooks.ok()
}

/// The hash fields and set members of a `redis` keyspace, for finding empty collections.
struct Elements<F>(KeyspaceId, F);

impl<F: FnMut(&RecordKey, ScanBudget) -> Option<ScanPage<Arc<Record>>>> Source for Elements<F> {
    type Error = ();

    /// The search for garbage has its heads already, and reads no single record.
    fn get(&mut self, _: &[u8]) -> Result<Record, ()> {
        Err(())
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, ()> {
        // The prefix is itself the key of the empty element. Without its last byte, it precedes that key directly.
        let after = after.unwrap_or(&prefix[..prefix.len().saturating_sub(1)]);
        let mut page = self.1(&RecordKey::new(self.0, after), ScanBudget::new(limit, 1 << 20)).ok_or(())?;
        let read = page.records.len();
        page.records.retain(|(key, _)| key.keyspace() == self.0 && key.key().starts_with(prefix));
        Ok(SourcePage { has_more: page.is_full() && page.records.len() == read, ..page.into() })
    }

    fn reserve(&mut self, _: usize) -> Result<(), ()> {
        Ok(())
    }
}

fn digest(mut page: impl FnMut(Option<RecordKey>) -> Option<Page>) -> Option<u128> {
    let (mut sum, mut after) = (0_u128, None);
    loop {
        let (records, next) = page(after)?;
        sum = records.iter().fold(sum, |sum, (key, record)| sum.wrapping_add(record_hash(key, record)));
        if next.is_none() {
            return Some(sum);
        }
        after = next;
    }
}
