//! The time by which keys expire in certified databases.
//!
//! Each voter reads the wall clocks of all voters, and accepts a time only if a majority of them supports it. The time
//! then follows the monotonic clock, so setting a minority of the clocks shortens no lease. (Rejected: the HLC, which any
//! member can push an hour ahead.)
//!
//! Every clock and time here is an offset from this process's monotonic clock, in milliseconds.
//!
//! # Readings
//!
//! Each voter probes the other clocks once a second, with the routed call of a barrier. A reading counts for an hour,
//! so a lost voter still decides between two others. A clock that differs from its last reading outdates all older
//! readings, because this machine may have been paused instead.
//!
//! # The time
//!
//! Every majority includes a correct clock. The true time is therefore between two bounds: the time that a majority has
//! reached, and the time that a majority has not passed. The voter uses the first of these times that is available:
//!
//! 1. Its previous time, advanced by the monotonic clock, if a majority shows it.
//! 2. Its wall clock, if a majority shows the same.
//! 3. The lower bound, if the bounds are close or a majority shows it. With all clocks known, that is the median.
//!
//! Otherwise the time is *disputed*. Requests wait for 2 s, and then run at the lower bound unless
//! `Invocation::is_timed` holds. A deadline that was computed from the lower bound could be too early, and one from the
//! upper bound could hold a lock for a year. While fewer than a majority of the clocks are known, all requests wait.
//!
//! (Rejected: a handover by a leader whose clock is wrong, which needs the same readings and an election.)

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use polyarch_crdt::seeded_bug;

use crate::replica::Now;

/// The time between probes, and the same while the time is unknown.
const PROBE_INTERVAL_MS: u64 = 1_000;
const PROBE_INTERVAL_MS_MIN: u64 = 200;
/// How long a response can take.
const RESPONSE_MS_MAX: u64 = 30_000;
/// How long the last reading of a lost voter counts, unless a clock is set. The monotonic clock drifts too.
const READING_MS: u64 = 3_600_000;
/// How long a dispute delays requests. Most end when the next response arrives.
const DISPUTE_WAIT_MS: u64 = 2_000;

/// One voter's view of the time of its group.
#[derive(Debug, Default)]
pub(in crate::replica) struct GroupClock {
    time: Time,
    /// This node's wall clock at the last update.
    wall: i64,
    /// The ids of the recent probes, and when they were sent.
    probes: VecDeque<(u64, u64)>,
    readings: BTreeMap<u32, Reading>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Time {
    /// Fewer than a majority of the clocks are known.
    #[default]
    Unknown,
    Agreed(i64),
    /// The known clocks differ, and any of them may be the wrong one. A majority has at least `reached`.
    Disputed {
        reached: i64,
        since_ms: u64,
    },
}

/// The bounds that a round trip leaves for a clock.
#[derive(Debug, Clone, Copy)]
struct Reading {
    min: i64,
    max: i64,
    probed_ms: u64,
}

/// The requests that a leader may run.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::replica) enum Admission {
    All,
    /// Those that need the time only to find expired keys.
    Untimed,
    /// None yet.
    Wait,
}

/// The known clocks of the voters.
struct Clocks {
    readings: Vec<Reading>,
    majority: usize,
    offset_ms_max: u64,
}

impl GroupClock {
    /// The time in Unix milliseconds. While it is unknown, only a recorded expiry has passed.
    pub(in crate::replica) fn time_ms(&self, mono_ms: u64) -> u64 {
        match self.time {
            Time::Agreed(time) | Time::Disputed { reached: time, .. } => mono_ms.saturating_add_signed(time).max(1),
            Time::Unknown => 1,
        }
    }

    pub(in crate::replica) fn admission(&self, now: Now) -> Admission {
        match self.time {
            Time::Agreed(_) => Admission::All,
            Time::Disputed { since_ms, .. } if now.mono_ms >= since_ms + DISPUTE_WAIT_MS => Admission::Untimed,
            Time::Disputed { .. } | Time::Unknown => Admission::Wait,
        }
    }

    /// Whether this node's wall clock was set since the last update, or the machine has slept.
    pub(in crate::replica) fn has_stepped(&self, offset_ms_max: u64, now: Now) -> bool {
        offset(now.wall_ms, now.mono_ms).abs_diff(self.wall) > offset_ms_max
    }

    pub(in crate::replica) fn is_probe_due(&self, now: Now) -> bool {
        let interval_ms = if self.time == Time::Unknown { PROBE_INTERVAL_MS_MIN } else { PROBE_INTERVAL_MS };
        self.probes.back().is_none_or(|(_, sent_ms)| now.mono_ms >= sent_ms + interval_ms)
    }

    pub(in crate::replica) fn note_probe(&mut self, id: u64, now: Now) {
        self.probes.push_back((id, now.mono_ms));
    }

