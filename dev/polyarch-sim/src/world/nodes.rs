//! Drives the processes: the loop of the real driver, divided into events.

use std::collections::BTreeSet;

use polyarch_crdt::{AppliedSet, Dot, seeded_bug};
use polyarch_model::api::ClientResponse;
use polyarch_model::cluster::bases::BasedSet;
use polyarch_model::cluster::catalog::{MemberStatus, topology_key};
use polyarch_model::cluster::level::Level;
use polyarch_model::limits::Limits;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::storage::{LogPosition, LogSource, Storage};
use polyarch_protocol::call::CallBody;
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{CoordinationConfig, Durability, Input, LinkId, Output, ReplicaConfig, Timings};
use polyarch_store::{CheckpointConfig, StoreConfig};

use super::coordination::CONNECTION;
use super::faults::End;
use super::network::Parcel;
use super::ownership::CONNECTIONS;
use super::{CLUSTER, Event, KEYSPACES, Phase, World};
use crate::coordination::Outcome;
use crate::evidence::Evidence;
use crate::fault::Fault;
use crate::history::Intent;
use crate::invariants::lost_own_is_told::Reported;
use crate::invariants::{
    Checked, Violation, applied_once_and_in_order, base_is_applied, drained_takes_no_writes, full_disk_is_survived,
    log_stays_while_a_member_lacks_it, no_alarm_without_cause, node_always_starts, nothing_leaves_before_durable,
    register_shows_unsuperseded, stamps_follow_causality, writes_wait_for_nobody,
};
use crate::node::{Process, Serving};
use crate::registers::{FieldKey, Seen, Written, shown_of};
use crate::scenario::LogRemoval;

/// The connection of the administrator, who creates the keyspaces.
pub(super) const ADMIN: u64 = u64::MAX;

impl World {
    pub(super) fn start(&mut self, at: usize) -> Checked {
        if self.nodes[at].process.is_some() || !self.is_in_use(at) {
            return Ok(());
        }
        self.note_destroyed();
        let server_id = self.nodes[at].server_id;
        let boot_id = (u128::from(self.rng.bits()) << 64) | u128::from(self.rng.bits());
        let config = self.replica_config(at, boot_id);
        let store = self.store_config();
        if let Some(changes) = self.armed[at].in_recovery.take() {
            self.nodes[at].devices.files().stop_after(changes);
            self.armed[at].power_cut = true;
        }
        let now = self.nodes[at].now(self.now_us);
        match self.nodes[at].start(config, &store, now) {
            Ok(state) => self.note(format_args!("node {server_id} starts, its state: {state:?}")),
            Err(error) if self.armed[at].power_cut => {
                self.note(format_args!("node {server_id} loses power while it starts: {error}"));
                self.power_fails_within(at, Fault::PowerCutInRecovery);
                return self.stop(at, End::PowerCut);
            }
            Err(error) if self.evidence[at].may_refuse() => {
                self.note(format_args!("node {server_id} does not start: {error}"));
                self.schedule_recovery(at);
                return Ok(());
            }
            Err(error) => return Err(node_always_starts::violation(server_id, &error.to_string())),
        }
        self.report.starts += 1;
        self.reported[at] = Reported::default();
        self.note_late_join(at);
        let Some(process) = &self.nodes[at].process else { return Ok(()) };
        let heads = process.replica.frontier().heads.clone();
        let recovered = Seen::from(heads.applied());
        if self.history.node(at).is_adopting() {
            // The installation may have completed without being observed.
            self.evidence[at].is_cut_off = true;
            self.armed[at].has_rolled_back = true;
        }
        self.note_damaged_end(at, &recovered)?;
        self.evidence[at].recovered(|dot| recovered.includes(dot));
        let looked = self.history.recovered(at, server_id, self.scenario.durability[at], &heads);
        self.observe_start(at, now);
        self.drains[at] = None;
        self.note_drain(at);
        let looked = looked.and_then(|()| self.check_digest(at)).and_then(|()| self.inspect(at));
        self.unless_history_only(looked)?;
        let boot = self.nodes[at].boot;
        if at == 0 && !self.is_founded && heads.applied().is_empty() {
            let key = self.cluster_key.clone();
            self.push_input(at, Input::Found(key, Level::NEWEST), None);
        }
        self.find_snapshot(at);
        self.note_ownership_start(at);
        self.find_salvage(at)?;
        self.operator_verifies(at);
        let tick_us = self.rng.below(100_000);
        self.after(tick_us, Event::Tick { at, boot });
        let gap_us = self.between(self.scenario.checkpoint_gap_us);
        self.after(gap_us, Event::Checkpoint { at, boot });
        self.schedule_inspection(at, boot);
        if std::mem::take(&mut self.armed[at].soon_after_start) {
            let delay_us = self.between((1_000, 600_000));
            self.after(delay_us, Event::Stop { at, boot, how: End::PowerCut });
        }
        Ok(())
    }

