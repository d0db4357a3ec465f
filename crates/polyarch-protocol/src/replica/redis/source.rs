//! The staged records as the source of a Redis transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::{Record, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::api::redis::{Commands, ReplyBytes};
use polyarch_model::limits::RedisLimits;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::scan::ScanBudget;
use polyarch_model::storage::{Storage, StorageError};
use polyarch_redis::{Held, Indexes, Source, SourcePage};

use super::IndexCache;
use super::limits::{TimeLimit, check_held};
use crate::replica::coordination::Proposals;

/// The most records of a read that need not delay all writes, because it has a fallback.
const RECORDS_BEFORE_FALLBACK: usize = 200_000;
/// The records between two readings of the clock.
const TIMED_RECORDS: usize = 1_024;
/// A request that has read this many records is not postponed, because it would have to read them again.
const REPEATED_RECORDS_MAX: usize = 65_536;
/// A record counts once more for each of these that it has.
const RECORD_BYTES: usize = 4 << 10;
/// The most work in one step that no clock can interrupt, such as the match of a pattern.
const STEP_BYTES_MAX: usize = 1 << 30;
const PAGE_BYTES: usize = 1 << 20;
/// A request can always add this many records to indexes, so small collections never wait for a large one.
const PROMPT_INDEX_RECORDS: usize = 512;

/// What one request has read so far.
#[derive(Debug, Default)]
pub(super) struct Usage {
    /// Whether the time limit applies. A single write must succeed on a collection of any size.
    pub(super) limits_reads: bool,
    /// Whether the request can run again later, when more of an index can be built.
    pub(super) can_postpone: bool,
    /// Whether the source has failed for that reason.
    pub(super) is_postponed: bool,
    /// What the request's transactions in other databases hold.
    pub(super) held_elsewhere: Held,
    has_fallback: bool,
    time_limit: Option<TimeLimit>,
    /// The first reading of the clock. Most requests never read it.
    started: Option<Duration>,
    records: usize,
    indexed_records: usize,
    reply_bytes: ReplyBytes,
}

impl Usage {
    pub(super) fn of(request: &Commands, time_limit: Option<TimeLimit>) -> Self {
        Self { time_limit, has_fallback: request.has_fallback, reply_bytes: request.reply_bytes(), ..Self::default() }
    }

    fn is_overdue(&mut self) -> bool {
        let Some(TimeLimit { max, clock }) = &self.time_limit else { return false };
        let now = clock();
        now.saturating_sub(*self.started.get_or_insert(now)) > *max
    }

    /// Whether the request has added many records to indexes, and can run again at little cost.
    pub(super) fn has_built_index(&self) -> bool {
        self.can_postpone && self.indexed_records >= PROMPT_INDEX_RECORDS && self.records < REPEATED_RECORDS_MAX
    }
}

pub(super) struct Staged<'a, S> {
    storage: &'a mut S,
    proposals: Option<&'a Proposals>,
    /// `None` for a database that does not exist yet.
    keyspace: Option<KeyspaceId>,
    usage: &'a mut Usage,
    indexes: Option<&'a mut IndexCache>,
}

impl<'a, S> Staged<'a, S> {
    pub(super) fn new(storage: &'a mut S, keyspace: Option<KeyspaceId>, usage: &'a mut Usage) -> Self {
        Self { storage, proposals: None, keyspace, usage, indexes: None }
    }

    /// Puts the leader's proposals on top of the staged records.
    pub(super) fn with_proposals(self, proposals: Option<&'a Proposals>) -> Self {
        Self { proposals, ..self }
    }

    /// After a transaction that writes, the caller must [refresh](IndexCache::refresh) the indexes.
    pub(super) fn with_indexes(self, indexes: &'a mut IndexCache) -> Self {
        Self { indexes: Some(indexes), ..self }
    }

    fn count(&mut self, bytes: impl FnOnce() -> usize) -> Result<(), Refusal> {
        if !self.usage.limits_reads {
            return Ok(());
        }
        let before = self.usage.records;
        let bytes = bytes();
        self.usage.records += 1 + bytes / RECORD_BYTES;
        let is_timed = self.usage.records / TIMED_RECORDS > before / TIMED_RECORDS;
        let falls_back = self.usage.has_fallback && self.usage.records > RECORDS_BEFORE_FALLBACK;
        if falls_back || bytes > STEP_BYTES_MAX || (is_timed && self.usage.is_overdue()) {
            return Err(Refusal::TransactionTooLarge { records_max: before as u64 });
        }
        Ok(())
    }
}

impl<S: Storage> Staged<'_, S> {
    fn page(
        &mut self,
        keyspace: KeyspaceId,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<SourcePage, Refusal> {
        let page = self.storage.page(keyspace, prefix, after, ScanBudget::new(limit, PAGE_BYTES));
        let stored = page.map_err(unreadable)?.into();
        match self.proposals.filter(|_| !seeded_bug("scan-ignores-proposals")) {
            Some(proposals) => Ok(overlay(stored, proposals.records(keyspace, prefix, after), limit)),
            None => Ok(stored),
        }
    }
}

