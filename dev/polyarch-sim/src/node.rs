//! One simulated node: its devices, its clocks, and the process that runs on them.
//!
//! A process does what the real driver does, around the shipped replica, store and feeds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Record};
use polyarch_model::cluster::bases::Bases;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::ledger::pending::LedgerNotes;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::replication::digest_diff::{BucketKeys, BucketReader, BucketsWanted};
use polyarch_model::scan::ScanPage;
use polyarch_model::storage::{LogPosition, Records, Storage, StorageError};
use polyarch_protocol::{Feed, Input, LinkId, Now, Replica, ReplicaConfig, RequestTag};
use polyarch_store::state::{ScanBudget, ScanRange};
use polyarch_store::{OpenError, StateReport, StoreConfig};

use crate::disk::{Devices, SimCheckpointJob, SimLogReader, SimStateReader, SimStore};
use crate::history::Intent;
use crate::registers::Seen;
use crate::world::{Salvaging, Snapshots};

/// A machine of the cluster.
#[derive(Debug)]
pub struct Node {
    /// Its server id.
    pub server_id: u32,
    /// Its devices.
    pub devices: Devices,
    /// Its clock.
    pub clock: WallClock,
    /// The process, while one runs.
    pub process: Option<Process>,
    /// The number of processes that were started. It identifies stale events of earlier processes.
    pub boot: u64,
    /// The node does nothing until this time, like a suspended machine.
    pub paused_until_us: u64,
}

/// A wall clock that may be wrong.
#[derive(Debug, Clone)]
pub struct WallClock {
    /// Added to the true time.
    pub offset_ms: i64,
    /// The clock's resolution, in milliseconds.
    pub step_ms: u64,
    /// The time at which the clock has stopped, if it has.
    pub frozen_ms: Option<u64>,
    /// The interval in microseconds and the size in milliseconds of the clock's oscillation, if any.
    pub strobe: Option<(u64, i64)>,
    /// The least time that a process has read from the clock.
    pub least_ms: u64,
    /// The time that has passed for the node without being simulated. Its monotonic clock includes it.
    pub skipped_ms: u64,
}

/// The start time of a run, in Unix milliseconds.
pub(crate) const EPOCH_MS: u64 = 1_764_950_400_000;

/// A little longer than receipts are kept.
pub(crate) const LONG_WAIT_MS: u64 = 720_000;

impl WallClock {
    /// Lets [`LONG_WAIT_MS`] pass in an instant. The wall clock is then that much further ahead of the run's time.
    pub(crate) fn wait_long(&mut self) {
        self.skipped_ms += LONG_WAIT_MS;
        self.offset_ms += LONG_WAIT_MS as i64;
    }

    /// The clock's reading.
    pub fn read(&self, now_us: u64) -> u64 {
        let true_ms = EPOCH_MS + now_us / 1_000;
        let strobe_ms = match self.strobe {
            Some((every_us, by_ms)) if now_us / every_us % 2 == 1 => by_ms,
            _ => 0,
        };
        let shown = self.frozen_ms.unwrap_or_else(|| true_ms.saturating_add_signed(self.offset_ms + strobe_ms));
        shown - shown % self.step_ms.max(1)
    }
}

/// A running process.
pub struct Process {
    /// The shipped replica over the shipped store.
    pub replica: Replica<Observed>,
    /// Reads what is published.
    pub reader: SimStateReader,
    /// Reads the durable log, for feeds.
    pub log: SimLogReader,
    /// The queued inputs, each with its client's intent.
    pub inputs: VecDeque<(Input, Option<Intent>)>,
    /// A sync is running.
    pub is_syncing: bool,
    /// The earliest time of the next sync, under interval durability.
    pub sync_due_us: u64,
    /// The synced position of the log.
    pub durable_end: LogPosition,
    /// The log position up to which readers see write sets.
    pub published_end: LogPosition,
    /// What is published to readers.
    pub published: AppliedSet,
    /// The published contents of the system keyspace.
    pub catalog: Arc<Catalog>,
    /// The requests that wait for their session token.
    pub waiting: Vec<WaitingRequest>,
    /// The writes that the replica has received and not responded to.
    pub unanswered: BTreeSet<RequestTag>,
    /// Links to other nodes.
    pub links: BTreeMap<LinkId, LinkEnd>,
    /// The checkpoint that is about to run.
    pub checkpoint: Option<SimCheckpointJob>,
    /// A checkpoint should start as soon as everything is synced.
    pub is_checkpoint_due: bool,
    /// The incoming and outgoing snapshots.
    pub snapshots: Snapshots,
    /// The salvage that the process has yet to apply.
    pub salvaging: Option<Salvaging>,
    /// The log failed: no more writes until a restart.
    pub has_failed: bool,
}

/// A request that waits for its token, or for its turn.
#[derive(Debug, Clone)]
pub struct WaitingRequest {
    /// The request's client and number.
    pub tag: RequestTag,
    /// The encoded request.
    pub frame: Bytes,
    /// When the node gives up.
    pub deadline_us: u64,
    /// The client's intent, if the request is a write.
    pub intent: Option<Intent>,
}

/// One end of a link.
#[derive(Debug)]
pub struct LinkEnd {
    /// The network's number of the link.
    pub network_id: u64,
    /// Which of its two ends this is.
    pub side: usize,
    /// The node at the other end.
    pub peer: usize,
    /// The feed that is served on the link.
    pub serving: Option<Serving>,
    /// How many streams were opened on it.
    pub streams: u64,
    /// The newest of the peer's feed streams on which bytes have arrived.
    pub reads_stream: u64,
    /// The received groups that are queued for the replica, each with its stream.
    pub arrived: VecDeque<(u64, Bytes)>,
    /// The streams of the groups that the replica has received and not yet consumed.
    pub in_hand: VecDeque<u64>,
}

