//! The thread that owns the replica and the store.
//!
//! The thread passes the waiting inputs to the replica, syncs the log once for all of them, publishes the records, and
//! performs the replica's outputs. This is group commit without a timer: the next group accumulates during a sync.
//!
//! **Architecture Invariant:** no other thread touches the replica, and this one never waits for a
//! peer or a client.
//!
//! The driver consists of parts that own their state: checkpoints, the conversion to fjall, log retention, space
//! reclamation, the check and rebuild of the state store, the alarms of memory and disk space, reading ahead, the
//! snapshot merge, the salvage and the voter.

mod background_scans;
mod catch_up;
pub(crate) mod chain_hash;
mod checkpoints;
mod committer;
mod conversion;
mod delivered;
mod digest_scan;
mod full_disk;
mod key_events;
mod last_backup;
mod last_checkpoint;
mod links;
mod log_history;
mod memory_alarm;
mod pacing;
mod prefetch;
mod quorum;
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

use polyarch_crdt::Dot;
use polyarch_protocol::catalog::MemberStatus;
use polyarch_protocol::client::{Refusal, Response};
use polyarch_protocol::peer::{ClusterId, PeerMessage};
use polyarch_protocol::storage::Storage;
use polyarch_protocol::{Durability, Event, Input, Output, RequestTag};
use polyarch_store::Salvage;
use tokio::runtime::Handle;

use crate::channels::ToDriver;
use crate::channels::answers::Outbox;
use crate::channels::link::Control;
use crate::config::settings::NodeSettings;
use crate::directory::availability_files::AvailabilityFiles;
use crate::view::availability::Availability;
use background_scans::BackgroundScans;
use catch_up::CatchUp;
use chain_hash::chain_hash;
use checkpoints::Checkpoints;
pub(crate) use committer::Committer;
use delivered::Delivered;
use digest_scan::DigestScan;
use key_events::KeyEvents;
use last_backup::LastBackup;
pub(crate) use last_checkpoint::LastCheckpoint;
pub(crate) use links::LinkTable;
use log_history::LogHistory;
use memory_alarm::MemoryAlarm;
use pacing::{Group, TickPace};
use prefetch::Prefetch;
use reclamation::Reclamation;
pub(crate) use recovery::RestartVotes;
use recovery::StateRecovery;
use restore_mark::RestoreMark;
use retention::{LogPruner, Retention};
use salvage::SalvageReplay;
use snapshots::Snapshots;
use space_alarm::SpaceAlarm;
use steady_clock::SteadyClock;
use voter::Voter;
pub(crate) use voter::hand_over;
pub(crate) use watchdog::watch_driver;

