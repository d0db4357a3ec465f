//! Detects certified requests that keep failing although the voters have a leader.
//!
//! A node whose own voter waits for nothing can learn of a stalled leader only from the requests of its clients.

use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;

use crate::replica::Now;

/// How long requests may fail without a success before that is an alarm.
const ALARM_AFTER_MS: u64 = 10_000;
/// Fewer failures can be unrelated, such as those of two elections.
const FAILURES_MIN: u32 = 3;
/// A series ends if no request has failed for this long, because the clients may have left.
const GAP_MS_MAX: u64 = 60_000;

#[derive(Debug, Default)]
pub(in crate::replica) struct Failures {
    /// Whether a request has failed since the last tick and the last success.
    has_failed: bool,
    series: Option<Series>,
}

/// Failures without a success between them.
#[derive(Debug, Clone, Copy)]
struct Series {
    first_ms: u64,
    last_ms: u64,
    /// The ticks before which a request failed.
    failures: u32,
}

impl Failures {
    /// Records the error of any request.
    pub(in crate::replica) fn note_refusal(&mut self, refusal: &Refusal) {
        self.has_failed |= is_undecided(refusal);
    }

    /// Records the leader's response to a request.
    pub(in crate::replica) fn note_decision<T>(&mut self, result: &Result<T, Refusal>) {
        if !result.as_ref().is_err_and(is_undecided) {
            *self = Self::default();
        }
    }

    /// `is_explained`: whether failures are to be expected, as without a leader.
    pub(super) fn tick(&mut self, is_explained: bool, now: Now) {
        self.series.take_if(|series| is_explained || now.mono_ms > series.last_ms + GAP_MS_MAX);
        if std::mem::take(&mut self.has_failed) && !is_explained {
            let series = self.series.get_or_insert(Series { first_ms: now.mono_ms, last_ms: 0, failures: 0 });
            series.last_ms = now.mono_ms;
            series.failures = series.failures.saturating_add(1);
        }
    }

    pub(super) fn alarm(&self) -> Option<Event> {
        self.series
            .filter(|series| series.failures >= FAILURES_MIN && series.last_ms >= series.first_ms + ALARM_AFTER_MS)?;
        Some(Event::CertifiedStalled { reason: "the leader has decided none of this node's requests".to_owned() })
    }
}

fn is_undecided(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Undecided | Refusal::NoQuorum { .. } | Refusal::LeaderChanged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixture::at;

    /// Returns whether a failure at this time raises the alarm.
    fn fail(failures: &mut Failures, ms: u64) -> bool {
        failures.note_refusal(&Refusal::Undecided);
        failures.tick(false, at(ms));
        failures.alarm().is_some()
    }

    #[test]
    fn a_series_of_failures_is_an_alarm_until_the_leader_decides_a_request() {
        let mut failures = Failures::default();
        assert!(!fail(&mut failures, 0));
        failures.note_refusal(&Refusal::KeyEmpty);
        failures.tick(false, at(20_000));
        assert_eq!(failures.alarm(), None);
        assert!(!fail(&mut failures, 20_500));
        assert!(fail(&mut failures, 21_000));
        failures.note_decision::<()>(&Err(Refusal::LeaderChanged));
        assert!(failures.alarm().is_some());
        failures.note_decision::<()>(&Err(Refusal::KeyEmpty));
        assert!(!fail(&mut failures, 22_000));
    }

    #[test]
    fn a_series_ends_without_a_leader_or_without_clients() {
        let mut failures = Failures::default();
        fail(&mut failures, 0);
        failures.tick(true, at(5_000));
        assert!(!fail(&mut failures, 11_000));
        assert!(!fail(&mut failures, 12_000));
        assert!(!fail(&mut failures, 13_000));
        assert!(fail(&mut failures, 21_000));
        assert!(!fail(&mut failures, 82_000));
    }
}
