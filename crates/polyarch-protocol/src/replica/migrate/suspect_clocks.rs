//! The deadlines that release 0.8 has set by a clock that was behind, and has not extended yet.
//!
//! That release stores a [`SuspectClock`] meanwhile. The next process extends the deadlines before its first link. If it
//! does not know the time either, it removes them.

use bytes::Bytes;
use polyarch_crdt::expiry::{self, NEVER};
use polyarch_crdt::{Record, Sibling};
use polyarch_model::api::Refusal;
use polyarch_model::api::commit::{Commit, KeyExpiry};
use polyarch_model::api::event::Event;
use polyarch_model::cluster::clocks::{SuspectClock, suspect_key};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::scan::ScanBudget;
use polyarch_model::storage::Storage;
use polyarch_redis::{Part, Place};

use crate::replica::write::edits::Writer;
use crate::replica::{Now, Replica};

/// A deadline that is further from the wrong clock is a date from a correct one.
const LIFETIME_MS_MAX: u64 = 20 * 365 * 86_400_000;
/// The new lifetime of a key that was written after its true deadline.
const RENEWAL_MS: u64 = 86_400_000;

impl<S: Storage> Replica<S> {
    /// Finishes this server's correction, if it has one. While the node cannot write, each tick tries again.
    pub(in crate::replica) fn finish_correction(&mut self, now: Now) {
        let Some(suspect) = self.catalog.clocks().suspect.get(&self.config.server_id).copied() else { return };
        let extended = self.extend_deadlines(suspect, now);
        self.writes.set_wall_ms(self.writes.time().at(now));
        let Ok(keys) = extended else { return };
        if keys > 0 && !self.writes.time().is_lost() {
            let step_ms = self.writes.wall_ms().saturating_sub(suspect.clock_ms);
            self.event(Event::DeadlinesExtended { keys, step_ms });
        }
        let key = suspect_key(self.config.server_id);
        // A storage failure is already reported, and no client waits for a response.
        let _ = self
            .plan_catalog(|editor| editor.system_deletes([key]))
            .and_then(|deletes| self.write_changes(now, |_, _| deletes));
        self.note_drain();
    }

    /// Returns the number of keys.
    fn extend_deadlines(&mut self, suspect: SuspectClock, now: Now) -> Result<u64, Refusal> {
        self.admission().check_extension()?;
        let mut keyspaces = self.catalog.schema().expiring().clone();
        keyspaces.retain(|id| self.catalog.kind(*id).is_some() && !self.catalog.certification().certifies(*id));
        keyspaces.iter().try_for_each(|keyspace| self.write_view().check_not_quiesced(*keyspace))?;
        // The writes must find the keys as the wrong clock has shown them.
        self.writes.set_wall_ms(suspect.clock_ms);
        keyspaces.into_iter().map(|keyspace| self.extend_keyspace(keyspace, suspect, now)).sum()
    }

    fn extend_keyspace(&mut self, keyspace: KeyspaceId, suspect: SuspectClock, now: Now) -> Result<u64, Refusal> {
        let prefix = if keyspace.is_redis() { Place::head(b"") } else { Bytes::new() };
        let mut after = None;
        let mut keys = 0;
        // The storage reports a page that it cannot read.
        while let Ok(page) = self.storage.page(keyspace, &prefix, after.as_deref(), ScanBudget::PAGE) {
            for (key, record) in &page.records {
                match self.extend_key(key, record, suspect, now) {
                    Ok(is_extended) => keys += u64::from(is_extended),
                    // One key must not hold back the others.
                    Err(_) => self.admission().check_extension()?,
                }
            }
            after = page.records.last().map(|(key, _)| key.key_bytes());
            if !page.is_full() {
                break;
            }
        }
        Ok(keys)
    }

    fn extend_key(
        &mut self,
        key: &RecordKey,
        record: &Record,
        suspect: SuspectClock,
        now: Now,
    ) -> Result<bool, Refusal> {
        let keyspace = key.keyspace();
        let field = if keyspace.is_redis() { Part::Ttl.path() } else { expiry::FIELD };
        let is_suspect = |one: &Sibling| one.dot.origin.server_id == self.config.server_id && one.hlc > suspect.since;
        let stated = record.siblings(&field.into());
        if stated.is_empty() || !record.fields().iter().any(|field| field.siblings().iter().any(is_suspect)) {
            return Ok(false);
        }
        let is_inherited = !stated.iter().any(is_suspect);
        let key = Bytes::copy_from_slice(&key.logical_key());
        let then_ms = suspect.clock_ms;
        let deadlines_ms = if keyspace.is_redis() {
            self.redis_deadline(keyspace, &key)?.map(|deadline_ms| (deadline_ms, deadline_ms))
        } else {
            Some(expiry::next_deadline(record, then_ms)).zip(expiry::deadline(record, then_ms))
        };
        let Some((first_ms, last_ms)) = deadlines_ms.filter(|(first_ms, _)| *first_ms != NEVER) else {
            return Ok(false);
        };
        let now_ms = self.writes.time().at(now);
        let extended_ms = |deadline_ms: u64| {
            if !is_inherited && deadline_ms <= suspect.since.millis().max(then_ms + LIFETIME_MS_MAX) {
                deadline_ms + now_ms.saturating_sub(then_ms)
            } else if deadline_ms <= now_ms {
                now_ms + RENEWAL_MS
            } else {
                deadline_ms
            }
        };
        // A key gets one deadline, which must not shorten the life of any value.
        let deadline_ms = match extended_ms(first_ms) {
            _ if self.writes.time().is_lost() => NEVER,
            unchanged_ms if unchanged_ms == first_ms => return Ok(false),
            deadline_ms => deadline_ms.max(extended_ms(last_ms)),
        };
        let ttl_ms = (deadline_ms != NEVER).then(|| deadline_ms - then_ms);
        let mut commit = Commit::default();
        commit.expiries.push(KeyExpiry { keyspace: keyspace.to_string(), key, ttl_ms });
        self.write_commit(commit, None, Writer::Application, now).map(|_| true)
    }
}
