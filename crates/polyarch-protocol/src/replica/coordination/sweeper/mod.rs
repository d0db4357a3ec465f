//! The sweeper, which deletes the records of dropped keyspaces, expired values, unused marks and positions, and old receipts.
//!
//! It writes ordinary deletes that name exact dots. Digests therefore stay equal, a concurrent write survives, and two
//! sweepers at once are harmless. The member that publishes bases sweeps. Scans run in the background and only propose
//! keys: the deletes are computed from the staged records.
//!
//! Before it deletes expired values the sweeper runs a barrier, and uses the earliest clock among the members. A member that
//! does not respond may still be extending deadlines, so it holds the sweep back for a [grace period](absences).
//!
//! [`Sweep`] is the state. A [`Sweeper`] borrows it with what it reads of the replica, and returns the next step. Only
//! [`steps`] has the whole replica, and carries that step out.
//!
//! The sweeper scans one page per tick, and up to 32 after pages with much garbage. It slows down if linked members
//! need more than a second to apply its deletes. It skips a keyspace until the first deadline of its forecast, or until
//! a write set that could add garbage. A late write to a dropped keyspace is applied, reported and swept.
//!
//! A long pass runs another barrier after two seconds, plus ten times the duration of the barrier, so that it does not
//! skip what has expired meanwhile.

mod absences;
mod age;
mod forecasts;
mod pace;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::document::{FieldWrite, elements};
use polyarch_crdt::{AppliedSet, Dot, Field, Record, expiry, seeded_bug};
use polyarch_model::api::admin::CoordinationCounters;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, WriteSet};

use super::Ids;
use crate::background_scan::{BackgroundScan, Found, Goal};
use crate::replica::peers::Peers;
use crate::replica::write::receipts::{RECEIPT_MS, receipt_ms};
use crate::replica::{CoordinationConfig, Now};
use crate::replication::call::MemberReport;
use absences::Absences;
use age::Ages;
use forecasts::Forecasts;
use pace::Pace;

/// How long the sweeper waits for the barrier, and for linked members to apply its previous deletes.
const WAIT_MS_MAX: u64 = 10_000;
/// How long a pass uses the result of a complete barrier, plus a multiple of the barrier's duration. With one barrier for a
/// whole pass, the sweeper would crawl over keys that have expired since, and delete none.
const HORIZON_MS: u64 = 2_000;
const HORIZON_PER_BARRIER_MS: u64 = 10;

/// What is left to sweep, and the current step.
#[derive(Debug, Default)]
pub(in crate::replica) struct Sweep {
    /// Dropped keyspaces that may have records.
    dirty: BTreeSet<KeyspaceId>,
    /// Dropped keyspaces whose scan failed. They become dirty again with the next pass.
    failed: BTreeSet<KeyspaceId>,
    /// Dropped keyspaces of which a late write was reported.
    reported: BTreeSet<KeyspaceId>,
    /// The expiring keyspaces that the current pass has not begun.
    pass: Vec<KeyspaceId>,
    next_pass_ms: u64,
    /// Whether there may be receipts.
    has_receipts: bool,
    ages: Ages,
    /// Also those of the certified databases, which the leader sweeps.
    pub(in crate::replica) forecasts: Forecasts,
    /// The result of the current pass's last barrier.
    horizon: Option<Horizon>,
    /// What this node had applied when that barrier started.
    reached: AppliedSet,
    /// When it started, by the wall clock.
    barrier_started_ms: u64,
    absences: Absences,
    job: Option<Job>,
    pace: Pace,
    /// The last write set of deletes, and until when the next step waits for linked members to apply it.
    last_write: Option<(Dot, u64)>,
}

#[derive(Debug, Clone, Copy)]
struct Horizon {
    /// The earliest clock among the members that responded.
    clock_ms: u64,
    /// The time by which a value must have expired.
    expired_by_ms: u64,
    /// When further garbage needs another barrier, by the wall clock.
    until_ms: u64,
    /// Whether every member has responded.
    is_complete: bool,
}

