//! Histograms of the latency of requests and log syncs.
//!
//! Each pays for it, scraped or not: two looks at the clock, and two additions that wait for nobody.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The longest times of the buckets but the last, which has no bound.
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

/// How long things took since the process began.
///
/// Requests from when one is taken until its answer is there. What a request waits before that for its session's token
/// says how far behind the node is, not how slow.
#[derive(Debug, Default)]
pub(crate) struct Latencies {
    pub(crate) reads: Histogram,
    pub(crate) writes: Histogram,
    /// Of the log.
    pub(crate) syncs: Histogram,
}

/// How many of some times lie between which bounds.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    counts: [AtomicU64; BOUNDS.len() + 1],
    nanos: AtomicU64,
}

impl Histogram {
    pub(crate) fn note(&self, took: Duration) {
        let bucket = BOUNDS.partition_point(|bound| *bound < took);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        // There is room for 584 years.
        self.nanos.fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
    }

    /// The upper bound of each bucket in seconds, with the count of that bucket alone. The last bound is infinite.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = BOUNDS.into_iter().map(|bound| bound.as_secs_f64()).chain([f64::INFINITY]);
        bounds.zip(self.counts.iter().map(|count| count.load(Ordering::Relaxed)))
    }

    /// All times together.
    pub(crate) fn sum(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_is_in_the_first_bucket_that_holds_it() {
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
    fn bounds_rise() {
        assert!(BOUNDS.is_sorted());
    }
}
