//! The links of a scenario that have limited bandwidth.
//!
//! Rates are scaled down to the simulator's write sets of about 100 bytes. Only feeds and snapshots use bandwidth;
//! control messages are delayed by the queue that these fill.

use std::collections::BTreeSet;

use polyarch_crdt::Dot;

use crate::rng::Rng;

/// One in this many write sets of an origin is large.
const LARGE_WRITE_SET_EACH: u64 = 40;

/// The properties of each direction of each slow link.
#[derive(Debug, Clone)]
pub struct SlowLinks {
    /// The machines, counted from 0, whose links are slow.
    pub machines: BTreeSet<usize>,
    /// The bandwidth.
    pub bytes_per_s: u64,
    /// The one-way delay, in addition to the scenario's.
    pub latency_us: u64,
    /// The delay that a full queue adds.
    pub queue_us: u64,
    /// The bytes that a large write set occupies on a link in addition to its own. They are counted, not stored.
    pub padding_bytes: u64,
}

impl SlowLinks {
    /// Generates slow links for at least one of `nodes` machines.
    pub(crate) fn draw(rng: &mut Rng, nodes: usize) -> Self {
        let permille = rng.weighted(&[(0, 2), (400, 1), (1_000, 1)]);
        let first = rng.index(nodes);
        let bytes_per_s = rng.weighted(&[(1_500, 2), (4_000, 2), (15_000, 1)]);
        Self {
            machines: (0..nodes).filter(|at| *at == first || rng.chance(permille)).collect(),
            bytes_per_s,
            latency_us: rng.weighted(&[(0, 3), (40_000, 2), (300_000, 1)]),
            queue_us: rng.weighted(&[(10_000, 3), (100_000, 2), (500_000, 1)]),
            padding_bytes: bytes_per_s * rng.weighted(&[(0, 2), (3, 2), (8, 1)]),
        }
    }

    /// The bytes that a write set of `len` bytes occupies on a slow link.
    pub(crate) fn wire_bytes(&self, dot: Dot, len: usize) -> u64 {
        len as u64 + if dot.seq.is_multiple_of(LARGE_WRITE_SET_EACH) { self.padding_bytes } else { 0 }
    }

    /// The time to transmit `bytes` bytes.
    pub(crate) fn transmission_us(&self, bytes: u64) -> u64 {
        bytes * 1_000_000 / self.bytes_per_s
    }
}
