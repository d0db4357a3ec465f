//! The deadlines of one database in order, so that `expired` follows the deadline and not the sweep.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;

/// The memory of one database's deadlines. The latest ones are dropped beyond it, and a later scan finds them again.
const BYTES_MAX: usize = 128 << 20;
/// What a deadline uses in addition to the length of its key.
const ENTRY_BYTES: usize = 80;
/// A clock that is set back by more than this has made expired keys readable again.
const SETBACK_MS_MAX: u64 = 1_000;
/// The memory of the keys that wait for the end of a catch-up. Further ones expire immediately.
const LATE_BYTES_MAX: usize = 16 << 20;
/// A catch-up has ended when no old write has arrived for this long.
const QUIET_MS: u64 = 1_000;
/// The most time by which a catch-up postpones an expiry. A link can lag for ever.
const HOLD_MS_MAX: u64 = 10_000;

/// A deadline with its key.
type Entry = (u64, Bytes);

#[derive(Debug, Default)]
pub(super) struct Deadlines {
    /// Entries below this one were announced, or had passed before there was a subscriber.
    next: Entry,
    entries: BTreeSet<Entry>,
    bytes: usize,
    bytes_max: usize,
    /// Entries from this one on are not kept.
    limit: Option<Entry>,
    /// The last record key that the running scan has read. It is empty at the start.
    scanned: Option<Bytes>,
    /// The keys whose writes have arrived after their deadlines. The next writes may renew them.
    late: BTreeSet<Bytes>,
    late_bytes: usize,
    late_hold: Hold,
    /// It applies to all deadlines.
    hold: Hold,
}

/// A delay of expiries, which arriving old writes prolong.
#[derive(Debug, Clone, Copy, Default)]
struct Hold {
    until_ms: u64,
    limit_ms: u64,
}

impl Hold {
    fn from(time_ms: u64) -> Self {
        Self { until_ms: time_ms + QUIET_MS, limit_ms: time_ms + HOLD_MS_MAX }
    }

    fn prolong(&mut self, time_ms: u64) {
        if time_ms < self.until_ms {
            self.until_ms = self.limit_ms.min(time_ms + QUIET_MS);
        }
    }
}

impl Deadlines {
    /// Starts with a scan for the deadlines after `time_ms`.
    pub(super) fn after(time_ms: u64) -> Self {
        let next = (time_ms + 1, Bytes::new());
        let scanned = Some(Bytes::new());
        Self { next, bytes_max: BYTES_MAX, scanned, ..Self::default() }
    }

    /// Whether the expiry of a key waits for the end of a catch-up.
    pub(super) fn is_late(&self, key: &[u8]) -> bool {
        self.late.contains(key)
    }

    /// Whether the announcements have not reached a deadline yet.
    pub(super) fn is_ahead(&self, deadline_ms: u64, key: &[u8]) -> bool {
        (deadline_ms, key) >= (self.next.0, &self.next.1[..])
    }

    /// Postpones all expiries, because renewals may be missing.
    pub(super) fn hold(&mut self, time_ms: u64) {
        self.hold = Hold::from(time_ms);
    }

    /// Records the arrival of an old write.
    pub(super) fn note_catch_up(&mut self, time_ms: u64) {
        self.hold.prolong(time_ms);
        self.late_hold.prolong(time_ms);
    }

    /// Postpones the expiry of a key until the catch-up ends. Returns false if there is no memory for that.
    pub(super) fn insert_late(&mut self, key: &[u8], time_ms: u64) -> bool {
        if self.late_bytes >= LATE_BYTES_MAX {
            return false;
        }
        if self.late.is_empty() {
            self.late_hold = Hold::from(time_ms);
        }
        if self.late.insert(Bytes::copy_from_slice(key)) {
            self.late_bytes += ENTRY_BYTES + key.len();
        }
        true
    }

    pub(super) fn insert(&mut self, deadline_ms: u64, key: &[u8]) {
        let is_beyond = self.limit.as_ref().is_some_and(|limit| (deadline_ms, key) >= (limit.0, &limit.1[..]));
        if deadline_ms == NEVER || is_beyond || !self.is_ahead(deadline_ms, key) {
            return;
        }
        if self.entries.insert((deadline_ms, Bytes::copy_from_slice(key))) {
            self.bytes += ENTRY_BYTES + key.len();
        }
        while self.bytes > self.bytes_max
            && let Some(last) = self.entries.pop_last()
        {
            self.bytes -= ENTRY_BYTES + last.1.len();
            self.limit = Some(last);
        }
    }

    pub(super) fn remove(&mut self, deadline_ms: u64, key: &Bytes) {
        if self.entries.remove(&(deadline_ms, key.clone())) {
            self.bytes -= ENTRY_BYTES + key.len();
        }
        if self.late.remove(key) {
            self.late_bytes -= ENTRY_BYTES + key.len();
        }
    }

    /// Where the running scan continues.
    pub(super) fn scanned(&self) -> Option<&Bytes> {
        self.scanned.as_ref()
    }

    /// With `None`, the scan has ended.
    pub(super) fn set_scanned(&mut self, record_key: Option<Bytes>) {
        self.scanned = record_key;
    }

