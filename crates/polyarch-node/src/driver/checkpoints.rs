//! Checkpoints: when one begins, its thread, and what follows from its result.
//!
//! If disk space is short, a checkpoint is a [rewrite](polyarch_store::RewriteJob) of the state store. So is a
//! [conversion](super::conversion).

use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use polyarch_model::api::event::Event;
use polyarch_protocol::Input;
use polyarch_store::files::Directory;
use polyarch_store::state::DiskState;
use polyarch_store::{CheckpointDone, CheckpointError, RewriteJob};
use tracing::{debug, error, info, warn};

use super::committer::Committer;
use super::conversion::Conversion;
use super::full_disk::Obstacles;
use crate::channels::ToDriver;

/// The delay after a checkpoint that failed on a full disk, and between checkpoints that may free log on a full disk.
const DISK_FULL_RETRY: Duration = Duration::from_secs(1);
/// The time between two looks at the free space, and the delay after a rewrite that failed for another reason than space.
const REWRITE_REVIEW_EVERY: Duration = Duration::from_millis(500);
const REWRITE_RETRY: Duration = Duration::from_secs(60);
/// On a full disk, a rewrite blocks the driver only within this time of its start. That of a large state store takes much longer.
const REWRITE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The checkpoints that release the whole log: the retry of an older one and two more, each perhaps after a rejected attempt.
const RELEASE_ATTEMPTS_MAX: usize = 6;

type Outcome = Result<CheckpointDone, CheckpointError>;

/// The driver's checkpoints. One runs at a time.
pub(super) struct Checkpoints {
    /// Whether the retention policy lets a checkpoint free log segments.
    may_free_log: bool,
    running: Option<Checkpointing>,
    /// Why the disk was too full for the last checkpoint, if it was.
    refusal: Option<String>,
    /// Before this time, no checkpoint is retried on a full disk, and none begins only to free log.
    not_before: Instant,
    next_rewrite_review: Instant,
    /// Why the last rewrite failed, and the remedy.
    rewrite_failure: Option<String>,
    pub(super) conversion: Conversion,
    count: u64,
    /// The alarm that the state store has failed, as of the last tick.
    state_alarm: Option<Event>,
}

/// A running checkpoint.
struct Checkpointing {
    thread: JoinHandle<()>,
    result: mpsc::Receiver<Outcome>,
    rewrite: Option<Rewrite>,
}

/// A running rewrite, which stops when this is dropped.
struct Rewrite {
    began: Instant,
    is_conversion: bool,
    _wanted: Arc<()>,
}

impl Checkpoints {
    pub(super) fn new(conversion: Conversion, may_free_log: bool) -> Self {
        let now = Instant::now();
        Self {
            may_free_log,
            running: None,
            refusal: None,
            not_before: now,
            next_rewrite_review: now,
            rewrite_failure: None,
            conversion,
            count: 0,
            state_alarm: None,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn is_rewriting(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.rewrite.is_some())
    }

    pub(super) fn is_converting(&self) -> bool {
        let rewrite = self.running.as_ref().and_then(|running| running.rewrite.as_ref());
        rewrite.is_some_and(|rewrite| rewrite.is_conversion)
    }

    /// A snapshot would take the space of a running rewrite, and would leave a gap in a log that is to be kept completely.
    pub(super) fn allows_snapshot_when_full(&self) -> bool {
        self.may_free_log && !self.is_rewriting()
    }

    /// What keeps a full disk full.
    pub(super) fn obstacles(&self, committer: &Committer) -> Obstacles {
        Obstacles::find(committer, self.may_free_log, self.rewrite_failure.clone())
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
            self.finish_checkpoint(committer, result);
        }
    }

    /// Waits for the running checkpoint, whose thread must not outlive the store's lock on the directory.
    /// Returns false if it has failed or was interrupted.
    pub(super) fn stop(self, committer: &mut Committer) -> bool {
        let Some(Checkpointing { thread, rewrite, result }) = self.running else { return true };
        drop(rewrite);
        if thread.join().is_err() {
            error!("the checkpoint thread panicked; its records are still in the log");
        }
        let Ok(Ok(done)) = result.try_recv() else { return false };
        committer.replica.storage_mut().finish_checkpoint(done);
        true
    }

