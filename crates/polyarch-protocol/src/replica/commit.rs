//! The commit path: appending write sets to the log, applying them, and tracking which are durable.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, seeded_bug};
use polyarch_model::api::event::Event;
use polyarch_model::cluster::certification::CERTIFIED_SERVER_ID;
use polyarch_model::frontier::ApplySummary;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::{LogPosition, Storage, StorageError};

use super::{Now, Replica};

/// The state that survives a power cut.
#[derive(Debug, Default)]
pub(super) struct Durable {
    pub(super) position: LogPosition,
    pub(super) applied: AppliedSet,
    /// The digest of `applied`; unknown while more is staged.
    pub(super) digest: Option<u128>,
    /// The staged write sets after this state, in order.
    pub(super) staged: VecDeque<(LogPosition, Dot)>,
}

impl<S: Storage> Replica<S> {
    /// Appends a write set to the log and applies it. This is the only way into the log.
    pub(super) fn commit(
        &mut self,
        write_set: &WriteSet,
        bytes: &Bytes,
        now: Now,
    ) -> Result<ApplySummary, StorageError> {
        debug_assert!(WriteSet::peek_dot(bytes).is_ok_and(|dot| dot == write_set.dot));
        self.storage.use_reserve(self.reserve_use(write_set));
        let end = self.storage.append(bytes, &self.frontier.heads)?;
        let announced = self.keys_to_announce(write_set, now);
        let keeps_lone_value = || self.conflicts.keeps_lone_value(now);
        let summary = self.frontier.apply_with_quota(&mut self.storage, write_set, bytes, keeps_lone_value)?;
        debug_assert!(self.frontier.heads.applied().includes(write_set.dot));
        // The indexes have followed this node's proposals and Redis transactions already.
        let is_indexed = self.indexes.is_ahead() || self.leading_origin() == Some(write_set.dot.origin);
        if !is_indexed && !seeded_bug("index-ignores-peers") {
            self.refresh_indexes(&write_set.changes);
        }
        debug_assert!(self.durable.staged.back().is_none_or(|(last, _)| *last < end), "`synced` relies on the order");
        self.durable.staged.push_back((end, write_set.dot));
        self.durable.digest = None;
        self.counters.conflicts += summary.conflicts as u64;
        self.counters.log_bytes += bytes.len() as u64;
        self.count_writes(write_set, &summary.contested);
        if !summary.contested.is_empty() {
            self.coordination.routing.count_conflicts(
                &self.catalog,
                write_set.dot.origin.server_id,
                &summary.contested,
            );
        }
        self.coordination.eviction.note_changes(&write_set.changes);
        self.coordination.sweep.forecasts.note_changes(&write_set.changes, summary.absorbed > 0);
        self.conflicts.note_settled(&write_set.changes, &self.catalog);
        if let Some(key) = summary.many_siblings.clone() {
            let name = self.catalog.keyspaces().find(|(id, ..)| *id == key.keyspace());
            let name = name.map_or_else(|| key.keyspace().to_string(), |(_, definition, _)| definition.name.clone());
            self.event(Event::ManySiblings {
                keyspace: name,
                key: String::from_utf8_lossy(&key.logical_key()).into_owned(),
            });
        }
        if summary.system_changed {
            let before = self.catalog.clone();
            self.membership.note_catalog_change(before.clone());
            self.catalog = Arc::new(self.catalog.reloaded(&self.storage.keyspace_records(KeyspaceId::SYSTEM)?));
            self.note_quiesces();
            self.watches.note_catalog(&before, &self.catalog);
            self.coordination.leader_watches().into_iter().for_each(|held| held.note_catalog(&before, &self.catalog));
        }
        self.watches.note_changes(&write_set.changes, &self.catalog);
        if let Some(keys) = announced {
            self.announce_keys(write_set, keys, now);
        }
        Ok(summary)
    }

    /// Commits a peer's write set, all of whose dependencies are applied.
    pub(super) fn commit_remote(&mut self, write_set: &WriteSet, bytes: &Bytes, now: Now) -> Result<(), StorageError> {
        if let Some(event) = self.writes.observe(write_set, &self.config, now) {
            self.event(event);
        }
        if write_set.dot.origin.server_id == CERTIFIED_SERVER_ID {
            self.check_certified_history(write_set);
        }
        let _ = self.commit(write_set, bytes, now)?;
        self.counters.received += 1;
        self.note_late_writes(write_set);
        self.coordination.sweep.note_receipts(write_set.changes.last());
        self.writes.note_applied(write_set.dot);
        Ok(())
    }

    pub(super) fn synced(&mut self, position: LogPosition) {
        let before = self.durable.position;
        self.durable.position = before.max(position);
        let mut origins = BTreeSet::new();
        while let Some((_, dot)) = self.durable.staged.pop_front_if(|(end, _)| *end <= position) {
            debug_assert!(self.frontier.heads.applied().includes(dot));
            self.peers.note_durable(dot, before);
            self.durable.applied.add(dot);
            origins.insert(dot.origin);
        }
        self.wake_feeds(&origins);
        self.follow_bases();
        if self.durable.staged.is_empty() {
            self.durable.digest = Some(self.frontier.digest.total());
        }
        self.counters.syncs += 1;
        self.outputs.is_sync_requested = false;
        self.note_sync_for_concerns();
    }
}
