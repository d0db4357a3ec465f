//! The identity of a run. It is in the idempotency key of each write, whose receipt is in the same write set.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use polyarch_client::Uuid;
use polyarch_model::{KeyspaceId, WriteSet};

/// It gives the key version 8, like the marks of undo and import, but grants nothing.
const MARK: [u8; 2] = [0x8e, 0xd2];

/// The start of a run, in Unix nanoseconds. It is printed as 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunId(u64);

impl RunId {
    /// The id of the run that starts at this time.
    pub fn starting_at(start: Timestamp) -> Self {
        Self(start.as_nanosecond() as u64)
    }

    /// Its start, in Unix milliseconds.
    pub fn start_ms(self) -> u64 {
        self.0 / 1_000_000
    }

    /// Whether this run has written a write set.
    pub fn has_written(self, write_set: &WriteSet) -> bool {
        let mut receipts = write_set.changes.iter().filter(|change| change.keyspace == KeyspaceId::RECEIPTS);
        receipts.any(|receipt| receipt.effect.value().is_some() && receipt.key.get(6..12) == Some(&self.mark()))
    }

    /// The time (6 bytes), the mark (6) and the number of the write (4).
    pub(super) fn idempotency_key(self, write: u32) -> Uuid {
        let mut bytes = Uuid::now_v7().into_bytes();
        bytes[6..12].copy_from_slice(&self.mark());
        bytes[12..].copy_from_slice(&write.to_be_bytes());
        Uuid::from_bytes(bytes)
    }

    fn mark(self) -> [u8; 6] {
        let [a, b, c, d] = ((self.0 >> 32) as u32 ^ self.0 as u32).to_be_bytes();
        [MARK[0], MARK[1], a, b, c, d]
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for RunId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
        id.map(Self).ok_or("expected the 16 hexadecimal digits that the command printed")
    }
}