    fn note_late_join(&mut self, at: usize) {
        let is_late = self.scenario.joins_late_us.is_some() && at + 1 == self.members();
        if is_late && self.nodes[at].boot == 1 {
            let held = (0..at).map(|other| self.history.node(other).order().len()).max().unwrap_or(0);
            self.report.joined_after = held;
            self.trace.note(self.now_us, format_args!("node {} joins late, after {held} write sets", at + 1));
        }
    }

    fn replica_config(&self, at: usize, boot_id: u128) -> ReplicaConfig {
        ReplicaConfig {
            server_id: self.nodes[at].server_id,
            boot_id,
            cluster_id: CLUSTER,
            name: format!("node-{}", self.nodes[at].server_id),
            addresses: vec![format!("node-{}:7400", self.nodes[at].server_id)],
            durability: self.scenario.durability[at],
            limits: Limits {
                feed_group_bytes: self.scenario.feed_group_bytes,
                feed_waiting_bytes_max: self.scenario.feed_waiting_bytes,
                base_epochs_min: self.scenario.base_epochs_min,
                ..Limits::default()
            },
            timings: Timings { progress_interval_ms: self.scenario.progress_interval_ms, ..Timings::default() },
            conflicts_per_million_max: 1_000,
            merge_rules: Vec::new(),
            coordination: match (&self.scenario.coordination, &self.scenario.ownership) {
                (Some(settings), _) => settings.config.clone(),
                (_, Some(settings)) => self.with_confirmation(at, &settings.config),
                _ if self.has_bad_days => {
                    CoordinationConfig { confirms_early: true, corrects_time: true, ..Default::default() }
                }
                _ if self.hubs.is_some() => CoordinationConfig { confirms_early: true, ..Default::default() },
                _ if let Some(config) = &self.scenario.rules => config.clone(),
                _ => self.scenario.redis.as_ref().map(|settings| settings.config.clone()).unwrap_or_default(),
            },
        }
    }

    pub(super) fn store_config(&self) -> StoreConfig {
        let mut config = StoreConfig {
            checkpoint: CheckpointConfig { retry_log_bytes: 0, ..CheckpointConfig::default() },
            ..StoreConfig::default()
        };
        config.log.segment_bytes = self.scenario.segment_bytes;
        config.log.allocate_bytes = 4_096;
        config.log.tail_bytes_max = self.scenario.tail_bytes;
        config.log.mark_bytes = self.scenario.mark_bytes;
        config.log.marks_max = 4;
        crate::bugs::switch_in_store(&mut config);
        config
    }

    /// Puts an input in a process's queue.
    pub(super) fn push_input(&mut self, at: usize, input: Input, intent: Option<Intent>) {
        let boot = self.nodes[at].boot;
        let Some(process) = self.nodes[at].process.as_mut() else { return };
        let is_first = process.inputs.is_empty() && !process.is_syncing;
        process.inputs.push_back((input, intent));
        if is_first {
            let delay_us = self.rng.below(200);
            self.after(delay_us, Event::Wake { at, boot });
        }
    }

    pub(super) fn wake(&mut self, at: usize, boot: u64) -> Checked {
        if let Some(left_us) = self.pause_left(at).or(self.work_left(at)) {
            self.after(left_us, Event::Wake { at, boot });
            return Ok(());
        }
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        if process.is_syncing {
            return Ok(());
        }
        let taken = (process.inputs.len() as u64).min(1 + self.rng.below(self.scenario.inputs_max));
        for _ in 0..taken {
            let next = self.nodes[at].process_of(boot).and_then(|process| process.inputs.pop_front());
            if let Some((input, intent)) = next {
                self.handle(at, input, intent.as_ref())?;
            }
        }
        self.after_handling(at, boot)
    }

    /// Publishes, performs and syncs the handled inputs, as far as that is due.
    pub(super) fn after_handling(&mut self, at: usize, boot: u64) -> Checked {
        if self.scenario.durability[at] == Durability::Interval {
            self.publish_staged(at)?;
        }
        // Before the sync, only outputs that need no sync are available.
        self.perform(at)?;
        self.continue_snapshots(at)?;
        self.sync_or_continue(at, boot);
        Ok(())
    }

    /// Starts the sync that is due, or handles the input that has arrived since.
    fn sync_or_continue(&mut self, at: usize, boot: u64) {
        let now_us = self.now_us;
        let Some(process) = self.nodes[at].process_of(boot) else { return };
        let needs_sync = process.is_staged() && !process.has_failed;
        let has_inputs = !process.inputs.is_empty();
        if needs_sync && (process.sync_due_us <= now_us || process.replica.is_sync_requested()) {
            process.is_syncing = true;
            let delay_us = self.between(self.scenario.sync_us);
            return self.after(delay_us, Event::Synced { at, boot });
        }
        let due_us = process.sync_due_us;
        if needs_sync {
            self.after(due_us - now_us, Event::Wake { at, boot });
        }
        if has_inputs {
            self.after(1, Event::Wake { at, boot });
        }
    }

