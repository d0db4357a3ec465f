//! The thread that owns the replica and the store.
//!
//! The thread passes the waiting inputs to the replica, syncs the log once for all of them, publishes the records, and
//! performs the replica's outputs. This is group commit without a timer: the next group accumulates during a sync.
//!
//! **Architecture Invariant:** no other thread touches the replica, and this one never waits for a
//! peer or a client.
//!
//! The driver consists of parts that own their state. Its periodic work is one of them, [`maintenance`].

mod background_scans;
mod catch_up;
mod chain_hash;
mod checkpoints;
mod committer;
mod conversion;
mod delivered;
mod digest_scan;
mod dispatch;
mod full_disk;
mod key_events;
mod last_backup;
mod last_checkpoint;
mod links;
mod log_history;
mod maintenance;
mod memory_alarm;
mod pacing;
mod prefetch;
mod quorum;
mod readiness;
mod reclamation;
mod recovery;
mod restore_mark;
mod retention;
mod salvage;
mod snapshots;
mod space_alarm;
mod steady_clock;
mod voter;
mod watchdog;

use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use polyarch_model::storage::Storage;
use polyarch_protocol::peer::ClusterId;
use polyarch_protocol::{Durability, Input};
use polyarch_store::Salvage;

use crate::channels::ToDriver;
use crate::channels::answers::Outbox;
use crate::config::settings::NodeSettings;
use crate::directory::availability_files::AvailabilityFiles;
use background_scans::BackgroundScans;
use checkpoints::Checkpoints;
pub(crate) use committer::Committer;
use digest_scan::DigestScan;
use key_events::KeyEvents;
pub(crate) use last_checkpoint::LastCheckpoint;
pub(crate) use links::LinkTable;
use maintenance::Maintenance;
use pacing::{Group, TickPace};
use prefetch::Prefetch;
use readiness::Readiness;
pub(crate) use recovery::RestartVotes;
use recovery::StateRecovery;
use retention::Retention;
use salvage::SalvageReplay;
use snapshots::Snapshots;
use voter::Voter;
pub(crate) use voter::hand_over;
pub(crate) use watchdog::watch_driver;

/// The main loop, and the parts that it runs. A feature adds one part that owns its state.
pub(crate) struct Driver {
    committer: Committer,
    inbox: mpsc::Receiver<ToDriver>,
    outbox: Outbox,
    sync_interval: Duration,
    tick_pace: TickPace,
    links: LinkTable,
    checkpoints: Checkpoints,
    maintenance: Maintenance,
    snapshots: Snapshots,
    salvage: SalvageReplay,
    digest_scan: DigestScan,
    background_scans: BackgroundScans,
    prefetch: Prefetch,
    voter: Voter,
    key_events: KeyEvents,
    readiness: Readiness,
}

/// The results of earlier repairs, and the handle that requests the next repair.
pub(crate) struct Repairs {
    /// The write sets that a repair recovered, or the reason why they cannot be read.
    pub(crate) salvage: Result<Option<Salvage>, String>,
    /// The damage of a state store that this start has set aside.
    pub(crate) rebuilt: Option<String>,
    pub(crate) restart: RestartVotes,
}

impl Driver {
    /// Must be called on a tokio runtime.
    pub(crate) fn new(
        mut committer: Committer,
        inbox: mpsc::Receiver<ToDriver>,
        links: LinkTable,
        cluster_id: ClusterId,
        settings: &NodeSettings,
        repairs: Repairs,
        availability_files: AvailabilityFiles,
    ) -> Self {
        let storage = &settings.config.storage;
        // Log writes stop at the reserve. A snapshot stops at twice the reserve, which leaves disk space for the log.
        let floor_bytes = storage.disk_reserve_mib << 21;
        let conversion = conversion::Conversion::new(committer.replica.storage(), settings.host.clone());
        let recovery = StateRecovery::new(settings, cluster_id, floor_bytes, repairs.restart, repairs.rebuilt);
        Self {
            salvage: SalvageReplay::new(&mut committer, repairs.salvage),
            voter: Voter::new(settings, &committer, links.router.clone()),
            key_events: KeyEvents::new(links.broker.clone()),
            maintenance: Maintenance::new(&mut committer, cluster_id, settings, floor_bytes, recovery),
            checkpoints: Checkpoints::new(conversion, Retention::of(storage) != Retention::All),
            snapshots: Snapshots::new(committer.runtime.clone(), cluster_id, floor_bytes),
            committer,
            inbox,
            outbox: Outbox::default(),
            sync_interval: Duration::from_millis(storage.sync_interval_ms),
            tick_pace: TickPace::default(),
            links,
            digest_scan: DigestScan::default(),
            background_scans: BackgroundScans::default(),
            prefetch: Prefetch::default(),
            readiness: Readiness::new(availability_files),
        }
    }

