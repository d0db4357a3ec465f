//! Starting a group, and changing its voters.
//!
//! A start runs three membership barriers. The first shows that every member is reachable, before anything is written. The
//! second ends any earlier group on every member and collects its write sets, and the third spreads them.

use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::voter::{ToVoter, VoterChange};
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::cluster::certification::certifier_key;
use polyarch_model::storage::Storage;

use crate::api::forward::Work;
use crate::replica::coordination::barrier::Purpose;
use crate::replica::coordination::certification::pending::{Pending, Wait};
use crate::replica::{Now, Replica, RequestTag, Requester};
use crate::replication::call::Report;

/// The start of a group that this node runs.
#[derive(Debug)]
pub(in crate::replica::coordination::certification) struct Start {
    voters: Vec<u32>,
    is_forced: bool,
    step: Step,
    deadline_ms: u64,
}

/// The barrier that is running, with the new group once its record is written.
#[derive(Debug, Clone, Copy)]
enum Step {
    Reach,
    Collect(Dot),
    Spread(Dot),
}

impl<S: Storage> Replica<S> {
    /// Responds to `tag` when a leader has recorded these voters.
    pub(in crate::replica::coordination) fn set_voters(
        &mut self,
        tag: RequestTag,
        voters: Vec<u32>,
        is_new_group: bool,
        deadline_ms: u64,
        now: Now,
    ) -> Result<(), Refusal> {
        self.certification().check_voters(&voters)?;
        if !is_new_group && self.catalog.certification().leader().is_some() {
            self.send_to_leader(tag, Command::SetVoters { voters, is_new_group }, deadline_ms, now);
            return Ok(());
        }
        self.admission().check_writable()?;
        if self.coordination.certifier.start.is_some() {
            return Err(Refusal::VoterChange("this node is already starting a group".to_owned()));
        }
        self.start_client_barrier(Purpose::StartGroup(tag), Report::Node, deadline_ms, now)?;
        self.coordination.certifier.start =
            Some(Start { voters, is_forced: is_new_group, step: Step::Reach, deadline_ms });
        Ok(())
    }

    pub(in crate::replica::coordination) fn send_to_leader(
        &mut self,
        tag: RequestTag,
        command: Command,
        deadline_ms: u64,
        now: Now,
    ) {
        let timeout_ms = u32::try_from(deadline_ms.saturating_sub(now.mono_ms)).unwrap_or(u32::MAX);
        self.submit(tag, Work::Certified { command, timeout_ms }.into(), now);
    }

    /// Continues a start after one of its barriers.
    pub(in crate::replica::coordination) fn continue_start(&mut self, tag: RequestTag, missing: Vec<u32>, now: Now) {
        let Some(start) = self.coordination.certifier.start.take() else { return };
        let result = match missing.is_empty() {
            true => self.next_step(tag, start, now),
            false => Err(Refusal::MembersMissing { missing }),
        };
        if let Err(refusal) = result {
            self.answer_when_durable(tag, Err(refusal));
        }
    }

    fn next_step(&mut self, tag: RequestTag, start: Start, now: Now) -> Result<(), Refusal> {
        let certification = self.catalog.certification();
        let step = match start.step {
            Step::Reach if !start.is_forced && certification.leader().is_some() => {
                return self.set_voters(tag, start.voters, false, start.deadline_ms, now);
            }
            Step::Reach => {
                self.admission().check_writable()?;
                let written = self.write_system_at(certifier_key(), &SystemRecord::Certifier, now)?;
                Step::Collect(written.dot.ok_or(Refusal::Busy)?)
            }
            Step::Collect(group) | Step::Spread(group) if certification.group() != Some(group) => {
                return Err(Refusal::VoterChange("another group was started at the same time".to_owned()));
            }
            Step::Collect(group) => Step::Spread(group),
            Step::Spread(_) => {
                let change = self.await_voters(tag.into(), &start.voters, start.deadline_ms, now)?;
                self.send_to_voter(ToVoter::Start(change));
                return Ok(());
            }
        };
        self.start_barrier(Purpose::StartGroup(tag), Report::Node, start.deadline_ms, now);
        self.coordination.certifier.start = Some(Start { step, ..start });
        Ok(())
    }

    /// Changes the voters as the leader.
    pub(super) fn change_voters(&mut self, tag: Requester, voters: &[u32], deadline_ms: u64, now: Now) {
        match self.await_voters(tag, voters, deadline_ms, now) {
            Ok(change) => self.send_to_voter(ToVoter::ChangeVoters(change)),
            Err(refusal) => self.answer(tag, Err(refusal)),
        }
    }

    fn await_voters(
        &mut self,
        tag: Requester,
        voters: &[u32],
        deadline_ms: u64,
        now: Now,
    ) -> Result<VoterChange, Refusal> {
        let voters = self.certification().check_voters(voters)?;
        if self.coordination.certifier.pending.iter().any(|pending| matches!(pending.wait, Wait::Voters(_))) {
            return Err(Refusal::VoterChange("another change is in progress".to_owned()));
        }
        let (result, wait) = (Ok(self.nothing_written()), Wait::Voters(voters.clone()));
        self.wait_for_raft(Pending {
            tag,
            result,
            outcomes: None,
            seen: AppliedSet::new(),
            concern: None,
            deadline_ms,
            wait,
        });
        // The voter gives up first, because its error names the cause.
        Ok(VoterChange { voters, timeout_ms: deadline_ms.saturating_sub(now.mono_ms) / 10 * 9 })
    }
}
