//! The sweeper, which deletes the records of dropped keyspaces, absent keys, expired values, unused marks and positions,
//! and old receipts.
//!
//! It writes ordinary deletes that name exact dots. Digests therefore stay equal, a concurrent write survives, and two
//! sweepers at once are harmless. The member that publishes bases sweeps. Scans run in the background and only propose
//! keys: the deletes are computed from the staged records.
//!
//! Before it deletes markers or expired values, the sweeper runs a barrier with the members that it can reach. It deletes only
//! what each member has confirmed in some barrier, unless that member [cannot have the key](absences).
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
use polyarch_crdt::{AppliedSet, Dot, seeded_bug};
use polyarch_model::api::admin::CoordinationCounters;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, WriteSet};

use super::{Ids, writing_members};
use crate::background_scan::{BackgroundScan, Found, GarbageSearch, Goal};
use crate::horizon::Holds;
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
    /// The ranges that the current pass has not begun.
    pass: Vec<(KeyspaceId, Range)>,
    next_pass_ms: u64,
    /// Whether there may be receipts.
    has_receipts: bool,
    ages: Ages,
    /// Also those of the certified databases, which the leader sweeps.
    pub(in crate::replica) forecasts: Forecasts,
    /// The result of the current pass's last barrier.
    barrier: Option<BarrierResult>,
    /// What this node had applied when the running barrier started.
    reached: AppliedSet,
    /// When it started, by the wall clock.
    barrier_started_ms: u64,
    absences: Absences,
    job: Option<Job>,
    pace: Pace,
    /// The last write set of deletes, and until when the next step waits for linked members to apply it.
    last_write: Option<(Dot, u64)>,
}

#[derive(Debug, Clone)]
struct BarrierResult {
    /// The earliest clock among the members that responded.
    clock_ms: u64,
    /// When further garbage needs another barrier, by the wall clock.
    until_ms: u64,
    /// The members that were reachable, and have not responded.
    missing: Vec<u32>,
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
    /// The keys of an expiring keyspace that its forecast remembers.
    Marked,
    Receipts,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Wait {
    Scan(u64),
    /// The scan that lists the keys for these absences.
    List(u64, Vec<(u32, Dot)>),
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
    server_id: u32,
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
        self.is_of_keys() || self == Self::Receipts
    }

    /// Whether it has the keys of a keyspace that clients use.
    fn is_of_keys(self) -> bool {
        matches!(self, Self::Expiring | Self::Marked)
    }
}

impl Sweep {
    pub(super) fn new(catalog: &Catalog) -> Self {
        Self { dirty: catalog.schema().dropped().collect(), has_receipts: true, ..Self::default() }
    }

