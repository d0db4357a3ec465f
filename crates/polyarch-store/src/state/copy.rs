//! Copying one state store into an empty one, for compaction, rewrites and conversion between backends.

use std::borrow::Cow;
use std::cell::Cell;
use std::sync::Arc;

use polyarch_crdt::Record;
use polyarch_model::model::digest::Digest;
use polyarch_model::model::keyspace::RecordKey;
use xxhash_rust::xxh3::Xxh3;

use super::check::add_to_digest;
use super::layout::decode_record;
use super::{
    BatchEntry, BatchRecord, Checkpoint, Provenance, ScanBudget, ScanRange, StateError, StateStore, encode, paged,
};
use crate::sorted::newest_first;

/// The records that are read, and then written, at a time.
const BATCH_RECORDS: usize = 65_536;
const BATCH_BYTES: usize = 8 << 20;

/// The most disk space that one batch needs, with the backends' overhead.
pub(crate) const BATCH_DISK_BYTES: u64 = 2 * BATCH_BYTES as u64;

/// The progress of a copy, in records. A run of the conflict ledger counts as one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyProgress {
    /// This many are written, and a batch of this size follows.
    Writing {
        records: u64,
        batch_bytes: u64,
    },
    Verified(u64),
}

/// Copies the checkpoint and the records in `range`, which may omit only a part of the conflict ledger. It then reads the
/// copy back. `source` must not be written meanwhile. `progress` is called before each batch, and stops the copy by
/// returning an error.
///
/// # Errors
/// [`StateError::Damaged`] if the source's records do not match its checkpoint, or the copy differs from the source.
pub(crate) fn copy<E: From<StateError>>(
    source: &impl StateStore,
    target: &impl StateStore,
    range: ScanRange,
    progress: impl FnMut(CopyProgress) -> Result<(), E>,
) -> Result<(), E> {
    let Some(checkpoint) = source.checkpoint()? else { return Ok(()) };
    copy_with(source, range, Vec::new(), &checkpoint, target, progress)
}

/// Like [`copy`], but the copy is what `source` would be after a sorted batch with this checkpoint.
pub(crate) fn copy_with<E: From<StateError>>(
    source: &impl StateStore,
    range: ScanRange,
    batch: Vec<BatchEntry>,
    checkpoint: &Checkpoint,
    target: &impl StateStore,
    mut progress: impl FnMut(CopyProgress) -> Result<(), E>,
) -> Result<(), E> {
    let unfinished = Checkpoint { provenance: Provenance::Joining, ..Checkpoint::default() };
    let mut written = Fingerprint::default();
    let mut digest = Digest::default();
    let failed = Cell::new(None);
    let older = paged(range, |rest| source.scan(rest, ScanBudget::PAGE))
        .map_while(|entry| entry.map_err(|error| failed.set(Some(error))).ok())
        .map(|(key, record)| (key, Some(BatchRecord::Decoded(Arc::new(record)))));
    let mut entries = newest_first(batch.into_iter(), older).peekable();
    // The records that can share a leaf with the next batch.
    let mut tail_bytes = 0;
    while entries.peek().is_some() {
        let records = written.records;
        let mut part = Vec::new();
        let mut part_bytes = 0;
        for (key, record) in entries.by_ref().take(BATCH_RECORDS) {
            let record = match record {
                None => continue,
                Some(BatchRecord::Decoded(record)) => record,
                Some(BatchRecord::Encoded(bytes)) => Arc::new(decode_record(&key, &bytes)?),
            };
            add_to_digest(&mut digest, &key, &record);
            let bytes = written.add(&key, &record);
            part_bytes += key.as_bytes().len() + bytes.len();
            part.push((key, Some(BatchRecord::Encoded(Cow::Owned(bytes)))));
            // Each flush writes the last leaf again, so a leaf of large records must not span many batches.
            if part_bytes >= BATCH_BYTES && part.len() >= target.leaf_len() {
                break;
            }
        }
        failed.take().map_or(Ok(()), Err)?;
        progress(CopyProgress::Writing { records, batch_bytes: (tail_bytes + part_bytes) as u64 })?;
        tail_bytes = part.iter().rev().take(target.leaf_len()).map(encoded_bytes).sum();
        if !part.is_empty() {
            target.apply_sorted(part, &unfinished)?;
            target.flush()?;
        }
    }
    failed.take().map_or(Ok(()), Err)?;
    progress(CopyProgress::Writing { records: written.records, batch_bytes: 0 })?;
    if digest != checkpoint.frontier.digest {
        return Err(StateError::digest_mismatch().into());
    }
    // Twice, because recovery lets a state store roll back by one flush.
    for _ in 0..2 {
        target.apply_sorted(Vec::new(), checkpoint)?;
        target.flush()?;
    }
    let mut read = Fingerprint::default();
    for entry in paged(ScanRange::with_ledger(), |rest| target.scan(rest, ScanBudget::PAGE)) {
        if read.records.is_multiple_of(1_024) {
            progress(CopyProgress::Verified(read.records))?;
        }
        let (key, record) = entry?;
        read.add(&key, &record);
    }
    match read.hasher.digest128() == written.hasher.digest128() {
        true => Ok(()),
        false => Err(StateError::Damaged("its copy differs from the original".into()).into()),
    }
}

/// A hash of a sequence of records.
#[derive(Default)]
struct Fingerprint {
    hasher: Xxh3,
    records: u64,
}

impl Fingerprint {
    /// Returns the encoded record.
    fn add(&mut self, key: &RecordKey, record: &Record) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode(record, &mut bytes);
        for part in [key.as_bytes(), &bytes] {
            self.hasher.update(&(part.len() as u64).to_le_bytes());
            self.hasher.update(part);
        }
        self.records += 1;
        bytes
    }
}

fn encoded_bytes((key, record): &BatchEntry) -> usize {
    let record_bytes = if let Some(BatchRecord::Encoded(bytes)) = record { bytes.len() } else { 0 };
    key.as_bytes().len() + record_bytes
}
