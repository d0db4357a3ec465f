//! A drained member is down only after a remaining member has all its write sets.
//!
//! Source: an operator next switches the machine off and wipes it, which destroys any write set without another copy.

use polyarch_crdt::Dot;

use super::{Checked, Violation};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "drained_hands_over";

/// Checks a drained member that reports being down. `had` has the last write set of each origin when the member learned
/// of the drain, and those in its salvage. `handoff_targets` has what each remaining member has had on its own disk.
pub fn check<'a>(server_id: u32, had: &[Dot], handoff_targets: impl IntoIterator<Item = &'a Seen>) -> Checked {
    let has_all = |handoff_target: &Seen| had.iter().all(|dot| handoff_target.includes(*dot));
    match handoff_targets.into_iter().any(has_all) {
        true => Ok(()),
        false => {
            let what = format!("member {server_id} says that it is down, and none that stays has all of {had:?}");
            Err(Violation::new(NAME, what))
        }
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;

    #[test]
    fn one_member_must_have_all_write_sets() {
        let dot = |server_id| Dot::new(Origin::new(server_id, 7), 4);
        let (mut one, mut other) = (Seen::default(), Seen::default());
        one.add(dot(1));
        other.add(dot(2));
        let had = [dot(1), dot(2)];
        assert!(check(1, &had, [&one, &other]).is_err(), "each has a part");
        other.add(dot(1));
        assert_eq!(check(1, &had, [&one, &other]), Ok(()));
        assert!(check(1, &had, []).is_err(), "nobody stays");
    }
}
