//! The elements of a stream. Each starts with its [`Kind`].
//!
//! ```text
//!            element                  data       sort key
//! metadata   00                       Metadata
//! entry      01 id                    Entry      01 origin seq id
//! group      02 name                  Start
//! progress   03 group                 Progress
//! consumer   04 group name            Consumer
//! pending    05 group id              Delivery   05 group consumer id
//! ```
//!
//! `group` and `consumer` are names after their length. An entry is a value, so equal ids conflict. All else is
//! [state](super::state). The metadata keeps an empty stream alive, and is the last element that a large delete removes.
//!
//! The metadata stores the last id and a count when entries are removed, so a plain `XADD` writes only the entry and
//! the marker.
//!
//! # Groups
//!
//! A group has a *floor*, and one *cursor* for each origin. A cursor is the `seq` of an entry's write set and then the
//! entry's id, because an origin can use lower ids again after `DEL` or `XSETID`. The index sorts the entries in that
//! way, and a read merges the origins by id. Origins without entries are dropped from the cursors.
//!
//! Only commands that create or move a group write its *start*, which has the floor. Reads write its *progress*, which
//! names the start. Progress counts only while that start is live and has the least floor. A concurrent read therefore
//! undoes neither `XGROUP DESTROY` nor `XGROUP SETID`. Such a read can leave consumers and pending entries without a
//! group, until `XGROUP CREATE` or `DEL` removes them.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin, seeded_bug};
use serde::{Deserialize, Serialize};

use crate::records::state::{encode_item, take_item};
use crate::records::stream_id::Id;

/// The length of the prefix that the sort keys of one origin's entries share.
pub(crate) const ORIGIN_PREFIX_BYTES: usize = 9;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Metadata = 0,
    Entry = 1,
    Group = 2,
    Progress = 3,
    Consumer = 4,
    Pending = 5,
}

impl Kind {
    /// An element, a sort key, or a prefix of either.
    pub(crate) fn key(self, names: &[&[u8]], rest: &[u8]) -> Vec<u8> {
        let names_bytes: usize = names.iter().map(|name| size_of::<u32>() + name.len()).sum();
        let mut key = Vec::with_capacity(1 + names_bytes + rest.len());
        key.push(self as u8);
        for name in names {
            key.extend((name.len() as u32).to_be_bytes());
            key.extend_from_slice(name);
        }
        key.extend_from_slice(rest);
        key
    }

    pub(crate) fn prefix(self) -> [u8; 1] {
        [self as u8]
    }

    /// The rest of a key of this kind.
    pub(crate) fn strip(self, key: &[u8]) -> Option<&[u8]> {
        key.strip_prefix(&self.prefix())
    }
}

/// Splits off one of the names of [`Kind::key`].
pub(crate) fn split_name(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_be_bytes(*len) as usize)
}

/// What the entries do not show. Removals write it, which saves a plain `XADD` one record.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Metadata {
    pub(crate) last: Id,
    pub(crate) deleted_max: Id,
    pub(crate) removed: i64,
}

impl Metadata {
    pub(crate) fn after_removing(self, count: i64) -> Self {
        Self { removed: self.removed.saturating_add(count), ..self }
    }

    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            last: self.last.max(other.last),
            deleted_max: self.deleted_max.max(other.deleted_max),
            removed: self.removed.max(other.removed),
        }
    }
}

/// The value of an entry: the dot of its `XADD`, which a copy keeps, and its fields, each followed by its value.
pub(crate) struct Entry<'a>(pub(crate) &'a [u8]);

impl<'a> Entry<'a> {
    pub(crate) fn element(id: Id) -> Vec<u8> {
        Kind::Entry.key(&[], &id.to_bytes())
    }

    pub(crate) fn id_of(element: &[u8]) -> Option<Id> {
        Kind::Entry.strip(element).filter(|id| id.len() == Id::BYTES).map(Id::at_end_of)
    }

    pub(crate) fn encode(dot: Dot, fields: &[Bytes]) -> Bytes {
        encode_item(&(dot, fields))
    }

    pub(crate) fn dot(mut self) -> Option<Dot> {
        take_item(&mut self.0)
    }

    pub(crate) fn fields(mut self) -> Vec<&'a [u8]> {
        take_item::<(Dot, _)>(&mut self.0).map(|(_, fields)| fields).unwrap_or_default()
    }

    pub(crate) fn sort_key(mut self, id: Id) -> Vec<u8> {
        let dot: Option<Dot> = take_item(&mut self.0).filter(|_| !seeded_bug("single-group-cursor"));
        let (origin, seq) = dot.map_or((Origin::RESERVED, 0), |dot| (dot.origin, dot.seq));
        Cursor { seq, id }.sort_key(origin)
    }
}

/// A place among the entries of one origin, which every site receives in this order. The id alone is not enough, because
/// an origin can use lower ids again after `DEL` or `XSETID`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Cursor {
    seq: u64,
    pub(crate) id: Id,
}

impl Cursor {
    pub(crate) fn sort_key(self, origin: Origin) -> Vec<u8> {
        let origin = u64::from(origin.server_id) << 32 | u64::from(origin.epoch);
        [&Kind::Entry.prefix()[..], &origin.to_be_bytes(), &self.seq.to_be_bytes(), &self.id.to_bytes()].concat()
    }

    pub(crate) fn of_sort_key(key: &[u8]) -> Option<(Origin, Self)> {
        let (origin, rest) = Kind::Entry.strip(key)?.split_first_chunk()?;
        let origin = u64::from_be_bytes(*origin);
        let cursor = Self { seq: u64::from_be_bytes(*rest.first_chunk()?), id: Id::at_end_of(key) };
        Some((Origin::new((origin >> 32) as u32, origin as u32), cursor))
    }
}

/// What `XGROUP CREATE` and `SETID` write. A group exists while it has one, so a read cannot undo a concurrent
/// `DESTROY`. The least of concurrent ones applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Start {
    /// The group delivers the entries after this id.
    pub(crate) floor: Id,
    pub(crate) dot: Dot,
}

/// What a group has delivered.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// Progress is void once its start no longer applies. It could otherwise hide entries above a new floor.
    pub(crate) start: Start,
    pub(crate) last: Id,
    /// The `entries-read` of `XINFO`, if it is known.
    pub(crate) read: Option<i64>,
    /// With one cursor for all origins, an entry that arrives late from another site would never be delivered.
    pub(crate) cursors: BTreeMap<Origin, Cursor>,
}

impl Progress {
    pub(crate) fn new(start: Start, read: Option<i64>) -> Self {
        Self { start, last: start.floor, read, cursors: BTreeMap::new() }
    }

    pub(crate) fn merge(mut self, other: Self) -> Self {
        for (origin, cursor) in other.cursors {
            let merged = self.cursors.entry(origin).or_default();
            *merged = cursor.max(*merged);
        }
        Self { last: self.last.max(other.last), read: self.read.max(other.read), ..self }
    }
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Consumer {
    pub(crate) seen_ms: u64,
    /// When it last received a pending entry.
    pub(crate) active_ms: Option<u64>,
}

impl Consumer {
    pub(crate) fn merge(self, other: Self) -> Self {
        Self { seen_ms: self.seen_ms.max(other.seen_ms), active_ms: self.active_ms.max(other.active_ms) }
    }
}

/// The last delivery of a pending entry. The greatest of concurrent ones applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub(crate) at_ms: u64,
    pub(crate) count: i64,
    pub(crate) consumer: Bytes,
}
