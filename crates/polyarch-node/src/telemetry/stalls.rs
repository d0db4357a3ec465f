//! Stalls: the times in which the driver of this or another member serves no input, because of one long task.
//!
//! Such a time hardly counts towards the timeouts of requests, so their responses are late instead of errors. The same holds
//! while a large request, reply or certified write set is in transit.
//!
//! These parts keep a stall from looking like a failure:
//!
//! - The call router sends Raft's messages and relays calls on the links' tasks, by the routes that the replica
//!   computed last.
//! - A backlog holds messages for the driver, so that the calls behind them are still read. It holds up to 4 MiB for
//!   each control stream, and 16 MiB for each call stream.
//! - The watchdog sends `Stalled` to all members every 500 ms. Each node joins these times with its own stalls, and
//!   postpones the deadlines of its waiting requests by 49/50 of them. A request whose path has broken, or whose leader
//!   was replaced, is not postponed.
//! - A publication of 100,000 records or more goes into a copy of the memtable's active generation, which then replaces
//!   the original. Readers would otherwise block the threads that also serve the links.
//!
//! (Rejected: postponing only the requests at the stalled member. A request also depends on followers, and on the feeds
//! of relays.)
//!
//! A node that is receiving the parts of a call or of a Raft proposal reports that as a stall too, so timeouts allow
//! for any size. A stalled voter votes, but does not stand for election.
//!
//! The watchdog distinguishes a blocked driver from a working one by its CPU clock. Once the driver is stuck, the
//! notices end, and Raft's messages wait for the driver.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use polyarch_store::host::CpuClock;
use tokio::time::{Instant, timeout_at};

/// A round of the driver's loop that takes this long is a stall.
pub(crate) const STALL_MIN: Duration = Duration::from_millis(500);
/// Timeouts run this many times slower during a stall. They still end if stalls never do, and a batch of Redis commands
/// ends before its receipts are swept.
const SLOWDOWN: u64 = 50;
/// The most time that one notice of another member accounts for. It makes up for a few lost ones.
const NOTICE_MS_MAX: u64 = 2_000;
/// How long a transfer counts after its last part. That is the time of a part at 256 kbit/s.
const PART_MS_MAX: u64 = 10_000;
const RECENT_MAX: usize = 256;
const IDLE: u64 = u64::MAX;

/// What the driver is doing, and the stalls so far. Times are milliseconds since `origin`.
#[derive(Debug)]
pub(crate) struct Stalls {
    origin: Instant,
    /// When the driver's present round began, or [`IDLE`].
    round_ms: AtomicU64,
    steps: AtomicU64,
    cpu: OnceLock<CpuClock>,
    awaits_work: AtomicBool,
    is_blocked: AtomicBool,
    is_stuck: AtomicBool,
    /// The beginnings and ends of the last stalls, which do not overlap.
    recent: Mutex<VecDeque<(u64, u64)>>,
    total_ms: AtomicU64,
    transfer_until_ms: AtomicU64,
}

/// The end of a timeout, which stalls postpone.
#[derive(Clone, Copy)]
pub(crate) struct Deadline<'a> {
    stalls: &'a Stalls,
    since: Instant,
    timeout: Duration,
}

impl Stalls {
    pub(crate) fn new() -> Self {
        Self {
            origin: Instant::now(),
            round_ms: AtomicU64::new(IDLE),
            steps: AtomicU64::new(0),
            cpu: OnceLock::new(),
            awaits_work: AtomicBool::new(false),
            is_blocked: AtomicBool::new(false),
            is_stuck: AtomicBool::new(false),
            recent: Mutex::default(),
            total_ms: AtomicU64::new(0),
            transfer_until_ms: AtomicU64::new(0),
        }
    }

    /// Makes the calling thread the driver.
    pub(crate) fn watch_this_thread(&self) {
        if let Some(clock) = CpuClock::of_this_thread() {
            self.cpu.get_or_init(|| clock);
        }
    }

    pub(crate) fn begin_round(&self) {
        self.round_ms.store(self.ms_at(Instant::now()), Ordering::Relaxed);
    }

    pub(crate) fn end_round(&self) {
        self.note_step();
        self.round_ms.store(IDLE, Ordering::Relaxed);
    }

    /// Records that the driver has finished a task. Returns [`Self::postponed_ms`].
    pub(crate) fn note_step(&self) -> u64 {
        self.steps.fetch_add(1, Ordering::Relaxed);
        self.set_blocked(false);
        self.set_stuck(false);
        self.postponed_ms()
    }

    /// By how many milliseconds all stalls so far have postponed deadlines.
    pub(crate) fn postponed_ms(&self) -> u64 {
        self.own_stall();
        postponement_ms(self.total_ms.load(Ordering::Relaxed))
    }