    /// Publishes the staged records to this node's clients, as happens after each group under interval durability.
    fn publish_staged(&mut self, at: usize) -> Checked {
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        if !process.is_staged() || process.has_failed || process.replica.has_failed() {
            return Ok(());
        }
        process.replica.storage_mut().store.publish_staged();
        process.published_end = process.replica.storage().staged_end();
        process.published = process.replica.frontier().heads.applied().clone();
        process.catalog = process.replica.catalog().clone();
        self.history.published(at);
        self.serve_waiting(at)
    }

    pub(super) fn sync_done(&mut self, at: usize, boot: u64) -> Checked {
        if let Some(left_us) = self.pause_left(at).or_else(|| self.hang(at)) {
            self.after(left_us, Event::Synced { at, boot });
            return Ok(());
        }
        let sync_due_us = match self.scenario.durability[at] {
            Durability::Sync => 0,
            Durability::Interval => self.now_us + self.scenario.sync_interval_us,
        };
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        process.is_syncing = false;
        process.sync_due_us = sync_due_us;
        let synced = process.replica.storage_mut().store.sync();
        match synced {
            Ok(end) => {
                (process.durable_end, process.published_end) = (end, end);
                self.meter_synced(at);
                self.history.synced(at);
                self.history.published(at);
                self.handle(at, Input::Durable(end), None)?;
                if let Some(process) = self.nodes[at].process_of(boot) {
                    process.published = process.replica.durable_applied().clone();
                    process.catalog = process.replica.catalog().clone();
                    self.unless_history_only(self.check_published(at))?;
                }
            }
            Err(_) if self.armed[at].power_cut => return self.stop(at, End::PowerCut),
            Err(error) => {
                process.has_failed = true;
                self.handle(at, Input::StorageFailed(error.to_string()), None)?;
            }
        }
        self.perform(at)?;
        self.continue_snapshots(at)?;
        self.begin_due_checkpoint(at, boot);
        self.serve_waiting(at)?;
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        if !process.inputs.is_empty() {
            self.after(1, Event::Wake { at, boot });
        }
        Ok(())
    }

    pub(super) fn pause_left(&self, at: usize) -> Option<u64> {
        let left_us = self.nodes[at].paused_until_us.saturating_sub(self.now_us);
        (left_us > 0).then_some(left_us)
    }

    pub(super) fn tick(&mut self, at: usize, boot: u64) -> Checked {
        let mono_ms = self.nodes[at].mono_ms(self.now_us);
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        // The previous tick may have been handled a few microseconds late.
        let is_due = process.replica.tick_due_ms() <= mono_ms + 1;
        self.after(100_000, Event::Tick { at, boot });
        if self.pause_left(at).is_none() {
            if is_due {
                self.push_tick(at);
            }
            self.remove_log(at)?;
            self.dial(at);
            self.serve_waiting(at)?;
        }
        Ok(())
    }

    /// Removes what every member has, as the real driver does, once all have joined.
    fn remove_log(&mut self, at: usize) -> Checked {
        let nodes = self.members();
        let server_id = self.nodes[at].server_id;
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        let is_complete = process.replica.catalog().members().count() == nodes;
        let removes = match self.scenario.log_removal {
            LogRemoval::Nothing => false,
            LogRemoval::WhatAllHave => is_complete,
            LogRemoval::Cuts => true,
        };
        if !removes || process.has_failed {
            return Ok(());
        }
        let mark = process.log.last_mark(&|heads: &ChainHeads| process.replica.all_members_have(heads.applied()));
        let Some(mark) = mark else { return Ok(()) };
        let removed = removed(process, mark.position, &mut self.evidence[at]);
        if removed.is_empty() {
            return Ok(());
        }
        let linked: BTreeSet<usize> = process.links.values().map(|end| end.peer).collect();
        self.evidence[at].removed(&removed);
        self.report.segments_removed += removed.len();
        if linked.len() + 1 < nodes {
            self.report.segments_removed_from_afar += removed.len();
        }
        self.note(format_args!("node {server_id} removes log segments {removed:?}"));
        self.note_durable();
        let members = (1..=nodes as u32).filter(|member| self.counts_for_log(at, *member));
        // After the loss of a disk, a member may be missing write sets that it once had.
        let disks = members.map(|member| match self.scenario.log_removal {
            LogRemoval::Cuts => (member, &self.ever_durable[member as usize - 1]),
            _ => (member, self.history.node(member as usize - 1).durable().seen()),
        });
        self.unless_history_only(log_stays_while_a_member_lacks_it::check(server_id, mark.heads.applied(), disks))
    }

    /// Whether a node knows a member that is not removed. No log is kept for a member that has yet to join.
    fn counts_for_log(&self, at: usize, member: u32) -> bool {
        let status = self.history.node(at).member_status(member);
        status.is_some_and(|status| status != MemberStatus::Removed)
    }

