//! The time by which keys expire in certified databases.
//!
//! A leadership reads the wall clock once and then follows the monotonic clock, so setting a clock shortens no lease.
//! (Rejected: the HLC, which any member can push an hour ahead.)

use std::collections::BTreeMap;

use crate::replica::Now;

#[derive(Debug, Clone, Copy)]
pub(in crate::replica) struct LeaderClock {
    started: Now,
}

/// What the comparison with the voters' clocks asks of a leader.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::replica) enum Verdict {
    Keep,
    /// Its own wall clock is among those that agree, so it reads that again.
    Reset,
    HandOver,
}

/// The least and the greatest possible offset of a clock from this node's wall clock, in milliseconds.
type Offset = (i64, i64);

/// The last known clocks of the other voters, as offsets from the monotonic clock. They outlast a link: after a failover, it
/// takes the former leader's clock to tell which of two remaining voters is wrong.
#[derive(Debug, Default)]
pub(in crate::replica) struct VoterClocks(BTreeMap<u32, Offset>);

impl VoterClocks {
    /// Notes the offsets of the voters that are linked, and returns all that are known.
    pub(in crate::replica) fn update(
        &mut self,
        voters: &[u32],
        linked: impl Fn(u32) -> Option<Offset>,
        now: Now,
    ) -> Vec<Offset> {
        let wall_ms = now.wall_ms.checked_signed_diff(now.mono_ms).unwrap_or(0);
        let shifted = |(min, max): Offset, by: i64| (min.saturating_add(by), max.saturating_add(by));
        self.0.retain(|voter, _| voters.contains(voter));
        self.0.extend(voters.iter().filter_map(|voter| Some((*voter, shifted(linked(*voter)?, wall_ms)))));
        self.0.values().map(|offset| shifted(*offset, -wall_ms)).collect()
    }
}

impl LeaderClock {
    pub(in crate::replica) fn new(now: Now) -> Self {
        Self { started: now }
    }

    /// The time in Unix milliseconds.
    pub(in crate::replica) fn time_ms(self, mono_ms: u64) -> u64 {
        self.started.wall_ms + mono_ms.saturating_sub(self.started.mono_ms)
    }

    /// Compares the time with the wall clocks of all `voters`. `others` has the offsets that are known, without this node's.
    /// The time stands unless a majority agrees on another one, because no successor would be better otherwise.
    pub(in crate::replica) fn judge(self, voters: usize, others: &[Offset], offset_ms_max: u64, now: Now) -> Verdict {
        let differ = |(one_min, one_max): Offset, (other_min, other_max): Offset| {
            one_min > other_max.saturating_add_unsigned(offset_ms_max)
                || other_min > one_max.saturating_add_unsigned(offset_ms_max)
        };
        let drift_ms = self.time_ms(now.mono_ms).checked_signed_diff(now.wall_ms).unwrap_or(i64::MAX);
        let wall = (0, 0);
        let dissenting: Vec<Offset> =
            others.iter().copied().chain([wall]).filter(|one| differ(*one, (drift_ms, drift_ms))).collect();
        let has_majority = |one: Offset| 2 * dissenting.iter().filter(|other| !differ(one, **other)).count() > voters;
        if dissenting.contains(&wall) && has_majority(wall) {
            Verdict::Reset
        } else if dissenting.iter().copied().any(has_majority) {
            Verdict::HandOver
        } else {
            Verdict::Keep
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STARTED: Now = Now { wall_ms: 1_000_000, mono_ms: 0 };

    fn verdict(voters: usize, others: &[i64], stepped_ms: u64) -> Verdict {
        let others: Vec<Offset> = others.iter().map(|offset| (offset - 10, offset + 10)).collect();
        let now = Now { wall_ms: STARTED.wall_ms + 70 + stepped_ms, mono_ms: 70 };
        LeaderClock::new(STARTED).judge(voters, &others, 500, now)
    }

    #[test]
    fn the_time_follows_the_monotonic_clock() {
        assert_eq!(LeaderClock::new(STARTED).time_ms(250), 1_000_250);
    }

    #[test]
    fn a_leader_hands_over_only_if_a_majority_agrees_on_another_time() {
        assert_eq!(verdict(3, &[2_000, 2_100], 0), Verdict::HandOver);
        assert_eq!(verdict(3, &[2_000, 400], 0), Verdict::Keep);
        assert_eq!(verdict(3, &[2_000, -2_000], 0), Verdict::Keep);
        assert_eq!(verdict(3, &[2_000], 0), Verdict::Keep);
    }

    #[test]
    fn the_clock_of_a_lost_voter_is_remembered_across_a_step_of_the_wall_clock() {
        let mut clocks = VoterClocks::default();
        clocks.update(&[1, 2, 3], |voter| (voter == 2).then_some((-10, 10)), STARTED);
        let later = Now { wall_ms: STARTED.wall_ms + 9_070, mono_ms: 70 };
        assert_eq!(clocks.update(&[1, 2, 3], |_| None, later), [(-9_010, -8_990)]);
        assert_eq!(clocks.update(&[1, 3], |_| None, later), []);
    }

    #[test]
    fn a_step_of_the_wall_clock_counts_only_if_a_majority_has_the_new_time() {
        assert_eq!(verdict(3, &[-9_000, -9_000], 9_000), Verdict::Keep);
        assert_eq!(verdict(3, &[0, -9_000], 9_000), Verdict::Reset);
        assert_eq!(verdict(1, &[], 9_000), Verdict::Reset);
    }
}
