//! The detection of reads of a state store that never end.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

use super::directory::suspect;
use crate::host::CpuClock;

/// A watchdog for steps that are fast in an intact state store, but never end if damaged pages form a cycle.
///
/// A thread counts ticks. Each step records the tick at which it began, and its end. A step that lasts several ticks is
/// stuck. It cannot be cancelled, but later operations are rejected. The state store is marked as damaged only if the
/// step also keeps using the CPU: a step that waits has met a stalled disk.
pub(super) struct Watchdog {
    dir: PathBuf,
    timeout: Duration,
    /// At least 1.
    tick: AtomicU64,
    beats: Mutex<Vec<Weak<Step>>>,
    is_stuck: AtomicBool,
}

/// The heartbeat of one user of the state store.
#[derive(Debug, Default)]
pub(super) struct Beat(Arc<Step>);

#[derive(Debug, Default)]
struct Step {
    /// The tick at which it began, 0 between steps.
    began: AtomicU64,
    /// The clock of the thread that runs it.
    clock: Mutex<Option<CpuClock>>,
    /// The value of `began` that the watchdog saw last, and the thread's CPU time when it first saw that value.
    seen: Mutex<(u64, Duration)>,
}

impl Step {
    /// The CPU time that the step which began at this tick has used since the watchdog first saw it.
    fn cpu_time(&self, began: u64) -> Duration {
        let (used, mut seen) = (self.clock.lock().map_or(Duration::ZERO, CpuClock::used), self.seen.lock());
        if seen.0 != began {
            *seen = (began, used);
        }
        used.saturating_sub(seen.1)
    }
}

/// The CPU time that a step may use however short the timeout is.
const STEP_CPU_MIN: Duration = Duration::from_secs(1);
/// The approximate number of ticks that a step may take.
const TICKS_MAX: u64 = 8;

impl Watchdog {
    /// Watches the state store in `dir` until the watchdog is dropped. If no thread can be started, nothing is watched.
    pub(super) fn begin(dir: PathBuf, timeout: Duration) -> Arc<Self> {
        let (tick, beats, is_stuck) = (AtomicU64::new(1), Mutex::default(), AtomicBool::new(false));
        let watchdog = Arc::new(Self { dir, timeout, tick, beats, is_stuck });
        let watched = Arc::downgrade(&watchdog);
        let spawned = thread::Builder::new().name("state-watch".into()).spawn(move || {
            let pause = timeout / TICKS_MAX as u32;
            loop {
                thread::sleep(pause);
                match watched.upgrade() {
                    Some(watchdog) if watchdog.count_tick() => {}
                    _ => return,
                }
            }
        });
        if let Err(error) = spawned {
            tracing::warn!(%error, "cannot start the state store's watchdog thread");
        }
        watchdog
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.is_stuck.load(Ordering::Acquire)
    }

    /// How long a step may take.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Registers a new user.
    pub(super) fn beat(&self) -> Beat {
        let beat = Beat::default();
        self.beats.lock().push(Arc::downgrade(&beat.0));
        beat
    }

    /// Ends the previous step and begins a new one.
    pub(super) fn step(&self, beat: &Beat) {
        beat.0.began.store(self.tick.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Counts a tick. Returns false once the state store is marked as damaged.
    fn count_tick(&self) -> bool {
        let now = self.tick.fetch_add(1, Ordering::Relaxed) + 1;
        let Some(cpu_time) = self.overdue_cpu_time(now) else { return true };
        let is_looping = cpu_time >= STEP_CPU_MIN.max(self.timeout / 4);
        if is_looping {
            suspect(&self.dir, "reading it loops endlessly");
            tracing::error!(
                directory = %self.dir.display(),
                "the state store is damaged: reading it loops endlessly. Restart the node to rebuild it from the log. \
                 If the log was pruned, run `polyarch repair`"
            );
        }
        if !self.is_stuck.swap(true, Ordering::AcqRel) {
            tracing::error!(
                directory = %self.dir.display(),
                "the state store did not respond within {} s and is no longer read. Check the disk and restart the node",
                self.timeout.as_secs_f32()
            );
        }
        !is_looping
    }

    /// The most CPU time that an overdue step has used; `None` if no step is overdue.
    fn overdue_cpu_time(&self, now: u64) -> Option<Duration> {
        let mut beats = self.beats.lock();
        beats.retain(|beat| beat.strong_count() > 0);
        let overdue = |step: Arc<Step>| {
            let began = Some(step.began.load(Ordering::Relaxed)).filter(|began| *began > 0)?;
            let cpu_time = step.cpu_time(began);
            (now - began > TICKS_MAX).then_some(cpu_time)
        };
        beats.iter().filter_map(Weak::upgrade).filter_map(overdue).max()
    }
}

impl Beat {
    /// The calling thread runs the next steps.
    pub(super) fn enter(&self) {
        *self.0.clock.lock() = CpuClock::of_this_thread();
    }

    /// Ends the current step. The following work has no timeout.
    pub(super) fn leave(&self) {
        self.0.began.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_that_waits_is_stuck_but_no_damage() {
        let dir = tempfile::tempdir().unwrap();
        let watchdog = Watchdog::begin(dir.path().into(), Duration::from_secs(3_600));
        let (idle, stepping) = (watchdog.beat(), watchdog.beat());
        watchdog.step(&idle);
        idle.leave();
        stepping.enter();
        for _ in 0..20 * TICKS_MAX {
            watchdog.step(&stepping);
            watchdog.count_tick();
        }
        assert!(!watchdog.is_stuck());
        assert!((0..=TICKS_MAX).all(|_| watchdog.count_tick()));
        assert!(watchdog.is_stuck() && !dir.path().join("DAMAGED").exists());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_step_that_loops_is_damage() {
        let dir = tempfile::tempdir().unwrap();
        let watchdog = Watchdog::begin(dir.path().into(), Duration::from_millis(100));
        let (beat, started) = (watchdog.beat(), std::time::Instant::now());
        beat.enter();
        watchdog.step(&beat);
        while !dir.path().join("DAMAGED").exists() {
            assert!(started.elapsed() < Duration::from_secs(120), "the loop is not found");
        }
    }
}
