//! Operations that involve other members: routed calls, and the mechanisms built on them.
//!
//! Those are the membership barrier, confirmation, forwarding, write concern, quiesce, the sweeper, eviction,
//! revocation, the upgrade gate and certification.
//!
//! A plain write uses none of this. The parts that wait for something continue in [`Replica::advance_coordination`], at
//! the end of an event.

mod admin;
mod barrier;
mod calls;
mod certification;
mod concern;
mod confirmation;
mod eviction;
mod quiesce;
mod redefinition;
mod responder;
mod revocation;
mod rounds;
mod routing;
mod sweeper;
mod upgrade;
mod users;

use std::collections::BTreeSet;

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::{CoordinationCounters, CoordinationView};
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::{Catalog, MemberStatus};
use polyarch_model::cluster::ownership::Tenure;
use polyarch_model::storage::Storage;

use crate::background_scan::Scanned;
use crate::replica::redis::Watches;
use crate::replica::{Now, Replica, ReplicaConfig};
use barrier::Barriers;
use certification::Certifier;
pub(super) use certification::{Proposals, recorded_key_events};
use concern::Concerns;
use confirmation::Confirmation;
use eviction::Eviction;
use redefinition::Redefinitions;
use responder::Responder;
use routing::Routing;
use sweeper::Sweep;

/// How often an unanswered call is repeated.
const RESEND_MS: u64 = 500;

/// The state of all operations that involve other members. None of it is persistent.
#[derive(Debug)]
pub(super) struct Coordination {
    ids: Ids,
    /// Whether any part may have something to do at the end of an event.
    is_busy: bool,
    responder: Responder,
    barriers: Barriers,
    redefinitions: Redefinitions,
    concerns: Concerns,
    confirmation: Confirmation,
    pub(super) sweep: Sweep,
    pub(super) eviction: Eviction,
    pub(super) routing: Routing,
    certifier: Certifier,
    pub(super) counters: CoordinationCounters,
}

impl Coordination {
    /// Whether this node may check conditions on the keys of a range that it owns.
    pub(super) fn has_confirmed(&self, tenure: Tenure) -> bool {
        self.confirmation.covers(&[tenure].into())
    }

    /// The write sets that this node has proposed as the leader.
    #[inline]
    pub(super) fn proposals(&self) -> Option<&Proposals> {
        self.certifier.proposals()
    }

    pub(super) fn certified_failures(&mut self) -> &mut certification::Failures {
        &mut self.certifier.failures
    }

    /// The watches of keys in certified databases, if this node leads.
    pub(super) fn leader_watches(&mut self) -> Option<&mut Watches> {
        self.certifier.databases_mut().map(|databases| &mut databases.watches)
    }

    pub(super) fn new(config: &ReplicaConfig, catalog: &Catalog) -> Self {
        Self {
            ids: Ids::default(),
            is_busy: false,
            responder: Responder::default(),
            barriers: Barriers::default(),
            redefinitions: Redefinitions::default(),
            concerns: Concerns::default(),
            confirmation: Confirmation::new(config, catalog),
            sweep: Sweep::new(catalog),
            eviction: Eviction::default(),
            routing: Routing::default(),
            certifier: Certifier::default(),
            counters: CoordinationCounters::default(),
        }
    }

    fn next_id(&mut self) -> u64 {
        self.ids.next()
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if !self.is_busy && !self.routing.is_idle() {
            return Err("a request waits, but no input would continue it");
        }
        self.routing.validate()?;
        self.certifier.validate()?;
        self.eviction.validate()?;
        self.sweep.validate()
    }
}

/// The source of the ids of calls, forwarded groups and background scans.
#[derive(Debug, Default)]
struct Ids {
    last: u64,
}

impl Ids {
    fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}

/// The members that a barrier waits for and that a write concern counts: those that can have writes that no other member
/// has, and the member `own`.
fn writing_members(catalog: &Catalog, own: u32) -> BTreeSet<u32> {
    let writes = |status: MemberStatus| status.takes_writes() || status == MemberStatus::Draining;
    let members = catalog.members().filter(|member| writes(member.status));
    members.map(|member| member.server_id).chain([own]).collect()
}

impl<S: Storage> Replica<S> {
    /// Gives the waiting requests more time, because the driver of this or another member has stalled for so long.
    pub fn postpone_deadlines(&mut self, ms: u64) {
        self.coordination.routing.postpone(ms);
        self.coordination.certifier.postpone(ms);
    }

