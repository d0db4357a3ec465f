//! The memory that all connections can use for incomplete requests, queued transactions and unsent replies.

use std::sync::atomic::{AtomicUsize, Ordering};

const BYTES_MAX: usize = 256 << 20;
/// What each connection can use even if others have exhausted the budget.
const FREE_BYTES: usize = 128 << 10;

#[derive(Debug, Default)]
pub(crate) struct Budget(AtomicUsize);

/// One connection's part of the budget.
#[derive(Debug)]
pub(crate) struct Reservation<'a> {
    budget: &'a Budget,
    bytes: usize,
}

impl Budget {
    pub(crate) fn reservation(&self) -> Reservation<'_> {
        Reservation { budget: self, bytes: 0 }
    }
}

impl Reservation<'_> {
    /// Records what the connection uses now. Returns false if that has grown and the budget is exceeded.
    pub(crate) fn resize(&mut self, bytes: usize) -> bool {
        let before = std::mem::replace(&mut self.bytes, bytes.saturating_sub(FREE_BYTES));
        if self.bytes < before {
            self.budget.0.fetch_sub(before - self.bytes, Ordering::Relaxed);
        }
        self.bytes <= before
            || self.budget.0.fetch_add(self.bytes - before, Ordering::Relaxed) - before + self.bytes <= BYTES_MAX
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.resize(0);
    }
}
