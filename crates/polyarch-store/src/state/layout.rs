//! The layout of records in every on-disk backend. A record's key is `r` followed by the bytes of its [`RecordKey`].
//! Its value is a version byte (1) followed by the record in postcard.
//!
//! Records whose keys are too long for the backend are stored together in a *bundle*, under the longest key prefix that
//! fits. `bundle.rs` has the format.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use polyarch_crdt::{Record, append_encoded};
use polyarch_model::model::keyspace::RecordKey;
use serde::{Deserialize, Serialize};

use super::bundle::{Packer, Unpacked};
use super::{
    BatchEntry, BatchRecord, ScanBudget, ScanPage, ScanRange, StateError, StoredPage, StoredRecord, WeightVisitor,
};

/// Distinguishes the keys of records from the key of the metadata.
pub(super) const RECORD_PREFIX: u8 = b'r';
pub(super) const VERSION: u8 = StoredRecord::VERSION;

/// The mapping of records to a backend's keys and values.
pub(super) struct Layout {
    /// The most bytes of a record's key that fit in a backend key.
    pub(super) key_bytes_max: usize,
}

impl Layout {
    /// Splits a record's key into the part that is in the backend key and, for a record in a bundle, the suffix.
    fn parted<'a>(&self, key: &'a RecordKey) -> (&'a [u8], Option<&'a [u8]>) {
        let bytes = key.as_bytes();
        match bytes.split_at_checked(self.key_bytes_max) {
            Some((head, rest)) => (head, Some(rest)),
            None => (bytes, None),
        }
    }

    /// The backend key under which a record is stored.
    pub(super) fn place(&self, key: &RecordKey) -> Vec<u8> {
        place(self.parted(key).0)
    }

    /// The record, if the value under its backend key contains it.
    pub(super) fn record(&self, key: &RecordKey, value: &[u8]) -> Result<Option<Record>, StateError> {
        match self.parted(key).1 {
            None => decode_record(key, value).map(Some),
            Some(rest) => Unpacked::of(value)?.get(rest)?.map(|value| decode_record(key, value)).transpose(),
        }
    }

    /// Like [`Layout::record`], without decoding it.
    pub(super) fn stored(&self, key: &RecordKey, value: &[u8]) -> Result<Option<StoredRecord>, StateError> {
        let copy = |value: &[u8]| StoredRecord::Encoded(value.into());
        match self.parted(key).1 {
            None => Ok(Some(copy(value))),
            Some(rest) => Ok(Unpacked::of(value)?.get(rest)?.map(copy)),
        }
    }

    /// Calls `write` in key order with each backend key that a sorted batch changes and its new value, which is `None`
    /// if nothing remains. `held` returns the current value.
    pub(super) fn write<V: AsRef<[u8]>>(
        &self,
        mut batch: &[BatchEntry],
        held: impl Fn(&[u8]) -> Result<Option<V>, StateError>,
        mut write: impl FnMut(Vec<u8>, Option<&[u8]>) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let (mut buffer, mut packer) = (Vec::new(), Packer::default());
        while let [(key, record), others @ ..] = batch {
            let (head, rest) = self.parted(key);
            let is_alike = |(other, _): &&BatchEntry| rest.is_some() && other.as_bytes().starts_with(head);
            let alike;
            (alike, batch) = batch.split_at(1 + others.iter().take_while(is_alike).count());
            let place = place(head);
            let value = match (rest, record) {
                (None, None) => None,
                (None, Some(BatchRecord::Encoded(bytes))) => Some(&bytes[..]),
                (None, Some(BatchRecord::Decoded(record))) => {
                    buffer.clear();
                    encode(record, &mut buffer);
                    Some(&buffer[..])
                }
                (Some(_), _) => {
                    changed_bundle(held(&place)?.as_ref().map(AsRef::as_ref), alike, head.len(), &mut packer)?
                }
            };
            write(place, value)?;
        }
        Ok(())
    }

    /// The backend key at which a scan begins.
    pub(super) fn first(&self, range: &ScanRange) -> Vec<u8> {
        match range.start() {
            Bound::Included(key) | Bound::Excluded(key) => self.place(key),
            Bound::Unbounded => vec![RECORD_PREFIX],
        }
    }

    /// The first backend key after all those with the prefix of `range`, but not before [`Layout::first`].
    pub(super) fn end(&self, range: &ScanRange) -> Vec<u8> {
        let mut end = place(&range.prefix[..range.prefix.len().min(self.key_bytes_max)]);
        while end.pop_if(|last| *last == u8::MAX).is_some() {}
        *end.last_mut().expect("the record prefix remains") += 1;
        end.max(self.first(range))
    }

    /// The backend keys that can hold the keys of `range` that are less than `before`.
    pub(super) fn places_before(
        &self,
        range: &ScanRange,
        before: Option<&RecordKey>,
    ) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
        let first = self.first(range);
        let end = self.end(range);
        let end = match before.map(|before| self.place(before)) {
            // The bundle of `before` can also have smaller keys. No key after it may fit the backend.
            Some(last) if last < end => Bound::Included(last.max(first.clone())),
            _ => Bound::Excluded(end),
        };
        (Bound::Included(first), end)
    }

    /// [`StateStore::last_keys`](super::StateStore::last_keys) over the backend's entries of [`Layout::places_before`],
    /// in descending order.
    pub(super) fn last_keys<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        range: &ScanRange,
        before: Option<&RecordKey>,
        limit: usize,
        mut entries: impl Iterator<Item = Result<(K, V), StateError>>,
    ) -> Result<Vec<RecordKey>, StateError> {
        let is_wanted = |key: &RecordKey| range.reaches(key.as_bytes()) && before.is_none_or(|before| key < before);
        let mut keys = Vec::new();
        while keys.len() < limit
            && let Some(entry) = entries.next()
        {
            let (place, value) = entry?;
            let head = head_at(place.as_ref())?;
            if self.parted(&head).1.is_none() {
                keys.extend(Some(head).filter(is_wanted));
                continue;
            }
            let bundle = Unpacked::of(value.as_ref())?;
            keys.extend(bundle.entries()?.iter().rev().map(|(rest, _)| whole_key(&head, rest)).filter(is_wanted));
        }
        keys.truncate(limit);
        Ok(keys)
    }

    /// The first records of `range` up to `budget`, read from the backend's entries from [`Layout::first`] on.
    pub(super) fn scan<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        range: &ScanRange,
        budget: ScanBudget,
        entries: impl Iterator<Item = Result<(K, V), StateError>>,
    ) -> Result<ScanPage<Record>, StateError> {
        let mut found = ScanPage::new(budget);
        if !found.is_full() {
            self.walk(range, entries, |key, value| {
                let record = decode_record(&key, value.bytes())?;
                found.push(key, record);
                Ok(if found.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
        }
        Ok(found)
    }

    /// Like [`Layout::scan`], without decoding or copying them.
    pub(super) fn scan_stored<K: AsRef<[u8]>, V: AsRef<[u8]> + Send + 'static>(
        &self,
        range: &ScanRange,
        budget: ScanBudget,
        entries: impl Iterator<Item = Result<(K, V), StateError>>,
    ) -> Result<StoredPage, StateError> {
        let mut found = StoredPage::new(budget);
        if !found.is_full() {
            self.walk(range, entries, |key, value| {
                let record = match value {
                    Visited::Alone(value) => StoredRecord::Shared(Bytes::from_owner(value)),
                    Visited::InBundle(bytes) => StoredRecord::Encoded(bytes.into()),
                };
                found.push(key, record);
                Ok(if found.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
        }
        Ok(found)
    }

    /// [`StateStore::weigh`](super::StateStore::weigh) over the backend's entries from [`Layout::first`] on. `len`
    /// returns the length of the record that a value represents.
    pub(super) fn weigh<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        range: &ScanRange,
        entries: impl Iterator<Item = Result<(K, V), StateError>>,
        len: impl Fn(&[u8]) -> usize,
        visit: &mut WeightVisitor<'_>,
    ) -> Result<(), StateError> {
        self.walk(range, entries, |key, value| {
            let bytes = key.as_bytes().len() + len(value.bytes());
            Ok(visit(key, bytes))
        })
    }

    /// Calls `visit` with each key of `range` and its encoded record, until it breaks.
    fn walk<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        range: &ScanRange,
        entries: impl Iterator<Item = Result<(K, V), StateError>>,
        mut visit: impl FnMut(RecordKey, Visited<'_, V>) -> Result<ControlFlow<()>, StateError>,
    ) -> Result<(), StateError> {
        let mut has_started = false;
        let mut is_last = |key: RecordKey, value: Visited<'_, V>| {
            has_started = has_started || !range.starts_after(&key);
            Ok(has_started && (!range.reaches(key.as_bytes()) || visit(key, value)?.is_break()))
        };
        for entry in entries {
            let (place, value) = entry?;
            let head = head_at(place.as_ref())?;
            if self.parted(&head).1.is_none() {
                if is_last(head, Visited::Alone(value))? {
                    return Ok(());
                }
                continue;
            }
            if !range.reaches_some(head.as_bytes()) {
                return Ok(());
            }
            for (rest, value) in Unpacked::of(value.as_ref())?.entries()? {
                if is_last(whole_key(&head, rest), Visited::InBundle(value))? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// An encoded record that a scan has found.
enum Visited<'a, V> {
    Alone(V),
    InBundle(&'a [u8]),
}

impl<V: AsRef<[u8]>> Visited<'_, V> {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Alone(value) => value.as_ref(),
            Self::InBundle(bytes) => bytes,
        }
    }
}

/// The backend key for a record's key or for a prefix of it.
fn place(head: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + head.len());
    bytes.push(RECORD_PREFIX);
    bytes.extend_from_slice(head);
    bytes
}

fn head_at(place: &[u8]) -> Result<RecordKey, StateError> {
    let head = place.get(1..).and_then(RecordKey::from_bytes);
    head.ok_or_else(|| StateError::Damaged("a record's key is too short".into()))
}

fn whole_key(head: &RecordKey, rest: &[u8]) -> RecordKey {
    RecordKey::from_bytes([head.as_bytes(), rest].concat()).expect("it is longer than its beginning")
}

/// A bundle with some of its records changed; `None` if none remain. `head_len` is the length of the key prefix that
/// the bundle does not store.
fn changed_bundle<'a>(
    held: Option<&[u8]>,
    changes: &[BatchEntry],
    head_len: usize,
    packer: &'a mut Packer,
) -> Result<Option<&'a [u8]>, StateError> {
    let held = held.map(Unpacked::of).transpose()?;
    let held = held.as_ref().map_or(Ok(Vec::new()), Unpacked::entries)?;
    let mut bundle: BTreeMap<&[u8], Cow<'_, [u8]>> =
        held.into_iter().map(|(rest, entry)| (rest, entry.into())).collect();
    for (key, record) in changes {
        let rest = &key.as_bytes()[head_len..];
        match record {
            None => _ = bundle.remove(rest),
            Some(BatchRecord::Encoded(bytes)) => _ = bundle.insert(rest, Cow::Borrowed(bytes)),
            Some(BatchRecord::Decoded(record)) => _ = bundle.insert(rest, encoded(record).into()),
        }
    }
    let entries: Vec<_> = bundle.iter().map(|(rest, entry)| (*rest, &**entry)).collect();
    Ok((!entries.is_empty()).then(|| packer.pack(&entries)))
}

/// Appends a version byte, and a value in postcard.
pub(crate) fn encode(value: &impl Serialize, buffer: &mut Vec<u8>) {
    buffer.push(VERSION);
    append_encoded(value, buffer);
}

/// The output of [`encode`] for a record.
fn encoded(record: &Record) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(record, &mut bytes);
    bytes
}

/// Reads what [`encode`] wrote; `damaged` converts a description of a problem into an error.
pub(crate) fn decode<'a, T: Deserialize<'a>>(
    value: &'a [u8],
    damaged: impl FnOnce(&str) -> StateError,
) -> Result<T, StateError> {
    match value {
        [VERSION, body @ ..] => match postcard::take_from_bytes(body) {
            Ok((decoded, [])) => Ok(decoded),
            _ => Err(damaged("cannot be decoded")),
        },
        [version, ..] => Err(StateError::Version(*version)),
        [] => Err(damaged("is empty")),
    }
}

pub(crate) fn decode_record(key: &RecordKey, value: &[u8]) -> Result<Record, StateError> {
    let damaged = |what: &str| StateError::Damaged(format!("the record {key:?} {what}"));
    let record: Record = decode(value, damaged)?;
    record.validate().map_err(damaged)?;
    Ok(record)
}
