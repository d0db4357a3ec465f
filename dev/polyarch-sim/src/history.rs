use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use polyarch_crdt::marker::{Marker, Rank};
use polyarch_crdt::{Dot, Hlc, Origin, about};
use polyarch_model::cluster::catalog::{self, KeyspaceKind, MemberStatus, SystemRecord};
use polyarch_model::cluster::topology::Topology;
use polyarch_model::limits::Limits;
use polyarch_model::model::chain::{ChainHash, ChainHeads};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_protocol::Durability;

use crate::invariants::no_resurrection::Supersessions;
use crate::invariants::{
    Checked, Violation, acked_is_durable, applied_once_and_in_order, causal_order, gtid_never_two_payloads,
    interval_loses_a_suffix, own_stamps_rise, require, supersedes_what_was_shown,
};
use crate::registers::{FieldKey, Meant, Registers, Seen, Shown, Written, values};

/// All external observations: which node wrote and applied each write set, and which writes were acknowledged.
#[derive(Debug, Default)]
pub struct History {
    writes: BTreeMap<Dot, Rc<Written>>,
    chains: BTreeMap<Dot, ChainHash>,
    nodes: Vec<NodeHistory>,
    acked: BTreeSet<Dot>,
    excused: BTreeSet<Dot>,
    /// The writes that were lost in crashes of nodes with interval durability.
    lost: BTreeSet<Dot>,
    /// The writes that superseded each value.
    pub supersessions: Supersessions,
}

/// One node's part of the history.
#[derive(Debug, Default, Clone)]
pub struct NodeHistory {
    /// The write sets that were appended to its log, in order.
    order: Vec<Rc<Written>>,
    /// The greatest timestamp of each server in `order`.
    stamps: BTreeMap<u32, Hlc>,
    /// The length of the synced prefix of `order`.
    synced: usize,
    /// The length of the prefix that clients could read.
    published_len: usize,
    /// The writes of its current process, in order.
    own: Vec<Dot>,
    /// Whether this history belongs to an image that replaced the node's disk.
    is_set_back: bool,
    /// The write sets of the snapshot that is being installed, which the node has if the installation completes.
    adopting: Option<Vec<Rc<Written>>>,
    staged: Registers,
    published: Registers,
    durable: Registers,
}

/// The intended effect of a client's write.
#[derive(Debug, Clone)]
pub enum Intent {
    /// Changes registers.
    Changes(Vec<IntendedChange>),
    /// Adds to a counter, independently of how the counter is stored.
    Increment(RecordKey),
}

/// A change of a register.
#[derive(Debug, Clone)]
pub struct IntendedChange {
    /// The register.
    pub place: FieldKey,
    /// Its keyspace's kind.
    pub kind: KeyspaceKind,
    /// The value; `None` deletes.
    pub put: Option<Bytes>,
    /// What it replaces.
    pub replaces: Replaces,
}

/// What a change replaces, as its client knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replaces {
    /// Whatever the node holds.
    Held,
    /// Nothing.
    Nothing,
    /// The siblings of a read.
    Shown {
        /// Those that its context names.
        dots: Vec<Dot>,
        /// The rank of the latest value that it returned.
        latest: Option<Rank>,
    },
}

impl History {
    /// An empty history of `nodes` nodes.
    pub fn new(nodes: usize) -> Self {
        Self { nodes: vec![NodeHistory::default(); nodes], ..Self::default() }
    }

    /// One node's part.
    pub fn node(&self, at: usize) -> &NodeHistory {
        &self.nodes[at]
    }

