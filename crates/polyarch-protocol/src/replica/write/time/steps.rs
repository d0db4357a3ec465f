//! The steps that the replica takes for its clock: the comparison with the members, and the reset of timestamps.

use polyarch_crdt::Hlc;
use polyarch_model::api::{Refusal, Written};
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::cluster::clocks::reset_key;
use polyarch_model::storage::Storage;

use super::{CorrectedTime, PeerClock, Trust};
use crate::replica::{Now, Replica};

impl<S: Storage> Replica<S> {
    /// The times by which readers must hide expired values and judge logins, unless both are the wall clock.
    pub fn corrected_time(&self, now: Now) -> Option<CorrectedTime> {
        self.writes.time().corrected(now)
    }

    /// Whether the wall clock is far ahead of the clocks of a majority.
    pub fn is_clock_ahead(&self) -> bool {
        self.writes.clock.refusal().is_some()
    }

    /// Does nothing: a machine's sleep counts as any other step of its clock.
    pub fn note_sleep(&mut self, _slept_ms: u64) {}

    /// The work of each tick.
    pub(in crate::replica) fn tick_time(&mut self, now: Now) {
        let members = self.catalog.present();
        let mut peers = Vec::new();
        for (_, session) in self.peers.established().filter(|(_, session)| members.contains(&session.server_id)) {
            let offset_ms = session.clock.proven_since(self.writes.time().stepped_ms, now);
            let stamp = self.frontier.greatest_stamp(session.server_id);
            peers.extend(offset_ms.map(|offset_ms| PeerClock { offset_ms, stamp }));
        }
        let last = self.writes.clock.last();
        self.writes.clock.time.compare(&peers, now, last);
        self.writes.note_time(now);
        self.report_time(now);
    }

    pub(in crate::replica) fn report_time(&mut self, now: Now) {
        for alarm in self.writes.clock.new_alarms(&self.config, now) {
            self.event(alarm);
        }
    }

    /// Makes this server's timestamps start again from its time. A continued time ends, so that the wall clock counts.
    ///
    /// A member that has not received a write with a wrong timestamp would lose against it, and no alarm would remain.
    /// Every member must therefore be reachable, which has also checked the clock.
    pub(in crate::replica) fn reset_timestamps(&mut self, is_forced: bool, now: Now) -> Result<Written, Refusal> {
        if self.only_follows() {
            return Ok(self.nothing_written());
        }
        self.admission().check_writable()?;
        self.tick_time(now);
        let is_continued = self.writes.time().is_continued();
        if !is_continued && self.writes.clock.stamps_alarm(&self.config, now).is_none() {
            return Ok(self.nothing_written());
        }
        let own = self.config.server_id;
        let last = self.writes.clock.last();
        if !is_forced {
            self.check_all_reachable()?;
            if is_continued || self.writes.time().is_lost() {
                return Err(Refusal::ClockBehind {
                    server_id: own,
                    behind_ms: last.millis().saturating_sub(now.wall_ms),
                });
            }
        }
        let greatest = last.max(self.catalog.clocks().resets.get(&own).copied().unwrap_or_default());
        self.writes.clock.restart_after(Hlc::default());
        if is_continued {
            self.writes.clock.time.trust = Trust::Unconfirmed;
        }
        self.writes.note_time(now);
        let written = self.write_system_at(reset_key(own), &SystemRecord::ClockReset(greatest), now);
        if written.is_err() {
            self.writes.clock.restart_after(last);
            self.writes.note_time(now);
        }
        written
    }
}
