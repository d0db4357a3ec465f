//! Confirmation of a process.
//!
//! A process cannot distinguish a restart from a start on a restored disk image. Before it does anything that only one
//! node may do, it therefore runs a barrier, which returns any writes that the image is missing. Plain writes never wait
//! for this.
//!
//! A process whose predecessor was confirmed needs only a majority, unless a member has a write of this server that the disk
//! is missing. Such a write proves a restore, also if it appears later.
//!
//! The same barrier confirms each *tenure* of an owner: a boundary that stays in force from before the barrier until its
//! end. Every earlier owner has then learned of the boundary, and this node has all their writes. One rule thereby covers
//! the first pin, moves, forced moves, concurrent settings and restores.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, seeded_bug};
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::catalog::{Catalog, MemberStatus};
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::ownership::Tenure;
use polyarch_model::model::range::Owner;
use polyarch_model::storage::Storage;

use super::barrier::Purpose;
use crate::api::forward;
use crate::replica::{Now, Replica, ReplicaConfig, RequestTag};
use crate::replication::call::Report;

/// `confirm` requests that may wait on one node.
const WAITING_MAX: usize = 64;
/// A barrier that has run for longer is probably waiting for an absent member.
const PROMPT_BARRIER_MS: u64 = 2_000;
/// How long the other members have to respond after a majority has.
const MINORITY_WAIT_MS: u64 = 1_000;

/// How far a process is confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    Unconfirmed,
    /// The previous process was confirmed. Holds since when a majority has responded to this one.
    Restarted(Option<u64>),
    /// After a restart, a majority had no evidence of a restore.
    ByMajority,
    ByAll,
}

/// Whether this process is confirmed, and the requests that wait for that.
#[derive(Debug)]
pub(super) struct Confirmation {
    standing: Standing,
    tenures: BTreeSet<Tenure>,
    /// The tenures that have been in force since the running barrier started.
    confirming: BTreeSet<Tenure>,
    /// When the last barrier started.
    started_ms: Option<u64>,
    /// Counts the changes of `tenures`, and the gains and losses of the confirmation.
    version: u64,
    /// The members that this process does not wait for, at an operator's request.
    excused: BTreeSet<u32>,
    /// The excused members that were unreachable. An excuse ends when its member returns.
    absent: BTreeSet<u32>,
    /// Whether any member was ever excused.
    has_excused: bool,
    /// With the deadline of each.
    waiting: Vec<(RequestTag, u64)>,
    /// Whether a request was rejected because the process is not confirmed.
    is_overdue: bool,
}

impl Confirmation {
    pub(super) fn new(config: &ReplicaConfig, catalog: &Catalog) -> Self {
        let stored: BTreeSet<Tenure> = forward::decode(&config.coordination.confirmed_tenures).unwrap_or_default();
        let standing = if config.coordination.is_confirmed {
            Standing::ByAll
        } else if config.coordination.was_confirmed {
            Standing::Restarted(None)
        } else {
            Standing::Unconfirmed
        };
        Self {
            standing,
            tenures: &stored & &tenures_of(config.server_id, catalog),
            confirming: BTreeSet::new(),
            started_ms: None,
            version: 0,
            excused: BTreeSet::new(),
            absent: BTreeSet::new(),
            has_excused: false,
            waiting: Vec::new(),
            is_overdue: false,
        }
    }

    /// Whether the process and these tenures are confirmed.
    pub(super) fn covers(&self, tenures: &BTreeSet<Tenure>) -> bool {
        self.is_confirmed() && tenures.is_subset(&self.tenures)
    }

    pub(super) fn is_confirmed(&self) -> bool {
        matches!(self.standing, Standing::ByMajority | Standing::ByAll)
    }

    fn is_restarted(&self) -> bool {
        matches!(self.standing, Standing::Restarted(_))
    }

    /// Whether the running barrier can be expected to end soon.
    pub(super) fn is_prompt(&self, now: Now) -> bool {
        self.started_ms.is_some_and(|started_ms| now.mono_ms < started_ms + PROMPT_BARRIER_MS)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn excused(&self) -> &BTreeSet<u32> {
        &self.excused
    }
}

impl<S: Storage> Replica<S> {
    /// Whether this process was confirmed by every member.
    pub fn is_confirmed_by_all(&self) -> bool {
        self.coordination.confirmation.standing == Standing::ByAll && !self.has_excused_members()
    }

    /// Whether this process was confirmed by a majority only.
    pub fn is_confirmed_by_majority(&self) -> bool {
        self.coordination.confirmation.standing == Standing::ByMajority
    }

    /// Whether an operator has excused a member, so that the next process must not rely on this one's confirmation.
    pub fn has_excused_members(&self) -> bool {
        self.coordination.confirmation.has_excused
    }

