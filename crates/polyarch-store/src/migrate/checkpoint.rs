//! State stores of release 0.1. Their checkpoint has version 1, and they have no conflict ledger.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Hlc, Origin};
use polyarch_model::frontier::Frontier;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::digest::Digest;
use polyarch_model::storage::LogPosition;
use serde::{Deserialize, Serialize};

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

#[cfg(test)]
mod tests {
    use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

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