    /// Records a write set that a node appended to its log. Returns it with its intended effect.
    ///
    /// # Errors
    /// If that violates an invariant.
    pub fn appended(
        &mut self,
        at: usize,
        server_id: u32,
        bytes: &Bytes,
        intent: Option<&Intent>,
    ) -> Result<Rc<Written>, Violation> {
        let decoded = WriteSet::decode(bytes).map_err(|error| {
            Violation::new(gtid_never_two_payloads::NAME, format!("node {server_id} appended {error}"))
        })?;
        let dot = decoded.dot;
        applied_once_and_in_order::check_next(server_id, self.nodes[at].staged.seen(), dot)?;
        let written = match self.writes.get(&dot) {
            Some(known) => {
                gtid_never_two_payloads::check(server_id, dot, &known.bytes, bytes)?;
                causal_order::check(server_id, self.nodes[at].staged.seen(), known)?;
                Rc::clone(known)
            }
            None if dot.origin.server_id != server_id => {
                return Err(gtid_never_two_payloads::from_nowhere(server_id, dot));
            }
            None => {
                let written = Rc::new(self.nodes[at].meant(&decoded, bytes, intent, self.nodes.len())?);
                own_stamps_rise::check(dot, written.hlc, self.nodes[at].stamps.get(&server_id).copied())?;
                self.supersessions.note(&written);
                self.writes.insert(dot, Rc::clone(&written));
                self.nodes[at].own.push(dot);
                written
            }
        };
        let node = &mut self.nodes[at];
        node.staged.apply(&written);
        node.note_stamp(&written);
        node.order.push(Rc::clone(&written));
        Ok(written)
    }

    /// Records that a node's log reported everything as synced.
    pub fn synced(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        for written in &node.order[node.synced..] {
            node.durable.apply(written);
            // A write set that seemed lost with a disk was in flight to this node, and must be kept from now on.
            self.excused.remove(&written.dot);
        }
        node.synced = node.order.len();
    }

    /// Records that a node made all appended write sets visible to its clients.
    pub fn published(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        for written in &node.order[node.published_len..] {
            node.published.apply(written);
        }
        node.published_len = node.order.len();
    }

    /// Records that a node with nothing staged starts to install a snapshot that reaches `heads`. The installation is
    /// atomic.
    ///
    /// # Errors
    /// If the snapshot has a write set that was never written.
    pub fn adopts(&mut self, at: usize, server_id: u32, heads: &ChainHeads) -> Checked {
        let had = self.nodes[at].staged.seen();
        let mut gained = Vec::new();
        for (origin, head) in heads.iter() {
            for seq in had.seq(origin) + 1..=head.seq {
                let dot = Dot::new(origin, seq);
                let known = self.writes.get(&dot);
                gained.push(Rc::clone(known.ok_or_else(|| gtid_never_two_payloads::from_nowhere(server_id, dot))?));
            }
        }
        self.nodes[at].adopting = Some(gained);
        Ok(())
    }

    /// Records that the installation did not happen.
    pub fn adopts_not(&mut self, at: usize) {
        self.nodes[at].adopting = None;
    }

    /// Ends an installation according to the disk's contents `has`, which include the whole snapshot or none of it.
    pub fn adoption_ends(&mut self, at: usize, has: &Seen) {
        let adopting = self.nodes[at].adopting.as_ref();
        match adopting.is_some_and(|gained| gained.iter().all(|written| has.includes(written.dot))) {
            true => drop(self.adopted(at)),
            false => self.adopts_not(at),
        }
    }

    /// Records a completed installation, whose write sets become durable and visible together. Returns them.
    pub fn adopted(&mut self, at: usize) -> Vec<Rc<Written>> {
        let node = &mut self.nodes[at];
        let gained = node.adopting.take().unwrap_or_default();
        for written in &gained {
            node.staged.apply(written);
            node.durable.apply(written);
            node.published.apply(written);
            node.note_stamp(written);
            self.excused.remove(&written.dot);
        }
        node.order.extend(gained.iter().cloned());
        (node.synced, node.published_len) = (node.order.len(), node.order.len());
        gained
    }

    /// Records that a node restarted and reports `heads`.
    ///
    /// # Errors
    /// If a synced write set is missing, more is lost than the node's durability allows, or the node has write sets
    /// that it never had in this order.
    pub fn recovered(&mut self, at: usize, server_id: u32, durability: Durability, heads: &ChainHeads) -> Checked {
        let recovered = Seen::from(heads.applied());
        self.adoption_ends(at, &recovered);
        let node = &self.nodes[at];
        acked_is_durable::check_recovered(server_id, node.durable.seen(), &recovered)?;
        let order = node.order.iter().map(|written| written.dot);
        let len = applied_once_and_in_order::check_prefix(server_id, order, &recovered)?;
        self.record_lost_writes(at, server_id, durability, &recovered)?;
        let node = &mut self.nodes[at];
        if len < node.order.len() {
            node.order.truncate(len);
            node.staged = Registers::of(&node.order);
            node.stamps = stamps_of(&node.order);
        }
        node.published = node.staged.clone();
        node.durable = node.staged.clone();
        (node.synced, node.published_len) = (len, len);
        self.check_chains(server_id, heads)
    }

