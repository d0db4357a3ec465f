//! The system keyspace: members, keyspace definitions, cluster keys, the topology and bases,
//! replicated like any data.
//!
//! Each is one record under a key that names it, shown as `lww`; a member's is put together from
//! what it wrote itself and what others wrote. [`Catalog`] is what a node makes
//! of them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::merge::{PathPattern, RULES};
use polyarch_crdt::{ClusterKey, ClusterKeys, Dot, FieldPath, Hlc, Origin, Record, Sibling, lww};
use serde::{Deserialize, Serialize};

use crate::cluster::bases::{Bases, BasesReader};
use crate::cluster::certification::{Certification, Leader, certifier_key, leader_key};
use crate::cluster::level::Level;
use crate::cluster::ownership::{Boundary, Ownership};
use crate::cluster::revocation::Revocation;
use crate::cluster::schema::{Quiesce, Schema, level_key};
use crate::cluster::topology::Topology;
use crate::cluster::users::{UserRecord, Users};
use crate::codec::{self, CodecError, Kind};
use crate::model::chain::ChainHead;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::model::range::{KeyOrder, RoutingPolicy};
use crate::model::sequence::Sequence;

/// The kind of a keyspace, which determines how concurrent writes are merged. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyspaceKind {
    /// Last writer wins: reads return one value.
    Lww,
    /// Multi-value: reads return all siblings.
    Mv,
    /// JSON documents, merged field by field.
    Doc,
    /// Add-wins sets: an element that is added and removed concurrently is kept.
    Set,
    /// Counters: concurrent increments are summed.
    Counter,
}

impl KeyspaceKind {
    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Lww => "lww",
            Self::Mv => "mv",
            Self::Doc => "doc",
            Self::Set => "set",
            Self::Counter => "counter",
        }
    }

    /// The supported operations, for error messages.
    pub fn takes(self) -> &'static str {
        match self {
            Self::Lww | Self::Mv => "put and delete",
            Self::Doc => "put, patch, field edits and delete",
            Self::Set => "add, remove and delete",
            Self::Counter => "increment, put of a number, and delete, which resets the counter",
        }
    }
}

/// A value of the system keyspace. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SystemRecord {
    /// A member of the cluster.
    Member(Member),
    /// A keyspace.
    Keyspace(KeyspaceDefinition),
    /// A key that seals contexts.
    ClusterKey(ClusterKey),
    /// Who should have links to whom.
    Topology(Topology),
    /// Closed epochs, named by the write set that holds this record. Never changed and never deleted.
    Base(BaseDefinition),
    /// What a keyspace of documents makes of fields that were written concurrently.
    FieldRules(FieldRules),
    /// The merge rules that a member's program has beside those that every node knows.
    MemberRules(MemberRules),
    /// The cluster's feature level.
    Level(u32),
    /// A keyspace with a derived id, after a rename or an alter. It outranks a concurrent [`SystemRecord::Keyspace`].
    Redefined(KeyspaceDefinition),
    /// The drop of a keyspace, with the name that it had.
    Dropped(String),
    /// A keyspace has keys with deadlines.
    Expiring,
    /// A pause of client writes.
    Quiesce(Quiesce),
    /// The start and the owner of a key range.
    Boundary(Boundary),
    /// The order of a keyspace's ranges.
    RangeOrder(KeyOrder),
    /// A keyspace's routing policy.
    Routing(RoutingPolicy),
    /// A keyspace's sequence settings, unless they are the default.
    Sequence(Sequence),
    /// The start of a Raft group, which is named by the write set that holds this record.
    Certifier,
    /// The leader of the Raft group.
    Leader(Leader),
    /// A certified keyspace.
    CertifiedKeyspace(KeyspaceDefinition),
    /// A revoked key.
    Revocation(Revocation),
    /// A user's permissions, password or token.
    User(UserRecord),
    /// A hash of all assignments of a keyspace's owners. Different siblings show that changes were concurrent.
    Assignment([u8; 16]),
}

/// The merge rules of a document keyspace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldRules {
    /// The rules, in order. The first matching rule applies to a field. A field without a rule keeps all values.
    #[serde(deserialize_with = "codec::changes")]
    pub rules: Vec<FieldRule>,
}

