//! The run format: a few KiB of the conflicts that were resolved in one record within one time window.
//!
//! ```text
//! key     an entry's key, up to the run's newest timestamp | the oldest timestamp (8) | XXH3 of the run (8)
//! run     base: milliseconds | part, part, ..                         all in postcard
//! part    write | field | number of values | value, value, ..
//! write   origin | seq | milliseconds after the base | counter
//! origin  0 | server id | epoch          or the distance in bytes back to an earlier one
//! value   0 | write | bytes              or the distance in bytes back to an earlier one
//! ```
//!
//! If five clients write a key concurrently, each resolves the same five values. A run stores them once, and is pruned
//! together with everything that refers to them. It does not repeat origins or the high digits of timestamps either.
//!
//! The hash distinguishes two runs with the same timestamps, so a run is written without reading existing ones.
//!
//! A run holds, in any order, the parts of one record whose timestamps have the same quotient of milliseconds / 1,024.
//! A part has the values of one field, and an entry is the union of all parts with its key. If two parts have the same
//! GTID, a known value takes precedence.
//!
//! The milliseconds after the base are signed. A distance is never 0: the earlier item starts, after its leading 0,
//! that many bytes before the distance. The hash in the key is the unseeded XXH3-64. A run is stored as a record with
//! one unnamed field and one sibling, whose dot and timestamp are zero.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record, Sibling, SiblingRef, append_encoded};
use polyarch_model::ledger::Settled;
use polyarch_model::ledger::pending::SettledCopy;
use polyarch_model::model::keyspace::RecordKey;
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

use crate::state::{BatchRecord, StateError};

/// The length of a window.
const WINDOW_MS: u64 = 1_024;
/// A run is full at this many bytes and parts, or at the maximum bytes alone. Longer runs repeat fewer values of the
/// previous run and need fewer keys, but a reader decodes an entire run to get one entry.
const FULL_BYTES: usize = 3_584;
const FULL_PARTS: usize = 16;
const FULL_BYTES_MAX: usize = 64 << 10;
/// The number of recent values in a run that are searched for a repeated value or origin.
const RECENT_VALUES: usize = 16;
/// The distance that means that the item follows inline.
const FOLLOWS: usize = 0;

/// A run of a record.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run<'a> {
    /// The bytes of the record's key.
    pub(super) of: &'a [u8],
    pub(super) span: Span,
    pub(super) bytes: &'a [u8],
}

/// An inclusive range of timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) newest: Hlc,
    pub(super) oldest: Hlc,
}

impl Run<'_> {
    /// The run's key in the state store, if it is not in a block.
    pub(super) fn key(&self) -> RecordKey {
        self.key_with_rest([Settled::descending(self.span.oldest), xxh3_64(self.bytes).to_be_bytes()].as_flattened())
    }

    /// The same key, with other bytes after the newest timestamp.
    pub(super) fn key_with_rest(&self, rest: &[u8]) -> RecordKey {
        Settled::key_with_rest(&self.to_key().of, self.span.newest, rest)
    }

    pub(super) fn to_key(self) -> RunKey {
        RunKey { of: RecordKey::from_bytes(self.of).expect("they are those of a key"), span: self.span }
    }
}

/// Wraps a run or a block for the state store, as the only value of a record with a dummy dot.
pub(super) fn as_record(bytes: Bytes) -> BatchRecord<'static> {
    let value = Sibling { dot: Dot::new(Origin::new(0, 0), 0), hlc: Hlc::default(), value: bytes };
    let mut record = Record::default();
    record.add_siblings(&FieldPath::opaque(), [value]);
    Arc::new(record).into()
}

/// The bytes of a run or a block that was read from the state store.
pub(super) fn bytes_in(record: &Record) -> Result<&Bytes, StateError> {
    match record.siblings(&FieldPath::opaque()) {
        [only] => Ok(&only.value),
        _ => Err(damaged()),
    }
}

/// The decoded key of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RunKey {
    /// The record.
    pub(super) of: RecordKey,
    pub(super) span: Span,
}

impl RunKey {
    /// Returns `None` if the key is not that of a run.
    pub(super) fn read(key: &RecordKey) -> Option<Self> {
        let (of, newest, rest) = Settled::split_key(key)?;
        let ([oldest, _hash], []) = rest.as_chunks() else { return None };
        Some(Self { of, span: Span { newest, oldest: Settled::read_descending(*oldest) } })
    }
}

/// The last timestamp of the window that contains `hlc`.
pub(super) fn window_of(hlc: Hlc) -> Hlc {
    Hlc::new(hlc.millis() | (WINDOW_MS - 1), u16::MAX)
}

/// Encodes runs into a reused buffer.
#[derive(Debug, Default)]
pub(super) struct RunWriter<'a> {
    bytes: Vec<u8>,
    /// The base time of the current run.
    base_ms: u64,
    /// The current run's latest values, newest first.
    recent: VecDeque<Recent<'a>>,
}

