//! The transfer of a leadership that this voter should not keep.
//!
//! A leader transfers its leadership if it cannot accept writes, is about to stop, or has a slow disk while a majority
//! has not. It sends no heartbeats during a transfer. If no voter takes over within an election timeout, the former
//! leader stands for election again as soon as it can lead.
//!
//! On the wire, a vote request shows only whether its election is a transfer. The recipient assumes that its own leader
//! authorized the transfer, if that voter leads the preceding term.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::{RaftMetrics, ServerState};
use polyarch_model::api::voter::Group;
use tokio::time::Instant;

use crate::types::{Types, server_id};

/// The time between two attempts of one transfer.
const RETRY: Duration = Duration::from_secs(1);
/// How long a leader with a slow disk waits for the others to report the same, and how long such a report counts.
const SLOW_REPORT_WAIT: Duration = Duration::from_secs(3);
const SLOW_REPORT_AGE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Handover {
    /// When a transfer was last attempted.
    attempted: Option<Instant>,
    /// Since when this voter has led with a slow disk.
    slow_since: Option<Instant>,
    /// When each voter last reported a slow sync.
    slow_voters: BTreeMap<u32, Instant>,
}

impl Handover {
    /// The voter to transfer the leadership to now, if any.
    pub(crate) fn due(&mut self, metrics: &RaftMetrics<Types>, group: &Group, is_slow: bool) -> Option<u64> {
        let now = Instant::now();
        self.slow_since = self.slow_since.or(Some(now)).filter(|_| is_slow && metrics.state == ServerState::Leader);
        let successor = successor(metrics, group)?;
        let should_lead = group.can_lead && !self.is_faster_without_leader(metrics, group);
        if should_lead || self.attempted.is_some_and(|attempted| attempted.elapsed() < RETRY) {
            return None;
        }
        self.attempted = Some(now);
        Some(successor)
    }

    pub(crate) fn note_slow_voter(&mut self, voter: u32) {
        self.slow_voters.insert(voter, Instant::now());
    }

    /// Whether this leader's disk is slow, and the fast voters are a majority. Slow voters could elect no successor, because
    /// each vote needs a sync.
    fn is_faster_without_leader(&self, metrics: &RaftMetrics<Types>, group: &Group) -> bool {
        if self.slow_since.is_none_or(|since| since.elapsed() < SLOW_REPORT_WAIT) {
            return false;
        }
        let is_slow = |voter: &u32| self.slow_voters.get(voter).is_some_and(|at| at.elapsed() < SLOW_REPORT_AGE_MAX);
        let others = metrics.membership_config.voter_ids().filter(|voter| *voter != metrics.id).map(server_id);
        let fast = others.filter(|voter| !is_slow(voter) && !group.unreachable.contains(voter)).count();
        2 * fast > metrics.membership_config.voter_ids().count()
    }
}

/// The reachable voter that has most of this leader's log.
fn successor(metrics: &RaftMetrics<Types>, group: &Group) -> Option<u64> {
    let matched = metrics.replication.as_ref().filter(|_| metrics.state == ServerState::Leader)?;
    let is_candidate = |id: &u64| *id != metrics.id && !group.unreachable.contains(&server_id(*id));
    let others = metrics.membership_config.voter_ids().filter(is_candidate);
    others.max_by_key(|id| (matched.get(id).copied(), metrics.heartbeat.as_ref().map(|acks| acks.get(id).copied())))
}
