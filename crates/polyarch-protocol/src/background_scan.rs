//! Scans that the replica requests and the driver runs in the background, on the records that readers see.

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::document::sums;
use polyarch_crdt::{Record, expiry, register};
use polyarch_model::model::digest::record_hash;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::scan::{ScanBudget, ScanPage};
use polyarch_redis::{Part, Source, SourcePage, Transaction};

use crate::horizon::{self, Holds, KeyList};
use crate::size_scan::{Recency, sizes};

/// One page of the sweeper. Unless it is behind, it examines at most ten pages a second.
const SWEEP_BUDGET: ScanBudget = ScanBudget::new(SWEEP_RECORDS, 4 << 20);
pub(crate) const SWEEP_RECORDS: usize = 2_048;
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Goal {
    /// In one page, the records that have a value.
    Live,
    /// In one page, the records that have garbage.
    Garbage(GarbageSearch),
    /// The [`KeyList`] of the whole range.
    Keys,
    /// The digest of the whole range.
    Digest,
    /// In one page of a Redis database, the [`sizes`] of the keys at this time.
    Sizes(u64),
    /// In one page of heads, those that are at most this recent at this time.
    Evictable(Recency, u64),
}

/// What counts as garbage in a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GarbageSearch {
    /// The time by which values have expired.
    pub(crate) now_ms: u64,
    /// The members that are away. What they hold back is not found.
    pub(crate) holds: Holds,
    /// If it is set, the page consists of these keys.
    pub(crate) only: Option<Vec<RecordKey>>,
}

/// Whether the sweeper can delete a part of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Finding {
    Nothing,
    Garbage,
    /// It could if no member were away.
    Held,
}

/// The result of [`BackgroundScan::run`], for [`Input::Scanned`](crate::Input::Scanned).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scanned {
    pub(crate) id: u64,
    /// `None` if the records could not be read.
    pub(crate) found: Option<Found>,
    /// Only for [`Goal::Garbage`].
    pub(crate) outlook: Option<PageOutlook>,
}

/// What will become of some records if nothing is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Outlook {
    /// When the first of them has garbage, apart from markers and from what is held back. It is 0 if one has some already.
    pub(crate) due_ms: u64,
    /// Whether they have only values and markers: no deadlines, marks or long names.
    pub(crate) is_plain: bool,
    /// Whether a member that is away holds back some of their garbage.
    pub(crate) is_held: bool,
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
    List(KeyList),
    /// With the last key examined, as for `Keys`.
    Sizes(Vec<(Recency, u64)>, Option<RecordKey>),
}

impl Outlook {
    /// That of no records.
    pub(crate) const PLAIN: Self = Self { due_ms: expiry::NEVER, is_plain: true, is_held: false };

