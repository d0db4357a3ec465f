//! The steps that the replica takes for [`Eviction`](super::Eviction): scans and write sets of deletes.

use std::mem;

use polyarch_model::storage::Storage;

use crate::background_scan::Found;
use crate::replica::{Now, Output, Replica};

impl<S: Storage> Replica<S> {
    /// Starts a measurement, or deletes one batch.
    pub(in crate::replica::coordination) fn tick_eviction(&mut self, now: Now) {
        self.coordination.eviction.follow_limits(self.catalog.size_limits());
        self.evict_batch(now);
        if self.coordination.eviction.job.is_none() && !self.catalog.size_limits().is_empty() {
            let is_caretaker = self.is_caretaker();
            self.coordination.eviction.expiry_ms = self.writes.wall_ms();
            self.coordination.eviction.start_job(is_caretaker, now.mono_ms);
        }
        self.scan_for_eviction();
    }

    pub(in crate::replica::coordination) fn eviction_scanned(&mut self, found: Option<Found>, now: Now) {
        let applied = self.frontier.heads.applied();
        if let Some(alarm) = self.coordination.eviction.take_page(found, &self.catalog, applied, now.mono_ms) {
            self.event(alarm);
        }
        self.scan_for_eviction();
    }

    fn scan_for_eviction(&mut self) {
        if let Some(scan) = self.coordination.eviction.next_scan(&mut self.coordination.ids) {
            self.output(Output::Scan(scan));
        }
    }

    fn evict_batch(&mut self, now: Now) {
        let Some(keyspace) = self.coordination.eviction.evicting() else { return };
        if !self.admission().may_clean_up() || self.write_view().check_not_quiesced(keyspace).is_err() {
            return self.coordination.eviction.cancel_job();
        }
        let is_applied = |dot| self.peers.heartbeats().all(|heartbeat| heartbeat.applied.includes(dot));
        let Some(mut victims) = self.coordination.eviction.victims(is_applied, now.mono_ms).map(mem::take) else {
            return;
        };
        match self.evict_redis(keyspace, &mut victims, now) {
            Ok(evicted) => self.coordination.eviction.finish_batch(evicted, victims, now.mono_ms),
            Err(_) => self.coordination.eviction.fail_job(now.mono_ms),
        }
    }
}
