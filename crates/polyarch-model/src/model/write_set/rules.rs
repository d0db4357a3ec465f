//! The rules of a write set's contents: those that readers apply, and the stricter ones of writers.
//!
//! Releases up to 0.8.0 did not check their own write sets, and could log long field paths, long Redis keys and repeated
//! deletes. A GTID never names two payloads, so such a write set cannot be corrected. Readers accept it instead.
//!
//! A writer allows keys of 64 KiB and fields of 4 KiB, and exceeds these lengths only to delete a longer value. A
//! reader accepts fields of up to 16 KiB, Redis keys of any length, and several deletes of one field.

use polyarch_crdt::Origin;
use polyarch_crdt::document::STORED_FIELD_BYTES_MAX;

use super::{Change, Dependencies, Effect, WriteSet, WriteSetError};
use crate::limits::wire;

const TOO_LONG: WriteSetError = WriteSetError::Malformed("a key or field path is too long");
const DUPLICATE: WriteSetError = WriteSetError::Malformed("two changes of one field");

impl WriteSet {
    /// Checks the rules of a reader.
    pub fn check(&self) -> Result<(), WriteSetError> {
        self.check_structure()?;
        if !self.changes.iter().all(has_readable_lengths) {
            return Err(TOO_LONG);
        }
        if has_duplicate_field(&self.changes) && has_duplicate_put(&self.changes) {
            return Err(DUPLICATE);
        }
        Ok(())
    }

    /// Checks the rules that readers and writers share. A writer also calls [`check_new_changes`].
    pub fn check_structure(&self) -> Result<(), WriteSetError> {
        let malformed = |what| Err(WriteSetError::Malformed(what));
        if self.dot.seq == 0 || self.dot.origin == Origin::RESERVED {
            return malformed("a dot's sequence number must be at least 1, and its origin must not be reserved");
        }
        if matches!(self.dependencies, Dependencies::Changed(_)) == (self.dot.seq == 1) {
            return malformed("the first write set of an epoch, and no other, must carry the complete applied-set");
        }
        if self.dependencies.applied().seq(self.dot.origin) != 0 {
            return malformed("it lists its own origin as a dependency");
        }
        if self.changes.is_empty() || self.changes.len() > wire::LARGE_CHANGES_MAX {
            return malformed("it must have 1 to 2,097,152 changes");
        }
        for change in &self.changes {
            if change.keyspace.is_of_the_ledger() {
                return malformed("it changes the conflict ledger, which is local to each node");
            }
            if change.supersedes.contains(&self.dot) {
                return malformed("a change supersedes its own write set");
            }
        }
        Ok(())
    }
}

/// Checks the rules of a writer. They are those of the readers up to 0.8.0, except that a long value can be deleted.
pub fn check_new_changes(changes: &[Change]) -> Result<(), WriteSetError> {
    if !changes.iter().all(has_writable_lengths) {
        return Err(TOO_LONG);
    }
    if has_duplicate_field(changes) {
        return Err(DUPLICATE);
    }
    Ok(())
}

/// Whether two changes are of the same field.
pub fn has_duplicate_field(changes: &[Change]) -> bool {
    if changes.len() < 2 {
        return false;
    }
    // The changes of a document are adjacent and in order, so only their keys need sorting.
    let mut records = Vec::new();
    let mut has_sorted_fields = true;
    for run in changes.chunk_by(Change::shares_record) {
        has_sorted_fields &= run.is_sorted_by(|one, next| one.field < next.field);
        records.push((run[0].keyspace, &run[0].key));
    }
    records.sort_unstable();
    if has_sorted_fields && records.is_sorted_by(|one, next| one < next) {
        return false;
    }
    sorted_by_field(changes).windows(2).any(|pair| shares_field(pair[0], pair[1]))
}

/// Whether a field that gets a value has another change.
fn has_duplicate_put(changes: &[Change]) -> bool {
    let has_put = |pair: &[&Change]| pair.iter().any(|change| change.effect != Effect::Delete);
    sorted_by_field(changes).windows(2).any(|pair| shares_field(pair[0], pair[1]) && has_put(pair))
}

fn sorted_by_field(changes: &[Change]) -> Vec<&Change> {
    let mut sorted: Vec<&Change> = changes.iter().collect();
    sorted.sort_unstable_by_key(|change| (change.keyspace, &change.key, &change.field));
    sorted
}

fn shares_field(one: &Change, other: &Change) -> bool {
    one.shares_record(other) && one.field == other.field
}

/// Only the length of its write set limits a Redis key.
fn has_readable_lengths(change: &Change) -> bool {
    let has_readable_key = change.key.len() <= wire::KEY_BYTES_MAX || change.keyspace.is_redis();
    has_readable_key && change.field.as_str().len() <= STORED_FIELD_BYTES_MAX
}

/// A stored value beyond the limits can be deleted. A member that cannot read the delete cannot read its dependency either.
fn has_writable_lengths(change: &Change) -> bool {
    if change.key.len() <= wire::KEY_BYTES_MAX && change.field.as_str().len() <= wire::FIELD_BYTES_MAX {
        return true;
    }
    change.effect == Effect::Delete && !change.supersedes.is_empty() && has_readable_lengths(change)
}
