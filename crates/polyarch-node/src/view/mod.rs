//! The state that reads see: the durable records and their applied-set.

pub(crate) mod availability;
pub(crate) mod buckets;
mod found;
pub(crate) mod gaps;
pub(crate) mod index_backlog;
pub(crate) mod listeners;
mod publication;

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use parking_lot::RwLock;
use polyarch_crdt::{AppliedSet, Dot, Record, SessionToken, expiry};
use polyarch_model::api::disk::ShortHistory;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::storage::LogPosition;
use polyarch_protocol::CorrectedTime;
use tokio::sync::{Semaphore, watch};

use crate::redis::blocking::Waiters;
use crate::redis::pubsub;
use crate::redis::rejections::Rejections;
use crate::tasks::long_work::work_on;
use crate::telemetry::stalls::Stalls;
use crate::view::availability::{Availability, SharedAvailability};
use crate::view::gaps::Gaps;
use crate::view::index_backlog::IndexBacklog;
use crate::view::listeners::{Listeners, Mark};
pub(crate) use found::Found;

/// Reads records on any thread.
pub(crate) type Reader = polyarch_store::StateReader<polyarch_store::state::DiskState>;
/// Reads the log on any thread.
pub(crate) type LogReader = polyarch_store::log::LogReader<polyarch_store::files::Directory>;

/// The metadata of the published state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Published {
    pub(crate) applied: Arc<AppliedSet>,
    /// A session token of `applied`.
    pub(crate) token: Bytes,
    pub(crate) catalog: Arc<Catalog>,
    /// The log position of this state. With `durability = "interval"`, the log up to it may not be durable yet.
    pub(crate) position: LogPosition,
}

impl Published {
    pub(crate) fn new(applied: AppliedSet, catalog: Arc<Catalog>, position: LogPosition) -> Self {
        // A node that has applied the write sets beyond the base has also applied the base.
        let token = SessionToken { seen: applied.beyond_base() }.to_bytes().into();
        Self { applied: Arc::new(applied), token, catalog, position }
    }

    fn mark(&self) -> Mark {
        Mark { applied: self.applied.clone(), position: self.position }
    }
}

/// The published state, which the driver writes and all readers share.
///
/// A reader takes a record first and [`View::published`] second, so that its token includes what it read. The driver
/// holds the lock while it publishes records and their metadata, so the two are always consistent.
pub(crate) struct View {
    pub(crate) records: Reader,
    pub(crate) availability: SharedAvailability,
    pub(crate) waiters: Waiters,
    pub(crate) listeners: Listeners,
    pub(crate) gaps: Gaps,
    pub(crate) index_backlog: IndexBacklog,
    /// The same for the index of remnants.
    pub(crate) remnant_backlog: IndexBacklog,
    pub(crate) stalls: Arc<Stalls>,
    pub(crate) rejections: Rejections,
    /// Whether the node has received the writes that it missed before its start, or has stopped waiting for them.
    pub(crate) has_caught_up: AtomicBool,
    /// See [`Replica::is_voter_ready`](polyarch_protocol::Replica::is_voter_ready).
    pub(crate) is_voter_ready: AtomicBool,
    /// See [`Replica::has_failed`](polyarch_protocol::Replica::has_failed).
    pub(crate) has_failed: AtomicBool,
    /// What the driver last knew. Read it with [`View::has_quorum()`].
    pub(crate) has_quorum: AtomicBool,
    /// The number of reachable members, including this node.
    pub(crate) reachable_members: AtomicUsize,
    /// The log's history, while it is shorter than its setting.
    pub(crate) short_history: RwLock<Option<ShortHistory>>,
    /// Whether the driver has stopped in order, and has responded to every request that it ran.
    pub(crate) has_answered_all: AtomicBool,
    published: RwLock<Published>,
    advanced: watch::Sender<u64>,
    catalog: watch::Sender<Arc<Catalog>>,
    /// One permit per core, which bounds the memory and the threads of scans however many clients there are.
    pub(crate) scans: Arc<Semaphore>,
    /// The last result of [`View::expiry_clock`].
    expiry_clock_ms: AtomicU64,
    /// A recent reading of the replica's time, while that distrusts the wall clock.
    corrected_time: RwLock<Option<(CorrectedTime, Instant)>>,
    /// A copy from the published catalog, which each write reads.
    routes_writes: AtomicBool,
}

/// The permits for the scans of a process.
pub(crate) fn scan_permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(scans_max()))
}

/// The most concurrent scans. There are at least two, so that one slow scan does not delay all others.
pub(crate) fn scans_max() -> usize {
    static CORES: LazyLock<usize> = LazyLock::new(|| available_parallelism().map_or(1, usize::from));
    (*CORES).max(2)
}