    /// Deletes all log that the store does not need, as a size limit does. Returns whether any segment was deleted.
    pub(super) fn cut_log(&mut self, at: usize) -> bool {
        let Some(process) = self.nodes[at].process.as_mut().filter(|process| !process.has_failed) else {
            return false;
        };
        let end = process.durable_end;
        let removed = removed(process, end, &mut self.evidence[at]);
        if !removed.is_empty() {
            self.evidence[at].removed(&removed);
            self.report.segments_cut += removed.len();
            self.note(format_args!("node {} cuts log segments {removed:?}", at + 1));
        }
        !removed.is_empty()
    }

    /// Passes one input to the replica, which may detect that the power has failed.
    pub(super) fn handle(&mut self, at: usize, input: Input, intent: Option<&Intent>) -> Checked {
        self.handle_and_check(at, input, intent)?;
        let has_failed = self.nodes[at].process.as_ref().is_some_and(|process| process.replica.has_failed());
        match has_failed && self.armed[at].power_cut {
            true => self.stop(at, End::PowerCut),
            false => Ok(()),
        }
    }

    /// Passes one input to the replica, and checks its effects.
    fn handle_and_check(&mut self, at: usize, input: Input, intent: Option<&Intent>) -> Checked {
        if matches!(input, Input::Tick | Input::Message(_, PeerMessage::Hello(_))) {
            self.note_round_trips(at);
        }
        let now = self.nodes[at].now(self.now_us);
        let before = self.observe_input(at, &input, now);
        self.observe_ownership_input(at, Some(&input));
        let redis_before = self.observe_redis_input(at, &input, now.wall_ms);
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        if let Input::Edit(tag, ..) = &input
            && tag.connection < self.clients.len() as u64
        {
            process.unanswered.insert(*tag);
        }
        let fetched_from = process.replica.fetches_snapshot_from();
        let is_tick = matches!(input, Input::Tick);
        let plans_before = process.replica.feed_plans();
        process.replica.handle(input, now);
        let plans = process.replica.feed_plans() - plans_before;
        let begins = process.replica.fetches_snapshot_from().filter(|_| fetched_from.is_none());
        self.charge_input(at, plans, is_tick);
        let looked = self.note_appended(at, intent);
        self.observe_ownership_input(at, None);
        redis_before.into_iter().for_each(|before| self.observe_redis_writes(at, &before));
        let looked = looked.and_then(|()| self.check_indexes(at));
        let looked = looked.and_then(|()| self.observe_restart(at));
        let looked = looked.and_then(|()| begins.map_or(Ok(()), |donor| self.check_fetch(at, donor)));
        let looked = looked.and_then(|()| before.map_or(Ok(()), |before| self.observe_effects(at, before)));
        self.unless_history_only(looked)
    }

    /// Checks the write sets that the replica appended to its log.
    pub(super) fn note_appended(&mut self, at: usize, intent: Option<&Intent>) -> Checked {
        let server_id = self.nodes[at].server_id;
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        let appended = std::mem::take(&mut process.replica.storage_mut().appended);
        if appended.is_empty() {
            return Ok(());
        }
        let synced = process.durable_end;
        let mut changed = BTreeSet::new();
        for (bytes, end) in &appended {
            let own_before = self.history.node(at).own().len();
            let written = self.history.appended(at, server_id, bytes, intent)?;
            self.check_stamp(at, &written)?;
            self.check_handover(at, &written)?;
            if let Some(removed) = &self.operators.removed {
                removed.check(server_id, written.dot)?;
            }
            if intent.is_some() {
                self.meter_written(written.dot, bytes.len());
            }
            if written.dot.origin.server_id == server_id && !self.history.node(at).just_wrote(written.dot) {
                self.note_own_came(at, written.dot);
            }
            self.evidence[at].appended(written.dot, bytes.len(), *end, synced);
            changed.extend(written.changes.iter().map(|change| change.place.clone()));
            self.trace.note(self.now_us, format_args!("node {server_id} applies {}", written.dot));
            if self.scenario.ownership.is_some() && self.history.node(at).own().len() > own_before {
                self.observe_ownership_write(written)?;
            }
        }
        if changed.iter().any(|place| place.key.keyspace() == KeyspaceId::SYSTEM) {
            self.note_drain(at);
        }
        if intent.is_some() {
            drained_takes_no_writes::check(server_id, self.history.node(at).member_status(server_id))?;
            self.check_twins(at)?;
        }
        let staged = self.history.node(at).staged();
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        let frontier = Seen::from(process.replica.frontier().heads.applied());
        if frontier != *staged.seen() && !process.has_failed {
            let what = format!("node {server_id} says it applied {frontier:?}, its log was given {:?}", staged.seen());
            return Err(Violation::new(applied_once_and_in_order::NAME, what));
        }
        if let Some(base) = process.replica.catalog().bases().newest() {
            base_is_applied::check(server_id, staged.seen(), base)?;
        }
        for place in changed {
            use polyarch_model::storage::Records;
            // Use the access path through which the code under test changes a record, not the one for lookups.
            let record = process.replica.storage_mut().record_mut(&place.key);
            let record =
                record.map_err(|error| Violation::new(register_shows_unsuperseded::NAME, error.to_string()))?;
            let shown = shown_of(record, &place.field);
            register_shows_unsuperseded::check(server_id, "staged", &place, &shown, &staged.live(&place))?;
        }
        self.check_digest(at)
    }

