//! A run: what one record settled within one window, some KiB of it, in the order in which it came.
//!
//! ```text
//! key     as that of an entry, up to the newest stamp in the run | the oldest stamp (8) | XXH3 of the run (8)
//! run     base: milliseconds | part, part, ..                         all in postcard
//! part    write | field | how many values | value, value, ..
//! write   origin | seq | milliseconds after the base | counter
//! origin  0 | server id | epoch          or how many bytes before such a one is
//! value   0 | write | bytes              or how many bytes before such a one is
//! ```
//!
//! Of five who write a key at once each settles the same five values. A run has them once, and is forgotten with all that
//! refers to them. Nor are origins repeated, or the high digits of stamps.
//!
//! The hash keeps two runs of the same times apart, so one is written without a look at what is there.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record, Sibling, SiblingRef, append_encoded};
use polyarch_protocol::{RecordKey, Settled, SettledField};
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

use crate::state::{BatchEntry, StateError};

/// Milliseconds of a window.
const WINDOW_MS: u64 = 1_024;
/// A run is full with so many bytes and parts, or with so many bytes alone. Longer ones repeat fewer values of the run
/// before, and take fewer places; but a reader decodes each that it wants an entry of.
const FULL_BYTES: usize = 3_584;
const FULL_PARTS: usize = 16;
const FULL_BYTES_MAX: usize = 64 << 10;
/// What a full run has room for, unless its values are long.
const ROOM_BYTES: usize = 4_096;
/// The last values of a run, among which one is looked for that comes again, or its origin.
const RECENT_VALUES: usize = 16;
/// In the place of a distance: here it comes.
const FOLLOWS: usize = 0;

/// A run that takes no more.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    span: Span,
    hash: u64,
    bytes: Bytes,
}

/// Stamps from one to another, with both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) newest: Hlc,
    pub(crate) oldest: Hlc,
}

impl Run {
    /// Its key in a state, as a run of this record.
    pub(super) fn key(&self, of: &RecordKey) -> RecordKey {
        let rest = [Settled::falling(self.span.oldest), self.hash.to_be_bytes()];
        Settled::key_with_rest(of, self.span.newest, rest.as_flattened())
    }

    /// As a state takes it: the one value of a record, which nobody wrote.
    pub(super) fn to_batch<'a>(&self, of: &RecordKey) -> BatchEntry<'a> {
        let value = Sibling { dot: Dot::new(Origin::new(0, 0), 0), hlc: Hlc::default(), value: self.bytes.clone() };
        let mut record = Record::default();
        record.add_siblings(&FieldPath::opaque(), [value]);
        (self.key(of), Some(Arc::new(record).into()))
    }

    /// The bytes of one that a state gives back.
    pub(super) fn bytes_in(record: &Record) -> Result<&Bytes, StateError> {
        match record.siblings(&FieldPath::opaque()) {
            [only] => Ok(&only.value),
            _ => Err(damaged()),
        }
    }

    pub(super) fn span(&self) -> Span {
        self.span
    }

    pub(super) fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

/// What the key of a run says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RunKey {
    /// The record.
    pub(crate) of: RecordKey,
    pub(crate) span: Span,
}

impl RunKey {
    /// What it has behind the newest stamp.
    pub(super) const REST_BYTES: usize = 16;

    /// `None` for the key of anything else.
    pub(crate) fn read(key: &RecordKey) -> Option<Self> {
        let (of, newest, rest) = Settled::split_key(key)?;
        let ([oldest, _hash], []) = rest.as_chunks() else { return None };
        Some(Self { of, span: Span { newest, oldest: Settled::read_falling(*oldest) } })
    }
}

/// The last stamp of the window that one is in.
pub(super) fn window_of(hlc: Hlc) -> Hlc {
    Hlc::new(hlc.millis() | (WINDOW_MS - 1), u16::MAX)
}

/// A run that is being written.
#[derive(Debug)]
pub(super) struct OpenRun {
    bytes: Vec<u8>,
    base_ms: u64,
    span: Span,
    parts: usize,
    /// The write set of the last.
    last: Dot,
    /// The newest first. Not read from `bytes`, which the processor's cache has lost by the time that a record's next part
    /// comes.
    recent: VecDeque<Recent>,
}

