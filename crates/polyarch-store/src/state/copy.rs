//! Copying one state store into an empty one, for compaction and for conversion between backends.

use std::borrow::Cow;

use polyarch_crdt::Record;
use polyarch_model::{Digest, RecordKey};
use xxhash_rust::xxh3::Xxh3;

use super::check::add_to_digest;
use super::{BatchRecord, Checkpoint, Provenance, ScanBudget, ScanRange, StateError, StateStore, encode, paged};

/// The records that are read, and then written, at a time.
const BATCH_RECORDS: usize = 65_536;
const BATCH_BYTES: usize = 8 << 20;

/// The most disk space that one batch needs, with the backends' overhead.
pub(crate) const BATCH_DISK_BYTES: u64 = 2 * BATCH_BYTES as u64;

/// The progress of a copy, in records. A run of the conflict ledger counts as one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyProgress {
    Written(u64),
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
    mut progress: impl FnMut(CopyProgress) -> Result<(), E>,
) -> Result<(), E> {
    let Some(checkpoint) = source.checkpoint()? else { return Ok(()) };
    let unfinished = Checkpoint { provenance: Provenance::Joining, ..Checkpoint::default() };
    let (mut written, mut digest) = (Fingerprint::default(), Digest::default());
    let mut unread = Some(range);
    while let Some(range) = unread {
        progress(CopyProgress::Written(written.records))?;
        let page = source.scan(&range, ScanBudget::new(BATCH_RECORDS, BATCH_BYTES))?;
        unread = page.records.last().filter(|_| page.is_full()).map(|(last, _)| range.after(last.clone()));
        let entry = |(key, record): (RecordKey, Record)| {
            add_to_digest(&mut digest, &key, &record);
            let bytes = written.add(&key, &record);
            (key, Some(BatchRecord::Encoded(Cow::Owned(bytes))))
        };
        target.apply_sorted(page.records.into_iter().map(entry).collect(), &unfinished)?;
        target.flush()?;
    }
    progress(CopyProgress::Written(written.records))?;
    if digest != checkpoint.frontier.digest {
        return Err(StateError::digest_mismatch().into());
    }
    // Twice, because recovery lets a state store roll back by one flush.
    for _ in 0..2 {
        target.apply_sorted(Vec::new(), &checkpoint)?;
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
