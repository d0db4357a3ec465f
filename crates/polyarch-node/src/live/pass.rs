//! A pass sends the keys that differ between two positions of the log, or all keys, in their order.
//!
//! Later changes wait for the next pass. The two positions and the last key therefore describe its progress to any node.

use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use polyarch_model::api::Refusal;
use polyarch_model::api::state::PassPosition;
use polyarch_model::api::watch::Cursor;
use polyarch_model::watch::Watcher;

use super::changed::{Cause, ChangedKeys, KEYS_BYTES_MAX};
use super::reader::KeyReader;
use super::scan::Scan;
use super::selection::Selection;
use crate::reads::Reads;
use crate::view::work_on_log;

/// A position must fit in a URL. After a shortened key, the keys that begin with it are repeated.
const AFTER_BYTES_MAX: usize = 1 << 10;
/// A replay also finds the keys that the first follower's subscription has skipped.
const REPLAYED_BYTES_MAX: usize = 4 * KEYS_BYTES_MAX;

#[derive(Default)]
pub(super) struct Pass {
    position: PassPosition,
    keys: ChangedKeys,
    /// The rest of a listing.
    scan: Option<Scan>,
    /// After a resumption: the watcher that finds the keys again, and the write sets up to which it reads.
    replay: Option<(Watcher, AppliedSet)>,
}

impl Pass {
    pub(super) fn listing() -> Self {
        Self { scan: Some(Scan::default()), ..Self::default() }
    }

    pub(super) fn of_changes(from: Cursor, keys: ChangedKeys) -> Self {
        let mut position = PassPosition::default();
        position.from = Some(from);
        Self { position, keys, ..Self::default() }
    }

    /// Continues a pass that ends with the write sets `end`.
    pub(super) fn resume(
        reads: &Reads,
        selection: &Selection,
        position: &PassPosition,
        end: &AppliedSet,
    ) -> Result<Self, Refusal> {
        let mut pass = Self { position: position.clone(), ..Self::default() };
        match &position.from {
            Some(from) => pass.replay = Some((selection.watcher(reads, Some(from.clone()))?, end.clone())),
            None => {
                pass.scan = Some(position.after.as_ref().map(|key| Scan::after(selection, key)).unwrap_or_default());
            }
        }
        Ok(pass)
    }

    pub(super) fn is_done(&self) -> bool {
        self.keys.is_empty() && self.scan.is_none() && self.replay.is_none()
    }

    pub(super) fn is_replaying(&self) -> bool {
        self.replay.is_some()
    }

    pub(super) fn contains(&self, key: &Bytes) -> bool {
        self.keys.contains(key)
    }

    /// `None` if the pass is done.
    pub(super) fn position(&self) -> Option<PassPosition> {
        (!self.is_done()).then(|| self.position.clone())
    }

    /// Reads the next part of the log for a resumed pass. If it cannot find all keys, because they are too many or their
    /// write sets are not on disk yet, it returns the position from which the follower must start again.
    pub(super) fn replay(&mut self, reader: &KeyReader<'_>) -> Result<Option<Cursor>, Refusal> {
        let Some((watcher, end)) = &mut self.replay else { return Ok(None) };
        let KeyReader { reads, selection, .. } = reader;
        let log = &reads.log;
        let step = work_on_log(log, watcher.position(), || {
            watcher.poll_keys_within(&reads.view.listeners.log(log), selection.found.kind, &selection.applied, end)
        })?;
        for key in step.write_sets.into_iter().flatten() {
            if selection.contains(&key) && Some(&key) > self.position.after.as_ref() {
                self.keys.insert(key, Cause::Changed);
            }
        }
        if watcher.has_passed(end) {
            self.replay = None;
        } else if !step.has_more || self.keys.bytes() > REPLAYED_BYTES_MAX {
            return Ok(self.position.from.clone());
        }
        Ok(None)
    }

    /// Finds the next keys of a listing, if none are left.
    pub(super) fn list(&mut self, reader: &KeyReader<'_>) -> Result<(), Refusal> {
        if let Some(scan) = self.scan.as_mut().filter(|_| self.keys.is_empty()) {
            scan.step_over_absent(reader)?.into_iter().for_each(|key| self.keys.insert(key, Cause::Listed));
            self.scan.take_if(|scan| scan.is_done(reader.selection));
        }
        Ok(())
    }

    pub(super) fn pop(&mut self) -> Option<(Bytes, Cause)> {
        debug_assert!(!self.is_replaying(), "a replay can still find an earlier key");
        let (key, cause) = self.keys.pop()?;
        self.position.after = Some(key.slice(..key.len().min(AFTER_BYTES_MAX)));
        Some((key, cause))
    }
}
