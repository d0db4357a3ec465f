//! The time of deadlines and timestamps: the wall clock, unless that is evidently wrong.
//!
//! A clock that is far behind the node's own last timestamp is *suspect*: it is behind now, or it was ahead earlier. A
//! linked member settles that. Without one, the node keeps using the suspect clock, so lifetimes work at its site. When
//! the clock is set forward, the node first [extends](steps) the deadlines of that period by the step.
//!
//! Many machines without a battery continue from the time of their shutdown, which no timestamp contradicts. A clock that
//! no member has confirmed therefore also counts as suspect in hindsight, once it is set far forward.
//!
//! Rejected: continuing from the last timestamp. The node does not know how long it was off, so short lifetimes would
//! end with the correction. And if that timestamp was the wrong one, all keys with deadlines would disappear.

mod steps;
#[cfg(test)]
mod tests;

use polyarch_crdt::Hlc;

use crate::api::Refusal;
use crate::api::event::Event;
use crate::cluster::clocks::SuspectClock;
use crate::replica::Now;

/// A smaller change of a clock is drift or a leap second.
const STEP_MS_MIN: u64 = 2_000;
/// A clock may be this far behind a timestamp or another clock.
const TOLERANCE_MS: u64 = 5_000;
/// A smaller step of an unconfirmed clock corrects its drift, and is not worth a write to each key.
const HINDSIGHT_MS_MIN: i64 = 60_000;
/// A clock that is further behind has lost its time.
pub(super) const LOST_MS_MIN: u64 = 3_600_000;

/// The source of a node's time. A *setting* is the time of a clock minus the monotonic time.
#[derive(Debug)]
pub(in crate::replica) struct Time {
    is_correcting: bool,
    wall_setting: i64,
    /// When the wall clock was last set, in [`Now::mono_ms`].
    stepped_ms: u64,
    /// The last timestamp before that, before this process, or before the current correction.
    stepped_after: Option<Hlc>,
    /// Whether there are other members, which could confirm the clock.
    has_members: bool,
    /// Whether the clock has been suspect in this process. Passing the last timestamp does not make it correct.
    was_suspect: bool,
    /// What to add to the wall clock, according to other members. It holds until that clock is set.
    correction_ms: Option<i64>,
    suspicion: Option<Suspicion>,
}

#[derive(Debug, Clone, Copy)]
struct Suspicion {
    /// The last timestamp before it.
    since: Hlc,
    /// When this process began it, in [`Now::mono_ms`].
    began_ms: u64,
    /// The setting by which the deadlines of this period were computed.
    setting: i64,
}

/// The clock of a linked member.
#[derive(Debug, Clone, Copy)]
pub(in crate::replica) struct PeerClock {
    /// The least that it is ahead of this node's wall clock, or if negative behind.
    offset_ms: i64,
    /// The member's last timestamp.
    stamp: Hlc,
}

/// The time of a node that distrusts its wall clock, in Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct CorrectedTime {
    /// The time of deadlines.
    pub now_ms: u64,
    /// While the clock is suspect: the least present time, if it is really behind.
    pub presumed_ms: Option<u64>,
}

impl CorrectedTime {
    /// The same times, that much later.
    #[must_use]
    pub fn after(self, elapsed_ms: u64) -> Self {
        Self { now_ms: self.now_ms + elapsed_ms, presumed_ms: self.presumed_ms.map(|time_ms| time_ms + elapsed_ms) }
    }
}

impl Time {
    /// `stored` is the suspicion that an earlier process has left.
    pub(super) fn new(is_correcting: bool, stored: Option<SuspectClock>, now: Now) -> Self {
        let resumed = |SuspectClock { since, clock_ms }| Suspicion {
            since,
            began_ms: now.mono_ms,
            setting: setting(clock_ms, now),
        };
        Self {
            is_correcting,
            wall_setting: setting(now.wall_ms, now),
            stepped_ms: now.mono_ms,
            stepped_after: None,
            has_members: false,
            was_suspect: false,
            correction_ms: None,
            suspicion: stored.filter(|_| is_correcting).map(resumed),
        }
    }

