//! The Redis requests that were rejected at a limit. A stopped queue repeats its request, so few of them are logged.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use polyarch_model::api::event::Event;
use polyarch_model::api::redis_limit::RedisLimit;

/// The least time between two alarms of one limit.
const ALARM_INTERVAL: Duration = Duration::from_secs(10);

/// For each limit, the number of rejections and the time of the last alarm.
#[derive(Debug, Default)]
pub(crate) struct Rejections(Mutex<BTreeMap<&'static str, (u64, Option<Instant>)>>);

impl Rejections {
    /// Counts an event if it is a rejection. Returns whether to log it.
    pub(crate) fn note(&self, event: &Event) -> bool {
        let Event::RedisLimit { limit, .. } = event else { return true };
        let mut limits = self.0.lock();
        let (count, logged_at) = limits.entry(limit).or_default();
        *count += 1;
        let is_due = logged_at.is_none_or(|at| at.elapsed() >= ALARM_INTERVAL);
        if is_due {
            *logged_at = Some(Instant::now());
        }
        is_due
    }

    pub(crate) fn counts(&self) -> [(&'static str, u64); RedisLimit::ALL.len()] {
        let limits = self.0.lock();
        RedisLimit::ALL.map(|limit| (limit.name(), limits.get(limit.name()).map_or(0, |(count, _)| *count)))
    }
}
