//! The metadata of a node's state, and the application of a write set to it.

mod creation;

use std::collections::BTreeMap;

use polyarch_crdt::document::{self, sums};
use polyarch_crdt::{Dot, FieldChange, FieldPath, Hlc, Origin, Outcome, Sibling, about, marker, seeded_bug};
use polyarch_redis as redis;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::ledger::{self, AppliedChange, can_differ, is_element, outlived, scores};
use crate::limits::SIBLINGS_WARNING;
use crate::model::chain::ChainHeads;
use crate::model::digest::Digest;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::model::write_set::{Change, Dependencies, WriteSet};
use crate::storage::{Records, StorageError};

/// The metadata of a node's state: everything except the records.
///
/// The fields change together with each applied write set, whether it is local, from a peer, or replayed from the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frontier {
    /// Which write sets were applied, and each origin's chain hash.
    pub heads: ChainHeads,
    /// The fingerprint of all live siblings.
    pub digest: Digest,
    /// The greatest HLC timestamp among the applied write sets.
    pub hlc: Hlc,
    /// The newest applied epoch of each server.
    pub(crate) epochs: BTreeMap<u32, Origin>,
    /// The greatest applied HLC timestamp of each server, since its last reset.
    pub(crate) stamps: BTreeMap<u32, Hlc>,
}

/// The effects of applying a write set, for counters and events.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use]
pub struct ApplySummary {
    /// Fields that now hold values written concurrently.
    pub conflicts: usize,
    /// Those fields that are in client keyspaces. It is empty for most write sets, and then allocates nothing.
    pub contested: Vec<ContestedField>,
    /// Values that were superseded before they arrived.
    pub absorbed: usize,
    /// Whether a record of the system keyspace changed.
    pub system_changed: bool,
    /// A record in which a field has just reached the sibling warning threshold ([`SIBLINGS_WARNING`]).
    pub many_siblings: Option<RecordKey>,
}

impl ApplySummary {
    /// Counts a change that has added one of several `siblings`. Concurrent deletes agree, and are no values.
    fn note_siblings(&mut self, key: &RecordKey, change: &Change, siblings: &[Sibling]) {
        if !can_differ(change) {
            return;
        }
        let values = siblings.iter().filter(|sibling| !marker::is_marker(&sibling.value)).count();
        self.conflicts += usize::from(values > 0);
        if change.keyspace.is_of_clients() {
            self.contested.extend(ContestedField::of(key, change, siblings));
        }
        // Every member of a cluster can write the same system record, such as the level, without a link.
        if values == SIBLINGS_WARNING && !change.is_delete() && change.keyspace != KeyspaceId::SYSTEM {
            self.many_siblings = Some(key.clone());
        }
    }
}

/// A field to which a write set added a value without superseding all other values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContestedField {
    /// The record.
    pub key: RecordKey,
    /// The field.
    pub field: FieldPath,
    /// Whether the write set superseded any value of the field.
    pub replaces: bool,
    /// The HLC timestamp and dot of each sibling that differs from the new value. Empty if all are equal, which is
    /// benign.
    pub others: Vec<(Hlc, Dot)>,
}

impl ContestedField {
    /// `siblings` are the field's current values. Returns `None` for set elements, which have no values, and for the
    /// increments of a counter.
    fn of(key: &RecordKey, change: &Change, siblings: &[Sibling]) -> Option<Self> {
        let value = change.effect.value().filter(|_| can_differ(change))?;
        // Only a document has fields with names. The kind of the keyspace is not known here.
        let is_json = !change.field.as_str().is_empty();
        let is_same =
            |other: &[u8]| if is_json { document::is_same_text(other, value) } else { marker::agree(other, value) };
        let others = siblings.iter().filter(|sibling| !is_same(&sibling.value));
        let others: Vec<(Hlc, Dot)> = others.map(|sibling| (sibling.hlc, sibling.dot)).collect();
        (!others.is_empty() || !is_element(key, value)).then(|| Self {
            key: key.clone(),
            field: change.field.clone(),
            replaces: !change.supersedes.is_empty(),
            others,
        })
    }
}

impl Frontier {
    /// A frontier that learns the per-server timestamps from later write sets. Until then, only the overall greatest
    /// timestamp bounds those of a server.
    pub fn without_stamps(heads: ChainHeads, digest: Digest, hlc: Hlc, epochs: BTreeMap<u32, Origin>) -> Self {
        Self { heads, digest, hlc, epochs, stamps: BTreeMap::new() }
    }

