//! How often Lua calls the hook that checks the time.
//!
//! One instruction can copy or compare megabytes, so a count of instructions bounds the time only if it is tiny, and the
//! hook then costs more than the script. The hook therefore runs rarely, until a thread shortens its interval at the
//! deadline or at an [`Interrupt`]. Only the hook stops a script. (Rejected: a timer signal, whose handler would belong to
//! the whole process.)
//!
//! Normally the hook runs every 10,000 instructions, and library functions that can run for long check the time
//! themselves. At the deadline or an interrupt, the thread `script-watchdog` makes the hook run at every instruction.
//! `build.rs` patches Lua so that its functions that build strings then call the hook too.
//!
//! The thread cannot reach a coroutine, so a script that creates one checks every 4 instructions from then on. Merge
//! rules count steps in a hook of their own, and have no watchdog.
#![expect(unsafe_code, reason = "the safe interface cannot change the hook of a running script")]

use std::ffi::c_int;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use mlua::{Lua, Result, ffi};

use crate::interrupt::Interrupt;

/// The instructions between two checks while the thread watches the deadline.
const WATCHED_INSTRUCTIONS: c_int = 10_000;
/// The same in a coroutine, which has a hook of its own, and if the thread could not start. `long_calls.h` has a copy.
const UNWATCHED_INSTRUCTIONS: c_int = 4;
/// The interpreter counts down in the same field, and can overwrite a change. The change is repeated after this time.
const REPEAT: Duration = Duration::from_millis(1);

/// Makes a Lua state call its hook at every instruction after a deadline or an interrupt.
pub(crate) struct Watchdog {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    state: State,
    /// Keeps the state open until the thread has ended.
    _lua: Lua,
}

/// Makes the thread of a watchdog examine its interrupt.
#[derive(Debug)]
pub(crate) struct Waker(Weak<Shared>);

#[derive(Default)]
struct Shared {
    schedule: Mutex<Schedule>,
    changed: Condvar,
}

#[derive(Default)]
struct Schedule {
    /// It outlasts its script, so that the thread keeps a timer and the next script need not wake it.
    deadline: Option<Instant>,
    interrupt: Arc<Interrupt>,
    is_running: bool,
    /// When the thread wakes by itself.
    wakes_at: Option<Instant>,
    is_closed: bool,
}

/// An open Lua state that has a hook.
#[derive(Clone, Copy)]
struct State(*mut ffi::lua_State);

// SAFETY: the other thread only calls `set_interval`.
unsafe impl Send for State {}

impl Watchdog {
    /// Watches a state that has a hook and runs no function.
    pub(crate) fn new(lua: &Lua) -> Result<Self> {
        let state = State::current(lua)?;
        let shared = Arc::<Shared>::default();
        let watched = shared.clone();
        let thread = thread::Builder::new().name("script-watchdog".to_owned()).spawn(move || watched.watch(state)).ok();
        Ok(Self { shared, thread, state, _lua: lua.clone() })
    }

    /// Replaces the interrupt that the thread watches.
    pub(crate) fn observe(&self, interrupt: Arc<Interrupt>) {
        interrupt.subscribe(Waker(Arc::downgrade(&self.shared)));
        self.shared.lock().interrupt = interrupt;
    }

    /// Watches the script that starts now.
    pub(crate) fn arm(&self, deadline: Option<Instant>) {
        let mut schedule = self.shared.lock();
        self.state.set_interval(if self.thread.is_some() { WATCHED_INSTRUCTIONS } else { UNWATCHED_INSTRUCTIONS });
        schedule.deadline = deadline;
        schedule.is_running = true;
        if deadline.is_some_and(|deadline| schedule.wakes_at.is_none_or(|wakes_at| deadline < wakes_at)) {
            self.shared.changed.notify_one();
        }
    }

    pub(crate) fn disarm(&self) {
        self.shared.lock().is_running = false;
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.shared.lock().is_closed = true;
        self.shared.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread is already reported.
            drop(thread.join());
        }
    }
}

impl Waker {
    pub(crate) fn wake(&self) {
        if let Some(shared) = self.0.upgrade() {
            // With the lock, the thread is not between its look at the flag and its wait.
            let _schedule = shared.lock();
            shared.changed.notify_one();
        }
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.0.strong_count() > 0
    }

    pub(crate) fn wakes_same(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

impl Shared {
    fn watch(&self, state: State) {
        let mut schedule = self.lock();
        while !schedule.is_closed {
            let now = Instant::now();
            let has_expired = schedule.deadline.is_some_and(|deadline| deadline <= now);
            schedule.wakes_at = if schedule.is_running && (has_expired || schedule.interrupt.is_raised()) {
                state.set_interval(1);
                Some(now + REPEAT)
            } else {
                schedule.deadline.filter(|_| !has_expired)
            };
            let wakes_at = schedule.wakes_at;
            schedule = match wakes_at {
                Some(at) => self.changed.wait_timeout(schedule, at - now).unwrap_or_else(PoisonError::into_inner).0,
                None => self.changed.wait(schedule).unwrap_or_else(PoisonError::into_inner),
            };
        }
    }

    fn lock(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// The main state, or the coroutine that has called Rust.
    fn current(lua: &Lua) -> Result<Self> {
        let mut current = std::ptr::null_mut();
        // SAFETY: the stack is not touched.
        unsafe { lua.exec_raw::<()>((), |state| current = state)? };
        Ok(Self(current))
    }

    fn set_interval(self, instructions: c_int) {
        // SAFETY: Lua permits `lua_sethook` at any moment of a running state. It only stores the hook, the mask and two
        // counts, without synchronization. The hook and the mask keep their values, and Lua accepts any mixture of old
        // and new counts.
        unsafe { ffi::lua_sethook(self.0, ffi::lua_gethook(self.0), ffi::LUA_MASKCOUNT, instructions) };
    }
}

/// Shortens the interval for the rest of the running script. Its new coroutines inherit that interval.
pub(crate) fn check_often(lua: &Lua) -> Result<()> {
    State::current(lua).map(|state| state.set_interval(UNWATCHED_INSTRUCTIONS))
}
