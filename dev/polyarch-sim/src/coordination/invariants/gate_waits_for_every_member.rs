//! The upgrade is finished only when every member runs the current release. Gated features are rejected until then, and
//! only until then.

use polyarch_protocol::admin::Command;
use polyarch_protocol::client::Refusal;
use polyarch_protocol::peer::PeerVersion;

use crate::coordination::model::{Answer, Handled, NodeModel, is_accepted};
use crate::coordination::workload::Request;
use crate::invariants::{Checked, require};

/// The invariant's name.
pub const NAME: &str = "gate_waits_for_every_member";

/// Checks the response to any request.
pub fn check(handled: &Handled, answer: &Answer) -> Checked {
    let is_gated = match &handled.request {
        Request::Create(..) | Request::Administer(Command::FinishUpgrade | Command::Rename { .. }) => false,
        Request::Administer(_) => true,
        Request::Commit(commit) => commit.concern.is_some() || !commit.expiries.is_empty(),
    };
    let is_right = match is_gated && !handled.is_upgraded {
        true => !is_accepted(answer) && handled.written.is_none(),
        false => !matches!(answer, Err(Refusal::UpgradeNotFinished { .. })),
    };
    require(NAME, is_right, || {
        let Handled { server_id, is_upgraded, request, .. } = handled;
        format!("node {server_id} (upgrade finished: {is_upgraded}) responds {answer:?} to `{request}`")
    })
}

/// Checks a node that has just finished the upgrade.
pub fn check_finish(server_id: u32, node: &NodeModel, versions: &[PeerVersion]) -> Checked {
    let old = node.members.keys().find(|member| versions[**member as usize - 1] < PeerVersion::NEWEST);
    require(NAME, old.is_none(), || format!("node {server_id} finishes the upgrade before member {old:?}"))
}
