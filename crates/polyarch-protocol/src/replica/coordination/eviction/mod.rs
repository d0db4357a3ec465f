//! Eviction, which keeps Redis databases within their size limits.
//!
//! The member that sweeps also evicts. One scan *measures* a database, and samples its bytes by the time of each key's last
//! write. Above the limit, a second scan *chooses* the keys up to a cutoff, and ordinary deletes remove them. They name
//! exact dots, so a concurrent write survives and no barrier is needed.
//!
//! The scans are not those of the sweeper, whose pace suits expired keys: they are hidden already, and can wait.

mod sample;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::admin::EvictionView;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::Change;
use polyarch_redis::Place;

use super::Ids;
use crate::background_scan::{BackgroundScan, Found, Goal};
use crate::replica::redis::{Evicted, Victims};
use crate::size_scan::Recency;
use sample::Sample;

/// An eviction leaves one part in this many of the limit free.
const HEADROOM_DIVISOR: u64 = 10;
/// The pause after a measurement, as a multiple of its duration.
const PAUSE_FACTOR: u64 = 20;
const PAUSE_MS_MIN: u64 = 2_000;
/// The pause after a failure.
const RETRY_MS: u64 = 10_000;
/// How long a database must be above its limit for the alarm.
const ALARM_AFTER_MS: u64 = 60_000;
/// An upper bound of what a change adds to a record in addition to its key and value.
const CHANGE_BYTES: usize = 64;
/// The scan waits while this many keys are chosen and not deleted.
const CHOSEN_MAX: usize = 16_384;
/// The batches of deletes that linked members need not have applied. More would delay client writes on a slow link.
const UNAPPLIED_MAX: usize = 8;
/// How long a batch counts towards that limit.
const UNAPPLIED_MS_MAX: u64 = 10_000;

/// The sizes of the databases with a limit, and the current step.
#[derive(Debug, Default)]
pub(in crate::replica) struct Eviction {
    /// Empty unless this node evicts.
    databases: BTreeMap<KeyspaceId, Database>,
    job: Option<Job>,
    /// The time by which the job counts keys as expired, in Unix milliseconds.
    expiry_ms: u64,
    /// Batches of deletes, each with the time until which it can hold up later ones.
    unapplied: VecDeque<(Dot, u64)>,
    evicted_keys: u64,
}

#[derive(Debug, Default)]
struct Database {
    limit: u64,
    /// The result of the last measurement.
    bytes: Option<u64>,
    /// An upper bound of its growth since that measurement began. Deletes count too, so that they cause another.
    changed_bytes: u64,
    pause_until_ms: u64,
    /// The first of the latest measurements that were all above the limit.
    above_since_ms: Option<u64>,
    is_alarm: bool,
}

#[derive(Debug)]
struct Job {
    keyspace: KeyspaceId,
    scan: Scan,
    phase: Phase,
}

#[derive(Debug)]
enum Scan {
    /// The page after this key is next.
    Due(Option<RecordKey>),
    Running(u64),
    Ended,
}

#[derive(Debug)]
enum Phase {
    Measure { sample: Sample, started_ms: u64 },
    Evict { cutoff: Recency, victims: Victims },
}

impl Database {
    /// A database that does not change is not scanned, and one that may have outgrown its headroom has no pause.
    fn is_due(&self, now_ms: u64) -> bool {
        let is_rested = now_ms >= self.pause_until_ms;
        let Some(bytes) = self.bytes else { return is_rested };
        if self.changed_bytes > self.limit / HEADROOM_DIVISOR && bytes.saturating_add(self.changed_bytes) > self.limit {
            return true;
        }
        is_rested && (self.changed_bytes > 0 || bytes > self.limit)
    }

    /// Returns whether the alarm begins.
    fn note_size(&mut self, bytes: u64, started_ms: u64, now_ms: u64) -> bool {
        let was_alarm = self.is_alarm;
        self.bytes = Some(bytes);
        self.pause_until_ms = now_ms + PAUSE_MS_MIN.max((now_ms - started_ms) * PAUSE_FACTOR);
        self.above_since_ms = (bytes > self.limit).then(|| self.above_since_ms.unwrap_or(now_ms));
        self.is_alarm = self.above_since_ms.is_some_and(|since_ms| now_ms >= since_ms + ALARM_AFTER_MS);
        self.is_alarm && !was_alarm
    }

