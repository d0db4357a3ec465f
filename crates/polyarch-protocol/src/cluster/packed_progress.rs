//! Progress entries, each as its difference from the previous one.
//!
//! Each member's entry lists each member's origins, so all entries together grow with the square of the cluster. In the
//! order of their sizes, they differ only by the writes between two reports.

use std::collections::BTreeMap;

use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::cluster::bases::BasedSet;
use polyarch_model::codec;
use serde::{Deserialize, Serialize};

use crate::cluster::progress::MemberProgress;

/// The entries of one of [`Progress::messages`](crate::Progress::messages).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedProgress(#[serde(deserialize_with = "codec::progress")] Vec<Difference>);

/// A [`MemberProgress`] whose set beyond the base is given by its changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Difference {
    server_id: u32,
    boot_id: u128,
    version: u64,
    base: Option<Dot>,
    /// Origins with their seqs. 0 removes an origin.
    changes: Vec<(Origin, u64)>,
}

impl PackedProgress {
    /// Packs entries, whose order is not kept.
    pub fn new(entries: &[MemberProgress]) -> Self {
        let mut sorted: Vec<&MemberProgress> = entries.iter().collect();
        sorted.sort_by_cached_key(|entry| (entry.applied.base, entry.applied.rest.write_sets()));
        let mut previous = &AppliedSet::new();
        let mut differences = Vec::new();
        for &MemberProgress { server_id, boot_id, version, applied: BasedSet { base, ref rest } } in sorted {
            let mut changes: Vec<_> = rest.since(previous).iter().map(|dot| (dot.origin, dot.seq)).collect();
            changes.extend(previous.since(rest).iter().map(|dot| (dot.origin, rest.seq(dot.origin))));
            differences.push(Difference { server_id, boot_id, version, base, changes });
            previous = rest;
        }
        Self(differences)
    }

    /// The entries, or `None` if they have more than [`MemberProgress::ORIGINS_MAX`] origins together.
    pub fn unpack(&self) -> Option<Vec<MemberProgress>> {
        let mut seqs = BTreeMap::new();
        let mut origins_left = MemberProgress::ORIGINS_MAX;
        let mut entries = Vec::new();
        for &Difference { server_id, boot_id, version, base, ref changes } in &self.0 {
            for (origin, seq) in changes {
                match seq {
                    0 => seqs.remove(origin),
                    _ => seqs.insert(*origin, *seq),
                };
            }
            origins_left = origins_left.checked_sub(seqs.len())?;
            let rest = seqs.iter().map(|(origin, seq)| Dot::new(*origin, *seq)).collect();
            entries.push(MemberProgress { server_id, boot_id, version, applied: BasedSet { base, rest } });
        }
        Some(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::peer::PeerMessage;

    fn entries(servers: u32, seq: impl Fn(u32, u32) -> u32) -> Vec<MemberProgress> {
        let entry = |server_id| {
            let rest = (1..=servers).map(|id| Dot::new(Origin::new(id, 7), seq(server_id, id).into())).collect();
            MemberProgress { server_id, boot_id: u128::MAX, version: 3, applied: BasedSet { base: None, rest } }
        };
        (1..=servers).map(entry).collect()
    }

    #[test]
    fn entries_with_higher_lower_and_missing_origins_are_restored() {
        let entries = entries(50, |server_id, origin| (server_id * origin + origin / 3) % 7);
        let mut unpacked = PackedProgress::new(&entries).unpack().unwrap();
        unpacked.sort_by_key(|entry| entry.server_id);
        assert_eq!(unpacked, entries);
    }

    #[test]
    fn reports_from_different_moments_of_one_history_take_linear_space() {
        let entries = entries(128, |server_id, origin| 1 + u32::from(origin <= server_id * 37 % 128));
        assert!(PeerMessage::PackedProgress(PackedProgress::new(&entries)).encode().len() < 128 * 40);
    }

    #[test]
    fn a_small_message_cannot_expand_beyond_the_limit() {
        assert_eq!(PackedProgress::new(&entries(200, |_, _| 1)).unpack(), None);
    }
}
