//! The steps that the replica takes for the [`Sweeper`]: scans, barriers and write sets of deletes.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::document::FieldWrite;
use polyarch_crdt::outlived::marked_path;
use polyarch_crdt::{Field, Record, expiry, register, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::cluster::schema::absent_key;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_model::storage::Storage;

use super::{Next, Page, Range, Sweeper, WAIT_MS_MAX};
use crate::background_scan::Found;
use crate::horizon::{Holds, Horizon};
use crate::replica::coordination::Coordination;
use crate::replica::coordination::barrier::Purpose;
use crate::replica::write::receipts::receipt_ms;
use crate::replica::write::saved_reads;
use crate::replica::write::sizes::change_bytes;
use crate::replica::{Now, Output, Replica};
use crate::replication::call::{MemberReport, Report};

/// The size at which a write set of deletes ends.
const WRITE_SET_BYTES: usize = 256 << 10;

impl<S: Storage> Replica<S> {
    fn sweeper(&mut self) -> Sweeper<'_> {
        let Coordination { sweep, ids, counters, .. } = &mut self.coordination;
        Sweeper {
            state: sweep,
            ids,
            counters,
            server_id: self.config.server_id,
            config: &self.config.coordination,
            catalog: &self.catalog,
            peers: &self.peers,
            applied: self.frontier.heads.applied(),
            wall_ms: self.writes.wall_ms(),
        }
    }

    /// Reports a peer's writes to dropped keyspaces, and schedules their deletion.
    pub(in crate::replica) fn note_late_writes(&mut self, write_set: &WriteSet) {
        for event in self.sweeper().note_late_writes(write_set) {
            self.event(event);
        }
    }

    /// Takes the next step, which is one page of records unless the sweeper is behind.
    pub(in crate::replica::coordination) fn tick_sweeper(&mut self, now: Now) {
        self.coordination.sweep.ages.advance(self.frontier.heads.applied(), now);
        self.end_absences(now);
        if self.sweeper().begin_pass_if_due(now) {
            self.record_absences(now);
        }
        if self.coordination.sweep.has_job_to_start() {
            let is_caretaker = self.is_caretaker();
            self.coordination.sweep.start_job(is_caretaker);
        }
        let is_writable = self.admission().may_clean_up();
        if is_writable && self.sweeper().awaits_barrier_for_list() {
            self.start_sweep_barrier(now);
        } else if let Some(scan) = self.sweeper().continue_job(is_writable, now) {
            self.output(Output::Scan(scan));
        }
    }

    fn start_sweep_barrier(&mut self, now: Now) {
        self.start_barrier(Purpose::Sweep, Report::Node, now.mono_ms + WAIT_MS_MAX, now);
    }

    /// Records the members that have been away for the grace period, if this node sweeps.
    fn record_absences(&mut self, now: Now) {
        let schema = self.catalog.schema();
        let absent = self.coordination.sweep.absences.unrecorded(schema, self.config.coordination.expiry_grace_ms, now);
        let has_garbage = schema.swept().next().is_some();
        if absent.is_empty() || !has_garbage || !self.admission().may_clean_up() || !self.is_caretaker() {
            return;
        }
        for server_id in absent {
            // After an error, the next pass tries again.
            let _ = self.write_system_at(absent_key(server_id), &SystemRecord::Absent, now);
        }
    }

    /// Deletes the record of each absent member that can have received keys from this node, or that responds again.
    /// It runs when a link is established, so that the delete is in the log before the link carries a key.
    pub(in crate::replica) fn end_absences(&mut self, now: Now) {
        let linked = std::mem::take(&mut self.peers.newly_linked);
        linked.iter().for_each(|server_id| self.coordination.sweep.absences.note_return(*server_id));
        // A route counts too, because a member of 0.9.0 on it leaves the record.
        let is_linked =
            |server_id: &u32| linked.contains(server_id) || self.peers.has_route(self.config.server_id, *server_id);
        let recorded = self.catalog.schema().absent().keys().copied();
        let ended: Vec<u32> = recorded.filter(|id| *id == self.config.server_id || is_linked(id)).collect();
        if ended.is_empty() || self.only_follows() || seeded_bug("absence-outlasts-link") {
            return;
        }
        let deletes = self.admission().check_loaded().and_then(|()| {
            self.plan_catalog(|editor| editor.system_deletes(ended.iter().map(|server_id| absent_key(*server_id))))
        });
        if deletes.and_then(|deletes| self.write_changes(now, |_, _| deletes)).is_err() {
            self.peers.newly_linked.extend(ended);
        }
    }

    pub(in crate::replica::coordination) fn sweep_scanned(&mut self, found: Option<Found>, is_held: bool, now: Now) {
        match self.sweeper().take_page(found, is_held) {
            Next::Tick => {}
            Next::Barrier => self.start_sweep_barrier(now),
            Next::Delete(mut page) => {
                if page.job.range == Range::Receipts && !seeded_bug("young-receipt-swept") {
                    let ages = &self.coordination.sweep.ages;
                    page.keys.retain(|key| self.storage.record(key).is_ok_and(|record| ages.is_old(&record)));
                }
                let is_paused = !self.admission().may_clean_up() || self.sweeper().is_quiesced(&page.job);
                let is_swept = !is_paused && self.delete_records(&page, now);
                if let Some(scan) = self.sweeper().finish_page(page, is_swept, now) {
                    self.output(Output::Scan(scan));
                }
            }
        }
    }

    pub(in crate::replica::coordination) fn sweep_after_barrier(&mut self, reports: &[MemberReport], missing: &[u32]) {
        self.sweeper().take_reports(reports, missing);
    }

    /// Deletes the garbage of a page. Returns false if the node could not write, or has more to delete.
    fn delete_records(&mut self, Page { job, keys, .. }: &Page, now: Now) -> bool {
        let holds = job.range.is_of_keys().then(|| self.sweeper().holds(job.keyspace));
        if let Some(holds) = holds.as_ref().filter(|_| job.keyspace.is_redis()) {
            return self.delete_redis_records(job.keyspace, keys, holds, now);
        }
        let bytes_max = WRITE_SET_BYTES.min(self.config.limits.write_set_bytes_max / 2);
        let mut changes = Vec::new();
        let mut bytes = 0;
        if let Some(newest_ms) = keys.last().filter(|_| job.range == Range::Receipts).and_then(receipt_ms) {
            // In the first write set, so that no node misses a receipt without having the floor.
            let Ok(floor) = self.receipts().floor_change(newest_ms) else { return false };
            changes.extend(floor);
        }
        let mut swept = Vec::new();
        // Two nodes can have saved the same read.
        let companions: BTreeSet<_> = keys.iter().filter_map(saved_reads::companion).collect();
        for key in companions.iter().chain(keys) {
            let Ok(record) = self.storage.record(key) else { continue };
            let groups = match &holds {
                Some(holds) => self.timed_garbage(&record, &holds.horizon(key).unwrap_or_default()),
                None => delete_all(&record).map(|delete| vec![delete]).collect(),
            };
            if !groups.is_empty() {
                self.sweeper().count_swept(job.range);
                swept.push(key);
            }
            let key_bytes = key.key_bytes();
            for group in groups {
                for write in group {
                    let change = Change::of_field(key.keyspace(), key_bytes.clone(), write);
                    bytes += change_bytes(&change);
                    changes.push(change);
                }
                if bytes >= bytes_max {
                    bytes = 0;
                    if let Err(refusal) = self.write_deletes(std::mem::take(&mut changes), now) {
                        return ends_page(&refusal);
                    }
                }
            }
        }
        if !changes.is_empty()
            && let Err(refusal) = self.write_deletes(changes, now)
        {
            return ends_page(&refusal);
        }
        swept.into_iter().for_each(|key| self.coordination.sweep.forecasts.note_swept(key));
        true
    }

    /// The garbage of a record, in the groups that one write set must contain. A document can be too large for one.
    fn timed_garbage(&self, record: &Record, horizon: &Horizon) -> Vec<Vec<FieldWrite>> {
        let deletes = horizon.garbage(record);
        if !deletes.is_empty() && register::has_own_forms(record) {
            return vec![deletes];
        }
        let mut markers = BTreeMap::new();
        if self.write_view().keeps_expired() {
            let outlived = expiry::outlived(record, self.writes.wall_ms(), &deletes).into_iter();
            markers.extend(outlived.filter_map(|marker| Some((marked_path(&marker.path)?.to_owned(), marker))));
        }
        let with_marker =
            |delete: FieldWrite| markers.remove(delete.path.as_str()).into_iter().chain([delete]).collect();
        deletes.into_iter().map(with_marker).collect()
    }

    /// A transaction has one time, so the keys that an absent member holds back are swept apart from the others.
    fn delete_redis_records(&mut self, keyspace: KeyspaceId, keys: &[RecordKey], holds: &Holds, now: Now) -> bool {
        let mut groups: BTreeMap<(u64, u64), (Horizon, Vec<RecordKey>)> = BTreeMap::new();
        for key in keys {
            let horizon = holds.horizon(key).unwrap_or_default();
            let (_, group) = groups.entry((horizon.barrier, horizon.expired_by_ms)).or_insert((horizon, Vec::new()));
            group.push(key.clone());
        }
        let mut is_swept = true;
        for (horizon, keys) in groups.into_values() {
            // After an error, the next pass tries again.
            let Ok((written, is_complete)) = self.sweep_redis(keyspace, &keys, &horizon, now) else { return true };
            self.coordination.sweep.note_write(written.dot, now);
            is_swept &= is_complete;
        }
        is_swept
    }

    fn write_deletes(&mut self, changes: Vec<Change>, now: Now) -> Result<(), Refusal> {
        let result = self.write_changes(now, |_, _| changes);
        self.coordination.sweep.note_write(result.as_ref().ok().and_then(|written| written.dot), now);
        result.map(drop)
    }
}

fn delete_all(record: &Record) -> impl Iterator<Item = FieldWrite> {
    let delete = |field: &Field| FieldWrite {
        path: field.path().clone(),
        supersedes: field.siblings().iter().map(|sibling| sibling.dot).collect(),
        put: None,
    };
    record.fields().iter().filter(|field| !field.siblings().is_empty()).map(delete)
}

/// Repeating a page with malformed deletes would keep the sweeper from all other garbage.
fn ends_page(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Malformed(_))
}
