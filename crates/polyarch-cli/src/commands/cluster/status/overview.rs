//! `status --all` for a large cluster: the nodes, grouped by their problems.

use polyarch_client::{IndexState, MemberStatus, NodeAddress};

use super::replication::LAG_MS_MAX;
use super::{Answer, has_failed_storage};
use crate::fan_out::should_run;
use crate::summary::{Severity, Summary, has_clock_offset};

/// Adds a row for each problem of the node, and one for its member status and version.
pub(super) fn add_node(summary: &mut Summary, node: &NodeAddress, answer: &Answer) {
    let status = &answer.status;
    let mut push = |severity: Severity, state: &str| {
        let row = format!("node {} ({}) at {node}  {state}", status.server_id, status.name);
        summary.push(severity, state, status.server_id, row);
    };
    for (severity, state, holds) in checks(answer) {
        if holds {
            push(severity, state);
        }
    }
    let standing = status.status.map_or("not joined yet", MemberStatus::as_str);
    push(Severity::Normal, &format!("{standing}, polyarch {}", status.version));
}

/// Adds a member that returned no status.
pub(super) fn add_failure(summary: &mut Summary, server_id: u32, state: &str, cause: &str) {
    summary.push(Severity::Problem, state, server_id, format!("node {server_id}  {state}: {cause}"));
}

/// Each state that the full status points out, and whether the node is in it.
fn checks(answer: &Answer) -> Vec<(Severity, &'static str, bool)> {
    use Severity::{Notice, Problem};

    let status = &answer.status;
    let peers = || status.peers.iter().filter(|peer| should_run(peer));
    let unreachable = peers().filter(|peer| !peer.reachable).count();
    let is_cut_off = 2 * unreachable > peers().count();
    let mut checks = vec![
        (Problem, "ALARM: storage failed", has_failed_storage(status)),
        (Problem, "writes REJECTED", status.writes_refused.is_some()),
        (Problem, "CUT OFF from most members", is_cut_off),
        (Notice, "cannot reach some members", unreachable > 0 && !is_cut_off),
        (Problem, "link cut or NOT LINKED", peers().any(|peer| peer.cut || (peer.planned && !peer.linked))),
        (Problem, "CLOCK OFFSET to a member", peers().any(has_clock_offset)),
        (Problem, "feed QUARANTINED", status.feeds.iter().any(|feed| feed.paused)),
        (Problem, "BEHIND for more than 30 s", status.feeds.iter().any(|feed| feed.behind_ms > LAG_MS_MAX)),
        (Problem, "many CONFLICTS", answer.conflict_rates.iter().flatten().any(|rate| rate.is_alarm)),
        (Problem, "short HISTORY", answer.short_history.is_some()),
        (Problem, "INDEX dropped", answer.indexes.iter().any(|view| view.state == IndexState::Dropped)),
        (Problem, "placement CLOSED", answer.placements.iter().any(|view| view.closed_because.is_some())),
    ];
    if let Some(condition) = &answer.condition {
        checks.extend([
            (Problem, "DIFFERS from a member", !condition.different.is_empty()),
            (Problem, "MERGING rule disabled or failing its check", !condition.merge_rules.is_empty()),
            (Problem, "own writes STILL MISSING", condition.regained.iter().any(|view| view.peer_has > view.applied)),
            (Notice, "loading a snapshot", condition.snapshot.is_some()),
            (Notice, "salvage waiting", condition.salvage.is_some()),
        ]);
    }
    if let Some(view) = &answer.coordination {
        checks.extend([
            (Problem, "NO QUORUM", view.certification.group.is_some() && !view.certification.has_leader),
            (Problem, "QUIESCED", !view.quiesces.is_empty()),
            (Notice, "upgrade not finished", !view.is_upgraded && status.status.is_some()),
        ]);
    }
    checks
}
