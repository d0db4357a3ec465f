//! A feed sends each write set once, and those of an origin in order. A new subscription states where to start.
//!
//! Source: a cursor that moves backwards makes write sets circulate in a ring of replicas
//! (`docs/internals/replication.md`).

use polyarch_model::model::write_set::WriteSet;
use polyarch_protocol::peer::FeedGroup;

use super::{Checked, Violation};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "link_carries_once";

/// Checks a group against `sent`, the earlier write sets of its stream, and adds it to them.
pub fn check(server_id: u32, link: u64, sent: &mut Seen, group: &FeedGroup) -> Checked {
    for dot in group.write_sets.iter().filter_map(|bytes| WriteSet::peek_dot(bytes).ok()) {
        if sent.includes(dot) {
            return Err(Violation::new(NAME, format!("node {server_id} sends {dot} on link {link} once more")));
        }
        sent.add(dot);
    }
    Ok(())
}
