//! The server side of a watch: a scan of the durable log for one client.
//!
//! The position is an applied-set, not a log offset, so a watch can continue at any node. The scan starts at the last seek
//! point that the set includes, skips the write sets in it, and returns the others in log order. Each write set is
//! therefore returned once, after its dependencies.

mod current;
mod swept;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use polyarch_crdt::document::{defaults, elements, sums};
use polyarch_crdt::{AppliedSet, FieldPath, expiry, seeded_bug};
use polyarch_redis::{Part, Place};

pub(crate) use self::swept::without_swept;
use crate::api::Refusal;
use crate::api::watch::{Cursor, KeyChange, Operation, WatchPage, WatchRequest, WriteEvent};
use crate::cluster::bases::BasedSet;
use crate::cluster::catalog::{Catalog, KeyspaceKind};
use crate::ledger::outlived::without_outlived;
use crate::model::cluster_id::ClusterId;
use crate::model::keyspace::{KeyspaceId, split_element};
use crate::model::write_set::{Change, WriteSet};
use crate::storage::{LogPosition, LogReadError, LogSource};

/// Bytes of the log that one step reads. Keys and fields are not longer in an event than in the log.
const STEP_BYTES: usize = 256 << 10;
/// A step ends when its cursors name this many origins in total.
const STEP_CURSOR_DOTS_MAX: usize = 16_384;

/// One client's position in this node's log.
#[derive(Debug)]
pub struct Watcher {
    cluster: u32,
    keyspace: KeyspaceId,
    prefix: Bytes,
    passed: AppliedSet,
    next: Option<LogPosition>,
}

/// The result of [`Watcher::poll`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum WatchStep {
    /// The next events.
    Events(Vec<WriteEvent>),
    /// Nothing matched so far: poll again.
    Again,
    /// The end of the visible log: poll again when the node has applied more.
    Idle,
}

/// The result of [`Watcher::poll_keys`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct KeyStep {
    /// The matching keys of each write set that has any, in order and without duplicates.
    pub write_sets: Vec<Vec<Bytes>>,
    /// Whether more of the visible log remains to be read.
    pub has_more: bool,
}

impl Watcher {
    /// Starts at the request's cursor, or else at `applied`.
    ///
    /// # Errors
    /// [`Refusal::Behind`] if this node is missing the cursor's keyspace or base, [`Refusal::ForeignCursor`],
    /// [`Refusal::KeyspaceDropped`], [`Refusal::UnknownKeyspace`], and [`Refusal::WatchGap`] after a restore.
    pub fn new(
        request: &WatchRequest,
        cluster_id: ClusterId,
        catalog: &Catalog,
        applied: &AppliedSet,
    ) -> Result<Self, Refusal> {
        let (cluster, named) = (cluster_id.0 as u32, catalog.keyspace(&request.keyspace).map(|(id, _)| id));
        let (keyspace, passed) = match &request.after {
            None => (named.ok_or_else(|| Refusal::UnknownKeyspace(request.keyspace.clone()))?, applied.clone()),
            Some(cursor) if cursor.cluster != cluster => return Err(Refusal::ForeignCursor),
            // Its keyspace or base may be among the discarded write sets, and would then never arrive.
            Some(cursor) if is_discarded(cursor, catalog, applied) => return Err(Refusal::WatchGap),
            Some(cursor) => {
                kind_of(cursor.keyspace, catalog)?;
                // A name that is unknown here may have been changed since the cursor was issued.
                if named.is_some_and(|id| id != cursor.keyspace) {
                    return Err(Refusal::ForeignCursor);
                }
                let behind = || Refusal::Behind { missing: "the cursor's base".to_owned() };
                (cursor.keyspace, cursor.passed.resolve(catalog.bases()).ok_or_else(behind)?)
            }
        };
        Ok(Self { cluster, keyspace, prefix: request.prefix.clone(), passed, next: None })
    }

    /// Whether `request` continues at this watcher's position, so that it needs no new seek.
    pub fn continues(&self, request: &WatchRequest) -> bool {
        request.prefix == self.prefix && request.after.as_ref() == Some(&self.cursor())
    }

    /// Where the next step reads the log, unless it has to seek.
    pub fn position(&self) -> Option<LogPosition> {
        self.next
    }

