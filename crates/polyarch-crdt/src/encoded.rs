//! A [`Record`] in postcard, read without copying its paths and values.

use crate::{Dot, Field, Hlc, Record};

/// The variable-length numbers of a dot, and of a dot with a timestamp.
const DOT_NUMBERS: usize = 3;
const STAMP_NUMBERS: usize = 4;
/// The most fields that are preallocated for an announced length.
const PREALLOCATED_MAX: usize = 4_096;

/// The live fields of a record, in the order of their paths.
#[derive(Debug)]
pub(crate) struct EncodedRecord<'a> {
    pub(crate) fields: Vec<EncodedField<'a>>,
}

#[derive(Debug)]
pub(crate) struct EncodedField<'a> {
    pub(crate) path: &'a [u8],
    /// `None` if it has several siblings.
    pub(crate) value: Option<&'a [u8]>,
    /// The dot and the timestamp of its last sibling.
    stamp: &'a [u8],
    /// The record's bytes from this field on.
    start: &'a [u8],
}

impl<'a> EncodedRecord<'a> {
    /// `None` if the bytes are no record.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = FieldReader::new(bytes)?;
        let mut fields = Vec::with_capacity(reader.unread.min(PREALLOCATED_MAX));
        while let Some(field) = reader.next_live()? {
            fields.push(field);
        }
        Some(Self { fields })
    }

    /// The fields whose paths begin with a prefix.
    pub(crate) fn fields_from(&self, prefix: &str) -> impl Iterator<Item = &EncodedField<'a>> {
        let first = self.fields.partition_point(|field| field.path < prefix.as_bytes());
        self.fields[first..].iter().take_while(|field| field.path.starts_with(prefix.as_bytes()))
    }

    /// The fields at a path and below it.
    pub(crate) fn fields_within(&self, path: &str) -> impl Iterator<Item = &EncodedField<'a>> {
        self.fields_from(path).filter(|field| matches!(field.path.get(path.len()), None | Some(b'/')))
    }

    /// The dot and the timestamp of each field's last sibling. It ends early if one is malformed.
    pub(crate) fn stamps(&self) -> impl Iterator<Item = (Dot, Hlc)> {
        let runs = self.fields.chunk_by(|one, next| std::ptr::eq(one.stamp, next.stamp));
        runs.map_while(|run| Some(std::iter::repeat_n(postcard::from_bytes(run[0].stamp).ok()?, run.len()))).flatten()
    }

    /// The latest of the [stamps](Self::stamps). `None` if one is malformed.
    pub(crate) fn last_stamp(&self) -> Option<(Hlc, Dot)> {
        let mut last = None;
        for run in self.fields.chunk_by(|one, next| std::ptr::eq(one.stamp, next.stamp)) {
            let (dot, hlc) = postcard::from_bytes(run[0].stamp).ok()?;
            last = last.max(Some((hlc, dot)));
        }
        last
    }

    /// Decodes the fields within some paths. Those of each path must sort before those of the next.
    pub(crate) fn decode_within(&self, paths: &[String]) -> Record {
        let fields = paths.iter().flat_map(|path| self.fields_within(path));
        Record::of_sorted(fields.filter_map(|field| postcard::from_bytes::<Field>(field.start).ok()))
    }
}

/// Reads the fields of a record one by one.
pub(crate) struct FieldReader<'a> {
    rest: &'a [u8],
    unread: usize,
    /// That of the last sibling.
    stamp: &'a [u8],
}

impl<'a> FieldReader<'a> {
    pub(crate) fn new(mut rest: &'a [u8]) -> Option<Self> {
        let unread = take_len(&mut rest)?;
        Some(Self { rest, unread, stamp: &[] })
    }

    /// The next field that has a sibling, if there is one. The outer `None` means that the bytes are no record.
    #[inline(always)]
    pub(crate) fn next_live(&mut self) -> Option<Option<EncodedField<'a>>> {
        let Self { rest, unread, stamp } = self;
        while *unread > 0 {
            *unread -= 1;
            let start = *rest;
            let path = take_bytes(rest)?;
            let siblings = take_len(rest)?;
            let mut value = None;
            for _ in 0..siblings {
                // Most fields of a document were written together.
                match rest.split_at_checked(stamp.len()) {
                    Some((next, after)) if is_same_stamp(next, stamp) => *rest = after,
                    _ => *stamp = take_numbers(rest, STAMP_NUMBERS)?,
                }
                value = Some(take_bytes(rest)?);
            }
            for _ in 0..take_len(rest)? {
                take_numbers(rest, DOT_NUMBERS)?;
            }
            if siblings > 0 {
                return Some(Some(EncodedField { path, value: value.filter(|_| siblings == 1), stamp, start }));
            }
        }
        rest.is_empty().then_some(None)
    }
}

/// Compares bytes with a stamp of the same length. Two overlapping words cover a usual stamp, which saves a call.
#[inline(always)]
fn is_same_stamp(bytes: &[u8], stamp: &[u8]) -> bool {
    match stamp.len() {
        0 => false,
        16..=32 => bytes.first_chunk::<16>() == stamp.first_chunk() && bytes.last_chunk::<16>() == stamp.last_chunk(),
        _ => bytes == stamp,
    }
}

#[inline(always)]
fn take_len(bytes: &mut &[u8]) -> Option<usize> {
    let (len, rest) = match *bytes {
        [len @ ..0x80, rest @ ..] => (usize::from(*len), rest),
        longer => postcard::take_from_bytes(longer).ok()?,
    };
    *bytes = rest;
    Some(len)
}

#[inline(always)]
fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_len(bytes)?;
    bytes.split_off(..len)
}

/// Only the last byte of a number is below 128.
fn take_numbers<'a>(bytes: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (last, _) = bytes.iter().enumerate().filter(|(_, byte)| **byte < 0x80).nth(count - 1)?;
    bytes.split_off(..=last)
}
