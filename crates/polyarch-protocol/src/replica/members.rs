//! Membership and the topology setting.
//!
//! Both are records of the system keyspace, written by the node that receives the request. Each member also writes its
//! own name, its addresses and its automatic status changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, FieldPath, seeded_bug};
use polyarch_model::api::causes::MemberObstacle;
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Written};
use polyarch_model::cluster::catalog::{self, Catalog, Member, MemberChange, MemberStatus, SystemRecord};
use polyarch_model::cluster::topology::Topology;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::range::Owner;
use polyarch_model::storage::{Storage, StorageError};

use super::introduction::Witnesses;
use super::write::catalog::change_events;
use super::{Now, Replica};
use crate::replication::LinkId;
use crate::replication::peer::PeerMessage;

/// Time between the dials of a removed node. It dials at all because it may have been readmitted.
pub const REMOVED_DIAL_INTERVAL_MS: u64 = 60_000;
/// How long a node rejects writes after a member last reported its removal. It outlasts a few failed dials.
const REMOVED_HOLD_MS: u64 = 5 * REMOVED_DIAL_INTERVAL_MS;

/// Another member's report that this member was removed.
#[derive(Debug)]
struct RemovalReport {
    /// The member that reported it last.
    by: u32,
    /// The write sets that recorded the removal.
    because: AppliedSet,
    /// When the report expires, unless it is repeated.
    until_ms: u64,
}

impl RemovalReport {
    /// Whether all write sets that the report is based on are applied here.
    fn is_known(&self, applied: &AppliedSet) -> bool {
        !self.because.is_empty() && applied.includes_all(&self.because)
    }
}

/// A drain of this member that is in progress.
#[derive(Debug)]
struct Drain {
    /// This member's applied-set when it learned of the drain.
    had: AppliedSet,
    /// The members that reported all of those write sets, each with its applied-set in the first such report.
    handoff_targets: BTreeMap<u32, AppliedSet>,
}

/// This node's membership state that the catalog does not hold.
#[derive(Debug, Default)]
pub(super) struct Membership {
    /// The catalog before the write sets of this event, if they changed it.
    catalog_before: Option<Arc<Catalog>>,
    /// A member's report that this server was removed.
    removal_report: Option<RemovalReport>,
    /// Members that consider this member removed and have not learned of its readmission, each with the write sets of
    /// the removal.
    unaware: BTreeMap<u32, AppliedSet>,
    /// The state of the drain, while this member is draining.
    drain: Option<Drain>,
    /// While this member is joining: the members that have its record.
    pub(super) witnesses: Witnesses,
    /// Whether write sets that a repair recovered are waiting outside the replica.
    salvage_waits: bool,
    /// Whether this process has readmitted itself, and no member has reported a removal since.
    is_reclaimed: bool,
}

impl Membership {
    /// Keeps the catalog that was current before this event, for [`Replica::follow_catalog`].
    pub(super) fn note_catalog_change(&mut self, before: Arc<Catalog>) {
        self.catalog_before.get_or_insert(before);
    }

    pub(super) fn is_draining(&self) -> bool {
        self.drain.is_some()
    }

    /// The member that last reported this node's removal, while that report is valid.
    pub(super) fn removal_reported_by(&self) -> Option<u32> {
        self.removal_report.as_ref().map(|report| report.by)
    }

    /// The write sets by which a member considers this node removed, if this node was readmitted since.
    pub(super) fn outdated_removal(&self, server_id: u32) -> Option<&AppliedSet> {
        self.unaware.get(&server_id)
    }

    /// Drops reports of removal that are no longer valid. `is_removed`: whether this node's own record shows its
    /// removal.
    pub(super) fn expire(&mut self, catalog: &Catalog, applied: &AppliedSet, is_removed: bool, now: Now) {
        self.removal_report
            .take_if(|report| report.until_ms <= now.mono_ms || (!is_removed && report.is_known(applied)));
        self.unaware.retain(|server_id, _| catalog.member(*server_id).is_some());
    }
}

impl<S: Storage> Replica<S> {
    pub(super) fn set_topology(&mut self, topology: Topology, now: Now) -> Result<Written, Refusal> {
        self.admission().check_administrable()?;
        let mut members = self.catalog.present();
        members.insert(self.config.server_id);
        topology.validate(&members).map_err(|error| Refusal::Topology(error.to_string()))?;
        self.write_system(&SystemRecord::Topology(topology), now)
    }