/// A value that a run stores in full. Its write and its field identify it, because a GTID never has two payloads.
#[derive(Debug)]
struct Recent<'a> {
    dot: Dot,
    hlc: Hlc,
    path: &'a str,
    /// The offsets of the value and of its origin.
    value: usize,
    origin: usize,
}

impl<'a> RunWriter<'a> {
    /// Encodes a prefix of `parts` as one run, and removes that prefix. The parts must belong to one record and window,
    /// newest first. Returns `None` if there are none.
    pub(super) fn write(&mut self, parts: &mut &[SettledCopy<'a>]) -> Option<Run<'_>> {
        let SettledCopy { key, hlc: newest, .. } = *parts.first()?;
        let (mut len, mut oldest) = (0, newest);
        self.base_ms = newest.millis();
        self.bytes.clear();
        self.recent.clear();
        append_encoded(&self.base_ms, &mut self.bytes);
        // The parts of one write set stay in one run, so that they are pruned together.
        for of_a_write_set in parts.chunk_by(|one, next| one.dot() == next.dot()) {
            let bytes = self.bytes.len();
            if bytes >= FULL_BYTES && (len >= FULL_PARTS || bytes >= FULL_BYTES_MAX) {
                break;
            }
            for part in of_a_write_set {
                self.push(part);
                (len, oldest) = (len + 1, part.hlc);
            }
        }
        *parts = &parts[len..];
        Some(Run { of: key, span: Span { newest, oldest }, bytes: &self.bytes })
    }

    fn push(&mut self, part: &SettledCopy<'a>) {
        let path = part.path();
        self.push_write(part.dot(), part.hlc);
        append_encoded(&(path, part.values().count()), &mut self.bytes);
        part.values().for_each(|value| self.push_value(path, value));
    }

    fn push_value(&mut self, path: &'a str, SiblingRef { dot, hlc, value }: SiblingRef<'_>) {
        let is_same = |other: &&Recent<'_>| other.dot == dot && other.hlc == hlc && other.path == path;
        if let Some(same) = self.recent.iter().find(is_same) {
            return self.push_distance(same.value);
        }
        let offset = self.push_follows();
        let origin = self.push_write(dot, hlc);
        self.recent.truncate(RECENT_VALUES - 1);
        self.recent.push_front(Recent { dot, hlc, path, value: offset, origin });
        append_bytes(value, &mut self.bytes);
    }

    /// Returns the offset of its origin.
    fn push_write(&mut self, Dot { origin, seq }: Dot, hlc: Hlc) -> usize {
        let offset = match self.recent.iter().find(|other| other.dot.origin == origin) {
            Some(&Recent { origin: offset, .. }) => {
                self.push_distance(offset);
                offset
            }
            None => {
                let offset = self.push_follows();
                append_encoded(&origin, &mut self.bytes);
                offset
            }
        };
        let after_ms = hlc.millis().wrapping_sub(self.base_ms).cast_signed();
        append_encoded(&(seq, after_ms, hlc.counter()), &mut self.bytes);
        offset
    }

    fn push_distance(&mut self, offset: usize) {
        append_encoded(&(self.bytes.len() - offset), &mut self.bytes);
    }

    /// Returns the offset of what follows.
    fn push_follows(&mut self) -> usize {
        append_encoded(&FOLLOWS, &mut self.bytes);
        self.bytes.len()
    }
}

/// Appends bytes in postcard's encoding. Serde would process a slice byte by byte.
pub(super) fn append_bytes(bytes: &[u8], buffer: &mut Vec<u8>) {
    append_encoded(&bytes.len(), buffer);
    buffer.extend_from_slice(bytes);
}

/// A decoded part of a run.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part<'a> {
    pub(super) hlc: Hlc,
    pub(super) dot: Dot,
    pub(super) path: &'a str,
    pub(super) values: Vec<SiblingRef<'a>>,
}

/// All parts of a run.
pub(super) fn parts(run: &[u8]) -> Result<Vec<Part<'_>>, StateError> {
    let (mut reader, mut parts) = (Reader { run, base_ms: 0, at: 0 }, Vec::new());
    reader.base_ms = reader.take().ok_or_else(damaged)?;
    while reader.at < run.len() {
        parts.push(reader.part().ok_or_else(damaged)?);
    }
    Ok(parts)
}

/// A read position in a run.
#[derive(Clone, Copy)]
struct Reader<'a> {
    run: &'a [u8],
    base_ms: u64,
    at: usize,
}

