//! A node rejects writes to a keyspace exactly while it has a quiesce of it that is neither released nor past its time
//! limit. A keyspace changes its kind only then.

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;

use crate::coordination::model::{Answer, Handled};
use crate::coordination::workload::Request;
use crate::invariants::{Checked, require};

/// The invariant's name.
pub const NAME: &str = "quiesce_stops_writes";

/// Checks the response to any request.
pub fn check(handled: &Handled, answer: &Answer) -> Checked {
    let Handled { server_id, request, is_quiesced, written, .. } = handled;
    let is_right = match (request, answer) {
        (_, Err(Refusal::Quiesced { .. })) => *is_quiesced && written.is_none(),
        (Request::Commit(_) | Request::Administer(Command::Truncate { .. }), _) => !is_quiesced || written.is_none(),
        (Request::Administer(Command::Alter { .. }), _) => *is_quiesced || written.is_none(),
        _ => true,
    };
    require(NAME, is_right, || format!("node {server_id} (quiesced: {is_quiesced}) responds {answer:?} to `{request}`"))
}
