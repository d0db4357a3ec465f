//! An acknowledged write survives a power cut: a node has its synced write sets after every recovery, and every node
//! eventually has every acknowledged write.
//!
//! A node with `durability = "interval"` may lose acknowledged writes, as far as
//! [`interval_loses_a_suffix`](super::interval_loses_a_suffix) allows.
//!
//! Source: the durability of ARIES (Mohan et al. 1992); the checker keeps the acks outside of the
//! nodes, as Jepsen's set test does.

use std::collections::BTreeSet;

use polyarch_crdt::Dot;

use super::{Checked, Violation};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "acked_is_durable";

/// Checks after a recovery that no synced write set is missing, because any of them may have been acknowledged or sent.
pub fn check_recovered(server_id: u32, synced: &Seen, recovered: &Seen) -> Checked {
    match recovered.missing_of(synced) {
        None => Ok(()),
        Some(dot) => Err(Violation::new(
            NAME,
            format!("node {server_id} had synced {dot}, and after its restart it has {recovered:?}"),
        )),
    }
}

/// Checks after a recovery of a node with synchronous durability that none of the `lost` writes was acknowledged.
pub fn check_lost(server_id: u32, lost: &[Dot], acked: &BTreeSet<Dot>) -> Checked {
    match lost.iter().find(|dot| acked.contains(dot)) {
        None => Ok(()),
        Some(dot) => {
            Err(Violation::new(NAME, format!("{dot} was acked, and node {server_id} lost it when it was restarted")))
        }
    }
}

/// Checks at the end that a node has every acknowledged write.
pub fn check_everywhere<'a>(server_id: u32, applied: &Seen, acked: impl IntoIterator<Item = &'a Dot>) -> Checked {
    match acked.into_iter().find(|dot| !applied.includes(**dot)) {
        None => Ok(()),
        Some(dot) => Err(Violation::new(NAME, format!("{dot} was acked, and in the end node {server_id} lacks it"))),
    }
}
