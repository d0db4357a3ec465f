//! The replica's active alarms, each as the event that reports it.
//!
//! An event is logged once, when a condition begins, and does not show whether the condition persists. Active alarms
//! are therefore derived from the current state on request. (Rejected: a list of logged alarms from which other events
//! remove entries. Not every cause ends with an event, and after a restart the list and the state can disagree.)

use polyarch_model::api::event::{Event, LostEpoch};
use polyarch_model::api::health::RegainedView;
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_model::storage::Storage;

use super::{Now, Replica};

impl<S: Storage> Replica<S> {
    /// The alarms whose cause is present. One-time alarms, such as that for one absurd timestamp, leave no state and
    /// are not included.
    pub fn alarms(&self, now: Now) -> Vec<Event> {
        let own = [
            self.faults.alarm(),
            self.twin_alarm(),
            self.removal_alarm(),
            self.losses_alarm(),
            self.peers.snapshot_alarm(),
        ];
        let several = [
            self.writes.clock_alarms(&self.config, now),
            self.peers.twin_alarms(),
            self.peers.rejections.alarms(),
            self.followers.alarms(),
            self.peers.pause_alarms(),
            self.peers.differences.alarms(&self.catalog),
            self.member_alarms(now),
            self.setting_alarms(),
            self.conflicts.alarms(),
            super::write::catalog::schema::shared_name_alarms(&self.catalog),
            super::write::catalog::ranges::lost_range_alarms(&self.catalog),
            self.coordination_alarms(),
            self.coordination.eviction.alarms(&self.catalog),
        ];
        own.into_iter().flatten().chain(several.into_iter().flatten()).collect()
    }

    /// Whether another running process is known to have this server id.
    pub fn has_twin(&self) -> bool {
        self.peers.own_twins().is_some()
    }

    fn twin_alarm(&self) -> Option<Event> {
        let addresses = self.peers.own_twins()?.to_vec();
        Some(Event::Twin { server_id: self.config.server_id, addresses })
    }

    /// A report of removal is no alarm if the node's own record already shows the removal.
    fn removal_alarm(&self) -> Option<Event> {
        let by = self.membership.removal_reported_by().filter(|_| !self.own_record_is(MemberStatus::Removed))?;
        Some(Event::ToldRemoved { by })
    }

    fn losses_alarm(&self) -> Option<Event> {
        let mut missing = self.peers.lost_writes.views(&self.durable.applied);
        missing.retain(|view| view.complete_ms.is_none());
        let from = missing.first()?.from;
        let epoch = |view: RegainedView| LostEpoch { origin: view.origin, had: view.had, peer_has: view.peer_has };
        Some(Event::OwnWritesLost { from, epochs: missing.into_iter().map(epoch).collect() })
    }

    /// The alarms of members whose clock is off, and of members that send unknown messages.
    fn member_alarms(&self, now: Now) -> Vec<Event> {
        let max = self.config.timings.clock_offset_max_ms;
        let clocks = self.peers.established().filter_map(|(_, session)| {
            let offset_ms = session.clock.beyond(max)?;
            Some(Event::ClockOffset { server_id: session.server_id, offset_ms })
        });
        clocks.chain(self.peers.unreadable_alarms(now)).collect()
    }

    /// The alarms of settings that lost against concurrent ones, until they are set again, and of merge rules that some
    /// members do not have.
    fn setting_alarms(&self) -> Vec<Event> {
        let catalog = &self.catalog;
        let topologies = catalog.topology_losers().iter();
        let topologies =
            topologies.map(|(dot, topology)| Event::TopologyLost { dot: *dot, topology: topology.clone() });
        let not_applied = catalog.rules_in_use().into_iter().filter_map(|rule| {
            let members = catalog.members_without(rule);
            (!members.is_empty()).then(|| Event::RuleNotApplied { rule: rule.to_owned(), members })
        });
        topologies.chain(super::write::catalog::rules::lost_alarms(catalog)).chain(not_applied).collect()
    }
}
