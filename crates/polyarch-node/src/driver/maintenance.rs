//! The driver's periodic work on the data directory: log retention, disk space, the check of the state store, and hints.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use polyarch_model::api::event::Event;
use polyarch_protocol::peer::ClusterId;

use super::checkpoints::Checkpoints;
use super::committer::Committer;
use super::delivered::Delivered;
use super::last_backup::LastBackup;
use super::links::LinkTable;
use super::log_history::LogHistory;
use super::memory_alarm::MemoryAlarm;
use super::reclamation::Reclamation;
use super::recovery::StateRecovery;
use super::restore_mark::RestoreMark;
use super::retention::{LogPruner, Retention};
use super::snapshots::Snapshots;
use super::space_alarm::SpaceAlarm;
use super::steady_clock::SteadyClock;
use crate::channels::SentBackup;
use crate::config::settings::NodeSettings;

/// The tasks of a tick. A new one is a field here, with a line in [`Maintenance::tick`].
pub(super) struct Maintenance {
    restore_mark: RestoreMark,
    retention: LogPruner,
    retention_clock: SteadyClock,
    delivered: Delivered,
    last_backup: LastBackup,
    space: SpaceAlarm,
    reclamation: Reclamation,
    /// Whether this is the root, whose ballast file also serves the placements.
    keeps_ballast: bool,
    pub(super) recovery: StateRecovery,
    memory: MemoryAlarm,
}

impl Maintenance {
    pub(super) fn new(
        committer: &mut Committer,
        cluster_id: ClusterId,
        settings: &NodeSettings,
        floor_bytes: u64,
        recovery: StateRecovery,
    ) -> Self {
        let data_dir = &settings.config.data_dir;
        let storage = &settings.config.storage;
        let retention = Retention::of(storage);
        let watch_bytes = settings.watch.log_mib_min.map_or(storage.segment_mib, u64::from) << 20;
        let age_min = Duration::from_secs(3_600 * u64::from(settings.log_hours_min));
        let history = LogHistory::open(data_dir, age_min, Instant::now());
        Self {
            restore_mark: RestoreMark::new(data_dir),
            reclamation: Reclamation::new(committer.replica.storage_mut(), retention != Retention::All),
            retention: LogPruner::new(retention, watch_bytes, history, floor_bytes),
            retention_clock: SteadyClock::new(committer.replica.frontier().hlc.millis()),
            delivered: Delivered::new(data_dir),
            last_backup: LastBackup::open(data_dir),
            space: SpaceAlarm::default(),
            keeps_ballast: !cluster_id.is_of_placement(),
            recovery,
            memory: MemoryAlarm::new(settings.host.clone()),
        }
    }

    pub(super) fn share_memory_alarm(&mut self, root_dir: PathBuf) {
        self.memory.root_dir = Some(root_dir);
    }

    /// The work before the first input.
    pub(super) fn start(&mut self, committer: &mut Committer) {
        self.delivered.load(committer);
        self.restore_mark.advance(committer);
        self.space.tick(committer);
    }

    pub(super) fn tick(
        &mut self,
        committer: &mut Committer,
        links: &LinkTable,
        checkpoints: &Checkpoints,
        snapshots: &Snapshots,
    ) {
        self.restore_mark.advance(committer);
        let now_ms = self.retention_time_ms(committer);
        if !self.recovery.needs_log() {
            self.retention.tick(committer, now_ms);
        }
        self.delivered.tick(committer);
        self.last_backup.tick(committer);
        self.space.tick(committer);
        self.reclamation.tick(committer, snapshots.is_merging());
        if self.keeps_ballast && committer.replica.fetches_snapshot_from().is_none() {
            committer.replica.storage().keep_ballast();
        }
        self.recovery.tick(committer, links);
        self.memory.tick(committer, checkpoints.is_converting());
        committer.replica.storage_mut().review_ledger(now_ms);
    }

    /// Makes the deletes on a full disk wait until their log is removed, before they would be rejected for its size.
    /// Returns whether it has run.
    pub(super) fn shorten_log(
        &mut self,
        committer: &mut Committer,
        checkpoints: &mut Checkpoints,
        snapshots: &Snapshots,
    ) -> bool {
        if committer.failed || !self.retention.may_free_log() || self.recovery.needs_log() {
            return false;
        }
        self.recovery.postpone_check();
        self.retention.close_segment(committer);
        checkpoints.release_log(committer, snapshots.awaits_adoption());
        self.remove_log(committer);
        true
    }

    /// Removes the log that retention allows, without waiting for a tick.
    pub(super) fn remove_log(&mut self, committer: &mut Committer) {
        if !self.recovery.needs_log() {
            let now_ms = self.retention_time_ms(committer);
            self.retention.remove_log(committer, now_ms);
        }
    }

    pub(super) fn note_backup(&mut self, sent: SentBackup) {
        self.last_backup.set(Some(sent));
    }

    /// Stores what the next start should know. Call it after the last sync.
    pub(super) fn store_hints(&mut self, committer: &Committer) {
        self.delivered.store(committer);
    }

    pub(super) fn disk_alarms(&self, committer: &Committer) -> impl Iterator<Item = Event> {
        self.retention.alarms(committer).chain(self.space.alarm())
    }

    pub(super) fn state_alarms(&self, committer: &Committer) -> impl Iterator<Item = Event> {
        self.recovery.alarm(committer).into_iter().chain(self.memory.alarm())
    }

    /// Ends the background work. The recovery must outlast the last checkpoint, so it is returned.
    pub(super) fn stop(self) -> StateRecovery {
        self.retention.stop();
        self.reclamation.stop();
        self.recovery
    }

    fn retention_time_ms(&mut self, committer: &Committer) -> u64 {
        self.retention_clock.read(committer.now(), committer.replica.is_clock_ahead())
    }
}