    /// Records the writes that did not survive their process.
    fn record_lost_writes(&mut self, at: usize, server_id: u32, durability: Durability, recovered: &Seen) -> Checked {
        // Whatever was recovered must be kept from now on. An image may also have writes that the disk lost later.
        self.excused.retain(|dot| !recovered.includes(*dot));
        if std::mem::take(&mut self.nodes[at].is_set_back) {
            self.lost.retain(|dot| !recovered.includes(*dot));
        }
        let own = std::mem::take(&mut self.nodes[at].own);
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != at);
        let others = others.map(|(_, node)| node.has_for_sure());
        let lost = interval_loses_a_suffix::check(server_id, &own, self.nodes[at].durable.seen(), recovered, others)?;
        match durability {
            Durability::Sync => acked_is_durable::check_lost(server_id, lost, &self.acked),
            Durability::Interval => {
                self.lost.extend(lost);
                Ok(())
            }
        }
    }

    /// Checks that all nodes have the same history of each origin.
    ///
    /// # Errors
    /// If a chain hash differs from one that was seen before.
    pub fn check_chains(&mut self, server_id: u32, heads: &ChainHeads) -> Checked {
        for (origin, head) in heads.iter() {
            let dot = Dot::new(origin, head.seq);
            let known = *self.chains.entry(dot).or_insert(head.hash);
            applied_once_and_in_order::check_chain(server_id, dot, known, head.hash)?;
        }
        Ok(())
    }

    /// Records that a node's disk was replaced by an older image. The loss of writes that only that disk had is not a
    /// violation.
    pub fn set_back(&mut self, at: usize, image: NodeHistory) {
        // The process that kept running may since have synced and sent what the image's process wrote.
        let image = NodeHistory { own: Vec::new(), is_set_back: true, ..image };
        let lost = std::mem::replace(&mut self.nodes[at], image);
        for written in &lost.order {
            if !self.nodes.iter().any(|node| node.durable.seen().includes(written.dot)) {
                self.excused.insert(written.dot);
            }
        }
    }

    /// Records that two machines swap their disks.
    pub fn swap(&mut self, one: usize, other: usize) {
        self.nodes.swap(one, other);
        self.nodes[one].is_set_back = true;
        self.nodes[one].own.clear();
    }

    /// Records that a write set was not lost with a disk after all, because a salvage has it.
    pub fn is_not_lost(&mut self, dot: Dot) {
        self.excused.remove(&dot);
    }

    /// Records these write sets as lost, unless some node has them on its disk.
    pub fn lost_with_a_disk(&mut self, dots: impl IntoIterator<Item = Dot>) {
        let is_gone = |dot: &Dot| !self.nodes.iter().any(|node| node.durable.seen().includes(*dot));
        let gone: Vec<Dot> = dots.into_iter().filter(is_gone).collect();
        self.excused.extend(gone);
    }

    /// The GTIDs of all writes on all nodes.
    pub fn writes(&self) -> impl Iterator<Item = Dot> {
        self.writes.keys().copied()
    }

    /// A write set with its intended effect.
    pub fn written(&self, dot: Dot) -> Option<&Rc<Written>> {
        self.writes.get(&dot)
    }

    /// Whether a write set changed a register that another one changed too, neither having seen the other.
    pub fn is_concurrent(&self, dot: Dot, place: &FieldKey) -> bool {
        let changes = |written: &Written| written.changes.iter().any(|change| change.place == *place);
        let Some(one) = self.writes.get(&dot).filter(|written| changes(written)) else { return false };
        let mut others = self.writes.values().filter(|other| other.dot != dot && changes(other));
        others.any(|other| !other.saw.includes(dot) && !one.saw.includes(other.dot))
    }

    /// Whether a write set was ever written, even if it is lost now.
    pub fn is_written(&self, dot: Dot) -> bool {
        self.writes.contains_key(&dot)
    }

    /// Whether an epoch has write sets that a node does not have.
    pub fn is_missing(&self, at: usize, origin: Origin) -> bool {
        self.is_written(Dot::new(origin, self.nodes[at].durable.seen().seq(origin) + 1))
    }

    /// Records that a write was acknowledged to its client.
    pub fn acked(&mut self, dot: Dot) {
        self.acked.insert(dot);
    }

    /// The acknowledged writes, except those that were lost with a disk, or in a crash before their sync under interval
    /// durability.
    pub fn acked_and_kept(&self) -> impl Iterator<Item = &Dot> {
        self.acked.difference(&self.excused).filter(|dot| !self.lost.contains(dot))
    }

    /// Whether a write set was lost with a disk or in a crash under interval durability, and no node has it.
    pub fn is_lost(&self, dot: Dot) -> bool {
        self.excused.contains(&dot) || self.lost.contains(&dot)
    }

    /// The write sets that were lost with a disk, or in a crash before their sync under interval durability.
    pub fn destroyed(&self) -> impl Iterator<Item = &Dot> {
        self.excused.union(&self.lost)
    }

    /// The write sets that were lost in crashes under interval durability.
    pub fn lost(&self) -> impl Iterator<Item = &Dot> {
        self.lost.iter()
    }

    /// The number of acknowledged writes that were lost in crashes under interval durability.
    pub fn acked_and_lost_count(&self) -> usize {
        self.acked.intersection(&self.lost).count()
    }

    /// The number of acknowledged writes.
    pub fn acked_count(&self) -> usize {
        self.acked.len()
    }
}

