//! The distribution of a database's bytes over the order of eviction, in bounded memory.
//!
//! (Rejected: a histogram over time. A few old keys would widen its buckets, until one holds a whole burst of writes.)

use crate::size_scan::Recency;

/// With half as many points, the cutoff for a tenth of a database is typically off by 0.3 % of the database.
const POINTS_MAX: usize = 16_384;

/// The recency of every `stride`-th byte.
#[derive(Debug)]
pub(super) struct Sample {
    points: Vec<Recency>,
    stride: u64,
    bytes: u64,
}

impl Default for Sample {
    fn default() -> Self {
        Self { points: Vec::new(), stride: 1, bytes: 0 }
    }
}

impl Sample {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn add(&mut self, recency: Recency, bytes: u64) {
        self.bytes += bytes;
        while self.bytes / self.stride > POINTS_MAX as u64 {
            self.points = self.points.iter().copied().skip(1).step_by(2).collect();
            self.stride *= 2;
        }
        self.points.resize((self.bytes / self.stride) as usize, recency);
    }

    /// The recency up to which the keys have about `bytes` together. `None` for an empty database.
    pub(super) fn cutoff(mut self, bytes: u64) -> Option<Recency> {
        let last = self.points.len().checked_sub(1)?;
        let index = (bytes.saturating_sub(1) / self.stride).min(last as u64);
        Some(*self.points.select_nth_unstable(index as usize).1)
    }
}
