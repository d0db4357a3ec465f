//! The alarm that a node's data is outgrowing its memory. It concerns sled, whose cache limit does not bound its memory,
//! and indexes of Redis collections that exceed their limit.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use polyarch_model::api::event::Event;
use polyarch_store::state::StateBackend;

use super::committer::Committer;
use crate::config::host::HostConfig;
use crate::host::memory::MemoryUse;

const MEASURE_EVERY: Duration = Duration::from_secs(2);
/// The share of the available memory at which the alarm is raised, which leaves room for checkpoints and growth.
const RAISE_PERCENT: u64 = 60;
/// The share below which it ends.
const CLEAR_PERCENT: u64 = 50;

/// Watches the process's memory.
pub(super) struct MemoryAlarm {
    host: HostConfig,
    /// For a placement, the root's data directory.
    pub(super) root_dir: Option<PathBuf>,
    next: Instant,
    alarm: Option<Event>,
}

impl MemoryAlarm {
    pub(super) fn new(host: HostConfig) -> Self {
        Self { host, root_dir: None, next: Instant::now(), alarm: None }
    }

    pub(super) fn alarm(&self) -> Option<Event> {
        self.alarm.clone()
    }

    pub(super) fn tick(&mut self, committer: &mut Committer, is_converting: bool) {
        let Committer { replica, events, .. } = committer;
        let keeps_sled = replica.storage().unbounded_memory_bytes().is_some() && !is_converting;
        let is_bounded = !keeps_sled && !replica.has_oversized_indexes();
        if is_bounded {
            self.alarm = None;
        }
        if is_bounded || Instant::now() < self.next {
            return;
        }
        self.next = Instant::now() + MEASURE_EVERY;
        let Some(MemoryUse { used_bytes, limit_bytes }) = self.host.measure_memory() else { return };
        let percent = if self.alarm.is_some() { CLEAR_PERCENT } else { RAISE_PERCENT };
        let uses_sled = |dir: &PathBuf| matches!(StateBackend::of_directory(dir), Ok(Some(StateBackend::Sled)));
        let is_low = used_bytes >= limit_bytes / 100 * percent && !self.root_dir.as_ref().is_some_and(uses_sled);
        let alarm = is_low.then_some(Event::MemoryLow { used_bytes, limit_bytes });
        if let (None, Some(alarm)) = (&self.alarm, &alarm) {
            events.log(alarm);
        }
        self.alarm = alarm;
    }
}
