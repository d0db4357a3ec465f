//! The system keyspace: members, keyspace definitions, cluster keys, the topology and bases,
//! replicated like any data.
//!
//! Each is one record under a key that names it, and is read as `lww`. A member's record combines what the member wrote
//! with what others wrote. [`Catalog`] is the parsed form of all records.

mod controls;
pub(crate) mod field_changes;
mod fields;
mod keyspace;
mod load;
mod member;
mod model_fields;
mod record;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use polyarch_crdt::document::{Declarations, DocumentError, Form, Layout, ParsedWrite};
use polyarch_crdt::merge::is_built_in;
use polyarch_crdt::{ClusterKeys, Dot, FieldPath};

use crate::cluster::bases::Bases;
use crate::cluster::certification::Certification;
use crate::cluster::clocks::Clocks;
use crate::cluster::directory::Directory;
use crate::cluster::enrolment::Enrolment;
use crate::cluster::ownership::Ownership;
pub use crate::cluster::restores::{RESTORE_KEY, RestoreMarks};
use crate::cluster::schema::Schema;
use crate::cluster::topology::Topology;
use crate::cluster::users::Users;
use crate::model::keyspace::KeyspaceId;
use crate::model::range::Owner;
use crate::model::sequence::Sequence;
pub use controls::{Controls, HistorySetting, StoredControls, guard_key, history_key, history_of_key};
pub use field_changes::{FieldChange, LostChange, MergedFields};
pub use fields::{Aspect, FIELD_SETTINGS_MAX, FieldSetting, FieldSettings, Setting};
pub use keyspace::{KeyspaceDefinition, KeyspaceKind, is_keyspace_name};
pub use member::{Member, MemberChange, MemberStatus};
pub use model_fields::ModelFields;
pub use record::{
    BaseDefinition, SystemRecord, base_key, cluster_key_key, field_rules_key, index_key, keyspace_key, member_key,
    member_rules_key, model_key, required_key, size_limit_key, stored_level, stored_rule_key, strict_key, topology_key,
};
pub use rules::{FieldRule, FieldRules, MemberRules, RuleDefinition, StoredRule};

/// The parsed contents of the system keyspace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog {
    keyspaces: BTreeMap<KeyspaceId, KeyspaceDefinition>,
    names: BTreeMap<String, KeyspaceId>,
    members: BTreeMap<u32, Member>,
    cluster_keys: ClusterKeys,
    topology: Topology,
    /// Topologies that were set concurrently with the one in force and differ from it, each with its write set.
    topology_losers: Vec<(Dot, Topology)>,
    bases: Bases,
    schema: Schema,
    users: Users,
    directory: Directory,
    certification: Certification,
    ownerships: BTreeMap<KeyspaceId, Ownership>,
    sequences: BTreeMap<KeyspaceId, Sequence>,
    size_limits: BTreeMap<KeyspaceId, u64>,
    strict: BTreeSet<KeyspaceId>,
    fields: BTreeMap<KeyspaceId, MergedFields>,
    /// The same settings in their released form, with the write set of the latest change.
    field_rules: BTreeMap<KeyspaceId, (Dot, FieldRules)>,
    /// The write sets of rules that were set concurrently with those in force, and differ.
    field_rules_losers: Vec<(Dot, KeyspaceId)>,
    /// The required fields of each keyspace, and the declarations among its rules.
    declarations: BTreeMap<KeyspaceId, Declarations>,
    layouts: BTreeMap<KeyspaceId, Arc<Layout>>,
    models: BTreeMap<KeyspaceId, ModelFields>,
    has_types: bool,
    controls: BTreeMap<KeyspaceId, StoredControls>,
    /// The source of each dropped history keyspace, by name.
    dropped_histories: BTreeMap<String, String>,
    indexes: BTreeMap<KeyspaceId, BTreeSet<Vec<String>>>,
    member_rules: BTreeMap<u32, BTreeMap<String, u32>>,
    stored_rules: BTreeMap<String, StoredRule>,
    restores: RestoreMarks,
    clocks: Clocks,
    enrolment: Enrolment,
    /// The keys of records that a newer version wrote and this one cannot read, or that are stored under the wrong key.
    unreadable: Vec<Bytes>,
}

impl Catalog {
    /// The keyspace with this name or id.
    pub fn keyspace(&self, name: &str) -> Option<(KeyspaceId, &KeyspaceDefinition)> {
        let id = self.names.get(name).copied().or_else(|| name.parse().ok())?;
        self.keyspaces.get(&id).map(|definition| (id, definition))
    }

    /// How requests address a keyspace, and its definition. That is its name, or its id if an older keyspace has the
    /// name.
    pub fn called(&self, id: KeyspaceId) -> Option<(String, &KeyspaceDefinition)> {
        let definition = self.keyspaces.get(&id)?;
        let is_by_name = self.names.get(&definition.name) == Some(&id);
        Some((if is_by_name { definition.name.clone() } else { id.to_string() }, definition))
    }