/// The main loop, and the parts that it runs. A feature adds one part that owns its state.
pub(crate) struct Driver {
    committer: Committer,
    inbox: mpsc::Receiver<ToDriver>,
    outbox: Outbox,
    runtime: Handle,
    sync_interval: Duration,
    tick_pace: TickPace,
    links: LinkTable,
    checkpoints: Checkpoints,
    retention: LogPruner,
    last_backup: LastBackup,
    delivered: Delivered,
    retention_clock: SteadyClock,
    reclamation: Reclamation,
    /// Whether this is the root, whose ballast file also serves the placements.
    keeps_ballast: bool,
    recovery: StateRecovery,
    memory: MemoryAlarm,
    space: SpaceAlarm,
    snapshots: Snapshots,
    salvage: SalvageReplay,
    restore_mark: RestoreMark,
    digest_scan: DigestScan,
    background_scans: BackgroundScans,
    prefetch: Prefetch,
    voter: Voter,
    key_events: KeyEvents,
    availability_files: AvailabilityFiles,
    catch_up: CatchUp,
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
        let retention = Retention::of(storage);
        let watch_bytes = settings.watch.log_mib_min.map_or(storage.segment_mib, u64::from) << 20;
        // Log writes stop at the reserve. A snapshot stops at twice the reserve, which leaves disk space for the log.
        let floor_bytes = storage.disk_reserve_mib << 21;
        let age_min = Duration::from_secs(3_600 * u64::from(settings.log_hours_min));
        let conversion = conversion::Conversion::new(committer.replica.storage(), settings.host.clone());
        let history = LogHistory::open(&settings.config.data_dir, age_min, std::time::Instant::now());
        Self {
            salvage: SalvageReplay::new(&mut committer, repairs.salvage),
            voter: Voter::new(settings, &committer, links.router.clone()),
            key_events: KeyEvents::new(links.broker.clone()),
            reclamation: Reclamation::new(committer.replica.storage_mut(), retention != Retention::All),
            keeps_ballast: !cluster_id.is_of_placement(),
            recovery: StateRecovery::new(settings, cluster_id, floor_bytes, repairs.restart, repairs.rebuilt),
            retention_clock: SteadyClock::new(committer.replica.frontier().hlc.millis()),
            memory: MemoryAlarm::new(settings.host.clone()),
            checkpoints: Checkpoints::new(conversion, retention != Retention::All),
            space: SpaceAlarm::default(),
            committer,
            inbox,
            outbox: Outbox::default(),
            runtime: Handle::current(),
            sync_interval: Duration::from_millis(storage.sync_interval_ms),
            tick_pace: TickPace::default(),
            links,
            retention: LogPruner::new(retention, watch_bytes, history, floor_bytes),
            delivered: Delivered::new(&settings.config.data_dir),
            last_backup: LastBackup::open(&settings.config.data_dir),
            snapshots: Snapshots::new(Handle::current(), cluster_id, floor_bytes),
            restore_mark: RestoreMark::new(&settings.config.data_dir),
            digest_scan: DigestScan::default(),
            background_scans: BackgroundScans::default(),
            prefetch: Prefetch::default(),
            availability_files,
            catch_up: CatchUp::default(),
        }
    }

    /// Leaves the memory alarm to the root while that uses sled, and so watches the whole process.
    pub(crate) fn share_memory_alarm(&mut self, root_dir: std::path::PathBuf) {
        self.memory.root_dir = Some(root_dir);
    }

    /// Runs until it receives [`ToDriver::Stop`] or the inbox is closed, and then syncs all staged writes.
    pub(crate) fn run(mut self) -> Option<LastCheckpoint> {
        let stalls = self.committer.view.stalls.clone();
        stalls.watch_this_thread();
        self.delivered.load(&mut self.committer);
        self.restore_mark.advance(&mut self.committer);
        self.space.tick(&mut self.committer);
        self.snapshots.find_snapshot(&mut self.committer);
        self.flush();
        loop {
            stalls.end_round();
            let received = self.inbox.recv_timeout(self.timeout());
            stalls.begin_round();
            match received {
                Ok(message) => {
                    if self.handle_group(message) {
                        return self.stop();
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return self.stop(),
            }
            // A write that wakes an idle node must not wait for the work of a tick.
            self.flush();
            if self.committer.replica.storage_mut().take_deletes_are_ahead() {
                self.shorten_log();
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
        self.checkpoints.log_state_failure(&mut self.committer);
        self.restore_mark.advance(&mut self.committer);
        self.prefetch.tick(&self.committer);
        let now_ms = self.retention_time_ms();
        if !self.recovery.needs_log() {
            self.retention.tick(&mut self.committer, now_ms);
        }
        self.delivered.tick(&self.committer);
        self.last_backup.tick(&mut self.committer);
        let reachable = self.committer.replica.reachable_servers().len();
        self.committer.view.reachable_members.store(reachable, Ordering::Relaxed);
        self.space.tick(&mut self.committer);
        self.reclamation.tick(&mut self.committer, self.snapshots.is_merging());
        if self.keeps_ballast && self.committer.replica.fetches_snapshot_from().is_none() {
            self.committer.replica.storage().keep_ballast();
        }
        self.recovery.tick(&mut self.committer, &self.links);
        self.memory.tick(&mut self.committer, self.checkpoints.is_converting());
        self.committer.replica.storage_mut().review_ledger(now_ms);
    }

    fn retention_time_ms(&mut self) -> u64 {
        let is_ahead = self.committer.replica.is_clock_ahead();
        self.retention_clock.read(self.committer.now(), is_ahead)
    }

    /// Makes the deletes on a full disk wait until their log is removed, before they would be rejected for its size.
    fn shorten_log(&mut self) {
        if self.committer.failed || !self.retention.may_free_log() || self.recovery.needs_log() {
            return;
        }
        self.recovery.postpone_check();
        self.retention.close_segment(&mut self.committer);
        self.checkpoints.release_log(&mut self.committer, self.snapshots.awaits_adoption());
        let now_ms = self.retention_time_ms();
        self.retention.remove_log(&mut self.committer, now_ms);
        self.flush();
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

    /// Handles one message. Returns whether the driver must stop.
    fn handle(&mut self, message: ToDriver) -> bool {
        match message {
            ToDriver::Input(input) => self.committer.handle(*input),
            ToDriver::Requests(inputs) => self.committer.handle_all(inputs),
            ToDriver::ParsedRequests(inputs, parsed) => {
                self.committer.replica.set_parsed(parsed.writes);
                self.committer.handle_all(inputs);
                self.committer.replica.set_parsed(Vec::new());
            }
            ToDriver::OpenClient(stream, answers) => self.outbox.open(stream, answers),
            ToDriver::CloseClient(stream) => self.outbox.close(stream),
            ToDriver::OpenLink(link, handle) => self.links.insert(link, handle, &mut self.committer.replica),
            ToDriver::CloseLink(link) => self.links.remove(link),
            ToDriver::PeerMessage(link, message, _permit) => {
                if matches!(message, PeerMessage::Hello(_)) {
                    // The first heartbeat follows before the next tick.
                    self.links.note_round_trip(link, &mut self.committer.replica);
                }
                let is_heartbeat = matches!(
                    message,
                    PeerMessage::Heartbeat(_) | PeerMessage::BasedHeartbeat(_) | PeerMessage::HeartbeatDelta(_)
                );
                self.committer.handle(Input::Message(link, message));
                if is_heartbeat {
                    self.recovery.note_heartbeat(&self.committer, &self.links);
                }
            }
            ToDriver::Events(tag, limit) => self.answer(tag, Ok(Response::Events(self.committer.events.last(limit)))),
            ToDriver::Alarms(tag, others) => {
                let alarms =
                    self.committer.events.alarms(&[self.alarms(), others].concat(), self.committer.now().wall_ms);
                self.answer(tag, Ok(Response::Alarms(alarms)));
            }
            ToDriver::ChainHash(tag, dot) => self.find_chain_hash(tag, dot),
            ToDriver::LogEvent(event) => self.committer.events.log(&event),
            ToDriver::Response(tag, result) => self.answer(tag, result),
            ToDriver::Checkpointed => self.checkpoints.poll(&mut self.committer),
            ToDriver::IsEstablished(link, sender) => {
                // The caller may have stopped waiting.
                let replica = &self.committer.replica;
                let _ = sender.send(replica.is_established(link) || replica.is_followed_on(link));
            }
            ToDriver::BackedUp(sent) => self.last_backup.set(Some(sent)),
            ToDriver::Pin(pinned) => self.snapshots.request_pin(pinned),
            ToDriver::SnapshotFetched(result) => self.snapshots.fetched(&mut self.committer, result),
            ToDriver::Joined => self.snapshots.joined(&mut self.committer),
            ToDriver::HandOver(ended) => self.voter.begin_handover(&mut self.committer, ended),
            ToDriver::Stop => return true,
        }
        false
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
        self.publish_availability();
        self.publish_catch_up();
        self.perform();
        self.voter.publish(&self.committer);
        self.snapshots.advance(&mut self.committer, self.checkpoints.is_running());
    }

    /// Call it after the records are published, so that a node that has finished loading shows all of them.
    fn publish_availability(&mut self) {
        let availability = self.availability_files.update(&self.committer.replica);
        let view = &self.committer.view;
        view.has_failed.store(self.committer.replica.has_failed(), std::sync::atomic::Ordering::Relaxed);
        if view.availability.get() != availability {
            view.availability.set(availability);
            // Waiting watches and blocked commands must move to another node.
            view.wake();
            view.listeners.wake_all();
            view.waiters.wake_all();
            view.index_backlog.changed.notify_one();
        }
    }

    /// Call it after the records are published, so that a ready node shows what it has received.
    fn publish_catch_up(&mut self) {
        if self.catch_up.is_over() {
            return;
        }
        let Committer { replica, view, started, .. } = &self.committer;
        self.catch_up.update(started.elapsed(), replica.is_missing_a_member(), || replica.is_behind_a_member());
        view.has_caught_up.store(self.catch_up.is_over(), Ordering::Release);
    }

    fn perform(&mut self) {
        self.links.signal_routes(&self.committer.replica);
        self.perform_outputs();
        self.checkpoints.begin_checkpoint(&mut self.committer, self.snapshots.awaits_adoption());
        if self.checkpoints.is_rewriting() {
            self.recovery.postpone_check();
        }
    }

    fn perform_outputs(&mut self) {
        self.links.router.follow_link_state(self.committer.replica.link_state());
        let durable = self.committer.replica.storage().durable_end();
        while let Some(output) = self.committer.replica.poll_output(durable) {
            match output {
                Output::Answer(tag, result) => self.answer(tag, result),
                Output::Send(link, message) => self.links.send(link, Control::Message(message)),
                Output::Serve(link, feed) => self.links.with(link, |handle| handle.feeds.put(feed)),
                Output::ServeMore(link, more) => self.links.with(link, |handle| handle.feeds.put_extension(more)),
                Output::FeedMore(link) => self.links.with(link, |handle| handle.more.notify_one()),
                Output::GroupTaken(link) => self.links.with(link, |handle| handle.groups.add_permits(1)),
                Output::FetchSnapshot(link) => {
                    if !self.recovery.needs_log() {
                        // The history must yield before the first part arrives.
                        let now_ms = self.retention_time_ms();
                        self.retention.remove_log(&mut self.committer, now_ms);
                    }
                    self.snapshots.fetch_snapshot(&mut self.committer, self.links.get(link));
                }
                Output::CloseLink(link, reason) => self.links.close(link, reason),
                Output::ScanBuckets(wanted) => self.digest_scan.scan_buckets(&mut self.committer, wanted),
                Output::Scan(scan) => self.background_scans.run(&mut self.committer, scan),
                Output::Event(event) => {
                    if self.committer.view.rejections.note(&event) {
                        self.committer.events.log(&event);
                    }
                }
                Output::Voter(message) => self.voter.send(message),
            }
        }
        self.outbox.flush();
    }

    /// Searches the log for a chain hash. It runs in the background, because it may read a complete segment.
    fn find_chain_hash(&self, tag: RequestTag, dot: Dot) {
        let (log, inbox) = (self.committer.replica.storage().log_reader(), self.committer.inbox.clone());
        self.runtime.spawn_blocking(move || {
            let found = chain_hash(&log, dot).map_err(|error| Refusal::Unreadable(error.to_string()));
            // The driver may have stopped.
            let _ = inbox.send(ToDriver::Response(tag, found.map(Response::ChainHash)));
        });
    }

    fn answer(&mut self, tag: RequestTag, mut result: Result<Response, Refusal>) {
        if let Ok(Response::Status(status)) = &mut result {
            (status.counters.link_bytes_sent, status.counters.link_bytes_received) = self.links.bytes();
            status.counters.checkpoints = self.checkpoints.count();
            // The replica does not know of a removal that an earlier process learned of.
            let availability = self.committer.view.availability.get();
            if availability == Availability::Removed {
                status.status = Some(MemberStatus::Removed);
            }
            if status.writes_refused.is_none() {
                status.writes_refused = availability.refusal().map(|refusal| refusal.to_string());
            }
        }
        if let Ok(Response::Coordination(view)) = &mut result {
            self.links.router.add_counts(&mut view.counters);
        }
        if let Ok(Response::Condition(condition)) = &mut result {
            condition.snapshot = self.snapshots.snapshot_view(&self.committer);
            condition.salvage = self.salvage.view();
        }
        self.outbox.push(tag, result);
    }

    /// The active alarms.
    fn alarms(&self) -> Vec<Event> {
        let mut alarms = self.committer.replica.alarms(self.committer.now());
        if self.committer.replica.is_full() {
            let obstacles = self.checkpoints.obstacles(&self.committer);
            alarms.iter_mut().for_each(|alarm| obstacles.explain(alarm));
        }
        alarms.extend(self.retention.alarms(&self.committer));
        alarms.extend(self.space.alarm());
        alarms.extend(self.salvage.alarms());
        alarms.extend(self.checkpoints.alarm());
        alarms.extend(self.recovery.alarm(&self.committer));
        alarms.extend(self.memory.alarm());
        alarms.extend(self.checkpoints.conversion.alarm());
        alarms
    }

    fn stop(mut self) -> Option<LastCheckpoint> {
        if !self.committer.failed && self.committer.is_staged() && self.committer.sync() {
            self.key_events.publish(&mut self.committer);
        }
        self.delivered.store(&self.committer);
        self.committer.handle(Input::Stop);
        self.perform();
        self.committer.view.has_answered_all.store(true, Ordering::Release);
        self.voter.stop();
        self.digest_scan.stop();
        self.background_scans.stop();
        self.prefetch.stop();
        self.snapshots.stop();
        self.retention.stop();
        self.reclamation.stop();
        let has_memory = !self.checkpoints.conversion.is_needed();
        let has_finished = self.checkpoints.stop(&mut self.committer);
        let is_intact = !self.committer.failed && self.recovery.alarm(&self.committer).is_none();
        self.recovery.stop(&self.committer);
        let is_published = self.committer.is_published() && !self.committer.replica.storage().has_staged_snapshot();
        let replica = is_intact.then_some(self.committer.replica)?;
        LastCheckpoint::of(replica, has_finished && has_memory, is_published)
    }
}
