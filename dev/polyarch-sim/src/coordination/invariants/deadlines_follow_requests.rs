//! A write leaves the deadlines that its request asks for: a put has its own, a patch keeps the document's, and
//! `expire` and `persist` apply to all values. No write revives an expired value, and a read returns exactly the
//! unexpired ones.

use polyarch_crdt::expiry::NEVER;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::edit::Action;
use polyarch_model::cluster::catalog::KeyspaceKind;

use crate::coordination::model::{Handled, Value};
use crate::invariants::{Checked, require};

/// The invariant's name.
pub const NAME: &str = "deadlines_follow_requests";

/// Checks an accepted commit.
pub fn check(handled: &Handled, commit: &Commit) -> Checked {
    let Handled { server_id, request, clock_ms, before, after, .. } = handled;
    let was_visible = before.visible(*clock_ms);
    let is_visible = after.visible(*clock_ms);
    for value in &after.values {
        let is_new = handled.written.as_ref().is_some_and(|written| written.dot == value.dot);
        let (deadline, expected) = (after.deadline(value.dot), expected(handled, commit, value, is_new));
        let is_right =
            if is_new || was_visible.contains(value) { deadline == expected } else { !is_visible.contains(value) };
        require(NAME, is_right, || {
            format!("at {clock_ms}, `{request}` on node {server_id} turns {before:?} into {after:?}")
        })?;
    }
    require(NAME, !commit.edits.is_empty() || is_visible == was_visible, || {
        format!("`{request}` on node {server_id} removes values: {before:?} becomes {after:?}")
    })
}

fn expected(handled: &Handled, commit: &Commit, value: &Value, is_new: bool) -> u64 {
    let Handled { clock_ms, before, .. } = handled;
    let (old, kind) = (before.deadline(value.dot), handled.keyspace.map(|(_, kind)| kind));
    match (commit.expiries.first(), commit.edits.first().map(|edit| &edit.action), kind) {
        (Some(_), Some(Action::Put(_)), Some(KeyspaceKind::Lww | KeyspaceKind::Mv)) if !is_new => old,
        (Some(expiry), ..) => expiry.ttl_ms.map_or(NEVER, |ttl_ms| clock_ms + ttl_ms),
        (None, Some(Action::Patch(_)), _) if is_new || old != NEVER => {
            let deadlines = before.visible(*clock_ms).into_iter().map(|value| before.deadline(value.dot));
            deadlines.filter(|deadline| *deadline != NEVER).max().unwrap_or(NEVER)
        }
        (None, Some(Action::Put(_)), Some(KeyspaceKind::Doc)) => NEVER,
        (None, ..) => old,
    }
}

/// Checks the values that a read returns.
pub fn check_read(server_id: u32, returned: &[Value], expected: &[Value]) -> Checked {
    require(NAME, returned == expected, || format!("node {server_id} returns {returned:?} instead of {expected:?}"))
}
