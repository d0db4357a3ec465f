//! The cursors of `SCAN`, `HSCAN` and `SSCAN`.
//!
//! Clients need a number, and a scan needs the last key. The table belongs to the node, because connection pools continue a
//! scan on another connection. (Rejected: keys in the order of a hash. Its cursors would hold at any node, but prefix
//! scans would read all keys.)

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_node::PlacementName;
use polyarch_redis::ErrorReply;

/// Beyond this, the oldest cursors expire.
const BYTES_MAX: usize = 32 << 20;
const ENTRY_BYTES: usize = 96;

/// The cursors of all placements.
#[derive(Debug, Default)]
pub(crate) struct CursorTable(Mutex<Table>);

/// The cursors of the root or of one placement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cursors<'a> {
    table: &'a Mutex<Table>,
    placement: Option<&'a PlacementName>,
}

#[derive(Debug, Default)]
struct Table {
    positions: HashMap<u64, (Option<PlacementName>, Bytes)>,
    oldest_first: VecDeque<u64>,
    bytes: usize,
    issued: u64,
    random: RandomState,
}

impl CursorTable {
    pub(crate) fn of<'a>(&'a self, placement: Option<&'a PlacementName>) -> Cursors<'a> {
        Cursors { table: &self.0, placement }
    }
}

impl Cursors<'_> {
    /// A cursor is random, so that one from another node is rejected. It is below 2^53 for JavaScript clients.
    pub(crate) fn issue(self, position: Bytes) -> u64 {
        let table = &mut *self.table.lock();
        let mut cursor = 0;
        while cursor == 0 || table.positions.contains_key(&cursor) {
            table.issued += 1;
            cursor = table.random.hash_one(table.issued) >> 11;
        }
        table.bytes += ENTRY_BYTES + position.len();
        table.positions.insert(cursor, (self.placement.cloned(), position));
        table.oldest_first.push_back(cursor);
        while table.bytes > BYTES_MAX
            && let Some((_, expired)) =
                table.oldest_first.pop_front().and_then(|oldest| table.positions.remove(&oldest))
        {
            table.bytes -= ENTRY_BYTES + expired.len();
        }
        cursor
    }

    /// The position of a cursor, which is `None` for 0.
    pub(crate) fn position(self, cursor: &[u8]) -> Result<Option<Bytes>, ErrorReply> {
        let unknown = ErrorReply::fixed(
            "ERR invalid cursor: it has expired or is from another node or placement. Start again at 0",
        );
        match str::from_utf8(cursor).ok().and_then(|text| text.parse().ok()) {
            Some(0) => Ok(None),
            Some(cursor) => match self.table.lock().positions.get(&cursor) {
                Some((placement, position)) if placement.as_ref() == self.placement => Ok(Some(position.clone())),
                _ => Err(unknown),
            },
            None => Err(ErrorReply::fixed("ERR invalid cursor")),
        }
    }
}
