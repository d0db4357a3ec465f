//! How far the members that miss a barrier hold back the sweep.
//!
//! Values then stay for the grace period after their deadline. The member may also have renewed any value that had not
//! expired when it last responded, so those stay until it has been absent for that period, by the monotonic clock. No
//! wall clock and no stored data show how long a member has been away: the data can be an old backup.

use std::collections::BTreeMap;

use crate::replica::Now;
use crate::replication::call::MemberReport;

/// What the barriers of this process have shown of each member.
#[derive(Debug, Default)]
pub(super) struct Absences(BTreeMap<u32, Presence>);

#[derive(Debug, Clone, Copy, Default)]
struct Presence {
    /// The earliest clock of the last barrier to which it responded, or 0.
    responded_ms: u64,
    /// The end of the first barrier that it has missed since, in [`Now::mono_ms`].
    absent_since_ms: Option<u64>,
}

impl Absences {
    /// Restarts every absence. A node that does not sweep runs no barrier, so it would not see a member return.
    pub(super) fn restart(&mut self) {
        self.0.values_mut().for_each(|presence| presence.absent_since_ms = None);
    }

    /// Takes the result of a barrier whose earliest clock is `clock_ms`. Returns the time by which a value must have
    /// expired to be deleted.
    pub(super) fn note_barrier(
        &mut self,
        reports: &[MemberReport],
        missing: &[u32],
        clock_ms: u64,
        grace_ms: u64,
        now: Now,
    ) -> u64 {
        for report in reports {
            self.0.insert(report.server_id, Presence { responded_ms: clock_ms, absent_since_ms: None });
        }
        let mut expired_by_ms = clock_ms;
        for server_id in missing {
            let presence = self.0.entry(*server_id).or_default();
            let absent_ms = now.mono_ms - *presence.absent_since_ms.get_or_insert(now.mono_ms);
            expired_by_ms = expired_by_ms.min(clock_ms.saturating_sub(grace_ms));
            if absent_ms < grace_ms {
                expired_by_ms = expired_by_ms.min(presence.responded_ms);
            }
        }
        expired_by_ms
    }
}
