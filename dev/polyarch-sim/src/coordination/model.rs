//! The state that the coordination invariants expect, derived from the requests and the observed write sets.
//!
//! The model uses the product's record formats, but none of its rules.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use polyarch_crdt::expiry::{FIELD, deadline_of_value};
use polyarch_crdt::marker::is_marker;
use polyarch_crdt::register::{Register, has_own_forms};
use polyarch_crdt::{AppliedSet, Dot, FieldPath, Hlc, Record, Sibling, about};
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::catalog::{KeyspaceKind, MemberStatus};
use polyarch_model::cluster::schema::{Quiesce, dropped_key, quiesce_key};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

use super::workload::{Read, Request};
use crate::history::{History, NodeHistory};
use crate::registers::{FieldKey, Registers, Seen, Written};

/// The largest backward step of the wall clock that a process ignores.
pub(crate) const STEP_BACK_MS_MAX: u64 = 1_000;

/// What was observed of all nodes.
#[derive(Debug, Default)]
pub struct Model {
    /// By node.
    pub nodes: Vec<NodeModel>,
    /// The quiesces as they were requested, by their GTIDs.
    pub quiesces: BTreeMap<Dot, Quiesce>,
    /// For each write set, the latest time that its node's clock had shown when it was written.
    pub written_by_ms: BTreeMap<Dot, u64>,
}

/// What was observed of one node.
#[derive(Debug, Clone, Default)]
pub struct NodeModel {
    /// The time by which the process expires values and quiesces.
    pub clock_ms: u64,
    /// The latest such time of any of the node's processes.
    pub clock_max_ms: u64,
    /// The members that are active, joining or draining according to this node, and since when they have been.
    pub members: BTreeMap<u32, Since>,
    /// What each member had on disk when the process started. A member whose disk was replaced since is left out.
    pub on_disk_at_start: BTreeMap<u32, Seen>,
    /// Whether every member has confirmed the process.
    pub is_confirmed: bool,
    /// Whether the node's disk was ever replaced.
    pub was_restored: bool,
}

/// A moment in the life of a process. The default is its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Since {
    /// In virtual time.
    pub at_us: u64,
    /// The node's [`NodeModel::clock_max_ms`].
    pub clock_ms: u64,
}

impl NodeModel {
    /// Records that the process has read its wall clock.
    pub fn read_clock(&mut self, wall_ms: u64) {
        if wall_ms > self.clock_ms || self.clock_ms - wall_ms > STEP_BACK_MS_MAX {
            self.clock_ms = wall_ms;
        }
        self.clock_max_ms = self.clock_max_ms.max(wall_ms);
    }

    /// Updates the members from the write sets that the node has applied.
    pub fn follow_members(&mut self, history: &NodeHistory, nodes: usize, now: Since) {
        for server_id in 1..=nodes as u32 {
            match history.member_status(server_id) {
                Some(MemberStatus::Active | MemberStatus::Joining | MemberStatus::Draining) => {
                    self.members.entry(server_id).or_insert(now);
                }
                _ => _ = self.members.remove(&server_id),
            }
        }
    }

    /// The members that have been members without interruption since before a virtual time.
    pub fn members_since(&self, at_us: u64) -> BTreeSet<u32> {
        self.members.iter().filter(|(_, since)| since.at_us < at_us).map(|(server_id, _)| *server_id).collect()
    }
}

impl Model {
    /// Whether a node that has applied `seen` rejects writes to a keyspace, or with `None` to all keyspaces.
    pub fn is_quiesced(&self, history: &History, seen: &Seen, keyspace: Option<KeyspaceId>, clock_ms: u64) -> bool {
        self.quiesces.iter().any(|(gtid, quiesce)| {
            (quiesce.keyspace.is_none() || quiesce.keyspace == keyspace)
                && quiesce.until_ms > clock_ms
                && seen.includes(*gtid)
                && history.supersessions.check(0, seen, &FieldKey::system(&quiesce_key(*gtid)), *gtid).is_ok()
        })
    }
}

/// A request with the state in which the replica handled it.
#[derive(Debug)]
pub struct Handled {
    /// The node.
    pub server_id: u32,
    /// The request.
    pub request: Request,
    /// When it was handled, in virtual time.
    pub at_us: u64,
    /// The node's [`NodeModel::clock_ms`].
    pub clock_ms: u64,
    /// What the node had applied.
    pub seen: Seen,
    /// What each member had on disk. A member whose disk was replaced since is left out.
    pub on_disk: BTreeMap<u32, Seen>,
    /// The keyspace that had the requested name.
    pub keyspace: Option<(KeyspaceId, KeyspaceKind)>,
    /// Whether that keyspace was quiesced.
    pub is_quiesced: bool,
    /// The read whose context the request has.
    pub read: Option<Read>,
    /// The requested key before the request.
    pub before: Stored,
    /// The requested key after the request.
    pub after: Stored,
    /// The write set that the request became.
    pub written: Option<Rc<Written>>,
}

