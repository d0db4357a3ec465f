//! This process's epoch, which gives its write sets their GTIDs and dependencies.

use polyarch_crdt::{AppliedSet, Dot, Hlc, Origin, SessionToken, seeded_bug};

use super::Epoch;
use crate::api::event::Event;
use crate::api::{Refusal, Written};
use crate::model::write_set::{Change, Dependencies, WriteSet};
use crate::replica::faults::adds_no_data;
use crate::replica::{Now, Replica};
use crate::storage::{Storage, StorageError};

impl<S: Storage> Replica<S> {
    /// Commits changes as a write set of this process's epoch.
    pub(in crate::replica) fn write_changes(
        &mut self,
        now: Now,
        changes: impl FnOnce(Dot, Hlc) -> Vec<Change>,
    ) -> Result<Written, Refusal> {
        let dot = self.dot_of_next_write(now);
        let hlc = self.writes.clock.tick(now.wall_ms);
        let write_set = WriteSet { dot, hlc, dependencies: self.dependencies(dot), changes: changes(dot, hlc) };
        debug_assert_eq!(write_set.check(), Ok(()), "every node must be able to read a local write set");
        let bytes = write_set.encode();
        let mut result = self.commit(&write_set, &bytes, now);
        // A delete can be the first write to find the disk full: after a restart, or if another placement has filled it.
        if let Err(StorageError::Full(reason)) = &result
            && !self.is_full()
            && self.storage.has_reserve()
            && adds_no_data(&write_set)
        {
            self.event(Event::DiskFull { reason: reason.clone() });
            self.faults.open_reserve(reason.clone(), bytes.len());
            result = self.commit(&write_set, &bytes, now);
        }
        match result {
            Ok(_) => self.counters.written += 1,
            Err(StorageError::Full(reason)) => {
                self.writes.restore_dependencies(write_set.dependencies);
                // A delete that is too large for the reserve does not stop replication.
                if !self.is_full() {
                    self.stop_for_full_disk(reason.clone(), bytes.len(), now);
                }
                return Err(Refusal::DiskFull { reason });
            }
            Err(StorageError::Failed(reason)) => {
                self.fail(reason.clone());
                return Err(Refusal::StorageFailed(reason));
            }
        }
        Ok(Written { dot: Some(dot), hlc: Some(hlc), token: SessionToken::bytes_of_write(dot).into() })
    }

    /// The GTID of this process's next write set.
    pub(in crate::replica) fn dot_of_next_write(&mut self, now: Now) -> Dot {
        let origin = match &self.writes.epoch {
            Some(epoch) => epoch.origin,
            None => self.open_epoch(now),
        };
        Dot::new(origin, self.frontier.heads.applied().seq(origin) + 1)
    }

    fn dependencies(&mut self, dot: Dot) -> Dependencies {
        if dot.seq == 1 {
            let predecessor =
                self.frontier.newest_epoch(self.config.server_id).map(|o| Dot::new(o, self.frontier.heads.head(o).seq));
            return Dependencies::Whole { predecessor, applied: self.frontier.heads.applied().beyond_base() };
        }
        let new_dependencies = self.writes.epoch.as_mut().map(|epoch| std::mem::take(&mut epoch.new_dependencies));
        Dependencies::Changed(new_dependencies.filter(|_| !seeded_bug("dependencies-left-out")).unwrap_or_default())
    }

    fn open_epoch(&mut self, now: Now) -> Origin {
        let server_id = self.config.server_id;
        if let (true, Some(used)) = (seeded_bug("epoch-reused"), self.frontier.newest_epoch(server_id)) {
            self.writes.epoch = Some(Epoch { origin: used, new_dependencies: AppliedSet::new() });
            return used;
        }
        let origin = self.unused_origin(server_id, now);
        let predecessor = self.frontier.newest_epoch(server_id).map(|o| Dot::new(o, self.frontier.heads.head(o).seq));
        self.writes.epoch = Some(Epoch { origin, new_dependencies: AppliedSet::new() });
        self.event(Event::EpochOpened { origin, predecessor });
        origin
    }

    /// Generates a random epoch that neither this node nor its peers know. The hash includes the time, because a
    /// machine that is restored with its memory keeps its boot id.
    pub(in crate::replica) fn unused_origin(&mut self, server_id: u32, now: Now) -> Origin {
        loop {
            let mut hasher = blake3::Hasher::new();
            hasher
                .update(&self.config.boot_id.to_le_bytes())
                .update(&self.writes.epochs_generated.to_le_bytes())
                .update(&now.wall_ms.to_le_bytes());
            self.writes.epochs_generated += 1;
            let [a, b, c, d, ..] = *hasher.finalize().as_bytes();
            let origin = Origin::new(server_id, u32::from_le_bytes([a, b, c, d]));
            let known = self.peers.heartbeats().map(|h| &h.applied).chain([self.frontier.heads.applied()]);
            if known.map(|applied| applied.seq(origin)).all(|seq| seq == 0) && origin != Origin::RESERVED {
                return origin;
            }
        }
    }

    /// Closes the epoch if a peer has more of it than this process, which was therefore rolled back. The next write
    /// opens another.
    pub(in crate::replica) fn close_epoch_if_overtaken(&mut self, seen: &AppliedSet) {
        let Some(origin) = self.writes.open_origin() else {
            return;
        };
        let had = self.frontier.heads.applied().seq(origin);
        let peer_has = seen.seq(origin);
        if peer_has > had {
            self.writes.epoch = None;
            self.lose_confirmation();
            self.event(Event::EpochClosed { origin, had, peer_has });
        }
    }
}
