//! Write concern: a write is acknowledged when enough members have it on disk.
//!
//! The writes of one sync share a *round*: one call to each member. A round covers the writes of all earlier rounds that
//! still wait, so only the newest one is ever repeated. Heartbeats are too slow for this, and reach only linked members.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::commit::WriteConcern;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::storage::Storage;

use super::RESEND_MS;
use crate::replica::{Now, Replica, Requester};
use crate::replication::call::{CallBody, Report};

/// Writes that may wait for their concern on one node. The writes of a client that is gone wait until their deadline.
const WAITING_MAX: usize = 65_536;

/// The writes that wait for other members.
#[derive(Debug, Default)]
pub(super) struct Concerns {
    waiting: Vec<Waiting>,
    /// Includes the write sets of all waiting writes.
    target: AppliedSet,
    /// The newest round that each member has acknowledged.
    acknowledged: BTreeMap<u32, u64>,
    /// The newest round, and when it was sent.
    sent: (u64, u64),
    /// Whether the node has synced since the last round.
    has_synced: bool,
    /// Whether a waiting write may have succeeded or timed out.
    has_changed: bool,
}

#[derive(Debug)]
struct Waiting {
    tag: Requester,
    response: Response,
    gtid: Option<Dot>,
    /// The write set, or the node's applied-set if nothing was written.
    target: AppliedSet,
    concern: WriteConcern,
    /// The first round that covers it.
    round: Option<u64>,
    deadline_ms: u64,
}

impl Concerns {
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn note_change(&mut self) {
        self.has_changed = true;
    }

    pub(super) fn acknowledge(&mut self, member: u32, round: u64) {
        if round <= self.sent.0 && !self.is_idle() {
            let newest = self.acknowledged.entry(member).or_default();
            *newest = round.max(*newest);
            self.has_changed = true;
        }
    }
}

impl<S: Storage> Replica<S> {
    /// Rejects a concern that cannot be met, before anything is written.
    pub(in crate::replica) fn check_concern(&self, concern: WriteConcern) -> Result<(), Refusal> {
        let members = self.writing_members().len();
        match concern.copies(members) {
            copies if copies > members => {
                Err(Refusal::ConcernTooHigh { copies: copies as u32, members: members as u32 })
            }
            _ if self.coordination.concerns.waiting.len() >= WAITING_MAX => Err(Refusal::Busy),
            _ => Ok(()),
        }
    }

    /// Responds to a committed write when its concern is met, or at the deadline.
    pub(in crate::replica) fn await_concern(
        &mut self,
        tag: Requester,
        response: Response,
        gtid: Option<Dot>,
        concern: WriteConcern,
        deadline_ms: u64,
    ) {
        let target = match gtid {
            Some(dot) => [dot].into_iter().collect(),
            None => self.frontier.heads.applied().beyond_base(),
        };
        let concerns = &mut self.coordination.concerns;
        concerns.target.join(&target);
        concerns.waiting.push(Waiting { tag, response, gtid, target, concern, round: None, deadline_ms });
        self.coordination.is_busy = true;
        self.request_sync();
    }

    pub(in crate::replica) fn note_sync_for_concerns(&mut self) {
        self.coordination.concerns.has_synced = true;
    }

    pub(super) fn advance_concerns(&mut self, now: Now) {
        let concerns = &mut self.coordination.concerns;
        let has_synced = std::mem::take(&mut concerns.has_synced) || self.durable.staged.is_empty();
        let Some(last) = concerns.waiting.last() else { return };
        concerns.has_changed |= has_synced;
        if (last.round.is_none() && has_synced) || (last.round.is_some() && now.mono_ms >= concerns.sent.1 + RESEND_MS)
        {
            self.send_round(now);
        }
        if std::mem::take(&mut self.coordination.concerns.has_changed) {
            self.finish_concerns(|waiting| now.mono_ms >= waiting.deadline_ms);
        }
    }

    fn send_round(&mut self, now: Now) {
        let round = self.coordination.next_id();
        let concerns = &mut self.coordination.concerns;
        concerns.sent = (round, now.mono_ms);
        let unsent = concerns.waiting.iter_mut().rev().take_while(|waiting| waiting.round.is_none());
        unsent.for_each(|waiting| waiting.round = Some(round));
        let needed = concerns.waiting.last().and_then(|waiting| waiting.round);
        let body = CallBody::Reach { set: concerns.target.clone(), report: Report::Nothing };
        for member in self.writing_members() {
            if member != self.config.server_id && self.coordination.concerns.acknowledged.get(&member).copied() < needed
            {
                self.call(member, round, body.clone(), now);
            }
        }
    }

    /// Responds to the writes whose concern is met, and to the others for which `is_late` holds.
    fn finish_concerns(&mut self, is_late: impl Fn(&Waiting) -> bool) {
        let members = self.writing_members();
        let mut waiting = std::mem::take(&mut self.coordination.concerns.waiting);
        let is_met = |waiting: &Waiting| {
            self.durable.applied.includes_all(&waiting.target)
                && self.holders(waiting, &members).count() >= waiting.concern.copies(members.len())
        };
        let finished: Vec<_> = waiting.extract_if(.., |waiting| is_met(waiting) || is_late(waiting)).collect();
        let finished: Vec<_> = finished.into_iter().map(|waiting| (is_met(&waiting), waiting)).collect();
        for (is_met, finished) in finished {
            if is_met {
                self.answer(finished.tag, Ok(finished.response));
            } else {
                self.give_up(&finished, &members);
            }
        }
        let concerns = &mut self.coordination.concerns;
        if waiting.is_empty() {
            *concerns = Concerns::default();
        } else {
            concerns.waiting = waiting;
        }
    }

    /// The members that have a write on disk once this node has synced it.
    fn holders(&self, waiting: &Waiting, members: &BTreeSet<u32>) -> impl Iterator<Item = u32> {
        let own = self.config.server_id;
        let acknowledged = &self.coordination.concerns.acknowledged;
        let has = move |member: &u32| waiting.round.is_some_and(|round| acknowledged.get(member) >= Some(&round));
        members.iter().copied().filter(move |member| *member == own || has(member))
    }

    fn give_up(&mut self, waiting: &Waiting, members: &BTreeSet<u32>) {
        self.coordination.counters.concern_timeouts += u64::from(waiting.gtid.is_some());
        let have: Vec<u32> = self.holders(waiting, members).collect();
        let missing = members.iter().copied().filter(|member| !have.contains(member)).collect();
        let copies = waiting.concern.copies(members.len()) as u32;
        self.answer_when_durable(waiting.tag, Err(Refusal::Unreplicated { gtid: waiting.gtid, copies, have, missing }));
    }

    /// Responds to all waiting writes now.
    pub(super) fn end_concerns(&mut self) {
        self.finish_concerns(|_| true);
    }

    pub(super) fn fail_concerns(&mut self, refusal: &Refusal) {
        for waiting in std::mem::take(&mut self.coordination.concerns).waiting {
            self.answer(waiting.tag, Err(refusal.clone()));
        }
    }
}