impl<'a> Reader<'a> {
    fn part(&mut self) -> Option<Part<'a>> {
        let (dot, hlc) = self.write()?;
        let (path, count): (_, usize) = self.take()?;
        let values = (0..count).map(|_| self.here_or_before(Self::value)).collect::<Option<_>>()?;
        Some(Part { hlc, dot, path, values })
    }

    fn value(&mut self) -> Option<SiblingRef<'a>> {
        let (dot, hlc) = self.write()?;
        Some(SiblingRef { dot, hlc, value: self.take()? })
    }

    fn write(&mut self) -> Option<(Dot, Hlc)> {
        let origin = self.here_or_before(Self::take)?;
        let (seq, after_ms, counter) = self.take()?;
        Some((Dot::new(origin, seq), Hlc::new(self.base_ms.wrapping_add_signed(after_ms), counter)))
    }

    fn here_or_before<T>(&mut self, read: impl Fn(&mut Self) -> Option<T>) -> Option<T> {
        let at = self.at;
        match self.take()? {
            FOLLOWS => read(self),
            distance => read(&mut Self { at: at.checked_sub(distance)?, ..*self }),
        }
    }

    fn take<T: Deserialize<'a>>(&mut self) -> Option<T> {
        let (taken, left) = postcard::take_from_bytes(&self.run[self.at..]).ok()?;
        self.at = self.run.len() - left.len();
        Some(taken)
    }
}

fn damaged() -> StateError {
    StateError::Damaged("cannot decode a run of the conflict ledger".into())
}

#[cfg(test)]
mod tests {
    use polyarch_model::ledger::pending::{SettledField, SettledFields};
    use polyarch_model::model::keyspace::KeyspaceId;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn dot(seq: u64) -> Dot {
        Dot::new(Origin::new(1, 1), seq)
    }

    fn record() -> RecordKey {
        RecordKey::new(KeyspaceId { dot: dot(1), index: 0 }, b"k")
    }

    /// The consecutive runs of these parts, each with its span.
    fn runs_of(parts: &[Part<'_>]) -> Vec<(Span, Vec<u8>)> {
        let mut copies = SettledFields::default();
        for Part { hlc, dot, path, values } in parts {
            copies.push(SettledField { key: &record(), dot: *dot, hlc: *hlc, path: &(*path).into(), values });
        }
        let (copies, mut writer): (Vec<_>, _) = (copies.iter().collect(), RunWriter::default());
        let mut left = &copies[..];
        std::iter::from_fn(|| writer.write(&mut left).map(|run| (run.span, run.bytes.to_vec()))).collect()
    }

    /// As specified at the top of this file.
    #[test]
    fn a_repeated_value_is_encoded_as_its_distance() {
        let values = || vec![SiblingRef { dot: dot(2), hlc: Hlc::new(0, 3), value: b"v" }];
        let part = |seq: u16| Part { hlc: Hlc::new(0, seq), dot: dot(seq.into()), path: "/a", values: values() };
        let (span, bytes) = runs_of(&[part(5), part(4)]).remove(0);
        let first = [0, 0, 1, 1, 5, 0, 5, 2, b'/', b'a', 1, 0, 0, 1, 1, 2, 0, 3, 1, b'v'];
        assert_eq!(bytes, [&first[..], &[7, 4, 0, 4, 2, b'/', b'a', 1, 16]].concat());
        assert_eq!(span, Span { newest: Hlc::new(0, 5), oldest: Hlc::new(0, 4) });
        let key = Run { of: record().as_bytes(), span, bytes: &bytes }.key();
        assert_eq!(RunKey::read(&key), Some(RunKey { of: record(), span }));
    }

    proptest! {
        /// Uses few GTIDs. Each has a different value in each field, and some values are unknown.
        #[test]
        fn a_run_decodes_to_the_parts_that_were_encoded(taken in vec((0..3usize, vec((0..3u32, 0..8u64, 0..4u64), 0..20)), 1..12)) {
            let bytes: Vec<u8> = (0..30_000).map(|at| at as u8).collect();
            let value = |field: usize, &(server_id, seq, ms): &(u32, u64, u64)| {
                let len = [0, 1, 2, 20_000][if ms == 0 { 0 } else { (seq as usize + field) % 4 }];
                let (dot, hlc) = (Dot::new(Origin::new(server_id, 1), seq), Hlc::new(ms.min(2) << 40, 0));
                SiblingRef { dot, hlc, value: &bytes[field..][..len] }
            };
            let part = |(field, values): &(usize, Vec<_>)| {
                let values = values.iter().map(|drawn| value(*field, drawn)).collect();
                Part { hlc: Hlc::new(1 << 40, 7), dot: dot(9), path: ["", "/a", "/b"][*field], values }
            };
            let taken: Vec<Part<'_>> = taken.iter().map(part).collect();
            prop_assert!(parts(&runs_of(&taken)[0].1).unwrap() == taken);
        }

        #[test]
        fn a_corrupt_run_decodes_to_no_more_values_than_it_has_bytes(
            changes in vec((any::<prop::sample::Index>(), prop_oneof![0..20u8, any::<u8>()]), 1..4),
        ) {
            let value = |seq| SiblingRef { dot: dot(seq), hlc: Hlc::new(0, 3), value: b"v" };
            let part = |seq| Part { hlc: Hlc::new(1, 0), dot: dot(seq), path: "", values: vec![value(seq), value(seq + 1)] };
            let (_, mut bytes) = runs_of(&[1, 2, 3].map(part)).remove(0);
            changes.into_iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = byte);
            let values: usize = parts(&bytes).unwrap_or_default().iter().map(|part| part.values.len()).sum();
            prop_assert!(values <= bytes.len());
        }
    }
}