    pub(super) fn awaits(&self, scan: u64) -> bool {
        self.job.as_ref().is_some_and(|job| matches!(job.wait, Some(Wait::Scan(id) | Wait::List(id, _)) if id == scan))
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
        }
    }

    fn next_job(&mut self) -> Option<Job> {
        let dropped = self.dirty.pop_first().map(|keyspace| (keyspace, Range::Dropped));
        let (keyspace, range) = dropped.or_else(|| self.pass.pop())?;
        Some(Job { keyspace, range, after: None, wait: None })
    }

    /// Notes a write set of deletes, or with `None` that nothing was written.
    fn note_write(&mut self, dot: Option<Dot>, now: Now) {
        self.last_write = dot.map(|dot| (dot, now.mono_ms + WAIT_MS_MAX));
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        let Some(job) = &self.job else { return Ok(()) };
        if job.wait == Some(Wait::Barrier) && (!job.range.is_timed() || self.barrier.is_some()) {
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

    /// The members that can have writes, and to which this node has no route.
    fn unreachable(&self) -> BTreeSet<u32> {
        let mut members = writing_members(self.catalog, self.server_id);
        members.retain(|member| *member != self.server_id && !self.peers.has_route(self.server_id, *member));
        members
    }

    /// The members from which another barrier of this pass would get no response.
    fn away(&self) -> BTreeSet<u32> {
        let mut away = self.unreachable();
        away.extend(self.state.barrier.iter().flat_map(|barrier| &barrier.missing));
        away.retain(|_| !seeded_bug("sweep-without-grace"));
        away
    }

    /// What all members hold back in a keyspace.
    fn holds(&self, keyspace: KeyspaceId) -> Holds {
        let mut members = writing_members(self.catalog, self.server_id);
        if seeded_bug("sweep-without-grace") {
            members = [self.server_id].into();
        }
        self.state.absences.holds(&members, keyspace, self.catalog.schema())
    }

    /// Begins a pass over the keyspaces that may have garbage and the receipts, if the last one has ended long enough ago.
    /// Returns whether it has.
    fn begin_pass_if_due(&mut self, now: Now) -> bool {
        if self.state.job.is_some() || !self.state.pass.is_empty() || now.mono_ms < self.state.next_pass_ms {
            return false;
        }
        let unreachable = self.unreachable();
        let schema = self.catalog.schema();
        let state = &mut *self.state;
        state.absences.note_unreachable(&unreachable, schema, now);
        state.forecasts.release(state.absences.fingerprint(&unreachable, schema));
        // The leader sweeps certified databases.
        let is_plain = |id: &KeyspaceId| {
            !self.catalog.certification().certifies_database(*id) || seeded_bug("plain-sweep-of-certified")
        };
        for keyspace in schema.swept().filter(is_plain) {
            if state.forecasts.is_due(keyspace, self.wall_ms) {
                state.pass.push((keyspace, Range::Expiring));
            } else if state.forecasts.has_marked(keyspace) {
                state.pass.push((keyspace, Range::Marked));
            }
        }
        state.pass.extend(state.has_receipts.then_some((KeyspaceId::RECEIPTS, Range::Receipts)));
        state.barrier = None;
        state.dirty.append(&mut state.failed);
        state.next_pass_ms = now.mono_ms + self.config.sweep_interval_ms;
        true
    }

    /// The recorded absences for which the job's keyspace has no list.
    fn unlisted(&self) -> Vec<(u32, Dot)> {
        let schema = self.catalog.schema();
        let job = self.state.job.as_ref().filter(|job| job.range.is_of_keys() && !schema.absent().is_empty());
        job.map(|job| self.state.absences.unlisted(&self.unreachable(), job.keyspace, schema)).unwrap_or_default()
    }

    /// Lets the job wait for a barrier if it has to list keys, and returns whether it does.
    fn awaits_barrier_for_list(&mut self) -> bool {
        let is_idle = self.state.job.as_ref().is_some_and(|job| job.wait.is_none());
        let is_needed = is_idle && self.unlisted().iter().any(|(_, record)| !self.state.absences.can_list(*record));
        if is_needed {
            self.await_barrier();
        }
        is_needed
    }

    fn await_barrier(&mut self) {
        let state = &mut *self.state;
        state.job.iter_mut().for_each(|job| job.wait = Some(Wait::Barrier));
        state.barrier = None;
        state.reached = self.applied.clone();
        state.barrier_started_ms = self.wall_ms;
    }

    /// The scan of the job's next page, unless the job has to wait. `is_writable`: whether this node accepts writes.
    fn continue_job(&mut self, is_writable: bool, now: Now) -> Option<BackgroundScan> {
        let job = self.state.job.as_ref().filter(|job| job.wait.is_none())?;
        if !is_writable || self.is_quiesced(job) {
            // The other keyspaces must not wait for a quiesced one.
            self.state.job.take_if(|job| job.range.is_of_keys());
            return None;
        }
        if !self.have_peers_followed(now) {
            return None;
        }
        self.state.pace.begin_step(now.mono_ms);
        self.scan_next_page()
    }

    fn is_quiesced(&self, job: &Job) -> bool {
        let keyspace = job.range.is_of_keys().then_some(job.keyspace);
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
        let id = self.ids.next();
        self.state.barrier.take_if(|barrier| self.wall_ms >= barrier.until_ms);
        let mut unlisted = self.unlisted();
        unlisted.retain(|(_, record)| self.state.absences.can_list(*record));
        let away = self.away();
        let job = self.state.job.as_mut()?;
        if !unlisted.is_empty() {
            job.wait = Some(Wait::List(id, unlisted));
            return Some(BackgroundScan {
                id,
                keyspace: job.keyspace,
                prefix: Bytes::new(),
                after: None,
                goal: Goal::Keys,
            });
        }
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
            Range::Expiring | Range::Marked => {
                let now_ms = self.state.barrier.as_ref().map_or(self.wall_ms, |barrier| barrier.clock_ms);
                let holds = self.state.absences.holds(&away, job.keyspace, self.catalog.schema());
                let forecasts = &mut self.state.forecasts;
                let only =
                    (job.range == Range::Marked).then(|| forecasts.take_marked(job.keyspace, job.after.as_ref()));
                (job.keyspace, Bytes::new(), Goal::Garbage(GarbageSearch { now_ms, holds, only }))
            }
        };
        let scan = BackgroundScan { id, keyspace, prefix, after: job.after.clone(), goal };
        self.state.forecasts.note_scan(&scan, self.state.absences.fingerprint(&away, self.catalog.schema()));
        Some(scan)
    }

    /// Takes the result of the job's scan, which is `None` if the records could not be read. `is_held`: whether a
    /// member that is away holds back garbage of the page.
    fn take_page(&mut self, found: Option<Found>, is_held: bool) -> Next {
        let state = &mut *self.state;
        let Some(mut job) = state.job.take() else { return Next::Tick };
        if let (Some(Wait::List(_, absences)), Some(Found::List(list))) = (job.wait.take(), &found) {
            state.absences.note_list(&absences, job.keyspace, list);
            state.job = Some(job);
            return Next::Tick;
        }
        // The clock was set back since the barrier.
        state.barrier.take_if(|barrier| self.wall_ms < barrier.clock_ms);
        let Some(Found::Keys(mut keys, mut next)) = found else {
            // An unreadable page must not block the other keyspaces. The next pass tries again.
            match job.range {
                Range::Expiring | Range::Marked => {}
                Range::Receipts => state.has_receipts = true,
                Range::Dropped | Range::DroppedClaims | Range::DroppedMarks => state.failed.extend([job.keyspace]),
            }
            return Next::Tick;
        };
        if job.range == Range::Receipts {
            let now_ms = state.barrier.as_ref().map_or(self.wall_ms, |barrier| barrier.clock_ms);
            keys.retain(|key| receipt_ms(key).is_some());
            state.has_receipts |= !keys.is_empty();
            let old = keys.partition_point(|key| receipt_ms(key) < Some(now_ms.saturating_sub(RECEIPT_MS)));
            next.take_if(|_| old < keys.len());
            keys.truncate(old);
        }
        if job.range.is_of_keys() && !job.keyspace.is_redis() {
            state.forecasts.mark(job.keyspace, &keys);
        }
        // The present members confirm held garbage too, because one of them may be away when the other returns.
        if job.range.is_timed() && (is_held || !keys.is_empty()) && state.barrier.is_none() {
            state.job = Some(job);
            self.await_barrier();
            return Next::Barrier;
        }
        Next::Delete(Page { job, keys, next })
    }

    /// Counts a record that has lost garbage.
    fn count_swept(&mut self, range: Range) {
        let swept = match range {
            Range::Expiring | Range::Marked => &mut self.counters.swept_expired,
            Range::Receipts => &mut self.counters.swept_receipts,
            Range::Dropped | Range::DroppedClaims | Range::DroppedMarks => &mut self.counters.swept_dropped,
        };
        *swept += 1;
    }

    /// Moves past a page, or repeats it unless it `is_swept`. Returns a scan that does not wait for the next tick.
    fn finish_page(&mut self, Page { job, keys, next }: Page, is_swept: bool, now: Now) -> Option<BackgroundScan> {
        if job.range.is_timed() {
            self.state.next_pass_ms = now.mono_ms + self.config.sweep_interval_ms;
        }
        let continues = job.range.is_of_keys() && self.state.pace.finish_page(keys.len(), now.mono_ms);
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
    fn take_reports(&mut self, reports: &[MemberReport], missing: &[u32]) {
        let clock_ms = if seeded_bug("sweep-by-own-clock") {
            self.wall_ms
        } else {
            reports.iter().map(|report| report.clock_ms).min().unwrap_or(0)
        };
        let duration_ms = self.wall_ms.saturating_sub(self.state.barrier_started_ms);
        // Another barrier would wait for the missing member again.
        let until_ms = if missing.is_empty() {
            self.wall_ms + HORIZON_MS + HORIZON_PER_BARRIER_MS * duration_ms
        } else {
            u64::MAX
        };
        let mut expired_by_ms = clock_ms;
        // Such a member will extend its deadlines, however long ago they seem to have passed.
        for (server_id, suspect) in &self.catalog.clocks().suspect {
            if self.catalog.member(*server_id).is_some_and(|member| !member.status.has_left()) {
                expired_by_ms = expired_by_ms.min(suspect.clock_ms);
            }
        }
        let responded = reports.iter().map(|report| report.server_id);
        self.state.absences.note_barrier(responded, std::mem::take(&mut self.state.reached), expired_by_ms);
        self.state.barrier = Some(BarrierResult { clock_ms, until_ms, missing: missing.to_vec() });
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
