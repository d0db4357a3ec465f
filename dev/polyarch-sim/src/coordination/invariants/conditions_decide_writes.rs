//! A conditional write is accepted only if its condition holds for the node's unexpired values, including those that
//! are not synced yet. It is rejected as changed only if the condition does not hold, and then writes nothing.

use polyarch_model::api::Refusal;
use polyarch_model::api::commit::Check;
use polyarch_model::cluster::catalog::KeyspaceKind;

use crate::coordination::model::{Answer, Handled, is_accepted};
use crate::invariants::{Checked, require};

/// The invariant's name.
pub const NAME: &str = "conditions_decide_writes";

/// Checks the response to a write with one condition.
pub fn check(handled: &Handled, check: &Check, answer: &Answer) -> Checked {
    let visible = handled.before.visible(handled.clock_ms);
    let holds = match (check, handled.keyspace.map(|(_, kind)| kind)) {
        (Check::Absent, _) => visible.is_empty(),
        (Check::Unchanged(_), _) => handled.read.as_ref().is_some_and(|read| {
            visible == read.values && read.companions == handled.before.companions(handled.clock_ms)
        }),
        (Check::Value(bytes), Some(KeyspaceKind::Lww)) => {
            visible.iter().max_by_key(|value| (value.hlc, value.dot.origin)).is_some_and(|last| last.bytes == *bytes)
        }
        (Check::Value(bytes), Some(KeyspaceKind::Mv)) => {
            !visible.is_empty() && visible.iter().all(|value| value.bytes == *bytes)
        }
        // The name was given to a keyspace of documents after the client had chosen the condition.
        _ => return Ok(()),
    };
    let is_right = match answer {
        Err(Refusal::Changed { .. }) => !holds && handled.written.is_none(),
        _ => holds || (!is_accepted(answer) && handled.written.is_none()),
    };
    require(NAME, is_right, || {
        format!("node {} has {visible:?} and responds {answer:?} to `{}`", handled.server_id, handled.request)
    })
}
