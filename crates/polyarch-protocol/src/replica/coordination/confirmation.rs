//! Confirmation of a process.
//!
//! A process cannot distinguish a restart from a start on a restored disk image. Before it does anything that only one
//! node may do, it therefore runs a barrier, which returns any writes that the image is missing. Plain writes never wait
//! for this.

use std::collections::BTreeSet;

use polyarch_crdt::seeded_bug;

use super::barrier::Purpose;
use crate::api::event::Event;
use crate::api::{Refusal, Response};
use crate::replica::{Now, Replica, RequestTag};
use crate::replication::call::Report;
use crate::storage::Storage;

/// `confirm` requests that may wait on one node.
const WAITING_MAX: usize = 64;

/// Whether this process is confirmed, and the requests that wait for that.
#[derive(Debug)]
pub(super) struct Confirmation {
    is_confirmed: bool,
    /// The members that an operator told this process not to wait for.
    excused: BTreeSet<u32>,
    /// With the deadline of each.
    waiting: Vec<(RequestTag, u64)>,
    /// Whether a request was rejected because the process is not confirmed.
    is_overdue: bool,
}

impl Confirmation {
    pub(super) fn new(is_confirmed: bool) -> Self {
        Self { is_confirmed, excused: BTreeSet::new(), waiting: Vec::new(), is_overdue: false }
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn excused(&self) -> &BTreeSet<u32> {
        &self.excused
    }
}

impl<S: Storage> Replica<S> {
    /// Whether this process was confirmed by every member, so that the next one may rely on it if it trusts the disk.
    pub fn is_confirmed_by_all(&self) -> bool {
        let Confirmation { is_confirmed, excused, .. } = &self.coordination.confirmation;
        *is_confirmed && excused.is_empty()
    }

    /// Responds to `tag` when the process is confirmed, without waiting for the members in `without`.
    pub(super) fn confirm(
        &mut self,
        tag: RequestTag,
        without: &[u32],
        deadline_ms: u64,
        now: Now,
    ) -> Result<(), Refusal> {
        self.check_upgraded("confirmation")?;
        self.check_administrable()?;
        let is_known = |id: u32| self.catalog.member(id).is_some() || self.may_predate_the_cluster();
        if let Some(unknown) = without.iter().find(|id| **id == self.config.server_id || !is_known(**id)) {
            return Err(Refusal::UnknownMember(*unknown));
        }
        if self.coordination.confirmation.waiting.len() >= WAITING_MAX {
            return Err(Refusal::Busy);
        }
        for server_id in without.iter().copied() {
            if self.coordination.confirmation.excused.insert(server_id) {
                self.event(Event::MemberExcused { server_id });
            }
        }
        self.coordination.confirmation.waiting.push((tag, deadline_ms));
        self.coordination.is_busy = true;
        match self.coordination.confirmation.is_confirmed || seeded_bug("confirmed-without-barrier") {
            true => self.confirm_process(),
            false => self.start_confirmation(now),
        }
        Ok(())
    }

    /// Whether the configuration lists peers but the catalog has no other member: the disk image may be older than the
    /// first join.
    fn may_predate_the_cluster(&self) -> bool {
        self.config.coordination.has_peers
            && self.catalog.members().all(|member| member.server_id == self.config.server_id)
    }

    /// Starts the barrier unless it is running. It has no deadline, so the alarm ends when the last member returns.
    fn start_confirmation(&mut self, now: Now) {
        let is_running = self.unconfirmed_by().is_some();
        let knows_members = !self.may_predate_the_cluster() || !self.coordination.confirmation.excused.is_empty();
        if knows_members && !is_running {
            self.start_barrier(Purpose::Confirmation, Report::Node, u64::MAX, now);
        }
    }

    fn unconfirmed_by(&self) -> Option<Vec<u32>> {
        self.coordination.barriers.missing(Purpose::Confirmation, self.frontier.heads.applied())
    }

    pub(super) fn confirm_process(&mut self) {
        let confirmation = &mut self.coordination.confirmation;
        let was_confirmed = std::mem::replace(&mut confirmation.is_confirmed, true);
        confirmation.is_overdue = false;
        for (tag, _) in std::mem::take(&mut confirmation.waiting) {
            self.answer_when_durable(tag, Ok(Response::Done));
        }
        if !was_confirmed {
            self.event(Event::Confirmed);
        }
    }

    pub(super) fn tick_confirmation(&mut self, now: Now) {
        let confirmation = &mut self.coordination.confirmation;
        if (confirmation.waiting.is_empty() && !confirmation.is_overdue) || self.faults.failure().is_some() {
            return;
        }
        let late: Vec<_> =
            confirmation.waiting.extract_if(.., |(_, deadline_ms)| *deadline_ms <= now.mono_ms).collect();
        self.start_confirmation(now);
        for (tag, _) in late {
            let refusal = self.reject_unconfirmed();
            self.answer(tag, Err(refusal));
        }
    }

    /// The error for a request that has waited for confirmation until its deadline. Raises the alarm.
    fn reject_unconfirmed(&mut self) -> Refusal {
        let missing = self.unconfirmed_by().unwrap_or_default();
        if !std::mem::replace(&mut self.coordination.confirmation.is_overdue, true) {
            self.event(Event::Unconfirmed { missing: missing.clone() });
        }
        Refusal::Unconfirmed { missing }
    }

    pub(super) fn abandon_confirmation(&mut self, refusal: &Refusal) {
        for (tag, _) in std::mem::take(&mut self.coordination.confirmation.waiting) {
            self.answer(tag, Err(refusal.clone()));
        }
    }

    pub(super) fn confirmation_alarm(&self) -> Option<Event> {
        let missing = || self.unconfirmed_by().unwrap_or_default();
        self.coordination.confirmation.is_overdue.then(|| Event::Unconfirmed { missing: missing() })
    }
}
