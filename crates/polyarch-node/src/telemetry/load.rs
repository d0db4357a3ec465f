//! The load of the last hour, which a node with an HTTP API keeps in memory.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;

/// The time between two samples.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
const HISTORY: Duration = Duration::from_secs(3_600);
const SAMPLES_MAX: usize = (HISTORY.as_secs() / INTERVAL.as_secs()) as usize;

/// The load of a node since the previous sample. A measurement that failed is `None`.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq)]
#[non_exhaustive]
pub struct LoadSample {
    /// Read requests of this node's clients.
    pub reads_per_second: f64,
    /// Write requests of this node's clients.
    pub writes_per_second: f64,
    /// Write sets from other members.
    pub replicated_per_second: Option<f64>,
    /// The 99th percentile of the latency of reads, if there were any.
    pub read_p99: Option<Duration>,
    /// The same for writes.
    pub write_p99: Option<Duration>,
    /// The anonymous memory of the process.
    pub memory_bytes: Option<u64>,
    /// The size of the data directory.
    pub disk_bytes: Option<u64>,
    /// How long the oldest missing write set has been missing.
    pub lag_ms: Option<u64>,
    /// The highest conflict rate of any keyspace in the last minute.
    pub conflict_percent: Option<f64>,
}

/// The latest samples. Their times are monotonic, so that a corrected wall clock does not reorder them.
#[derive(Debug, Default)]
pub(crate) struct LoadHistory(Mutex<VecDeque<(Instant, LoadSample)>>);

impl LoadHistory {
    pub(crate) fn push(&self, at: Instant, sample: LoadSample) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((at, sample));
    }

    /// The samples of the hour before `now`, oldest first. `wall` is the same moment on the wall clock.
    pub(crate) fn samples(&self, now: Instant, wall: SystemTime) -> Vec<(SystemTime, LoadSample)> {
        let dated = |(at, sample): &(Instant, LoadSample)| {
            let age = now.checked_duration_since(*at).filter(|age| *age <= HISTORY)?;
            Some((wall.checked_sub(age)?, *sample))
        };
        self.0.lock().iter().filter_map(dated).collect()
    }
}

/// The requests between two readings of a histogram: the upper bound of each bucket in seconds, and its count.
pub(crate) struct Requests(Vec<(f64, u64)>);

impl Requests {
    pub(crate) fn between(before: &[(f64, u64)], after: &[(f64, u64)]) -> Self {
        Self(before.iter().zip(after).map(|((_, earlier), (bound, count))| (*bound, count - earlier)).collect())
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.iter().map(|(_, count)| count).sum()
    }

    /// Interpolates within a bucket, as Prometheus does. In the unbounded bucket, it is the last finite bound.
    pub(crate) fn p99(&self) -> Option<Duration> {
        let mut rank = 0.99 * self.count() as f64;
        let mut lower = 0.0;
        for &(upper, count) in &self.0 {
            if count > 0 && rank <= count as f64 {
                let width = if upper.is_finite() { upper - lower } else { 0.0 };
                return Some(Duration::from_secs_f64(lower + width * rank / count as f64));
            }
            rank -= count as f64;
            lower = upper;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_keeps_one_hour_and_follows_the_wall_clock() {
        let history = LoadHistory::default();
        let start = Instant::now();
        for index in 0..2_000 {
            history.push(start + INTERVAL * index, LoadSample { lag_ms: Some(index.into()), ..LoadSample::default() });
        }
        assert_eq!(history.0.lock().len(), 720);

        let now = start + INTERVAL * 1_999;
        let wall = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        let samples = history.samples(now, wall);
        assert_eq!((samples[0].0, samples[0].1.lag_ms), (wall - INTERVAL * 719, Some(1_280)));
        assert_eq!((samples[719].0, samples[719].1.lag_ms), (wall, Some(1_999)));
        assert_eq!(history.samples(now + HISTORY, wall).len(), 1);
    }

    #[test]
    fn the_percentile_covers_only_the_new_requests() {
        let before = [(1.0, 500), (3.0, 0), (f64::INFINITY, 7)];
        let p99_ms = |after: [u64; 3]| {
            let after = [(1.0, after[0]), (3.0, after[1]), (f64::INFINITY, after[2])];
            Requests::between(&before, &after).p99().map(|time| (time.as_secs_f64() * 1e3).round() as u64)
        };
        assert_eq!(p99_ms([500, 0, 7]), None);
        assert_eq!(p99_ms([600, 0, 7]), Some(990));
        assert_eq!(p99_ms([598, 2, 7]), Some(2_000));
        assert_eq!(p99_ms([500, 0, 8]), Some(3_000));
    }
}