impl FieldRules {
    /// A hash of the rules, as 16 hex digits.
    pub fn hash(&self) -> String {
        let hash = blake3::hash(&SystemRecord::FieldRules(self.clone()).encode());
        hash.to_hex().chars().take(16).collect()
    }
}

/// The assignment of a merge rule to fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldRule {
    /// The fields: see [`PathPattern`].
    pub pattern: String,
    /// The rule's name.
    pub rule: String,
    /// Whether an operator set the rule although it fails the convergence check, so that nodes may return different
    /// documents. In a request, `true` accepts such a rule. The node clears the flag if the check passes.
    pub is_unlawful: bool,
}

/// A member's own merge rules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRules {
    /// The member.
    pub server_id: u32,
    /// Each rule's name and version, in order of names.
    #[serde(deserialize_with = "codec::changes")]
    pub rules: Vec<(String, u32)>,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Unique in the cluster, at least 1.
    pub server_id: u32,
    /// What people call it.
    pub name: String,
    /// `HOST:PORT` where other members reach it.
    #[serde(deserialize_with = "codec::addresses")]
    pub addresses: Vec<String>,
    /// Where it stands.
    pub status: MemberStatus,
}

/// The status of a member. Variants are appended only.
///
/// ```text
///   joining ──► active ──drain──► draining ──► down ──remove──► removed
///      ▲           ▲                  │         │                  │
///      │           └──────rejoin──────┘         │                  │
///      └────────────────rejoin──────────────────┴──────────────────┘
/// ```
/// A member makes the unlabelled transitions itself: when it has caught up with an active member that
/// knows it, and when a remaining member has all write sets that it had when it learned of the drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStatus {
    /// Accepts writes and has caught up with the cluster.
    Active,
    /// New or rejoining: accepts writes, and has not yet caught up.
    Joining,
    /// Rejects writes, and waits until another member has all its write sets.
    Draining,
    /// Rejects writes; another member has all its write sets. It can be stopped or removed.
    Down,
    /// No longer a member, and has no links. Its replicated writes are kept.
    Removed,
}

/// An operator's change of a member's status. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Makes the member reject writes and hand off its write sets.
    Drain,
    /// Removes the member from the cluster.
    Remove {
        /// Also when it was not drained: what only it has is lost to the cluster until it rejoins.
        force: bool,
    },
    /// Readmits a drained or removed member.
    Rejoin,
}

impl MemberStatus {
    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Joining => "joining",
            Self::Draining => "draining",
            Self::Down => "down",
            Self::Removed => "removed",
        }
    }

    /// Whether the member accepts client writes.
    pub fn takes_writes(self) -> bool {
        matches!(self, Self::Active | Self::Joining)
    }

    /// The status after a change.
    ///
    /// # Errors
    /// If the change is not valid for this status. The error is the remedy.
    pub fn changed(self, change: MemberChange) -> Result<Self, &'static str> {
        match (change, self) {
            (MemberChange::Drain, Self::Active) => Ok(Self::Draining),
            (MemberChange::Drain, Self::Joining) => Err("wait until it is active, or remove it with --force"),
            // To ask again is to wait again.
            (MemberChange::Drain, Self::Draining | Self::Down) => Ok(self),
            (MemberChange::Remove { .. }, Self::Down) => Ok(Self::Removed),
            (MemberChange::Remove { force: true }, Self::Active | Self::Joining | Self::Draining) => Ok(Self::Removed),
            (MemberChange::Remove { force: false }, Self::Joining) => {
                Err("wait until it is active and drain it; if it is permanently lost, remove it with --force")
            }
            (MemberChange::Remove { force: false }, Self::Active | Self::Draining) => {
                Err("drain it first; if it is permanently lost, remove it with --force")
            }
            (MemberChange::Remove { force: false }, Self::Removed) => Err("it is already removed"),
            // Written again, against a return that this node has not heard of.
            (MemberChange::Remove { force: true }, Self::Removed) => Ok(self),
            (MemberChange::Rejoin, Self::Draining) => Ok(Self::Active),
            (MemberChange::Rejoin, Self::Down | Self::Removed) => Ok(Self::Joining),
            (MemberChange::Rejoin, Self::Active | Self::Joining) => Err("it is already a member"),
            (MemberChange::Drain, Self::Removed) => Err("it is no longer a member"),
        }
    }
}

