//! A GTID never names two payloads, whatever was lost, restored or replayed.
//!
//! Source: the invariant that a GTID names one payload (docs/internals/replication.md, Origins and epochs). A primary
//! that reuses binlog positions after a restore violates it.

use bytes::Bytes;
use polyarch_crdt::Dot;

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "gtid_never_two_payloads";

/// `known` is what the dot named when it was first seen anywhere, even if that was then lost.
pub fn check(server_id: u32, dot: Dot, known: &Bytes, found: &Bytes) -> Checked {
    match known == found {
        true => Ok(()),
        false => Err(Violation::new(
            NAME,
            format!("node {server_id} appended other bytes as {dot} than were known under it"),
        )),
    }
}

/// The violation for a node that has a write set which its origin never wrote.
pub fn from_nowhere(server_id: u32, dot: Dot) -> Violation {
    Violation::new(NAME, format!("node {server_id} appended {dot}, which its origin never wrote"))
}