impl NodeHistory {
    /// The state that the replica should see: all appended write sets.
    pub fn staged(&self) -> &Registers {
        &self.staged
    }

    /// The state that clients should see: the synced or all appended write sets, depending on the node's durability.
    pub fn published(&self) -> &Registers {
        &self.published
    }

    /// The state that peers may see: the synced write sets.
    pub fn durable(&self) -> &Registers {
        &self.durable
    }

    /// A member's status according to the system records in the node's staged state. If other nodes wrote the record
    /// concurrently with the member, their value wins, because it comes from an operator.
    pub fn member_status(&self, server_id: u32) -> Option<MemberStatus> {
        let live = self.staged.live(&FieldKey::system(&catalog::member_key(server_id)));
        let by_rank = |shown: &Shown| (shown.dot.origin.server_id != server_id, shown.hlc, shown.dot.origin);
        match SystemRecord::decode(&live.into_iter().max_by_key(by_rank)?.value) {
            Ok(SystemRecord::Member(member)) => Some(member.status),
            _ => None,
        }
    }

    /// The topology according to those records. The default is a mesh.
    pub fn topology(&self) -> Topology {
        let live = self.staged.live(&FieldKey::system(&catalog::topology_key()));
        let latest = live.into_iter().max_by_key(|shown| (shown.hlc, shown.dot.origin));
        match latest.map(|shown| SystemRecord::decode(&shown.value)) {
            Some(Ok(SystemRecord::Topology(topology))) => topology,
            _ => Topology::Mesh,
        }
    }

    fn note_stamp(&mut self, written: &Written) {
        note_stamp(&mut self.stamps, written);
    }

    /// The write sets that the node has, or will have when it starts. An image may have any part of what was staged
    /// when it was taken.
    fn has_for_sure(&self) -> &Seen {
        if self.is_set_back { self.durable.seen() } else { self.staged.seen() }
    }

    /// Whether the node was installing a snapshot when its process ended.
    pub fn is_adopting(&self) -> bool {
        self.adopting.is_some()
    }

    /// This history, truncated after `len` write sets.
    pub fn up_to(&self, len: usize) -> Self {
        let order = self.order[..len].to_vec();
        let registers = Registers::of(&order);
        Self {
            synced: len,
            published_len: len,
            staged: registers.clone(),
            published: registers.clone(),
            durable: registers,
            stamps: stamps_of(&order),
            order,
            ..Self::default()
        }
    }

    /// The write sets that the process has written since it started, in order.
    pub fn own(&self) -> &[Dot] {
        &self.own
    }

    /// Whether this is the last write of the node's process.
    pub fn just_wrote(&self, dot: Dot) -> bool {
        self.own.last() == Some(&dot)
    }

