//! The state of the Raft group as operators see it: views, events and alarms.

use std::collections::BTreeSet;

use polyarch_crdt::Origin;

use crate::api::event::Event;
use crate::api::voter::{CertificationView, VoterRole, VoterStatus};
use crate::cluster::catalog::Catalog;
use crate::cluster::certification::CERTIFIED_SERVER_ID;
use crate::model::write_set::{Dependencies, WriteSet};
use crate::replica::{Now, Replica};
use crate::storage::Storage;

/// How long a group may be without a leader, or a voter behind, before that is an alarm.
const ALARM_AFTER_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Health {
    leaderless_since_ms: Option<u64>,
    alarms: Vec<Event>,
    /// The origins for which [`Event::CertifiedBranch`] was logged.
    branches: BTreeSet<Origin>,
}

impl<S: Storage> Replica<S> {
    fn has_leader(&self) -> bool {
        let (own, status) = (self.config.server_id, &self.coordination.certifier.status);
        match (status.role, self.catalog.certification().leader()) {
            (_, None) => false,
            // A restarted voter also has this role until its first status report.
            (VoterRole::NonVoter, Some(leader)) if !leader.voters.voters.contains(&own) => {
                self.peers.route_to(own, leader.server_id).is_some()
            }
            _ => status.has_leader,
        }
    }

    pub(in crate::replica::coordination) fn certification_view(&self) -> CertificationView {
        let certification = self.catalog.certification();
        let voters = certification.leader().map(|leader| leader.voters.clone()).unwrap_or_default();
        CertificationView {
            group: certification.group(),
            leader: certification.leader().map(|leader| leader.server_id),
            term: certification.leader().map_or(0, |leader| leader.term),
            has_leader: self.has_leader(),
            voters: voters.voters.into_iter().collect(),
            learners: voters.learners.into_iter().collect(),
            keyspaces: certification.keyspaces().iter().copied().collect(),
            voter: self.voter_status(),
        }
    }

    /// A node outside the group knows only which voters are unreachable.
    fn voter_status(&self) -> VoterStatus {
        let mut status = self.coordination.certifier.status.clone();
        if status.role == VoterRole::NonVoter && !self.has_leader() {
            status.awaited = self.unreachable_voters().into_iter().collect();
        }
        status
    }

    pub(in crate::replica::coordination) fn certifier_alarms(&self) -> &[Event] {
        &self.coordination.certifier.health.alarms
    }

    /// Updates the alarms, and logs those that are new.
    pub(super) fn check_certifier_health(&mut self, now: Now) {
        let has_leader = self.has_leader();
        let status = self.voter_status();
        let certifier = &mut self.coordination.certifier;
        let health = &mut certifier.health;
        health.leaderless_since_ms = health.leaderless_since_ms.or(Some(now.mono_ms)).filter(|_| !has_leader);
        let is_leaderless = health.leaderless_since_ms.is_some_and(|since_ms| now.mono_ms >= since_ms + ALARM_AFTER_MS);
        let own = match &status.failure {
            Some(reason) => Some(Event::VoterFailed { reason: reason.clone() }),
            None => is_leaderless.then(|| Event::NoQuorum { awaited: status.awaited.clone() }),
        };
        let lagging = status.lags.iter().filter(|lag| lag.lag_ms >= ALARM_AFTER_MS);
        let mut alarms: Vec<_> = lagging.map(|lag| Event::VoterLagging { server_id: lag.server_id }).collect();
        alarms.extend(own);
        alarms.extend(certifier.voter_health.slow_sync_ms.map(|sync_ms| Event::VoterDiskSlow { sync_ms }));
        alarms.extend(certifier.voter_health.restore_witness.map(|witness| Event::VoterRestored { witness }));
        let before = std::mem::replace(&mut health.alarms, alarms.clone());
        alarms.into_iter().filter(|alarm| !before.contains(alarm)).for_each(|alarm| self.event(alarm));
    }

    pub(in crate::replica::coordination) fn log_leader_changes(&mut self, before: &Catalog, after: &Catalog) {
        let (before, Some(leader)) = (before.certification().leader(), after.certification().leader()) else { return };
        if before.is_none_or(|before| (before.group, before.term) != (leader.group, leader.term)) {
            self.event(Event::LeaderElected { server_id: leader.server_id, term: leader.term });
        }
        if before.is_none_or(|before| before.voters.voters != leader.voters.voters) {
            self.event(Event::VotersChanged { voters: leader.voters.voters.iter().copied().collect() });
        }
    }

    /// Raises an alarm for a certified write set that does not continue the certified history of this node. Call it before
    /// the write set is applied.
    pub(in crate::replica) fn check_certified_history(&mut self, write_set: &WriteSet) {
        let Some(newest) = self.frontier.newest_epoch(CERTIFIED_SERVER_ID) else { return };
        let continues = match &write_set.dependencies {
            Dependencies::Whole { applied, .. } => applied.seq(newest) == self.frontier.heads.head(newest).seq,
            Dependencies::Changed(_) => write_set.dot.origin == newest,
        };
        let branches = &mut self.coordination.certifier.health.branches;
        if !continues && branches.insert(write_set.dot.origin) {
            // The next write set of the other branch is no new incident.
            branches.insert(newest);
            self.event(Event::CertifiedBranch { dot: write_set.dot });
        }
    }
}