    /// Begins a checkpoint if one is due. A merged snapshot that `awaits_adoption` has to be installed first.
    pub(super) fn begin_checkpoint(&mut self, committer: &mut Committer, awaits_adoption: bool) {
        let is_full = !committer.failed && committer.replica.storage().is_memtable_full();
        if is_full {
            self.await_running(committer);
        }
        if is_full && committer.is_staged() {
            committer.sync();
        }
        if self.running.is_some() || committer.failed || committer.is_staged() || awaits_adoption {
            return;
        }
        if !self.begin_conversion(committer) && !self.begin_rewrite(committer) {
            self.begin_in_place(committer);
        }
        if let (None, Some(refusal)) = (&self.running, &self.refusal)
            && committer.replica.storage().is_memtable_full()
        {
            let reason = format!("the memtable is full and checkpoints are failing: {refusal}");
            committer.replica.storage_mut().hold_until_checkpoint(reason);
        }
    }

    /// Blocks writers until the checkpoints are written that let the log of a full disk be removed, as far as they fit.
    pub(super) fn release_log(&mut self, committer: &mut Committer, awaits_adoption: bool) {
        self.await_result(committer, Duration::MAX);
        for _ in 0..RELEASE_ATTEMPTS_MAX {
            if !committer.replica.storage().checkpoint_may_free_log() {
                return;
            }
            self.not_before = Instant::now();
            self.hasten_rewrite_review();
            self.begin_checkpoint(committer, awaits_adoption);
            self.await_result(committer, Duration::MAX);
        }
    }

    /// Blocks writers until the running checkpoint finishes. During a long rewrite of a full disk, they are rejected instead,
    /// and deletes continue while the memtable has space for them.
    fn await_running(&mut self, committer: &mut Committer) {
        let Some(running) = &self.running else { return };
        let may_continue = committer.replica.is_full() && !committer.replica.storage().is_memtable_overfull();
        let remaining = |rewrite: &Rewrite| REWRITE_WAIT_MAX.saturating_sub(rewrite.began.elapsed());
        let timeout = running.rewrite.as_ref().filter(|_| may_continue).map_or(Duration::MAX, remaining);
        if !timeout.is_zero() {
            warn!("the memtable is full; writes are blocked until the running checkpoint finishes");
        }
        self.await_result(committer, timeout);
    }

    fn await_result(&mut self, committer: &mut Committer, timeout: Duration) {
        let Some(running) = &self.running else { return };
        // The thread always sends a result, because it never panics.
        match committer.view.stalls.await_work(|| running.result.recv_timeout(timeout)) {
            Ok(result) => self.finish_checkpoint(committer, result),
            Err(_) => {
                let reason = "the memtable is full while the state store is rewritten for lack of space".to_owned();
                committer.replica.storage_mut().hold_until_checkpoint(reason);
            }
        }
    }

    /// The longer delay after a rewrite's failure stays.
    fn hasten_rewrite_review(&mut self) {
        let now = Instant::now();
        if self.next_rewrite_review <= now + REWRITE_REVIEW_EVERY {
            self.next_rewrite_review = now;
        }
    }

    /// Returns whether a rewrite was due.
    fn begin_rewrite(&mut self, committer: &mut Committer) -> bool {
        let began = Instant::now();
        if began < self.next_rewrite_review {
            return false;
        }
        self.next_rewrite_review = began + REWRITE_REVIEW_EVERY;
        let is_disk_full = committer.replica.is_full();
        let (store, frontier) = committer.replica.storage_and_frontier();
        if !store.is_rewrite_due(is_disk_full, self.refusal.is_some()) {
            return false;
        }
        let Some(job) = store.begin_rewrite(frontier) else { return false };
        self.spawn_rewrite(committer, job, None);
        true
    }

    fn begin_conversion(&mut self, committer: &mut Committer) -> bool {
        self.conversion.review(committer);
        let (store, frontier) = committer.replica.storage_and_frontier();
        let Some(turn) = self.conversion.take_turn(store) else { return false };
        let Some(job) = store.begin_conversion(frontier) else { return false };
        info!("converting the state store from sled to fjall, because its data is outgrowing the memory");
        self.spawn_rewrite(committer, job, Some(turn));
        true
    }

    fn spawn_rewrite(
        &mut self,
        committer: &mut Committer,
        job: RewriteJob<Directory, DiskState>,
        conversion_turn: Option<Arc<()>>,
    ) {
        let is_conversion = conversion_turn.is_some();
        let wanted = conversion_turn.unwrap_or_default();
        let is_wanted = Arc::downgrade(&wanted);
        let run = move || job.run(&|| is_wanted.strong_count() > 0);
        self.spawn(committer, Some(Rewrite { began: Instant::now(), is_conversion, _wanted: wanted }), run);
    }