    /// Checks the timestamp of a write set that the node has just written itself.
    fn check_stamp(&self, at: usize, written: &Written) -> Checked {
        let (history, node) = (self.history.node(at), &self.nodes[at]);
        if !history.just_wrote(written.dot) {
            return Ok(());
        }
        let applied =
            history.order().iter().filter(|other| other.dot != written.dot).map(|other| (other.dot, other.hlc));
        let ahead_max_ms = 2 * Timings::default().clock_offset_max_ms;
        // Such a node can have the time of another.
        let sources = if self.has_bad_days { &self.nodes[..] } else { std::slice::from_ref(node) };
        let least_ms = sources.iter().map(|node| node.clock.least_ms).min().unwrap_or(0);
        let merged_max_ms = least_ms.saturating_add(ahead_max_ms);
        stamps_follow_causality::check(written.dot, written.hlc, applied, merged_max_ms)
    }

    /// Records the arrival of a write set of the node's own server that this process did not write.
    pub(super) fn note_own_came(&mut self, at: usize, dot: Dot) {
        let has_twin = self.clones.ever.contains(&self.member_of(at));
        match has_twin || self.evidence[at].waiting().contains_key(&dot) {
            true => self.reported[at].salvaged(dot),
            false => self.reported[at].came(dot),
        }
    }

    pub(super) fn check_digest(&mut self, at: usize) -> Checked {
        let Some(process) = &self.nodes[at].process else { return Ok(()) };
        let digest = process.replica.frontier().digest.total();
        self.digests.check(self.nodes[at].server_id, self.history.node(at).staged().seen(), digest)
    }

    /// Checks that exactly the synced write sets are published.
    pub(super) fn check_published(&self, at: usize) -> Checked {
        let node = &self.nodes[at];
        let Some(process) = &node.process else { return Ok(()) };
        let published = Seen::from(&process.published);
        let durable = self.history.node(at).durable().seen();
        match published == *durable {
            true => Ok(()),
            false => Err(Violation::new(
                nothing_leaves_before_durable::NAME,
                format!("node {} calls {published:?} durable, it synced {durable:?}", node.server_id),
            )),
        }
    }

    /// Performs the replica's outputs.
    pub(super) fn perform(&mut self, at: usize) -> Checked {
        loop {
            let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
            let durable_end = process.durable_end;
            match process.replica.poll_output(durable_end) {
                Some(output) => self.perform_one(at, output)?,
                None => {
                    // Outputs that wait for a sync come later.
                    if !process.is_staged() || self.scenario.durability[at] == Durability::Interval {
                        self.reported[at].note_outputs_read();
                    }
                    return self.unless_history_only(self.check_answered(at));
                }
            }
        }
    }

    /// Checks the pending writes after all available outputs were performed.
    fn check_answered(&self, at: usize) -> Checked {
        let Some(process) = &self.nodes[at].process else { return Ok(()) };
        let (server_id, durability) = (self.nodes[at].server_id, self.scenario.durability[at]);
        writes_wait_for_nobody::check(server_id, durability, process.is_staged(), &process.unanswered)
    }

