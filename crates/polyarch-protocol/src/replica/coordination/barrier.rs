//! The membership barrier.
//!
//! The node sends its applied-set to every member that can have writes of its own. Each responds with its applied-set once
//! it has the caller's on disk, and the barrier ends when the caller has applied all responses. Afterwards every member
//! has what the caller had, and the caller has everything that they wrote before they had it.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{AppliedSet, SessionToken, seeded_bug};
use polyarch_model::api::admin::BarrierView;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::storage::Storage;

use super::rounds::Rounds;
use crate::replica::{Now, Replica, RequestTag};
use crate::replication::call::{CallBody, MemberReport, Report};

/// Barriers that clients may have running on one node.
const BARRIERS_MAX: usize = 64;

/// Why a barrier runs, and so what follows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A client gets the reports.
    Report(RequestTag),
    StartGroup(RequestTag),
    /// A rename or a change of kind continues.
    Redefine(RequestTag),
    /// The conversion of a database continues.
    Convert(DatabaseId),
    Confirmation,
    Sweep,
}

/// The running barriers, by the id of their calls.
#[derive(Debug, Default)]
pub(super) struct Barriers(BTreeMap<u64, Barrier>);

#[derive(Debug)]
struct Barrier {
    purpose: Purpose,
    report: Report,
    target: AppliedSet,
    members: BTreeSet<u32>,
    reports: BTreeMap<u32, MemberReport>,
    /// The members whose report is known to be applied, so that no input compares all reports again.
    finished: BTreeSet<u32>,
    rounds: Rounds,
    deadline_ms: u64,
}

impl Barriers {
    pub(super) fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn cancel(&mut self, purpose: Purpose) {
        self.0.retain(|_, barrier| barrier.purpose != purpose);
    }

    pub(super) fn take_report(&mut self, from: u32, id: u64, report: MemberReport, now: Now) {
        let barrier = self.0.get_mut(&id).filter(|barrier| barrier.members.contains(&from) && report.server_id == from);
        if let Some(barrier) = barrier {
            barrier.rounds.note_response(from, now.mono_ms);
            // Under load, a barrier that followed the newest report might never end. But a member that was restored may
            // have reported write sets that no longer exist.
            if barrier.reports.get(&from).is_none_or(|held| !report.applied.includes_all(&held.applied)) {
                barrier.reports.insert(from, report);
                barrier.finished.remove(&from);
            }
        }
    }

    /// The members that the barrier of this purpose still waits for, or `None` if none is running.
    pub(super) fn missing(&self, purpose: Purpose, applied: &AppliedSet) -> Option<Vec<u32>> {
        self.0.values().find(|barrier| barrier.purpose == purpose).map(|barrier| barrier.missing(applied))
    }
}

impl Barrier {
    fn missing(&self, applied: &AppliedSet) -> Vec<u32> {
        self.members.difference(&self.finished).copied().filter(|member| !self.is_applied(*member, applied)).collect()
    }

    fn is_applied(&self, member: u32, applied: &AppliedSet) -> bool {
        let report = self.reports.get(&member);
        report.is_some_and(|report| applied.includes_all(&report.applied) || seeded_bug("barrier-one-way"))
    }

    /// Notes the applied reports, up to the first that is not. Returns whether the barrier is complete.
    fn note_applied(&mut self, applied: &AppliedSet) -> bool {
        let reported = self.members.difference(&self.finished).filter(|member| self.reports.contains_key(member));
        let finished: Vec<u32> = reported.copied().take_while(|member| self.is_applied(*member, applied)).collect();
        self.finished.extend(finished);
        self.finished.len() == self.members.len()
    }
}

impl<S: Storage> Replica<S> {
    /// Starts a barrier for a client's request.
    pub(super) fn start_client_barrier(
        &mut self,
        purpose: Purpose,
        report: Report,
        deadline_ms: u64,
        now: Now,
    ) -> Result<(), Refusal> {
        self.admission().check_administrable()?;
        self.check_barrier_limit()?;
        self.start_barrier(purpose, report, deadline_ms, now);
        Ok(())
    }

    pub(super) fn check_barrier_limit(&self) -> Result<(), Refusal> {
        if self.coordination.barriers.0.len() >= BARRIERS_MAX {
            return Err(Refusal::Busy);
        }
        Ok(())
    }

    pub(super) fn start_barrier(&mut self, purpose: Purpose, report: Report, deadline_ms: u64, now: Now) {
        let (id, members) = (self.coordination.next_id(), self.members_for(purpose));
        let target = self.frontier.heads.applied().beyond_base();
        let rounds = Rounds::new(members.len(), purpose == Purpose::Confirmation);
        let barrier = Barrier {
            purpose,
            report,
            target,
            members,
            reports: BTreeMap::new(),
            finished: BTreeSet::new(),
            rounds,
            deadline_ms,
        };
        self.coordination.barriers.0.insert(id, barrier);
        self.send_barrier(id, now);
    }

