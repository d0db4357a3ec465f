//! Stopping a script from another thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::watchdog::Waker;

/// A flag that stops the scripts of an [`Interpreter`](crate::Interpreter) from any thread.
///
/// While it is raised, a running or starting script stops with [`Stop::Killed`](polyarch_redis::Stop::Killed). The
/// interpreter never clears it.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Interrupt {
    is_raised: AtomicBool,
    watchdogs: Mutex<Vec<Waker>>,
}

impl Interrupt {
    /// Stops the running script and every later one, until [`clear`](Self::clear). It does not wait for the script.
    pub fn raise(&self) {
        self.is_raised.store(true, Ordering::SeqCst);
        self.watchdogs.lock().unwrap_or_else(PoisonError::into_inner).iter().for_each(Waker::wake);
    }

    /// Lets scripts run again. A running script that has not noticed the flag yet continues.
    pub fn clear(&self) {
        self.is_raised.store(false, Ordering::SeqCst);
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.is_raised.load(Ordering::SeqCst)
    }

    /// Makes [`raise`](Self::raise) wake a watchdog.
    pub(crate) fn subscribe(&self, waker: Waker) {
        let mut watchdogs = self.watchdogs.lock().unwrap_or_else(PoisonError::into_inner);
        watchdogs.retain(|other| other.is_alive() && !other.wakes_same(&waker));
        watchdogs.push(waker);
    }
}