impl<S: Storage> Source for Staged<'_, S> {
    type Error = Refusal;

    fn get(&mut self, key: &[u8]) -> Result<Record, Refusal> {
        let record = match self.keyspace {
            Some(keyspace) => read(self.storage, self.proposals, &RecordKey::new(keyspace, key)).map_err(unreadable)?,
            None => Record::default(),
        };
        self.count(|| key.len() + record.encoded_bytes()).map(|()| record)
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, Refusal> {
        let Some(keyspace) = self.keyspace else { return Ok(SourcePage::default()) };
        let page = self.page(keyspace, prefix, after, limit)?;
        page.records.iter().try_for_each(|(_, record)| self.count(|| record.encoded_bytes()))?;
        Ok(page)
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.usage.reply_bytes.add(bytes)
    }

    fn reserved_total(&mut self) -> Option<&mut usize> {
        Some(self.usage.reply_bytes.total_mut())
    }

    fn check_held(&mut self, mut held: Held) -> Result<(), Refusal> {
        held.records += self.usage.held_elsewhere.records;
        held.bytes += self.usage.held_elsewhere.bytes;
        check_held(held)
    }

    fn check_string(&mut self, len: usize) -> Result<(), Refusal> {
        let max = RedisLimits::MAX.value_bytes_max;
        if len > max { Err(Refusal::ValueTooLong { len: len as u64, max: max as u64 }) } else { Ok(()) }
    }

    fn count_work(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.count(|| bytes)
    }

    fn indexes(&mut self) -> Option<&mut Indexes> {
        Some(self.indexes.as_mut()?.of(self.keyspace?))
    }

    fn scan_for_index(
        &mut self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
        can_postpone: bool,
    ) -> Result<SourcePage, Refusal> {
        let (Some(keyspace), Some(indexes)) = (self.keyspace, &self.indexes) else {
            return self.scan(prefix, after, limit);
        };
        let is_paced = can_postpone && self.usage.has_built_index();
        if is_paced && !indexes.can_build() {
            self.usage.is_postponed = true;
            return Err(Refusal::Busy);
        }
        let page = self.page(keyspace, prefix, after, limit)?;
        let records =
            page.records.iter().map(|(key, record)| 1 + (key.len() + record.encoded_bytes()) / RECORD_BYTES).sum();
        self.usage.indexed_records += records;
        if is_paced && let Some(indexes) = &mut self.indexes {
            indexes.count_built(records);
        }
        Ok(page)
    }
}

/// A record as it is once the proposals are committed.
pub(super) fn read(
    storage: &mut impl Storage,
    proposals: Option<&Proposals>,
    key: &RecordKey,
) -> Result<Record, StorageError> {
    match proposals.and_then(|proposals| proposals.record(key)) {
        Some(record) => Ok(record.clone()),
        None => storage.record(key),
    }
}

/// Merges a stored page with the proposed records that follow the same position.
fn overlay<'a>(
    stored: SourcePage,
    proposed: impl Iterator<Item = (&'a RecordKey, &'a Record)>,
    limit: usize,
) -> SourcePage {
    let end = stored.records.last().filter(|_| stored.has_more).map(|(last, _)| last.clone());
    let within_page = proposed.take_while(|(key, _)| end.as_ref().is_none_or(|end| key.key() <= &end[..]));
    let mut proposed = within_page.take(limit.saturating_add(1)).peekable();
    if proposed.peek().is_none() {
        return stored;
    }
    let mut records: BTreeMap<Bytes, Record> = stored.records.into_iter().collect();
    records.extend(proposed.map(|(key, record)| (key.key_bytes(), record.clone())));
    SourcePage {
        has_more: stored.has_more || records.len() > limit,
        records: records.into_iter().take(limit).collect(),
    }
}

fn unreadable(error: StorageError) -> Refusal {
    Refusal::Unreadable(error.into_reason())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixture::record;

    /// Each key with its value, and `...` if more may follow.
    fn merged(stored: &str, has_more: bool, proposed: &str, limit: usize) -> String {
        let records = stored.bytes().map(|key| (vec![key].into(), record("s".into()))).collect();
        let proposed: Vec<_> =
            proposed.bytes().map(|key| (RecordKey::new(KeyspaceId::SYSTEM, &[key]), record("p".into()))).collect();
        let page = overlay(SourcePage { records, has_more }, proposed.iter().map(|(key, one)| (key, one)), limit);
        let shown = page.records.iter().map(|(key, record)| {
            format!("{}={} ", key.escape_ascii(), record.fields()[0].siblings()[0].value.escape_ascii())
        });
        shown.chain(page.has_more.then(|| "...".to_owned())).collect()
    }

    #[test]
    fn proposals_replace_and_join_the_records_of_a_page_but_do_not_skip_any() {
        assert_eq!(merged("bd", false, "ade", 9), "a=p b=s d=p e=p ");
        assert_eq!(merged("bd", true, "ae", 9), "a=p b=s d=s ...");
        assert_eq!(merged("bd", false, "ace", 2), "a=p b=s ...");
        assert_eq!(merged("", false, "abc", 2), "a=p b=p ...");
    }
}