    /// The confirmed tenures, for [`CoordinationConfig::confirmed_tenures`](crate::CoordinationConfig::confirmed_tenures).
    /// `None` if the next process needs every member.
    pub fn confirmed_tenures(&self) -> Option<Bytes> {
        let Confirmation { standing, tenures, .. } = &self.coordination.confirmation;
        (*standing != Standing::Unconfirmed).then(|| forward::encode(tenures))
    }

    /// A number that changes whenever [`Replica::confirmed_tenures`] does.
    pub fn confirmation_version(&self) -> u64 {
        self.coordination.confirmation.version
    }

    pub(super) fn is_fully_confirmed(&self) -> bool {
        self.coordination.confirmation.covers(&tenures_of(self.config.server_id, &self.catalog))
    }

    /// Drops the confirmation of tenures that have ended, and all of it if other members may have stopped counting on this
    /// one.
    pub(super) fn follow_tenures(&mut self, before: &Catalog, after: &Catalog) {
        let status = |catalog: &Catalog| catalog.member(self.config.server_id).map(|member| member.status);
        if status(before).is_some() && status(before) != status(after) && status(before) != Some(MemberStatus::Joining)
        {
            self.lose_confirmation();
        }
        let mut in_force = tenures_of(self.config.server_id, after);
        if before.schema().level() < Level::FLOOR {
            // Below the floor, other members issue ids within these ranges. They must have stopped.
            in_force.retain(|tenure| after.id_owners(tenure.keyspace).is_empty());
        }
        let confirmation = &mut self.coordination.confirmation;
        confirmation.version += u64::from(!confirmation.tenures.is_subset(&in_force));
        confirmation.tenures.retain(|tenure| in_force.contains(tenure));
        confirmation.confirming.retain(|tenure| in_force.contains(tenure));
        self.coordination.routing.wake();
    }

    /// Makes the next exclusive operation run a new barrier.
    pub(in crate::replica) fn lose_confirmation(&mut self) {
        let confirmation = &mut self.coordination.confirmation;
        confirmation.version += u64::from(confirmation.standing != Standing::Unconfirmed);
        confirmation.standing = Standing::Unconfirmed;
        confirmation.tenures.clear();
        self.coordination.barriers.cancel(Purpose::Confirmation);
        self.writes.discard_id_blocks();
    }

    /// Withdraws a confirmation that relies on the disk, if another member has writes of this server that are missing here.
    /// Call it before they are applied.
    pub(in crate::replica) fn check_for_restore(&mut self, theirs: &AppliedSet) {
        let relies_on_disk = self.coordination.confirmation.is_restarted() || self.is_confirmed_by_majority();
        if !relies_on_disk || seeded_bug("owner-ignores-lost-writes") {
            return;
        }
        let missing = theirs.since(self.frontier.heads.applied());
        if missing.iter().any(|dot| dot.origin.server_id == self.config.server_id) {
            self.lose_confirmation();
            self.coordination.routing.wake();
        }
    }

    /// Confirms a restarted process with the tenures of its predecessor. Other tenures still need every member.
    fn confirm_by_majority(&mut self, now: Now) {
        let Standing::Restarted(since_ms) = self.coordination.confirmation.standing else { return };
        let members = self.writing_members();
        let asked = members.difference(&self.coordination.confirmation.excused).count();
        let responded = self.unconfirmed_by().map_or(0, |missing| asked.saturating_sub(missing.len()));
        let since_ms = since_ms.or(Some(now.mono_ms)).filter(|_| 2 * responded > members.len());
        self.coordination.confirmation.standing = Standing::Restarted(since_ms);
        if since_ms.is_some_and(|since_ms| now.mono_ms >= since_ms + MINORITY_WAIT_MS) {
            self.grant_confirmation(Standing::ByMajority, now);
            if self.is_fully_confirmed() {
                self.coordination.barriers.cancel(Purpose::Confirmation);
            }
        }
    }

