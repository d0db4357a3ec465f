//! A write that is acknowledged with a write concern was synced by that many members. After a timeout, it was synced by
//! the members that the error lists.

use polyarch_model::api::Refusal;
use polyarch_model::api::commit::WriteConcern;

use crate::coordination::model::{Answer, Handled};
use crate::invariants::{Checked, require};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "concern_is_durable";

/// Checks a response as it leaves. At least `members` nodes were members throughout.
pub fn check(handled: &Handled, concern: WriteConcern, answer: &Answer, members: usize, synced: &[Seen]) -> Checked {
    let mut target = handled.seen.clone();
    handled.written.iter().for_each(|written| target.add(written.dot));
    let holders = (1..).zip(synced).filter(|(_, synced)| synced.missing_of(&target).is_none());
    let holders: Vec<u32> = holders.map(|(server_id, _)| server_id).collect();
    let holds = match (answer, concern) {
        (Ok(_), WriteConcern::Members(count)) => holders.len() >= count as usize,
        (Ok(_), WriteConcern::Majority) => 2 * holders.len() > members,
        (Ok(_), _) => holders.len() >= members,
        (Err(Refusal::Unreplicated { have, .. }), _) => have.iter().all(|member| holders.contains(member)),
        (Err(_), _) => true,
    };
    require(NAME, holds, || {
        format!("node {} responds {answer:?} to `{}`; only {holders:?} synced it", handled.server_id, handled.request)
    })
}
