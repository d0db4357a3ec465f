//! What follows damage of the state store: an alarm, and a restart that rebuilds the state store.
//!
//! **Architecture Invariant:** a node that still works keeps its state store until everything that replaces it is on its
//! own disk. Several members can be damaged at once, and each may be the only source for the others.
//!
//! (Rejected: a rebuild without a restart. After one failed read, sled fails all reads from disk and cannot be closed,
//! and the replica stops at the first record that it cannot read.)
//!
//! A node that has stopped writing at a damaged record has no links. It therefore restarts first, and fetches the
//! snapshot afterwards.

mod check;
mod log_proof;
mod reload;
mod replacement;
mod restart;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use polyarch_crdt::AppliedSet;
use polyarch_model::api::event::Event;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::{LogPosition, LogSource};
use polyarch_protocol::peer::ClusterId;
use polyarch_store::{DiskUsage, Rebuild};
use polyarch_transport::Connection;
use tracing::{error, info, warn};

use super::committer::Committer;
use super::links::LinkTable;
use crate::config::LogRetention;
use crate::config::settings::NodeSettings;
use check::{Finding, StateCheck};
use log_proof::LogProof;
use reload::RootReload;
use replacement::Replacement;
pub(crate) use restart::RestartVotes;

/// With this many state stores set aside, the disk keeps failing, and more copies would only fill it.
const EARLIER_STORES_MAX: usize = 3;
/// The time between two reviews of the check and of a damaged node's options.
const REVIEW_EVERY: Duration = Duration::from_secs(1);

/// The end of the alarm's text while a rebuilt node is missing writes of its own.
const OWN_WRITES_MISSING: &str = "The node serves no data until a member supplies the writes that it had acknowledged. \
    Start the offline members. If none has them, stop the node, delete the file `loading` in its data directory, and \
    start it without those writes";

/// The driver's part that finds damage of the state store and has it rebuilt.
pub(super) struct StateRecovery {
    check: StateCheck,
    directory: PathBuf,
    is_enabled: bool,
    /// Whether the retention policy removes segments at all.
    may_free_log: bool,
    /// Whether the source was linked at the last look. One that is not may be gone for good.
    is_source_linked: bool,
    /// The disk space that a rebuild leaves free.
    floor_bytes: u64,
    restart: RestartVotes,
    /// Whether the next start may find a request to rebuild.
    is_requested: bool,
    /// The damage of the state store that is in use.
    damage: Option<String>,
    alarm: Option<Event>,
    reviewed: Option<Instant>,
    /// The last member that had what the log was missing, and its applied-set. The replica forgets both with the link.
    source: Option<(u32, AppliedSet)>,
    log_proof: LogProof,
    replacement: Replacement,
    reload: RootReload,
}

/// What decides whether a damaged state store can be rebuilt.
#[derive(Debug, Clone, Copy)]
struct Facts {
    is_enabled: bool,
    earlier_stores: usize,
    has_space: bool,
    is_log_complete: bool,
    /// Whether the log was read to its end. What that could not read counts as missing.
    is_log_proved: bool,
    /// Whether a snapshot on this disk has what the log is missing.
    has_snapshot: bool,
    /// Whether another member is known to have what the log is missing.
    has_source: bool,
    /// Whether the replica has stopped, and has closed its links.
    has_failed: bool,
    has_other_members: bool,
}

/// The next step for a damaged state store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Fetch,
    ProveLog,
    Restart,
    /// Nothing can be done, for this reason.
    Wait(&'static str),
}

impl Step {
    /// The end of the alarm's text.
    fn remedy(self) -> &'static str {
        match self {
            Self::Fetch => "The node fetches a snapshot from a linked member, and then restarts to rebuild it",
            Self::ProveLog | Self::Restart => "The node restarts to rebuild it",
            Self::Wait(reason) => reason,
        }
    }
}

impl Facts {
    /// A log that is the only source of its writes stays, and so does one that a ready rebuild relies on.
    fn may_release_history(self) -> bool {
        let is_ready = self.has_space && (self.is_log_complete || self.has_snapshot);
        self.is_enabled && self.earlier_stores < EARLIER_STORES_MAX && self.has_source && !is_ready
    }