    pub(super) fn change_member(&mut self, server_id: u32, change: MemberChange, now: Now) -> Result<Written, Refusal> {
        match server_id == self.config.server_id && change == MemberChange::Rejoin {
            true => self.admission().check_rejoinable()?,
            false => self.admission().check_administrable()?,
        }
        let Some(member) = self.catalog.member_or_site(server_id) else {
            return Err(Refusal::UnknownMember(server_id));
        };
        let takes_writes = |other: &&Member| other.server_id != server_id && other.status.takes_writes();
        let is_last = change != MemberChange::Rejoin && !self.catalog.members().any(|other| takes_writes(&other));
        let needs_no_ranges = matches!(change, MemberChange::Drain | MemberChange::Remove { force: false });
        let changed = match member.status.changed(change) {
            Ok(status) if is_last && status != member.status => Err(MemberObstacle::LastWriter),
            Ok(status) if status != member.status && needs_no_ranges && self.owns_ranges(server_id) => {
                Err(MemberObstacle::OwnsRanges)
            }
            changed if changed != Ok(member.status) && needs_no_ranges && self.is_voter(server_id) => {
                Err(MemberObstacle::Voter)
            }
            Ok(status) if status != member.status && needs_no_ranges && self.catalog.directory().needs(server_id) => {
                Err(MemberObstacle::HoldsPlacements)
            }
            changed => changed.map_err(MemberObstacle::from),
        };
        // A restricted site has nothing to hand over, and nobody to catch up with.
        let changed = changed.map(|status| match status {
            MemberStatus::Draining if self.catalog.member(server_id).is_none() => MemberStatus::Down,
            MemberStatus::Joining if self.catalog.member(server_id).is_none() => MemberStatus::Active,
            status => status,
        });
        match changed {
            Ok(status) if status == member.status && status != MemberStatus::Removed => Ok(self.nothing_written()),
            Ok(status) => self.write_system(&SystemRecord::Member(Member { status, ..member.clone() }), now),
            Err(instead) => Err(Refusal::MemberChange { server_id, status: member.status, instead }),
        }
    }

    /// Makes the `hubs` active, and removes all members but those and the `others`. This node can be a removed one.
    pub(super) fn reclaim(&mut self, hubs: &[u32], others: &[u32], now: Now) -> Result<Written, Refusal> {
        if !self.config.cluster_id.is_of_placement() || !hubs.contains(&self.config.server_id) {
            return Err(Refusal::Placement("only a hub can reclaim, and only a placement".to_owned()));
        }
        let written = self.change_catalog(now, |editor| editor.reclaim(hubs, others))?;
        self.membership.removal_report = None;
        self.membership.is_reclaimed = true;
        Ok(written)
    }

    /// Whether this process has undone its removal, which no other member then needs to confirm.
    pub fn is_reclaimed(&self) -> bool {
        self.membership.is_reclaimed
    }

    /// Records in the history that this node was restored from a backup.
    pub(super) fn mark_restore(&mut self, now: Now) {
        if self.admission().check_administrable().is_ok() {
            // The driver repeats the input until the catalog has the mark.
            let _ = self.write_system_at(Bytes::from_static(catalog::RESTORE_KEY), &SystemRecord::Restore, now);
        }
    }

    fn owns_ranges(&self, server_id: u32) -> bool {
        self.catalog.ownerships().any(|(_, held)| held.tenures().any(|(_, owner)| owner == Owner::Server(server_id)))
    }

    /// Writes this member's record if it is missing or outdated. `caught_up`: whether this node has what its peers had
    /// when their links came up. Until then, its copy of its own record may be stale.
    pub(super) fn announce_member(&mut self, caught_up: bool, now: Now) {
        if self.admission().check_administrable().is_err() {
            return;
        }
        let owes_extension = self.catalog.clocks().suspect.contains_key(&self.config.server_id);
        let is_handed_over = self.is_handed_over() && !owes_extension;
        let is_introduced = self.own_record_is(MemberStatus::Joining) && self.is_introduced();
        let held = self.catalog.member(self.config.server_id);
        let status = match held.map(|member| member.status) {
            None => MemberStatus::Joining,
            Some(_) if !caught_up => return,
            Some(MemberStatus::Joining) if is_introduced && !seeded_bug("stays-joining") => MemberStatus::Active,
            Some(MemberStatus::Draining) if is_handed_over || seeded_bug("down-at-once") => MemberStatus::Down,
            Some(status) => status,
        };
        let wanted = self.own_member(status);
        if status != MemberStatus::Removed && held != Some(&wanted) {
            // A storage failure is already logged, and no client waits for a response.
            let _ = self.write_system(&SystemRecord::Member(wanted), now);
        }
    }

