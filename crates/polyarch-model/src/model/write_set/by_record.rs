//! Layout 2 of a write set, which names the keyspace and the key once for the adjacent changes of a record.
//!
//! ```text
//! 'W' 2 | dot | timestamp | number of changes | dependencies | records, until that number is reached
//! record  keyspace | key | a non-empty sequence of: field | supersedes | effect
//! ```
//!
//! All parts are in postcard. The layout has at most 65,535 changes, and 16 MiB of keys if each change counts its own.

use bytes::Bytes;
use polyarch_crdt::{Dot, Hlc, append_encoded};
use serde::Deserialize;

use super::{Change, HEAD_BYTES, KIND, VERSION_BY_RECORD, WriteSet};
use crate::limits::wire;

/// The lengths of a change's field and dots, the variant of its effect, and a byte of its field. A record has at most one
/// field without a name, for which its own bytes make up.
const CHANGE_BYTES_MIN: usize = 4;
/// The usual size of a GTID with its timestamp.
const STAMP_BYTES: usize = 18;

/// The bytes are not valid postcard, or exceed the limits of this layout.
pub(super) struct InvalidEncoding;

/// `None` if no two changes share their record, or beyond the limits of this layout.
pub(crate) fn encode(WriteSet { dot, hlc, dependencies, changes }: &WriteSet) -> Option<Bytes> {
    let records = changes.chunk_by(Change::shares_record);
    if records.clone().all(|record| record.len() == 1) || !is_within_limits(changes) {
        return None;
    }
    let contents =
        changes.iter().map(|change| change.field.as_str().len() + change.effect.value().map_or(0, Bytes::len));
    let mut bytes = Vec::with_capacity(HEAD_BYTES + changes.len() * STAMP_BYTES + contents.sum::<usize>());
    bytes.extend_from_slice(&[KIND, VERSION_BY_RECORD]);
    append_encoded(&(dot, hlc, changes.len(), dependencies), &mut bytes);
    for record in records {
        append_encoded(&(record[0].keyspace, &record[0].key, record.len()), &mut bytes);
        for Change { field, supersedes, effect, .. } in record {
            append_encoded(&(field, supersedes, effect), &mut bytes);
        }
    }
    Some(bytes.into())
}

/// Reads what follows the version. It also returns any trailing bytes.
pub(super) fn decode(mut rest: &[u8]) -> Result<(WriteSet, &[u8]), InvalidEncoding> {
    let (dot, hlc, count, dependencies): (_, _, usize, _) = take(&mut rest)?;
    if count > wire::CHANGES_MAX.min(rest.len() / CHANGE_BYTES_MIN) {
        return Err(InvalidEncoding);
    }
    let mut changes = Vec::with_capacity(count);
    while changes.len() < count {
        let (keyspace, key, len): (_, Bytes, usize) = take(&mut rest)?;
        if !(1..=count - changes.len()).contains(&len) {
            return Err(InvalidEncoding);
        }
        for _ in 0..len {
            let (field, supersedes, effect) = take(&mut rest)?;
            changes.push(Change { keyspace, key: key.clone(), field, supersedes, effect });
        }
    }
    if !is_within_limits(&changes) {
        return Err(InvalidEncoding);
    }
    Ok((WriteSet { dot, hlc, dependencies, changes }, rest))
}

/// The bytes of the GTIDs and timestamps that the changes get in their records.
pub(super) fn omitted_bytes(mut body: &[u8]) -> usize {
    take::<(Dot, Hlc, usize)>(&mut body).map_or(0, |(.., count)| count.min(wire::CHANGES_MAX) * STAMP_BYTES)
}

/// A digest hashes the key of each change, so a few bytes must not stand for many long keys.
fn is_within_limits(changes: &[Change]) -> bool {
    changes.len() <= wire::CHANGES_MAX
        && changes.iter().map(|change| change.key.len()).sum::<usize>() <= wire::WRITE_SET_BYTES_MAX
}

pub(super) fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<T, InvalidEncoding> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(|_| InvalidEncoding)?;
    *bytes = rest;
    Ok(value)
}
