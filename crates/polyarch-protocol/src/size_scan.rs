//! What the background scans of a database with a size limit compute from a page of its records.

use std::sync::Arc;

use polyarch_crdt::{Hlc, Record};
use polyarch_model::model::keyspace::RecordKey;
use polyarch_redis::{Place, has_expired, last_write};
use xxhash_rust::xxh3::xxh3_64;

/// A key's place in the order of eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Recency {
    pub(crate) written: Hlc,
    /// Orders the keys of one write set, which can be a large part of a small database.
    pub(crate) key_hash: u64,
}

impl Recency {
    /// `None` if the key is deleted. Keys that have expired by `now_ms` come first, because the sweeper can keep them for long.
    pub(crate) fn of(head_key: &RecordKey, head: &Record, now_ms: u64) -> Option<Self> {
        let last = last_write(head)?;
        let written = if has_expired(head, now_ms) { Hlc::default() } else { last };
        Some(Self { written, key_hash: xxh3_64(head_key.key()) })
    }
}

/// The bytes of a page, for each key that has records in it. `get` reads the heads of collections, and returns `None` if it
/// fails.
pub(crate) fn sizes(
    records: &[(RecordKey, Arc<Record>)],
    now_ms: u64,
    mut get: impl FnMut(&RecordKey) -> Option<Arc<Record>>,
) -> Option<Vec<(Recency, u64)>> {
    let mut keys: Vec<(RecordKey, Option<Recency>, u64)> = Vec::new();
    for (key, record) in records.iter().filter(|(_, record)| !record.is_deleted()) {
        let Some(place) = Place::parse(key.key()) else { continue };
        let head_key = RecordKey::new(key.keyspace(), &Place::head(&place.key));
        let bytes = (key.key().len() + record.encoded_bytes()) as u64;
        if let Some((_, _, sum)) = keys.last_mut().filter(|(last, ..)| *last == head_key) {
            *sum += bytes;
            continue;
        }
        let head = if place.element.is_some() { get(&head_key)? } else { record.clone() };
        let recency = Recency::of(&head_key, &head, now_ms);
        keys.push((head_key, recency, bytes));
    }
    Some(keys.into_iter().filter_map(|(_, recency, bytes)| Some((recency?, bytes))).collect())
}