/// The sweep of one key range.
#[derive(Debug)]
struct Job {
    keyspace: KeyspaceId,
    range: Range,
    after: Option<RecordKey>,
    wait: Option<Wait>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Range {
    Dropped,
    /// The claims on conflicts of a dropped keyspace.
    DroppedClaims,
    /// The id marks of a dropped keyspace.
    DroppedMarks,
    Expiring,
    Receipts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    Scan(u64),
    Barrier,
}

/// What follows the scan of a page.
enum Next {
    /// Nothing until the next tick.
    Tick,
    /// A barrier, after which the page is scanned again.
    Barrier,
    /// The deletes of the page, and then [`Sweeper::finish_page`].
    Delete(Page),
}

/// The records of one scan that may have garbage.
struct Page {
    job: Job,
    keys: Vec<RecordKey>,
    /// Where the next page begins.
    next: Option<RecordKey>,
}

/// The state of the sweep, with the rest of the replica that it needs.
struct Sweeper<'a> {
    state: &'a mut Sweep,
    ids: &'a mut Ids,
    counters: &'a mut CoordinationCounters,
    config: &'a CoordinationConfig,
    catalog: &'a Catalog,
    peers: &'a Peers,
    applied: &'a AppliedSet,
    /// The time by which values expire on this node.
    wall_ms: u64,
}

impl Range {
    /// Whether its records become garbage with time, so that their deletion needs a barrier.
    fn is_timed(self) -> bool {
        matches!(self, Self::Expiring | Self::Receipts)
    }
}

impl Sweep {
    pub(super) fn new(catalog: &Catalog) -> Self {
        Self { dirty: catalog.schema().dropped().collect(), has_receipts: true, ..Self::default() }
    }

    pub(super) fn awaits(&self, scan: u64) -> bool {
        self.job.as_ref().is_some_and(|job| job.wait == Some(Wait::Scan(scan)))
    }

    pub(super) fn follow_drops(&mut self, before: &Catalog, after: &Catalog) {
        self.dirty.extend(after.schema().dropped().filter(|id| before.schema().dropped_name(*id).is_none()));
        self.forecasts.remove_dropped(after);
    }

    /// Notes the last change of a write set, which is where a receipt is.
    pub(in crate::replica) fn note_receipts(&mut self, last: Option<&Change>) {
        self.has_receipts |= last.is_some_and(|change| change.keyspace == KeyspaceId::RECEIPTS);
    }

    /// A snapshot can bring receipts, deadlines, and records of any dropped keyspace.
    pub(in crate::replica) fn note_snapshot(&mut self, catalog: &Catalog) {
        self.has_receipts = true;
        self.dirty.extend(catalog.schema().dropped());
        self.forecasts.clear();
    }

    /// Whether a job would start if this node did the cluster's background work.
    fn has_job_to_start(&self) -> bool {
        self.job.is_none() && !(self.dirty.is_empty() && self.pass.is_empty())
    }

    /// Starts the next job, or leaves the pass to the member that does the cluster's background work.
    fn start_job(&mut self, is_caretaker: bool) {
        if is_caretaker {
            self.job = self.next_job();
            self.pace = Pace::default();
        } else {
            self.pass.clear();
            self.absences.restart();
        }
    }

    fn next_job(&mut self) -> Option<Job> {
        let dropped = self.dirty.pop_first().map(|keyspace| (keyspace, Range::Dropped));
        let timed =
            |keyspace| (keyspace, if keyspace == KeyspaceId::RECEIPTS { Range::Receipts } else { Range::Expiring });
        let (keyspace, range) = dropped.or_else(|| self.pass.pop().map(timed))?;
        Some(Job { keyspace, range, after: None, wait: None })
    }

    /// The time by which a value must have expired to be deleted.
    fn expired_by_ms(&self) -> u64 {
        self.horizon.map_or(0, |horizon| horizon.expired_by_ms)
    }