    fn members_for(&self, purpose: Purpose) -> BTreeSet<u32> {
        match purpose {
            Purpose::Confirmation => &self.writing_members() - self.coordination.confirmation.excused(),
            // What the others have confirmed before still holds back the sweep.
            Purpose::Sweep => {
                let own = self.config.server_id;
                let mut members = self.writing_members();
                members.retain(|member| *member == own || self.peers.has_route(own, *member));
                members
            }
            _ => self.writing_members(),
        }
    }

    /// Calls the members that have not responded, or whose reported write sets have not arrived.
    fn send_barrier(&mut self, id: u64, now: Now) {
        let Some(barrier) = self.coordination.barriers.0.get_mut(&id) else { return };
        let own = self.config.server_id;
        if barrier.rounds.is_over(now.mono_ms) {
            let missing = barrier.missing(self.frontier.heads.applied());
            let (reachable, unreachable): (Vec<u32>, Vec<u32>) =
                missing.into_iter().partition(|member| *member == own || self.peers.has_route(own, *member));
            self.coordination.counters.calls_dropped += unreachable.len() as u64;
            barrier.rounds.begin(reachable, own, now.mono_ms);
        }
        let due = barrier.rounds.take_due(now.mono_ms);
        if !due.is_empty() {
            let body = CallBody::Reach { set: barrier.target.clone(), report: barrier.report };
            due.into_iter().for_each(|member| self.call(member, id, body.clone(), now));
        }
    }

    pub(super) fn advance_barriers(&mut self, now: Now) {
        let running: Vec<_> = self.coordination.barriers.0.iter().map(|(id, barrier)| (*id, barrier.purpose)).collect();
        for (id, purpose) in running {
            let members = self.members_for(purpose);
            let Some(barrier) = self.coordination.barriers.0.get_mut(&id) else { continue };
            let Barrier { report, deadline_ms, .. } = *barrier;
            // A member that has left may have handed its writes to one that had already responded.
            if !barrier.members.is_subset(&members) {
                self.coordination.barriers.0.remove(&id);
                self.start_barrier(purpose, report, deadline_ms, now);
                continue;
            }
            barrier.rounds.add(members.difference(&barrier.members).copied());
            barrier.members = members;
            let applied = self.frontier.heads.applied();
            if barrier.note_applied(applied) || now.mono_ms >= deadline_ms {
                let missing = barrier.missing(applied);
                self.end_barrier(id, missing, now);
            } else {
                self.send_barrier(id, now);
            }
        }
    }

    fn end_barrier(&mut self, id: u64, missing: Vec<u32>, now: Now) {
        let Some(Barrier { purpose, target, reports, .. }) = self.coordination.barriers.0.remove(&id) else { return };
        let reports: Vec<_> = reports.into_values().filter(|report| !missing.contains(&report.server_id)).collect();
        match purpose {
            Purpose::Report(tag) if !missing.is_empty() => {
                self.answer(tag, Err(Refusal::MembersMissing { missing }));
            }
            Purpose::Report(tag) => {
                let mut view = BarrierView::default();
                view.reached = target;
                view.members = reports;
                view.token = SessionToken { seen: self.frontier.heads.applied().beyond_base() }.to_bytes().into();
                self.answer_when_durable(tag, Ok(Response::Barrier(Box::new(view))));
            }
            Purpose::StartGroup(tag) => self.continue_start(tag, missing, now),
            Purpose::Redefine(tag) => self.continue_redefinition(tag, missing, now),
            Purpose::Convert(database) => self.continue_conversion(database, missing, now),
            Purpose::Confirmation => self.confirm_process(now),
            Purpose::Sweep => self.sweep_after_barrier(&reports, &missing),
        }
    }

    pub(super) fn abandon_barriers(&mut self, refusal: &Refusal) {
        for barrier in std::mem::take(&mut self.coordination.barriers.0).into_values() {
            match barrier.purpose {
                Purpose::Report(tag) | Purpose::StartGroup(tag) => {
                    self.answer(tag, Err(refusal.clone()));
                }
                Purpose::Redefine(tag) => {
                    let missing = barrier.missing(self.frontier.heads.applied());
                    self.abandon_redefinition(tag, missing, refusal);
                }
                Purpose::Convert(_) | Purpose::Confirmation | Purpose::Sweep => {}
            }
        }
    }
}