impl View {
    pub(crate) fn new(
        records: Reader,
        published: Published,
        availability: Availability,
        scans: Arc<Semaphore>,
    ) -> Self {
        Self {
            routes_writes: AtomicBool::new(published.catalog.routes_writes()),
            catalog: watch::Sender::new(published.catalog.clone()),
            records,
            availability: SharedAvailability::new(availability),
            waiters: Waiters::default(),
            listeners: Listeners::new(published.mark()),
            gaps: Gaps::default(),
            index_backlog: IndexBacklog::default(),
            remnant_backlog: IndexBacklog::default(),
            stalls: Arc::new(Stalls::new()),
            rejections: Rejections::default(),
            has_caught_up: AtomicBool::new(false),
            is_voter_ready: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            has_quorum: AtomicBool::new(false),
            reachable_members: AtomicUsize::new(1),
            short_history: RwLock::new(None),
            has_answered_all: AtomicBool::new(false),
            published: RwLock::new(published),
            advanced: watch::Sender::new(0),
            scans,
            expiry_clock_ms: AtomicU64::new(0),
            corrected_time: RwLock::new(None),
        }
    }

    /// Whether certified requests can succeed, at the latest after an election.
    pub(crate) fn has_quorum(&self) -> bool {
        self.has_quorum.load(Ordering::Relaxed) && !self.stalls.is_stuck()
    }

    pub(crate) fn published(&self) -> Published {
        self.published.read().clone()
    }

    /// The time by which values are hidden as expired, in Unix milliseconds.
    pub(crate) fn expiry_clock(&self) -> u64 {
        let wall_ms = match self.corrected_time() {
            Some(time) => time.now_ms,
            None => SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64,
        };
        let advance = |last_ms| expiry::clock(last_ms, wall_ms);
        advance(self.expiry_clock_ms.update(Ordering::Relaxed, Ordering::Relaxed, advance))
    }

    pub(crate) fn corrected_time(&self) -> Option<CorrectedTime> {
        self.corrected_time.read().map(|(time, read_at)| time.after(read_at.elapsed().as_millis() as u64))
    }

    pub(crate) fn set_corrected_time(&self, time: Option<CorrectedTime>) {
        if time.is_some() || self.corrected_time.read().is_some() {
            *self.corrected_time.write() = time.map(|time| (time, Instant::now()));
        }
    }

    /// The time at which to read a record. One without a deadline needs no clock.
    pub(crate) fn time_for(&self, record: &Record) -> u64 {
        if record.has_expiry() { self.expiry_clock() } else { 0 }
    }

    /// A record as [clients see it](Record::visible).
    pub(crate) fn visible(&self, record: Arc<Record>) -> Arc<Record> {
        match record.visible(self.time_for(&record)) {
            Cow::Owned(visible) => Arc::new(visible),
            Cow::Borrowed(_) => record,
        }
    }

    /// Whether any keyspace has ranges or is certified, so that writes may be forwarded.
    pub(crate) fn routes_writes(&self) -> bool {
        self.routes_writes.load(Ordering::Relaxed)
    }

    /// Whether any keyspace has ranges, so that commands for an active-active Redis database may be forwarded.
    pub(crate) fn has_ranges(&self) -> bool {
        self.routes_writes() && self.published.read().catalog.has_ranges()
    }

    /// Wakes the tasks that wait on [`View::advanced`].
    pub(crate) fn wake(&self) {
        self.advanced.send_modify(|times| *times += 1);
    }

    /// Wakes with each publication.
    pub(crate) fn advanced(&self) -> watch::Receiver<u64> {
        self.advanced.subscribe()
    }

    /// Follows the published catalog.
    pub(crate) fn catalog(&self) -> watch::Receiver<Arc<Catalog>> {
        self.catalog.subscribe()
    }

    /// Calls `publish` to publish records, and stores the metadata that it returns.
    fn advance(&self, publish: impl FnOnce() -> Published) -> Mark {
        let mut published = self.published.write();
        let before = std::mem::replace(&mut *published, publish());
        if !Arc::ptr_eq(&before.catalog, &published.catalog) {
            self.catalog.send_replace(published.catalog.clone());
        }
        self.routes_writes.store(published.catalog.routes_writes(), Ordering::Relaxed);
        let mark = published.mark();
        drop(published);
        self.wake();
        mark
    }
}

impl pubsub::Progress for View {
    fn is_applied(&self, dot: Dot) -> bool {
        self.published.read().applied.includes(dot)
    }

    fn advanced(&self) -> watch::Receiver<u64> {
        self.advanced.subscribe()
    }

    fn postponed_ms(&self) -> u64 {
        self.stalls.postponed_ms()
    }
}

/// Does work on the write sets that follow a position, or any position if it is `None`. The first can be large.
pub(crate) fn work_on_log<T>(log: &LogReader, from: Option<LogPosition>, work: impl FnOnce() -> T) -> T {
    let end = log.durable_end();
    let from = from.unwrap_or(LogPosition { segment: 1, offset: 0 });
    let unread = if from.segment == end.segment { end.offset.saturating_sub(from.offset) as usize } else { usize::MAX };
    work_on(unread, work)
}
