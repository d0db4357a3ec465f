//! The limits of a running script.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mlua::{Error, Result};
use polyarch_redis::Stop;

use crate::interrupt::Interrupt;

/// The longest string that a library function returns.
pub(crate) const STRING_BYTES_MAX: usize = 32 << 20;
/// The longest command or reply.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// The work between two readings of the clock. A unit is about the time to examine one byte.
const WORK_MAX: usize = 8_192;
/// The work of converting one value.
pub(crate) const VALUE_WORK: usize = 64;

/// The time since the start of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stopwatch {
    pub(crate) time_max: Duration,
    started: Instant,
    cpu_at_start: Duration,
}

impl Stopwatch {
    pub(crate) fn start(time_max: Duration) -> Self {
        Self { time_max, started: Instant::now(), cpu_at_start: thread_cpu_time() }
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.started.elapsed()
    }

    /// The earliest end of the time limit. `None` if the clock cannot represent it.
    pub(crate) fn deadline(self) -> Option<Instant> {
        self.started.checked_add(self.time_max)
    }

    /// The limit is on real time, because all other writes wait for the script, however little CPU time the host
    /// grants. A paused process must not fail short scripts, so a small share of the limit is guaranteed as CPU time.
    fn has_expired(self) -> bool {
        self.elapsed() >= self.time_max && thread_cpu_time().saturating_sub(self.cpu_at_start) >= self.time_max / 50
    }
}

/// Stops a script at a limit. Once it has, every check fails.
#[derive(Default)]
pub(crate) struct Meter {
    stopwatch: Cell<Option<Stopwatch>>,
    interrupt: RefCell<Arc<Interrupt>>,
    stop: Cell<Option<Stop>>,
    work: Cell<usize>,
    /// The work that a merge rule may still do. It has no stopwatch, because a busy node must get the same result.
    steps_left: Cell<Option<usize>>,
}

impl Meter {
    pub(crate) fn start(&self, stopwatch: Stopwatch) {
        self.stopwatch.set(Some(stopwatch));
        self.stop.set(None);
    }

    pub(crate) fn observe(&self, interrupt: Arc<Interrupt>) {
        self.interrupt.replace(interrupt);
    }

    pub(crate) fn observes(&self, interrupt: &Arc<Interrupt>) -> bool {
        Arc::ptr_eq(&self.interrupt.borrow(), interrupt)
    }

    pub(crate) fn start_counting(&self, steps: usize) {
        self.steps_left.set(Some(steps));
        self.stop.set(None);
    }

    pub(crate) fn steps_left(&self) -> usize {
        self.steps_left.get().unwrap_or(0)
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.stopwatch.get().map_or(Duration::ZERO, Stopwatch::elapsed)
    }

    pub(crate) fn stopped(&self) -> Option<Stop> {
        self.stop.get()
    }

    /// Records the first reason to stop, and returns the error that unwinds the script.
    pub(crate) fn stop(&self, stop: Stop) -> Error {
        self.stop.set(self.stop.get().or(Some(stop)));
        Error::runtime("the script was stopped")
    }

    pub(crate) fn check(&self) -> Result<()> {
        match (self.stop.get(), self.stopwatch.get()) {
            (Some(stop), _) => Err(self.stop(stop)),
            (None, _) if self.interrupt.borrow().is_raised() => Err(self.stop(Stop::Killed)),
            (None, Some(stopwatch)) if stopwatch.has_expired() => Err(self.stop(Stop::Time(stopwatch.time_max))),
            _ => Ok(()),
        }
    }

    /// Counts work in a library function.
    pub(crate) fn count(&self, work: usize) -> Result<()> {
        if let Some(left) = self.steps_left.get() {
            self.steps_left.set(Some(left.saturating_sub(work)));
            return if work < left { Ok(()) } else { Err(self.stop(Stop::Time(Duration::ZERO))) };
        }
        self.work.set(self.work.get().saturating_add(work));
        if self.work.get() < WORK_MAX {
            return Ok(());
        }
        self.work.set(0);
        self.check()
    }

    /// Checks the time if a string is long. Unlike [`count`](Self::count), it costs a merge rule no steps.
    pub(crate) fn check_if_long(&self, bytes: usize) -> Result<()> {
        if bytes < WORK_MAX { Ok(()) } else { self.check() }
    }

    /// Checks the size of a command or a reply, which is copied out of Lua's heap.
    pub(crate) fn check_message(&self, bytes: usize) -> Result<()> {
        if bytes > MESSAGE_BYTES_MAX { Err(self.stop(Stop::Length)) } else { Ok(()) }
    }

    /// Checks the length of a buffer outside Lua's heap.
    pub(crate) fn check_length(&self, bytes: usize) -> Result<()> {
        if bytes > STRING_BYTES_MAX { Err(self.stop(Stop::Length)) } else { Ok(()) }
    }

    /// Stops the script if Lua raised this message at one of its own limits.
    pub(crate) fn note_message(&self, message: &[u8]) {
        if let Some(stop) = limit_of(message) {
            self.stop(stop);
        }
    }

    /// The message of an error, without a traceback. Stops the script if the cause is a limit.
    pub(crate) fn explain(&self, error: &Error) -> String {
        let message = match error {
            Error::CallbackError { cause, .. } => return self.explain(cause),
            Error::RuntimeError(message) | Error::MemoryError(message) => {
                message.lines().next().unwrap_or_default().to_owned()
            }
            other => other.to_string(),
        };
        self.note_message(message.as_bytes());
        message
    }
}

/// The limit at which Lua raises this message.
pub(crate) fn limit_of(message: &[u8]) -> Option<Stop> {
    let mut message = str::from_utf8(message).ok()?;
    while message.starts_with("user_script:") || message.starts_with("library:") {
        message = message.split_once(' ')?.1;
    }
    match message {
        "not enough memory" => Some(Stop::Memory),
        "stack overflow" | "C stack overflow" | "error in error handling" => Some(Stop::Depth),
        _ => None,
    }
}

#[expect(unsafe_code, reason = "the standard library has no CPU clocks")]
fn thread_cpu_time() -> Duration {
    // SAFETY: all zeros is a valid `timespec`, and the call only writes it.
    let time = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time);
        time
    };
    Duration::new(time.tv_sec.try_into().unwrap_or(0), time.tv_nsec.try_into().unwrap_or(0))
}