    /// Includes further records.
    pub(crate) fn add(&mut self, other: Self) {
        self.due_ms = self.due_ms.min(other.due_ms);
        self.is_plain &= other.is_plain;
        self.is_held |= other.is_held;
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
            Goal::Garbage(ref search) => {
                let page = match &search.only {
                    Some(keys) => listed_page(keys, get),
                    None => page(self.after.clone()),
                };
                let (found, outlook) = page.and_then(|page| self.find_garbage(page, search, &mut read)).unzip();
                return Scanned { id: self.id, found, outlook };
            }
            Goal::Keys => key_list(page).map(Found::List),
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
        (records, next): Page,
        search: &GarbageSearch,
        read: &mut impl FnMut(&RecordKey, ScanBudget) -> Option<ScanPage<Arc<Record>>>,
    ) -> Option<(Found, PageOutlook)> {
        let findings = if self.keyspace.is_redis() {
            redis_findings(&records, self.keyspace, read, search)?
        } else {
            records.iter().map(|(key, record)| finding_of(key, record, search)).collect()
        };
        let is_last = next.is_none() || search.only.is_some();
        let mut page = PageOutlook { keyspace: self.keyspace, outlook: Outlook::PLAIN, is_last };
        let mut keys = Vec::new();
        for ((key, _), (finding, outlook)) in records.into_iter().zip(findings) {
            page.outlook.add(Outlook { is_held: finding == Finding::Held, ..outlook });
            if finding == Finding::Garbage {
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

/// The records of some keys. More may follow if they fill a page.
fn listed_page(keys: &[RecordKey], mut get: impl FnMut(&RecordKey) -> Option<Arc<Record>>) -> Option<Page> {
    let mut records = Vec::new();
    for key in keys {
        let record = get(key)?;
        // The others have been written again, and a page of them could be very large.
        if register::has_own_forms(&record) && register::Register::at(&record, 0).is_absent() {
            records.push((key.clone(), record));
        }
    }
    Some((records, keys.last().filter(|_| keys.len() == SWEEP_RECORDS).cloned()))
}

fn finding_of(key: &RecordKey, record: &Record, search: &GarbageSearch) -> (Finding, Outlook) {
    let finding = if horizon::garbage(record, search.now_ms, &|_| true).is_empty() {
        Finding::Nothing
    } else if search.holds.horizon(key).is_some_and(|horizon| horizon.garbage(record).is_empty()) {
        Finding::Held
    } else {
        Finding::Garbage
    };
    // The sweeper remembers the keys of markers, so they need no further scan.
    if !record.has_expiry() && register::has_own_forms(record) {
        return (finding, Outlook::PLAIN);
    }
    let due_ms = match finding {
        Finding::Garbage => 0,
        _ if record.has_expiry() => expiry::next_deadline(record, search.now_ms),
        _ => expiry::NEVER,
    };
    let is_plain = finding == Finding::Nothing && !record.has_expiry() && !sums::has_marks(record);
    (finding, Outlook { due_ms, is_plain, ..Outlook::PLAIN })
}

fn redis_findings(
    records: &[(RecordKey, Arc<Record>)],
    keyspace: KeyspaceId,
    read: &mut impl FnMut(&RecordKey, ScanBudget) -> Option<ScanPage<Arc<Record>>>,
    search: &GarbageSearch,
) -> Option<Vec<(Finding, Outlook)>> {
    let due_times = Transaction::read_only(search.now_ms).with(Elements(keyspace, &mut *read), |database| {
        records.iter().map(|(key, record)| database.garbage_due_ms(key.key(), record)).collect::<Result<Vec<_>, _>>()
    });
    let is_plain_part = |part: Part| part.is_content() || matches!(part, Part::Marker(_) | Part::ScoreFlag(_));
    let mut findings = Vec::with_capacity(records.len());
    for ((key, record), mut due_ms) in records.iter().zip(due_times.ok()?) {
        let mut finding = if due_ms == 0 { Finding::Garbage } else { Finding::Nothing };
        if let Some(horizon) = search.holds.horizon(key).filter(|_| due_ms == 0) {
            let is_confirmed =
                record.fields().iter().flat_map(|field| field.siblings()).all(|one| horizon.confirms(one));
            let mut earlier = Transaction::read_only(horizon.expired_by_ms);
            let elements = Elements(keyspace, &mut *read);
            if !is_confirmed || earlier.with(elements, |database| database.garbage_due_ms(key.key(), record)).ok()? > 0
            {
                finding = Finding::Held;
                due_ms = expiry::NEVER;
            }
        }
        let is_plain = record.fields().iter().all(|field| Part::of(field.path()).is_some_and(is_plain_part));
        findings.push((finding, Outlook { due_ms, is_plain, ..Outlook::PLAIN }));
    }
    Some(findings)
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

fn key_list(mut page: impl FnMut(Option<RecordKey>) -> Option<Page>) -> Option<KeyList> {
    let mut hashes = Vec::new();
    let mut after = None;
    loop {
        let (records, next) = page(after)?;
        // The elements of a Redis collection are adjacent, and have one hash.
        let mut of_page: Vec<u64> = records.iter().map(|(key, _)| KeyList::hash(key)).collect();
        of_page.dedup();
        hashes.append(&mut of_page);
        if next.is_none() {
            return Some(KeyList::new(hashes));
        }
        after = next;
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