/// A value that a run has in full. Its write and its field say which it is, since a GTID never names two payloads.
#[derive(Debug)]
struct Recent {
    dot: Dot,
    hlc: Hlc,
    /// Offsets in the run.
    path: Range<u16>,
    origin: u16,
    value: u16,
}

impl OpenRun {
    pub(super) fn begin(first: SettledField<'_>) -> Self {
        /// More than the numbers of a part take, or those of a value.
        const NUMBERS_BYTES: usize = 24;
        let values_bytes: usize = first.values.iter().map(|sibling| NUMBERS_BYTES + sibling.value.len()).sum();
        Self::with_room(NUMBERS_BYTES + first.path.as_str().len() + values_bytes, VecDeque::new(), first)
    }

    /// Ends it, and begins the next, which is likely to become full too.
    pub(super) fn close_before(&mut self, next: SettledField<'_>) -> Run {
        self.recent.clear();
        let next = Self::with_room(ROOM_BYTES, mem::take(&mut self.recent), next);
        let Self { span, bytes, .. } = mem::replace(self, next);
        Run { span, hash: xxh3_64(&bytes), bytes: bytes.into() }
    }

    /// Adds a part, which is of the same record and window.
    pub(super) fn push(&mut self, SettledField { dot, hlc, path, values, .. }: SettledField<'_>) {
        self.span = Span { newest: self.span.newest.max(hlc), oldest: self.span.oldest.min(hlc) };
        (self.parts, self.last) = (self.parts + 1, dot);
        self.push_write(dot, hlc);
        let path = self.push_bytes(path.as_str().as_bytes());
        append_encoded(&values.len(), &mut self.bytes);
        values.iter().for_each(|value| self.push_value(path.clone(), value));
    }

    /// Whether a part of this write set belongs into the next. Those of one stay together, to be forgotten together.
    pub(super) fn is_full_for(&self, dot: Dot) -> bool {
        let len = self.bytes.len();
        dot != self.last && len >= FULL_BYTES && (self.parts >= FULL_PARTS || len >= FULL_BYTES_MAX)
    }

    /// The bytes of memory that it will take when it is closed.
    pub(super) fn room_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn span(&self) -> Span {
        self.span
    }

    /// A copy of what it has so far.
    pub(super) fn to_run(&self) -> Run {
        Run { span: self.span, hash: xxh3_64(&self.bytes), bytes: Bytes::copy_from_slice(&self.bytes) }
    }

    fn with_room(bytes: usize, recent: VecDeque<Recent>, first: SettledField<'_>) -> Self {
        let (base_ms, span) = (first.hlc.millis(), Span { newest: first.hlc, oldest: first.hlc });
        let mut run = Self { bytes: Vec::with_capacity(bytes), base_ms, span, parts: 0, last: first.dot, recent };
        append_encoded(&base_ms, &mut run.bytes);
        run.push(first);
        run
    }

    /// `path`: where the run has its field.
    fn push_value(&mut self, path: Range<usize>, &SiblingRef { dot, hlc, value }: &SiblingRef<'_>) {
        let is_of_the_field = |other: &Range<u16>| {
            other.len() == path.len()
                && (path.is_empty() || self.bytes[other.start.into()..other.end.into()] == self.bytes[path.clone()])
        };
        let is_same = |other: &&Recent| (other.dot, other.hlc) == (dot, hlc) && is_of_the_field(&other.path);
        if let Some(same) = self.recent.iter().find(is_same) {
            return self.push_distance(same.value);
        }
        let offset = self.push_follows();
        let origin = self.push_write(dot, hlc);
        // What lies further back is in a run that is full.
        if let [Ok(start), Ok(end), Ok(origin), Ok(value)] = [path.start, path.end, origin, offset].map(u16::try_from) {
            self.recent.truncate(RECENT_VALUES - 1);
            self.recent.push_front(Recent { dot, hlc, path: start..end, origin, value });
        }
        self.push_bytes(value);
    }

