//! The steps that the replica takes for the [`Sweeper`]: scans, barriers and write sets of deletes.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::outlived::marked_path;
use polyarch_crdt::{expiry, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_model::storage::Storage;

use super::{Next, Page, Range, Sweeper, WAIT_MS_MAX};
use crate::background_scan::Found;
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
        self.sweeper().begin_pass_if_due(now);
        if self.coordination.sweep.has_job_to_start() {
            let is_caretaker = self.is_caretaker();
            self.coordination.sweep.start_job(is_caretaker);
        }
        let is_writable = self.admission().may_clean_up();
        if let Some(scan) = self.sweeper().continue_job(is_writable, now) {
            self.output(Output::Scan(scan));
        }
    }

    pub(in crate::replica::coordination) fn sweep_scanned(&mut self, found: Option<Found>, now: Now) {
        match self.sweeper().take_page(found) {
            Next::Tick => {}
            Next::Barrier => self.start_barrier(Purpose::Sweep, Report::Node, now.mono_ms + WAIT_MS_MAX, now),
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

    pub(in crate::replica::coordination) fn sweep_after_barrier(
        &mut self,
        reports: &[MemberReport],
        missing: &[u32],
        now: Now,
    ) {
        self.sweeper().take_reports(reports, missing, now);
    }

    /// Deletes the garbage of a page. Returns false if the node could not write, or has more to delete.
    fn delete_records(&mut self, Page { job, keys, .. }: &Page, now: Now) -> bool {
        if job.range == Range::Expiring && job.keyspace.is_redis() && !keys.is_empty() {
            let horizon_ms = self.coordination.sweep.expired_by_ms();
            let reached = self.coordination.sweep.reached.clone();
            let have_all_responded = self.coordination.sweep.horizon.is_some_and(|horizon| horizon.is_complete);
            let swept = self.sweep_redis(job.keyspace, keys, horizon_ms, &reached, have_all_responded, now);
            // After an error, the next pass tries again.
            let Ok((written, is_complete)) = swept else {
                return true;
            };
            self.coordination.sweep.note_write(written.dot, now);
            return is_complete;
        }
        let bytes_max = WRITE_SET_BYTES.min(self.config.limits.write_set_bytes_max / 2);
        let mut changes = Vec::new();
        let mut bytes = 0;
        if let Some(newest_ms) = keys.last().filter(|_| job.range == Range::Receipts).and_then(receipt_ms) {
            // In the first write set, so that no node misses a receipt without having the floor.
            let Ok(floor) = self.receipts().floor_change(newest_ms) else { return false };
            changes.extend(floor);
        }
        // Two nodes can have saved the same read.
        let companions: BTreeSet<_> = keys.iter().filter_map(saved_reads::companion).collect();
        for key in companions.iter().chain(keys) {
            let Ok(record) = self.storage.record(key) else { continue };
            let key_bytes = key.key_bytes();
            let deletes = self.sweeper().garbage(&record, job.range);
            let mut markers = BTreeMap::new();
            if job.range == Range::Expiring && self.write_view().keeps_expired() {
                let outlived = expiry::outlived(&record, self.writes.wall_ms(), &deletes).into_iter();
                markers.extend(outlived.filter_map(|marker| Some((marked_path(&marker.path)?.to_owned(), marker))));
            }
            for delete in deletes {
                for write in markers.remove(delete.path.as_str()).into_iter().chain([delete]) {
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
        true
    }

    fn write_deletes(&mut self, changes: Vec<Change>, now: Now) -> Result<(), Refusal> {
        let result = self.write_changes(now, |_, _| changes);
        self.coordination.sweep.note_write(result.as_ref().ok().and_then(|written| written.dot), now);
        result.map(drop)
    }
}

/// Repeating a page with malformed deletes would keep the sweeper from all other garbage.
fn ends_page(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Malformed(_))
}
