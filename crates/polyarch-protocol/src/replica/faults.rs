//! Storage faults: a failure stops writes until a restart, a full disk until there is space.
//!
//! Only deletes can free a disk that the data itself has filled. If the storage has a reserve, they continue in it, and
//! so do the feeds and the voter, which deliver the deletes of other members.

use polyarch_crdt::document::sums;
use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_model::storage::{ReserveUse, Storage, StorageError};

use super::{Now, Output, Replica};
use crate::replication::LinkId;

/// Whether a write set has only deletes, their receipts, and changes of the catalog such as a truncation.
pub(super) fn adds_no_data(write_set: &WriteSet, catalog: &Catalog) -> bool {
    write_set.changes.iter().all(|change| {
        is_part_of_delete(change) || [KeyspaceId::SYSTEM, KeyspaceId::RECEIPTS].contains(&change.keyspace)
            // The entry of a delete is part of that delete, unless it has a large document.
            || (catalog.history_of(change.keyspace).is_some()
                && is_part_of_delete(&write_set.changes[0])
                && change.effect.value().is_some_and(|entry| entry.len() <= change.key.len() + BOOKKEEPING_BYTES_MAX))
    })
}

/// A delete also leaves a marker, or tombstones and the marks of sums.
fn is_part_of_delete(change: &Change) -> bool {
    change.is_delete() || sums::number_of_marks(&change.field).is_some()
}

/// A client's write set that does not fit stops other writes only until there is space for this many bytes.
const AWAITED_BYTES_MAX: usize = 1 << 20;
/// A write set with deletes still counts as one if it stores no more than this, such as the new length of a list.
const BOOKKEEPING_BYTES_MAX: usize = 1 << 10;

/// How much of the reserve another member's write set may use.
fn replicated_use(write_set: &WriteSet, catalog: &Catalog) -> ReserveUse {
    if adds_no_data(write_set, catalog) { ReserveUse::Deletes } else { ReserveUse::Replication }
}

/// Whether a write set deletes, and stores next to nothing.
pub(super) fn mostly_deletes(write_set: &WriteSet, catalog: &Catalog) -> bool {
    let is_data = |keyspace| keyspace != KeyspaceId::RECEIPTS && catalog.history_of(keyspace).is_none();
    let data = || write_set.changes.iter().filter(|change| is_data(change.keyspace));
    let value_bytes: usize = data()
        .filter(|change| !is_part_of_delete(change))
        .filter_map(|change| Some(change.effect.value()?.len()))
        .sum();
    value_bytes <= BOOKKEEPING_BYTES_MAX && data().any(Change::is_delete)
}

/// The disk is full.
#[derive(Debug)]
struct Full {
    /// The storage's error message.
    reason: String,
    /// The length of the write set that did not fit.
    write_set_bytes: usize,
    /// The purpose and length of the last replicated write set that did not fit.
    replicated: (ReserveUse, usize),
    /// Whether replication continues in the reserve.
    is_replicating: bool,
    /// The purpose and length of a committed certified write set that did not fit.
    uncertified: Option<(ReserveUse, usize)>,
}

impl Full {
    fn new(reason: String, write_set_bytes: usize, is_replicating: bool) -> Self {
        Self { reason, write_set_bytes, replicated: (ReserveUse::Deletes, 0), is_replicating, uncertified: None }
    }
}

/// The storage faults that currently stop writes.
#[derive(Debug, Default)]
pub(super) struct Faults {
    failed: Option<String>,
    full: Option<Full>,
}

impl Faults {
    /// The cause of the storage failure, if there was one.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failed.as_deref()
    }

    /// The storage's error message, while the disk is full.
    pub(super) fn full_reason(&self) -> Option<&str> {
        self.full.as_ref().map(|full| full.reason.as_str())
    }

    /// Records a full disk without stopping replication, so that a delete can use the reserve immediately.
    pub(super) fn open_reserve(&mut self, reason: String, write_set_bytes: usize) {
        self.full = Some(Full::new(reason, write_set_bytes.min(AWAITED_BYTES_MAX), true));
    }

    pub(super) fn alarm(&self) -> Option<Event> {
        match (&self.failed, &self.full) {
            (Some(reason), _) => Some(Event::StorageFailed { reason: reason.clone() }),
            (None, Some(full)) => Some(Event::DiskFull { reason: full.reason.clone() }),
            (None, None) => None,
        }
    }
}

impl<S: Storage> Replica<S> {
    /// Whether a write, a sync or a read of the storage failed: nothing may be staged, synced or
    /// published any more.
    pub fn has_failed(&self) -> bool {
        self.faults.failed.is_some()
    }

    /// Whether writes are stopped because the disk is full, until a tick finds free space.
    pub fn is_full(&self) -> bool {
        self.faults.full.is_some()
    }

    /// Whether the disk is too full even for the write sets of other members.
    pub fn is_too_full_to_replicate(&self) -> bool {
        self.faults.full.as_ref().is_some_and(|full| !full.is_replicating)
    }

    /// Whether the disk is too full even for certified deletes.
    pub(super) fn is_too_full_to_certify(&self) -> bool {
        self.faults.full.as_ref().is_some_and(|full| full.uncertified.is_some() || !self.storage.has_reserve())
    }

