//! The probes of the voters' clocks, and the requests that the resulting time allows.

use polyarch_crdt::{AppliedSet, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::api::redis::Commands;
use polyarch_model::storage::Storage;

use crate::replica::coordination::certification::databases::clock::{Admission, GroupClock};
use crate::replica::{Now, Replica};
use crate::replication::call::{CallBody, Report};

impl<S: Storage> Replica<S> {
    /// The time of the certified databases, in Unix milliseconds.
    pub(in crate::replica) fn leader_time_ms(&self) -> u64 {
        if seeded_bug("deadline-from-hlc") {
            return self.writes.next_timestamp_min().millis();
        }
        self.coordination.certifier.clock.time_ms(self.writes.mono_ms())
    }

    /// The same, if this node is a voter that knows it.
    pub(in crate::replica) fn voters_time_ms(&self, now: Now) -> Option<u64> {
        self.is_time_agreed(now).then(|| self.coordination.certifier.clock.time_ms(now.mono_ms))
    }

    pub(super) fn is_time_agreed(&self, now: Now) -> bool {
        self.coordination.certifier.clock.admission(now) == Admission::All
    }

    /// Whether a request can run by the present time, or else has to wait.
    pub(super) fn check_time(&mut self, request: &Commands, now: Now) -> Result<bool, Refusal> {
        if self.coordination.certifier.clock.has_stepped(self.config.timings.clock_offset_max_ms, now) {
            self.update_group_clock(now);
        }
        let is_timed = || request.invocations().iter().any(|(_, invocation)| invocation.is_timed());
        match self.coordination.certifier.clock.admission(now) {
            Admission::Untimed if is_timed() => Err(self.no_quorum()),
            Admission::All | Admission::Untimed => Ok(true),
            Admission::Wait => Ok(false),
        }
    }

    /// Decides the time, and probes the other voters if that is due. Only certified databases depend on the time.
    pub(super) fn update_group_clock(&mut self, now: Now) {
        let own = self.config.server_id;
        let certification = self.catalog.certification();
        let is_needed = certification.has_databases() && self.is_voter(own);
        let Some(leader) = certification.leader().filter(|_| is_needed) else {
            self.coordination.certifier.clock = GroupClock::default();
            return;
        };
        let clock = &mut self.coordination.certifier.clock;
        clock.update(own, &leader.voters.voters, self.config.timings.clock_offset_max_ms, now);
        if !clock.is_probe_due(now) {
            return;
        }
        let id = self.coordination.ids.next();
        clock.note_probe(id, now);
        // Any release responds to the call of a barrier with its clock, over any route.
        let mut members = leader.voters.nodes();
        members.retain(|member| *member != own && self.peers.has_route(own, *member));
        for member in members {
            self.call_member(member, id, CallBody::Reach { set: AppliedSet::new(), report: Report::Node }, false);
        }
    }

    /// Takes the clock in a member's report. Returns whether the report is the response to a recent probe.
    pub(in crate::replica::coordination) fn take_voter_clock(
        &mut self,
        from: u32,
        id: u64,
        clock_ms: u64,
        now: Now,
    ) -> bool {
        let was_agreed = self.is_time_agreed(now);
        let offset_ms_max = self.config.timings.clock_offset_max_ms;
        if !self.coordination.certifier.clock.take_response(from, id, clock_ms, offset_ms_max, now) {
            return false;
        }
        self.update_group_clock(now);
        if !was_agreed {
            self.wake_certifier();
            self.coordination.routing.wake();
        }
        true
    }
}
