//! The comparison of a state store's records with its checkpoint, while the state store is in use.

use polyarch_crdt::Record;
use polyarch_model::model::digest::Digest;
use polyarch_model::model::keyspace::RecordKey;

use super::{ScanBudget, ScanRange, StateError, StateStore, paged};

/// Called between the steps of a check. It may pause, and ends the check by returning an error.
pub type Pace<'a> = dyn FnMut() -> Result<(), StateError> + 'a;

/// Scans all records, and compares them with the digest unless a checkpoint is written meanwhile. The backend's batches
/// must become visible atomically.
pub(super) fn check_records(state: &(impl StateStore + ?Sized), pace: &mut Pace<'_>) -> Result<(), StateError> {
    let Some(before) = state.checkpoint()? else { return Ok(()) };
    let mut digest = Digest::default();
    let scan = |rest: &ScanRange| {
        pace()?;
        state.scan(rest, ScanBudget::PAGE)
    };
    for entry in paged(ScanRange::with_ledger(), scan) {
        let (key, record) = entry?;
        add_to_digest(&mut digest, &key, &record);
    }
    if digest != before.frontier.digest && state.checkpoint()?.is_some_and(|after| after == before) {
        return Err(StateError::digest_mismatch());
    }
    Ok(())
}

/// The digest does not cover the conflict ledger.
pub(super) fn add_to_digest(digest: &mut Digest, key: &RecordKey, record: &Record) {
    if ScanRange::everything().reaches(key.as_bytes()) {
        for field in record.fields() {
            field.siblings().iter().for_each(|sibling| digest.add(key, field.path(), sibling));
        }
    }
}