    /// Applies a write set to `records` and adds it to the frontier. All paths use this: local writes, feeds, replay
    /// after a crash, and offline verification.
    ///
    /// # Errors
    /// When a record cannot be read. The write set may then be partly applied, so the caller must stop using both
    /// `records` and this frontier.
    ///
    /// # Panics
    /// When the write set is not the next of its origin.
    pub fn apply(
        &mut self,
        records: &mut impl Records,
        write_set: &WriteSet,
        bytes: &[u8],
    ) -> Result<ApplySummary, StorageError> {
        self.apply_with_quota(records, write_set, bytes, || true)
    }

    /// Like [`Frontier::apply`], but `keeps_lone_value` decides whether the ledger keeps each singly superseded
    /// sibling.
    pub fn apply_with_quota(
        &mut self,
        records: &mut impl Records,
        write_set: &WriteSet,
        bytes: &[u8],
        keeps_lone_value: impl FnMut() -> bool,
    ) -> Result<ApplySummary, StorageError> {
        let summary = if outlived::has_markers(&write_set.changes) {
            self.apply_beside_outlived(records, write_set, keeps_lone_value)?
        } else {
            self.apply_changes(records, write_set, keeps_lone_value)?
        };
        self.heads.extend(write_set.dot, bytes);
        self.hlc = self.hlc.max(write_set.hlc);
        let stamp = self.stamps.entry(write_set.dot.origin.server_id).or_default();
        *stamp = if write_set.resets_timestamps() { write_set.hlc } else { write_set.hlc.max(*stamp) };
        if let Dependencies::Whole { .. } = write_set.dependencies {
            self.epochs.insert(write_set.dot.origin.server_id, write_set.dot.origin);
        }
        Ok(summary)
    }

    /// Takes the outlived values out of their records while the changes are applied, so that none meets them.
    #[cold]
    fn apply_beside_outlived(
        &mut self,
        records: &mut impl Records,
        write_set: &WriteSet,
        keeps_lone_value: impl FnMut() -> bool,
    ) -> Result<ApplySummary, StorageError> {
        let WriteSet { dot, hlc, .. } = *write_set;
        let mut taken = Vec::new();
        for marked in outlived::marked(&write_set.changes) {
            let key = marked.marker.record_key();
            let record = records.record_mut(&key)?;
            // A dot that is not applied here has no value to take, and must not be absorbed.
            let held = record.siblings(&marked.path).iter().map(|sibling| sibling.dot);
            let dots: Vec<Dot> = held.filter(|dot| marked.marker.supersedes.contains(dot)).collect();
            let change = FieldChange { path: &marked.path, supersedes: &dots, put: None };
            let siblings = record.apply(dot, hlc, &change, self.heads.applied()).dropped;
            taken.push((key, marked, siblings));
        }
        let changes = outlived::without_outlived(&write_set.changes).into_owned();
        let rest = WriteSet { dot, hlc, dependencies: write_set.dependencies.clone(), changes };
        let summary = self.apply_changes(records, &rest, keeps_lone_value)?;
        for (key, marked, siblings) in &mut taken {
            for sibling in siblings.iter().filter(|sibling| marked.superseded.contains(&sibling.dot)) {
                self.digest.remove(key, &marked.path, sibling);
            }
            let staying = siblings.drain(..).filter(|sibling| !marked.superseded.contains(&sibling.dot));
            records.record_mut(key)?.add_siblings(&marked.path, staying);
        }
        // A renewal can make these records conflicts, and changes none of their values.
        taken.dedup_by(|one, next| one.0 == next.0);
        if records.ledger().is_some() {
            taken.iter().try_for_each(|(key, ..)| records.note_contested(key))?;
        }
        Ok(summary)
    }

