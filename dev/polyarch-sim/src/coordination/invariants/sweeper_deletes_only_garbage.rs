//! The sweeper only deletes, and only the values of dropped keyspaces, expired values, and absent keys with their markers. It
//! deletes no value that a member can still read or may have extended, and no marker that a member is missing, unless it has
//! recorded that member as absent. It does not write to a quiesced keyspace.

use std::collections::BTreeSet;

use polyarch_crdt::Dot;
use polyarch_model::cluster::schema::absent_key;
use polyarch_model::model::keyspace::RecordKey;

use crate::coordination::Outcome;
use crate::coordination::model::{Model, Stored, is_dropped};
use crate::history::History;
use crate::invariants::{Checked, Violation, require};
use crate::registers::{FieldKey, Written};

/// The invariant's name.
pub const NAME: &str = "sweeper_deletes_only_garbage";

/// A write set that a node has just written without a request.
#[derive(Debug)]
pub struct Sweep<'a> {
    /// The node.
    pub at: usize,
    /// The write set.
    pub written: &'a Written,
    /// Whether the run has lasted for the configured grace period.
    pub is_grace_over: bool,
    /// The model.
    pub model: &'a Model,
    /// The history, which includes the write set.
    pub history: &'a History,
}

impl Sweep<'_> {
    /// Checks the changes to client keyspaces. Returns an outcome for each key.
    pub fn check(&self) -> Result<Vec<Outcome>, Violation> {
        let keys = self.written.changes.iter().map(|change| &change.place.key);
        let keys: BTreeSet<&RecordKey> = keys.filter(|key| key.keyspace().is_of_clients()).collect();
        keys.into_iter().map(|key| self.check_key(key)).collect()
    }

    fn check_key(&self, key: &RecordKey) -> Result<Outcome, Violation> {
        let (dot, staged) = (self.written.dot, self.history.node(self.at).staged());
        let changes = || self.written.changes.iter().filter(|change| change.place.key == *key);
        require(NAME, changes().all(|change| change.put.is_none()), || format!("{dot} puts a value into {key:?}"))?;
        if is_dropped(staged, key.keyspace()) {
            return Ok(Outcome::SweptDropped);
        }
        let clock_ms = self.model.nodes[self.at].clock_ms;
        let is_quiesced = self.model.is_quiesced(self.history, staged.seen(), Some(key.keyspace()), clock_ms);
        require(NAME, !is_quiesced, || format!("{dot} sweeps {key:?}, which is quiesced"))?;
        let after = Stored::of(staged, key);
        let mut before = after.clone();
        for change in changes() {
            let deleted = change.names.iter().filter_map(|dot| self.history.written(*dot));
            deleted.for_each(|written| before.add_put(written, &change.place));
        }
        for value in &before.values {
            let deadline_ms = before.deadline(value.dot);
            match after.values.contains(value) {
                true => require(NAME, after.deadline(value.dot) == deadline_ms, || {
                    format!("{dot} changes the deadline of {value:?} in {key:?}")
                })?,
                false => self.check_expired(key, value.dot, before.end_ms(value))?,
            }
        }
        for marker in before.markers.iter().filter(|marker| !after.markers.contains(marker)) {
            require(NAME, after.values.is_empty(), || format!("{dot} deletes {marker:?}, and leaves {after:?}"))?;
            self.check_received(key, marker.dot)?;
        }
        Ok(Outcome::SweptExpired)
    }

    /// The nodes of the members for which the sweeper has to wait, each with the time since which it has known them.
    fn awaited(&self) -> impl Iterator<Item = (usize, u64)> {
        let staged = self.history.node(self.at).staged();
        let is_absent = move |server_id: u32| {
            self.is_grace_over && !staged.live_dots(&FieldKey::system(&absent_key(server_id))).is_empty()
        };
        let members = self.model.nodes[self.at].members.iter().filter(move |(member, _)| !is_absent(**member));
        members.map(|(member, since)| (*member as usize - 1, since.clock_ms))
    }

    fn check_received(&self, key: &RecordKey, marker: Dot) -> Checked {
        for (at, _) in self.awaited().filter(|(at, _)| !self.model.nodes[*at].was_restored) {
            require(NAME, self.history.node(at).staged().seen().includes(marker), || {
                format!("{} deletes the marker {marker} of {key:?}, which node {} is missing", self.written.dot, at + 1)
            })?;
        }
        Ok(())
    }

    fn check_expired(&self, key: &RecordKey, value: Dot, deadline_ms: u64) -> Checked {
        let dot = self.written.dot;
        // A member that the sweeper learned of after the deadline may have missed its barrier.
        let members = self.awaited().filter(|(_, since_ms)| *since_ms < deadline_ms);
        for at in members.map(|(at, _)| at).chain([self.at]) {
            let (member, clock_ms) = (at + 1, self.model.nodes[at].clock_max_ms);
            require(NAME, deadline_ms <= clock_ms, || {
                format!(
                    "{dot} deletes {value} of {key:?}, due at {deadline_ms}; the clock of {member} is at {clock_ms}"
                )
            })?;
            let unseen = self.unseen_before(at, deadline_ms);
            require(NAME, unseen.is_none(), || {
                format!("{dot} deletes {value} of {key:?} without {unseen:?}, which could have extended it")
            })?;
        }
        Ok(())
    }

    /// A write set that the sweeper is missing, and that a member wrote before its clock reached the deadline.
    fn unseen_before(&self, at: usize, deadline_ms: u64) -> Option<Dot> {
        let node = self.history.node(at);
        let is_in_time = |dot: Dot| self.model.written_by_ms.get(&dot).is_some_and(|by_ms| *by_ms < deadline_ms);
        let own = node.order().iter().map(|written| written.dot).filter(|dot| dot.origin.server_id as usize == at + 1);
        let mut unseen = own.filter(|dot| !self.written.saw.includes(*dot) && node.durable().seen().includes(*dot));
        // A restored member may have responded to the barrier before it recovered its own writes.
        unseen.find(|dot| is_in_time(*dot)).filter(|_| !self.model.nodes[at].was_restored)
    }
}