    /// The write sets that were appended and not synced.
    pub fn unsynced(&self) -> &[Rc<Written>] {
        &self.order[self.synced..]
    }

    /// All appended write sets, in order.
    pub fn order(&self) -> &[Rc<Written>] {
        &self.order
    }

    /// Derives the intended effect of a new write from its node's state. The cluster has up to `nodes` members.
    fn meant(
        &self,
        decoded: &WriteSet,
        bytes: &Bytes,
        intent: Option<&Intent>,
        nodes: usize,
    ) -> Result<Written, Violation> {
        let is_system = |change: &Change| change.keyspace == KeyspaceId::SYSTEM;
        let changes = match intent.filter(|_| !decoded.changes.iter().all(is_system)) {
            Some(Intent::Changes(intended)) => {
                let members = (1..=nodes as u32).filter_map(|server_id| self.member_status(server_id));
                let mut changes = self.meant_by_client(decoded, intended, members.count() > 1)?;
                // The first marker of a keyspace comes with the system record that has it swept.
                changes.extend(decoded.changes.iter().filter(|change| is_system(change)).map(as_written));
                changes
            }
            Some(Intent::Increment(key)) => {
                let mut of_clients = decoded.changes.iter().filter(|change| !is_system(change));
                check_names_only(decoded, of_clients.find(|change| change.record_key() != *key))?;
                decoded.changes.iter().map(as_written).collect()
            }
            None => decoded.changes.iter().map(as_written).collect(),
        };
        Ok(Written {
            dot: decoded.dot,
            hlc: decoded.hlc,
            bytes: bytes.clone(),
            saw: self.staged.seen().clone(),
            changes,
        })
    }

    /// `is_shared`: whether the node knows another member.
    fn meant_by_client(
        &self,
        decoded: &WriteSet,
        all: &[IntendedChange],
        is_shared: bool,
    ) -> Result<Vec<Meant>, Violation> {
        let mut changes = Vec::with_capacity(all.len());
        let of_clients = decoded.changes.iter().filter(|change| change.keyspace != KeyspaceId::SYSTEM);
        let mut found: BTreeMap<FieldKey, _> = of_clients.map(|change| (FieldKey::of(change), change)).collect();
        for intended in all {
            let change = found.remove(&intended.place);
            let superseded = change.map(|change| change.supersedes.as_slice()).unwrap_or_default();
            let meant = self.effect(intended, superseded, is_shared);
            check_change(decoded.dot, change, &meant)?;
            if intended.kind == KeyspaceKind::Mv {
                let place = FieldKey { key: intended.place.key.clone(), field: about::FIELD.into() };
                let change = found.remove(&place);
                let writer = change.and_then(|change| change.effect.value().cloned());
                require(supersedes_what_was_shown::NAME, writer.is_some() == intended.put.is_some(), || {
                    format!("{} puts {writer:?} into {place:?}", decoded.dot)
                })?;
                let writers = Meant { names: self.writers_of(&place, &meant.names), place, put: writer };
                check_change(decoded.dot, change, &writers)?;
                changes.push(writers);
            }
            changes.push(meant);
        }
        check_names_only(decoded, found.into_values().next())?;
        changes.retain(|meant| meant.put.is_some() || !meant.names.is_empty());
        Ok(changes)
    }

    /// What a change does to its register. `superseded` are the dots that the node has listed.
    fn effect(&self, intended: &IntendedChange, superseded: &[Dot], is_shared: bool) -> Meant {
        let place = intended.place.clone();
        let names = self.names(intended, superseded);
        if intended.put.is_some() || intended.kind == KeyspaceKind::Doc {
            return Meant { place, names, put: intended.put.clone() };
        }
        let live = self.staged.live(&place);
        let marker = match (intended.kind, &intended.replaces) {
            (KeyspaceKind::Lww, Replaces::Held) => Marker::Latest,
            _ if !self.has_value_among(&live, &names) => return Meant { place, names: Vec::new(), put: None },
            (KeyspaceKind::Lww, Replaces::Shown { latest, .. }) => {
                let ranks = live.iter().filter(|sibling| names.contains(&sibling.dot)).filter_map(Shown::rank);
                ranks.chain(*latest).max().map_or(Marker::Listed, Marker::Replacing)
            }
            _ => Marker::Listed,
        };
        Meant { place, names, put: is_shared.then(|| marker.encode()) }
    }