    /// The name of a keyspace for messages, also after it was dropped.
    pub fn name_of(&self, id: KeyspaceId) -> String {
        let dropped = || self.schema.dropped_name(id).map_or_else(|| id.to_string(), str::to_owned);
        self.called(id).map_or_else(dropped, |(name, _)| name)
    }

    /// The feature level, dropped and expiring keyspaces, and quiesces.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// The claimed invitations and the renewed certificates.
    pub fn enrolment(&self) -> &Enrolment {
        &self.enrolment
    }

    /// The records about wrong clocks.
    pub fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// The marks of the latest restores.
    pub fn restores(&self) -> &RestoreMarks {
        &self.restores
    }

    /// The users.
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// The advertised placements.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Whether any keyspace has ever had an owner or a routing policy.
    #[inline]
    pub fn has_ranges(&self) -> bool {
        !self.ownerships.is_empty()
    }

    /// The Raft group and the certified keyspaces.
    pub fn certification(&self) -> &Certification {
        &self.certification
    }

    /// Whether a write may have to run on another member: at an owner, or at the leader.
    pub fn routes_writes(&self) -> bool {
        self.has_ranges() || !self.certification.keyspaces.is_empty() || !self.certification.reserved.is_empty()
    }

    /// The ranges and the routing policy of a keyspace, if it has either.
    #[inline]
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

    /// The size limit of a Redis database, in bytes.
    pub fn size_limit(&self, id: KeyspaceId) -> Option<u64> {
        self.size_limits.get(&id).copied()
    }

    /// All size limits.
    pub fn size_limits(&self) -> &BTreeMap<KeyspaceId, u64> {
        &self.size_limits
    }

    /// Whether a keyspace is strict.
    pub fn is_strict(&self, id: KeyspaceId) -> bool {
        self.strict.contains(&id)
    }

    /// Whether any keyspace is strict.
    #[inline]
    pub fn has_strict_keyspaces(&self) -> bool {
        !self.strict.is_empty()
    }

    /// The servers that issue the sequence ids of a keyspace from their integer ranges. If it is empty, every server
    /// issues its own.
    pub fn id_owners(&self, id: KeyspaceId) -> BTreeSet<u32> {
        let segments = self.ownership(id).map(Ownership::integer_segments).unwrap_or_default().into_iter();
        segments.filter_map(|(_, owner)| if let Owner::Server(id) = owner { Some(id) } else { None }).collect()
    }

    /// The kind of a keyspace, if it exists.
    #[inline]
    pub fn kind(&self, id: KeyspaceId) -> Option<KeyspaceKind> {
        self.keyspaces.get(&id).map(|definition| definition.kind)
    }

    /// All keyspaces in order of ids, each with whether its name resolves to it.
    pub fn keyspaces(&self) -> impl Iterator<Item = (KeyspaceId, &KeyspaceDefinition, bool)> {
        self.keyspaces.iter().map(|(id, definition)| (*id, definition, self.names.get(&definition.name) == Some(id)))
    }

    /// All members in order of server ids, including removed ones.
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

    /// The topology, which is a mesh unless it was set.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Topologies that were set concurrently with [`Catalog::topology`] and lost, each with its write set.
    pub fn topology_losers(&self) -> &[(Dot, Topology)] {
        &self.topology_losers
    }

    /// The bases that applied-sets can refer to.
    pub fn bases(&self) -> &Bases {
        &self.bases
    }

    /// The types, forms and merge rules of a keyspace.
    pub fn fields(&self, keyspace: KeyspaceId) -> &MergedFields {
        static NONE: LazyLock<MergedFields> = LazyLock::new(MergedFields::default);
        self.fields.get(&keyspace).unwrap_or(&NONE)
    }

    /// The same settings in their released form, in order.
    pub fn field_rules(&self, keyspace: KeyspaceId) -> &[FieldRule] {
        self.field_rules.get(&keyspace).map_or(&[], |(_, held)| &held.rules)
    }

    /// The write set that set the merge rules of a keyspace.
    pub fn field_rules_version(&self, keyspace: KeyspaceId) -> Option<Dot> {
        self.field_rules.get(&keyspace).map(|(dot, _)| *dot)
    }

    /// The write sets of merge rules that lost against concurrent ones, each with its keyspace.
    pub fn field_rules_losers(&self) -> &[(Dot, KeyspaceId)] {
        &self.field_rules_losers
    }

    /// The declared forms and the required fields of a keyspace.
    pub fn declarations(&self, keyspace: KeyspaceId) -> &Declarations {
        static NONE: Declarations = Declarations::NONE;
        self.declarations.get(&keyspace).unwrap_or(&NONE)
    }

