//! The state of the Raft group as operators see it: views, events and alarms.

use std::collections::BTreeSet;

use polyarch_crdt::Origin;
use polyarch_model::api::event::Event;
use polyarch_model::api::voter::{CertificationView, VoterRole, VoterStatus};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::cluster::certification::CERTIFIED_SERVER_ID;
use polyarch_model::frontier::Frontier;
use polyarch_model::model::write_set::{Dependencies, WriteSet};

use super::{Certification, Certifier};
use crate::replica::Now;

/// How long a group may be without a leader, or a voter behind, before that is an alarm.
const ALARM_AFTER_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Health {
    leaderless_since_ms: Option<u64>,
    alarms: Vec<Event>,
    /// The origins for which [`Event::CertifiedBranch`] was logged.
    branches: BTreeSet<Origin>,
}

impl Certification<'_> {
    pub(super) fn has_leader(&self) -> bool {
        let (own, status) = (self.server_id, &self.state.status);
        match (status.role, self.catalog.certification().leader()) {
            (_, None) => false,
            _ if self.has_diverged() => false,
            // A restarted voter also has this role until its first status report.
            (VoterRole::NonVoter, Some(leader)) if !leader.voters.voters.contains(&own) => {
                self.peers.has_route(own, leader.server_id)
            }
            _ => status.has_leader,
        }
    }

    pub(super) fn view(&self) -> CertificationView {
        let certification = self.catalog.certification();
        let voters = certification.leader().map(|leader| leader.voters.clone()).unwrap_or_default();
        let mut view = CertificationView::default();
        view.group = certification.group();
        view.leader = certification.leader().map(|leader| leader.server_id);
        view.term = certification.leader().map_or(0, |leader| leader.term);
        view.has_leader = self.has_leader();
        view.voters = voters.voters.into_iter().collect();
        view.learners = voters.learners.into_iter().collect();
        view.keyspaces = certification.keyspaces().iter().copied().collect();
        view.voter = self.voter_status();
        view
    }

    /// A node outside the group knows only which voters are unreachable.
    pub(super) fn voter_status(&self) -> VoterStatus {
        if let Some(alarm) = self.divergence_alarm() {
            let mut status = VoterStatus::default();
            status.role = VoterRole::Failed;
            status.failure = Some(alarm.to_string());
            return status;
        }
        let mut status = self.state.status.clone();
        if status.role == VoterRole::NonVoter && !self.has_leader() {
            status.awaited = self.unreachable_voters().into_iter().collect();
        }
        status
    }

    pub(super) fn divergence_alarm(&self) -> Option<Event> {
        let voters = self.catalog.certification().diverged_voters()?;
        Some(Event::VotersDiverged { voters: voters.iter().copied().collect() })
    }
}

impl Certifier {
    pub(in crate::replica::coordination) fn alarms(&self) -> &[Event] {
        &self.health.alarms
    }

    /// Updates the alarms, and returns those that are new.
    pub(super) fn update_alarms(&mut self, has_leader: bool, status: &VoterStatus, now: Now) -> Vec<Event> {
        let health = &mut self.health;
        health.leaderless_since_ms = health.leaderless_since_ms.or(Some(now.mono_ms)).filter(|_| !has_leader);
        let is_leaderless = health.leaderless_since_ms.is_some_and(|since_ms| now.mono_ms >= since_ms + ALARM_AFTER_MS);
        let own = match &status.failure {
            Some(reason) => Some(Event::VoterFailed { reason: reason.clone() }),
            None => is_leaderless.then(|| Event::NoQuorum { awaited: status.awaited.clone() }),
        };
        if own.is_some() {
            self.progress.end_wait();
        }
        let lagging = status.lags.iter().filter(|lag| lag.lag_ms >= ALARM_AFTER_MS);
        let mut alarms: Vec<_> = lagging.map(|lag| Event::VoterLagging { server_id: lag.server_id }).collect();
        alarms.extend(own);
        alarms.extend(self.progress.alarm().or_else(|| self.failures.alarm()));
        alarms.extend(self.voter_health.slow_sync_ms.map(|sync_ms| Event::VoterDiskSlow { sync_ms }));
        alarms.extend(self.voter_health.restore_witness.map(|witness| Event::VoterRestored { witness }));
        self.replace_alarms(alarms)
    }

    /// Sets the alarms, and returns those that are new.
    pub(super) fn replace_alarms(&mut self, mut alarms: Vec<Event>) -> Vec<Event> {
        let before = std::mem::replace(&mut self.health.alarms, alarms.clone());
        alarms.retain(|alarm| !before.contains(alarm));
        alarms
    }

    /// The alarm for a certified write set that does not continue the certified history of `frontier`.
    pub(super) fn check_history(&mut self, frontier: &Frontier, write_set: &WriteSet) -> Option<Event> {
        let newest = frontier.newest_epoch(CERTIFIED_SERVER_ID)?;
        let continues = match &write_set.dependencies {
            Dependencies::Whole { applied, .. } => applied.seq(newest) == frontier.heads.head(newest).seq,
            Dependencies::Changed(_) => write_set.dot.origin == newest,
        };
        if continues || !self.health.branches.insert(write_set.dot.origin) {
            return None;
        }
        // The next write set of the other branch is no new incident.
        self.health.branches.insert(newest);
        Some(Event::CertifiedBranch { dot: write_set.dot })
    }
}

/// The events for a change of the leader's record.
pub(super) fn leader_changes(before: &Catalog, after: &Catalog) -> Vec<Event> {
    let mut events = Vec::new();
    let before = before.certification().leader();
    let Some(leader) = after.certification().leader() else { return events };
    if before.is_none_or(|before| (before.group, before.term) != (leader.group, leader.term)) {
        events.push(Event::LeaderElected { server_id: leader.server_id, term: leader.term });
    }
    if before.is_none_or(|before| before.voters.voters != leader.voters.voters) {
        events.push(Event::VotersChanged { voters: leader.voters.voters.iter().copied().collect() });
    }
    events
}