impl std::fmt::Display for MemberStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A keyspace's definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceDefinition {
    /// The name it was created under.
    pub name: String,
    /// What it shows.
    pub kind: KeyspaceKind,
    /// When it was created; of two under one name the older answers to it.
    pub created: Hlc,
}

/// A base as it is published: what it adds to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseDefinition {
    /// The base that it adds to, if any.
    pub parent: Option<Dot>,
    /// Closed epochs, each with its head.
    #[serde(deserialize_with = "codec::closed_epochs")]
    pub closed: Vec<(Origin, ChainHead)>,
}

impl SystemRecord {
    /// The value's bytes.
    pub fn encode(&self) -> Bytes {
        codec::encode(Kind::System, self).into()
    }

    /// Reads a value of the system keyspace.
    ///
    /// # Errors
    /// When the bytes are no record known here.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(Kind::System, bytes)
    }
}

/// The key of a member's record.
pub fn member_key(server_id: u32) -> Bytes {
    format!("member/{server_id:010}").into()
}

/// The key of a keyspace's record.
pub fn keyspace_key(id: KeyspaceId) -> Bytes {
    format!("keyspace/{id}").into()
}

/// The key of a cluster key's record.
pub fn cluster_key_key(key_id: u32) -> Bytes {
    format!("cluster-key/{key_id:010}").into()
}

/// The key of a keyspace's merge rules.
pub fn field_rules_key(id: KeyspaceId) -> Bytes {
    format!("field-rules/{id}").into()
}

/// The key of the rules that a member has.
pub fn member_rules_key(server_id: u32) -> Bytes {
    format!("member-rules/{server_id:010}").into()
}

/// The key of the topology's record.
pub fn topology_key() -> Bytes {
    Bytes::from_static(b"topology")
}

/// The key of a base's record.
pub fn base_key(name: Dot) -> Bytes {
    format!("base/{name}").into()
}

/// What the system keyspace says, ready to be asked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog {
    keyspaces: BTreeMap<KeyspaceId, KeyspaceDefinition>,
    names: BTreeMap<String, KeyspaceId>,
    members: BTreeMap<u32, Member>,
    cluster_keys: ClusterKeys,
    topology: Topology,
    /// Topologies that were set at the same time as the one in force and differ from it, each with its
    /// write set.
    topology_losers: Vec<(Dot, Topology)>,
    bases: Bases,
    schema: Schema,
    users: Users,
    certification: Certification,
    ownerships: BTreeMap<KeyspaceId, Ownership>,
    sequences: BTreeMap<KeyspaceId, Sequence>,
    /// With the write set that set them.
    field_rules: BTreeMap<KeyspaceId, (Dot, FieldRules)>,
    /// Write sets of rules that were set at the same time as those in force, and differ.
    field_rules_losers: Vec<(Dot, KeyspaceId)>,
    member_rules: BTreeMap<u32, BTreeMap<String, u32>>,
    /// Keys of records that a newer version of polyarch wrote and this one cannot read, or that do
    /// not lie where they belong.
    unreadable: Vec<Bytes>,
}

