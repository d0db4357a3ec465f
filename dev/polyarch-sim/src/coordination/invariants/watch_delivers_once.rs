//! A watcher that moves between nodes receives each matching write set once, complete and after its causes. Otherwise
//! the node reports a gap, and does so only if its log is missing a write set.
//!
//! A marker is a delete, and its sweep is no event. A deadline is an event unless its write set has another for the key.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::expiry::FIELD;
use polyarch_crdt::marker::is_marker;
use polyarch_crdt::outlived::marked_path;
use polyarch_crdt::register::SWEPT_FIELD;
use polyarch_crdt::{Dot, FieldPath, SessionToken};
use polyarch_model::api::watch::{Cursor, Operation, WriteEvent};
use polyarch_model::model::keyspace::KeyspaceId;

use crate::coordination::model::with_causes;
use crate::history::{History, NodeHistory};
use crate::invariants::{Checked, Violation, require};
use crate::registers::{Meant, Seen, Written};

/// The invariant's name.
pub const NAME: &str = "watch_delivers_once";

/// A change in an event: its key, field, superseded dots and operation.
type Change = (Vec<u8>, FieldPath, Vec<Dot>, Operation);

/// What one watcher has received.
#[derive(Debug)]
pub struct Received {
    keyspace: KeyspaceId,
    /// Whether the keyspace has siblings at the watched node. Only then is the sweep of an outlived value an event.
    pub has_siblings: bool,
    prefix: Bytes,
    /// The write sets that were applied when the watch began.
    start: Seen,
    delivered: BTreeSet<Dot>,
    /// The write sets of the last cursor.
    passed: Seen,
}

impl Received {
    /// A watch that begins on a node that has applied `start`.
    pub fn new(keyspace: KeyspaceId, prefix: Bytes, start: Seen) -> Self {
        Self { keyspace, has_siblings: false, prefix, passed: start.clone(), start, delivered: BTreeSet::new() }
    }

    /// Checks an event and its cursor.
    pub fn check_event(&mut self, history: &History, event: &WriteEvent) -> Checked {
        let dot = event.gtid;
        let written = history.written(dot).ok_or_else(|| Violation::new(NAME, format!("{dot} was never written")))?;
        require(NAME, !self.start.includes(dot) && self.delivered.insert(dot), || format!("{dot} is repeated"))?;
        let expected = self.matching(written);
        let changes =
            event.changes.iter().map(|c| (c.key.to_vec(), c.field.clone(), c.supersedes.clone(), c.operation.clone()));
        require(NAME, changes.eq(expected), || format!("{event:?} differs from {:?}", written.changes))?;
        self.check_cursor(history, &event.cursor)
    }

    /// Checks that every matching write set up to a cursor, and every cause of one, was delivered.
    pub fn check_cursor(&mut self, history: &History, cursor: &Cursor) -> Checked {
        let token =
            SessionToken::from_bytes(&cursor.token()).map_err(|error| Violation::new(NAME, error.to_string()))?;
        let passed = with_causes(history, &token.seen);
        for last in passed.iter() {
            let new = (self.passed.seq(last.origin) + 1..=last.seq).map(|seq| Dot::new(last.origin, seq));
            for written in new.filter(|dot| !self.delivered.contains(dot)).filter_map(|dot| history.written(dot)) {
                let is_skipped = !self.matching(written).is_empty();
                require(NAME, !is_skipped, || format!("a watch of {} skips {}", self.keyspace, written.dot))?;
            }
        }
        self.passed.join(&passed);
        Ok(())
    }

    /// Checks a node that has no further events.
    pub fn check_idle(&self, server_id: u32, node: &NodeHistory) -> Checked {
        let is_visible = |dot: &Dot| node.durable().seen().includes(*dot) && node.published().seen().includes(*dot);
        let left = self.unread(node).find(is_visible);
        require(NAME, left.is_none(), || format!("a watch on node {server_id} is idle before {left:?}"))
    }

    /// Checks a node that reports a gap.
    pub fn check_gap(&self, server_id: u32, node: &NodeHistory, is_in_log: impl Fn(Dot) -> bool) -> Checked {
        require(NAME, !self.unread(node).all(is_in_log), || {
            format!("node {server_id} reports a gap, but its log has everything after {:?}", self.passed)
        })
    }

    fn unread<'a>(&'a self, node: &'a NodeHistory) -> impl Iterator<Item = Dot> + 'a {
        node.order().iter().map(|written| written.dot).filter(|dot| !self.passed.includes(*dot))
    }

    fn matching(&self, written: &Written) -> Vec<Change> {
        let is_watched = |Meant { place, .. }: &&Meant| {
            place.key.keyspace() == self.keyspace && place.key.key().starts_with(&self.prefix)
        };
        let watched = || written.changes.iter().filter(is_watched);
        let event = |change: &Meant| {
            if change.place.field.as_str() != FIELD {
                return self.of_value(written, change);
            }
            let is_write =
                |other: &Meant| other.place.key == change.place.key && self.of_value(written, other).is_some();
            let is_renewal = change.put.is_some() && !watched().any(is_write);
            is_renewal.then(|| (change.place.key.key().to_vec(), FieldPath::opaque(), Vec::new(), Operation::Expire))
        };
        watched().filter_map(event).collect()
    }

    /// What a watcher receives of the change of a value.
    fn of_value(&self, written: &Written, Meant { place, names, put }: &Meant) -> Option<Change> {
        if !place.field.is_of_the_application() {
            return None;
        }
        let lists_silent_dots = |other: &&Meant| {
            let is_outlived = !self.has_siblings && marked_path(&other.place.field) == Some(place.field.as_str());
            other.place.key == place.key && (is_outlived || other.place.field.as_str() == SWEPT_FIELD)
        };
        let silent: Vec<&Dot> = written.changes.iter().filter(lists_silent_dots).flat_map(|list| &list.names).collect();
        let mut names = names.clone();
        names.retain(|dot| !silent.contains(&dot));
        let operation = match put {
            None if names.is_empty() && !silent.is_empty() => return None,
            Some(value) if !is_marker(value) => Operation::Put(value.clone()),
            _ => Operation::Delete,
        };
        Some((place.key.key().to_vec(), place.field.clone(), names, operation))
    }
}