    fn perform_one(&mut self, at: usize, output: Output) -> Checked {
        let server_id = self.nodes[at].server_id;
        match output {
            Output::Answer(tag, result) => {
                if let Some(process) = self.nodes[at].process.as_mut() {
                    process.unanswered.remove(&tag);
                }
                if tag.connection == ADMIN {
                    self.operators.answered = Some(result.map(|_| ()));
                } else if tag.connection == CONNECTION {
                    let response = ClientResponse { id: tag.request, result };
                    self.check_leaving_answer(at, &response)?;
                    self.observe_answer(at, response.id, &response.result)?;
                } else if tag.connection == super::redis::CONNECTION {
                    self.observe_redis_answer(tag.request, &result)?;
                } else if tag.connection == super::rules::CONNECTION {
                    self.observe_rules_answer(tag, &result);
                } else if CONNECTIONS.contains(&tag.connection) {
                    self.observe_ownership_answer(at, &ClientResponse { id: tag.request, result })?;
                } else {
                    let response = ClientResponse { id: tag.request, result };
                    self.unless_history_only(self.check_leaving_answer(at, &response))?;
                    self.answer(tag, &response);
                }
            }
            Output::Send(link, message) => {
                self.unless_history_only(self.check_leaving_message(at, &message))?;
                self.note_sent(server_id, link, &message);
                self.note_refusal(at, link, &message);
                let frame = message.encode().into();
                self.meter_control(&frame);
                self.send(at, link.0, Parcel::Control(frame));
            }
            Output::Serve(link, feed) => {
                let boot = self.nodes[at].boot;
                if let Some(bottleneck) = self.bottleneck_from(at, link.0) {
                    bottleneck.reset_feed();
                }
                if let Some(end) = self.end(at, link.0) {
                    end.streams += 1;
                    end.serving = Some(Serving { feed, stream: end.streams, sent: Seen::default(), in_flight: 0 });
                    let delay_us = self.rng.below(2_000);
                    self.after(delay_us, Event::PollFeed { at, boot, link: link.0 });
                }
            }
            Output::ServeMore(link, extension) => {
                if let Some(serving) = self.end(at, link.0).and_then(|end| end.serving.as_mut()) {
                    serving.feed.extend(extension);
                }
            }
            Output::FeedMore(link) => {
                let boot = self.nodes[at].boot;
                let delay_us = self.rng.below(3_000);
                self.after(delay_us, Event::PollFeed { at, boot, link: link.0 });
            }
            Output::GroupTaken(link) => {
                if let Some(stream) = self.end(at, link.0).and_then(|end| end.in_hand.pop_front()) {
                    self.send(at, link.0, Parcel::Taken { stream });
                    self.hand_over(at, link.0)?;
                }
            }
            Output::ScanBuckets(wanted) => {
                let keys = self.nodes[at].process.as_ref().and_then(|process| process.keys_of(wanted));
                self.push_input(at, Input::BucketsScanned(keys), None);
            }
            Output::Voter(_) => unreachable!("these scenarios start no Raft group"),
            Output::Scan(scan) => {
                if let Some(scanned) = self.nodes[at].process.as_ref().map(|process| process.scan(&scan)) {
                    self.push_input(at, Input::Scanned(scanned), None);
                }
            }
            Output::FetchSnapshot(link) => self.fetch_snapshot(at, link),
            Output::CloseLink(link, reason) => {
                self.note(format_args!("node {server_id} closes link {}: {reason}", link.0));
                self.close_link(at, link.0);
            }
            Output::Event(event) => {
                self.note(format_args!("node {server_id}: {event}"));
                let topology = FieldKey::system(&topology_key());
                let causes = no_alarm_without_cause::Causes {
                    topology_set_at_once: |dot| self.history.is_concurrent(dot, &topology),
                    was_removed: self.operators.ever_removed.contains(&server_id),
                    had_twin: !self.clones.ever.is_empty(),
                    clocks_may_seem_off: self.clocks_may_seem_off(),
                    disk_was_full: self.armed[at].disk_was_full,
                    logs_are_cut: self.scenario.log_removal == LogRemoval::Cuts
                        || self.report.segments_cut > 0
                        || self.was_damaged,
                };
                self.unless_history_only(no_alarm_without_cause::check(server_id, &event, &causes))?;
                match event {
                    polyarch_model::api::event::Event::DiskFull { .. } if std::mem::take(&mut self.armed[at].fills) => {
                        self.count_fault(Fault::DiskFull);
                    }
                    polyarch_model::api::event::Event::RelayPaused { .. } => self.has_bypassed = true,
                    polyarch_model::api::event::Event::StorageFailed { reason } => {
                        self.unless_history_only(full_disk_is_survived::check(
                            server_id,
                            self.armed[at].disk_fails,
                            &reason,
                        ))?;
                        self.operator_restarts(at);
                    }
                    polyarch_model::api::event::Event::OwnWritesLost { epochs, .. } => {
                        let is_written = |dot| self.history.is_written(dot);
                        let looked =
                            self.reported[at].lost(server_id, &epochs, self.images[at].was_set_back, is_written);
                        self.unless_history_only(looked)?;
                    }
                    polyarch_model::api::event::Event::LateWrite { .. } => self.count_outcome(Outcome::LateWrite),
                    polyarch_model::api::event::Event::SnapshotFailed { .. } => self.report.snapshots.failed += 1,
                    polyarch_model::api::event::Event::OwnWritesRegained { write_sets, .. } => {
                        let durable = self.history.node(at).durable().seen();
                        let looked = self.reported[at].regained(server_id, write_sets, durable);
                        self.unless_history_only(looked)?;
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Whether clocks may differ by more than the limit.
    fn clocks_may_seem_off(&self) -> bool {
        let faults = [Fault::ClockAhead, Fault::ClockBack, Fault::ClockStrobe, Fault::ClockFreeze];
        2 * self.scenario.clock_offset_ms + self.scenario.clock_step_ms > Timings::default().clock_offset_max_ms
            || self.has_bad_days
            || faults.iter().any(|fault| self.report.faults.contains_key(fault))
    }

    /// An operator reacts to the alarm by restarting the node, sometimes with a power cut.
    fn operator_restarts(&mut self, at: usize) {
        let boot = self.nodes[at].boot;
        if let Some(process) = self.nodes[at].process.as_mut() {
            process.has_failed = true;
        }
        let delay_us = self.between((1_000, 1_500_000));
        let how = if self.rng.chance(700) { End::Kill } else { End::PowerCut };
        self.armed[at].soon_after_start = how == End::Kill && self.rng.chance(600);
        self.after(delay_us, Event::Stop { at, boot, how });
    }

    pub(super) fn note_sent(&mut self, server_id: u32, link: LinkId, message: &PeerMessage) {
        match message {
            PeerMessage::Subscribe(s) => self.note(format_args!(
                "node {server_id} subscribes on link {} to {:?}",
                link.0,
                s.origins.iter().map(|(origin, head)| (*origin, head.seq)).collect::<Vec<_>>()
            )),
            PeerMessage::SubscribeMore(origins) => {
                self.note(format_args!("node {server_id} adds {origins:?} on link {}", link.0));
            }
            PeerMessage::Refuse(r) => {
                self.note(format_args!("node {server_id} refuses {} on link {}: {:?}", r.origin, link.0, r.reason));
            }
            PeerMessage::Hello(_)
            | PeerMessage::Heartbeat(_)
            | PeerMessage::LinkStates(_)
            | PeerMessage::Progress(_)
            | PeerMessage::PackedProgress(_)
            | PeerMessage::Twin(_)
            | PeerMessage::Removed(_)
            | PeerMessage::Digest(_)
            | PeerMessage::BucketKeys(_)
            | PeerMessage::Base(_)
            | PeerMessage::BasedHeartbeat(_)
            | PeerMessage::HeartbeatDelta(_)
            | PeerMessage::Returned(_)
            | PeerMessage::ClockProbe(_)
            | PeerMessage::ClockReply(_)
            | PeerMessage::Call(_) => {}
        }
    }

    fn check_leaving_message(&self, at: usize, message: &PeerMessage) -> Checked {
        let durable = self.history.node(at).durable().seen();
        let server_id = self.nodes[at].server_id;
        match message {
            PeerMessage::Heartbeat(heartbeat) => {
                nothing_leaves_before_durable::check(server_id, durable, heartbeat.applied.iter(), "a heartbeat")
            }
            PeerMessage::BasedHeartbeat(heartbeat) => {
                let applied = self.expanded(at, &heartbeat.applied);
                nothing_leaves_before_durable::check(server_id, durable, applied.iter(), "a heartbeat")
            }
            PeerMessage::HeartbeatDelta(delta) => {
                nothing_leaves_before_durable::check(server_id, durable, delta.advanced.iter(), "a heartbeat")
            }
            PeerMessage::Progress(entries) => {
                // The entries of other members are forwarded unchanged.
                let own = entries.iter().filter(|entry| entry.server_id == server_id);
                let own = own.flat_map(|entry| self.expanded(at, &entry.applied).iter().collect::<Vec<_>>());
                nothing_leaves_before_durable::check(server_id, durable, own, "its progress")
            }
            PeerMessage::PackedProgress(packed) => {
                let entries = packed.unpack().ok_or_else(|| Violation::new("messages_decode", "too much progress"))?;
                self.check_leaving_message(at, &PeerMessage::Progress(entries))
            }
            PeerMessage::Call(call) => {
                let named = match &call.body {
                    _ if call.from != server_id => None,
                    CallBody::Forward(_)
                    | CallBody::Forwarded(_)
                    | CallBody::Raft { .. }
                    | CallBody::Stalled(_)
                    | CallBody::Sentinel(_)
                    | CallBody::Script(_)
                    | CallBody::Inquiry(..)
                    | CallBody::Inquired(..)
                    | CallBody::ScriptMissing => None,
                    CallBody::Reach { set, .. } => Some(set),
                    CallBody::Reached(report) => report.as_ref().map(|report| &report.applied),
                };
                nothing_leaves_before_durable::check(
                    server_id,
                    durable,
                    named.iter().flat_map(|set| set.iter()),
                    "a call",
                )
            }
            PeerMessage::Base(name) => nothing_leaves_before_durable::check(server_id, durable, [*name], "a base"),
            PeerMessage::Subscribe(subscribe) => {
                let heads = subscribe.origins.iter().map(|(origin, head)| polyarch_crdt::Dot::new(*origin, head.seq));
                nothing_leaves_before_durable::check(server_id, durable, heads, "a subscription")
            }
            PeerMessage::Digest(digest) => {
                nothing_leaves_before_durable::check(server_id, durable, digest.applied.iter(), "a digest")
            }
            PeerMessage::BucketKeys(keys) => {
                nothing_leaves_before_durable::check(server_id, durable, keys.applied.iter(), "keys")
            }
            PeerMessage::Hello(_)
            | PeerMessage::SubscribeMore(_)
            | PeerMessage::Refuse(_)
            | PeerMessage::LinkStates(_)
            | PeerMessage::Twin(_)
            | PeerMessage::Removed(_)
            | PeerMessage::Returned(_)
            | PeerMessage::ClockProbe(_)
            | PeerMessage::ClockReply(_) => Ok(()),
        }
    }

    /// Expands a set that a node expressed relative to a base.
    fn expanded(&self, at: usize, based: &BasedSet) -> AppliedSet {
        let process = self.nodes[at].process.as_ref();
        process.map_or_else(AppliedSet::new, |process| based.known_by(process.replica.catalog().bases()))
    }

    pub(super) fn check_leaving_answer(&self, at: usize, response: &ClientResponse) -> Checked {
        let dot = match &response.result {
            Ok(polyarch_model::api::Response::Written(written)) => written.dot,
            _ => None,
        };
        let history = self.history.node(at);
        let has_failed = self.nodes[at].process.as_ref().is_some_and(|process| process.replica.has_failed());
        // Under interval durability, a node acknowledges what it has published, and after a failure what it would have
        // published.
        let known = match self.scenario.durability[at] {
            Durability::Sync => history.durable(),
            Durability::Interval if has_failed => history.staged(),
            Durability::Interval => history.published(),
        };
        nothing_leaves_before_durable::check(self.nodes[at].server_id, known.seen(), dot, "an ack")
    }

    pub(super) fn create_missing_keyspaces(&mut self) {
        let Some(process) = &self.nodes[0].process else { return };
        if process.replica.writes_refused().is_some() {
            return;
        }
        let catalog = process.replica.catalog().clone();
        for (name, kind) in KEYSPACES {
            if catalog.keyspace(name).is_none() {
                self.requests_made += 1;
                let tag = polyarch_protocol::RequestTag { connection: ADMIN, request: self.requests_made };
                self.push_input(0, Input::CreateKeyspace(tag, name.to_owned(), kind), None);
            }
        }
    }

    pub(super) fn begin_checkpoint(&mut self, at: usize, boot: u64) -> Checked {
        if self.nodes[at].process_of(boot).is_none() {
            return Ok(());
        }
        let gap_us = self.between(self.scenario.checkpoint_gap_us);
        self.after(gap_us, Event::Checkpoint { at, boot });
        if self.pause_left(at).is_some() {
            return Ok(());
        }
        if let Some(process) = self.nodes[at].process_of(boot) {
            process.is_checkpoint_due = true;
        }
        self.begin_due_checkpoint(at, boot);
        Ok(())
    }

    /// Begins a checkpoint if one is due and all is synced.
    pub(super) fn begin_due_checkpoint(&mut self, at: usize, boot: u64) {
        let Some(process) = self.nodes[at].process_of(boot) else { return };
        let is_staged = process.is_staged() && !seeded_bug("checkpoint-of-what-is-staged");
        if !process.is_checkpoint_due || is_staged || process.checkpoint.is_some() || process.has_failed {
            return;
        }
        if process.snapshots.awaits_adoption() {
            return;
        }
        process.is_checkpoint_due = false;
        let (storage, frontier) = process.replica.storage_and_frontier();
        process.checkpoint = storage.store.begin_checkpoint_now(frontier);
        if process.checkpoint.is_some() {
            let delay_us = self.between((100, 400_000));
            self.after(delay_us, Event::RunCheckpoint { at, boot });
        }
    }

    pub(super) fn run_checkpoint(&mut self, at: usize, boot: u64) -> Checked {
        let server_id = self.nodes[at].server_id;
        let dies = std::mem::take(&mut self.armed[at].in_checkpoint);
        let Some(job) = self.nodes[at].process_of(boot).and_then(|process| process.checkpoint.take()) else {
            return Ok(());
        };
        if dies {
            match self.rng.chance(700) {
                true => self.nodes[at].devices.state().fail_after(1),
                false => {
                    let changes = self.rng.below(6);
                    self.nodes[at].devices.files().stop_after(changes);
                }
            }
        }
        let done = job.run();
        if dies {
            self.note(format_args!("node {server_id} loses power in a checkpoint"));
            self.power_fails_within(at, Fault::PowerCutInCheckpoint);
            return self.stop(at, End::PowerCutInCheckpoint);
        }
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        match done {
            Ok(done) => {
                let summary = process.replica.storage_mut().store.finish_checkpoint(done);
                self.armed[at].has_rolled_back = false;
                self.evidence[at].checkpointed(summary.position);
                self.note(format_args!(
                    "node {server_id} has a checkpoint at {}, {} records",
                    summary.position, summary.records
                ));
            }
            Err(_) if self.armed[at].power_cut => return self.stop(at, End::PowerCut),
            Err(error) => self.note(format_args!("node {server_id}: {error}")),
        }
        self.continue_snapshots(at)
    }

    pub(super) fn is_settled_phase(&self) -> bool {
        matches!(self.phase, Phase::Liveness { .. } | Phase::Done)
    }
}

/// Removes segments of a log. A disk that fails here also fails the next sync, and may have deleted any of them.
fn removed(process: &mut Process, floor: LogPosition, evidence: &mut Evidence) -> Vec<u64> {
    let store = &mut process.replica.storage_mut().store;
    let numbers = store.segments().into_iter().map(|segment| segment.number);
    let may_go: Vec<u64> = numbers.filter(|number| *number < floor.segment).collect();
    store.remove_log_before(floor).unwrap_or_else(|_| {
        evidence.may_have_gone(&may_go);
        Vec::new()
    })
}
