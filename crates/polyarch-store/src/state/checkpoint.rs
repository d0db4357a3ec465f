use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, append_encoded};
use polyarch_model::frontier::Frontier;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::storage::LogPosition;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::StateError;
use crate::migrate;

/// The layout of an encoded checkpoint.
const VERSION: u8 = 2;

/// The metadata of a state store: its position, and which of its records need a cleanup.
///
/// On disk: version (1), then in postcard the position, the frontier, the keys in [`Checkpoint::absorbing`] as byte
/// strings, the provenance, and [`Checkpoint::spilled`] unless that is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// The position at which replay continues. The records contain all earlier write sets.
    pub position: LogPosition,
    /// The frontier there: the applied-set, the heads, the digest, the greatest timestamp, the newest epochs, and the
    /// greatest timestamp of each server.
    pub frontier: Frontier,
    /// The records that hold absorb entries. Without this index the entries of a record that is never written again
    /// would stay forever.
    pub absorbing: BTreeSet<RecordKey>,
    /// Whether the state store is the result of the log alone.
    pub provenance: Provenance,
    /// The write sets whose resolved conflicts the state store has, although some are after the position. Replay does
    /// not record them again. Empty unless the ledger was spilled since the checkpoint.
    ///
    /// A *spill* is a batch that contains only resolved conflicts, followed by a flush. Its metadata is the previous
    /// checkpoint plus the current applied-set. A repair drops this set, and so does the first checkpoint that includes
    /// it. If write sets are lost from the log, the conflicts that they resolved stay in the ledger.
    pub spilled: AppliedSet,
}

/// How a state store got its contents. Variants are only appended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Provenance {
    /// By applying the log up to its position.
    #[default]
    Log,
    /// By a snapshot merge that is incomplete. The state store is unusable.
    Joining,
    /// By a snapshot merge at its position. The log before that position reaches only these chain heads, and the
    /// segment that begins there has the heads of the frontier.
    Joined(ChainHeads),
}

#[derive(Serialize, Deserialize)]
struct Body {
    position: LogPosition,
    frontier: Frontier,
    absorbing: Vec<Bytes>,
}

impl Checkpoint {
    /// The bytes that a backend stores.
    pub fn encode(&self) -> Vec<u8> {
        let body = Body {
            position: self.position,
            frontier: self.frontier.clone(),
            absorbing: self.absorbing.iter().map(|key| Bytes::copy_from_slice(key.as_bytes())).collect(),
        };
        let mut bytes = vec![VERSION];
        append_encoded(&(body, &self.provenance), &mut bytes);
        if !self.spilled.is_empty() {
            append_encoded(&self.spilled, &mut bytes);
        }
        bytes
    }

    /// Reads what [`Checkpoint::encode`] wrote.
    ///
    /// # Errors
    /// When the bytes are of a newer version, or are not a checkpoint.
    pub fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        let damaged = |what: &str| StateError::Damaged(format!("its checkpoint {what}"));
        let undecodable = || damaged("cannot be decoded");
        let ((body, provenance), rest): ((Body, Provenance), &[u8]) = match bytes {
            [VERSION, body @ ..] => postcard::take_from_bytes(body).map_err(|_| undecodable())?,
            [migrate::checkpoint::VERSION_1, body @ ..] => {
                let (position, frontier, absorbing) = migrate::checkpoint::read(body).ok_or_else(undecodable)?;
                ((Body { position, frontier, absorbing }, Provenance::Log), &[])
            }
            [version, ..] => return Err(StateError::Version(*version)),
            [] => return Err(damaged("is empty")),
        };
        let spilled = match rest {
            [] => AppliedSet::new(),
            rest => read(rest).filter(|spilled: &AppliedSet| !spilled.is_empty()).ok_or_else(undecodable)?,
        };
        if !body.frontier.digest.is_consistent() {
            return Err(damaged("contains a digest with inconsistent sums"));
        }
        let absorbing = body.absorbing.into_iter().map(RecordKey::from_bytes).collect::<Option<_>>();
        Ok(Self {
            position: body.position,
            frontier: body.frontier,
            absorbing: absorbing.ok_or_else(|| damaged("contains a key that is too short"))?,
            provenance,
            spilled,
        })
    }
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    match postcard::take_from_bytes(bytes) {
        Ok((read, [])) => Some(read),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Dot, Origin};
    use polyarch_model::model::keyspace::KeyspaceId;
    use proptest::prelude::*;

    use super::*;

    fn some(provenance: Provenance) -> Checkpoint {
        let position = LogPosition { segment: 7, offset: 4_711 };
        let absorbing = BTreeSet::from([RecordKey::new(KeyspaceId::SYSTEM, b"k")]);
        Checkpoint { position, absorbing, provenance, ..Checkpoint::default() }
    }

    #[test]
    fn a_checkpoint_decodes_as_itself() {
        let mut heads = ChainHeads::default();
        heads.extend(Dot::new(Origin::new(1, 2), 1), b"bytes");
        let spilled = Checkpoint { spilled: heads.applied().clone(), ..some(Provenance::Log) };
        let provenances = [Provenance::Log, Provenance::Joining, Provenance::Joined(heads)];
        for checkpoint in provenances.map(some).into_iter().chain([spilled]) {
            assert_eq!(Checkpoint::decode(&checkpoint.encode()).unwrap(), checkpoint);
        }
    }

    proptest! {
        #[test]
        fn an_invalid_checkpoint_is_an_error(mut bytes in proptest::collection::vec(any::<u8>(), 0..200), cut in 0usize..100) {
            for version in [migrate::checkpoint::VERSION_1, VERSION] {
                let _ = Checkpoint::decode(&bytes);
                bytes.insert(0, version);
                let _ = Checkpoint::decode(&bytes);
            }
            for whole in [some(Provenance::Log).encode(), some(Provenance::Joining).encode()] {
                prop_assert!(Checkpoint::decode(&whole[..whole.len() - 1 - cut]).is_err());
            }
        }
    }
}