    /// Continues whatever waited for this event.
    #[inline]
    pub(super) fn advance_coordination(&mut self, now: Now) {
        if self.coordination.is_busy {
            self.advance_waits(now);
        }
    }

    /// Continues only what writes nothing, because a driver publishes, checkpoints and pins right after a sync, and relies
    /// on nothing being staged.
    pub(super) fn advance_after_sync(&mut self, now: Now) {
        if self.coordination.is_busy && !self.has_failed() {
            self.advance_concerns(now);
        }
    }

    fn advance_waits(&mut self, now: Now) {
        if let Some(reason) = self.faults.failure() {
            let refusal = Refusal::StorageFailed(reason.to_owned());
            let stopped = Refusal::WritesStopped(reason.to_owned());
            self.abandon_streams(&stopped);
            self.abandon_certifier(&stopped);
            self.fail_concerns(&refusal);
            return self.abandon_waits(&refusal);
        }
        self.advance_certifier(now);
        self.respond(now);
        self.advance_barriers(now);
        self.advance_streams(now);
        // For the requests that the streams have just certified.
        self.advance_certifier(now);
        self.advance_concerns(now);
        let Coordination { responder, barriers, concerns, confirmation, routing, certifier, .. } = &self.coordination;
        let idle =
            [responder.is_idle(), barriers.is_idle(), concerns.is_idle(), confirmation.is_idle(), routing.is_idle()];
        self.coordination.is_busy = idle.contains(&false) || !certifier.is_idle();
    }

    pub(super) fn tick_coordination(&mut self, now: Now) {
        if self.coordination.is_busy {
            self.ticks.note_activity();
            self.coordination.responder.expire(now);
            self.coordination.routing.wake();
            self.coordination.concerns.note_change();
        }
        self.tick_confirmation(now);
        self.tick_sweeper(now);
        self.tick_eviction(now);
        self.tick_certifier(now);
    }

    /// Responds to every request that waits for other members, because the node stops.
    pub(super) fn stop_coordination(&mut self) {
        self.abandon_streams(&Refusal::Stopping);
        self.abandon_certifier(&Refusal::Stopping);
        self.end_concerns();
        self.abandon_waits(&Refusal::Stopping);
    }

    fn abandon_waits(&mut self, refusal: &Refusal) {
        self.abandon_barriers(refusal);
        self.abandon_confirmation(refusal);
        self.coordination.responder = Responder::default();
        self.coordination.is_busy = false;
    }

    pub(super) fn take_scan_result(&mut self, scanned: Scanned, now: Now) {
        if self.coordination.sweep.awaits(scanned.id) {
            self.coordination.sweep.forecasts.note_page(scanned.outlook);
            let is_held = scanned.outlook.is_some_and(|page| page.outlook.is_held);
            self.sweep_scanned(scanned.found, is_held, now);
        } else if self.coordination.eviction.awaits(scanned.id) {
            self.eviction_scanned(scanned.found, now);
        } else if self.coordination.certifier.databases_mut().is_some_and(|held| held.sweep.awaits(scanned.id)) {
            self.coordination.sweep.forecasts.note_page(scanned.outlook);
            self.sweep_database_page(scanned.found, now);
        } else {
            self.report_scanned(&scanned, now);
        }
    }

    /// Reacts to a change of the catalog.
    pub(super) fn follow_schema(&mut self, before: &Catalog, after: &Catalog) {
        self.follow_level(before, after);
        self.follow_tenures(before, after);
        self.coordination.routing.follow_keyspaces(after);
        self.follow_quiesces(before, after);
        self.log_leader_changes(before, after);
        self.follow_group();
        self.follow_revocations(before, after);
        self.log_user_changes(before, after);
        self.coordination.sweep.follow_drops(before, after);
        self.coordination.concerns.note_change();
    }

    fn writing_members(&self) -> BTreeSet<u32> {
        writing_members(&self.catalog, self.config.server_id)
    }

    pub(super) fn coordination_view(&self) -> CoordinationView {
        let mut view = CoordinationView::default();
        view.is_upgraded = self.catalog.schema().is_upgrade_finished();
        view.is_confirmed = self.is_fully_confirmed();
        view.excused = self.coordination.confirmation.excused().iter().copied().collect();
        view.quiesces = self.quiesce_views();
        view.counters = self.coordination.counters.clone();
        view.certification = self.certification_view();
        view.eviction = self.coordination.eviction.view(&self.catalog);
        view
    }

    pub(super) fn coordination_alarms(&self) -> Vec<Event> {
        self.confirmation_alarm().into_iter().chain(self.coordination.certifier.alarms().iter().cloned()).collect()
    }
}