    /// The time, in Unix milliseconds.
    pub(in crate::replica) fn at(&self, now: Now) -> u64 {
        self.corrected_ms(now) - self.pending_step_ms(now).unwrap_or(0)
    }

    /// Whether the wall clock is suspect, or other members have contradicted it.
    pub(in crate::replica) fn distrusts_clock(&self) -> bool {
        self.is_suspect() || self.is_borrowed()
    }

    pub(in crate::replica) fn is_suspect(&self) -> bool {
        self.suspicion.is_some()
    }

    pub(in crate::replica) fn check_not_suspect(&self, advice: &str) -> Result<(), Refusal> {
        if self.is_suspect() {
            return Err(Refusal::Malformed(format!("the node's clock is behind its own last write; {advice}")));
        }
        Ok(())
    }

    /// The least present time if a suspect clock is really behind.
    pub(super) fn presumed_ms(&self, mono_ms: u64) -> Option<u64> {
        self.suspicion.map(|held| held.since.millis() + mono_ms.saturating_sub(held.began_ms))
    }

    /// Reads the wall clock. `last` is the node's greatest timestamp.
    pub(super) fn follow(&mut self, now: Now, last: Hlc) {
        if !self.is_correcting {
            return;
        }
        let before = std::mem::replace(&mut self.wall_setting, setting(now.wall_ms, now));
        let since = *self.stepped_after.get_or_insert(last);
        if before.abs_diff(self.wall_setting) >= STEP_MS_MIN {
            let step_ms = self.wall_setting.saturating_sub(before);
            let was_behind = (self.was_suspect && step_ms > 0) || (self.has_members && step_ms >= HINDSIGHT_MS_MIN);
            if was_behind && self.correction_ms.is_none() {
                self.suspicion.get_or_insert(Suspicion { since, began_ms: self.stepped_ms, setting: before });
            }
            self.stepped_after = Some(last);
            self.stepped_ms = now.mono_ms;
            self.correction_ms = None;
        }
        if self.pending_step_ms(now).is_none() {
            self.adopt(now, last);
        }
    }

