//! The cursors of `SCAN`, `HSCAN` and `SSCAN`.
//!
//! Clients need a number, and a scan needs the last key. The table belongs to the node, because connection pools continue a
//! scan on another connection. (Rejected: keys in the order of a hash. Its cursors would hold at any node, but prefix
//! scans would read all keys.)

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_redis::ErrorReply;

/// Beyond this, the oldest cursors expire.
const BYTES_MAX: usize = 32 << 20;
const ENTRY_BYTES: usize = 96;

#[derive(Debug, Default)]
pub(crate) struct Cursors(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    positions: HashMap<u64, Bytes>,
    oldest_first: VecDeque<u64>,
    bytes: usize,
    issued: u64,
    random: RandomState,
}

impl Cursors {
    /// A cursor is random, so that one from another node is rejected. It is below 2^53 for JavaScript clients.
    pub(crate) fn issue(&self, position: Bytes) -> u64 {
        let table = &mut *self.0.lock();
        let mut cursor = 0;
        while cursor == 0 || table.positions.contains_key(&cursor) {
            table.issued += 1;
            cursor = table.random.hash_one(table.issued) >> 11;
        }
        table.bytes += ENTRY_BYTES + position.len();
        table.positions.insert(cursor, position);
        table.oldest_first.push_back(cursor);
        while table.bytes > BYTES_MAX
            && let Some(expired) = table.oldest_first.pop_front().and_then(|oldest| table.positions.remove(&oldest))
        {
            table.bytes -= ENTRY_BYTES + expired.len();
        }
        cursor
    }

    /// The position of a cursor, which is `None` for 0.
    pub(crate) fn position(&self, cursor: &[u8]) -> Result<Option<Bytes>, ErrorReply> {
        let unknown = ErrorReply::fixed("ERR invalid cursor: it has expired or is from another node. Start again at 0");
        match str::from_utf8(cursor).ok().and_then(|text| text.parse().ok()) {
            Some(0) => Ok(None),
            Some(cursor) => self.0.lock().positions.get(&cursor).cloned().map(Some).ok_or(unknown),
            None => Err(ErrorReply::fixed("ERR invalid cursor")),
        }
    }
}