    /// Whether some dots have one of the values among `live`, even a hidden one, or a write that has yet to arrive.
    fn has_value_among(&self, live: &[Shown], dots: &[Dot]) -> bool {
        self.is_ahead(dots) || live.iter().any(|sibling| !sibling.is_marker() && dots.contains(&sibling.dot))
    }

    fn is_ahead(&self, dots: &[Dot]) -> bool {
        dots.iter().any(|dot| !self.staged.seen().includes(*dot))
    }

    /// The siblings of the field `about` that go with some replaced dots. Any write that has yet to arrive can have one.
    fn writers_of(&self, place: &FieldKey, replaced: &[Dot]) -> Vec<Dot> {
        let live = self.staged.live_dots(place);
        replaced.iter().copied().filter(|dot| live.contains(dot) || self.is_ahead(replaced)).collect()
    }

    /// The dots that a change replaces. Dots that were already superseded are omitted, unless they were read with
    /// siblings. If an earlier write named those together, either result is possible, and `superseded` shows which one
    /// the node has chosen.
    fn names(&self, intended: &IntendedChange, superseded: &[Dot]) -> Vec<Dot> {
        let live = self.staged.live_dots(&intended.place);
        let read: &[Dot] = match &intended.replaces {
            Replaces::Held => return live,
            Replaces::Nothing => &[],
            Replaces::Shown { dots, .. } => dots,
        };
        let values = values(&self.staged.live(&intended.place));
        let puts_register = intended.put.is_some() && intended.kind != KeyspaceKind::Doc;
        let is_full =
            values.len() >= Limits::default().siblings_max && !values.iter().any(|one| read.contains(&one.dot));
        if puts_register && intended.kind == KeyspaceKind::Lww && is_full {
            return live;
        }
        let is_to_come =
            |dot: Dot| !self.staged.seen().includes(dot) && !self.staged.is_superseded(&intended.place, dot);
        let names_them = |change: &Meant| change.place == intended.place && change.names == read;
        let was_named = || self.order.iter().any(|written| written.changes.iter().any(names_them));
        let is_whole = read.len() > 1 && (read.iter().all(|dot| superseded.contains(dot)) || !was_named());
        let mut names = read.to_vec();
        names.retain(|dot| is_whole || live.contains(dot) || is_to_come(*dot));
        // A put to an absent key also replaces its markers and losers.
        if puts_register && values.is_empty() {
            names.extend(live);
        }
        names.sort_unstable();
        names.dedup();
        names
    }
}

/// Compares a change of the write set `dot` with its intended effect.
fn check_change(dot: Dot, change: Option<&Change>, meant: &Meant) -> Checked {
    let superseded = change.map(|change| change.supersedes.as_slice()).unwrap_or_default();
    supersedes_what_was_shown::check(dot, superseded, &meant.names)?;
    let put = change.and_then(|change| change.effect.value());
    require(supersedes_what_was_shown::NAME, put == meant.put.as_ref(), || {
        format!("{dot} puts {put:?} into {:?}, and its client meant {:?}", meant.place, meant.put)
    })
}

/// The effect of a change, taken from the write set itself.
fn as_written(change: &Change) -> Meant {
    Meant { place: FieldKey::of(change), names: change.supersedes.clone(), put: change.effect.value().cloned() }
}

/// Fails if there is `other`, a change that the client did not request.
fn check_names_only(decoded: &WriteSet, other: Option<&Change>) -> Checked {
    match other.map(FieldKey::of) {
        None => Ok(()),
        Some(place) => {
            let what = format!("{} changes {place:?}, which its client did not name", decoded.dot);
            Err(Violation::new(supersedes_what_was_shown::NAME, what))
        }
    }
}

fn stamps_of(order: &[Rc<Written>]) -> BTreeMap<u32, Hlc> {
    let mut stamps = BTreeMap::new();
    order.iter().for_each(|written| note_stamp(&mut stamps, written));
    stamps
}

fn note_stamp(stamps: &mut BTreeMap<u32, Hlc>, written: &Written) {
    let greatest = stamps.entry(written.dot.origin.server_id).or_insert(written.hlc);
    *greatest = written.hlc.max(*greatest);
}