    fn alarm(&self, keyspace: String) -> Event {
        Event::DatabaseOverLimit { keyspace, bytes: self.bytes.unwrap_or(0), limit_bytes: self.limit }
    }
}

impl Eviction {
    pub(super) fn awaits(&self, scan: u64) -> bool {
        self.job.as_ref().is_some_and(|job| matches!(job.scan, Scan::Running(id) if id == scan))
    }

    /// Counts the changes of a write set that was applied.
    pub(in crate::replica) fn note_changes(&mut self, changes: &[Change]) {
        if self.databases.is_empty() {
            return;
        }
        for change in changes {
            if let Some(database) = self.databases.get_mut(&change.keyspace) {
                let bytes = CHANGE_BYTES + change.key.len() + change.effect.value().map_or(0, Bytes::len);
                database.changed_bytes = database.changed_bytes.saturating_add(bytes as u64);
            }
        }
    }

    /// A snapshot can bring any number of keys.
    pub(in crate::replica) fn note_snapshot(&mut self) {
        self.databases.values_mut().for_each(|database| database.changed_bytes = u64::MAX);
    }

    /// A database whose limit has changed starts again.
    fn follow_limits(&mut self, limits: &BTreeMap<KeyspaceId, u64>) {
        self.databases.retain(|id, database| limits.get(id) == Some(&database.limit));
        if self.job.as_ref().is_some_and(|job| !self.databases.contains_key(&job.keyspace)) {
            self.cancel_job();
        }
        for (id, limit) in limits {
            self.databases.entry(*id).or_insert_with(|| Database { limit: *limit, ..Database::default() });
        }
    }

    /// Ends the job, except for a collection of which it has deleted a part.
    fn cancel_job(&mut self) {
        match &mut self.job {
            Some(Job { scan, phase: Phase::Evict { victims, .. }, .. }) if victims.is_begun => {
                victims.heads.truncate(1);
                *scan = Scan::Ended;
            }
            _ => self.job = None,
        }
    }

    /// Begins to measure the due database whose pause ended first, or leaves that to the member that sweeps.
    fn start_job(&mut self, is_caretaker: bool, now_ms: u64) {
        if !is_caretaker {
            return self.databases.clear();
        }
        let due = self.databases.iter_mut().filter(|(_, database)| database.is_due(now_ms));
        let Some((keyspace, database)) = due.min_by_key(|(_, database)| database.pause_until_ms) else { return };
        database.changed_bytes = 0;
        let phase = Phase::Measure { sample: Sample::default(), started_ms: now_ms };
        self.job = Some(Job { keyspace: *keyspace, scan: Scan::Due(None), phase });
    }

    /// The scan of the job's next page, unless the job has to wait.
    fn next_scan(&mut self, ids: &mut Ids) -> Option<BackgroundScan> {
        let Job { keyspace, scan, phase } = self.job.as_mut()?;
        let Scan::Due(after) = scan else { return None };
        let (prefix, goal) = match phase {
            Phase::Measure { .. } => (Bytes::new(), Goal::Sizes(self.expiry_ms)),
            Phase::Evict { victims, .. } if victims.heads.len() >= CHOSEN_MAX => return None,
            Phase::Evict { cutoff, .. } => (Place::head(b""), Goal::Evictable(*cutoff, self.expiry_ms)),
        };
        let next = BackgroundScan { id: ids.next(), keyspace: *keyspace, prefix, after: after.take(), goal };
        *scan = Scan::Running(next.id);
        Some(next)
    }

    /// Takes the result of the job's scan, which is `None` if the records could not be read. Returns an alarm that begins.
    fn take_page(
        &mut self,
        found: Option<Found>,
        catalog: &Catalog,
        applied: &AppliedSet,
        now_ms: u64,
    ) -> Option<Event> {
        let job = self.job.as_mut()?;
        let next = match (&mut job.phase, found) {
            (Phase::Measure { sample, .. }, Some(Found::Sizes(sizes, next))) => {
                sizes.into_iter().for_each(|(recency, bytes)| sample.add(recency, bytes));
                next
            }
            (Phase::Evict { victims, .. }, Some(Found::Keys(heads, next))) => {
                victims.heads.extend(heads);
                next
            }
            _ => {
                self.fail_job(now_ms);
                return None;
            }
        };
        job.scan = next.map_or(Scan::Ended, |next| Scan::Due(Some(next)));
        if matches!(job, Job { scan: Scan::Ended, phase: Phase::Measure { .. }, .. }) {
            return self.finish_measurement(catalog, applied, now_ms);
        }
        None
    }

