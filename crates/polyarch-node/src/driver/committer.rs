//! The replica with its clock, and the steps that make its writes durable and visible.

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use polyarch_protocol::{Durability, Input, LogPosition, Now, Replica, Storage};
use polyarch_store::DiskStore;

use crate::channels::ToDriverSender;
use crate::directory::markers::Markers;
use crate::telemetry::events::EventLog;
use crate::telemetry::latency::Latencies;
use crate::view::index_backlog::IndexBacklog;
use crate::view::listeners::possible_keys;
use crate::view::{Published, View};

/// How long one publication looks for the views of its values. It then wakes those of all values.
const MATCHING_TIME_MAX: Duration = Duration::from_millis(10);

/// What all parts of the driver work on.
pub(crate) struct Committer {
    pub(super) replica: Replica<DiskStore>,
    pub(super) view: Arc<View>,
    pub(super) events: EventLog,
    /// The driver's own inbox, for the results of background work.
    pub(super) inbox: ToDriverSender,
    pub(super) durability: Durability,
    latencies: Arc<Latencies>,
    markers: Markers,
    /// When the log was last synced.
    pub(super) synced: Instant,
    /// A write or sync failed: nothing is staged, synced or published any more.
    pub(super) failed: bool,
    /// The origin of the replica's monotonic clock.
    pub(super) started: Instant,
    /// By how much stalls have postponed the replica's deadlines so far.
    postponed_ms: u64,
    published_end: LogPosition,
}

impl Committer {
    pub(crate) fn new(
        replica: Replica<DiskStore>,
        view: Arc<View>,
        events: EventLog,
        inbox: ToDriverSender,
        durability: Durability,
        latencies: Arc<Latencies>,
        markers: Markers,
    ) -> Self {
        let (synced, started) = (Instant::now(), Instant::now());
        let committer = Self {
            published_end: replica.storage().staged_end(),
            replica,
            view,
            events,
            inbox,
            durability,
            latencies,
            markers,
            synced,
            failed: false,
            started,
            postponed_ms: 0,
        };
        committer.publish_time();
        committer
    }

    pub(super) fn handle(&mut self, input: Input) {
        self.handle_all([input]);
    }

    pub(super) fn handle_all(&mut self, inputs: impl IntoIterator<Item = Input>) {
        let now = self.now();
        let postponed_ms = self.view.stalls.note_step();
        if postponed_ms > self.postponed_ms {
            self.replica.postpone_deadlines(postponed_ms - self.postponed_ms);
            self.postponed_ms = postponed_ms;
        }
        inputs.into_iter().for_each(|input| self.replica.handle(input, now));
        self.failed |= self.replica.has_failed();
    }

    pub(super) fn publish_time(&self) {
        self.view.set_corrected_time(self.replica.corrected_time(self.now()));
    }

    pub(super) fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now { wall_ms: wall.as_millis() as u64, mono_ms: self.started.elapsed().as_millis() as u64 }
    }

    pub(super) fn is_staged(&self) -> bool {
        self.replica.storage().staged_end() > self.replica.storage().durable_end()
    }

    /// Whether readers see all that is staged.
    pub(super) fn is_published(&self) -> bool {
        self.published_end == self.replica.storage().staged_end()
    }

    pub(super) fn sync(&mut self) -> bool {
        self.markers.raise_format(&self.replica);
        self.markers.withdraw_confirmation(&self.replica);
        self.synced = Instant::now();
        let synced = self.replica.storage_mut().sync_log();
        self.latencies.syncs.note(self.synced.elapsed());
        match synced {
            Ok(end) => {
                self.handle(Input::Durable(end));
                if self.durability == Durability::Interval {
                    // Listeners read only the durable log.
                    self.view.listeners.note_durable();
                    self.view.wake();
                }
                true
            }
            Err(error) => {
                self.failed = true;
                self.handle(Input::StorageFailed(error.to_string()));
                false
            }
        }
    }

    /// Updates the marker files after a change that needed no sync, such as the merge of a snapshot.
    pub(super) fn update_markers(&mut self) {
        self.markers.raise_format(&self.replica);
        if !self.failed && !self.is_staged() {
            self.markers.store_confirmation(&self.replica);
        }
    }

    pub(super) fn publish(&mut self) {
        let is_durable = !self.is_staged();
        let view = self.view.clone();
        let replica = &mut self.replica;
        let old_catalog = view.published().catalog;
        let has_new_catalog = !Arc::ptr_eq(&old_catalog, replica.catalog());
        let has_snapshot = replica.storage().has_staged_snapshot();
        let concerned = if has_new_catalog || has_snapshot {
            view.listeners.all()
        } else {
            let started = LazyCell::new(Instant::now);
            view.listeners.concerned_by(replica.storage().staged_keys(), |key, path| {
                let new =
                    replica.storage().unpublished_record(key).filter(|_| started.elapsed() < MATCHING_TIME_MAX)?;
                let old = view.records.get(key).ok()?;
                possible_keys([&old, new], path, old_catalog.declarations(key.keyspace()))
            })
        };
        let indexed = IndexBacklog::select(replica.storage().staged_keys(), replica.catalog());
        let checked = IndexBacklog::select_required(replica.storage().staged_keys(), replica.catalog());
        let is_large = replica.storage_mut().prepare_publication();
        let mut paused = view.waiters.wake(&replica.storage().staged_keys(), replica.catalog());
        if is_large || has_new_catalog {
            paused.wake_every_key();
        }
        let published = view.advance(|| {
            replica.storage_mut().publish_staged();
            view.index_backlog.push(indexed);
            view.remnant_backlog.push(checked);
            if has_new_catalog || has_snapshot {
                let is_indexed = |id| !old_catalog.indexes(id).is_empty() && !replica.catalog().indexes(id).is_empty();
                view.index_backlog.end_unless(|keyspace| is_indexed(keyspace) && !has_snapshot);
                let catalogs = [&old_catalog, replica.catalog()];
                let is_checked = |id| catalogs.iter().all(|catalog| !catalog.declarations(id).required.is_empty());
                view.remnant_backlog.end_unless(|keyspace| is_checked(keyspace) && !has_snapshot);
            }
            let applied = match self.durability {
                Durability::Sync => replica.durable_applied(),
                Durability::Interval => replica.frontier().heads.applied(),
            };
            Published::new(applied.clone(), replica.catalog().clone(), replica.storage().staged_end())
        });
        drop(paused);
        self.published_end = replica.storage().staged_end();
        view.listeners.note_published(concerned, published, is_durable);
        if has_new_catalog {
            view.waiters.follow_users(&old_catalog, replica.catalog());
        }
    }

    pub(super) fn fail(&mut self, reason: String) {
        self.failed = true;
        self.handle(Input::StorageFailed(reason));
    }
}
