//! A watcher that moves between nodes receives each matching write set once, complete and after its causes. Otherwise
//! the node reports a gap, and does so only if its log is missing a write set.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::expiry::FIELD;
use polyarch_crdt::outlived::marked_path;
use polyarch_crdt::{Dot, SessionToken};
use polyarch_model::api::watch::{Cursor, Operation, WriteEvent};
use polyarch_model::model::keyspace::KeyspaceId;

use crate::coordination::model::with_causes;
use crate::history::{History, NodeHistory};
use crate::invariants::{Checked, Violation, require};
use crate::registers::{Meant, Seen, Written};

/// The invariant's name.
pub const NAME: &str = "watch_delivers_once";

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
        let expected = self.matching(written).map(|Meant { place, names, put }| {
            (place.key.key().to_vec(), place.field, names, put.map_or(Operation::Delete, Operation::Put))
        });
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
                let is_skipped = self.matching(written).next().is_some();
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

    fn matching<'a>(&'a self, written: &'a Written) -> impl Iterator<Item = Meant> + 'a {
        let watched = written.changes.iter().filter(|Meant { place, .. }| {
            place.key.keyspace() == self.keyspace
                && place.key.key().starts_with(&self.prefix)
                && place.field.as_str() != FIELD
                && marked_path(&place.field).is_none()
        });
        watched.filter_map(|Meant { place, names, put }| {
            let is_marker = |other: &&Meant| {
                other.place.key == place.key && marked_path(&other.place.field) == Some(place.field.as_str())
            };
            let marker = written.changes.iter().find(is_marker).filter(|_| !self.has_siblings);
            let mut names = names.clone();
            names.retain(|dot| marker.is_none_or(|marker| !marker.names.contains(dot)));
            let is_sweep = marker.is_some() && names.is_empty() && put.is_none();
            (!is_sweep).then(|| Meant { place: place.clone(), names, put: put.clone() })
        })
    }
}
