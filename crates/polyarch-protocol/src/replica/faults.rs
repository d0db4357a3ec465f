//! Storage faults: a failure stops writes until a restart, a full disk until there is space.

use super::{Now, Output, Replica};
use crate::api::event::Event;
use crate::replication::LinkId;
use crate::storage::{Storage, StorageError};

/// The storage had no room.
#[derive(Debug)]
struct Full {
    /// What it said.
    reason: String,
    /// The length of the write set that it had no room for.
    write_set_bytes: usize,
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

    /// Whether nothing can be written for lack of room on the disk, until a tick finds some.
    pub fn is_full(&self) -> bool {
        self.faults.full.is_some()
    }

    /// Follows up on a peer's write set of so many bytes: a failed storage ends all writing, one that is full
    /// all feeds until there is room. Says whether it was not taken.
    pub(super) fn is_stopped_by(&mut self, result: Result<(), StorageError>, len: usize, now: Now) -> bool {
        match result {
            Ok(()) => return false,
            Err(StorageError::Full(reason)) => self.fill(reason, len, now),
            Err(StorageError::Failed(reason)) => self.fail(reason),
        }
        true
    }

    /// Stops writing for good. Whether what was staged survives is unknown, and whoever waits for
    /// it is told so; nothing of it may leave.
    pub(super) fn fail(&mut self, reason: String) {
        if self.faults.failed.is_some() {
            return;
        }
        self.outputs.fail(&reason, self.durable.position, self.position_needed());
        self.faults.failed = Some(reason.clone());
        self.event(Event::StorageFailed { reason });
        // Without sessions nothing that peers still say is heard, and nothing is said to them.
        for link in self.peers.shut_down() {
            self.close_for_good(link);
        }
    }

    /// Writes nothing until there is room. All else goes on: what is staged was promised its room.
    pub(super) fn fill(&mut self, reason: String, write_set_bytes: usize, now: Now) {
        self.event(Event::DiskFull { reason: reason.clone() });
        self.faults.full = Some(Full { reason, write_set_bytes });
        self.replan(now);
    }

    pub(super) fn look_for_room(&mut self) {
        let Some(full) = self.faults.full.as_ref().filter(|_| self.faults.failed.is_none()) else { return };
        match self.storage.has_room(full.write_set_bytes, &self.frontier.heads) {
            Ok(false) => {}
            Ok(true) => {
                self.faults.full = None;
                self.event(Event::DiskHasRoom);
            }
            Err(error) => self.fail(error.into_reason()),
        }
    }

    pub(super) fn close_for_good(&mut self, link: LinkId) {
        self.output(Output::CloseLink(link, "storage failed".to_owned()));
    }
}
