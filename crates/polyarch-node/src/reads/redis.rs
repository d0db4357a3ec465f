//! Native reads of a `redis` keyspace, which present it by logical key like an `lww` keyspace. They may scan.

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{FieldPath, Record};
use polyarch_model::api::admin::KeyspaceStats;
use polyarch_model::api::documents::RecordRead;
use polyarch_model::api::edit::{ExplainedField, Explanation, FieldOutcome};
use polyarch_model::api::response_size::{PAGE_BYTES, VIEW_BYTES, check_fits};
use polyarch_model::api::{RecordView, Refusal, Response, ScanRequest};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_redis::{Aborted, Component, Database, Invocation, Place, Transaction, Value};

use super::redis_source::{PublishedRecords, ReadError, Usage};
use super::{Reads, lifetime_at, render};
use crate::view::{Found, View};

impl Reads {
    pub(crate) fn get_redis(&self, found: &Found, key: &[u8]) -> Result<RecordView, Refusal> {
        let summary = with_database(&self.view, found.keyspace, |database| database.summary(key))?;
        let view = self.renderer(found).redis_key(&RecordKey::new(found.keyspace, key), &summary);
        check_fits(view.siblings.iter().map(|sibling| sibling.value.len()).sum()).map(|()| view)
    }

    pub(crate) fn explain_redis(&self, found: &Found, key: &[u8]) -> Result<Response, Refusal> {
        let components = with_database(&self.view, found.keyspace, |database| database.explain(key))?;
        let values = components.iter().flat_map(|component| &component.siblings);
        check_fits(values.map(|sibling| 2 * sibling.value.len() + VIEW_BYTES).sum())?;
        let (fields, token) = (components.into_iter().map(explained).collect(), self.view.published().token);
        Ok(Response::Explained(Box::new(Explanation { kind: found.kind, fields, token })))
    }

    pub(crate) fn redis_lifetime(&self, found: &Found, key: &[u8]) -> Result<Response, Refusal> {
        let deadline = with_database(&self.view, found.keyspace, |database| database.deadline(key))?;
        Ok(Response::Lifetime {
            lifetime: lifetime_at(deadline, self.view.expiry_clock()),
            token: self.view.published().token,
        })
    }

    pub(crate) fn scan_redis(&self, found: &Found, scan: &ScanRequest, limit: usize) -> Result<Response, Refusal> {
        let count = limit.max(1).to_string();
        let mut invocation =
            Invocation::new(["scan", "0", "count", &count].map(str::to_owned)).expect("it is a valid scan");
        invocation.set_prefixes(vec![scan.prefix.clone()]);
        scan.after.iter().for_each(|after| invocation.set_position(after.clone()));
        let Value::Page { items, mut next } =
            with_database(&self.view, found.keyspace, |database| database.run(&mut invocation))?
        else {
            unreachable!("a scan of keys returns a page");
        };
        let (mut records, mut bytes) = (Vec::<(Bytes, RecordRead)>::new(), 0);
        for key in items {
            let record = self.get_redis(found, &key).map_err(|refusal| match refusal {
                Refusal::RecordTooLong { len, max } => Refusal::RecordOfScanTooLong { key: key.clone(), len, max },
                other => other,
            })?;
            bytes += record.siblings.iter().map(|sibling| key.len() + sibling.value.len()).sum::<usize>();
            if let Some((last, _)) = records.last().filter(|_| bytes > PAGE_BYTES) {
                next = Some(last.clone());
                break;
            }
            records.extend((!record.siblings.is_empty()).then_some((key, record.into())));
        }
        Ok(Response::Page((records, next), self.view.published().token))
    }
}

/// The first time after `now_ms` at which a deadline changes a key, which may be [`NEVER`].
pub(crate) fn next_redis_deadline(view: &View, keyspace: KeyspaceId, key: &[u8], now_ms: u64) -> Result<u64, Refusal> {
    let mut usage = Usage::default();
    let source = PublishedRecords::new(view, Some(keyspace), &mut usage);
    let next = Transaction::read_only(now_ms).with(source, |database| database.next_expiry(key));
    Ok(next.map_err(ReadError::of_blocking_read)?.unwrap_or(NEVER))
}

/// The counts of one stored record. An element counts only its bytes and its conflict.
pub(crate) fn redis_stats(view: &View, key: &RecordKey, record: &Record) -> Result<KeyspaceStats, Refusal> {
    let mut stats = KeyspaceStats::default();
    let Some(place) = Place::parse(key.key()) else { return Ok(stats) };
    if place.element.is_none() {
        let Some(deadline) = with_database(view, key.keyspace(), |database| database.deadline(&place.key))? else {
            stats.expired_keys = 1;
            return Ok(stats);
        };
        (stats.keys, stats.expiring_keys) = (1, u64::from(deadline != NEVER));
    }
    // Most records have one value and no conflict, and need no read of their head.
    let is_contested = |record: &Record| polyarch_redis::as_listed(record).contested().next().is_some();
    let unexpired = is_contested(record).then(|| unexpired_redis_record(view, key, record)).transpose()?;
    let record = unexpired.as_ref().unwrap_or(record);
    let values: usize = record.siblings(&FieldPath::opaque()).iter().map(|sibling| sibling.value.len()).sum();
    stats.bytes = (place.element.map_or(place.key.len(), |(_, element)| element.len()) + values) as u64;
    stats.conflicting_keys = u64::from(is_contested(record));
    Ok(stats)
}

/// A stored record without its expired values. It is empty if its key is absent.
pub(crate) fn unexpired_redis_record(view: &View, key: &RecordKey, record: &Record) -> Result<Record, Refusal> {
    let Some(place) = Place::parse(key.key()) else { return Ok(Record::default()) };
    with_database(view, key.keyspace(), |database| database.unexpired(&place.key, record))
}

fn with_database<T>(
    view: &View,
    keyspace: KeyspaceId,
    read: impl FnOnce(&mut Database<'_>) -> Result<T, Aborted>,
) -> Result<T, Refusal> {
    let mut usage = Usage::default();
    let source = PublishedRecords::new(view, Some(keyspace), &mut usage);
    Transaction::read_only(view.expiry_clock()).with(source, read).map_err(ReadError::of_blocking_read)
}

fn explained(Component { path, rule, siblings, result }: Component) -> ExplainedField {
    let outcome = match result {
        None => FieldOutcome::Hidden,
        Some(value) if siblings.iter().all(|sibling| sibling.value == value) => FieldOutcome::Agreed(value),
        Some(value) => FieldOutcome::Merged(value),
    };
    ExplainedField {
        path,
        siblings: siblings.into_iter().map(render::view).collect(),
        outcome,
        rule: Some(rule.to_owned()),
    }
}