    /// The expired values of a record, or else its unused marks and positions. A member that did not respond to the
    /// barrier may still have a change that needs a mark.
    fn timed_garbage(&self, record: &Record) -> Vec<FieldWrite> {
        let is_complete = self.horizon.is_some_and(|horizon| horizon.is_complete);
        let garbage = if is_complete { expiry::garbage } else { expiry::garbage_before_edits };
        let expired = garbage(record, self.expired_by_ms());
        if !expired.is_empty() {
            return expired;
        }
        elements::garbage(record, &|sibling| is_complete && self.reached.includes(sibling.dot))
    }

    /// Notes a write set of deletes, or with `None` that nothing was written.
    fn note_write(&mut self, dot: Option<Dot>, now: Now) {
        self.last_write = dot.map(|dot| (dot, now.mono_ms + WAIT_MS_MAX));
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.horizon.is_some_and(|horizon| horizon.expired_by_ms > horizon.clock_ms) {
            return Err("the sweeper would delete values that have not expired on every member");
        }
        let Some(job) = &self.job else { return Ok(()) };
        if job.wait == Some(Wait::Barrier) && (!job.range.is_timed() || self.horizon.is_some()) {
            return Err("the sweeper waits for a barrier that it does not need");
        }
        if (job.range == Range::Receipts) != (job.keyspace == KeyspaceId::RECEIPTS) {
            return Err("the sweeper confuses receipts with a keyspace");
        }
        Ok(())
    }
}

