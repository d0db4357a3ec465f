//! A rate limit on the singly superseded siblings that the ledger keeps.
//!
//! When a node catches up on a key that it has also written, each value of the other side is such a sibling for
//! microseconds. Keeping all of them would push the values that really lost out of the ledger.
//!
//! A node records up to 250 such siblings per second, after a burst of 4,096. Further values may be available only
//! while a log contains them.

/// The burst size, and the time per token after the burst.
const BURST_MAX: u64 = 4_096;
const INTERVAL_MS: u64 = 4;

/// A token bucket, kept as the time at which it is full again (the generic cell rate algorithm, ITU-T I.371).
#[derive(Debug, Default)]
pub(super) struct Quota {
    full_ms: u64,
}

impl Quota {
    /// Takes a token, if one is left.
    pub(super) fn take(&mut self, mono_ms: u64) -> bool {
        let full_ms = self.full_ms.max(mono_ms) + INTERVAL_MS;
        let is_left = full_ms - mono_ms <= BURST_MAX * INTERVAL_MS;
        if is_left {
            self.full_ms = full_ms;
        }
        is_left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_allows_a_burst_and_then_refills_over_time() {
        let mut quota = Quota::default();
        let taken = [7, 7, 1_007, 9_000_000].map(|mono_ms| (0..10_000).filter(|_| quota.take(mono_ms)).count());
        assert_eq!(taken, [4_096, 0, 250, 4_096]);
    }
}
