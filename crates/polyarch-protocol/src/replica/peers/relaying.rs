//! Whether other members may rely on this one to pass on their write sets.
//!
//! A member passes on only what it has stored. While it cannot store, it marks its link state, and the others link
//! around it. It removes the mark only after it has been sound for a while, so that an intermittent fault does not
//! move the links back and forth.
//!
//! The others plan links and feeds without a marked member, and attach it as a leaf. If the driver is blocked, the
//! node's watchdog sets the mark.

use polyarch_model::api::event::Event;

/// How long a member must be sound before it relays again. The time doubles with each relapse.
const PROBATION_MS_MIN: u64 = 10_000;
const PROBATION_MS_MAX: u64 = 80_000;
/// A fault within this time after the last one is a relapse.
const RELAPSE_MS: u64 = 600_000;
/// Most catch-ups are shorter than this, and new links would only slow them down.
const CATCH_UP_MS_MAX: u64 = 8_000;

/// The state of this member as a relay. Times are [`Now::mono_ms`](crate::Now::mono_ms).
#[derive(Debug, Default)]
pub(super) struct Relaying {
    is_paused: bool,
    /// When a fault was last present.
    fault_ms: Option<u64>,
    probation_ms: u64,
    catching_up_since_ms: Option<u64>,
}

impl Relaying {
    pub(super) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Records whether the member is waiting for its first data or for a snapshot. Returns whether that takes too long.
    pub(super) fn note_catch_up(&mut self, is_catching_up: bool, now_ms: u64) -> bool {
        self.catching_up_since_ms = self.catching_up_since_ms.or(Some(now_ms)).filter(|_| is_catching_up);
        self.catching_up_since_ms.is_some_and(|since_ms| now_ms >= since_ms + CATCH_UP_MS_MAX)
    }

    /// Records a fault that is present now. Returns an event if it begins a pause.
    pub(super) fn pause(&mut self, reason: &'static str, now_ms: u64) -> Option<Event> {
        let is_relapse = self.fault_ms.replace(now_ms).is_some_and(|last_ms| now_ms < last_ms + RELAPSE_MS);
        if std::mem::replace(&mut self.is_paused, true) {
            return None;
        }
        self.probation_ms = if is_relapse { PROBATION_MS_MAX.min(2 * self.probation_ms) } else { PROBATION_MS_MIN };
        Some(Event::RelayPaused { reason })
    }

    /// Ends a pause after its probation, once the member has the write sets that it missed. `lags_ms`: since when it has
    /// been missing write sets, for each such origin.
    pub(super) fn resume(&mut self, mut lags_ms: impl Iterator<Item = u64>, now_ms: u64) -> Option<Event> {
        let fault_ms = self.fault_ms.filter(|_| self.is_paused)?;
        // Under load, some recent write set is always missing.
        if now_ms < fault_ms + self.probation_ms || lags_ms.any(|since_ms| since_ms < fault_ms + self.probation_ms / 2)
        {
            return None;
        }
        self.is_paused = false;
        Some(Event::RelayResumed)
    }

    /// `is_announced`: whether this member's link state states that it relays.
    pub(super) fn validate(&self, is_announced: bool) -> Result<(), &'static str> {
        if self.is_paused == is_announced {
            return Err("the link state does not show whether this member relays");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The length of the pause after a fault at this time.
    fn pause_ms(relaying: &mut Relaying, at_ms: u64) -> u64 {
        assert!(relaying.pause("full", at_ms).is_some());
        (0..).step_by(1_000).find(|ms| relaying.resume([].into_iter(), at_ms + ms).is_some()).unwrap()
    }

    #[test]
    fn each_relapse_doubles_the_probation_until_the_faults_end() {
        let mut relaying = Relaying::default();
        let pauses = [0, 100, 200, 300, 400, 1_100].map(|second| pause_ms(&mut relaying, second * 1_000) / 1_000);
        assert_eq!(pauses, [10, 20, 40, 80, 80, 10]);
    }

    #[test]
    fn a_member_resumes_only_with_the_write_sets_that_it_missed() {
        let mut relaying = Relaying::default();
        relaying.pause("full", 0);
        assert_eq!(relaying.pause("full", 9_000), None);
        assert_eq!(relaying.resume([].into_iter(), 18_000), None);
        assert_eq!(relaying.resume([500].into_iter(), 60_000), None);
        assert_eq!(relaying.resume([59_000].into_iter(), 60_000), Some(Event::RelayResumed));
    }

    #[test]
    fn only_a_long_catch_up_is_a_fault() {
        let mut relaying = Relaying::default();
        let states = [(true, 0), (false, 5_000), (true, 9_000), (true, 17_000)];
        assert_eq!(states.map(|(is, at_ms)| relaying.note_catch_up(is, at_ms)), [false, false, false, true]);
    }
}