impl Catalog {
    /// Reads all records of the system keyspace.
    pub fn load<'a>(records: impl IntoIterator<Item = &'a (RecordKey, Record)>) -> Self {
        Self::default().reloaded(records)
    }

    /// The catalog after this one. Bases that both have are shared, and not read again.
    pub fn reloaded<'a>(&self, records: impl IntoIterator<Item = &'a (RecordKey, Record)>) -> Self {
        let mut catalog = Self::default();
        let mut bases = BasesReader::new(&self.bases);
        for (key, record) in records {
            if let Some(name) = named_by(key, "base/") {
                bases.take(name, key, record);
                continue;
            }
            let siblings = record.siblings(&FieldPath::opaque());
            let Some(winner) = lww(siblings) else {
                continue;
            };
            match SystemRecord::decode(&winner.value) {
                Ok(SystemRecord::Member(member)) if key.key() == member_key(member.server_id) => {
                    catalog.members.insert(member.server_id, resolved(member, siblings));
                }
                Ok(SystemRecord::Topology(topology)) if key.key() == topology_key() => {
                    catalog.topology_losers = topologies(siblings).filter(|(_, lost)| *lost != topology).collect();
                    catalog.topology = topology;
                }
                Ok(SystemRecord::ClusterKey(held)) if key.key() == cluster_key_key(held.id) => {
                    catalog.cluster_keys.insert(held);
                }
                // Members of different releases can finish their upgrades concurrently.
                Ok(SystemRecord::Level(_)) if key.key() == level_key() => {
                    catalog.schema.level =
                        siblings.iter().map(|sibling| stored_level(&sibling.value)).max().unwrap_or_default();
                }
                // `dropped/` sorts before the other records of a keyspace.
                Ok(SystemRecord::Dropped(name)) if let Some(id) = named_by(key, "dropped/") => {
                    catalog.schema.dropped.insert(id, name);
                }
                Ok(SystemRecord::Expiring) if let Some(id) = named_by(key, "expiring/") => {
                    if !catalog.schema.dropped.contains_key(&id) {
                        catalog.schema.expiring.insert(id);
                    }
                }
                Ok(SystemRecord::RangeOrder(order)) if let Some(id) = named_by(key, "range-order/") => {
                    catalog.read_ownership(id, key, winner, siblings, |held| held.order = Some((winner.dot, order)));
                }
                Ok(SystemRecord::Boundary(boundary)) if key.key() == boundary.key() => {
                    let Boundary { keyspace, order, start, owner } = boundary;
                    // A concurrent first setting may have chosen another order.
                    if order.is_none() || order == catalog.ownership(keyspace).and_then(Ownership::order) {
                        let insert = |held: &mut Ownership| _ = held.boundaries.insert(start, (winner.dot, owner));
                        catalog.read_ownership(keyspace, key, winner, siblings, insert);
                    }
                }
                Ok(SystemRecord::Assignment(hash)) if let Some(id) = named_by(key, "range-assignment/") => {
                    catalog.read_ownership(id, key, winner, siblings, |held| held.assignment = hash);
                }
                Ok(SystemRecord::Routing(policy)) if let Some(id) = named_by(key, "routing/") => {
                    catalog.read_ownership(id, key, winner, siblings, |held| held.policy = policy);
                }
                Ok(SystemRecord::Sequence(sequence)) if let Some(id) = named_by(key, "sequence/") => {
                    catalog.sequences.insert(id, sequence);
                }
                Ok(SystemRecord::Revocation(revocation)) if key.key() == revocation.record_key() => {
                    catalog.schema.revoked.insert(revocation.key_sha256, revocation);
                }
                Ok(SystemRecord::User(_)) if catalog.users.read(key.key(), siblings).is_some() => {}
                Ok(SystemRecord::Quiesce(quiesce)) if let Some(gtid) = named_by(key, "quiesce/") => {
                    catalog.schema.quiesces.insert(gtid, quiesce);
                }
                Ok(SystemRecord::Keyspace(definition) | SystemRecord::Redefined(definition))
                    if is_keyspace_name(&definition.name)
                        && let Some(id) = named_by(key, "keyspace/") =>
                {
                    catalog.read_keyspace(id, definition, siblings);
                }
                Ok(SystemRecord::Certifier) if key.key() == certifier_key() => {
                    catalog.certification.group = Some(winner.dot);
                }
                Ok(SystemRecord::Leader(_)) if key.key() == leader_key() => catalog.certification.read_leader(siblings),
                Ok(SystemRecord::CertifiedKeyspace(definition))
                    if is_keyspace_name(&definition.name)
                        && let Some(id) = named_by(key, "keyspace/") =>
                {
                    if !catalog.schema.dropped.contains_key(&id) {
                        catalog.certification.keyspaces.insert(id);
                        catalog.add_keyspace(id, definition);
                    }
                }
                Ok(SystemRecord::FieldRules(rules)) => match named_by(key, "field-rules/") {
                    Some(id) if catalog.schema.dropped.contains_key(&id) => {}
                    Some(id) => {
                        let lost = siblings.iter().filter(|sibling| sibling.value != winner.value);
                        catalog.field_rules_losers.extend(lost.map(|sibling| (sibling.dot, id)));
                        catalog.field_rules.insert(id, (winner.dot, rules));
                    }
                    None => catalog.unreadable.push(key.key_bytes()),
                },
                Ok(SystemRecord::MemberRules(held)) if key.key() == member_rules_key(held.server_id) => {
                    catalog.member_rules.insert(held.server_id, held.rules.into_iter().collect());
                }
                // Of another version, or under a key that does not name it.
                _ => catalog.unreadable.push(key.key_bytes()),
            }
        }
        let (bases, unreadable) = bases.finish();
        catalog.bases = bases;
        catalog.unreadable.extend(unreadable);
        catalog
    }

    /// The keyspace that answers to a name, or that has it as its id.
    pub fn keyspace(&self, name: &str) -> Option<(KeyspaceId, &KeyspaceDefinition)> {
        let id = self.names.get(name).copied().or_else(|| name.parse().ok())?;
        self.keyspaces.get(&id).map(|definition| (id, definition))
    }

    /// What requests call a keyspace, its name or its id where an older one has the name, and its definition.
    pub fn called(&self, id: KeyspaceId) -> Option<(String, &KeyspaceDefinition)> {
        let definition = self.keyspaces.get(&id)?;
        let is_by_name = self.names.get(&definition.name) == Some(&id);
        Some((if is_by_name { definition.name.clone() } else { id.to_string() }, definition))
    }

    /// The name of a keyspace for messages, also after it was dropped.
    pub(crate) fn name_of(&self, id: KeyspaceId) -> String {
        let dropped = || self.schema.dropped_name(id).map_or_else(|| id.to_string(), str::to_owned);
        self.called(id).map_or_else(dropped, |(name, _)| name)
    }

    /// The feature level, dropped and expiring keyspaces, and quiesces.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// The users.
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// Whether any keyspace has ever had an owner or a routing policy.
    pub fn has_ranges(&self) -> bool {
        !self.ownerships.is_empty()
    }

    /// The Raft group and the certified keyspaces.
    pub fn certification(&self) -> &Certification {
        &self.certification
    }

    /// Whether a write may have to run on another member: at an owner, or at the leader.
    pub fn routes_writes(&self) -> bool {
        self.has_ranges() || !self.certification.keyspaces.is_empty()
    }

    /// The ranges and the routing policy of a keyspace, if it has either.
    pub fn ownership(&self, id: KeyspaceId) -> Option<&Ownership> {
        self.ownerships.get(&id)
    }

    /// All keyspaces that have ranges or a routing policy.
    pub fn ownerships(&self) -> impl Iterator<Item = (KeyspaceId, &Ownership)> {
        self.ownerships.iter().map(|(id, ownership)| (*id, ownership))
    }

    /// The sequence settings of a keyspace.
    pub fn sequence(&self, id: KeyspaceId) -> Sequence {
        self.sequences.get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn kind(&self, id: KeyspaceId) -> Option<KeyspaceKind> {
        self.keyspaces.get(&id).map(|definition| definition.kind)
    }

    /// All keyspaces, each with whether its name answers to it, in order of ids.
    pub fn keyspaces(&self) -> impl Iterator<Item = (KeyspaceId, &KeyspaceDefinition, bool)> {
        self.keyspaces.iter().map(|(id, definition)| (*id, definition, self.names.get(&definition.name) == Some(id)))
    }

    /// All members, in order of server ids; those too that were removed.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// The members that have not been removed.
    pub fn present(&self) -> BTreeSet<u32> {
        self.members().filter(|member| member.status != MemberStatus::Removed).map(|member| member.server_id).collect()
    }

    /// One member.
    pub fn member(&self, server_id: u32) -> Option<&Member> {
        self.members.get(&server_id)
    }

    /// Who should have links to whom. Mesh, unless set.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Topologies that were set at the same time as [`Catalog::topology`] and lost, each with its write set.
    pub fn topology_losers(&self) -> &[(Dot, Topology)] {
        &self.topology_losers
    }

    /// The bases that applied-sets may be expressed by.
    pub fn bases(&self) -> &Bases {
        &self.bases
    }

    /// The merge rules of a keyspace, in order.
    pub fn field_rules(&self, keyspace: KeyspaceId) -> &[FieldRule] {
        self.field_rules.get(&keyspace).map_or(&[], |(_, held)| &held.rules)
    }

    /// The write set that set the merge rules of a keyspace.
    pub fn field_rules_version(&self, keyspace: KeyspaceId) -> Option<Dot> {
        self.field_rules.get(&keyspace).map(|(dot, _)| *dot)
    }

    /// Merge rules that were set at the same time as those in force and lost: each by its write set, with the keyspace.
    pub fn field_rules_losers(&self) -> &[(Dot, KeyspaceId)] {
        &self.field_rules_losers
    }

    /// The rule that is for a field, if any.
    pub fn field_rule(&self, keyspace: KeyspaceId, path: &FieldPath) -> Option<&FieldRule> {
        let matches = |rule: &&FieldRule| rule.pattern.parse().is_ok_and(|pattern: PathPattern| pattern.matches(path));
        self.field_rules(keyspace).iter().find(matches)
    }

    /// The version of a rule that a member's program has beside those that every node knows.
    pub fn member_rule(&self, server_id: u32, rule: &str) -> Option<u32> {
        self.member_rules.get(&server_id)?.get(rule).copied()
    }

    /// The rules of its own that a member has said it has.
    pub fn member_rules(&self, server_id: u32) -> impl Iterator<Item = (&str, u32)> {
        self.member_rules.get(&server_id).into_iter().flatten().map(|(name, version)| (name.as_str(), *version))
    }

    /// The rules that some keyspace names.
    pub fn rules_in_use(&self) -> BTreeSet<&str> {
        self.field_rules.values().flat_map(|(_, held)| &held.rules).map(|rule| rule.rule.as_str()).collect()
    }

    /// Whether all members have one and the same version of a rule. Every node knows those that ship; of the others
    /// those members are given back that have it not, or in another version than most.
    ///
    /// It depends on nothing but the system keyspace, so nodes that have applied the same apply the same rules.
    pub fn members_without(&self, rule: &str) -> Vec<u32> {
        if RULES.iter().any(|known| known.name == rule) {
            return Vec::new();
        }
        let versions: Vec<(u32, Option<u32>)> =
            self.present().into_iter().map(|id| (id, self.member_rule(id, rule))).collect();
        let count = |version: Option<u32>| versions.iter().filter(|(_, other)| *other == version).count();
        let most = versions.iter().filter_map(|(_, version)| *version).max_by_key(|v| (count(Some(*v)), *v));
        versions.into_iter().filter(|(_, version)| version.is_none() || *version != most).map(|(id, _)| id).collect()
    }

    /// The keys that seal contexts; none before the node has heard from its cluster.
    pub fn cluster_keys(&self) -> &ClusterKeys {
        &self.cluster_keys
    }

    /// Keys of records that a newer version wrote, or that do not lie where they belong.
    pub fn unreadable(&self) -> &[Bytes] {
        &self.unreadable
    }

    /// Applies one record of a keyspace's ranges, and notes a concurrent one that lost. `keyspace/` sorts before them.
    fn read_ownership(
        &mut self,
        id: KeyspaceId,
        key: &RecordKey,
        winner: &Sibling,
        siblings: &[Sibling],
        apply: impl FnOnce(&mut Ownership),
    ) {
        if self.keyspaces.contains_key(&id) {
            let ownership = self.ownerships.entry(id).or_insert_with(|| Ownership::new(id));
            let loser = siblings.iter().find(|sibling| sibling.value != winner.value);
            ownership.losers.extend(loser.map(|loser| (key.key_bytes(), loser.dot)));
            apply(ownership);
        }
    }

    /// `latest` is the definition with the greatest timestamp among `siblings`.
    fn read_keyspace(&mut self, id: KeyspaceId, latest: KeyspaceDefinition, siblings: &[Sibling]) {
        let (mut created, mut redefined) = (Vec::new(), BTreeMap::new());
        for sibling in siblings {
            match SystemRecord::decode(&sibling.value) {
                Ok(SystemRecord::Keyspace(definition)) if is_keyspace_name(&definition.name) => {
                    created.push((sibling.dot, definition.name));
                }
                Ok(SystemRecord::Redefined(definition)) if is_keyspace_name(&definition.name) => {
                    redefined.insert((sibling.hlc, sibling.dot), definition);
                }
                _ => {}
            }
        }
        if self.schema.dropped.contains_key(&id) {
            let redefined = redefined.into_iter().map(|((_, dot), definition)| (dot, definition.name));
            return self.schema.dropped_creations.extend(created.into_iter().chain(redefined));
        }
        let Some(definition) = redefined.into_values().next_back() else { return self.add_keyspace(id, latest) };
        let renamed = created.into_iter().filter(|(_, name)| *name != definition.name);
        self.schema.renamed_creations.extend(renamed.map(|(dot, name)| (dot, (id, name))));
        self.add_keyspace(id, definition);
    }

    fn add_keyspace(&mut self, id: KeyspaceId, definition: KeyspaceDefinition) {
        // A certified keyspace keeps its name, or its clients would lose their guarantees to a concurrent creation.
        let is_plain = |id| !self.certification.certifies(id);
        let age = |id: KeyspaceId, definition: &KeyspaceDefinition| (is_plain(id), definition.created, id);
        let holder = self.names.get(&definition.name).copied();
        let older = holder.is_none_or(|held| age(id, &definition) < age(held, &self.keyspaces[&held]));
        if older {
            self.names.insert(definition.name.clone(), id);
        }
        self.schema.expiring.extend(id.is_redis().then_some(id));
        self.keyspaces.insert(id, definition);
    }
}

