//! The size limits of a write.

use bytes::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::edit::Edit;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::limits::{Limits, RedisLimits, wire};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Change, WriteSet};

use super::view::WriteView;

/// The maximum encoded size of a dot: 5, 5 and 10 bytes.
pub(super) const DOT_BYTES: usize = 20;
/// The maximum encoded size of a change without its key, value and dots: the keyspace's id and the lengths.
pub(super) const CHANGE_BYTES: usize = 40;
/// The maximum encoded size of a write set without its changes and dependencies.
const WRITE_SET_BYTES: usize = 64;

impl WriteView<'_> {
    fn redis_limits(&self) -> RedisLimits {
        self.redis_limits.in_force(&self.config.limits)
    }

    pub(super) fn check_size(&self, edits: &[Edit]) -> Result<(), Refusal> {
        let limits = &self.config.limits;
        self.check_count(edits.iter().map(|edit| edit.action.changes()).sum())?;
        for edit in edits {
            self.check_key(&edit.keyspace, &edit.key)?;
            let value = edit.action.value_bytes();
            let is_long_redis_value = value > limits.value_bytes_max && self.is_redis(&edit.keyspace);
            let max = if is_long_redis_value { self.redis_limits().value_bytes_max } else { limits.value_bytes_max };
            // An undo must be able to restore an entry, which can have two versions of a document.
            let is_entry =
                || self.catalog.keyspace(&edit.keyspace).is_some_and(|(id, _)| self.catalog.history_of(id).is_some());
            if value > max && !is_entry() {
                return Err(Refusal::ValueTooLong { len: value as u64, max: max as u64 });
            }
        }
        Ok(())
    }

    pub(super) fn check_key(&self, keyspace: &str, key: &[u8]) -> Result<(), Refusal> {
        check_key_in(&self.config.limits, self.catalog, keyspace, key)
    }

    pub(in crate::replica) fn check_count(&self, changes: usize) -> Result<(), Refusal> {
        if changes > self.config.limits.changes_max {
            Err(Refusal::TooManyChanges { len: changes as u64, max: self.config.limits.changes_max as u64 })
        } else {
            Ok(())
        }
    }

    /// Rejects changes that would not fit in a write set, before the epoch is modified. The estimate is an upper bound,
    /// because a longer write set could neither be stored here nor be read by peers.
    pub(in crate::replica) fn check_length(&self, changes: &[Change]) -> Result<(), Refusal> {
        let mut max = self.config.limits.write_set_bytes_max;
        // Any Redis value that lost a conflict can be restored.
        let is_redis = |change: &Change| change.keyspace.is_redis();
        let is_review = |change: &Change| change.keyspace == KeyspaceId::REVIEWS;
        if changes.iter().any(is_redis) && changes.iter().all(|change| is_redis(change) || is_review(change)) {
            max = max.max(self.redis_limits().write_set_bytes_max);
        }
        self.check_length_within(changes, max)
    }

    /// An upper bound of the size of a write set.
    #[inline]
    pub(super) fn length_of(&self, changes: &[Change]) -> usize {
        let dependencies = self.state.epochs.dependency_count(self.applied) * DOT_BYTES;
        WRITE_SET_BYTES + dependencies + changes.iter().map(change_bytes).sum::<usize>()
    }

    pub(in crate::replica) fn check_length_within(&self, changes: &[Change], max: usize) -> Result<(), Refusal> {
        let len = self.length_of(changes);
        if len > max { Err(Refusal::WriteTooLong { len: len as u64, max: max as u64 }) } else { Ok(()) }
    }
}

#[inline]
pub(in crate::replica) fn check_key_in(
    limits: &Limits,
    catalog: &Catalog,
    keyspace: &str,
    key: &[u8],
) -> Result<(), Refusal> {
    if (1..=limits.key_bytes_max).contains(&key.len()) {
        return Ok(());
    }
    let id = catalog.keyspace(keyspace).map(|(id, _)| id);
    // The key of an entry is longer than that of its document, and must remain deletable.
    if (1..=wire::KEY_BYTES_MAX).contains(&key.len()) && id.is_some_and(|id| catalog.history_of(id).is_some()) {
        return Ok(());
    }
    check_key(limits, key, || id.is_some_and(KeyspaceId::is_redis))
}

/// `is_redis` returns whether the key is in a `redis` keyspace.
fn check_key(limits: &Limits, key: &[u8], is_redis: impl Fn() -> bool) -> Result<(), Refusal> {
    let is_over = key.len() > limits.key_bytes_max;
    let max = if is_over && is_redis() { limits.redis_key_bytes_max() } else { limits.key_bytes_max };
    match key.len() {
        0 => Err(Refusal::KeyEmpty),
        len if len > max => Err(Refusal::KeyTooLong { len: len as u64, max: max as u64 }),
        _ => Ok(()),
    }
}

pub(in crate::replica) fn check_wire_count(changes: &[Change]) -> Result<(), Refusal> {
    if changes.len() > wire::CHANGES_MAX {
        Err(Refusal::TooManyChanges { len: changes.len() as u64, max: wire::CHANGES_MAX as u64 })
    } else {
        Ok(())
    }
}

/// An upper bound of a write set's encoded size, as [`WriteView::length_of`] has estimated it.
pub(super) fn bytes_max(write_set: &WriteSet) -> usize {
    let dependencies = write_set.dependencies.applied().len() * DOT_BYTES;
    WRITE_SET_BYTES + dependencies + write_set.changes.iter().map(change_bytes).sum::<usize>()
}

/// An upper bound of a change's encoded size.
pub(in crate::replica) fn change_bytes(change: &Change) -> usize {
    let place = change.key.len() + change.field.as_str().len();
    CHANGE_BYTES + place + change.effect.value().map_or(0, Bytes::len) + change.supersedes.len() * DOT_BYTES
}
