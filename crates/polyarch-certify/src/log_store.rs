//! The journal as `openraft`'s log storage.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, RaftLogReader};

use crate::journal::{Journal, Record, entry_bytes};
use crate::types::{Entry, LogId, Types, Vote};

/// A message to a follower has entries of at most this many bytes, or one entry.
const APPEND_BYTES_MAX: usize = 512 << 10;

impl RaftLogReader<Types> for Journal {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        // `BTreeMap::range` panics if the end is before the start.
        let contents = self.contents();
        let from_start = contents.entries.range((range.start_bound(), Bound::Unbounded));
        Ok(from_start.take_while(|(index, _)| range.contains(index)).map(|(_, entry)| entry.clone()).collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (_, entry) in self.contents().entries.range(start..end.max(start)) {
            bytes += entry_bytes(entry);
            if bytes > APPEND_BYTES_MAX && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.contents().header.vote)
    }
}

impl RaftLogStorage<Types> for Journal {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let contents = self.contents();
        Ok(LogState { last_purged_log_id: contents.header.purged, last_log_id: contents.last_log_id() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.update_header(|header| header.vote = Some(*vote)).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let records = |_: &_| entries.into_iter().map(Record::Entry).collect();
        self.submit(records, Box::new(|result| callback.io_completed(result)));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.write(|_| vec![Record::Truncate(last.map_or(0, |last| last.index + 1))]).await
    }

    /// Does not wait for the disk: `openraft` sends no heartbeat meanwhile, and removing the segments of a large
    /// transaction takes seconds. A crash only brings the entries back, and an error fails the next write.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.submit(|contents| contents.header_records(|header| header.purged = Some(log_id)), Box::new(drop));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use openraft::StorageError;
    use openraft::storage::RaftLogStorageExt;
    use openraft::testing::log::{StoreBuilder, Suite};
    use openraft::testing::{blank_ent, log_id};
    use polyarch_crdt::{AppliedSet, Dot};
    use polyarch_model::api::voter::FromVoter;
    use polyarch_store::files::Files;
    use polyarch_store::files::simulated::SimulatedDisk;
    use tokio::sync::watch;

    use super::*;
    use crate::machine::Machine;
    use crate::types::Runtime;
    use crate::{Host, VoterConfig};

    impl Host for SimulatedDisk {
        type Files = Self;

        fn open_files(&self, _: bool) -> io::Result<Option<Self>> {
            Ok(Some(self.clone()))
        }

        async fn run_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
            Some(work())
        }

        fn send(&self, _: Dot, _: FromVoter) {}
    }

    async fn open(disk: &SimulatedDisk) -> Journal {
        let config = VoterConfig { log_bytes: 1_024, ..VoterConfig::new(1, 1) };
        Journal::open(&Arc::new(disk.clone()), &config, true).await.unwrap().unwrap()
    }

    struct Builder;

    impl StoreBuilder<Types, Journal, Machine> for Builder {
        async fn build(&self) -> Result<((), Journal, Machine), StorageError<Types>> {
            let journal = open(&SimulatedDisk::new(1, 512)).await;
            let machine = Machine::new(journal.clone(), Arc::new(drop), watch::channel(AppliedSet::new()).1);
            Ok(((), journal, machine))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_storage_passes_the_test_suite_of_openraft() {
        Runtime::scope(1, Suite::test_all(Builder)).await.unwrap();
    }

    #[tokio::test]
    async fn a_purge_takes_effect_without_waiting_for_the_disk() {
        let mut journal = open(&SimulatedDisk::new(3, 512)).await;
        journal.blocking_append((0..500).map(|index| blank_ent::<Types>(1, 1, index))).await.unwrap();
        journal.purge(log_id::<Types>(1, 1, 497)).now_or_never().expect("it does not wait").unwrap();
        assert_eq!(journal.try_get_log_entries(..).await.unwrap().len(), 2);
    }

    #[tokio::test]
    async fn votes_truncations_and_purges_survive_a_power_cut_and_old_segments_are_removed() {
        let disk = SimulatedDisk::new(2, 512);
        let mut journal = open(&disk).await;
        journal.save_vote(&Vote::new(7, 3)).await.unwrap();
        journal.blocking_append((0..500).map(|index| blank_ent::<Types>(1, 1, index))).await.unwrap();
        journal.truncate_after(Some(log_id::<Types>(1, 1, 489))).await.unwrap();
        journal.blocking_append([blank_ent::<Types>(2, 1, 490)]).await.unwrap();
        let segments = disk.list().unwrap().len();
        journal.purge(log_id::<Types>(1, 1, 487)).await.unwrap();
        journal.synced().await.unwrap();
        assert!(disk.list().unwrap().len() < segments / 2);

        disk.crash();
        disk.restart();
        let mut journal = open(&disk).await;
        let entries = journal.try_get_log_entries(..).await.unwrap();
        let expected = [(1, 488), (1, 489), (2, 490)].map(|(term, index)| log_id::<Types>(term, 1, index));
        assert_eq!(entries.iter().map(|entry| entry.log_id).collect::<Vec<_>>(), expected);
        assert_eq!(journal.read_vote().await.unwrap(), Some(Vote::new(7, 3)));
    }
}
