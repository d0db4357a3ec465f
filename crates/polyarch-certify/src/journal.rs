//! A voter's persistent state: in memory, and as records in a write-ahead log.
//!
//! The log only grows at its end, so a truncation of the Raft log is a record too. Segments are removed once they hold
//! neither a live entry nor the last header.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::EntryPayload;
use parking_lot::{Mutex, MutexGuard};
use polyarch_crdt::{Dot, seeded_bug};
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::LogPosition;
use polyarch_store::files::Files;
use polyarch_store::log::{Log, LogConfig, LogError};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::evidence::{Position, Seen};
use crate::format::{self, decode, encode};
use crate::sync_timer::SyncTimer;
use crate::types::{Entry, LogId, StoredMembership, Summary, Vote};
use crate::{Host, VoterConfig};

/// What an entry counts for in addition to its write sets.
const ENTRY_BYTES: usize = 128;
/// Jobs that share one sync.
const JOBS_MAX: usize = 1_024;
/// A longer write is synced in steps of this size, so that it needs no copy of all its entries.
const SYNC_BYTES: usize = 16 << 20;

/// All persistent state except the entries.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) group: Option<Dot>,
    #[serde(with = "format")]
    pub(crate) vote: Option<Vote>,
    #[serde(with = "format")]
    pub(crate) purged: Option<LogId>,
    pub(crate) snapshot: Option<Summary>,
    /// Whether the log has every entry that this server has ever acknowledged, unless the disk was restored.
    pub(crate) is_verified: bool,
    /// A committed entry that follows all committed entries which the last invitation removed from this log. A candidate
    /// must have it to get this voter's support.
    #[serde(with = "format")]
    pub(crate) floor: Option<LogId>,
}

/// Variants are appended only.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Record {
    Header(Header),
    /// An entry of the Raft log. It replaces any entries from its index on.
    Entry(#[serde(with = "format")] Entry),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes all entries and the evidence, and replaces the header, atomically.
    Reset(Header),
    /// Replaces the evidence. Every header is followed by one, so its segment need not be kept. The evidence has, for
    /// each server id, the greatest term and the optional entry index that were seen of that voter. Since data
    /// format 3.
    Evidence(Seen),
}

impl Record {
    /// The entries that remain after this record are in this range of indexes.
    fn kept(&self) -> std::ops::Range<u64> {
        match self {
            Self::Header(header) => header.purged.map_or(0, |purged| purged.index + 1)..u64::MAX,
            Self::Entry(entry) => 0..entry.log_id.index,
            Self::Truncate(index) => 0..*index,
            Self::Reset(_) => 0..0,
            Self::Evidence(_) => 0..u64::MAX,
        }
    }
}

/// Removes the values outside `kept`, and passes each to `removed`.
fn trim<T>(values: &mut BTreeMap<u64, T>, kept: &std::ops::Range<u64>, mut removed: impl FnMut(T)) {
    while let Some(last) = values.last_entry().filter(|last| *last.key() >= kept.end) {
        removed(last.remove());
    }
    while let Some(first) = values.first_entry().filter(|first| *first.key() < kept.start) {
        removed(first.remove());
    }
}

pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    ENTRY_BYTES + if let EntryPayload::Normal(batch) = &entry.payload { batch.bytes() } else { 0 }
}

/// What the records add up to, including those that are not synced yet.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) header: Header,
    pub(crate) entries: BTreeMap<u64, Entry>,
    /// The size of the entries.
    pub(crate) bytes: usize,
    pub(crate) evidence: Seen,
}

impl Contents {
    fn apply(&mut self, record: Record) {
        trim(&mut self.entries, &record.kept(), |entry| self.bytes -= entry_bytes(&entry));
        match record {
            Record::Header(header) => self.header = header,
            Record::Reset(header) => {
                self.header = header;
                self.evidence.clear();
            }
            Record::Evidence(evidence) => self.evidence = evidence,
            Record::Entry(entry) => {
                self.bytes += entry_bytes(&entry);
                self.entries.insert(entry.log_id.index, entry);
            }
            Record::Truncate(_) => {}
        }
    }

