//! The sweeper, which deletes the records of dropped keyspaces, expired values and old receipts.
//!
//! It writes ordinary deletes that name exact dots. Digests therefore stay equal, a concurrent write survives, and two
//! sweepers at once are harmless. The member that publishes bases sweeps. Scans run in the background and only propose
//! keys: the deletes are computed from the staged records.
//!
//! Before it deletes expired values the sweeper runs a barrier, and uses the earliest clock among the members. If a member
//! does not respond, it may still be extending deadlines, so values stay for a grace period after their deadline.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::document::FieldWrite;
use polyarch_crdt::{AppliedSet, Dot, Field, Record, expiry, seeded_bug};

use super::barrier::Purpose;
use crate::api::event::Event;
use crate::background_scan::{BackgroundScan, Found, Goal};
use crate::cluster::catalog::Catalog;
use crate::cluster::level::Feature;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::model::write_set::{Change, WriteSet};
use crate::replica::write::receipts::{RECEIPT_MS, receipt_ms};
use crate::replica::write::sizes::change_bytes;
use crate::replica::{Now, Output, Replica};
use crate::replication::call::{MemberReport, Report};
use crate::storage::Storage;

/// How long the sweeper waits for the barrier, and for linked members to apply its previous deletes.
const WAIT_MS_MAX: u64 = 10_000;
/// The size at which a write set of deletes ends.
const WRITE_SET_BYTES: usize = 256 << 10;

/// What is left to sweep, and the current step.
#[derive(Debug, Default)]
pub(super) struct Sweeper {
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
    /// The result of the current pass's barrier.
    horizon: Option<Horizon>,
    /// What this node had applied when that barrier started.
    reached: AppliedSet,
    job: Option<Job>,
    /// The last write set of deletes, and until when the next step waits for linked members to apply it.
    last_write: Option<(Dot, u64)>,
}

#[derive(Debug, Clone, Copy)]
struct Horizon {
    /// The earliest clock among the members that responded.
    clock_ms: u64,
    /// The time by which a value must have expired.
    expired_by_ms: u64,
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

impl Sweeper {
    pub(super) fn new(catalog: &Catalog) -> Self {
        Self {
            dirty: catalog.schema().dropped().collect(),
            has_receipts: catalog.schema().supports(Feature::Idempotency),
            ..Self::default()
        }
    }

    pub(super) fn awaits(&self, scan: u64) -> bool {
        self.job.as_ref().is_some_and(|job| job.wait == Some(Wait::Scan(scan)))
    }

    pub(super) fn follow_drops(&mut self, before: &Catalog, after: &Catalog) {
        self.dirty.extend(after.schema().dropped().filter(|id| before.schema().dropped_name(*id).is_none()));
    }

    fn next_job(&mut self) -> Option<Job> {
        let dropped = self.dirty.pop_first().map(|keyspace| (keyspace, Range::Dropped));
        let timed =
            |keyspace| (keyspace, if keyspace == KeyspaceId::RECEIPTS { Range::Receipts } else { Range::Expiring });
        let (keyspace, range) = dropped.or_else(|| self.pass.pop().map(timed))?;
        Some(Job { keyspace, range, after: None, wait: None })
    }
}

impl<S: Storage> Replica<S> {
    /// Schedules another sweep of the dropped keyspaces that a peer's write set put values into.
    pub(in crate::replica) fn note_late_writes(&mut self, write_set: &WriteSet) {
        if self.catalog.schema().dropped().len() == 0 || seeded_bug("late-writes-unswept") {
            return;
        }
        let puts = write_set.changes.iter().filter(|change| change.effect.value().is_some());
        let mut late: BTreeSet<KeyspaceId> = puts.filter_map(data_keyspace).collect();
        late.retain(|keyspace| self.catalog.schema().dropped_name(*keyspace).is_some());
        self.coordination.counters.late_writes += u64::from(!late.is_empty());
        for keyspace in late {
            self.coordination.sweeper.dirty.insert(keyspace);
            if self.coordination.sweeper.reported.insert(keyspace) {
                self.event(Event::LateWrite { keyspace: self.catalog.name_of(keyspace), dot: write_set.dot });
            }
        }
    }

    /// Notes the last change of a write set, which is where a receipt is.
    pub(in crate::replica) fn note_receipts(&mut self, last: Option<&Change>) {
        self.coordination.sweeper.has_receipts |= last.is_some_and(|change| change.keyspace == KeyspaceId::RECEIPTS);
    }

    /// A snapshot can bring receipts, and records of any dropped keyspace.
    pub(in crate::replica) fn note_snapshot_for_sweeper(&mut self) {
        self.coordination.sweeper.has_receipts = self.catalog.schema().supports(Feature::Idempotency);
        self.coordination.sweeper.dirty.extend(self.catalog.schema().dropped());
    }

