//! Checkpoints: when one begins, its thread, and what follows from its result.

use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use polyarch_protocol::{Event, Input};
use polyarch_store::{CheckpointDone, CheckpointError};
use tracing::{debug, error, info, warn};

use super::committer::Committer;
use crate::channels::ToDriver;

/// The delay after a checkpoint that failed on a full disk, and between checkpoints that may free log on a full disk.
const DISK_FULL_RETRY: Duration = Duration::from_secs(1);

/// The driver's checkpoints. One runs at a time.
pub(super) struct Checkpoints {
    /// Whether the retention policy lets a checkpoint free log segments.
    may_free_log: bool,
    running: Option<Checkpointing>,
    /// No checkpoint begins before this time, because the disk was too full for the last checkpoint or for the log.
    not_before: Option<Instant>,
    count: u64,
    /// The alarm that the state store has failed, as of the last tick.
    state_alarm: Option<Event>,
}

/// A running checkpoint.
struct Checkpointing {
    thread: JoinHandle<()>,
    result: mpsc::Receiver<Result<CheckpointDone, CheckpointError>>,
}

impl Checkpoints {
    pub(super) fn new(may_free_log: bool) -> Self {
        Self { may_free_log, running: None, not_before: None, count: 0, state_alarm: None }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// The number of completed checkpoints, without spills of the ledger.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn alarm(&self) -> Option<Event> {
        self.state_alarm.clone()
    }

    /// Handles the result of the running checkpoint, if it is ready.
    pub(super) fn poll(&mut self, committer: &mut Committer) {
        if let Some(result) = self.running.as_ref().and_then(|running| running.result.try_recv().ok()) {
            // Its thread ends by itself.
            self.running = None;
            self.finish_checkpoint(committer, result);
        }
    }

    /// Waits for the running checkpoint, whose thread must not outlive the store's lock on the directory.
    pub(super) fn stop(self) {
        if self.running.is_some_and(|running| running.thread.join().is_err()) {
            error!("the checkpoint thread panicked; its records are still in the log");
        }
    }

    /// Begins a checkpoint if one is due. A merged snapshot that `awaits_adoption` has to be installed first.
    pub(super) fn begin_checkpoint(&mut self, committer: &mut Committer, awaits_adoption: bool) {
        let is_full = !committer.failed && committer.replica.storage().is_memtable_full();
        if is_full && let Some(running) = self.running.take() {
            warn!("the memtable is full; writes are blocked until the running checkpoint finishes");
            // The thread always sends a result, because it never panics.
            if let Ok(result) = committer.view.stalls.await_work(|| running.result.recv()) {
                self.finish_checkpoint(committer, result);
            }
        }
        if is_full && committer.is_staged() {
            committer.sync();
        }
        let too_soon = self.not_before.is_some_and(|after| Instant::now() < after);
        if self.running.is_some() || committer.failed || too_soon || committer.is_staged() || awaits_adoption {
            return;
        }
        let is_disk_full = committer.replica.is_full();
        let (store, frontier) = committer.replica.storage_and_frontier();
        // The log before the second-last checkpoint can be deleted. On a full disk, a checkpoint therefore does not
        // wait for more writes.
        let job = match is_disk_full && self.may_free_log && store.checkpoint_may_free_log() {
            true => store.begin_checkpoint_now(frontier),
            false => store.begin_checkpoint(frontier),
        };
        let Some(job) = job else { return };
        if is_disk_full {
            self.not_before = Some(Instant::now() + DISK_FULL_RETRY);
        }
        let inbox = committer.inbox.clone();
        let (sender, result) = mpsc::channel();
        let run = move || {
            // The driver may have stopped; the log has all that the checkpoint held.
            let _ = sender.send(job.run());
            let _ = inbox.send(ToDriver::Checkpointed);
        };
        match std::thread::Builder::new().name("checkpoint".to_owned()).spawn(run) {
            Ok(thread) => self.running = Some(Checkpointing { thread, result }),
            Err(cause) => self.finish_checkpoint(committer, Err(CheckpointError::Abandoned(cause.to_string()))),
        }
    }

    fn finish_checkpoint(&mut self, committer: &mut Committer, result: Result<CheckpointDone, CheckpointError>) {
        match result {
            Ok(done) => {
                let summary = committer.replica.storage_mut().finish_checkpoint(done);
                self.not_before = None;
                if summary.is_spill {
                    return debug!(records = summary.records, "spilled the conflict ledger to disk");
                }
                self.count += 1;
                info!(position = %summary.position, records = summary.records, "checkpoint");
            }
            Err(error) => {
                // Logged once, not every second.
                if !error.is_full() || self.not_before.is_none() {
                    error!(%error, "a checkpoint failed and will be retried; its records are still in the log");
                }
                self.follow_failed_checkpoint(committer, &error);
            }
        }
    }

    fn follow_failed_checkpoint(&mut self, committer: &mut Committer, error: &CheckpointError) {
        let reason = format!("the memtable is full and checkpoints are failing: {error}");
        let is_memory_full = committer.replica.storage().is_memtable_full();
        if error.is_full() {
            self.not_before = Some(Instant::now() + DISK_FULL_RETRY);
            if is_memory_full {
                committer.replica.storage_mut().hold_until_checkpoint(reason);
            }
        } else if is_memory_full {
            committer.handle(Input::StorageFailed(reason));
        }
    }

    /// Logs once that the state store has failed. Either a reader or a checkpoint may have found the failure.
    pub(super) fn log_state_failure(&mut self, committer: &mut Committer) {
        let alarm =
            committer.replica.storage().state_failure().map(|error| Event::StateFailed { reason: error.to_string() });
        if let (None, Some(alarm)) = (&self.state_alarm, &alarm) {
            committer.events.log(alarm);
        }
        self.state_alarm = alarm;
    }
}