    fn begin_in_place(&mut self, committer: &mut Committer) {
        let now = Instant::now();
        if self.refusal.is_some() && now < self.not_before {
            return;
        }
        // The log before the second-last checkpoint can be deleted. On a full disk, a checkpoint therefore does not
        // wait for more writes.
        let is_hurried = committer.replica.is_full() && self.may_free_log && now >= self.not_before;
        let (store, frontier) = committer.replica.storage_and_frontier();
        let job = if is_hurried && store.checkpoint_may_free_log() {
            store.begin_checkpoint_now(frontier)
        } else {
            store.begin_checkpoint(frontier)
        };
        if let Some(job) = job {
            self.not_before = now + DISK_FULL_RETRY;
            self.spawn(committer, None, move || job.run());
        }
    }

    fn spawn(
        &mut self,
        committer: &mut Committer,
        rewrite: Option<Rewrite>,
        job: impl FnOnce() -> Outcome + Send + 'static,
    ) {
        let inbox = committer.inbox.clone();
        let (sender, result) = mpsc::channel();
        let run = move || {
            // The driver may have stopped; the log has all that the checkpoint held.
            let _ = sender.send(job());
            let _ = inbox.send(ToDriver::Checkpointed);
        };
        match std::thread::Builder::new().name("checkpoint".to_owned()).spawn(run) {
            Ok(thread) => self.running = Some(Checkpointing { thread, result, rewrite }),
            Err(cause) => self.finish_checkpoint(committer, Err(CheckpointError::Abandoned(cause.to_string()))),
        }
    }

    fn finish_checkpoint(&mut self, committer: &mut Committer, result: Outcome) {
        // Its thread ends by itself.
        let rewrite = self.running.take().and_then(|running| running.rewrite);
        let is_rewrite = rewrite.is_some();
        let is_conversion = rewrite.is_some_and(|rewrite| rewrite.is_conversion);
        let done = match result {
            Ok(done) => done,
            Err(error) if is_conversion && !matches!(error, CheckpointError::Install(_)) => {
                return self.conversion.note_failure(committer, &error);
            }
            Err(error) if is_rewrite => return self.follow_failed_rewrite(committer, &error),
            Err(error) => return self.follow_failed_checkpoint(committer, &error),
        };
        let summary = committer.replica.storage_mut().finish_checkpoint(done);
        self.refusal = None;
        if is_rewrite {
            self.rewrite_failure = None;
        }
        if is_rewrite && !is_conversion {
            info!("rewrote the state store, because disk space is short");
        }
        if summary.is_spill {
            return debug!(records = summary.records, "spilled the conflict ledger to disk");
        }
        self.count += 1;
        info!(position = %summary.position, records = summary.records, "checkpoint");
    }

    fn follow_failed_checkpoint(&mut self, committer: &mut Committer, error: &CheckpointError) {
        if !error.is_full() {
            self.refusal = None;
            error!(%error, "a checkpoint failed and will be retried; its records are still in the log");
            if committer.replica.storage().is_memtable_full() {
                let reason = format!("the memtable is full and checkpoints are failing: {error}");
                committer.handle(Input::StorageFailed(reason));
            }
            return;
        }
        self.not_before = Instant::now() + DISK_FULL_RETRY;
        // Logged once, not every second.
        if self.refusal.replace(error.to_string()).is_none() {
            warn!(%error, "a checkpoint will be retried, as a rewrite of the state store if that fits");
            self.hasten_rewrite_review();
        }
    }

    fn follow_failed_rewrite(&mut self, committer: &mut Committer, error: &CheckpointError) {
        committer.replica.storage_mut().note_failed_rewrite(error);
        let failure = match error {
            CheckpointError::Install(_) => return committer.fail(error.to_string()),
            CheckpointError::Full { needed_bytes, .. } => format!(
                "a copy of the remaining ones needs more than {} MiB; delete more data, or free disk space",
                needed_bytes >> 20
            ),
            _ if error.is_full() => format!("the disk became full during a rewrite ({error}); free disk space"),
            _ => {
                self.next_rewrite_review = Instant::now() + REWRITE_RETRY;
                format!("the state store cannot be rewritten ({error}); check the disk")
            }
        };
        warn!("deleted records keep their space, because {failure}");
        self.rewrite_failure = Some(failure);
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