    /// Takes the next step: at most one page of records per tick.
    pub(super) fn tick_sweeper(&mut self, now: Now) {
        let (sweeper, schema) = (&mut self.coordination.sweeper, self.catalog.schema());
        if sweeper.job.is_none() && sweeper.pass.is_empty() && now.mono_ms >= sweeper.next_pass_ms {
            let receipts = sweeper.has_receipts.then_some(KeyspaceId::RECEIPTS);
            (sweeper.pass, sweeper.horizon) = (schema.expiring().iter().copied().chain(receipts).collect(), None);
            sweeper.dirty.append(&mut sweeper.failed);
            sweeper.next_pass_ms = now.mono_ms + self.config.coordination.sweep_interval_ms;
        }
        if sweeper.job.is_none() {
            if (sweeper.dirty.is_empty() && sweeper.pass.is_empty()) || !self.is_caretaker() {
                return self.coordination.sweeper.pass.clear();
            }
            self.coordination.sweeper.job = self.coordination.sweeper.next_job();
        }
        let Some(job @ Job { wait: None, .. }) = &self.coordination.sweeper.job else { return };
        if self.is_sweep_paused(job) {
            // The other keyspaces must not wait for a quiesced one.
            self.coordination.sweeper.job.take_if(|job| job.range == Range::Expiring);
        } else if self.have_peers_followed(now) {
            self.scan_next_page();
        }
    }

    fn is_sweep_paused(&self, job: &Job) -> bool {
        let keyspace = (job.range == Range::Expiring).then_some(job.keyspace);
        self.writes_refused().is_some()
            || self.catalog.schema().quiesced_until(keyspace, self.writes.wall_ms()).is_some()
    }

    /// Whether linked members have applied the last deletes. Otherwise a large sweep would queue up on a slow link, ahead
    /// of this node's client writes.
    fn have_peers_followed(&self, now: Now) -> bool {
        self.coordination.sweeper.last_write.is_none_or(|(dot, until_ms)| {
            now.mono_ms >= until_ms || self.peers.heartbeats().all(|heartbeat| heartbeat.applied.includes(dot))
        })
    }

    fn scan_next_page(&mut self) {
        let id = self.coordination.next_id();
        let expired_by_ms =
            self.coordination.sweeper.horizon.map_or(self.writes.wall_ms(), |horizon| horizon.expired_by_ms);
        let Some(job) = &mut self.coordination.sweeper.job else { return };
        job.wait = Some(Wait::Scan(id));
        let (keyspace, prefix, goal) = match job.range {
            Range::Dropped => (job.keyspace, Bytes::new(), Goal::Live),
            Range::DroppedClaims => (KeyspaceId::REVIEWS, job.keyspace.to_bytes().to_vec().into(), Goal::Live),
            Range::DroppedMarks => (KeyspaceId::IDS, job.keyspace.to_bytes().to_vec().into(), Goal::Live),
            Range::Receipts => {
                // Set again by the scan's result, or by the next receipt.
                self.coordination.sweeper.has_receipts = false;
                (job.keyspace, Bytes::new(), Goal::Live)
            }
            Range::Expiring => (job.keyspace, Bytes::new(), Goal::Expired(expired_by_ms)),
        };
        let scan = BackgroundScan { id, keyspace, prefix, after: job.after.clone(), goal };
        self.output(Output::Scan(scan));
    }

    pub(super) fn sweep_scanned(&mut self, found: Option<Found>, now: Now) {
        let Some(mut job) = self.coordination.sweeper.job.take() else { return };
        job.wait = None;
        let Some(Found::Keys(mut keys, mut next)) = found else {
            // An unreadable page must not block the other keyspaces. The next pass tries again.
            let sweeper = &mut self.coordination.sweeper;
            match job.range {
                Range::Expiring => {}
                Range::Receipts => sweeper.has_receipts = true,
                _ => sweeper.failed.extend([job.keyspace]),
            }
            return;
        };
        let (sweeper, is_timed) =
            (&mut self.coordination.sweeper, matches!(job.range, Range::Expiring | Range::Receipts));
        if job.range == Range::Receipts {
            let now_ms = sweeper.horizon.map_or(self.writes.wall_ms(), |horizon| horizon.clock_ms);
            keys.retain(|key| receipt_ms(key).is_some());
            sweeper.has_receipts |= !keys.is_empty();
            let old = keys.partition_point(|key| receipt_ms(key) < Some(now_ms.saturating_sub(RECEIPT_MS)));
            next.take_if(|_| old < keys.len());
            keys.truncate(old);
        }
        if is_timed && !keys.is_empty() && sweeper.horizon.is_none() {
            // The page is scanned again afterwards.
            self.coordination.sweeper.job = Some(Job { wait: Some(Wait::Barrier), ..job });
            self.coordination.sweeper.reached = self.frontier.heads.applied().clone();
            return self.start_barrier(Purpose::Sweep, Report::Node, now.mono_ms + WAIT_MS_MAX, now);
        }
        let is_swept = !self.is_sweep_paused(&job) && self.delete_records(&keys, job.range, now);
        let sweeper = &mut self.coordination.sweeper;
        if is_timed {
            sweeper.next_pass_ms = now.mono_ms + self.config.coordination.sweep_interval_ms;
        }
        sweeper.job = match (is_swept, next, job.range) {
            (false, ..) => Some(job),
            (true, Some(next), _) => Some(Job { after: Some(next), ..job }),
            (true, None, Range::Dropped) => Some(Job { range: Range::DroppedClaims, after: None, ..job }),
            (true, None, Range::DroppedClaims) => Some(Job { range: Range::DroppedMarks, after: None, ..job }),
            (true, None, _) => None,
        };
        // These ranges are usually empty, and a tick for each would triple the time per dropped keyspace.
        let is_short =
            |job: &Job| job.after.is_none() && matches!(job.range, Range::DroppedClaims | Range::DroppedMarks);
        if is_swept && sweeper.job.as_ref().is_some_and(is_short) {
            self.scan_next_page();
        }
    }