    /// The records that store a change of the header.
    pub(crate) fn header_records(&self, change: impl FnOnce(&mut Header)) -> Vec<Record> {
        let mut header = self.header.clone();
        change(&mut header);
        let mut records = vec![Record::Header(header)];
        if !self.evidence.is_empty() {
            records.push(Record::Evidence(self.evidence.clone()));
        }
        records
    }

    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, entry)| entry.log_id).or(self.header.purged)
    }

    pub(crate) fn term(&self) -> u64 {
        self.header.vote.map_or(0, |vote| vote.leader_id.term)
    }

    /// The last entry of the log or of the snapshot.
    pub(crate) fn last_known(&self) -> Option<LogId> {
        self.last_log_id().max(self.header.snapshot.as_ref().and_then(|snapshot| snapshot.log_id))
    }

    /// The floor counts, so that an invitation does not lower the position.
    pub(crate) fn position(&self) -> Position {
        Position::new(self.term(), self.last_known().max(self.header.floor))
    }

    /// The newest configuration, committed or not.
    pub(crate) fn membership(&self) -> StoredMembership {
        let logged = self.entries.values().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(StoredMembership::new(Some(entry.log_id), membership.clone())),
            _ => None,
        });
        let compacted = self.header.snapshot.iter().map(|snapshot| snapshot.membership.clone());
        compacted.chain(logged).max_by_key(|membership| *membership.log_id()).unwrap_or_default()
    }
}

type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

enum Job {
    Write(Vec<Record>, Done),
    Close,
}

/// A handle to the state. Changes are visible immediately, and reach the disk in order.
#[derive(Clone)]
pub(crate) struct Journal {
    contents: Arc<Mutex<Contents>>,
    jobs: mpsc::UnboundedSender<Job>,
    timer: Arc<Mutex<SyncTimer>>,
}

impl Journal {
    /// Returns `None` if there is no Raft log and none is to be created.
    pub(crate) async fn open<H: Host>(host: &Arc<H>, config: &VoterConfig, create: bool) -> io::Result<Option<Self>> {
        let log_config = log_config(config);
        let opener = host.clone();
        let open = move || opener.open_files(create)?.map(|files| Writer::open(files, log_config)).transpose();
        let Some((writer, contents)) = host.run_blocking(open).await.ok_or_else(closed)?? else { return Ok(None) };
        let (jobs, queue) = mpsc::unbounded_channel();
        let timer = Arc::<Mutex<SyncTimer>>::default();
        tokio::spawn(writer.run(host.clone(), queue, timer.clone()));
        Ok(Some(Self { contents: Arc::new(Mutex::new(contents)), jobs, timer }))
    }

    pub(crate) fn was_last_sync_slow(&self) -> bool {
        self.timer.lock().was_slow()
    }

    /// The duration of a recent sync, if the disk is slow.
    pub(crate) fn slow_sync(&self) -> Option<Duration> {
        self.timer.lock().slow_sync()
    }

    pub(crate) fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock()
    }

    /// Applies the records that `change` returns, and calls `done` when they and all earlier ones are on disk.
    pub(crate) fn submit(&self, change: impl FnOnce(&Contents) -> Vec<Record>, done: Done) {
        let mut contents = self.contents.lock();
        let records = change(&contents);
        records.iter().for_each(|record| contents.apply(record.clone()));
        if let Err(mpsc::error::SendError(Job::Write(_, done))) = self.jobs.send(Job::Write(records, done)) {
            done(Err(closed()));
        }
    }

    /// Like [`Journal::submit`]. The records are applied even if the future is never polled.
    pub(crate) fn write<C: FnOnce(&Contents) -> Vec<Record>>(
        &self,
        change: C,
    ) -> impl Future<Output = io::Result<()>> + Send + use<C> {
        let (sender, receiver) = oneshot::channel();
        self.submit(change, Box::new(move |result| _ = sender.send(result)));
        async move { receiver.await.unwrap_or_else(|_| Err(closed())) }
    }

    pub(crate) async fn update_header(&self, change: impl FnOnce(&mut Header) + Send) -> io::Result<()> {
        self.write(|contents| contents.header_records(change)).await
    }

    /// Waits until all earlier changes are on disk.
    pub(crate) fn synced(&self) -> impl Future<Output = io::Result<()>> + Send + use<> {
        self.write(|_| Vec::new())
    }

    /// Returns when the files are no longer written.
    pub(crate) async fn close(self) {
        // The writer may have stopped after an error.
        let _ = self.jobs.send(Job::Close);
        self.jobs.closed().await;
    }
}

