//! The construction of a catalog from the records of the system keyspace, including the resolution of their siblings.

use std::collections::BTreeMap;

use polyarch_crdt::document::Layout;
use polyarch_crdt::merge::{check_name, is_built_in};
use polyarch_crdt::{Dot, FieldPath, Record, Sibling, lww};

use super::{
    Catalog, KeyspaceDefinition, Member, ModelFields, RESTORE_KEY, StoredRule, SystemRecord, cluster_key_key,
    field_changes, is_keyspace_name, member_key, member_rules_key, stored_level, topology_key,
};
use crate::cluster::bases::BasesReader;
use crate::cluster::catalog::MemberStatus;
use crate::cluster::certification::{COPY_SUFFIX, certifier_key, leader_key};
use crate::cluster::enrolment::InvitationName;
use crate::cluster::ownership::{Boundary, Ownership};
use crate::cluster::schema::level_key;
use crate::cluster::topology::Topology;
use crate::model::keyspace::{KeyspaceId, RecordKey};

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
            if let Some(login) = named_by(key, "blocked/") {
                catalog.schema.blocked.insert(login);
                continue;
            }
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
                Ok(SystemRecord::Marked) if let Some(id) = named_by(key, "marked/") => {
                    if !catalog.schema.dropped.contains_key(&id) {
                        catalog.schema.marked.insert(id);
                    }
                }
                Ok(SystemRecord::Absent) if let Some(id) = named_by(key, "absent/") => {
                    catalog.schema.absent.insert(id, winner.dot);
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
                // `keyspace/` sorts before it.
                Ok(SystemRecord::SizeLimit(bytes)) if let Some(id) = named_by(key, "size-limit/") => {
                    if catalog.kind(id).is_some() && id.is_redis() && !catalog.certification.certifies(id) {
                        catalog.size_limits.insert(id, bytes);
                    }
                }
                Ok(SystemRecord::Strict) if let Some(id) = named_by(key, "strict/") => _ = catalog.strict.insert(id),
                Ok(SystemRecord::Revocation(revocation)) if key.key() == revocation.record_key() => {
                    catalog.schema.revoked.insert(revocation.key_sha256, revocation);
                }
                Ok(SystemRecord::User(_)) if catalog.users.read(key.key(), siblings).is_some() => {}
                Ok(SystemRecord::Holder(status)) if catalog.directory.read(key.key(), status).is_some() => {}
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
                Ok(SystemRecord::CertifiedDatabase) if let Some(name) = named_by(key, "certified-database/") => {
                    catalog.certification.reserved.insert(name);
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
                        catalog.fields.entry(id).or_default().read_lists(rules.clone().into(), siblings);
                        catalog.field_rules.insert(id, (winner.dot, rules));
                    }
                    None => catalog.unreadable.push(key.key_bytes()),
                },
                // `field-rules/` sorts before it.
                Ok(SystemRecord::FieldChange(change))
                    if let Some(id) = keyspace_before_hash(key, field_changes::KEY_PREFIX)
                        && key.key() == change.key(id) =>
                {
                    if let Some(fields) = catalog.fields.get_mut(&id) {
                        fields.read_change(winner.dot, change, siblings);
                    }
                }
                // `keyspace/` sorts before it.
                Ok(SystemRecord::Required(_)) if let Some(id) = named_by(key, "required/") => {
                    if catalog.kind(id).is_some() {
                        catalog.require(id, required(siblings));
                    }
                }
                Ok(SystemRecord::Model(_)) if let Some(id) = named_by(key, "model/") => {
                    if catalog.kind(id).is_some() {
                        let model = ModelFields::merged(&models(siblings));
                        catalog.require(id, model.required.iter().cloned());
                        catalog.models.insert(id, model);
                    }
                }
                Ok(SystemRecord::Index(paths)) if let Some(id) = indexed_by(key, &paths) => {
                    if catalog.kind(id) == Some(super::KeyspaceKind::Doc) {
                        catalog.indexes.entry(id).or_default().insert(paths);
                    }
                }
                Ok(SystemRecord::MemberRules(held)) if key.key() == member_rules_key(held.server_id) => {
                    catalog.member_rules.insert(held.server_id, held.rules.into_iter().collect());
                }
                Ok(SystemRecord::StoredRule(definition))
                    if let Some(name) = named_by::<String>(key, "merge-rule/")
                        && check_name(&name).is_ok()
                        && !is_built_in(&name) =>
                {
                    let losers = siblings.iter().filter(|sibling| sibling.value != winner.value);
                    let losers = losers.map(|sibling| sibling.dot).collect();
                    catalog.stored_rules.insert(name, StoredRule { version: winner.dot, definition, losers });
                }
                Ok(SystemRecord::SuspectClock(suspect)) if let Some(id) = named_by(key, "clock-suspect/") => {
                    catalog.clocks.suspect.insert(id, suspect);
                }
                Ok(SystemRecord::ClockReset(greatest)) if let Some(id) = named_by(key, "clock-reset/") => {
                    catalog.clocks.resets.insert(id, greatest);
                }
                Ok(SystemRecord::Claim(claim))
                    if let Some(name) = named_by::<String>(key, "claimed/")
                        && let Some(invitation) = InvitationName::parse(&name) =>
                {
                    catalog.enrolment.claims.insert(invitation, claim);
                }
                Ok(SystemRecord::Renewal(renewal)) if key.key() == renewal.record_key() => {
                    catalog.enrolment.renewals.insert(renewal.key_sha256, renewal.pem);
                }
                Ok(SystemRecord::Site(site)) if key.key() == site.record_key() => {
                    catalog.enrolment.sites.insert(site.server_id, site);
                }
                Ok(SystemRecord::Restriction(mut restriction)) if key.key() == restriction.record_key() => {
                    restriction.is_pending = siblings.iter().all(|sibling| {
                        matches!(SystemRecord::decode(&sibling.value), Ok(SystemRecord::Restriction(one)) if one.is_pending)
                    });
                    catalog.enrolment.restrictions.insert(restriction.server_id, restriction);
                }
                Ok(SystemRecord::SiteCopy(copy)) if key.key() == copy.record_key() => {
                    catalog.enrolment.copies.insert(copy.server_id, copy);
                }
                Ok(SystemRecord::RevokedMachine(mut machine)) if key.key() == machine.record_key() => {
                    machine.is_abandoned = siblings.iter().any(|sibling| {
                        matches!(SystemRecord::decode(&sibling.value), Ok(SystemRecord::RevokedMachine(one)) if one.is_abandoned)
                    });
                    catalog.enrolment.revoked_machines.insert(machine.key_sha256, machine);
                }
                Ok(record @ (SystemRecord::Guard(_) | SystemRecord::History(_) | SystemRecord::HistoryOf(_)))
                    if catalog.read_control(key.key(), record.clone(), winner, siblings).is_some() => {}
                Ok(SystemRecord::Group(_)) if catalog.users.read_group(key.key(), siblings).is_some() => {}
                Ok(SystemRecord::Restore) if key.key() == RESTORE_KEY => {
                    siblings.iter().for_each(|sibling| catalog.restores.add(sibling.dot));
                }
                // The record is of another version, or its key does not match it.
                _ => catalog.unreadable.push(key.key_bytes()),
            }
        }
        let reserved = catalog.certification.reserved.iter().filter_map(|name| catalog.names.get(name).copied());
        catalog.certification.converting = reserved.filter(|id| !catalog.certification.certifies(*id)).collect();
        let is_copy = |id: &KeyspaceId| catalog.name_of(*id).ends_with(COPY_SUFFIX);
        let copies: Vec<KeyspaceId> = catalog.certification.databases().filter(is_copy).collect();
        catalog.certification.converting.extend(copies);
        catalog.merge_fields();
        catalog.link_histories();
        catalog.separate_restricted_sites();
        for (id, model) in &catalog.models {
            catalog.declarations.entry(*id).or_default().required.use_tombstones(model.with_named_fields());
        }
        for (id, declarations) in &catalog.declarations {
            if !declarations.is_empty() || !declarations.types.is_empty() {
                catalog.layouts.extend(Layout::of(declarations).map(|layout| (*id, layout.into())));
            }
        }
        let (bases, unreadable) = bases.finish();
        catalog.bases = bases;
        catalog.unreadable.extend(unreadable);
        catalog
    }

    /// A restricted site has a member's record only if it was trusted, or an administrator has changed its status.
    fn separate_restricted_sites(&mut self) {
        for restriction in self.enrolment.restrictions.values().filter(|one| !one.is_pending) {
            let server_id = restriction.server_id;
            let former = self.members.remove(&server_id);
            let status = former.as_ref().map_or(MemberStatus::Active, |member| member.status);
            let recorded = self.enrolment.sites.get(&server_id).map(|site| site.name.clone());
            let name = recorded.or(former.map(|member| member.name)).or(restriction.placements.first().cloned());
            let site = Member { server_id, name: name.unwrap_or_default(), addresses: Vec::new(), status };
            self.enrolment.restricted_sites.insert(server_id, site);
        }
    }

    fn require(&mut self, id: KeyspaceId, fields: impl Iterator<Item = String>) {
        let required = &mut self.declarations.entry(id).or_default().required;
        *required = fields.chain(required.patterns().to_vec()).collect();
    }

    fn merge_fields(&mut self) {
        for (id, (version, rules)) in &mut self.field_rules {
            let fields = self.fields.entry(*id).or_default();
            fields.merge(*version);
            *rules = fields.settings().clone().into();
            self.field_rules_losers.extend(fields.lost_lists().map(|dot| (dot, *id)));
            let mut declarations = fields.settings().declarations();
            declarations.required = self.declarations.remove(id).unwrap_or_default().required;
            self.has_types |= !declarations.types.is_empty();
            self.declarations.insert(*id, declarations);
        }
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
        let mut created = Vec::new();
        let mut redefined = BTreeMap::new();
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

/// Combines concurrent records of one member, of which `latest` has the greatest timestamp.
///
/// A member writes its own record when its address or status changes, possibly before it has learned of a drain or a
/// removal. Other members write the record only for an operator. The status therefore comes from the other members,
/// whatever the timestamps, and the addresses come from the member itself.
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

/// The members that any of these concurrent lists requires.
fn required(siblings: &[Sibling]) -> impl Iterator<Item = String> {
    siblings.iter().flat_map(|sibling| match SystemRecord::decode(&sibling.value) {
        Ok(SystemRecord::Required(members)) => members,
        _ => Vec::new(),
    })
}

fn models(siblings: &[Sibling]) -> Vec<ModelFields> {
    let model = |sibling: &Sibling| match SystemRecord::decode(&sibling.value) {
        Ok(SystemRecord::Model(model)) => model,
        _ => ModelFields::unknown(),
    };
    siblings.iter().map(model).collect()
}

/// The keyspace of an index, if the definition is valid and has this key.
fn indexed_by(key: &RecordKey, paths: &[String]) -> Option<KeyspaceId> {
    let id = keyspace_before_hash(key, "query-index/")?;
    (key.key() == super::index_key(id, paths) && crate::model::index::index_paths(paths).is_ok()).then_some(id)
}

fn keyspace_before_hash(key: &RecordKey, prefix: &str) -> Option<KeyspaceId> {
    named_by::<String>(key, prefix)?.rsplit_once('/')?.0.parse().ok()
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
