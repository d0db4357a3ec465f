//! Each node applies each write set once, and those of an origin in sequence without gaps. It recovers a prefix of what
//! it had applied, with the same history.
//!
//! Source: the per-origin order that makes one number per origin a causal context (Almeida, Shoker,
//! Baquero 2018); the prefix is the log's promise (`polyarch_store::log`).

use polyarch_crdt::Dot;
use polyarch_model::model::chain::ChainHash;

use super::{Checked, Violation};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "applied_once_and_in_order";

/// Checks a node before it applies `dot`.
pub fn check_next(server_id: u32, seen: &Seen, dot: Dot) -> Checked {
    let due = seen.seq(dot.origin) + 1;
    match dot.seq == due {
        true => Ok(()),
        false => {
            Err(Violation::new(NAME, format!("node {server_id} applied {dot}, and the next of that origin was {due}")))
        }
    }
}

/// Returns how much of `order`, all write sets that the node ever appended, it has after a recovery.
///
/// # Errors
/// If the recovered write sets are not a prefix.
pub fn check_prefix(
    server_id: u32,
    order: impl IntoIterator<Item = Dot>,
    recovered: &Seen,
) -> Result<usize, Violation> {
    let mut seen = Seen::default();
    let mut len = 0;
    for dot in order {
        if !recovered.includes(dot) {
            break;
        }
        seen.add(dot);
        len += 1;
    }
    match seen == *recovered {
        true => Ok(len),
        false => Err(Violation::new(
            NAME,
            format!(
                "node {server_id} recovered {recovered:?}, which is no prefix of what it had applied ({seen:?} is the longest within)"
            ),
        )),
    }
}

/// Checks that a dot identifies one history, so every node has the same chain hash there.
pub fn check_chain(server_id: u32, dot: Dot, known: ChainHash, found: ChainHash) -> Checked {
    match known == found {
        true => Ok(()),
        false => Err(Violation::new(
            NAME,
            format!("the chain up to {dot} is {found} on node {server_id} and {known} elsewhere"),
        )),
    }
}