    /// How much of the reserve a write set may use. On a full disk, this node writes and proposes only deletes.
    pub(super) fn reserve_use(&self, write_set: &WriteSet) -> ReserveUse {
        if !self.is_full() {
            return ReserveUse::Nothing;
        }
        let is_own = [self.writes.open_origin(), self.leading_origin()].contains(&Some(write_set.dot.origin));
        if is_own { ReserveUse::Deletes } else { replicated_use(write_set, &self.catalog) }
    }

    /// Checks that a leader can store a write set before it proposes it. Once that is committed, it can no longer be
    /// rejected, and later deletes would wait behind it.
    pub(super) fn check_space_to_propose(&mut self, write_set: &WriteSet, len: usize) -> Result<(), Refusal> {
        let is_at_risk = self.storage.has_reserve() && (self.is_full() || len > AWAITED_BYTES_MAX);
        if !is_at_risk || adds_no_data(write_set, &self.catalog) || mostly_deletes(write_set, &self.catalog) {
            return Ok(());
        }
        self.storage.use_reserve(ReserveUse::Replication);
        // Raft's log stores it too.
        match self.storage.has_room(len + len / 2, &self.frontier.heads) {
            Ok(true) => Ok(()),
            Ok(false) => {
                Err(Refusal::DiskFull { reason: "the leader of the voters has no space for the write".to_owned() })
            }
            Err(error) => Err(Refusal::StorageFailed(error.into_reason())),
        }
    }

    /// Stops certification on a full disk, until there is space for this write set.
    pub(super) fn stop_certifying(&mut self, write_set: &WriteSet, len: usize) {
        let purpose = self.reserve_use(write_set);
        if let Some(full) = &mut self.faults.full {
            full.uncertified = Some((purpose, len));
        }
    }

    /// Handles the result of committing a peer's write set of `len` bytes. A storage failure ends all writing, and a
    /// full disk stops all feeds until there is space. Returns whether the commit failed.
    pub(super) fn is_stopped_by(
        &mut self,
        result: Result<(), StorageError>,
        write_set: &WriteSet,
        len: usize,
        now: Now,
    ) -> bool {
        match result {
            Ok(()) => return false,
            Err(StorageError::Full(reason)) => {
                self.stop_writing(reason, len, now);
                if let Some(full) = &mut self.faults.full {
                    full.replicated = (replicated_use(write_set, &self.catalog), len);
                }
            }
            Err(StorageError::Failed(reason)) => self.fail(reason),
        }
        true
    }

    /// Stops writing permanently. It is unknown whether the staged writes survive, so their clients receive that error,
    /// and none of the writes may leave the node.
    pub(super) fn fail(&mut self, reason: String) {
        if self.faults.failed.is_some() {
            return;
        }
        self.outputs.fail(&reason, self.durable.position, self.position_needed());
        self.faults.failed = Some(reason.clone());
        self.event(Event::StorageFailed { reason });
        // Without sessions, further messages from peers are ignored, and none are sent to them.
        for link in self.peers.shut_down() {
            self.close_after_failure(link);
        }
    }

    /// Stops writing after a write set of this node did not fit. Its client has the error, so nothing waits for it.
    pub(super) fn stop_for_full_disk(&mut self, reason: String, write_set_bytes: usize, now: Now) {
        self.stop_writing(reason, write_set_bytes.min(AWAITED_BYTES_MAX), now);
    }

    /// Stops writing until there is disk space. Everything else continues, because the space for staged writes is
    /// reserved.
    fn stop_writing(&mut self, reason: String, write_set_bytes: usize, now: Now) {
        if let Some(full) = &mut self.faults.full {
            full.is_replicating = false;
        } else {
            self.event(Event::DiskFull { reason: reason.clone() });
            self.faults.full = Some(Full::new(reason, write_set_bytes, false));
        }
        self.replan(now);
    }

    pub(super) fn check_disk_space(&mut self) {
        if self.faults.failed.is_none()
            && let Err(error) = self.resume_with_space()
        {
            self.fail(error.into_reason());
        }
    }

    /// Resumes all writes, or else replication and certification, if there is space.
    fn resume_with_space(&mut self) -> Result<(), StorageError> {
        let Some(full) = &mut self.faults.full else { return Ok(()) };
        self.storage.use_reserve(ReserveUse::Nothing);
        if self.storage.has_room(full.write_set_bytes, &self.frontier.heads)? {
            self.faults.full = None;
            self.event(Event::DiskHasRoom);
        } else if self.storage.has_reserve() {
            if !full.is_replicating {
                let (purpose, len) = full.replicated;
                self.storage.use_reserve(purpose);
                full.is_replicating = self.storage.has_room(len, &self.frontier.heads)?;
            }
            if let Some((purpose, len)) = full.uncertified {
                self.storage.use_reserve(purpose);
                if self.storage.has_room(len, &self.frontier.heads)? {
                    full.uncertified = None;
                }
            }
        }
        Ok(())
    }

    pub(super) fn close_after_failure(&mut self, link: LinkId) {
        self.output(Output::CloseLink(link, "storage failed".to_owned()));
    }
}