    fn finish_measurement(&mut self, catalog: &Catalog, applied: &AppliedSet, now_ms: u64) -> Option<Event> {
        let Job { keyspace, phase: Phase::Measure { sample, started_ms }, .. } = self.job.take()? else { return None };
        let database = self.databases.get_mut(&keyspace)?;
        let bytes = sample.bytes();
        let alarm_begins = database.note_size(bytes, started_ms, now_ms);
        if bytes > database.limit
            && let Some(cutoff) = sample.cutoff(bytes - database.limit + database.limit / HEADROOM_DIVISOR)
        {
            let phase = Phase::Evict { cutoff, victims: Victims { seen: applied.clone(), ..Victims::default() } };
            self.job = Some(Job { keyspace, scan: Scan::Due(Some(before_heads(keyspace))), phase });
        }
        alarm_begins.then(|| database.alarm(catalog.name_of(keyspace)))
    }

    /// The database is measured again after a pause.
    fn fail_job(&mut self, now_ms: u64) {
        if let Some(database) = self.job.take().and_then(|job| self.databases.get_mut(&job.keyspace)) {
            database.changed_bytes = 1;
            database.pause_until_ms = now_ms + RETRY_MS;
        }
    }

    /// The database that the job deletes from.
    fn evicting(&self) -> Option<KeyspaceId> {
        self.job.as_ref().filter(|job| matches!(job.phase, Phase::Evict { .. })).map(|job| job.keyspace)
    }

    /// The keys for the next batch, unless the job has to wait. `is_applied`: whether linked members have a write set.
    fn victims(&mut self, is_applied: impl Fn(Dot) -> bool, now_ms: u64) -> Option<&mut Victims> {
        self.unapplied.retain(|(dot, until_ms)| now_ms < *until_ms && !is_applied(*dot));
        match &mut self.job.as_mut()?.phase {
            Phase::Evict { victims, .. } if self.unapplied.len() < UNAPPLIED_MAX => Some(victims),
            _ => None,
        }
    }

    /// Takes the result of a batch, with the victims that are left.
    fn finish_batch(&mut self, Evicted { keys, dot }: Evicted, left: Victims, now_ms: u64) {
        self.evicted_keys += keys;
        self.unapplied.extend(dot.map(|dot| (dot, now_ms + UNAPPLIED_MS_MAX)));
        let Some(Job { keyspace, scan, phase: Phase::Evict { victims, .. } }) = &mut self.job else { return };
        *victims = left;
        if dot.is_some()
            && let Some(database) = self.databases.get_mut(keyspace)
        {
            // The next measurement shows whether this was enough.
            database.pause_until_ms = now_ms;
        }
        if victims.heads.is_empty() && matches!(scan, Scan::Ended) {
            self.job = None;
        }
    }

    pub(in crate::replica) fn alarms(&self, catalog: &Catalog) -> Vec<Event> {
        let alarming = self.databases.iter().filter(|(_, database)| database.is_alarm);
        alarming.map(|(id, database)| database.alarm(catalog.name_of(*id))).collect()
    }

    pub(super) fn view(&self, catalog: &Catalog) -> EvictionView {
        let size = |(id, database): (&KeyspaceId, &Database)| Some((catalog.name_of(*id), database.bytes?));
        let mut view = EvictionView::default();
        view.limits = catalog.size_limits().iter().map(|(id, limit)| (catalog.name_of(*id), *limit)).collect();
        view.sizes = self.databases.iter().filter_map(size).collect();
        view.evicted_keys = self.evicted_keys;
        view
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.databases.values().any(|database| database.is_alarm && database.bytes <= Some(database.limit)) {
            return Err("a database within its size limit has an alarm");
        }
        match &self.job {
            Some(Job { scan: Scan::Ended, phase: Phase::Measure { .. }, .. }) => Err("a measurement has no next step"),
            Some(Job { phase: Phase::Evict { victims, .. }, .. }) if victims.is_begun && victims.heads.is_empty() => {
                Err("eviction has lost a collection of which it deleted a part")
            }
            _ => Ok(()),
        }
    }
}

/// A key after all hash fields and before the first head. The prefix of heads is itself the head of the empty key.
fn before_heads(keyspace: KeyspaceId) -> RecordKey {
    RecordKey::new(keyspace, &[Place::head(b"")[0] - 1])
}
