//! The steps that the replica takes for a wrong clock: its records, the extension of deadlines, and the reset of timestamps.

use bytes::Bytes;
use polyarch_crdt::expiry::{self, NEVER};
use polyarch_crdt::{Hlc, Record, Sibling};
use polyarch_redis::{Part, Place};

use super::{CorrectedTime, PeerClock};
use crate::api::commit::{Commit, KeyExpiry};
use crate::api::event::Event;
use crate::api::{Refusal, Written};
use crate::cluster::catalog::SystemRecord;
use crate::cluster::clocks::{reset_key, suspect_key};
use crate::cluster::level::Feature;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::replica::write::edits::Writer;
use crate::replica::{Now, Replica};
use crate::scan::ScanBudget;
use crate::storage::Storage;

/// How often the reading of a suspect clock is stored. A restart can lengthen lifetimes by this much.
const RECORD_INTERVAL_MS: u64 = 60_000;
/// A deadline that is further from a suspect clock, and beyond the last timestamp, is a date from a correct clock.
const LIFETIME_MS_MAX: u64 = 20 * 365 * 86_400_000;
/// The longest new lifetime of a key that was written after its true deadline.
const RENEWAL_MS_MAX: u64 = 86_400_000;

/// The deadlines to extend.
#[derive(Clone, Copy)]
struct Extension {
    /// Those that this server has set after this timestamp.
    since: Hlc,
    step_ms: u64,
}

impl<S: Storage> Replica<S> {
    /// The time by which readers must hide expired values, unless that is the wall clock.
    pub fn corrected_time(&self, now: Now) -> Option<CorrectedTime> {
        let time = self.writes.time();
        time.distrusts_clock()
            .then(|| CorrectedTime { now_ms: time.at(now), presumed_ms: time.presumed_ms(now.mono_ms) })
    }

    /// Whether the wall clock is far ahead of the clocks of a majority.
    pub fn is_clock_ahead(&self) -> bool {
        self.writes.clock.refusal().is_some()
    }

    /// Records that the machine was suspended, which has advanced the wall clock and not the monotonic one.
    pub fn note_sleep(&mut self, slept_ms: u64) {
        self.writes.clock.time.note_sleep(slept_ms.cast_signed());
    }

    /// The work of each tick.
    pub(in crate::replica) fn tick_time(&mut self, now: Now) {
        if self.writes.time().is_correcting {
            self.compare_time(now);
            self.follow_step(now);
            self.writes.note_time(now);
        }
        self.report_time(now);
    }

    pub(in crate::replica) fn report_time(&mut self, now: Now) {
        for alarm in self.writes.clock.new_alarms(&self.config, now) {
            self.event(alarm);
        }
    }

    fn compare_time(&mut self, now: Now) {
        let members = self.catalog.present();
        let mut peers = Vec::new();
        for (_, session) in self.peers.established().filter(|(_, session)| members.contains(&session.server_id)) {
            let offset_ms = session.clock.proven_since(self.writes.time().stepped_ms);
            let stamp = self.frontier.greatest_stamp(session.server_id);
            peers.extend(offset_ms.map(|offset_ms| PeerClock { offset_ms, stamp }));
        }
        self.writes.clock.time.compare(&peers, members.len(), self.config.timings.hlc_ahead_max_ms, now);
    }

    /// Follows a suspect clock that was set forward. While the node cannot write, it keeps the earlier setting.
    fn follow_step(&mut self, now: Now) {
        let time = self.writes.time();
        let Some((suspicion, step_ms)) = time.suspicion.zip(time.pending_step_ms(now)) else { return };
        let has_written = self.frontier.greatest_stamp(self.config.server_id) > suspicion.since;
        if has_written {
            let Ok(keys) = self.extend_deadlines(Extension { since: suspicion.since, step_ms }, now) else { return };
            if keys > 0 {
                self.event(Event::DeadlinesExtended { keys, step_ms });
                self.note_drain();
            }
        }
        let last = self.writes.clock.last();
        self.writes.clock.time.adopt(now, last);
    }

    /// Returns the number of keys. It is one step, because any write in between would need an extension too.
    fn extend_deadlines(&mut self, extension: Extension, now: Now) -> Result<u64, Refusal> {
        let mut keyspaces = self.catalog.schema().expiring().clone();
        keyspaces.retain(|id| self.catalog.kind(*id).is_some() && !self.catalog.certification().certifies(*id));
        for keyspace in &keyspaces {
            self.admission().check_extension()?;
            self.write_view().check_not_quiesced(*keyspace)?;
        }
        keyspaces.into_iter().map(|keyspace| self.extend_keyspace(keyspace, extension, now)).sum()
    }