/// A feed that is being served.
#[derive(Debug)]
pub struct Serving {
    /// The shipped feed.
    pub feed: Feed,
    /// The stream that carries its groups.
    pub stream: u64,
    /// What was sent on it.
    pub sent: Seen,
    /// The groups that were sent and not yet consumed by the other side.
    pub in_flight: usize,
}

impl Node {
    /// Starts a process on the existing data directory.
    ///
    /// # Errors
    /// If the store does not open.
    pub fn start(&mut self, config: ReplicaConfig, store: &StoreConfig, now: Now) -> Result<StateReport, OpenError> {
        let (store, frontier, report) = self.devices.open(store)?;
        let (reader, log, durable_end) = (store.reader(), store.log_reader(), store.durable_end());
        let published = frontier.heads.applied().clone();
        let observed = Observed { store, appended: Vec::new() };
        let replica = Replica::open(config, observed, frontier, now).map_err(OpenError::Replay)?;
        let catalog = Arc::clone(replica.catalog());
        self.boot += 1;
        self.process = Some(Process {
            replica,
            catalog,
            reader,
            log,
            inputs: VecDeque::new(),
            is_syncing: false,
            sync_due_us: 0,
            durable_end,
            published_end: durable_end,
            published,
            waiting: Vec::new(),
            unanswered: BTreeSet::new(),
            links: BTreeMap::new(),
            checkpoint: None,
            is_checkpoint_due: false,
            snapshots: Snapshots::default(),
            salvaging: None,
            has_failed: false,
        });
        Ok(report.state)
    }

    /// The time as a process here reads it.
    pub fn now(&mut self, now_us: u64) -> Now {
        let wall_ms = self.clock.read(now_us);
        self.clock.least_ms = self.clock.least_ms.min(wall_ms);
        Now { wall_ms, mono_ms: self.mono_ms(now_us) }
    }

    /// The monotonic clock.
    pub fn mono_ms(&self, now_us: u64) -> u64 {
        now_us / 1_000 + self.clock.skipped_ms
    }

    /// The running process, if it is the one that `boot` names and is not paused.
    pub fn process_of(&mut self, boot: u64) -> Option<&mut Process> {
        match self.boot == boot {
            true => self.process.as_mut(),
            false => None,
        }
    }
}

impl Process {
    /// Whether anything waits for a sync.
    pub fn is_staged(&self) -> bool {
        self.replica.storage().staged_end() > self.durable_end
    }

    /// The keys of some buckets, if they are published as they are wanted.
    pub fn keys_of(&self, wanted: BucketsWanted) -> Option<BucketKeys> {
        let mut reader = BucketReader::new(wanted);
        if *reader.applied() != self.published {
            return None;
        }
        let records = self.reader.scan(&ScanRange::everything(), ScanBudget::UNLIMITED).ok()?.records;
        records.iter().for_each(|(key, record)| _ = reader.take(key, record));
        Some(reader.finish())
    }

    /// Runs a background scan on the published records.
    pub fn scan(&self, scan: &polyarch_protocol::BackgroundScan) -> polyarch_protocol::Scanned {
        scan.run(
            |after, budget| self.reader.scan(&ScanRange::everything().after(after.clone()), budget).ok(),
            |key| self.reader.get(key).ok(),
        )
    }

    /// Whether all input is handled and synced.
    pub fn is_at_rest(&self) -> bool {
        !self.is_syncing && self.inputs.is_empty() && !self.is_staged()
    }
}

impl std::fmt::Debug for Process {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Process").field("durable_end", &self.durable_end).finish_non_exhaustive()
    }
}

/// The production store, with a record of what the replica appends to its log.
pub struct Observed {
    /// The store.
    pub store: SimStore,
    /// The write sets that were appended since the last inspection, each with its end position.
    pub appended: Vec<(Bytes, LogPosition)>,
}

impl Records for Observed {
    fn record_mut(&mut self, key: &RecordKey) -> Result<&mut Record, StorageError> {
        self.store.record_mut(key)
    }

    fn set_record(&mut self, key: &RecordKey, record: Record) -> Result<(), StorageError> {
        self.store.set_record(key, record)
    }

    fn note_contested(&mut self, key: &RecordKey) -> Result<(), StorageError> {
        self.store.note_contested(key)
    }

    fn ledger(&mut self) -> Option<&mut LedgerNotes> {
        self.store.ledger()
    }
}

impl Storage for Observed {
    fn record(&mut self, key: &RecordKey) -> Result<Record, StorageError> {
        self.store.record(key)
    }

    fn append(&mut self, write_set: &Bytes, before: &ChainHeads) -> Result<LogPosition, StorageError> {
        let end = self.store.append(write_set, before)?;
        self.appended.push((write_set.clone(), end));
        Ok(end)
    }

    fn has_room(&mut self, write_set_bytes: usize, before: &ChainHeads) -> Result<bool, StorageError> {
        self.store.has_room(write_set_bytes, before)
    }

    fn staged_end(&self) -> LogPosition {
        self.store.staged_end()
    }

    fn share_bases(&mut self, bases: &Bases) {
        self.store.share_bases(bases);
    }

    fn page(
        &mut self,
        keyspace: KeyspaceId,
        prefix: &[u8],
        after: Option<&[u8]>,
        budget: ScanBudget,
    ) -> Result<ScanPage<Arc<Record>>, StorageError> {
        self.store.page(keyspace, prefix, after, budget)
    }

    fn records(
        &mut self,
        keyspace: KeyspaceId,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Vec<(RecordKey, Record)>, StorageError> {
        self.store.records(keyspace, prefix, limit)
    }
}