    /// This node's member record with the given status.
    pub(super) fn own_member(&self, status: MemberStatus) -> Member {
        Member {
            server_id: self.config.server_id,
            name: self.config.name.clone(),
            addresses: self.config.addresses.clone(),
            status,
        }
    }

    /// Whether another member, which is not leaving too, has everything that this member had when it learned of its
    /// drain. That includes the write sets of other origins, of which this member may have the only copy. Write sets
    /// that arrive later come from members that still have them.
    ///
    /// The other member may have learned of its own drain before this member has. This member therefore waits until it
    /// has applied everything in the other's report: if the other knew of its drain, this member then knows too.
    fn is_handed_over(&mut self) -> bool {
        let Some(drain) = &mut self.membership.drain else { return false };
        if self.membership.salvage_waits {
            return false;
        }
        for (_, session) in self.peers.established() {
            if let Some(heartbeat) =
                session.heartbeat.as_ref().filter(|heartbeat| heartbeat.applied.includes_all(&drain.had))
            {
                drain.handoff_targets.entry(session.server_id).or_insert_with(|| heartbeat.applied.clone());
            }
        }
        let applied = self.frontier.heads.applied();
        drain.handoff_targets.iter().any(|(server_id, had)| {
            let stays = self.catalog.member(*server_id).is_some_and(|member| member.status.takes_writes());
            stays && applied.includes_all(had)
        })
    }

    /// Writes a record of the system keyspace, superseding all values under its key.
    pub(super) fn write_system(&mut self, record: &SystemRecord, now: Now) -> Result<Written, Refusal> {
        let key = match record {
            SystemRecord::Member(member) => catalog::member_key(member.server_id),
            SystemRecord::Topology(_) => catalog::topology_key(),
            SystemRecord::ClusterKey(held) => catalog::cluster_key_key(held.id),
            SystemRecord::MemberRules(held) => catalog::member_rules_key(held.server_id),
            _ => unreachable!("the record does not contain its key"),
        };
        self.write_system_at(key, record, now)
    }

    /// Like `write_system`, for a record that does not contain its key.
    pub(super) fn write_system_at(&mut self, key: Bytes, record: &SystemRecord, now: Now) -> Result<Written, Refusal> {
        self.change_catalog(now, |editor| editor.put(key, record))
    }

    /// The dots under a key of the system keyspace. A read error fails the storage permanently.
    pub(super) fn held(&mut self, key: &[u8]) -> Result<Vec<Dot>, StorageError> {
        let record = self.storage.record(&RecordKey::new(KeyspaceId::SYSTEM, key));
        let record = record.inspect_err(|error| self.fail(error.clone().into_reason()))?;
        Ok(record.siblings(&FieldPath::opaque()).iter().map(|sibling| sibling.dot).collect())
    }

    /// Reacts to a change of the catalog.
    pub(super) fn follow_catalog(&mut self) {
        let Some(before) = self.membership.catalog_before.take() else { return };
        let after = self.catalog.clone();
        self.follow_own_record(&before);
        self.log_catalog_changes(&before, &after);
        for event in change_events(&before, &after) {
            self.event(event);
        }
        self.follow_schema(&before, &after);
        self.peers.follow_members(&after.present());
        for link in self.peers.links() {
            self.refuse_removed(link);
        }
        self.close_misplaced_links();
    }

