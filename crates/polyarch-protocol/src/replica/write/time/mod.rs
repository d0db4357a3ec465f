//! The time of deadlines, timestamps and logins.
//!
//! 1. A node uses its wall clock, unless that is behind the node's own last write.
//! 2. Such a clock is wrong now, or was wrong then. If a linked member agrees with it, that write proves nothing any more.
//! 3. If the linked members that are not behind that write agree with each other, the node uses their time.
//! 4. Until either happens, a node that has seen its clock step back [continues](Continued) by its monotonic clock, if the
//!    step was small or a member had confirmed the earlier time.
//! 5. Any other node has lost the time. It rejects lifetimes, and its writes are
//!    [undated](polyarch_crdt::Hlc::is_undated), so that no deadline removes them unless its writer had them.
//! 6. A member's agreement holds until the clock is set. Without it, logins are judged by the latest time in dispute.
//!
//! No correction changes a deadline. (Rejected: accepting lifetimes, and extending them when the clock is set. Other sites
//! would act on the wrong deadlines first, and a paused machine looks like a clock that was behind. Also rejected: the
//! time of a majority, because machines that continue from one power cut agree with each other.)
//!
//! **Architecture Invariant:** timestamps order only concurrent writes, and can be reset. Deadlines use the replica's
//! time, and readers get that time from the node's `View`.

mod continued;
mod steps;
#[cfg(test)]
mod tests;

use polyarch_crdt::Hlc;
use polyarch_model::api::event::{Event, TimeSource};

use crate::replica::Now;
use continued::Continued;

/// A smaller change of a clock is drift or a leap second.
const STEP_MS_MIN: u64 = 2_000;
/// A clock may be this far behind a timestamp or another clock.
const TOLERANCE_MS: u64 = 5_000;

/// The source of a node's time. A *setting* is the time of a clock minus the monotonic time.
#[derive(Debug)]
pub(in crate::replica) struct Time {
    trust: Trust,
    /// How far the latest clock of a linked member is ahead of the wall clock.
    dispute_ms: u64,
    wall_setting: i64,
    /// When the wall clock was last set or the process began, in [`Now::mono_ms`].
    stepped_ms: u64,
    /// The last write and the wall clock at the last input at which a confirmed clock was behind that write.
    refuted: Option<(Hlc, u64)>,
}

/// What a node knows of its wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trust {
    /// The configuration allows no doubt.
    Absolute,
    /// No member has agreed with it.
    Unconfirmed,
    /// A member has agreed with it.
    Confirmed,
    /// It was set back behind the last write.
    Continued(Continued),
    /// It is behind the last write, from which a clock with this setting would continue.
    Lost { presumed_setting: i64 },
    /// It is behind the last write, and this far behind the members.
    Borrowed { offset_ms: u64 },
}

/// The clock of a linked member.
#[derive(Debug, Clone, Copy)]
struct PeerClock {
    /// The least that it is ahead of this node's wall clock, or if negative behind.
    offset_ms: i64,
    /// The member's last timestamp.
    stamp: Hlc,
}

/// The time of a node that doubts its wall clock, in Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct CorrectedTime {
    /// The time of deadlines.
    pub now_ms: u64,
    /// A later time that may be the right one. Logins are judged by it.
    pub presumed_ms: Option<u64>,
    /// Whether the right time can be later than both.
    pub is_lost: bool,
}

impl CorrectedTime {
    /// The same times, that much later.
    #[must_use]
    pub fn after(self, elapsed_ms: u64) -> Self {
        let presumed_ms = self.presumed_ms.map(|time_ms| time_ms + elapsed_ms);
        Self { now_ms: self.now_ms + elapsed_ms, presumed_ms, ..self }
    }
}

impl Time {
    pub(super) fn new(is_correcting: bool, now: Now) -> Self {
        let trust = if is_correcting { Trust::Unconfirmed } else { Trust::Absolute };
        Self { trust, dispute_ms: 0, wall_setting: setting(now.wall_ms, now), stepped_ms: now.mono_ms, refuted: None }
    }

    /// The time, in Unix milliseconds.
    pub(in crate::replica) fn at(&self, now: Now) -> u64 {
        match self.trust {
            // A caller can read the clock between its step and the next input.
            Trust::Borrowed { offset_ms } if !self.has_stepped(now) => now.wall_ms.saturating_add(offset_ms),
            Trust::Continued(time) => time.at(now.mono_ms).max(now.wall_ms),
            _ => now.wall_ms,
        }
    }

    /// Whether the node does not know the time.
    pub(in crate::replica) fn is_lost(&self) -> bool {
        matches!(self.trust, Trust::Lost { .. })
    }

    /// Whether only the node's monotonic clock supplies the time.
    fn is_continued(&self) -> bool {
        matches!(self.trust, Trust::Continued(_))
    }

    /// Whether the wall clock was behind the last write, and no member has agreed with it.
    pub(in crate::replica) fn distrusts_clock(&self) -> bool {
        matches!(self.trust, Trust::Continued(_) | Trust::Lost { .. } | Trust::Borrowed { .. })
    }

    /// Whether the wall clock was set after this monotonic time, and no member has agreed with it since.
    pub(super) fn has_jumped_since(&self, mono_ms: u64) -> bool {
        self.stepped_ms > mono_ms && self.trust != Trust::Confirmed
    }

    /// While the time is lost: the least present time, if the last write had the right one.
    pub(super) fn presumed_ms(&self, mono_ms: u64) -> Option<u64> {
        match self.trust {
            Trust::Lost { presumed_setting } => Some(mono_ms.saturating_add_signed(presumed_setting)),
            _ => None,
        }
    }

