//! The replica with its clock, and the steps that make its writes durable and visible.

use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use polyarch_model::storage::{LogPosition, Storage};
use polyarch_protocol::{Durability, Input, Now, Replica};
use polyarch_store::DiskStore;
use tokio::runtime::Handle;

use crate::channels::ToDriverSender;
use crate::directory::markers::Markers;
use crate::telemetry::events::EventLog;
use crate::telemetry::latency::Latencies;
use crate::view::View;

/// What all parts of the driver work on.
pub(crate) struct Committer {
    pub(super) replica: Replica<DiskStore>,
    pub(super) view: Arc<View>,
    pub(super) events: EventLog,
    /// The driver's own inbox, for the results of background work.
    pub(super) inbox: ToDriverSender,
    /// For work in the background.
    pub(super) runtime: Handle,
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
        let started = Instant::now();
        let committer = Self {
            published_end: replica.storage().staged_end(),
            replica,
            view,
            events,
            inbox,
            runtime: Handle::current(),
            durability,
            latencies,
            markers,
            synced: started,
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
        self.view.publish(&mut self.replica, self.durability);
        self.published_end = self.replica.storage().staged_end();
    }

    pub(super) fn fail(&mut self, reason: String) {
        self.failed = true;
        self.handle(Input::StorageFailed(reason));
    }
}
