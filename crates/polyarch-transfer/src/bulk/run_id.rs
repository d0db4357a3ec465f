//! The identity of a run. It is in the idempotency key of each write, whose receipt is in the same write set.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU32, Ordering};

use jiff::Timestamp;
use polyarch_client::Uuid;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::WriteSet;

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

    /// The number of a write set among this run's attempts, from 1. `None` for that of another writer.
    pub fn number_of(self, write_set: &WriteSet) -> Option<u32> {
        let receipts = write_set.changes.iter().filter(|change| change.keyspace == KeyspaceId::RECEIPTS);
        receipts.filter(|receipt| receipt.effect.value().is_some()).find_map(|receipt| self.number_in(&receipt.key))
    }

    fn number_in(self, key: &[u8]) -> Option<u32> {
        let number = key.get(6..)?.strip_prefix(&self.mark())?;
        number.first_chunk::<4>().copied().map(u32::from_be_bytes)
    }

    /// The time (6 bytes), the mark (6) and the number of the write (4).
    fn idempotency_key(self, write: u32) -> Uuid {
        let mut bytes = Uuid::now_v7().into_bytes();
        bytes[6..12].copy_from_slice(&self.mark());
        bytes[12..].copy_from_slice(&write.to_be_bytes());
        Uuid::from_bytes(bytes)
    }

    /// What follows the time in the idempotency keys of its writes.
    pub fn mark(self) -> [u8; 6] {
        let [a, b, c, d] = ((self.0 >> 32) as u32 ^ self.0 as u32).to_be_bytes();
        [MARK[0], MARK[1], a, b, c, d]
    }
}

/// The idempotency keys of one run's writes.
#[derive(Debug)]
pub struct RunMarks {
    id: RunId,
    issued: AtomicU32,
}

impl RunMarks {
    /// The keys of a run that has not written yet.
    pub fn new(id: RunId) -> Self {
        Self { id, issued: AtomicU32::new(0) }
    }

    /// The key of the next write.
    pub fn issue(&self) -> Uuid {
        self.id.idempotency_key(self.issued.fetch_add(1, Ordering::Relaxed).wrapping_add(1))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_the_number_of_its_write_only_for_its_run() {
        let key = RunId(7).idempotency_key(1).into_bytes();
        assert_eq!([7, 8].map(|id| RunId(id).number_in(&key)), [Some(1), None]);
    }
}