    /// Reads the wall clock. `last` is the node's greatest timestamp.
    pub(super) fn follow(&mut self, now: Now, last: Hlc) {
        if self.has_stepped(now) {
            self.stepped_ms = now.mono_ms;
            self.dispute_ms = 0;
            if self.trust != Trust::Absolute {
                self.trust = self.continuation(now, self.evidence(last)).map_or(Trust::Unconfirmed, Trust::Continued);
            }
        }
        self.wall_setting = setting(now.wall_ms, now);
        if self.trust == Trust::Confirmed && is_behind(now.wall_ms, last) {
            self.refuted = Some((last, now.wall_ms));
        }
        let last = self.evidence(last);
        self.trust = match self.trust {
            Trust::Unconfirmed if is_behind(now.wall_ms, last) => {
                Trust::Lost { presumed_setting: setting(last.millis(), now) }
            }
            Trust::Lost { .. } if !is_behind(now.wall_ms, last) => Trust::Unconfirmed,
            Trust::Continued(time) if time.at(now.mono_ms) <= now.wall_ms => Trust::Unconfirmed,
            unchanged => unchanged,
        };
    }

    /// The time after a step of the wall clock, whose former setting is still stored.
    fn continuation(&self, now: Now, last: Hlc) -> Option<Continued> {
        let former = Now { wall_ms: now.mono_ms.saturating_add_signed(self.wall_setting), ..now };
        // A step forward can be a pause of the machine, in which the monotonic clock stood still.
        if now.wall_ms > former.wall_ms || !is_behind(now.wall_ms, last) || self.is_lost() {
            return None;
        }
        let is_confirmed = matches!(self.trust, Trust::Confirmed | Trust::Borrowed { .. });
        Continued::new(self.at(former).max(last.millis()), is_confirmed, now)
    }

    /// Takes the clocks of the linked members. One that is behind its member's last write proves nothing.
    fn compare(&mut self, peers: &[PeerClock], now: Now, last: Hlc) {
        if matches!(self.trust, Trust::Absolute | Trust::Confirmed) {
            return;
        }
        let clock_ms = |peer: &PeerClock| now.wall_ms.saturating_add_signed(peer.offset_ms);
        let clocks_ms = peers.iter().filter(|peer| !is_behind(clock_ms(peer), peer.stamp)).map(clock_ms);
        if clocks_ms.clone().any(|clock_ms| clock_ms.abs_diff(now.wall_ms) <= TOLERANCE_MS) {
            self.trust = Trust::Confirmed;
            self.dispute_ms = 0;
            return;
        }
        let last = self.evidence(last);
        let clocks_ms = clocks_ms.filter(|clock_ms| !is_behind(*clock_ms, last));
        let latest_ms = clocks_ms.clone().max().unwrap_or(0);
        self.dispute_ms = latest_ms.saturating_sub(now.wall_ms);
        if self.distrusts_clock() && !peers.is_empty() {
            let is_agreed = clocks_ms.min().is_some_and(|earliest_ms| latest_ms - earliest_ms <= TOLERANCE_MS);
            if is_agreed && self.dispute_ms > 0 {
                self.trust = Trust::Borrowed { offset_ms: self.dispute_ms };
            } else if matches!(self.trust, Trust::Borrowed { .. }) {
                // The members' clocks may have been corrected a little later than this one.
                self.trust = Continued::new(self.at(now), false, now).map_or(Trust::Unconfirmed, Trust::Continued);
            }
        }
    }

    /// The times for readers, unless both are that of the wall clock.
    fn corrected(&self, now: Now) -> Option<CorrectedTime> {
        let disputed_ms = (self.dispute_ms > 0).then(|| now.wall_ms.saturating_add(self.dispute_ms));
        let presumed_ms = self.presumed_ms(now.mono_ms).max(disputed_ms);
        let time = CorrectedTime { now_ms: self.at(now), presumed_ms, is_lost: self.is_lost() };
        (self.distrusts_clock() || presumed_ms.is_some()).then_some(time)
    }

    pub(super) fn alarm(&self, last: Hlc, now: Now) -> Option<Event> {
        let (behind_ms, source) = match self.trust {
            Trust::Borrowed { offset_ms } => (offset_ms, Some(TimeSource::Member)),
            Trust::Continued(_) => (self.at(now) - now.wall_ms, Some(TimeSource::MonotonicClock)),
            Trust::Lost { .. } => (self.evidence(last).millis().checked_sub(now.wall_ms)?, None),
            Trust::Absolute | Trust::Unconfirmed | Trust::Confirmed => return None,
        };
        Some(Event::ClockBehind { behind_ms, source })
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        match self.trust {
            Trust::Borrowed { offset_ms: ..=TOLERANCE_MS } => Err("the time is borrowed from a clock that agrees"),
            _ => Ok(()),
        }
    }

    /// A time that has passed: that of the last write, unless a confirmed clock has shown that it was ahead.
    fn evidence(&self, last: Hlc) -> Hlc {
        match self.refuted {
            Some((stamp, wall_ms)) if !is_behind(stamp.millis(), last) => Hlc::new(wall_ms, 0).min(last),
            _ => last,
        }
    }

    fn has_stepped(&self, now: Now) -> bool {
        self.wall_setting.abs_diff(setting(now.wall_ms, now)) >= STEP_MS_MIN
    }
}

fn setting(clock_ms: u64, now: Now) -> i64 {
    clock_ms.wrapping_sub(now.mono_ms).cast_signed()
}

fn is_behind(clock_ms: u64, stamp: Hlc) -> bool {
    clock_ms.saturating_add(TOLERANCE_MS) < stamp.millis()
}