/// Whether `name` may name a keyspace: it cannot be taken for an id, and prints as itself.
pub fn is_keyspace_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    name.len() <= 128 && name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.chars().all(allowed)
}

/// What stands of records of one member that were written at the same time, of which `latest` is the
/// one of the greatest stamp.
///
/// The member writes its record as well, when its address has changed or it takes a step by itself,
/// and may do so before it has heard of a drain or a removal. Others write it only because an
/// operator wants it. So where the member stands is what others wrote, whatever the stamps say, and
/// where it is reached is what it wrote itself.
fn resolved(latest: Member, siblings: &[Sibling]) -> Member {
    let server_id = latest.server_id;
    let newest = |own: bool| {
        let written = siblings.iter().filter(|sibling| (sibling.dot.origin.server_id == server_id) == own);
        let members = written.filter_map(|sibling| match SystemRecord::decode(&sibling.value) {
            Ok(SystemRecord::Member(member)) if member.server_id == server_id => Some((sibling, member)),
            _ => None,
        });
        members.max_by_key(|(sibling, _)| (sibling.hlc, sibling.dot)).map(|(_, member)| member)
    };
    match (newest(true), newest(false)) {
        (Some(own), Some(wanted)) => Member { status: wanted.status, ..own },
        _ => latest,
    }
}

/// The level in a value of the record `level`. Any other value has the lowest level.
pub fn stored_level(value: &[u8]) -> Level {
    match SystemRecord::decode(value) {
        Ok(SystemRecord::Level(number)) => Level::from_number(number),
        _ => Level::default(),
    }
}

/// All topologies among these siblings that can be read.
fn topologies(siblings: &[Sibling]) -> impl Iterator<Item = (Dot, Topology)> {
    siblings.iter().filter_map(|sibling| match SystemRecord::decode(&sibling.value) {
        Ok(SystemRecord::Topology(topology)) => Some((sibling.dot, topology)),
        _ => None,
    })
}

/// The keyspace id or GTID after `prefix` in a key of the system keyspace. No reserved keyspace parses as an id.
fn named_by<T: std::str::FromStr>(key: &RecordKey, prefix: &str) -> Option<T> {
    std::str::from_utf8(key.key()).ok()?.strip_prefix(prefix)?.parse().ok()
}
