//! Hash chains over the write sets of each origin.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Base, ClosedEpoch, Dot, Origin};
use serde::{Deserialize, Serialize};

/// Up to this many bytes are gathered and hashed in one call, which is faster than setting up a hasher.
const GATHERED_BYTES_MAX: usize = 512;

/// The BLAKE3 hash over an origin's write sets up to one of them: `hash(previous || bytes)`, starting with 32 zero
/// bytes. Two nodes with the same hash have the same history of the origin.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChainHash(pub [u8; 32]);

impl ChainHash {
    /// The hash after one more write set.
    pub fn extended(self, write_set: &[u8]) -> Self {
        let len = self.0.len() + write_set.len();
        if len > GATHERED_BYTES_MAX {
            return Self(*blake3::Hasher::new().update(&self.0).update(write_set).finalize().as_bytes());
        }
        let mut gathered = [0; GATHERED_BYTES_MAX];
        gathered[..self.0.len()].copy_from_slice(&self.0);
        gathered[self.0.len()..len].copy_from_slice(write_set);
        Self(*blake3::hash(&gathered[..len]).as_bytes())
    }
}

impl fmt::Debug for ChainHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..4].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Display for ChainHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The last applied write set of one origin and the chain hash up to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainHead {
    /// Seq of the last applied write set, at least 1.
    pub seq: u64,
    /// The chain's hash up to it.
    pub hash: ChainHash,
}

impl ChainHead {
    /// The start of every chain, before any write set is applied.
    pub const NONE: Self = Self { seq: 0, hash: ChainHash([0; 32]) };
}

/// An applied-set together with the chain hash of each of its origins.
///
/// The heads are stored relative to the [`Base`] of the applied-set, which also has the hashes. Equality depends on the
/// heads, not on the base.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "BTreeMap<Origin, ChainHead>", into = "BTreeMap<Origin, ChainHead>")]
pub struct ChainHeads {
    /// The heads that are not in the base, or differ from it.
    heads: BTreeMap<Origin, ChainHead>,
    // The seqs of all heads, stored separately because every write set needs them.
    applied: AppliedSet,
}

impl From<BTreeMap<Origin, ChainHead>> for ChainHeads {
    fn from(mut heads: BTreeMap<Origin, ChainHead>) -> Self {
        heads.retain(|_, head| head.seq > 0);
        let applied = heads.iter().map(|(origin, head)| Dot::new(*origin, head.seq)).collect();
        Self { heads, applied }
    }
}

impl From<ChainHeads> for BTreeMap<Origin, ChainHead> {
    fn from(heads: ChainHeads) -> Self {
        match heads.applied.base() {
            None => heads.heads,
            Some(_) => heads.iter().collect(),
        }
    }
}

impl PartialEq for ChainHeads {
    fn eq(&self, other: &Self) -> bool {
        let bases = (self.applied.base(), other.applied.base());
        match bases {
            (None, None) => self.heads == other.heads,
            (Some(one), Some(two)) if Arc::ptr_eq(one, two) => self.heads == other.heads,
            _ => self.iter().eq(other.iter()),
        }
    }
}

impl Eq for ChainHeads {}

impl ChainHeads {
    /// The seqs of all heads.
    pub fn applied(&self) -> &AppliedSet {
        &self.applied
    }

    /// The head of one origin. Its hash is all zero if no write set of the origin was applied.
    pub fn head(&self, origin: Origin) -> ChainHead {
        let closed = || self.applied.base()?.epoch(origin).map(ChainHead::from);
        self.heads.get(&origin).copied().or_else(closed).unwrap_or(ChainHead::NONE)
    }

    /// Adds the next write set of its origin.
    ///
    /// # Panics
    /// When `dot` is not the next of its origin.
    pub fn extend(&mut self, dot: Dot, write_set: &[u8]) {
        self.applied.add(dot);
        if let Some(head) = self.heads.get_mut(&dot.origin) {
            *head = ChainHead { seq: dot.seq, hash: head.hash.extended(write_set) };
            return;
        }
        let hash = self.head(dot.origin).hash.extended(write_set);
        self.heads.insert(dot.origin, ChainHead { seq: dot.seq, hash });
    }

    /// Origins with their heads, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Origin, ChainHead)> + '_ {
        self.applied.iter().map(|last| (last.origin, self.head(last.origin)))
    }

    /// A write set at which both have a head of its origin, with different hashes.
    pub fn fork_from(&self, other: &Self) -> Option<Dot> {
        self.iter().find_map(|(origin, ours)| {
            let theirs = other.head(origin);
            (ours.seq == theirs.seq && ours.hash != theirs.hash).then_some(Dot::new(origin, ours.seq))
        })
    }

    /// The same heads, relative to another base. `None` if they do not include that base, or the write set that
    /// published it was not applied.
    pub fn rebased(&self, base: &Arc<Base>) -> Option<Self> {
        let applied = self.applied.rebased(base)?;
        let differs = |(origin, head): &(Origin, ChainHead)| base.epoch(*origin).map(ChainHead::from) != Some(*head);
        let heads = match self.applied.base() {
            Some(own) if Arc::ptr_eq(own, base) => self.heads.clone(),
            _ => self.iter().filter(differs).collect(),
        };
        Some(Self { heads, applied })
    }
}

impl From<&ClosedEpoch> for ChainHead {
    fn from(epoch: &ClosedEpoch) -> Self {
        Self { seq: epoch.last.seq, hash: ChainHash(epoch.chain) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_set_of_any_length_is_hashed_after_the_previous_hash() {
        let previous = ChainHash([7; 32]);
        for len in 0..2 * GATHERED_BYTES_MAX {
            let write_set: Vec<u8> = (0..len).map(|at| at as u8).collect();
            let whole = [&previous.0[..], &write_set[..]].concat();
            assert_eq!(previous.extended(&write_set).0, *blake3::hash(&whole).as_bytes());
        }
    }
}