    /// Leaves the memory alarm to the root while that uses sled, and so watches the whole process.
    pub(crate) fn share_memory_alarm(&mut self, root_dir: std::path::PathBuf) {
        self.maintenance.share_memory_alarm(root_dir);
    }

    /// Runs until it receives [`ToDriver::Stop`] or the inbox is closed, and then syncs all staged writes.
    pub(crate) fn run(mut self) -> Option<LastCheckpoint> {
        let stalls = self.committer.view.stalls.clone();
        stalls.watch_this_thread();
        self.maintenance.start(&mut self.committer);
        self.snapshots.find_snapshot(&mut self.committer);
        self.flush();
        loop {
            stalls.end_round();
            let received = self.inbox.recv_timeout(self.timeout());
            stalls.begin_round();
            let must_stop = match received {
                Ok(message) => self.handle_group(message),
                Err(RecvTimeoutError::Timeout) => false,
                Err(RecvTimeoutError::Disconnected) => true,
            };
            if must_stop {
                return self.stop();
            }
            // A write that wakes an idle node must not wait for the work of a tick.
            self.flush();
            self.run_due_work();
        }
    }

    /// The work that no message has asked for.
    fn run_due_work(&mut self) {
        if self.committer.replica.storage_mut().take_deletes_are_ahead()
            && self.maintenance.shorten_log(&mut self.committer, &mut self.checkpoints, &self.snapshots)
        {
            self.flush();
        }
        if self.until_tick().is_zero() {
            self.tick();
            self.flush();
        }
        if self.until_script_turn().is_zero() {
            self.committer.handle(Input::ScriptTurn);
            self.flush();
        }
        // This must follow a sync: under continuous writes, something is staged at any other moment.
        if self.salvage.advance(&mut self.committer) {
            self.flush();
        }
        self.key_events.advance(&mut self.committer);
    }

    fn tick(&mut self) {
        self.links.note_round_trips(&mut self.committer.replica);
        self.links.note_silence(&mut self.committer.replica);
        self.committer.replica.allow_snapshots_when_full(self.checkpoints.allows_snapshot_when_full());
        let began = self.committer.started.elapsed();
        let log_end = self.committer.replica.storage().staged_end();
        self.committer.handle(Input::Tick);
        // Large deletes, sweeps and evictions write one batch in each tick, and a pause would only prolong them.
        if self.committer.replica.storage().staged_end() == log_end {
            self.tick_pace.note(began, self.committer.started.elapsed());
        }
        self.links.signal_targets(&self.committer.replica);
        let reachable = self.committer.replica.reachable_servers().len();
        self.committer.view.reachable_members.store(reachable, Ordering::Relaxed);
        self.checkpoints.log_state_failure(&mut self.committer);
        self.prefetch.tick(&self.committer);
        self.maintenance.tick(&mut self.committer, &self.links, &self.checkpoints, &self.snapshots);
    }

    /// How long to wait for the next message.
    fn timeout(&self) -> Duration {
        if self.salvage.is_due(&self.committer) {
            return Duration::ZERO;
        }
        let until_tick = self.until_tick().min(self.until_script_turn()).min(KeyEvents::due_in(&self.committer));
        match self.committer.durability {
            Durability::Interval if self.committer.is_staged() && !self.committer.failed => {
                until_tick.min(self.sync_interval.saturating_sub(self.committer.synced.elapsed()))
            }
            _ => until_tick,
        }
    }