    /// Takes a member's clock from its response to the call `id`. Returns whether that call was a recent probe.
    pub(in crate::replica) fn take_response(
        &mut self,
        from: u32,
        id: u64,
        clock_ms: u64,
        offset_ms_max: u64,
        now: Now,
    ) -> bool {
        let Some(&(_, probed_ms)) = self.probes.iter().find(|(probe, _)| *probe == id) else { return false };
        let reading = Reading { min: offset(clock_ms, now.mono_ms), max: offset(clock_ms, probed_ms), probed_ms };
        // A clock that seems to have been set may instead show that this machine was paused, which outdates all readings.
        if !self.readings.get(&from).is_some_and(|last| last.is_near(reading.min, reading.max, offset_ms_max)) {
            self.readings.retain(|_, other| other.probed_ms >= probed_ms);
        }
        self.readings.insert(from, reading);
        true
    }

    /// Decides the time from the recent readings and the wall clock of this node, which is the member `own`.
    pub(in crate::replica) fn update(&mut self, own: u32, voters: &BTreeSet<u32>, offset_ms_max: u64, now: Now) {
        // The monotonic clock stops while a machine sleeps, which makes the readings as wrong as the time.
        if self.has_stepped(offset_ms_max, now) {
            self.probes.clear();
            self.readings.clear();
        }
        self.wall = offset(now.wall_ms, now.mono_ms);
        self.probes.retain(|(_, sent_ms)| now.mono_ms < sent_ms + RESPONSE_MS_MAX);
        self.readings.retain(|_, reading| now.mono_ms < reading.probed_ms + READING_MS);
        self.readings.insert(own, Reading { min: self.wall, max: self.wall, probed_ms: now.mono_ms });
        let readings = voters.iter().filter_map(|voter| self.readings.get(voter).copied()).collect();
        let clocks = Clocks { readings, majority: voters.len() / 2 + 1, offset_ms_max };
        self.time = match (self.choose(&clocks), clocks.bounds(), self.time) {
            (Some(time), ..) => Time::Agreed(time),
            _ if seeded_bug("unconfirmed-clock-trusted") => Time::Agreed(self.wall),
            (None, None, _) => Time::Unknown,
            (None, Some((reached, _)), Time::Disputed { since_ms, .. }) => Time::Disputed { reached, since_ms },
            (None, Some((reached, _)), _) => Time::Disputed { reached, since_ms: now.mono_ms },
        };
    }

    /// The time that the clocks support.
    fn choose(&self, clocks: &Clocks) -> Option<i64> {
        match self.time {
            Time::Agreed(time) if clocks.confirm(time) => Some(time),
            _ if clocks.confirm(self.wall) => Some(self.wall),
            _ => clocks.median(),
        }
    }

    pub(in crate::replica) fn validate(&self) -> Result<(), &'static str> {
        if self.probes.len() as u64 > RESPONSE_MS_MAX / PROBE_INTERVAL_MS_MIN {
            return Err("the probes of the voters' clocks accumulate");
        }
        Ok(())
    }
}

impl Clocks {
    /// A time that a majority has reached, and one that a majority has not passed. Every majority has a correct clock, so
    /// the true time is between them.
    fn bounds(&self) -> Option<(i64, i64)> {
        let mut mins: Vec<i64> = self.readings.iter().map(|reading| reading.min).collect();
        let mut maxes: Vec<i64> = self.readings.iter().map(|reading| reading.max).collect();
        mins.sort_unstable();
        maxes.sort_unstable();
        let reached = mins[mins.len().checked_sub(self.majority)?];
        Some((reached, maxes[self.majority - 1]))
    }

    /// The middle clock, if the missing clocks and the round trips leave no doubt about it.
    fn median(&self) -> Option<i64> {
        let (min, max) = self.bounds()?;
        (max.abs_diff(min) <= self.offset_ms_max || self.confirm(min)).then_some(min)
    }

    /// Whether a majority shows this time.
    fn confirm(&self, time: i64) -> bool {
        self.readings.iter().filter(|reading| reading.is_near(time, time, self.offset_ms_max)).count() >= self.majority
    }
}

impl Reading {
    /// Whether the clock can be within `offset_ms_max` of a time between `min` and `max`.
    fn is_near(self, min: i64, max: i64, offset_ms_max: u64) -> bool {
        self.min <= max.saturating_add_unsigned(offset_ms_max) && min <= self.max.saturating_add_unsigned(offset_ms_max)
    }
}

