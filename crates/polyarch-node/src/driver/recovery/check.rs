//! The background check of the state store on disk: when a pass begins, its thread, and its pace.
//!
//! The check uses about 1.5 % of a core. A pass begins 10 s after the start, and 10 s after the previous pass. It reads
//! through the page cache, so it sees a fault of the medium once the kernel has dropped the page.
//!
//! For sled, a pass reads the index and decodes every leaf. For fjall, it compares each table with the checksum in the
//! manifest, and then scans the records.
//!
//! A checkpoint waits for the check only while the check reads the index, or reads a suspect leaf again. A leaf or
//! table that fails the check therefore counts as damage only if it is still in use afterwards. The digest is compared
//! only if no checkpoint was written during the pass. (Rejected: retaining the files of one checkpoint for a whole
//! pass, which can double the disk space for hours.)

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use polyarch_store::DiskStore;
use polyarch_store::host::thread_cpu_time;
use polyarch_store::state::StateError;
use tracing::{debug, warn};

/// The time before the first pass, and between two passes.
const INTERVAL: Duration = Duration::from_secs(10);
/// A pass uses this much CPU time, and then pauses.
const SLICE: Duration = Duration::from_millis(10);
/// A pause is this many times as long as its slice, which keeps the check at 1.5 % of a core.
const PAUSE_FACTOR: u32 = 64;

/// The passes of the root and of all placements, which share that limit.
static PASSES: AtomicU32 = AtomicU32::new(0);

/// Runs one pass at a time.
pub(super) struct StateCheck {
    next: Instant,
    running: Option<Running>,
}

struct Running {
    thread: JoinHandle<Result<(), StateError>>,
    /// Dropped to end the thread; nothing is ever sent.
    stop: mpsc::Sender<()>,
}

/// The result of a pass that reached its end.
pub(super) enum Finding {
    Intact,
    Damage(String),
}

impl StateCheck {
    pub(super) fn new() -> Self {
        Self { next: Instant::now() + INTERVAL, running: None }
    }

    /// Begins a pass if one is due, and returns the result of one that has ended.
    pub(super) fn tick(&mut self, store: &DiskStore) -> Option<Finding> {
        if self.running.is_none() && Instant::now() >= self.next && store.state_failure().is_none() {
            self.next = Instant::now() + INTERVAL;
            self.running = begin(store).inspect_err(|error| warn!(%error, "cannot check the state store")).ok();
        }
        let running = self.running.take_if(|running| running.thread.is_finished())?;
        self.next = Instant::now() + INTERVAL;
        match running.thread.join().ok()? {
            Ok(()) => Some(Finding::Intact),
            Err(error) if error.is_damage() => Some(Finding::Damage(error.to_string())),
            Err(StateError::Io { source, .. }) if source.kind() == io::ErrorKind::Interrupted => None,
            Err(error) => {
                warn!(%error, "cannot check the state store; retrying");
                None
            }
        }
    }

    /// Ends the running pass, and delays the next.
    pub(super) fn postpone(&mut self) {
        self.stop();
        self.next = Instant::now() + INTERVAL;
    }

    /// Ends the running pass, whose thread must not outlive the store's lock on the directory.
    pub(super) fn stop(&mut self) {
        if let Some(Running { thread, stop }) = self.running.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

fn begin(store: &DiskStore) -> io::Result<Running> {
    let reader = store.reader();
    let (stop, stopped) = mpsc::channel();
    let run = move || {
        let began = Instant::now();
        let mut pacer = Pacer::new(stopped);
        reader.check_state(&mut || pacer.may_continue())?;
        // The last step may have been a large one.
        pacer.may_continue();
        debug!(seconds = began.elapsed().as_secs_f32(), "checked the state store");
        Ok(())
    };
    Ok(Running { thread: thread::Builder::new().name("state-check".to_owned()).spawn(run)?, stop })
}

/// Slows one pass down.
struct Pacer {
    began: Instant,
    /// The CPU time at the end of the last pause.
    slice_began: Duration,
    stopped: mpsc::Receiver<()>,
}

impl Pacer {
    fn new(stopped: mpsc::Receiver<()>) -> Self {
        PASSES.fetch_add(1, Ordering::Relaxed);
        Self { began: Instant::now(), slice_began: Duration::ZERO, stopped }
    }

    fn may_continue(&mut self) -> bool {
        let worked = self.cpu_time().saturating_sub(self.slice_began);
        let Some(pause) = pause_after(worked, PASSES.load(Ordering::Relaxed)) else { return true };
        let may_continue = self.stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout);
        self.slice_began = self.cpu_time();
        may_continue
    }

    /// Elapsed time is only a substitute, because it makes the check crawl on a busy machine.
    fn cpu_time(&self) -> Duration {
        thread_cpu_time().unwrap_or_else(|| self.began.elapsed())
    }
}

impl Drop for Pacer {
    fn drop(&mut self) {
        PASSES.fetch_sub(1, Ordering::Relaxed);
    }
}

fn pause_after(worked: Duration, passes: u32) -> Option<Duration> {
    (worked >= SLICE).then(|| worked * PAUSE_FACTOR * passes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_passes_together_work_for_less_than_two_percent_of_the_time() {
        assert_eq!(pause_after(SLICE / 2, 1), None);
        for (worked, passes) in [(SLICE, 1), (SLICE, 65), (SLICE * 100, 3)] {
            assert!(worked * passes * 50 < worked + pause_after(worked, passes).unwrap());
        }
    }
}