    /// Responds to `tag` when the process is confirmed, without waiting for the members in `without`.
    pub(super) fn confirm(
        &mut self,
        tag: RequestTag,
        without: &[u32],
        deadline_ms: u64,
        now: Now,
    ) -> Result<(), Refusal> {
        self.admission().check_administrable()?;
        let is_known = |id: u32| self.catalog.member(id).is_some() || self.may_predate_the_cluster();
        if let Some(unknown) = without.iter().find(|id| **id == self.config.server_id || !is_known(**id)) {
            return Err(Refusal::UnknownMember(*unknown));
        }
        if self.coordination.confirmation.waiting.len() >= WAITING_MAX {
            return Err(Refusal::Busy);
        }
        for server_id in without.iter().copied() {
            if self.coordination.confirmation.excused.insert(server_id) {
                self.coordination.confirmation.has_excused = true;
                self.event(Event::MemberExcused { server_id });
            }
        }
        self.follow_excused();
        self.coordination.confirmation.waiting.push((tag, deadline_ms));
        self.coordination.is_busy = true;
        match seeded_bug("confirmed-without-barrier") {
            true => self.confirm_process(now),
            false => self.answer_confirmations(now),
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
    pub(super) fn start_confirmation(&mut self, now: Now) {
        let is_running = self.unconfirmed_by().is_some();
        let knows_members = !self.may_predate_the_cluster() || !self.coordination.confirmation.excused.is_empty();
        if knows_members && !is_running && !self.only_follows() {
            self.coordination.confirmation.confirming = tenures_of(self.config.server_id, &self.catalog);
            self.coordination.confirmation.started_ms = Some(now.mono_ms);
            self.start_barrier(Purpose::Confirmation, Report::Node, u64::MAX, now);
        }
    }

    fn unconfirmed_by(&self) -> Option<Vec<u32>> {
        self.coordination.barriers.missing(Purpose::Confirmation, self.frontier.heads.applied())
    }

    /// Ends a successful barrier.
    pub(super) fn confirm_process(&mut self, now: Now) {
        let confirmation = &mut self.coordination.confirmation;
        confirmation.tenures.append(&mut confirmation.confirming);
        self.grant_confirmation(Standing::ByAll, now);
    }

    fn grant_confirmation(&mut self, standing: Standing, now: Now) {
        let confirmation = &mut self.coordination.confirmation;
        let was_confirmed = confirmation.is_confirmed();
        confirmation.standing = standing;
        confirmation.is_overdue = false;
        confirmation.version += 1;
        if !was_confirmed {
            self.event(Event::Confirmed);
        }
        self.coordination.routing.wake();
        self.answer_confirmations(now);
    }

    fn answer_confirmations(&mut self, now: Now) {
        if self.is_fully_confirmed() {
            for (tag, _) in std::mem::take(&mut self.coordination.confirmation.waiting) {
                self.answer_when_durable(tag, Ok(Response::Done));
            }
        } else if !self.coordination.confirmation.waiting.is_empty() {
            self.start_confirmation(now);
        }
    }

    /// Ends the excuses of members that have returned. Such a member can be a confirmed owner again, so the barrier of a
    /// later tenure must reach it.
    fn follow_excused(&mut self) {
        let Confirmation { excused, absent, .. } = &mut self.coordination.confirmation;
        excused.retain(|member| match self.peers.route_to(self.config.server_id, *member) {
            Some(_) => !absent.remove(member),
            None => {
                absent.insert(*member);
                true
            }
        });
    }

    fn can_confirm_early(&self) -> bool {
        self.config.coordination.confirms_early
            && self.own_record_is(MemberStatus::Active)
            && self.faults.failure().is_none()
            && !self.is_fully_confirmed()
            && self.reaches_enough_members()
    }

    /// Whether a request that has an alternative should still wait for the running barrier.
    pub(super) fn expects_confirmation(&self, now: Now) -> bool {
        let wait_ms = if self.reaches_enough_members() { 3 * PROMPT_BARRIER_MS } else { PROMPT_BARRIER_MS };
        self.coordination.confirmation.started_ms.is_some_and(|started_ms| now.mono_ms < started_ms + wait_ms)
    }

    fn reaches_enough_members(&self) -> bool {
        let own = self.config.server_id;
        let members = self.writing_members();
        let reached = members.iter().filter(|id| **id == own || self.peers.has_route(own, **id)).count();
        reached == members.len() || (self.coordination.confirmation.is_restarted() && 2 * reached > members.len())
    }

    pub(super) fn tick_confirmation(&mut self, now: Now) {
        self.follow_excused();
        self.confirm_by_majority(now);
        if self.can_confirm_early() {
            self.start_confirmation(now);
        }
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
    pub(super) fn reject_unconfirmed(&mut self) -> Refusal {
        let missing = self.unconfirmed_by().unwrap_or_default();
        if !std::mem::replace(&mut self.coordination.confirmation.is_overdue, true) {
            self.event(Event::Unconfirmed { missing: missing.clone() });
        }
        Refusal::Unconfirmed { server_id: self.config.server_id, missing }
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

/// The boundaries under which a server runs writes itself. Those of anyone count too, because a retry of a write that went
/// to an earlier owner must find its receipt.
fn tenures_of(server_id: u32, catalog: &Catalog) -> BTreeSet<Tenure> {
    let tenures = catalog.ownerships().flat_map(|(_, ownership)| ownership.tenures());
    tenures
        .filter(|(_, owner)| [Owner::Server(server_id), Owner::Anyone].contains(owner))
        .map(|(tenure, _)| tenure)
        .collect()
}