    fn step(self) -> Step {
        if !self.is_enabled {
            Step::Wait("It is not rebuilt automatically, because `cluster.auto_rebuild` is false")
        } else if self.earlier_stores >= EARLIER_STORES_MAX {
            Step::Wait("Check the disk. The node rebuilds it once the old directories state.damaged-N are deleted")
        } else if !self.has_space {
            Step::Wait("The node rebuilds it once the disk has space for a copy of the state store and the log")
        } else if self.is_log_complete || self.has_snapshot || (self.has_source && self.has_failed) {
            if self.is_log_proved { Step::Restart } else { Step::ProveLog }
        } else if self.has_source {
            Step::Fetch
        } else if self.has_failed && self.has_other_members {
            Step::Wait(
                "The node stopped before it learned of a member with the writes that its log is missing. If another \
                 member is intact, stop the node, run `polyarch repair`, and start it",
            )
        } else {
            Step::Wait(
                "It cannot be rebuilt while no other member is known to have the writes that the log is missing. \
                 Do not restart the node before you have tried `polyarch backup`",
            )
        }
    }
}

impl StateRecovery {
    /// Must be called on a tokio runtime. `rebuilt` is the damage of a state store that this start has set aside.
    pub(super) fn new(
        settings: &NodeSettings,
        cluster_id: ClusterId,
        floor_bytes: u64,
        restart: RestartVotes,
        rebuilt: Option<String>,
    ) -> Self {
        let remedy = "The node has set it aside, and this alarm ends once the new state store has passed its check";
        Self {
            check: StateCheck::new(),
            directory: settings.config.data_dir.clone(),
            is_enabled: settings.cluster.auto_rebuild,
            may_free_log: !matches!(settings.config.storage.log_retention, LogRetention::All),
            floor_bytes,
            restart,
            is_requested: false,
            damage: None,
            alarm: rebuilt.map(|reason| Event::StateDamaged { reason, remedy: remedy.to_owned() }),
            reviewed: None,
            source: None,
            is_source_linked: false,
            log_proof: LogProof::default(),
            replacement: Replacement::new(cluster_id),
            reload: RootReload::new(settings.config.data_dir.clone(), cluster_id, floor_bytes),
        }
    }

    pub(super) fn alarm(&self, committer: &Committer) -> Option<Event> {
        if self.damage.is_none() && committer.replica.awaits_own_writes() {
            let reason = "the state store was damaged, and is being rebuilt".to_owned();
            return Some(Event::StateDamaged { reason, remedy: OWN_WRITES_MISSING.to_owned() });
        }
        self.alarm.clone()
    }

    /// Call it after each heartbeat. The feed that follows a first heartbeat can meet damage before the next tick.
    pub(super) fn note_heartbeat(&mut self, committer: &Committer, links: &LinkTable) {
        if self.source.is_none() {
            self.note_source(committer, links);
        }
    }

    /// Call it before the driver can wait for a rewrite, and while one runs. A pass would keep the old state store on the
    /// disk, and the rewrite checks all records itself.
    pub(super) fn postpone_check(&mut self) {
        self.check.postpone();
    }

    pub(super) fn tick(&mut self, committer: &mut Committer, links: &LinkTable) {
        self.note_source(committer, links);
        if self.reviewed.is_some_and(|reviewed| reviewed.elapsed() < REVIEW_EVERY) {
            return;
        }
        self.reviewed = Some(Instant::now());
        if self.damage.is_none() && self.reload.advance(committer, links) {
            return self.restart.cast(&self.directory, true);
        }
        if self.damage.is_none() {
            self.damage = self.find_damage(committer);
        }
        let Some(reason) = self.damage.clone() else { return };
        self.check.stop();
        self.reload.discard();
        self.release_history(committer);
        let step = self.decide(committer, &reason);
        let alarm = Event::StateDamaged { reason, remedy: step.remedy().to_owned() };
        if self.alarm.as_ref() != Some(&alarm) {
            committer.events.log(&alarm);
            self.alarm = Some(alarm);
        }
        self.restart.cast(&self.directory, step == Step::Restart);
        match step {
            Step::ProveLog => self.log_proof.begin(committer),
            Step::Fetch => {
                let donors = donors(committer, links, &self.unlogged(committer));
                self.replacement.fetch(&self.directory, self.floor_bytes, &donors);
            }
            Step::Restart | Step::Wait(_) => {}
        }
        if self.needs_log() {
            committer.replica.storage_mut().set_history_end(LogPosition::default());
        }
    }

