//! Parallel reads of a group's old records, while the page cache is cold.
//!
//! Every write reads its old record, so the driver would wait for the disk once for each write. Other threads therefore
//! read the group's records first, which leaves them in the caches. The driver neither waits for those threads nor uses
//! their results, so they cannot change what a write does.
//!
//! With a warm cache, reading twice is slower. The threads get work only while the kernel counts many disk reads.
//!
//! Eight threads read ahead while Linux reports at least a page of disk reads for every eighth write set. That pays off
//! only on a slow disk.

mod keys;
mod readers;

use polyarch_model::model::keyspace::RecordKey;
use polyarch_store::host::thread_disk_read_bytes;
use tracing::warn;

use super::committer::Committer;
use crate::channels::ToDriver;
use readers::Readers;

/// The cache is cold from this many bytes of disk reads between two ticks.
const COLD_BYTES_MIN: u64 = 32 << 10;
/// They must also amount to a page for every eighth write set.
const COLD_BYTES_PER_WRITE_SET_MIN: u64 = 512;

#[derive(Default)]
pub(super) struct Prefetch {
    /// The threads, once the cache has been cold.
    readers: Option<Readers>,
    at_last_tick: Totals,
    is_cold: bool,
}

/// What the driver and the readers have done since they started.
#[derive(Debug, Default, Clone, Copy)]
struct Totals {
    disk_bytes: u64,
    write_sets: u64,
}

impl Prefetch {
    /// Whether the driver should pass each group to [`Prefetch::read_ahead`].
    pub(super) fn is_cold(&self) -> bool {
        self.is_cold
    }

    /// Must be called on the driver's thread.
    pub(super) fn tick(&mut self, committer: &Committer) {
        let totals = Totals {
            disk_bytes: thread_disk_read_bytes() + self.readers.as_ref().map_or(0, Readers::disk_bytes),
            write_sets: committer.replica.applied_count(),
        };
        self.is_cold = totals.is_cold_since(self.at_last_tick);
        self.at_last_tick = totals;
    }

    /// Begins to read the records that a group will need.
    pub(super) fn read_ahead(&mut self, committer: &Committer, group: &[ToDriver]) {
        let keys = keys::of_group(group, committer.replica.catalog());
        // The driver reads a single record as soon as another thread could.
        if keys.len() < 2 {
            return;
        }
        if self.readers.is_none() {
            let records = committer.view.records.clone();
            // The driver's own read reports any error.
            match Readers::start(move |key: &RecordKey| drop(records.get(key))) {
                Ok(readers) => self.readers = Some(readers),
                Err(cause) => {
                    warn!(%cause, "cannot start the threads that read ahead, so writes wait for the disk one by one");
                    self.is_cold = false;
                }
            }
        }
        if let Some(readers) = &self.readers {
            readers.read(&keys);
        }
    }

    /// Ends the threads and waits for them, because they keep the state store open.
    pub(super) fn stop(self) {
        drop(self.readers);
    }
}

impl Totals {
    fn is_cold_since(self, before: Self) -> bool {
        let disk_bytes = self.disk_bytes.saturating_sub(before.disk_bytes);
        let write_sets = self.write_sets.saturating_sub(before.write_sets);
        write_sets > 0 && disk_bytes >= COLD_BYTES_MIN.max(write_sets * COLD_BYTES_PER_WRITE_SET_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_cold_only_if_many_of_the_latest_writes_read_from_the_disk() {
        let before = Totals { disk_bytes: 1 << 30, write_sets: 1 << 20 };
        let is_cold = |(pages, write_sets): (u64, u64)| {
            Totals { disk_bytes: before.disk_bytes + pages * 4_096, write_sets: before.write_sets + write_sets }
                .is_cold_since(before)
        };
        assert_eq!([(10, 10), (200, 1_000)].map(is_cold), [true; 2]);
        assert_eq!([(0, 1_000), (100, 10_000), (2, 2), (100, 0)].map(is_cold), [false; 4]);
    }
}