    /// `is_complete`: whether every member has responded.
    pub(super) fn sweep_after_barrier(&mut self, reports: &[MemberReport], is_complete: bool) {
        let earliest_ms = match seeded_bug("sweep-by-own-clock") {
            true => self.writes.wall_ms(),
            false => reports.iter().map(|report| report.clock_ms).min().unwrap_or(0),
        };
        let is_safe = is_complete || seeded_bug("sweep-without-grace");
        let grace_ms = if is_safe { 0 } else { self.config.coordination.expiry_grace_ms };
        let sweeper = &mut self.coordination.sweeper;
        sweeper.horizon = Some(Horizon { clock_ms: earliest_ms, expired_by_ms: earliest_ms.saturating_sub(grace_ms) });
        sweeper.job.iter_mut().for_each(|job| job.wait = None);
    }

    /// Deletes the garbage of these records. Returns false if the node could not write, or has more to delete.
    fn delete_records(&mut self, keys: &[RecordKey], range: Range, now: Now) -> bool {
        let horizon_ms = self.coordination.sweeper.horizon.map_or(0, |horizon| horizon.expired_by_ms);
        if let Some(keyspace) =
            keys.first().map(RecordKey::keyspace).filter(|id| id.is_redis() && range == Range::Expiring)
        {
            let reached = self.coordination.sweeper.reached.clone();
            // After an error, the next pass tries again.
            let Ok((written, is_complete)) = self.sweep_redis(keyspace, keys, horizon_ms, &reached, now) else {
                return true;
            };
            self.coordination.sweeper.last_write = written.dot.map(|dot| (dot, now.mono_ms + WAIT_MS_MAX));
            return is_complete;
        }
        let bytes_max = WRITE_SET_BYTES.min(self.config.limits.write_set_bytes_max / 2);
        let (mut changes, mut bytes) = (Vec::new(), 0);
        if let Some(newest_ms) = keys.last().filter(|_| range == Range::Receipts).and_then(receipt_ms) {
            // In the first write set, so that no node misses a receipt without having the floor.
            let Ok(floor) = self.floor_change(newest_ms) else { return false };
            changes.extend(floor);
        }
        for key in keys {
            let Ok(record) = self.storage.record(key) else { continue };
            let (deletes, swept) = match range {
                Range::Expiring => {
                    (expiry::garbage(&record, horizon_ms), &mut self.coordination.counters.swept_expired)
                }
                Range::Receipts => (delete_all(&record), &mut self.coordination.counters.swept_receipts),
                _ => (delete_all(&record), &mut self.coordination.counters.swept_dropped),
            };
            *swept += u64::from(!deletes.is_empty());
            let key_bytes = key.key_bytes();
            for delete in deletes {
                let change = Change::of_field(key.keyspace(), key_bytes.clone(), delete);
                bytes += change_bytes(&change);
                changes.push(change);
                if bytes >= bytes_max {
                    bytes = 0;
                    if !self.write_deletes(std::mem::take(&mut changes), now) {
                        return false;
                    }
                }
            }
        }
        changes.is_empty() || self.write_deletes(changes, now)
    }

    fn write_deletes(&mut self, changes: Vec<Change>, now: Now) -> bool {
        let dot = self.write_changes(now, |_, _| changes).ok().and_then(|written| written.dot);
        self.coordination.sweeper.last_write = dot.map(|dot| (dot, now.mono_ms + WAIT_MS_MAX));
        dot.is_some()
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
