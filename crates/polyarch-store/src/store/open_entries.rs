//! The conflict ledger of a state store from release 0.1, which has none.

use std::sync::Arc;

use polyarch_crdt::Record;
use polyarch_model::ledger::{open_entry, open_key};
use polyarch_model::model::keyspace::RecordKey;

use crate::open::Base;
use crate::state::{StateOpener, for_each_record};

/// The entries of open conflicts that are missing from a state store of version 1. Every open reads all records to find
/// them, until a checkpoint has stored them.
pub(super) fn missing_open_entries<O: StateOpener>(opener: &O, base: &Base<O::State>) -> Vec<(RecordKey, Record)> {
    if !base.held.frontier.is_of_version_1() {
        return Vec::new();
    }
    let state = Arc::clone(&base.state);
    let read = opener.guarded(move || {
        let mut entries = Vec::new();
        for_each_record(&*state, |key, record| {
            entries.extend(open_entry(key, record).map(|entry| (open_key(key), entry)));
        })?;
        Ok(entries)
    });
    // An unreadable record may never be requested, so it must not prevent the start.
    read.unwrap_or_else(|error| {
        tracing::warn!(%error, "conflicts from before the upgrade are not listed until their keys are written again");
        Vec::new()
    })
}