    /// The write sets that were delivered or skipped.
    pub fn passed(&self) -> &AppliedSet {
        &self.passed
    }

    /// Whether the watcher has passed these write sets.
    pub fn has_passed(&self, applied: &AppliedSet) -> bool {
        self.passed.includes_all(applied)
    }

    /// Continues at a `position` of the log, before which it has the write sets `applied`. The caller knows that none of
    /// those that the watcher has yet to pass matches. A watcher that is ahead of them stays where it is.
    pub fn skip_to(&mut self, applied: &AppliedSet, position: LogPosition) {
        if applied.includes_all(&self.passed) {
            self.passed.clone_from(applied);
            self.next = Some(position);
        }
    }

    /// A response with these events and the current position.
    pub fn page(&self, events: Vec<WriteEvent>) -> WatchPage {
        WatchPage { events, cursor: self.cursor() }
    }

    /// Reads the next part of the log. `catalog` and `applied` are what this node's readers see: the watcher does not
    /// pass them, so a read after an event includes that event.
    ///
    /// # Errors
    /// [`Refusal::WatchGap`] if this node's log is missing a write set after the cursor, or a restore has discarded one
    /// before it, and [`Refusal::KeyspaceDropped`].
    pub fn poll(
        &mut self,
        log: &impl LogSource,
        catalog: &Catalog,
        applied: &AppliedSet,
    ) -> Result<WatchStep, Refusal> {
        let kind = kind_of(self.keyspace, catalog)?;
        if catalog.restores().discarded(&self.passed, applied).is_some() {
            return Err(Refusal::WatchGap);
        }
        let mut events = Vec::new();
        let mut cursor_dots = 0;
        let has_more = self.advance(log, applied, &mut |watcher, write_set| {
            let changes = watcher.changes(&write_set.changes, kind);
            if !changes.is_empty() {
                cursor_dots += watcher.passed.len_beyond_base();
                events.push(WriteEvent { cursor: watcher.cursor(), gtid: write_set.dot, hlc: write_set.hlc, changes });
            }
            if cursor_dots > STEP_CURSOR_DOTS_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        // The next poll meets an error again.
        if !events.is_empty() {
            return Ok(WatchStep::Events(events));
        }
        Ok(if has_more? { WatchStep::Again } else { WatchStep::Idle })
    }

    /// Like [`poll`](Self::poll), but returns only keys, and also those of changes that are no events.
    /// `kind` is the kind of the keyspace.
    ///
    /// # Errors
    /// [`Refusal::WatchGap`] if this node's log is missing a write set after the cursor.
    pub fn poll_keys(
        &mut self,
        log: &impl LogSource,
        kind: KeyspaceKind,
        applied: &AppliedSet,
    ) -> Result<KeyStep, Refusal> {
        self.poll_keys_within(log, kind, applied, applied)
    }

    /// Like [`poll_keys`](Self::poll_keys), for only the write sets in `wanted`, which is a part of `applied`.
    ///
    /// # Errors
    /// As for [`poll_keys`](Self::poll_keys).
    pub fn poll_keys_within(
        &mut self,
        log: &impl LogSource,
        kind: KeyspaceKind,
        applied: &AppliedSet,
        wanted: &AppliedSet,
    ) -> Result<KeyStep, Refusal> {
        let mut write_sets = Vec::new();
        let has_more = self.advance(log, applied, &mut |watcher, write_set| {
            let keys = watcher.keys(&write_set.changes, kind);
            if !keys.is_empty() && wanted.includes(write_set.dot) {
                write_sets.push(keys);
            }
            ControlFlow::Continue(())
        })?;
        Ok(KeyStep { write_sets, has_more: has_more && !self.passed.includes_all(wanted) })
    }

    /// The position after the write sets that were read.
    pub fn cursor(&self) -> Cursor {
        Cursor { cluster: self.cluster, keyspace: self.keyspace, passed: BasedSet::from(&self.passed) }
    }

    /// Passes the write sets of the next part of the log, and calls `visit` after each. Returns whether more may follow.
    fn advance(
        &mut self,
        log: &impl LogSource,
        applied: &AppliedSet,
        visit: &mut dyn FnMut(&Self, &WriteSet) -> ControlFlow<()>,
    ) -> Result<bool, Refusal> {
        if self.passed.includes_all(applied) {
            return Ok(false);
        }
        let seek = || Some(log.last_mark(&|heads| self.passed.includes_all(heads.applied()))?.position);
        let from = self.next.take().or_else(seek).ok_or(Refusal::WatchGap)?;
        let batch = match log.read(from, STEP_BYTES) {
            Ok(batch) => batch,
            Err(LogReadError::Removed(_)) => return Ok(true),
            Err(error) => return Err(Refusal::Unreadable(error.to_string())),
        };
        self.follow_base(applied);
        self.next = Some(from);
        for bytes in &batch.write_sets {
            let unreadable = |error: crate::model::write_set::WriteSetError| Refusal::Unreadable(error.to_string());
            let dot = WriteSet::peek_dot(bytes).map_err(unreadable)?;
            if self.passed.includes(dot) {
                continue;
            }
            if !applied.includes(dot) {
                return Ok(false);
            }
            let write_set = log.decode(dot, bytes).map_err(unreadable)?;
            if !self.is_next(&write_set) {
                return Err(Refusal::WatchGap);
            }
            self.passed.reach(dot);
            if visit(self, &write_set).is_break() {
                return Ok(true);
            }
        }
        let is_skipped = |heads: &crate::model::chain::ChainHeads| !self.passed.includes_all(heads.applied());
        if batch.joined.as_deref().is_some_and(is_skipped) && !seeded_bug("watch-across-a-snapshot") {
            return Err(Refusal::WatchGap);
        }
        self.next = Some(batch.next);
        Ok(batch.next != from)
    }

    /// Keeps cursors short by expressing them relative to the node's base.
    fn follow_base(&mut self, applied: &AppliedSet) {
        let newer = applied.base().filter(|base| self.passed.base().is_none_or(|own| own.length() < base.length()));
        if let Some(rebased) = newer.and_then(|base| self.passed.rebased(base)) {
            self.passed = rebased;
        }
    }

    /// Whether everything before a write set was passed. Otherwise a snapshot brought it, and the log does not have it.
    fn is_next(&self, write_set: &WriteSet) -> bool {
        let follows = write_set.dot.seq == self.passed.seq(write_set.dot.origin) + 1;
        (follows && self.passed.includes_all(write_set.dependencies.applied())) || seeded_bug("watch-across-a-snapshot")
    }

    fn changes(&self, changes: &[Change], kind: KeyspaceKind) -> Vec<KeyChange> {
        // The sweep of a value that expired before its key was written again is no delete of the key.
        let changes = if kind == KeyspaceKind::Mv { changes } else { &without_outlived(changes) };
        let changes = without_swept(changes);
        let watched = changes.iter().filter(|change| change.keyspace == self.keyspace).cloned();
        let mut changes: Vec<KeyChange> = watched.filter_map(|change| key_change(change, kind)).collect();
        changes.retain(|change| change.key.starts_with(&self.prefix));
        // A counter is stored in several fields.
        changes.dedup();
        drop_implied_renewals(&mut changes);
        changes
    }

    fn keys(&self, changes: &[Change], kind: KeyspaceKind) -> Vec<Bytes> {
        let watched = changes.iter().filter(|change| change.keyspace == self.keyspace);
        let mut keys: Vec<Bytes> = watched.filter_map(|change| client_key(self.keyspace, kind, &change.key)).collect();
        keys.retain(|key| key.starts_with(&self.prefix));
        keys.sort_unstable();
        keys.dedup();
        keys
    }
}

/// A write of values also stores their deadline, which is no renewal.
fn drop_implied_renewals(changes: &mut Vec<KeyChange>) {
    let is_renewal = |change: &KeyChange| change.operation == Operation::Expire;
    if changes.iter().any(is_renewal) {
        let others = changes.iter().filter(|change| !is_renewal(change));
        let written: BTreeSet<Bytes> = others.map(|change| change.key.clone()).collect();
        changes.retain(|change| !is_renewal(change) || !written.contains(&change.key));
    }
}

/// The key under which clients read a stored record. It is a copy, so that it keeps no buffer of the log in memory.
pub fn client_key(keyspace: KeyspaceId, kind: KeyspaceKind, stored: &[u8]) -> Option<Bytes> {
    if keyspace.is_redis() {
        Place::parse(stored).map(|place| place.key.into_owned().into())
    } else if kind == KeyspaceKind::Set {
        split_element(stored).map(|(set, _)| set.into())
    } else {
        Some(Bytes::copy_from_slice(stored))
    }
}

/// Whether a restore may have discarded write sets that a cursor has passed. A missing base counts as that, because a
/// needless reset is better than an endless wait.
fn is_discarded(cursor: &Cursor, catalog: &Catalog, applied: &AppliedSet) -> bool {
    let passed = cursor.passed.resolve(catalog.bases()).unwrap_or_else(|| cursor.seen());
    catalog.restores().discarded(&passed, applied).is_some()
}

fn kind_of(keyspace: KeyspaceId, catalog: &Catalog) -> Result<KeyspaceKind, Refusal> {
    match (catalog.kind(keyspace), catalog.schema().dropped_name(keyspace)) {
        (Some(kind), _) => Ok(kind),
        (None, Some(name)) => Err(Refusal::KeyspaceDropped(name.to_owned())),
        (None, None) => Err(Refusal::Behind { missing: format!("the creation of keyspace {keyspace}") }),
    }
}

/// A collection appears as changes of its elements. Type markers and consumer groups do not appear.
fn redis_change(Change { key, field, supersedes, effect, .. }: Change) -> Option<KeyChange> {
    let place = Place::parse(&key)?;
    let operation = match (Part::of(&field)?, place.element, effect.value()) {
        (Part::Value, Some((of, member)), Some(_)) if !of.has_values() => Operation::Add(key.slice_ref(member)),
        (Part::Value, Some((of, member)), None) if !of.has_values() => Operation::Remove(key.slice_ref(member)),
        (Part::Value, Some((of, _)), Some(value)) => Operation::Put(of.shown_value(value.clone())),
        (Part::Value, _, value) => value.cloned().map_or(Operation::Delete, Operation::Put),
        (Part::Totals | Part::Floats | Part::Registers, ..) => Operation::Count,
        (Part::Ttl, None, Some(_)) => return Some(renewal(place.key.into_owned().into())),
        _ => return None,
    };
    let field = place.element.filter(|(of, _)| of.has_values()).map(|(of, element)| of.path_of(element));
    let key = place.key.into_owned().into();
    Some(KeyChange { supersedes, ..KeyChange::new(key, field.unwrap_or_default(), operation) })
}

fn renewal(key: Bytes) -> KeyChange {
    KeyChange::new(key, FieldPath::opaque(), Operation::Expire)
}

/// A stored change as clients see it, if they do. `kind` is the kind of its keyspace.
pub fn key_change(change: Change, kind: KeyspaceKind) -> Option<KeyChange> {
    if change.keyspace.is_redis() {
        return redis_change(change);
    }
    let value = change.effect.value().filter(|_| !change.is_delete()).cloned();
    let Change { key, field, supersedes, .. } = change;
    match kind {
        KeyspaceKind::Counter => Some(KeyChange::new(key, FieldPath::opaque(), Operation::Count)),
        KeyspaceKind::Set => {
            let (set, element) = split_element(&key)?;
            let element = key.slice_ref(element);
            let operation = if value.is_some() { Operation::Add(element) } else { Operation::Remove(element) };
            Some(KeyChange { supersedes, ..KeyChange::new(set.into(), field, operation) })
        }
        _ if let Some(path) = sums::number_of_totals(&field).or_else(|| elements::element_of_position(&field)) => {
            // The removal of a position is part of the removal of its element.
            let is_shown = value.is_some() || sums::number_of_totals(&field).is_some();
            is_shown.then(|| KeyChange::new(key, path.into(), Operation::Count))
        }
        _ if field.as_str() == expiry::FIELD => value.is_some().then(|| renewal(key)),
        _ if !field.is_of_the_application() => None,
        KeyspaceKind::Lww | KeyspaceKind::Mv | KeyspaceKind::Doc => {
            let value =
                value.map(
                    |value| if kind == KeyspaceKind::Doc { value.slice_ref(defaults::unmarked(&value)) } else { value },
                );
            let operation = value.map_or(Operation::Delete, Operation::Put);
            Some(KeyChange { supersedes, ..KeyChange::new(key, field, operation) })
        }
    }
}
