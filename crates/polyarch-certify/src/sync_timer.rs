//! Detection of a slow disk from the syncs of the Raft log.

use std::time::Duration;

use tokio::time::Instant;

/// A sync that takes longer is slow.
const SLOW: Duration = Duration::from_millis(500);
/// The disk is slow once consecutive slow syncs have taken this long in total.
const SLOW_TOTAL: Duration = Duration::from_millis(2_500);

#[derive(Debug, Default)]
pub(crate) struct SyncTimer {
    running_since: Option<Instant>,
    /// The total and the longest duration of the slow syncs since the last fast one.
    total: Duration,
    longest: Duration,
}

impl SyncTimer {
    pub(crate) fn begin(&mut self) {
        self.running_since = Some(Instant::now());
    }

    pub(crate) fn end(&mut self) {
        let duration = self.running();
        self.running_since = None;
        if duration > SLOW {
            self.total += duration;
            self.longest = self.longest.max(duration);
        } else {
            *self = Self::default();
        }
    }

    fn running(&self) -> Duration {
        self.running_since.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Whether the running or the last sync is slow.
    pub(crate) fn was_slow(&self) -> bool {
        self.running() > SLOW || !self.total.is_zero()
    }

    /// The longest of the recent syncs, if the disk is slow. A sync that hangs counts while it runs.
    pub(crate) fn slow_sync(&self) -> Option<Duration> {
        let running = Some(self.running()).filter(|running| *running > SLOW).unwrap_or_default();
        (self.total + running >= SLOW_TOTAL).then_some(self.longest.max(running))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    async fn sync(timer: &mut SyncTimer, duration_ms: u64) -> Option<Duration> {
        timer.begin();
        advance(Duration::from_millis(duration_ms)).await;
        timer.end();
        timer.slow_sync()
    }

    #[tokio::test(start_paused = true)]
    async fn only_consecutive_slow_syncs_make_a_slow_disk() {
        let mut timer = SyncTimer::default();
        for duration_ms in [1_500, 10, 1_500] {
            assert_eq!(sync(&mut timer, duration_ms).await, None);
        }
        assert_eq!(sync(&mut timer, 1_200).await, Some(Duration::from_millis(1_500)));
        assert_eq!(sync(&mut timer, 10).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_sync_that_hangs_makes_a_slow_disk() {
        let mut timer = SyncTimer::default();
        timer.begin();
        advance(Duration::from_secs(3)).await;
        assert_eq!(timer.slow_sync(), Some(Duration::from_secs(3)));
    }
}
