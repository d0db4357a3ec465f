//! What differs in a certified database, whose transactions run in one order at successive leaders.
//!
//! No writes are concurrent there, so deadlines have no histories. The clocks of two leaders can differ, so a transaction
//! that finds a key expired records that. A large delete only ends the key's lifetime, which keeps it atomic.

use std::ops::ControlFlow::{Break, Continue};

use bytes::Bytes;
use polyarch_crdt::{Dot, seeded_bug};

use crate::database::{Database, PAGE_RECORDS, Transaction};
use crate::records::head::Head;
use crate::{Aborted, Place};

/// A collection is deleted immediately if that takes at most this many bytes of the write set.
const IMMEDIATE_DELETE_BYTES_MAX: usize = 128 << 10;

impl Transaction {
    /// Like [`Transaction::new`], in a certified database. Call [`Database::record_expiries`] after its commands.
    pub fn certified(dot: Dot, now_ms: u64, delete_bytes_max: usize) -> Self {
        Self { is_certified: true, ..Self::new(dot, now_ms, delete_bytes_max) }
    }

    /// The record keys of the expired heads that the commands of a certified transaction have read.
    pub fn expired_heads(&self) -> impl Iterator<Item = &Bytes> {
        self.expired.iter()
    }
}

impl Database<'_> {
    /// Makes the expiry of the keys that the commands found expired independent of any clock.
    ///
    /// # Errors
    /// If the source fails.
    pub fn record_expiries(&mut self) -> Result<(), Aborted> {
        if seeded_bug("expiry-not-recorded") {
            return Ok(());
        }
        for record_key in self.transaction.expired.clone() {
            let draft = self.draft(&record_key)?;
            let head = self.interpret(record_key, draft)?;
            if head.expired_at_ms.is_some_and(|at_ms| at_ms > 0) {
                self.end_lifetime(head);
            }
        }
        Ok(())
    }

    /// Like [`Database::sweep`], in a certified database. Call [`Database::record_expiries`] afterwards, because the
    /// elements of a key may be only partly deleted.
    ///
    /// # Errors
    /// If the source fails.
    pub fn sweep_certified(&mut self, record_key: Bytes) -> Result<(), Aborted> {
        if Place::is_head(&record_key) {
            self.head(&record_key[1..])?;
        }
        self.sweep(record_key, |_| true)
    }

    pub(super) fn note_if_expired(&mut self, head: &Head) {
        if self.transaction.is_certified && head.expired_at_ms.is_some() {
            self.transaction.expired.insert(head.record_key.clone());
        }
    }

    /// Whether the sweeper should delete a key's elements, instead of this transaction.
    pub(super) fn is_deleted_later(&mut self, head: &Head) -> Result<bool, Aborted> {
        if !self.transaction.is_certified {
            return Ok(false);
        }
        // Half of what remains, so that a command with any number of keys stays complete.
        let bytes_max = IMMEDIATE_DELETE_BYTES_MAX.min(self.transaction.delete_bytes / 2);
        let mut bytes = 0;
        for of in head.draft.collections() {
            self.visit_records(head.elements(of), None, PAGE_RECORDS, |_, record_key, mut draft| {
                draft.reset();
                bytes += draft.write_bytes(&record_key);
                Ok(if bytes > bytes_max { Break(()) } else { Continue(()) })
            })?;
        }
        Ok(bytes > bytes_max)
    }

    /// Deletes a string, and gives a collection the deadline 0.
    pub(super) fn end_lifetime(&mut self, mut head: Head) {
        if head.draft.collections().next().is_none() {
            head.clear();
        } else {
            head.set_deadline(0, head.history());
        }
        self.store(head.record_key, head.draft);
    }
}
