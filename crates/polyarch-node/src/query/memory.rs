//! The memory limit of indexes.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory that all indexes of a process share.
pub(crate) struct IndexMemory {
    pub(super) bytes_max: usize,
    pub(super) used_bytes: AtomicUsize,
}

impl IndexMemory {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, used_bytes: AtomicUsize::new(0) }
    }

    pub(super) fn free_bytes(&self) -> usize {
        self.bytes_max.saturating_sub(self.used_bytes.load(Ordering::Relaxed))
    }

    /// `None` if less is free.
    pub(super) fn reserve(&self, bytes: usize) -> Option<Reservation<'_>> {
        let add = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= self.bytes_max);
        self.used_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Reservation { memory: self, bytes })
    }
}

/// Memory that counts as used until this is dropped.
pub(super) struct Reservation<'a> {
    memory: &'a IndexMemory,
    bytes: usize,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.memory.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