    /// The time until the replica's next tick.
    fn until_tick(&self) -> Duration {
        let due = self.tick_pace.postponed(Duration::from_millis(self.committer.replica.tick_due_ms()));
        due.saturating_sub(self.committer.started.elapsed())
    }

    /// The time until waiting scripts may run.
    fn until_script_turn(&self) -> Duration {
        let Some(due_ms) = self.committer.replica.script_turn_due_ms() else { return Duration::MAX };
        Duration::from_millis(due_ms).saturating_sub(self.committer.started.elapsed())
    }

    /// Handles a message and the messages that wait after it. Returns whether the driver must stop.
    fn handle_group(&mut self, first: ToDriver) -> bool {
        let mut inputs = Group::begin(first.inputs());
        let mut stop = false;
        if self.prefetch.is_cold() {
            let mut group = vec![first];
            while let Some(message) = self.next_of_group(&mut inputs) {
                group.push(message);
            }
            self.prefetch.read_ahead(&self.committer, &group);
            for message in group {
                stop |= self.handle(message);
            }
        } else {
            stop |= self.handle(first);
            while let Some(message) = self.next_of_group(&mut inputs) {
                stop |= self.handle(message);
            }
        }
        // The driver's own responses do not wait for a sync.
        self.outbox.flush();
        stop
    }

    /// A waiting message, unless the group is full. Adds its inputs to those of the group.
    fn next_of_group(&self, group: &mut Group) -> Option<ToDriver> {
        if group.is_full() {
            return None;
        }
        self.inbox.try_recv().ok().inspect(|message| group.add(message.inputs()))
    }

    /// Syncs and publishes the staged writes, and then performs the outputs that are due.
    fn flush(&mut self) {
        match self.committer.durability {
            _ if self.committer.failed => {}
            Durability::Sync => {
                // Raft's messages must not wait for this log's sync.
                if self.voter.is_running() && self.committer.is_staged() {
                    self.perform_outputs();
                }
                if self.committer.is_staged() && self.committer.sync() {
                    self.key_events.publish(&mut self.committer);
                }
            }
            Durability::Interval => {
                if self.committer.is_staged() {
                    self.key_events.publish(&mut self.committer);
                    // In this mode, no writer waits for the disk.
                    self.perform();
                }
                let is_due =
                    self.committer.synced.elapsed() >= self.sync_interval || self.committer.replica.is_sync_requested();
                if self.committer.is_staged() && is_due {
                    self.committer.sync();
                }
            }
        }
        self.committer.update_markers();
        self.committer.publish_time();
        self.readiness.publish(&self.committer);
        self.perform();
        self.voter.publish(&self.committer);
        self.snapshots.advance(&mut self.committer, self.checkpoints.is_running());
    }

    fn perform(&mut self) {
        self.links.signal_routes(&self.committer.replica);
        self.perform_outputs();
        self.checkpoints.begin_checkpoint(&mut self.committer, self.snapshots.awaits_adoption());
        if self.checkpoints.is_rewriting() {
            self.maintenance.recovery.postpone_check();
        }
    }

    fn stop(mut self) -> Option<LastCheckpoint> {
        if !self.committer.failed && self.committer.is_staged() && self.committer.sync() {
            self.key_events.publish(&mut self.committer);
        }
        self.maintenance.store_hints(&self.committer);
        self.committer.handle(Input::Stop);
        self.perform();
        self.committer.view.has_answered_all.store(true, Ordering::Release);
        self.voter.stop();
        self.digest_scan.stop();
        self.background_scans.stop();
        self.prefetch.stop();
        self.snapshots.stop();
        let recovery = self.maintenance.stop();
        let has_memory = !self.checkpoints.conversion.is_needed();
        let has_finished = self.checkpoints.stop(&mut self.committer);
        let is_intact = !self.committer.failed && recovery.alarm(&self.committer).is_none();
        recovery.stop(&self.committer);
        let is_published = self.committer.is_published() && !self.committer.replica.storage().has_staged_snapshot();
        let replica = is_intact.then_some(self.committer.replica)?;
        LastCheckpoint::of(replica, has_finished && has_memory, is_published)
    }
}