    /// Removes the log that the source has too, if the rebuild needs its space. The rebuild would set that log aside.
    fn release_history(&mut self, committer: &mut Committer) {
        if !self.may_free_log || self.needs_log() || !self.facts(committer).may_release_history() {
            return;
        }
        let Some((_, applied)) = self.source.as_ref().filter(|_| self.is_source_linked) else { return };
        let store = committer.replica.storage_mut();
        let usage = DiskUsage::of(&self.directory);
        // A failed state store does not report its size.
        let needed_bytes = store.rebuild_bytes().max(usage.state_bytes / 2 * 5) + usage.log_bytes + self.floor_bytes;
        let source_has = |heads: &ChainHeads| applied.includes_all(heads.applied());
        let floor = store.log_reader().last_mark(&source_has).map_or_else(LogPosition::default, |mark| mark.position);
        if usage.free_bytes.is_some_and(|free_bytes| free_bytes < needed_bytes)
            && let Err(error) = store.remove_log_for_rebuild(floor)
        {
            warn!(%error, "cannot remove the log's history for the rebuild; retrying");
        }
    }

    /// Whether the log is being read or a stored request relies on it. It must then not be pruned.
    pub(super) fn needs_log(&self) -> bool {
        self.is_requested || self.log_proof.is_running()
    }

    /// Brings the request up to date. Call it when the log no longer changes.
    pub(super) fn stop(mut self, committer: &Committer) {
        self.check.stop();
        self.replacement.stop();
        self.reload.stop();
        if let Some(reason) = self.damage.clone() {
            self.decide(committer, &reason);
            self.restart.withdraw(&self.directory);
        }
    }

    /// Determines the next step, and keeps a request on disk exactly while that is a restart.
    fn decide(&mut self, committer: &Committer, reason: &str) -> Step {
        let facts = self.facts(committer);
        let step = facts.step();
        let stored = if step == Step::Restart {
            let applied = committer.replica.durable_applied().clone();
            Rebuild::new(reason.to_owned(), !facts.is_log_complete, applied).request(&self.directory)
        } else if self.is_requested {
            Rebuild::withdraw(&self.directory)
        } else {
            return step;
        };
        // After an error, the request may or may not be on disk.
        self.is_requested = step == Step::Restart || stored.is_err();
        if let Err(error) = stored {
            error!(%error, "cannot update the request to rebuild the state store");
            return Step::Wait("Check the disk. The node cannot write its request to rebuild it");
        }
        step
    }

    /// Only a linked member's applied-set is current. One that is rebuilding too reports less than before.
    fn note_source(&mut self, committer: &Committer, links: &LinkTable) {
        if committer.failed {
            return;
        }
        self.is_source_linked = false;
        let replica = &committer.replica;
        let unlogged = self.unlogged(committer);
        for (server_id, _) in links.established(replica) {
            match replica.applied_of(server_id).filter(|applied| applied.includes_all(&unlogged)) {
                Some(applied) => {
                    self.source = Some((server_id, applied.into_owned()));
                    self.is_source_linked = true;
                    return;
                }
                None => _ = self.source.take_if(|(source, _)| *source == server_id),
            }
        }
    }

    /// The write sets that the log is missing, or may not be able to restore.
    fn unlogged(&mut self, committer: &Committer) -> AppliedSet {
        let mut unlogged = committer.replica.storage().unlogged();
        if let Some(unreadable) = self.log_proof.unreadable(committer) {
            unlogged.join(unreadable);
        }
        unlogged
    }

    fn find_damage(&mut self, committer: &Committer) -> Option<String> {
        let store = committer.replica.storage();
        // A state store that is still loading is about to be replaced.
        let finding = if committer.replica.is_loading() { None } else { self.check.tick(store) };
        match finding {
            Some(Finding::Damage(reason)) => return Some(reason),
            Some(Finding::Intact) if self.alarm.is_some() => {
                self.alarm = None;
                let directory = self.directory.display();
                info!(%directory, "the rebuilt state store is intact; state.damaged-N and log.damaged-N can be deleted");
            }
            Some(Finding::Intact) | None => {}
        }
        store.state_damage()
    }