    #[inline]
    fn apply_changes(
        &mut self,
        records: &mut impl Records,
        write_set: &WriteSet,
        mut keeps_lone_value: impl FnMut() -> bool,
    ) -> Result<ApplySummary, StorageError> {
        let (mut summary, mut in_conflict) = (ApplySummary::default(), SmallVec::<RecordKey, 1>::new());
        let mut settled_shapes = ledger::settled_shapes(&write_set.changes);
        settled_shapes.extend(ledger::remnants::marked(&write_set.changes));
        let mut previous: Option<RecordKey> = None;
        let mut changes = write_set.changes.iter().enumerate();
        while let Some((at, change)) = changes.next() {
            // The fields of a document share their key.
            let shared = previous.take().filter(|key| key.key() == change.key && key.keyspace() == change.keyspace);
            let is_first_of_record = shared.is_none();
            let key = &*previous.insert(shared.unwrap_or_else(|| change.record_key()));
            let record = records.record_mut(key)?;
            if is_first_of_record
                && record.is_empty()
                && let Some(created) = creation::new_document(write_set, at)
            {
                debug_assert!((2..=changes.len() + 1).contains(&created.fields().len()), "each field is one change");
                changes.nth(created.fields().len() - 2);
                self.digest.add_record(key, &created);
                *record = created;
                if let Some(notes) = records.ledger() {
                    notes.replaced.count(write_set.hlc, 0, false);
                }
                continue;
            }
            let field_change = change.as_field_change();
            // The writer of an `mv` value is no concern of the ledger or the counters.
            if change.field.as_str() == about::FIELD && change.keyspace.is_of_clients() {
                let outcome = record.apply(write_set.dot, write_set.hlc, &field_change, self.heads.applied());
                self.digest_change(key, &field_change, &outcome, write_set);
                continue;
            }
            let is_redis = change.keyspace.is_redis();
            let had_merged_scores = is_redis && redis::ScoreRule::of(record).is_some();
            let hid_increments = is_redis && redis::hides_increments(record);
            let increments = if hid_increments { redis::increments(record) } else { Vec::new() };
            let outcome = record.apply(write_set.dot, write_set.hlc, &field_change, self.heads.applied());
            let hides_increments = is_redis && redis::hides_increments(record);
            summary.conflicts += usize::from(hides_increments && !hid_increments && outcome.added);
            if outcome.is_conflict() && !scores::adds_merging(&write_set.changes[at..], write_set.dot, record) {
                summary.note_siblings(key, change, record.siblings(&change.field));
            }
            let meets_changes = !is_redis && sums::meets_changes(record, &change.field);
            let meets_shape = record.has_another_shape(&change.field);
            let meets_shape_of_others =
                meets_shape && record.has_another_shape_with(&change.field, |value| value.dot != write_set.dot);
            let left_alone = match !outcome.added && outcome.siblings == 1 && !outcome.dropped.is_empty() {
                true => record.siblings(&change.field).first().cloned(),
                false => None,
            };
            summary.absorbed += usize::from(outcome.absorbed);
            summary.system_changed |= change.keyspace == KeyspaceId::SYSTEM;
            self.digest_change(key, &field_change, &outcome, write_set);
            let applied_change = AppliedChange {
                key,
                write_set,
                change,
                outcome: &outcome,
                meets_shape,
                meets_shape_of_others,
                left_alone,
                overwrites_own: outcome.siblings > 1 && ledger::overwrites_own_value(&write_set.changes[at..], record),
                settles_shape: settled_shapes.contains(&at),
                increments: &increments,
                had_merged_scores,
                supersedes_merged_scores: is_redis && scores::supersedes_merged(&write_set.changes[at..]),
            };
            let has_increments = hid_increments || hides_increments || meets_changes;
            if records
                .ledger()
                .is_some_and(|notes| applied_change.write(notes, &mut keeps_lone_value) || has_increments)
                && in_conflict.last() != Some(key)
            {
                in_conflict.push(key.clone());
            }
        }
        // Once per record, not per change: a write may change thousands of fields of one document.
        for key in &in_conflict {
            records.note_contested(key)?;
        }
        Ok(summary)
    }

    /// The newest applied epoch of a server.
    pub fn newest_epoch(&self, server_id: u32) -> Option<Origin> {
        self.epochs.get(&server_id).copied()
    }

    /// The greatest HLC timestamp of a server's applied write sets; zero if there are none.
    pub fn greatest_stamp(&self, server_id: u32) -> Hlc {
        self.stamps.get(&server_id).copied().unwrap_or_default()
    }

    /// Whether the frontier was read from version 1, and nothing was applied since. Its records have no conflict
    /// ledger.
    pub fn is_of_version_1(&self) -> bool {
        self.stamps.is_empty() && !self.heads.applied().is_empty()
    }

    /// The greatest HLC timestamp of each server.
    pub fn stamps(&self) -> impl Iterator<Item = Hlc> + '_ {
        self.stamps.values().copied()
    }

    fn digest_change(&mut self, key: &RecordKey, change: &FieldChange<'_>, outcome: &Outcome, write_set: &WriteSet) {
        for sibling in &outcome.dropped {
            self.digest.remove(key, change.path, sibling);
        }
        let is_counted = outcome.added || (outcome.absorbed && seeded_bug("digest-counts-absorbed"));
        if let (true, Some(value)) = (is_counted, change.put) {
            let added = polyarch_crdt::Sibling { dot: write_set.dot, hlc: write_set.hlc, value: value.clone() };
            self.digest.add(key, change.path, &added);
        }
    }
}
