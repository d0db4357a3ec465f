use std::collections::BTreeMap;

use polyarch_crdt::{Dot, FieldChange, FieldPath, Hlc, Origin, Outcome, Sibling, seeded_bug};
use polyarch_redis as redis;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::ledger::{self, Noted, can_differ, is_element};
use crate::limits::SIBLINGS_TOLD;
use crate::model::chain::ChainHeads;
use crate::model::digest::Digest;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::model::write_set::{Change, Dependencies, WriteSet};
use crate::storage::{Records, StorageError};

/// How far a node's state is: everything about it that is not records.
///
/// Kept together because it changes together: with each applied write set, whether it was written
/// here, came from a peer, or is replayed from the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frontier {
    /// Which write sets were applied, and each origin's chain hash.
    pub heads: ChainHeads,
    /// The fingerprint of all live siblings.
    pub digest: Digest,
    /// The greatest stamp among the applied write sets.
    pub hlc: Hlc,
    /// The newest epoch of each server, as far as applied.
    pub(crate) epochs: BTreeMap<u32, Origin>,
    /// The greatest stamp of each server, as far as applied.
    pub(crate) stamps: BTreeMap<u32, Hlc>,
}

/// A [`Frontier`] as checkpoints of version 1 hold it: without the stamps of each server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrontierV1 {
    heads: ChainHeads,
    digest: Digest,
    hlc: Hlc,
    epochs: BTreeMap<u32, Origin>,
}

impl From<FrontierV1> for Frontier {
    /// What it does not hold is learned as write sets come: until then a server's own stamps are
    /// only known to be no greater than the greatest of all.
    fn from(FrontierV1 { heads, digest, hlc, epochs }: FrontierV1) -> Self {
        Self { heads, digest, hlc, epochs, stamps: BTreeMap::new() }
    }
}

/// What applying a write set did, for whoever counts or listens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use]
pub struct ApplySummary {
    /// Fields that now hold values written concurrently.
    pub conflicts: usize,
    /// Those of them that are in keyspaces of clients: none for most write sets, which then takes no memory.
    pub contested: Vec<ContestedField>,
    /// Values that a write which saw them had superseded before they came.
    pub absorbed: usize,
    /// Whether a record of the system keyspace changed.
    pub system_changed: bool,
    /// A record of which a field has just got as many siblings as somebody should know of ([`SIBLINGS_TOLD`]).
    pub crowded: Option<RecordKey>,
}

/// A field that a write set gave a value beside others, which it did not replace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContestedField {
    /// The record.
    pub key: RecordKey,
    /// The field of it.
    pub field: FieldPath,
    /// Whether the write set replaced anything there.
    pub replaces: bool,
    /// The others that differ from it, each by its write set, with that one's stamp. None where all are the same: that
    /// is benign.
    pub others: Vec<(Hlc, Dot)>,
}