pub(crate) fn log_config(config: &VoterConfig) -> LogConfig {
    LogConfig {
        segment_bytes: config.log_bytes as u64,
        allocate_bytes: 256 << 10,
        tail_bytes_max: 0,
        marks_max: 1,
        salt: (config.seed >> 32) as u32,
        ..LogConfig::default()
    }
}

fn closed() -> io::Error {
    io::Error::other("the Raft log is closed")
}

/// The log, and where its live records begin.
pub(crate) struct Writer<F: Files> {
    log: Log<F>,
    header_at: LogPosition,
    entries_at: BTreeMap<u64, LogPosition>,
}

impl<F: Files> Writer<F> {
    pub(crate) fn open(files: F, config: LogConfig) -> io::Result<(Self, Contents)> {
        let (log, _) = Log::open(files, config, None).map_err(io::Error::other)?;
        let start = log.segments().first().map(|segment| segment.start).unwrap_or_default();
        let (mut records, mut at) = (Vec::new(), start);
        let read = log.replay(start, |end, bytes| -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
            let record: Record = decode(&bytes).ok_or("a record has a format that this version does not support")?;
            records.push((std::mem::replace(&mut at, end), record));
            Ok(())
        });
        read.map_err(io::Error::other)?;
        let (mut writer, mut contents) =
            (Self { log, header_at: start, entries_at: BTreeMap::new() }, Contents::default());
        for (at, record) in records {
            writer.note(&record, at);
            contents.apply(record);
        }
        Ok((writer, contents))
    }

    fn note(&mut self, record: &Record, at: LogPosition) {
        trim(&mut self.entries_at, &record.kept(), drop);
        match record {
            Record::Header(_) | Record::Reset(_) => self.header_at = at,
            Record::Entry(entry) => _ = self.entries_at.insert(entry.log_id.index, at),
            Record::Truncate(_) | Record::Evidence(_) => {}
        }
    }

    pub(crate) fn write(&mut self, records: &[Record]) -> Result<(), LogError> {
        let mut unsynced = 0;
        for record in records {
            if unsynced >= SYNC_BYTES {
                self.log.sync()?;
                unsynced = 0;
            }
            self.note(record, self.log.staged_end());
            let bytes = encode(record);
            unsynced += bytes.len();
            self.log.append(&bytes, &ChainHeads::default())?;
        }
        if seeded_bug("raft-log-not-synced") {
            return Ok(());
        }
        self.log.sync()?;
        let keep = self.entries_at.first_key_value().map_or(self.header_at, |(_, at)| self.header_at.min(*at));
        self.log.remove_segments_before(keep).map(drop)
    }

    /// Writes until the journal is closed or a write fails.
    async fn run<H: Host>(
        mut self,
        host: Arc<H>,
        mut queue: mpsc::UnboundedReceiver<Job>,
        timer: Arc<Mutex<SyncTimer>>,
    ) {
        let (mut jobs, mut is_closed) = (Vec::new(), false);
        while !is_closed && queue.recv_many(&mut jobs, JOBS_MAX).await > 0 {
            let (mut records, mut waiting) = (Vec::new(), Vec::new());
            for job in jobs.drain(..) {
                match job {
                    Job::Write(more, done) => {
                        records.extend(more);
                        waiting.push(done);
                    }
                    Job::Close => is_closed = true,
                }
            }
            // Without records there is no sync, and a long write is slow on any disk.
            let bytes_of = |record: &Record| if let Record::Entry(entry) = record { entry_bytes(entry) } else { 0 };
            let is_timed = !records.is_empty() && records.iter().map(bytes_of).sum::<usize>() < SYNC_BYTES;
            if is_timed {
                timer.lock().begin();
            }
            let Some((result, writer)) = host.run_blocking(move || (self.write(&records), self)).await else { return };
            self = writer;
            if is_timed {
                timer.lock().end();
            }
            is_closed |= result.is_err();
            let result = || result.as_ref().copied().map_err(|error| io::Error::other(error.to_string()));
            waiting.into_iter().for_each(|done| done(result()));
        }
    }
}