impl Sweeper<'_> {
    /// Schedules another sweep of the dropped keyspaces that a peer's write set put values into. Returns an event for the
    /// first late write of each.
    fn note_late_writes(&mut self, write_set: &WriteSet) -> Vec<Event> {
        if self.catalog.schema().dropped().len() == 0 || seeded_bug("late-writes-unswept") {
            return Vec::new();
        }
        let puts = write_set.changes.iter().filter(|change| change.effect.value().is_some());
        let mut late: BTreeSet<KeyspaceId> = puts.filter_map(data_keyspace).collect();
        late.retain(|keyspace| self.catalog.schema().dropped_name(*keyspace).is_some());
        self.counters.late_writes += u64::from(!late.is_empty());
        self.state.dirty.extend(&late);
        let unreported = late.into_iter().filter(|keyspace| self.state.reported.insert(*keyspace));
        unreported.map(|id| Event::LateWrite { keyspace: self.catalog.name_of(id), dot: write_set.dot }).collect()
    }

    /// Begins a pass over the keyspaces that may have garbage and the receipts, if the last one has ended long enough ago.
    fn begin_pass_if_due(&mut self, now: Now) {
        let state = &mut *self.state;
        if state.job.is_none() && state.pass.is_empty() && now.mono_ms >= state.next_pass_ms {
            let receipts = state.has_receipts.then_some(KeyspaceId::RECEIPTS);
            // The leader sweeps certified databases.
            let is_plain = |id: &KeyspaceId| {
                !self.catalog.certification().certifies_database(*id) || seeded_bug("plain-sweep-of-certified")
            };
            let expiring = self.catalog.schema().expiring().iter().copied().filter(is_plain);
            state.pass = expiring.filter(|id| state.forecasts.is_due(*id, self.wall_ms)).chain(receipts).collect();
            state.horizon = None;
            state.dirty.append(&mut state.failed);
            state.next_pass_ms = now.mono_ms + self.config.sweep_interval_ms;
        }
    }

    /// The scan of the job's next page, unless the job has to wait. `is_writable`: whether this node accepts writes.
    fn continue_job(&mut self, is_writable: bool, now: Now) -> Option<BackgroundScan> {
        let job = self.state.job.as_ref().filter(|job| job.wait.is_none())?;
        if !is_writable || self.is_quiesced(job) {
            // The other keyspaces must not wait for a quiesced one.
            self.state.job.take_if(|job| job.range == Range::Expiring);
            return None;
        }
        if !self.have_peers_followed(now) {
            return None;
        }
        self.state.pace.begin_step(now.mono_ms);
        self.scan_next_page()
    }

    fn is_quiesced(&self, job: &Job) -> bool {
        let keyspace = (job.range == Range::Expiring).then_some(job.keyspace);
        self.catalog.schema().quiesced_until(keyspace, self.wall_ms).is_some()
            || self.catalog.certification().is_converting(job.keyspace)
    }

    /// Whether linked members have applied the last deletes. Otherwise a large sweep would queue up on a slow link, ahead
    /// of this node's client writes.
    fn have_peers_followed(&self, now: Now) -> bool {
        self.state.last_write.is_none_or(|(dot, until_ms)| {
            now.mono_ms >= until_ms || self.peers.heartbeats().all(|heartbeat| heartbeat.applied.includes(dot))
        })
    }

    fn scan_next_page(&mut self) -> Option<BackgroundScan> {
        let job = self.state.job.as_mut()?;
        let id = self.ids.next();
        self.state.horizon.take_if(|horizon| self.wall_ms >= horizon.until_ms);
        let expired_by_ms = self.state.horizon.map_or(self.wall_ms, |horizon| horizon.expired_by_ms);
        job.wait = Some(Wait::Scan(id));
        let (keyspace, prefix, goal) = match job.range {
            Range::Dropped => (job.keyspace, Bytes::new(), Goal::Live),
            Range::DroppedClaims => (KeyspaceId::REVIEWS, job.keyspace.to_bytes().to_vec().into(), Goal::Live),
            Range::DroppedMarks => (KeyspaceId::IDS, job.keyspace.to_bytes().to_vec().into(), Goal::Live),
            Range::Receipts => {
                // Set again by the scan's result, or by the next receipt.
                self.state.has_receipts = false;
                (job.keyspace, Bytes::new(), Goal::Live)
            }
            Range::Expiring => (job.keyspace, Bytes::new(), Goal::Expired(expired_by_ms)),
        };
        let scan = BackgroundScan { id, keyspace, prefix, after: job.after.clone(), goal };
        self.state.forecasts.note_scan(&scan);
        Some(scan)
    }

    /// Takes the result of the job's scan, which is `None` if the records could not be read.
    fn take_page(&mut self, found: Option<Found>) -> Next {
        let state = &mut *self.state;
        let Some(mut job) = state.job.take() else { return Next::Tick };
        job.wait = None;
        // The clock was set back since the barrier.
        state.horizon.take_if(|horizon| self.wall_ms < horizon.clock_ms);
        let Some(Found::Keys(mut keys, mut next)) = found else {
            // An unreadable page must not block the other keyspaces. The next pass tries again.
            match job.range {
                Range::Expiring => {}
                Range::Receipts => state.has_receipts = true,
                Range::Dropped | Range::DroppedClaims | Range::DroppedMarks => state.failed.extend([job.keyspace]),
            }
            return Next::Tick;
        };
        if job.range == Range::Receipts {
            let now_ms = state.horizon.map_or(self.wall_ms, |horizon| horizon.clock_ms);
            keys.retain(|key| receipt_ms(key).is_some());
            state.has_receipts |= !keys.is_empty();
            let old = keys.partition_point(|key| receipt_ms(key) < Some(now_ms.saturating_sub(RECEIPT_MS)));
            next.take_if(|_| old < keys.len());
            keys.truncate(old);
        }
        if job.range.is_timed() && !keys.is_empty() && state.horizon.is_none() {
            state.job = Some(Job { wait: Some(Wait::Barrier), ..job });
            state.reached = self.applied.clone();
            state.barrier_started_ms = self.wall_ms;
            return Next::Barrier;
        }
        Next::Delete(Page { job, keys, next })
    }

    /// The deletes of a record's garbage.
    fn garbage(&mut self, record: &Record, range: Range) -> Vec<FieldWrite> {
        let (deletes, swept) = match range {
            Range::Expiring => (self.state.timed_garbage(record), &mut self.counters.swept_expired),
            Range::Receipts => (delete_all(record), &mut self.counters.swept_receipts),
            Range::Dropped | Range::DroppedClaims | Range::DroppedMarks => {
                (delete_all(record), &mut self.counters.swept_dropped)
            }
        };
        *swept += u64::from(!deletes.is_empty());
        deletes
    }

    /// Moves past a page, or repeats it unless it `is_swept`. Returns a scan that does not wait for the next tick.
    fn finish_page(&mut self, Page { job, keys, next }: Page, is_swept: bool, now: Now) -> Option<BackgroundScan> {
        if job.range.is_timed() {
            self.state.next_pass_ms = now.mono_ms + self.config.sweep_interval_ms;
        }
        let continues = job.range == Range::Expiring && self.state.pace.finish_page(keys.len(), now.mono_ms);
        self.state.job = match (is_swept, next, job.range) {
            (false, ..) => Some(job),
            (true, Some(next), _) => Some(Job { after: Some(next), ..job }),
            (true, None, Range::Dropped) => Some(Job { range: Range::DroppedClaims, after: None, ..job }),
            (true, None, Range::DroppedClaims) => Some(Job { range: Range::DroppedMarks, after: None, ..job }),
            (true, None, _) => None,
        };
        // These ranges are usually empty, and a tick for each would triple the time per dropped keyspace.
        let is_short =
            |job: &Job| job.after.is_none() && matches!(job.range, Range::DroppedClaims | Range::DroppedMarks);
        if is_swept && (continues || self.state.job.as_ref().is_some_and(is_short)) {
            return self.scan_next_page();
        }
        None
    }

    /// Takes the result of the barrier, to which the `missing` members have not responded.
    fn take_reports(&mut self, reports: &[MemberReport], missing: &[u32], now: Now) {
        let is_complete = missing.is_empty();
        let clock_ms = if seeded_bug("sweep-by-own-clock") {
            self.wall_ms
        } else {
            reports.iter().map(|report| report.clock_ms).min().unwrap_or(0)
        };
        let grace_ms = if seeded_bug("sweep-without-grace") { 0 } else { self.config.expiry_grace_ms };
        let duration_ms = self.wall_ms.saturating_sub(self.state.barrier_started_ms);
        // Another barrier would wait for the missing member again.
        let until_ms =
            if is_complete { self.wall_ms + HORIZON_MS + HORIZON_PER_BARRIER_MS * duration_ms } else { u64::MAX };
        let mut expired_by_ms = self.state.absences.note_barrier(reports, missing, clock_ms, grace_ms, now);
        // Such a member will extend its deadlines, however long ago they seem to have passed.
        for (server_id, suspect) in &self.catalog.clocks().suspect {
            if self.catalog.member(*server_id).is_some_and(|member| !member.status.has_left()) {
                expired_by_ms = expired_by_ms.min(suspect.clock_ms);
            }
        }
        self.state.horizon = Some(Horizon { clock_ms, expired_by_ms, until_ms, is_complete });
        if let Some(job) = &mut self.state.job {
            job.wait = None;
        }
    }
}

/// The client keyspace that a change writes to, whose conflicts it claims, or whose ids it reserves.
fn data_keyspace(change: &Change) -> Option<KeyspaceId> {
    match change.keyspace {
        KeyspaceId::REVIEWS | KeyspaceId::IDS => RecordKey::from_bytes(&change.key).map(|key| key.keyspace()),
        keyspace => Some(keyspace),
    }
}

fn delete_all(record: &Record) -> Vec<FieldWrite> {
    let delete = |field: &Field| FieldWrite {
        path: field.path().clone(),
        supersedes: field.siblings().iter().map(|sibling| sibling.dot).collect(),
        put: None,
    };
    record.fields().iter().filter(|field| !field.siblings().is_empty()).map(delete).collect()
}