    /// Parses a put that will probably create its document.
    ///
    /// # Errors
    /// If the text is not JSON that a document can have.
    pub fn parse_creation(&self, keyspace: KeyspaceId, text: &Bytes) -> Result<ParsedWrite, DocumentError> {
        match self.layout(keyspace) {
            Some(layout) => ParsedWrite::of_declared_creation(text, layout),
            None if self.declarations(keyspace).is_empty() => ParsedWrite::of_creation(text),
            None => ParsedWrite::new(text),
        }
    }

    /// Whether any keyspace may have declarations.
    pub fn has_declarations(&self) -> bool {
        !self.declarations.is_empty()
    }

    /// The compiled declarations of a keyspace, if it has any and they can be compiled.
    pub fn layout(&self, keyspace: KeyspaceId) -> Option<&Arc<Layout>> {
        self.layouts.get(&keyspace)
    }

    /// The required fields that programs have declared for a keyspace.
    pub fn model(&self, keyspace: KeyspaceId) -> Option<&ModelFields> {
        self.models.get(&keyspace)
    }

    /// Whether any keyspace declares a type.
    pub fn has_types(&self) -> bool {
        self.has_types
    }

    /// The paths of each index of a keyspace.
    pub fn indexes(&self, keyspace: KeyspaceId) -> &BTreeSet<Vec<String>> {
        static NONE: BTreeSet<Vec<String>> = BTreeSet::new();
        self.indexes.get(&keyspace).unwrap_or(&NONE)
    }

    /// The keyspaces that have indexes.
    pub fn indexed_keyspaces(&self) -> impl Iterator<Item = KeyspaceId> {
        self.indexes.keys().copied()
    }

    /// The merge rule that applies to a field, if any.
    pub fn field_rule(&self, keyspace: KeyspaceId, path: &FieldPath) -> Option<&FieldRule> {
        let mut settings = self.fields(keyspace).settings().all().iter();
        let position = settings.position(|one| one.aspect() == Aspect::Rule && one.pattern.matches(path))?;
        self.field_rules(keyspace).get(position)
    }

    /// The rule in Lua with this name. It takes precedence over a custom rule of a member's binary.
    pub fn stored_rule(&self, name: &str) -> Option<&StoredRule> {
        self.stored_rules.get(name)
    }

    /// All rules in Lua, in order of names.
    pub fn stored_rules(&self) -> impl Iterator<Item = (&str, &StoredRule)> {
        self.stored_rules.iter().map(|(name, rule)| (name.as_str(), rule))
    }

    /// The assignments of a rule in all keyspaces.
    pub fn assignments<'a>(&'a self, rule: &'a str) -> impl Iterator<Item = (KeyspaceId, &'a FieldRule)> {
        let all = self.field_rules.iter().flat_map(|(id, (_, held))| held.rules.iter().map(|one| (*id, one)));
        all.filter(move |(_, assignment)| assignment.rule == rule)
    }

    /// The version of a custom rule in a member's binary.
    pub fn member_rule(&self, server_id: u32, rule: &str) -> Option<u32> {
        self.member_rules.get(&server_id)?.get(rule).copied()
    }

    /// The custom rules that a member has announced.
    pub fn member_rules(&self, server_id: u32) -> impl Iterator<Item = (&str, u32)> {
        self.member_rules.get(&server_id).into_iter().flatten().map(|(name, version)| (name.as_str(), *version))
    }

    /// The rules that any keyspace uses.
    pub fn rules_in_use(&self) -> BTreeSet<&str> {
        self.fields.values().flat_map(|fields| fields.settings().all()).filter_map(FieldSetting::rule).collect()
    }

    /// The members on which a rule is missing, or has another version than on most. Every member has the built-in
    /// and the stored rules.
    ///
    /// The result depends only on the system keyspace, so nodes with equal applied-sets apply the same rules.
    pub fn members_without(&self, rule: &str) -> Vec<u32> {
        if Form::is_named_by(rule) || is_built_in(rule) || self.stored_rules.contains_key(rule) {
            return Vec::new();
        }
        let versions: Vec<(u32, Option<u32>)> =
            self.present().into_iter().map(|id| (id, self.member_rule(id, rule))).collect();
        let count = |version: Option<u32>| versions.iter().filter(|(_, other)| *other == version).count();
        let most = versions.iter().filter_map(|(_, version)| *version).max_by_key(|v| (count(Some(*v)), *v));
        versions.into_iter().filter(|(_, version)| version.is_none() || *version != most).map(|(id, _)| id).collect()
    }

    /// The keys that seal contexts. There are none before the node has received its cluster's data.
    pub fn cluster_keys(&self) -> &ClusterKeys {
        &self.cluster_keys
    }

    /// The keys of records that a newer version wrote, or that are stored under the wrong key.
    pub fn unreadable(&self) -> &[Bytes] {
        &self.unreadable
    }
}