    fn extend_keyspace(&mut self, keyspace: KeyspaceId, extension: Extension, now: Now) -> Result<u64, Refusal> {
        let prefix = if keyspace.is_redis() { Place::head(b"") } else { Bytes::new() };
        let mut after = None;
        let mut keys = 0;
        loop {
            // Another attempt would extend the earlier keys again. The storage has reported the damage.
            let Ok(page) = self.storage.page(keyspace, &prefix, after.as_deref(), ScanBudget::PAGE) else {
                return Ok(keys);
            };
            for (key, record) in &page.records {
                match self.extend_key(key, record, extension, now) {
                    Ok(is_extended) => keys += u64::from(is_extended),
                    // One key must not hold back the time of the node.
                    Err(_) => self.admission().check_extension()?,
                }
            }
            after = page.records.last().map(|(key, _)| key.key_bytes());
            if !page.is_full() {
                return Ok(keys);
            }
        }
    }

    fn extend_key(
        &mut self,
        key: &RecordKey,
        record: &Record,
        extension: Extension,
        now: Now,
    ) -> Result<bool, Refusal> {
        let keyspace = key.keyspace();
        let field = if keyspace.is_redis() { Part::Ttl.path() } else { expiry::FIELD };
        let own = self.config.server_id;
        let is_suspect = |one: &Sibling| one.dot.origin.server_id == own && one.hlc > extension.since;
        let stated = record.siblings(&field.into());
        if stated.is_empty() || !record.fields().iter().any(|field| field.siblings().iter().any(is_suspect)) {
            return Ok(false);
        }
        let key = Bytes::copy_from_slice(&key.logical_key());
        let now_ms = self.writes.wall_ms();
        let deadline_ms =
            if keyspace.is_redis() { self.redis_deadline(keyspace, &key)? } else { expiry::deadline(record, now_ms) };
        let is_inherited = !stated.iter().any(is_suspect);
        let is_date =
            |deadline_ms: u64| is_inherited || deadline_ms > extension.since.millis().max(now_ms + LIFETIME_MS_MAX);
        let ttl_ms = match deadline_ms {
            // A key has one new deadline, which must not shorten the life of any value.
            Some(NEVER) if !keyspace.is_redis() && !is_date(expiry::next_deadline(record, now_ms)) => None,
            Some(deadline_ms) if !is_date(deadline_ms) => Some(deadline_ms - now_ms + extension.step_ms),
            // Only the wrong clock has shown this key, and a write that has inherited its deadline would expire with it.
            Some(deadline_ms)
                if deadline_ms <= now_ms + extension.step_ms && (is_inherited || !keyspace.is_redis()) =>
            {
                let stated_ms = stated.iter().filter(|one| !is_suspect(one)).map(|one| one.hlc.millis()).max();
                Some(extension.step_ms + deadline_ms.saturating_sub(stated_ms.unwrap_or(0)).min(RENEWAL_MS_MAX))
            }
            _ => return Ok(false),
        };
        let mut commit = Commit::default();
        commit.expiries.push(KeyExpiry { keyspace: keyspace.to_string(), key, ttl_ms });
        self.write_commit(commit, None, Writer::Application, now).map(|_| true)
    }

    /// Keeps this server's record of a suspect clock current. It shares a sync with the first deadline of that clock.
    pub(in crate::replica) fn record_suspicion(&mut self, now: Now) {
        let stored = self.catalog.clocks().suspect.get(&self.config.server_id).copied();
        let wanted = self.writes.time().record(now).filter(|_| !self.catalog.schema().expiring().is_empty());
        let is_current = stored.zip(wanted).map_or(stored == wanted, |(stored, wanted)| {
            stored.since == wanted.since && stored.clock_ms.abs_diff(wanted.clock_ms) < RECORD_INTERVAL_MS
        });
        if is_current || self.admission().check_extension().is_err() {
            return;
        }
        let key = suspect_key(self.config.server_id);
        // A storage failure is already reported, and no client waits for a response.
        let _ = match wanted {
            Some(suspect) => self.write_system_at(key, &SystemRecord::SuspectClock(suspect), now),
            None => self
                .plan_catalog(|editor| editor.system_deletes([key]))
                .and_then(|deletes| self.write_changes(now, |_, _| deletes)),
        };
    }

    /// Makes this server's timestamps start again from its time.
    ///
    /// A member that has not received a write with a wrong timestamp would lose against it, and no alarm would remain.
    /// Every member must therefore be reachable, which has also checked a suspect clock.
    pub(in crate::replica) fn reset_timestamps(&mut self, is_forced: bool, now: Now) -> Result<Written, Refusal> {
        self.check_feature(Feature::ClockReset)?;
        self.admission().check_writable()?;
        self.tick_time(now);
        if self.writes.clock.stamps_alarm(&self.config, now).is_none() {
            return Ok(self.nothing_written());
        }
        if self.writes.time().pending_step_ms(now).is_some() {
            return Err(Refusal::Busy);
        }
        if !is_forced {
            self.check_all_reachable()?;
            self.writes.time().check_not_suspect("set the clock, or pass --force if it is correct")?;
        }
        let own = self.config.server_id;
        let last = self.writes.clock.last();
        let greatest = last.max(self.catalog.clocks().resets.get(&own).copied().unwrap_or_default());
        self.writes.clock.restart_after(Hlc::default());
        let written = self.write_system_at(reset_key(own), &SystemRecord::ClockReset(greatest), now);
        if written.is_err() {
            self.writes.clock.restart_after(last);
        }
        self.writes.note_time(now);
        written
    }
}