/// The response to a request.
pub type Answer = Result<Response, Refusal>;

/// Whether a request took effect. A write stands if its concern times out.
pub fn is_accepted(answer: &Answer) -> bool {
    matches!(answer, Ok(_) | Err(Refusal::Unreplicated { .. }))
}

/// A value of one field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Value {
    /// The field.
    pub field: FieldPath,
    /// The write set that put it.
    pub dot: Dot,
    /// That write set's timestamp.
    pub hlc: Hlc,
    /// The value.
    pub bytes: Bytes,
}

/// The siblings of one key.
#[derive(Debug, Clone, Default)]
pub struct Stored {
    /// The values, including expired and hidden ones.
    pub values: Vec<Value>,
    /// The markers of deletes.
    pub markers: Vec<Value>,
    /// The values whose writer is stored.
    pub writers: Vec<Dot>,
    /// The expiries.
    pub expiries: Vec<Sibling>,
}

impl Stored {
    /// A key's live registers.
    pub fn of(registers: &Registers, key: &RecordKey) -> Self {
        let mut stored = Self::default();
        for place in registers.live_places().filter(|place| place.key == *key) {
            for shown in registers.live(place) {
                stored.add(Value { field: place.field.clone(), dot: shown.dot, hlc: shown.hlc, bytes: shown.value });
            }
        }
        stored
    }

    /// Adds what a write set puts into a register.
    pub fn add_put(&mut self, written: &Written, place: &FieldKey) {
        let changes = written.changes.iter().filter(|change| change.place == *place);
        for bytes in changes.filter_map(|change| change.put.clone()) {
            self.add(Value { field: place.field.clone(), dot: written.dot, hlc: written.hlc, bytes });
        }
    }

    fn add(&mut self, value: Value) {
        match value.field.as_str() {
            FIELD => self.expiries.push(Sibling { dot: value.dot, hlc: value.hlc, value: value.bytes }),
            about::FIELD => self.writers.push(value.dot),
            _ if is_marker(&value.bytes) => self.markers.push(value),
            _ => self.values.push(value),
        }
    }

    /// The deadline of a value. The property tests of `polyarch-crdt` check the rule for concurrent expiries.
    pub fn deadline(&self, dot: Dot) -> u64 {
        let mut record = Record::default();
        record.add_siblings(&FIELD.into(), self.expiries.iter().cloned());
        deadline_of_value(&record, dot)
    }

    /// When reads stop returning a value. In a register, a marker or an expired winner can hide it before its deadline.
    pub fn end_ms(&self, value: &Value) -> u64 {
        let deadline_ms = self.deadline(value.dot);
        if !has_own_forms(&self.record()) {
            return deadline_ms;
        }
        let times_ms = self.values.iter().map(|other| self.deadline(other.dot)).chain([0]);
        times_ms.filter(|time_ms| !self.visible(*time_ms).contains(value)).fold(deadline_ms, u64::min)
    }

    /// The values that have not expired and are not hidden, in order of fields and dots.
    pub fn visible(&self, clock_ms: u64) -> Vec<Value> {
        let record = self.record();
        let shown = record.visible(clock_ms);
        let is_shown = |value: &&Value| shown.siblings(&value.field).iter().any(|one| one.dot == value.dot);
        self.values.iter().filter(is_shown).cloned().collect()
    }

    fn record(&self) -> Record {
        let mut record = Record::default();
        record.add_siblings(&FIELD.into(), self.expiries.iter().cloned());
        for Value { field, dot, hlc, bytes } in self.values.iter().chain(&self.markers).cloned() {
            record.add_siblings(&field, [Sibling { dot, hlc, value: bytes }]);
        }
        record
    }

    /// The markers of an existing key, and its expiries that were not written with one of its visible values, in order.
    pub fn companions(&self, clock_ms: u64) -> Vec<Dot> {
        let visible = self.visible(clock_ms);
        let record = self.record();
        let mut dots = if has_own_forms(&record) {
            Register::at(&record, clock_ms).context().renewals().to_vec()
        } else {
            record.expiry_dots()
        };
        dots.extend(self.markers.iter().map(|marker| marker.dot));
        dots.retain(|dot| !visible.is_empty() && visible.iter().all(|value| value.dot != *dot));
        dots.sort_unstable();
        dots
    }
}

/// Whether the registers have the drop of a keyspace.
pub fn is_dropped(registers: &Registers, keyspace: KeyspaceId) -> bool {
    !registers.live_dots(&FieldKey::system(&dropped_key(keyspace))).is_empty()
}

/// Some write sets together with everything that their writers had applied.
pub fn with_causes(history: &History, set: &AppliedSet) -> Seen {
    let mut seen = Seen::from(set);
    set.iter().filter_map(|dot| history.written(dot)).for_each(|written| seen.join(&written.saw));
    seen
}

/// Whether a write set changes a keyspace.
pub fn changes(written: &Written, keyspace: KeyspaceId) -> bool {
    written.changes.iter().any(|change| change.place.key.keyspace() == keyspace)
}
