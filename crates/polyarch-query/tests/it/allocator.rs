//! Counts the allocations of each thread, so that other tests do not affect a result.
#![allow(unsafe_code, reason = "a global allocator cannot be written without it")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    held_bytes: usize,
    pub(super) peak_bytes: usize,
    pub(super) total_bytes: usize,
    pub(super) allocations: usize,
}

const NOTHING: Usage = Usage { held_bytes: 0, peak_bytes: 0, total_bytes: 0, allocations: 0 };

thread_local! {
    static USAGE: Cell<Usage> = const { Cell::new(NOTHING) };
}

struct Counting;

// SAFETY: every call is forwarded unchanged to the system's allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let mut usage = USAGE.get();
        usage.held_bytes += layout.size();
        usage.peak_bytes = usage.peak_bytes.max(usage.held_bytes);
        usage.total_bytes += layout.size();
        usage.allocations += 1;
        USAGE.set(usage);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, allocated: *mut u8, layout: Layout) {
        let usage = USAGE.get();
        USAGE.set(Usage { held_bytes: usage.held_bytes.saturating_sub(layout.size()), ..usage });
        // SAFETY: the caller upholds the same contract.
        unsafe { System.dealloc(allocated, layout) }
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

pub(super) fn measured<T>(work: impl FnOnce() -> T) -> (T, Usage) {
    USAGE.set(NOTHING);
    (work(), USAGE.get())
}