    fn follow_own_record(&mut self, before: &Catalog) {
        let of = |catalog: &Catalog| catalog.member(self.config.server_id).map(|member| member.status);
        let (before, after) = (of(before), of(&self.catalog));
        if before == after {
            return;
        }
        self.note_drain();
        self.membership.witnesses = Witnesses::default();
        if after == Some(MemberStatus::Removed) {
            // Members that consider this member removed are correct again.
            self.membership.unaware.clear();
        }
        // Only a rejoin changes an existing record to this status. The member that reported the removal had not learned
        // of the rejoin.
        if before.is_some() && after == Some(MemberStatus::Joining) {
            self.membership.removal_report = None;
        }
    }

    /// Records what must be handed over, if this member is draining.
    pub(super) fn note_drain(&mut self) {
        let status = self.catalog.member(self.config.server_id).map(|member| member.status);
        let had = || self.frontier.heads.applied().clone();
        self.membership.drain =
            (status == Some(MemberStatus::Draining)).then(|| Drain { had: had(), handoff_targets: BTreeMap::new() });
    }

    /// If the server on a link was removed, notifies it and closes the link. Returns whether the link was rejected. A
    /// server that knows all write sets of its removal and was readmitted since is accepted, because it may be this
    /// node's only source for the readmission.
    pub(super) fn refuse_removed(&mut self, link: LinkId) -> bool {
        let Some(server_id) = self.peers.session(link).map(|session| session.server_id) else { return false };
        if !self.catalog.member(server_id).is_some_and(is_refused) {
            return false;
        }
        let Ok(held) = self.held(&catalog::member_key(server_id)) else { return true };
        let because: AppliedSet = held.into_iter().collect();
        if self.peers.session(link).is_some_and(|session| session.outlived.includes_all(&because)) {
            return false;
        }
        self.send(link, PeerMessage::Removed(because));
        self.close(link, "this member was removed from the cluster");
        true
    }

    fn log_catalog_changes(&mut self, before: &Catalog, after: &Catalog) {
        for member in after.members() {
            let from = before.member(member.server_id).map(|member| member.status);
            if from != Some(member.status) {
                self.event(Event::MemberChanged { server_id: member.server_id, from, to: member.status });
            }
        }
        if before.topology() != after.topology() {
            self.event(Event::TopologyChanged { to: after.topology().clone() });
        }
        for (dot, topology) in after.topology_losers() {
            if !before.topology_losers().iter().any(|(known, _)| known == dot) {
                self.event(Event::TopologyLost { dot: *dot, topology: topology.clone() });
            }
        }
    }

    /// Whether this node was removed from the cluster, according to its catalog or to a member.
    pub fn is_removed(&self) -> bool {
        self.own_status() == Some(MemberStatus::Removed)
    }

    /// This member's status, including a reported removal; `None` until it has announced its membership.
    pub(super) fn own_status(&self) -> Option<MemberStatus> {
        match &self.membership.removal_report {
            Some(_) => Some(MemberStatus::Removed),
            None => self.catalog.member_or_site(self.config.server_id).map(|member| member.status),
        }
    }

    pub(super) fn own_record_is(&self, status: MemberStatus) -> bool {
        self.catalog.member_or_site(self.config.server_id).is_some_and(|member| member.status == status)
    }

    /// Handles a member's report that this server was removed. That member may know more than this node's catalog.
    pub(super) fn hold_as_removed(&mut self, by: u32, because: &AppliedSet, now: Now) {
        let until_ms = now.mono_ms.saturating_add(REMOVED_HOLD_MS);
        let report = RemovalReport { by, because: because.clone(), until_ms };
        if !self.own_record_is(MemberStatus::Removed) && report.is_known(self.frontier.heads.applied()) {
            // This node was readmitted since, which that member has not learned. The next link informs it.
            self.membership.unaware.insert(by, because.clone());
            return;
        }
        if self.own_status() != Some(MemberStatus::Removed) {
            self.event(Event::ToldRemoved { by });
        }
        self.membership.removal_report = Some(report);
        self.membership.is_reclaimed = false;
        self.lose_confirmation();
    }

    /// Sets whether recovered write sets are still waiting. A draining member does not hand over while any are, because
    /// no other member may have them.
    pub fn set_salvage_waits(&mut self, waits: bool) {
        self.membership.salvage_waits = waits;
        self.hold_loading_for_salvage(waits);
    }
}

/// Whether links to this member are rejected.
fn is_refused(member: &Member) -> bool {
    member.status == MemberStatus::Removed && !seeded_bug("removed-is-heard")
}