    /// Reads all deadlines again. None of them is announced twice.
    pub(super) fn rescan(&mut self) {
        self.entries.clear();
        self.bytes = 0;
        self.limit = None;
        self.scanned = Some(Bytes::new());
    }

    /// The time from which there is work.
    pub(super) fn due_ms(&self) -> Option<u64> {
        if self.scanned.is_some() {
            return Some(0);
        }
        let late_ms = self.late.first().map(|_| self.late_hold.until_ms);
        self.first_ms().into_iter().chain(late_ms).min().map(|due_ms| due_ms.max(self.hold.until_ms))
    }

    fn first_ms(&self) -> Option<u64> {
        self.entries.first().or(self.limit.as_ref()).map(|(deadline_ms, _)| *deadline_ms)
    }

    /// Removes the next entry that has passed. There is none during a scan, which may still find an earlier one.
    pub(super) fn pop_passed(&mut self, time_ms: u64) -> Option<Entry> {
        if time_ms + SETBACK_MS_MAX < self.next.0.max(self.hold.until_ms.saturating_sub(QUIET_MS)) {
            *self = Self { bytes_max: self.bytes_max, ..Self::after(time_ms) };
        }
        if self.scanned.is_some() || time_ms < self.hold.until_ms {
            return None;
        }
        if time_ms >= self.late_hold.until_ms
            && let Some(key) = self.late.pop_first()
        {
            self.late_bytes -= ENTRY_BYTES + key.len();
            return Some((time_ms, key));
        }
        if self.first_ms().is_none_or(|first_ms| first_ms > time_ms) {
            self.next = self.next.clone().max((time_ms + 1, Bytes::new()));
            return None;
        }
        let Some((deadline_ms, key)) = self.entries.pop_first() else {
            self.rescan();
            return None;
        };
        self.bytes -= ENTRY_BYTES + key.len();
        self.next = (deadline_ms, [&key[..], &[0]].concat().into());
        Some((deadline_ms, key))
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.entries.first().is_some_and(|first| *first < self.next) {
            return Err("an announced deadline is still kept");
        }
        if self.entries.is_empty() != (self.bytes == 0) || self.late.is_empty() != (self.late_bytes == 0) {
            return Err("the bytes of deadlines are miscounted");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: [(u64, &str); 6] =
        [(5_030, "c"), (5_000, "old"), (5_010, "b"), (NEVER, "d"), (5_010, "a"), (5_040, "e")];

    /// The keys that expire until a time, with as many scans as that takes.
    fn expired(deadlines: &mut Deadlines, time_ms: u64) -> String {
        let mut keys = String::new();
        loop {
            if let Some((_, key)) = deadlines.pop_passed(time_ms) {
                keys.push_str(str::from_utf8(&key).unwrap());
            } else if deadlines.scanned().is_some() {
                STORED.iter().for_each(|(deadline_ms, key)| deadlines.insert(*deadline_ms, key.as_bytes()));
                deadlines.set_scanned(None);
            } else {
                return keys;
            }
            assert_eq!(deadlines.validate(), Ok(()));
        }
    }

    #[test]
    fn each_deadline_passes_once_and_in_order_however_little_memory_there_is() {
        for entries_max in [1, 2, 100] {
            let mut deadlines = Deadlines { bytes_max: entries_max * (ENTRY_BYTES + 1), ..Deadlines::after(5_000) };
            assert_eq!(expired(&mut deadlines, 5_009), "");
            assert_eq!(expired(&mut deadlines, 5_030), "abc");
            deadlines.rescan();
            assert_eq!(expired(&mut deadlines, 9_000), "e");
            assert_eq!(deadlines.due_ms(), None);
        }
    }

    #[test]
    fn late_keys_wait_for_the_end_of_a_catch_up_but_not_for_ever_and_delay_no_others() {
        let mut deadlines = Deadlines::after(5_000);
        assert!(deadlines.insert_late(b"x", 5_000) && deadlines.insert_late(b"renewed", 5_000));
        deadlines.remove(1, &"renewed".into());
        assert_eq!(expired(&mut deadlines, 5_040), "abce");
        for time_ms in (5_500..5_000 + HOLD_MS_MAX).step_by(500) {
            deadlines.note_catch_up(time_ms);
            assert_eq!(expired(&mut deadlines, time_ms), "");
        }
        assert_eq!(expired(&mut deadlines, 5_000 + HOLD_MS_MAX), "x");
    }

    #[test]
    fn a_hold_delays_all_deadlines() {
        let mut deadlines = Deadlines::after(5_000);
        deadlines.hold(5_000);
        assert_eq!(expired(&mut deadlines, 5_500), "");
        assert_eq!(deadlines.due_ms(), Some(5_000 + QUIET_MS));
        assert_eq!(expired(&mut deadlines, 5_000 + QUIET_MS), "abce");
    }

    #[test]
    fn a_key_that_a_wrong_clock_has_expired_expires_again_at_its_deadline() {
        let mut deadlines = Deadlines::after(5_000);
        assert_eq!(expired(&mut deadlines, 90_000), "abce");
        assert_eq!(expired(&mut deadlines, 5_020), "");
        assert_eq!(expired(&mut deadlines, 5_040), "ce");
    }
}