fn offset(clock_ms: u64, mono_ms: u64) -> i64 {
    clock_ms.checked_signed_diff(mono_ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STARTED_MS: u64 = 1_000_000_000_000;
    const WRONG: i64 = 1_800_000;

    /// Voter 1 of a group.
    #[derive(Default)]
    struct Voter {
        clock: GroupClock,
        elapsed_ms: u64,
        slept_ms: u64,
        round_trip_ms: u64,
    }

    impl Voter {
        /// Runs with these errors of the voters' clocks, where `None` is a lost voter. Returns the error of the time.
        fn run(&mut self, duration_ms: u64, errors: &[Option<i64>]) -> (Admission, i64) {
            let voters: BTreeSet<u32> = (1..=errors.len() as u32).collect();
            let mut now = self.now(errors[0]);
            for _ in 0..duration_ms / 100 {
                self.elapsed_ms += 100;
                now = self.now(errors[0]);
                self.clock.update(1, &voters, 500, now);
                if self.clock.is_probe_due(now) {
                    self.clock.note_probe(now.mono_ms, now);
                    for (voter, error) in (2..).zip(&errors[1..]).filter(|(_, error)| error.is_some()) {
                        let arrived = Now { mono_ms: now.mono_ms + self.round_trip_ms, ..now };
                        assert!(self.clock.take_response(voter, now.mono_ms, self.now(*error).wall_ms, 500, arrived));
                    }
                }
                assert_eq!(self.clock.validate(), Ok(()));
            }
            (self.clock.admission(now), offset(self.clock.time_ms(now.mono_ms), self.now(None).wall_ms))
        }

        fn now(&self, error: Option<i64>) -> Now {
            let true_ms = STARTED_MS + self.elapsed_ms + self.slept_ms;
            Now { wall_ms: true_ms.saturating_add_signed(error.unwrap_or(0)), mono_ms: self.elapsed_ms }
        }
    }

    fn after_start(errors: &[Option<i64>]) -> (Admission, i64) {
        Voter::default().run(3_000, errors)
    }

    #[test]
    fn the_time_is_that_of_the_middle_clock() {
        assert_eq!(after_start(&[Some(WRONG), Some(0), Some(0)]), (Admission::All, 0));
        assert_eq!(after_start(&[Some(-WRONG), Some(WRONG), Some(0)]), (Admission::All, 0));
        assert_eq!(after_start(&[Some(0), Some(WRONG), Some(WRONG), Some(0), Some(0)]), (Admission::All, 0));
        assert_eq!(after_start(&[Some(0), Some(400), None]), (Admission::All, 0));
    }

    #[test]
    fn one_clock_against_another_expires_only_what_both_have_passed() {
        assert_eq!(after_start(&[Some(WRONG), Some(0), None]), (Admission::Untimed, 0));
        assert_eq!(after_start(&[Some(0), Some(-WRONG), None]), (Admission::Untimed, -WRONG));
        assert_eq!(Voter::default().run(1_000, &[Some(WRONG), Some(0), None]).0, Admission::Wait);
        assert_eq!(after_start(&[Some(0), None, None]).0, Admission::Wait);
    }

    #[test]
    fn the_clock_of_a_lost_voter_decides_between_two_others_for_an_hour() {
        for [own, other] in [[Some(WRONG), Some(0)], [Some(0), Some(-WRONG)]] {
            let mut voter = Voter::default();
            voter.run(1_000, &[own, other, Some(0)]);
            assert_eq!(voter.run(READING_MS - 2_000, &[own, other, None]), (Admission::All, 0));
            assert_eq!(voter.run(10_000, &[own, other, None]).0, Admission::Untimed);
        }
    }

    #[test]
    fn the_clock_of_a_lost_voter_does_not_confirm_the_time_from_before_a_pause() {
        let mut voter = Voter::default();
        voter.run(1_000, &[Some(0); 3]);
        voter.slept_ms = WRONG as u64;
        assert_eq!(voter.run(4_000, &[Some(-WRONG), Some(0), None]).0, Admission::Untimed);
    }

    #[test]
    fn two_distant_voters_outvote_the_own_clock() {
        let mut voter = Voter { round_trip_ms: 600, ..Voter::default() };
        assert_eq!(voter.run(3_000, &[Some(WRONG), Some(0), Some(0)]), (Admission::All, -600));
    }

    #[test]
    fn the_time_follows_a_majority_of_the_clocks_in_both_directions() {
        for voters in [1, 3] {
            let mut voter = Voter::default();
            for error in [0, WRONG, 0, -WRONG] {
                assert_eq!(voter.run(200, &vec![Some(error); voters]), (Admission::All, error));
            }
        }
    }

    #[test]
    fn the_time_from_before_a_sleep_is_not_used() {
        let mut voter = Voter::default();
        voter.run(1_000, &[Some(0); 3]);
        voter.slept_ms = 900_000;
        assert_eq!(voter.run(100, &[Some(0); 3]).0, Admission::Wait);
        assert_eq!(voter.run(100, &[Some(0); 3]), (Admission::All, 0));
    }
}
