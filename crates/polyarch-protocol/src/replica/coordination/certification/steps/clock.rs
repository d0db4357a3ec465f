//! The leader's time, and its comparison with the clocks of the voters.

use polyarch_crdt::seeded_bug;

use crate::replica::coordination::certification::databases::clock::{LeaderClock, Verdict};
use crate::replica::{Now, Replica};
use crate::storage::Storage;

impl<S: Storage> Replica<S> {
    /// The time of the certified databases, in Unix milliseconds.
    pub(in crate::replica) fn leader_time_ms(&self) -> u64 {
        match &self.coordination.certifier.leadership {
            _ if seeded_bug("deadline-from-hlc") => self.writes.next_timestamp_min().millis(),
            Some(leadership) => leadership.databases.clock.time_ms(self.writes.mono_ms()),
            None => self.writes.wall_ms(),
        }
    }

    /// Makes a leader hand over if a majority of the voters has another time. Other keyspaces do not depend on its time.
    pub(super) fn check_leader_clock(&mut self, now: Now) {
        let certification = self.catalog.certification();
        let certifier = &mut self.coordination.certifier;
        certifier.is_clock_wrong = false;
        let Some(leader) = certification.leader() else { return };
        let voters = Vec::from_iter(leader.voters.voters.iter().copied());
        let others = certifier.voter_clocks.update(&voters, |voter| self.peers.clock_offset(voter, now), now);
        let Some(leadership) = &mut certifier.leadership else { return };
        let clock = &mut leadership.databases.clock;
        match clock.judge(voters.len(), &others, self.config.timings.clock_offset_max_ms, now) {
            Verdict::Keep => {}
            Verdict::Reset => *clock = LeaderClock::new(now),
            Verdict::HandOver => certifier.is_clock_wrong = certification.databases().next().is_some(),
        }
    }
}
