//! A write gets its response with the first sync of the node's own log that covers it. It never waits for another node
//! to have it, to learn of it, or to be reachable.
//!
//! Source: the availability that a quorum gives up (Gilbert, Lynch 2002). Where acknowledgements wait for peers, a
//! partition or one slow disk stops every writer.

use polyarch_protocol::{Durability, RequestTag};

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "writes_wait_for_nobody";

/// Checks a node that has no further outputs. `is_staged` is true if it is waiting for a log sync. `unanswered` has the
/// accepted writes without a response.
pub fn check<'a>(
    server_id: u32,
    durability: Durability,
    is_staged: bool,
    unanswered: impl IntoIterator<Item = &'a RequestTag>,
) -> Checked {
    let may_wait = is_staged && durability == Durability::Sync;
    match unanswered.into_iter().next().filter(|_| !may_wait) {
        None => Ok(()),
        Some(tag) => {
            let what = format!(
                "node {server_id} lets request {} of client {} wait, and not for its own disk",
                tag.request, tag.connection
            );
            Err(Violation::new(NAME, what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_may_wait_for_the_sync_of_its_node_and_for_nothing_else() {
        let waits = [RequestTag { connection: 1, request: 2 }];
        assert_eq!(check(1, Durability::Sync, true, &waits), Ok(()));
        assert!(check(1, Durability::Sync, false, &waits).is_err());
        assert!(check(1, Durability::Interval, true, &waits).is_err());
        assert_eq!(check(1, Durability::Interval, false, &[]), Ok(()));
    }
}
