//! The voter's side of the [restart check](crate::restart): its requests, and what follows from the responses.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use polyarch_crdt::seeded_bug;
use polyarch_model::api::voter::{VoterRole, VoterStatus};
use tokio::time::Instant;

use super::{Phase, TICK, Voter};
use crate::error::VoterError;
use crate::evidence::Position;
use crate::journal::{Header, Record};
use crate::messages::{Request, Response};
use crate::restart::Reports;
use crate::types::{LogId, Vote};
use crate::{Host, RestartRule};

/// How many heartbeats a restarted voter insists on the reported entries. It is enough for two elections.
const FLOOR_HEARTBEATS: u32 = 16;

impl<H: Host> Voter<H> {
    /// Begins the restart check if the newest known configuration has this node.
    pub(super) async fn join_if_listed(&mut self) -> Result<(), VoterError> {
        if !matches!(self.phase, Phase::Outside) {
            return Ok(());
        }
        if !self.report().voters.nodes().contains(&self.config.server_id) {
            self.set_status(VoterStatus::default());
            return Ok(());
        }
        if let Some(journal) = self.journal.clone() {
            let is_verified = journal.contents().header.is_verified;
            let rule = self.config.restart_rule;
            if (is_verified && rule == RestartRule::TrustDisk) || seeded_bug("voter-restart-unchecked") {
                return self.start(journal, None, None, None).await;
            }
            if is_verified && rule == RestartRule::Majority {
                let position = journal.contents().position();
                self.network.evidence().claim(Some(position));
            }
        }
        self.begin_check().await
    }

    async fn begin_check(&mut self) -> Result<(), VoterError> {
        let mut reports = Reports::default();
        reports.insert(self.config.server_id, self.report());
        self.phase = Phase::Checking(reports);
        self.continue_check().await
    }

    /// Requests a member's state, unless it was requested within `interval`.
    pub(super) fn inquire(&mut self, member: u32, interval: Duration) {
        if member == self.config.server_id || !self.inquiries.take_turn(member, interval) {
            return;
        }
        let is_checking = matches!(self.phase, Phase::Checking(_));
        let needs_evidence = !self.network.evidence().admits(member) || is_checking;
        let request = if needs_evidence { Request::Evidence } else { Request::Report };
        let network = self.network.clone();
        self.tasks.push(async move { Some((member, network.call(member, request).await)) }.boxed());
    }

    /// Requests the state of those members that may have advanced. Followers exchange no other messages, and an idle group
    /// sends none of these. `committed` counts for a voter that is behind, whose evidence matters most.
    pub(super) fn poll(&mut self, mut members: BTreeSet<u32>, committed: Option<LogId>, has_leader: bool) {
        let Some(journal) = &self.journal else { return };
        let own = journal.contents().position();
        let newest = own.max(Position::new(own.term, committed));
        // A member that the check did not wait for can still have evidence.
        members.extend(self.group.members.iter().filter(|member| !self.network.evidence().admits(**member)));
        for member in members {
            let evidence = self.network.evidence();
            let is_known = evidence.admits(member) && evidence.of(member) >= newest;
            drop(evidence);
            if !has_leader || !is_known {
                self.inquire(member, self.config.heartbeat);
            }
        }
    }

    /// Writes changed evidence without waiting for the sync.
    pub(super) fn store_evidence(&mut self) {
        let Some(journal) = self.journal.as_ref() else { return };
        let seen = self.network.evidence().seen().clone();
        if journal.contents().evidence != seen && !seeded_bug("evidence-not-stored") {
            // The next write that is awaited reports an error.
            journal.submit(|_| vec![Record::Evidence(seen)], Box::new(drop));
            self.evidence_stored = Instant::now();
        }
    }

    pub(super) async fn take_report(&mut self, done: Option<(u32, Option<Response>)>) -> Result<(), VoterError> {
        let (member, report) = match done {
            Some((member, Some(Response::Report(report)))) => (member, report),
            Some((member, Some(Response::Evidence(mut report, seen)))) => {
                let is_restored = self.network.evidence().is_refuted_by(member, seen);
                if is_restored {
                    self.distrust_disk(member).await?;
                }
                // The next term must exceed every position that a member has seen.
                report.term = report.term.max(seen.term);
                (member, report)
            }
            // A later tick asks again.
            _ => return Ok(()),
        };
        match &mut self.phase {
            Phase::Checking(reports) => reports.insert(member, report),
            // While there is a leader, the reports of the others could run ahead forever.
            Phase::Running { instance, .. } if !self.status.has_leader => instance.renew_report(member, report),
            _ => {}
        }
        self.continue_check().await
    }

    /// Takes the replica's lost writes as evidence.
    pub(super) async fn follow_lost_writes(&mut self) -> Result<(), VoterError> {
        let witness = self.group.restore_witness.filter(|_| self.network.evidence().has_claim());
        match witness {
            Some(witness) => self.distrust_disk(witness).await,
            None => Ok(()),
        }
    }

    /// Makes this process and later ones wait for all voters.
    async fn distrust_disk(&mut self, witness: u32) -> Result<(), VoterError> {
        let was_running = matches!(self.phase, Phase::Running { .. });
        if was_running {
            self.stop().await;
        }
        self.network.evidence().claim(None);
        self.health.note_restore(witness);
        if let Some(journal) = &self.journal {
            journal.update_header(|header| header.is_verified = false).await?;
        }
        if was_running { self.begin_check().await } else { Ok(()) }
    }

    /// Requests the missing reports, or starts Raft if there are enough.
    pub(super) async fn continue_check(&mut self) -> Result<(), VoterError> {
        let Phase::Checking(reports) = &mut self.phase else { return Ok(()) };
        let trusts_disk = self.network.evidence().has_claim();
        let awaited = reports.awaited(&self.group);
        let is_done = awaited.is_empty() || (trusts_disk && reports.has_majority(&self.group, self.network.timeout()));
        if is_done {
            let reports = std::mem::take(reports);
            return if trusts_disk { self.resume(reports).await } else { self.start_new_term(reports).await };
        }
        for member in &awaited {
            self.inquire(*member, 2 * TICK);
        }
        let mut status = VoterStatus::default();
        status.role = VoterRole::Checking;
        status.awaited = awaited.into_iter().collect();
        self.set_status(status);
        Ok(())
    }

    /// Starts a voter that has merely restarted. It grants no vote in a term that another member has reached already.
    async fn resume(&mut self, mut reports: Reports) -> Result<(), VoterError> {
        let journal = self.journal.clone().ok_or(VoterError::LogClosed)?;
        if reports.term() > journal.contents().term() {
            let vote = Vote::new(reports.term(), self.config.server_id.into());
            journal.update_header(|header| header.vote = Some(vote)).await?;
        }
        reports.expire_after(self.config.heartbeat * FLOOR_HEARTBEATS);
        self.start(journal, Some(reports), None, None).await
    }

    /// Starts a voter that may have been restored.
    async fn start_new_term(&mut self, reports: Reports) -> Result<(), VoterError> {
        let journal = match self.journal.clone() {
            Some(journal) => journal,
            None => self.reset(Header::default()).await?,
        };
        let vote = Vote::new(reports.term() + 1, self.config.server_id.into());
        let stored = journal.update_header(|header| {
            if !seeded_bug("restored-voter-keeps-its-term") {
                header.vote = Some(vote);
            }
            header.is_verified = false;
        });
        stored.await?;
        self.start(journal, Some(reports), None, None).await
    }
}