    /// Runs a wait of the driver for work that another thread does for it.
    pub(crate) fn await_work<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.awaits_work.store(true, Ordering::Relaxed);
        let result = wait();
        self.awaits_work.store(false, Ordering::Relaxed);
        result
    }

    /// The number of tasks that the driver has finished.
    pub(crate) fn steps(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }

    /// The driver's CPU time, or `None` if that does not show whether it works.
    pub(crate) fn cpu_time(&self) -> Option<Duration> {
        self.cpu.get().filter(|_| !self.awaits_work.load(Ordering::Relaxed)).map(|clock| clock.used())
    }

    /// If this node's driver is stalled, records that and returns for how many milliseconds it has been.
    pub(crate) fn own_stall(&self) -> Option<u64> {
        let now_ms = self.ms_at(Instant::now());
        let stall_ms = now_ms.saturating_sub(self.round_ms.load(Ordering::Relaxed));
        if Duration::from_millis(stall_ms) < STALL_MIN {
            return None;
        }
        self.record(now_ms - stall_ms, now_ms);
        Some(stall_ms)
    }

    /// Records that another member's driver has been stalled for this long.
    pub(crate) fn take_notice(&self, stall_ms: u32) {
        let now_ms = self.ms_at(Instant::now());
        self.record(now_ms.saturating_sub(NOTICE_MS_MAX.min(stall_ms.into())), now_ms);
    }

    /// Records that a part of a large message has arrived, and whether more follow.
    pub(crate) fn note_transfer(&self, continues: bool) {
        let until_ms = if continues { self.ms_at(Instant::now()) + PART_MS_MAX } else { 0 };
        self.transfer_until_ms.store(until_ms, Ordering::Relaxed);
    }

    pub(crate) fn has_transfer(&self) -> bool {
        self.ms_at(Instant::now()) < self.transfer_until_ms.load(Ordering::Relaxed)
    }

    /// Whether the driver has used no CPU time for a second, in the middle of a task.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed) && self.round_ms.load(Ordering::Relaxed) != IDLE
    }

    pub(crate) fn set_blocked(&self, is_blocked: bool) {
        self.is_blocked.store(is_blocked, Ordering::Relaxed);
    }

    /// Whether the node treats its driver as failed, until that finishes a task.
    pub(crate) fn is_stuck(&self) -> bool {
        // The watchdog can set the flag just after the last task of a round, and no request would then reach the driver.
        self.is_stuck.load(Ordering::Relaxed) && self.round_ms.load(Ordering::Relaxed) != IDLE
    }

    pub(crate) fn set_stuck(&self, is_stuck: bool) {
        self.is_stuck.store(is_stuck, Ordering::Relaxed);
    }

    pub(crate) fn deadline(&self, since: Instant, timeout: Duration) -> Deadline<'_> {
        Deadline { stalls: self, since, timeout }
    }

    fn record(&self, from_ms: u64, to_ms: u64) {
        let mut recent = self.recent.lock();
        let from_ms = recent.back().map_or(from_ms, |(_, last_ms)| from_ms.max(*last_ms));
        if from_ms >= to_ms {
            return;
        }
        self.total_ms.fetch_add(to_ms - from_ms, Ordering::Relaxed);
        let continued = recent.pop_back_if(|(_, last_ms)| *last_ms == from_ms);
        recent.push_back((continued.map_or(from_ms, |(first_ms, _)| first_ms), to_ms));
        if recent.len() > RECENT_MAX {
            recent.pop_front();
        }
    }

    fn ms_at(&self, time: Instant) -> u64 {
        time.saturating_duration_since(self.origin).as_millis() as u64
    }
}

impl Deadline<'_> {
    /// The deadline after the stalls so far.
    pub(crate) fn at(self) -> Instant {
        let since_ms = self.stalls.ms_at(self.since);
        let recent = self.stalls.recent.lock();
        let later = recent.iter().rev().take_while(|(_, to_ms)| *to_ms > since_ms);
        let stalled_ms = later.map(|(from_ms, to_ms)| to_ms - since_ms.max(*from_ms)).sum();
        self.since + self.timeout + Duration::from_millis(postponement_ms(stalled_ms))
    }

    /// Returns `None` if the deadline passes first.
    pub(crate) async fn wait<T>(self, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        loop {
            match timeout_at(self.at(), &mut future).await {
                Ok(output) => return Some(output),
                Err(_) if self.at() <= Instant::now() => return None,
                Err(_) => {}
            }
        }
    }
}

fn postponement_ms(stalled_ms: u64) -> u64 {
    stalled_ms - stalled_ms / SLOWDOWN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_stalls_postpone_a_deadline_once_and_earlier_ones_do_not() {
        let stalls = Stalls::new();
        for (from_ms, to_ms) in [(0, 1_000), (2_000, 4_000), (2_000, 5_000), (3_000, 4_500), (6_000, 9_000)] {
            stalls.record(from_ms, to_ms);
        }
        assert_eq!(stalls.note_step(), 6_860);
        let deadline = stalls.deadline(stalls.origin + Duration::from_secs(3), Duration::from_secs(2));
        assert_eq!(stalls.ms_at(deadline.at()), 3_000 + 2_000 + 4_900);
    }
}