    fn note_sleep(&mut self, slept_ms: i64) {
        self.wall_setting += slept_ms;
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.setting += slept_ms;
        }
    }

    /// Continues with the corrected clock. The deadlines of a pending step must be extended first.
    fn adopt(&mut self, now: Now, last: Hlc) {
        let is_suspect = self.correction_ms.is_none() && is_behind(now.wall_ms, last);
        self.was_suspect |= is_suspect;
        let new = Suspicion { since: last, began_ms: now.mono_ms, setting: self.wall_setting };
        self.suspicion = is_suspect.then(|| Suspicion { setting: new.setting, ..self.suspicion.unwrap_or(new) });
    }

    /// By how much a suspect clock was set forward.
    fn pending_step_ms(&self, now: Now) -> Option<u64> {
        let suspect_ms = now.mono_ms.saturating_add_signed(self.suspicion?.setting);
        self.corrected_ms(now).checked_sub(suspect_ms).filter(|step_ms| *step_ms >= STEP_MS_MIN)
    }

    /// Takes the clocks of the linked members, among `members` in all. It uses their time if this node's clock is
    /// suspect, or more than `ahead_ms_max` ahead of a majority.
    fn compare(&mut self, peers: &[PeerClock], members: usize, ahead_ms_max: u64, now: Now) {
        self.has_members = members > 1;
        let is_plausible =
            |peer: &&PeerClock| !is_behind(now.wall_ms.saturating_add_signed(peer.offset_ms), peer.stamp);
        let mut offsets_ms: Vec<i64> = peers.iter().filter(is_plausible).map(|peer| peer.offset_ms).collect();
        offsets_ms.sort_unstable();
        let agrees = |offset_ms: i64| offset_ms.unsigned_abs() <= TOLERANCE_MS;
        let of_majority = offsets_ms.get(members / 2).filter(|offset_ms| **offset_ms < -ahead_ms_max.cast_signed());
        let is_majority = offsets_ms.len() > members / 2;
        let wanted_ms = match (of_majority, offsets_ms.first()) {
            (Some(offset_ms), _) => *offset_ms,
            _ if offsets_ms.iter().copied().any(agrees) => 0,
            (None, Some(slowest_ms)) if self.may_be_behind_by(*slowest_ms, is_majority, now) => 0.max(*slowest_ms),
            // The member whose time this node uses was wrong too, and has been corrected.
            (None, None) if self.is_borrowed() && peers.iter().any(|peer| agrees(peer.offset_ms)) => {
                self.correction_ms = None;
                return;
            }
            _ => return,
        };
        if self.correction_ms.is_none_or(|held_ms| held_ms.abs_diff(wanted_ms) >= STEP_MS_MIN) {
            let since = self.stepped_after.take();
            // The members whose time this node used were behind.
            let held_ms = self.correction_ms.filter(|held_ms| *held_ms != 0 && *held_ms < wanted_ms);
            if let Some((held_ms, since)) = held_ms.zip(since) {
                let setting = self.wall_setting + held_ms;
                self.suspicion.get_or_insert(Suspicion { since, began_ms: now.mono_ms, setting });
            }
            self.correction_ms = Some(wanted_ms);
        }
    }

    /// Whether to believe members whose clocks are this far ahead. A minority must be nearer to the last timestamp than
    /// the suspect clock is, because it can be wrong itself.
    fn may_be_behind_by(&self, offset_ms: i64, is_majority: bool, now: Now) -> bool {
        match (self.correction_ms, self.presumed_ms(now.mono_ms)) {
            (Some(held_ms), _) if held_ms > 0 => is_majority || offset_ms <= held_ms,
            (_, Some(presumed_ms)) => {
                is_majority || offset_ms / 2 <= presumed_ms.saturating_sub(now.wall_ms).cast_signed()
            }
            _ => false,
        }
    }

    /// What a later process must know of the suspicion.
    fn record(&self, now: Now) -> Option<SuspectClock> {
        self.suspicion.map(|held| SuspectClock { since: held.since, clock_ms: self.at(now) })
    }

    pub(super) fn alarm(&self, now: Now) -> Option<Event> {
        match self.correction_ms {
            Some(correction_ms) => (correction_ms > 0)
                .then(|| Event::ClockBehind { behind_ms: correction_ms.unsigned_abs(), is_certain: true }),
            None => {
                let behind_ms = self.suspicion?.since.millis().checked_sub(now.wall_ms)?;
                Some(Event::ClockBehind { behind_ms, is_certain: false })
            }
        }
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if !self.is_correcting && self.distrusts_clock() {
            return Err("the time differs from a wall clock that is to be trusted");
        }
        Ok(())
    }

    fn is_borrowed(&self) -> bool {
        self.correction_ms.is_some_and(|correction_ms| correction_ms != 0)
    }

    fn corrected_ms(&self, now: Now) -> u64 {
        // A caller can read the clock between its step and the next input.
        let is_current = self.wall_setting.abs_diff(setting(now.wall_ms, now)) < STEP_MS_MIN;
        now.wall_ms.saturating_add_signed(self.correction_ms.filter(|_| is_current).unwrap_or(0))
    }
}

fn setting(clock_ms: u64, now: Now) -> i64 {
    clock_ms.wrapping_sub(now.mono_ms).cast_signed()
}

fn is_behind(clock_ms: u64, stamp: Hlc) -> bool {
    clock_ms.saturating_add(TOLERANCE_MS) < stamp.millis()
}