    fn facts(&mut self, committer: &Committer) -> Facts {
        // First, so that `unlogged` includes the result.
        let is_log_proved = self.log_proof.unreadable(committer).is_some();
        let unlogged = self.unlogged(committer);
        let usage = DiskUsage::of(&self.directory);
        // A complete log is replayed in place.
        let salvage_bytes = if unlogged.is_empty() { 0 } else { usage.log_bytes };
        let needed_bytes = usage.state_bytes + salvage_bytes + self.floor_bytes;
        let members = committer.replica.catalog().present();
        Facts {
            is_enabled: self.is_enabled,
            earlier_stores: Rebuild::earlier_stores(&self.directory).unwrap_or(usize::MAX),
            has_space: usage.free_bytes.is_none_or(|free_bytes| free_bytes >= needed_bytes),
            is_log_complete: unlogged.is_empty(),
            is_log_proved,
            has_snapshot: self.replacement.has_all(&unlogged),
            has_source: self
                .source
                .as_ref()
                .is_some_and(|(id, has)| members.contains(id) && has.includes_all(&unlogged)),
            has_failed: committer.failed,
            has_other_members: members.len() > 1,
        }
    }
}

/// The linked members that have what the log is missing, by server id.
fn donors(committer: &Committer, links: &LinkTable, unlogged: &AppliedSet) -> Vec<(u32, Connection)> {
    let mut donors = links.established(&committer.replica);
    donors.retain(|(server_id, _)| {
        committer.replica.applied_of(*server_id).is_some_and(|has| has.includes_all(unlogged))
    });
    donors.sort_by_key(|(server_id, _)| *server_id);
    donors
}

#[cfg(test)]
mod tests {
    use super::*;

    const WITH_A_PEER: Facts = Facts {
        is_enabled: true,
        earlier_stores: 0,
        has_space: true,
        is_log_complete: false,
        is_log_proved: true,
        has_snapshot: false,
        has_source: true,
        has_failed: false,
        has_other_members: true,
    };

    #[test]
    fn a_node_that_works_restarts_only_with_all_data_on_its_own_disk() {
        assert_eq!(WITH_A_PEER.step(), Step::Fetch);
        assert_eq!(Facts { has_snapshot: true, is_log_proved: false, ..WITH_A_PEER }.step(), Step::ProveLog);
        assert_eq!(Facts { has_snapshot: true, has_source: false, ..WITH_A_PEER }.step(), Step::Restart);
        assert_eq!(Facts { is_log_complete: true, has_source: false, ..WITH_A_PEER }.step(), Step::Restart);
        assert!(matches!(Facts { has_source: false, ..WITH_A_PEER }.step(), Step::Wait(_)));
    }

    #[test]
    fn a_failed_node_restarts_only_if_a_member_has_its_data() {
        assert_eq!(Facts { has_failed: true, ..WITH_A_PEER }.step(), Step::Restart);
        let unlinked = Facts { has_failed: true, has_source: false, ..WITH_A_PEER };
        assert!(unlinked.step().remedy().contains("polyarch repair"));
        assert!(Facts { has_other_members: false, ..unlinked }.step().remedy().contains("polyarch backup"));
    }

    #[test]
    fn the_setting_a_failing_disk_and_a_full_disk_each_prevent_the_rebuild() {
        let ready = Facts { has_snapshot: true, ..WITH_A_PEER };
        let failing = Facts { earlier_stores: EARLIER_STORES_MAX, ..ready };
        for facts in [Facts { is_enabled: false, ..ready }, failing, Facts { has_space: false, ..ready }] {
            assert!(matches!(facts.step(), Step::Wait(_)), "{facts:?}");
        }
    }

    #[test]
    fn the_history_yields_only_to_a_rebuild_from_a_member() {
        let short = Facts { has_space: false, is_log_complete: true, ..WITH_A_PEER };
        assert!(WITH_A_PEER.may_release_history() && short.may_release_history());
        assert!(Facts { has_failed: true, ..short }.may_release_history());
        assert!(!Facts { has_source: false, ..short }.may_release_history());
        assert!(!Facts { has_space: true, ..short }.may_release_history());
        assert!(!Facts { is_enabled: false, ..short }.may_release_history());
    }
}