impl ContestedField {
    /// `siblings`: what the field has now. `None` of a set's elements, which have no values, and of parts of a counter.
    fn of(key: &RecordKey, change: &Change, siblings: &[Sibling]) -> Option<Self> {
        let value = change.effect.value().filter(|_| can_differ(change))?;
        let others = siblings.iter().filter(|sibling| sibling.value != *value);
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
    /// Applies a write set to `records` and takes it into the frontier. Every path ends here:
    /// local writes, feeds, replay after a crash, and offline verification.
    ///
    /// # Errors
    /// When a record cannot be read. Some changes may then be made and others not: the caller
    /// stops using both `records` and this frontier.
    ///
    /// # Panics
    /// When the write set is not the next of its origin.
    pub fn apply(
        &mut self,
        records: &mut impl Records,
        write_set: &WriteSet,
        bytes: &[u8],
    ) -> Result<ApplySummary, StorageError> {
        self.apply_sparing(records, write_set, bytes, || true)
    }

    /// The same, by one who is asked whether the ledger shall keep a value that is replaced alone while it has siblings.
    pub(crate) fn apply_sparing(
        &mut self,
        records: &mut impl Records,
        write_set: &WriteSet,
        bytes: &[u8],
        mut keeps_lone_value: impl FnMut() -> bool,
    ) -> Result<ApplySummary, StorageError> {
        let (mut summary, mut in_conflict) = (ApplySummary::default(), SmallVec::<[RecordKey; 1]>::new());
        let settled_shapes = ledger::settled_shapes(&write_set.changes);
        for (at, change) in write_set.changes.iter().enumerate() {
            let key = change.record_key();
            let record = records.record_mut(&key)?;
            let field_change =
                FieldChange { path: &change.field, supersedes: &change.supersedes, put: change.effect.value() };
            let is_redis = change.keyspace.is_redis();
            let hid_increments = is_redis && redis::hides_increments(record);
            let increments = if hid_increments { redis::increments(record) } else { Vec::new() };
            let outcome = record.apply(write_set.dot, write_set.hlc, &field_change, self.heads.applied());
            let hides_increments = is_redis && redis::hides_increments(record);
            summary.conflicts += usize::from(hides_increments && !hid_increments && outcome.added);
            summary.conflicts += usize::from(outcome.is_conflict() && can_differ(change));
            if outcome.is_conflict() && change.keyspace.is_of_clients() {
                summary.contested.extend(ContestedField::of(&key, change, record.siblings(&change.field)));
            }
            if outcome.added && outcome.siblings == SIBLINGS_TOLD && can_differ(change) {
                summary.crowded = Some(key.clone());
            }
            let meets_shape = record.has_another_shape(&change.field);
            let meets_shape_of_others =
                meets_shape && record.has_another_shape_with(&change.field, |value| value.dot != write_set.dot);
            let left_alone = match !outcome.added && outcome.siblings == 1 && !outcome.dropped.is_empty() {
                true => record.siblings(&change.field).first().cloned(),
                false => None,
            };
            summary.absorbed += usize::from(outcome.absorbed);
            summary.system_changed |= change.keyspace == KeyspaceId::SYSTEM;
            self.digest_change(&key, &field_change, &outcome, write_set);
            let noted = Noted {
                key: &key,
                write_set,
                change,
                outcome: &outcome,
                meets_shape,
                meets_shape_of_others,
                left_alone,
                settles_shape: settled_shapes.contains(&at),
                increments: &increments,
            };
            let has_increments = hid_increments || hides_increments;
            if records.ledger().is_some_and(|notes| noted.write(notes, &mut keeps_lone_value) || has_increments)
                && in_conflict.last() != Some(&key)
            {
                in_conflict.push(key);
            }
        }
        // Not for each change: a document may have thousands of fields, and all of them changed.
        for key in &in_conflict {
            records.note_contested(key)?;
        }
        self.heads.extend(write_set.dot, bytes);
        self.hlc = self.hlc.max(write_set.hlc);
        let stamp = self.stamps.entry(write_set.dot.origin.server_id).or_default();
        *stamp = (*stamp).max(write_set.hlc);
        if let Dependencies::Whole { .. } = write_set.dependencies {
            self.epochs.insert(write_set.dot.origin.server_id, write_set.dot.origin);
        }
        Ok(summary)
    }

    /// The epoch that a server opened last, as far as applied here.
    pub fn newest_epoch(&self, server_id: u32) -> Option<Origin> {
        self.epochs.get(&server_id).copied()
    }

    /// The greatest stamp of a server's write sets, as far as applied here; zero for none.
    pub fn greatest_stamp(&self, server_id: u32) -> Hlc {
        self.stamps.get(&server_id).copied().unwrap_or_default()
    }

    /// Whether it is as version 1 held it, and nothing was applied since. Records that go with it have no conflict ledger.
    pub fn is_of_version_1(&self) -> bool {
        self.stamps.is_empty() && !self.heads.applied().is_empty()
    }

    /// The greatest stamp of each server.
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
