//! The quorum and a voter's start as probes and clients see them. Neither changes in an ordinary election.

use std::time::{Duration, Instant};

use polyarch_model::api::voter::Quorum;

/// The time without a leader that counts as an election: this many heartbeats, and at least the minimum.
const ELECTION_HEARTBEATS: u32 = 8;
const ELECTION_TIME_MIN: Duration = Duration::from_secs(2);

/// Whether the node has a quorum. It keeps the quorum during an election.
pub(super) struct QuorumTracker {
    election_time: Duration,
    has_quorum: bool,
    leaderless_since: Option<Instant>,
}

/// Whether a starting voter has found the others, so that one of them can be stopped.
pub(super) struct Rejoin {
    election_time: Duration,
    /// When the voter stops waiting, because the others may not start until it is ready. `None` once it has rejoined.
    deadline: Option<Instant>,
    linked_since: Option<Instant>,
}

impl QuorumTracker {
    pub(super) fn new(heartbeat: Duration) -> Self {
        Self { election_time: election_time(heartbeat), has_quorum: false, leaderless_since: None }
    }

    /// Returns whether the node has a quorum.
    pub(super) fn update(&mut self, quorum: Quorum, now: Instant) -> bool {
        if quorum == Quorum::NoLeader {
            let since = *self.leaderless_since.get_or_insert(now);
            self.has_quorum &= now < since + self.election_time;
        } else {
            self.leaderless_since = None;
            self.has_quorum = quorum == Quorum::Present;
        }
        self.has_quorum
    }
}

impl Rejoin {
    pub(super) fn new(heartbeat: Duration, deadline: Instant) -> Self {
        Self { election_time: election_time(heartbeat), deadline: Some(deadline), linked_since: None }
    }

    /// Returns whether the voter has rejoined, which then stays so. A voter that reaches another only through a third is
    /// missing a link: it would lose the quorum when the third stops.
    pub(super) fn update(&mut self, quorum: Quorum, is_missing_a_link: bool, now: Instant) -> bool {
        let is_linked = quorum != Quorum::NoMajority && !is_missing_a_link;
        self.linked_since = self.linked_since.or(Some(now)).filter(|_| is_linked);
        let has_rejoined =
            self.linked_since.is_some_and(|since| quorum == Quorum::Present || now >= since + self.election_time);
        self.deadline.take_if(|deadline| has_rejoined || now >= *deadline);
        self.deadline.is_none()
    }
}

fn election_time(heartbeat: Duration) -> Duration {
    ELECTION_TIME_MIN.max(heartbeat * ELECTION_HEARTBEATS)
}

#[cfg(test)]
mod tests {
    use super::Quorum::{NoLeader, NoMajority, Present};
    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(500);

    #[test]
    fn the_quorum_outlasts_an_election_and_not_the_loss_of_the_majority() {
        let start = Instant::now();
        let mut tracker = QuorumTracker::new(HEARTBEAT);
        for (second, quorum, expected) in [
            (0, NoLeader, false),
            (1, Present, true),
            (10, NoLeader, true),
            (13, NoLeader, true),
            (14, NoLeader, false),
            (15, Present, true),
            (15, NoMajority, false),
            (16, NoLeader, false),
        ] {
            assert_eq!(tracker.update(quorum, start + Duration::from_secs(second)), expected, "at {second} s");
        }
    }

    #[test]
    fn a_voter_rejoins_with_its_links_and_a_leader_or_after_waiting_for_them() {
        let rejoins_at_last_step = |steps: &[(u64, Quorum, bool)]| {
            let start = Instant::now();
            let mut rejoin = Rejoin::new(HEARTBEAT, start + Duration::from_secs(40));
            for (index, (second, quorum, is_missing_a_link)) in steps.iter().enumerate() {
                let has_rejoined = rejoin.update(*quorum, *is_missing_a_link, start + Duration::from_secs(*second));
                assert_eq!(has_rejoined, index == steps.len() - 1, "at {second} s of {steps:?}");
            }
            assert!(rejoin.update(NoMajority, true, start));
        };
        rejoins_at_last_step(&[(0, Present, true), (30, Present, true), (31, Present, false)]);
        rejoins_at_last_step(&[(0, NoMajority, false), (30, NoLeader, false), (31, Present, false)]);
        rejoins_at_last_step(&[(1, NoLeader, false), (4, NoLeader, false), (5, NoLeader, false)]);
        rejoins_at_last_step(&[(39, NoMajority, false), (40, NoMajority, false)]);
    }
}