    /// Returns the offset of its origin.
    fn push_write(&mut self, Dot { origin, seq }: Dot, hlc: Hlc) -> usize {
        let offset = match self.recent.iter().find(|other| other.dot.origin == origin) {
            Some(&Recent { origin: offset, .. }) => {
                self.push_distance(offset);
                offset.into()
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

    /// Returns where they are.
    fn push_bytes(&mut self, bytes: &[u8]) -> Range<usize> {
        append_encoded(&bytes.len(), &mut self.bytes);
        self.bytes.extend_from_slice(bytes);
        self.bytes.len() - bytes.len()..self.bytes.len()
    }

    fn push_distance(&mut self, offset: u16) {
        append_encoded(&(self.bytes.len() - usize::from(offset)), &mut self.bytes);
    }

    /// Returns the offset of what follows.
    fn push_follows(&mut self) -> usize {
        append_encoded(&FOLLOWS, &mut self.bytes);
        self.bytes.len()
    }
}

/// A part of a run, as it is read.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part<'a> {
    pub(super) hlc: Hlc,
    pub(super) dot: Dot,
    pub(super) path: &'a str,
    pub(super) values: Vec<SiblingRef<'a>>,
}

/// All parts of a run, in the order in which they came.
pub(super) fn parts(run: &[u8]) -> Result<Vec<Part<'_>>, StateError> {
    let (mut reader, mut parts) = (Reader { run, base_ms: 0, at: 0 }, Vec::new());
    reader.base_ms = reader.take().ok_or_else(damaged)?;
    while reader.at < run.len() {
        parts.push(reader.part().ok_or_else(damaged)?);
    }
    Ok(parts)
}

/// A place in a run.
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
    StateError::Damaged("a run of the conflict ledger does not decode".into())
}

#[cfg(test)]
mod tests {
    use polyarch_protocol::KeyspaceId;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn dot(seq: u64) -> Dot {
        Dot::new(Origin::new(1, 1), seq)
    }

    fn record() -> RecordKey {
        RecordKey::new(KeyspaceId { dot: dot(1), index: 0 }, b"k")
    }

    fn run_of(parts: &[Part<'_>]) -> Run {
        let (key, mut run) = (record(), None::<OpenRun>);
        for Part { hlc, dot, path, values } in parts {
            let field = SettledField { key: &key, dot: *dot, hlc: *hlc, path: &(*path).into(), values };
            match &mut run {
                Some(run) => run.push(field),
                None => run = Some(OpenRun::begin(field)),
            }
        }
        run.unwrap().to_run()
    }

    /// As docs/disk-format.md has it.
    #[test]
    fn a_value_that_comes_again_is_named_by_its_distance() {
        let values = || vec![SiblingRef { dot: dot(2), hlc: Hlc::new(0, 3), value: b"v" }];
        let part = |seq: u16| Part { hlc: Hlc::new(0, seq), dot: dot(seq.into()), path: "/a", values: values() };
        let run = run_of(&[part(5), part(4)]);
        let first = [0, 0, 1, 1, 5, 0, 5, 2, b'/', b'a', 1, 0, 0, 1, 1, 2, 0, 3, 1, b'v'];
        assert_eq!(run.bytes, [&first[..], &[7, 4, 0, 4, 2, b'/', b'a', 1, 16]].concat());
        let span = Span { newest: Hlc::new(0, 5), oldest: Hlc::new(0, 4) };
        assert_eq!(RunKey::read(&run.key(&record())), Some(RunKey { of: record(), span }));
    }

    proptest! {
        /// Few GTIDs, each with another value in each field, and not always known.
        #[test]
        fn a_run_gives_back_what_it_took(taken in vec((0..3usize, vec((0..3u32, 0..8u64, 0..4u64), 0..20)), 1..12)) {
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
            let run = run_of(&taken);
            prop_assert!(parts(&run.bytes).unwrap() == taken);
        }

        #[test]
        fn a_run_that_was_changed_makes_no_more_values_than_it_has_bytes(
            changes in vec((any::<prop::sample::Index>(), prop_oneof![0..20u8, any::<u8>()]), 1..4),
        ) {
            let value = |seq| SiblingRef { dot: dot(seq), hlc: Hlc::new(0, 3), value: b"v" };
            let part = |seq| Part { hlc: Hlc::new(1, 0), dot: dot(seq), path: "", values: vec![value(seq), value(seq + 1)] };
            let mut bytes = run_of(&[1, 2, 3].map(part)).bytes.to_vec();
            changes.into_iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = byte);
            let values: usize = parts(&bytes).unwrap_or_default().iter().map(|part| part.values.len()).sum();
            prop_assert!(values <= bytes.len());
        }
    }
}
