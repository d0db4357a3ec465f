//! A node fetches a snapshot only from a member whose log no longer has all the missing write sets: the member is ahead
//! in some origin, and its log has only a part of the difference. After a snapshot of its own, a member's log may have
//! the next write set but not the one after it.
//!
//! Source: a replica that was behind once and never clears that state. The cluster converges, but each write costs a
//! copy of the database.

use polyarch_crdt::Dot;

use super::{Checked, Violation};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "snapshots_are_needed";

/// Checks a node that has applied `staged` and starts to fetch a snapshot from `donor`, which has `durable`.
/// `is_in_log` is true for a write set in the donor's intact log.
pub fn check(server_id: u32, donor: u32, staged: &Seen, durable: &Seen, is_in_log: impl Fn(Dot) -> bool) -> Checked {
    let lacked = |last: Dot| (staged.seq(last.origin) + 1..=last.seq).map(move |seq| Dot::new(last.origin, seq));
    match durable.iter().flat_map(lacked).any(|dot| !is_in_log(dot)) {
        true => Ok(()),
        false => Err(Violation::new(
            NAME,
            format!("node {server_id} fetches a snapshot of node {donor}, whose log has all that it lacks"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;

    #[test]
    fn a_snapshot_needs_a_missing_write_set_that_is_not_in_the_log() {
        let dot = |server_id, seq| Dot::new(Origin::new(server_id, 7), seq);
        let (mut staged, mut durable) = (Seen::default(), Seen::default());
        staged.add(dot(1, 3));
        durable.add(dot(1, 5));
        durable.add(dot(2, 2));
        let check = |lacks: Dot| check(1, 2, &staged, &durable, |dot| dot != lacks);
        assert_eq!(check(dot(1, 4)), Ok(()));
        assert_eq!(check(dot(2, 1)), Ok(()));
        assert_eq!(check(dot(1, 5)), Ok(()), "behind one that is");
        assert!(check(dot(1, 3)).is_err(), "it is here");
    }
}
