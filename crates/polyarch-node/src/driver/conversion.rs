//! When a node converts its state store from sled to fjall, and what it reports about that.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use polyarch_model::api::event::Event;
use polyarch_store::{CheckpointError, DiskStore};

use super::committer::Committer;
use crate::config::host::HostConfig;
use crate::host::memory::MemoryUse;

const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// A failed conversion is repeated after this time, or earlier if the disk has gained the space that it was missing.
const RETRY: Duration = Duration::from_secs(600);
/// A smaller state store is never the cause of a shortage.
const STATE_BYTES_MIN: u64 = 1 << 20;

/// The last conversion that began in this process, whose stores share its memory.
static TURN: Mutex<Weak<()>> = Mutex::new(Weak::new());

pub(super) struct Conversion {
    host: HostConfig,
    /// Whether the state store was in sled at the last review.
    was_sled: bool,
    is_needed: bool,
    next_review: Instant,
    failure: Option<Failure>,
}

struct Failure {
    reason: String,
    retry_at: Instant,
    retry_free_bytes: u64,
    may_retry: bool,
}

impl Conversion {
    pub(super) fn new(store: &DiskStore, host: HostConfig) -> Self {
        let was_sled = store.unbounded_memory_bytes().is_some();
        Self { host, was_sled, is_needed: false, next_review: Instant::now(), failure: None }
    }

    pub(super) fn is_needed(&self) -> bool {
        self.is_needed
    }

    /// Returns a value for the conversion to hold, if the next checkpoint is to be one. A store that would fit alone lets
    /// the conversion of another one finish first.
    pub(super) fn take_turn(&self, store: &DiskStore) -> Option<Arc<()>> {
        if !self.is_needed || self.failure.as_ref().is_some_and(|failure| !failure.may_retry) {
            return None;
        }
        let mut last = TURN.lock();
        if last.strong_count() > 0 && !store.is_conversion_due() {
            return None;
        }
        let turn = Arc::new(());
        *last = Arc::downgrade(&turn);
        Some(turn)
    }

    pub(super) fn alarm(&self) -> Option<Event> {
        self.failure.as_ref().map(|failure| Event::ConversionFailed { reason: failure.reason.clone() })
    }

    /// Call it whenever a checkpoint could begin.
    pub(super) fn review(&mut self, committer: &mut Committer) {
        if !self.was_sled {
            return;
        }
        let store = committer.replica.storage_mut();
        let Some(state_bytes) = store.unbounded_memory_bytes() else {
            *self = Self::new(store, self.host.clone());
            return committer.events.log(&Event::StateConverted);
        };
        let now = Instant::now();
        if now < self.next_review {
            return;
        }
        self.next_review = now + REVIEW_EVERY;
        self.is_needed = false;
        if state_bytes >= STATE_BYTES_MIN
            && store.may_convert()
            && let Some(memory) = self.host.measure_memory()
        {
            store.set_memory_bytes(memory.limit_bytes);
            self.is_needed = store.is_conversion_due() || adds_to_shortage(state_bytes, memory);
        }
        if let Some(failure) = &mut self.failure {
            failure.may_retry = now >= failure.retry_at || store.free_bytes() >= Some(failure.retry_free_bytes);
        }
        self.failure.take_if(|failure| failure.may_retry && !self.is_needed);
        self.validate();
    }

    pub(super) fn note_failure(&mut self, committer: &mut Committer, error: &CheckpointError) {
        let failure = Failure::of(error, committer.replica.storage().free_bytes().unwrap_or(0));
        let alarm = Event::ConversionFailed { reason: failure.reason.clone() };
        if self.failure.replace(failure).is_none() {
            committer.events.log(&alarm);
        }
        self.validate();
    }

    fn validate(&self) {
        debug_assert!(self.was_sled || !self.is_needed);
        debug_assert!(self.was_sled || self.failure.is_none());
    }
}

impl Failure {
    fn of(error: &CheckpointError, free_bytes: u64) -> Self {
        let (reason, retry_free_bytes) = match error {
            CheckpointError::Full { needed_bytes, .. } => (
                format!("the copy needs more than {} MiB of disk space; free some, or add memory", needed_bytes >> 20),
                free_bytes.max(*needed_bytes).saturating_add(needed_bytes / 8),
            ),
            _ if error.is_full() => {
                (format!("{error}; free disk space, or add memory"), free_bytes.saturating_add(free_bytes / 8 + 1))
            }
            _ => (format!("{error}; check the disk, or add memory"), u64::MAX),
        };
        Self { reason, retry_at: Instant::now() + RETRY, retry_free_bytes, may_retry: false }
    }
}

/// Placements, indexes and other programs share the memory, so a state store that would fit alone may have to yield.
fn adds_to_shortage(state_bytes: u64, MemoryUse { used_bytes, limit_bytes }: MemoryUse) -> bool {
    used_bytes >= limit_bytes / 2 && state_bytes >= limit_bytes / 200
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_state_store_of_some_size_yields_to_a_shortage() {
        let memory = |used_mib: u64| MemoryUse { used_bytes: used_mib << 20, limit_bytes: 1 << 30 };
        assert!(adds_to_shortage(50 << 20, memory(600)));
        assert!(!adds_to_shortage(2 << 20, memory(600)));
        assert!(!adds_to_shortage(50 << 20, memory(400)));
    }

    #[test]
    fn a_copy_that_did_not_fit_is_repeated_only_with_more_space() {
        let full = CheckpointError::Full { needed_bytes: 800, free_bytes: 700 };
        assert_eq!([700, 2_000].map(|free_bytes| Failure::of(&full, free_bytes).retry_free_bytes), [900, 2_100]);
    }
}
