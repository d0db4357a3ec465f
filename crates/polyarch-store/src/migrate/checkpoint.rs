//! State stores of release 0.1. Their checkpoint has version 1, and they have no conflict ledger.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{Hlc, Origin, Record};
use polyarch_model::{ChainHeads, Digest, Frontier, LogPosition, RecordKey, open_entry, open_key};
use serde::{Deserialize, Serialize};

use crate::open::Base;
use crate::state::{StateOpener, for_each_record};

/// The first byte of a checkpoint that has no provenance.
pub(crate) const VERSION_1: u8 = 1;

/// A frontier without per-server timestamps.
#[derive(Default, Serialize, Deserialize)]
struct FrontierV1 {
    heads: ChainHeads,
    digest: Digest,
    hlc: Hlc,
    epochs: BTreeMap<u32, Origin>,
}

/// Reads what follows the version: the position, the frontier, and the keys of the records with absorb entries.
pub(crate) fn read(body: &[u8]) -> Option<(LogPosition, Frontier, Vec<Bytes>)> {
    let decoded = postcard::take_from_bytes::<(LogPosition, FrontierV1, Vec<Bytes>)>(body);
    let Ok(((position, frontier, absorbing), [])) = decoded else { return None };
    let FrontierV1 { heads, digest, hlc, epochs } = frontier;
    Some((position, Frontier::without_stamps(heads, digest, hlc, epochs), absorbing))
}

/// The entries of open conflicts that are missing from a state store of version 1. Every open reads all records to find
/// them, until a checkpoint has stored them.
pub(crate) fn missing_open_entries<O: StateOpener>(opener: &O, base: &Base<O::State>) -> Vec<(RecordKey, Record)> {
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

#[cfg(test)]
mod tests {
    use polyarch_model::KeyspaceId;

    use super::*;
    use crate::state::Checkpoint;

    #[test]
    fn a_checkpoint_of_version_1_is_read() {
        let position = LogPosition { segment: 7, offset: 4_711 };
        let absorbing = vec![Bytes::copy_from_slice(RecordKey::new(KeyspaceId::SYSTEM, b"k").as_bytes())];
        let old = postcard::to_vec(&(VERSION_1, position, FrontierV1::default(), absorbing)).unwrap();
        let read = Checkpoint::decode(&old).unwrap();
        assert_eq!((read.position, read.frontier, read.absorbing.len()), (position, Frontier::default(), 1));
        assert!(Checkpoint::decode(&old[..old.len() - 1]).is_err());
    }
}
