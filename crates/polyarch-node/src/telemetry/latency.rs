//! Histograms of the latency of requests and log syncs.
//!
//! Every operation pays for them, even if no metrics are scraped: two clock reads and two lock-free additions.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bounds of all buckets but the last, which is unbounded.
const BOUNDS: [Duration; 16] = [
    Duration::from_micros(100),
    Duration::from_micros(250),
    Duration::from_micros(500),
    Duration::from_millis(1),
    Duration::from_micros(2_500),
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_millis(2_500),
    Duration::from_secs(5),
    Duration::from_secs(10),
];

/// The same in nanoseconds, which are faster to compare.
const BOUNDS_NANOS: [u64; BOUNDS.len()] = {
    let mut nanos = [0; BOUNDS.len()];
    let mut at = 0;
    while at < BOUNDS.len() {
        nanos[at] = BOUNDS[at].as_nanos() as u64;
        at += 1;
    }
    nanos
};

/// Latencies since the process started.
///
/// A request is measured from when it is accepted until its response is ready. The earlier wait for its session token
/// is excluded, because it shows the node's lag and not its speed.
#[derive(Debug, Default)]
pub(crate) struct Latencies {
    pub(crate) reads: Histogram,
    pub(crate) writes: Histogram,
    /// Syncs of the log.
    pub(crate) syncs: Histogram,
}

/// The number of durations in each bucket.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    counts: [AtomicU64; BOUNDS.len() + 1],
    nanos: AtomicU64,
}

impl Histogram {
    pub(crate) fn note(&self, took: Duration) {
        // This overflows after 584 years.
        let nanos = took.as_nanos() as u64;
        let bucket = BOUNDS_NANOS.partition_point(|bound| *bound < nanos);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// The upper bound of each bucket in seconds, with the count of that bucket alone. The last bound is infinite.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = BOUNDS.into_iter().map(|bound| bound.as_secs_f64()).chain([f64::INFINITY]);
        bounds.zip(self.counts.iter().map(|count| count.load(Ordering::Relaxed)))
    }

    /// The sum of all durations.
    pub(crate) fn sum(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_duration_is_in_the_first_bucket_that_holds_it() {
        let histogram = Histogram::default();
        let times = [0, 100_000, 100_001, 1_000_000, 9_999_999_999, 10_000_000_000, 10_000_000_001, 60_000_000_000];
        for nanos in times {
            histogram.note(Duration::from_nanos(nanos));
        }
        let filled: Vec<_> = histogram.buckets().filter(|(_, count)| *count > 0).collect();
        assert_eq!(filled, [(0.0001, 2), (0.00025, 1), (0.001, 1), (10.0, 2), (f64::INFINITY, 2)]);
        assert_eq!(histogram.sum(), Duration::from_nanos(times.into_iter().sum()));
    }

    #[test]
    fn bounds_increase() {
        assert!(BOUNDS.is_sorted());
    }
}
