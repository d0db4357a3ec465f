//! Creating, dropping, truncating, renaming and altering keyspaces.
//!
//! A joining member cannot create or drop a keyspace, because it may not know the earlier generations of the name, or a
//! rename.

use polyarch_crdt::{Hlc, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::cluster::catalog::{
    self, Catalog, FieldRules, KeyspaceDefinition, KeyspaceKind, MemberStatus, SystemRecord,
};
use polyarch_model::cluster::ownership::{assignment_key, sequence_key};
use polyarch_model::cluster::schema::{dropped_key, expiring_key, marked_key};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::sequence::Sequence;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::ensure::unknown_model;
use super::{CatalogEditor, Decision, system_change};

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn create_keyspace(
        &self,
        name: String,
        kind: KeyspaceKind,
        sequence: Sequence,
    ) -> Result<Decision, Refusal> {
        self.create_keyspace_as(name, kind, sequence, false)
    }

    /// Only the leader creates a keyspace that `is_certified`.
    pub(in crate::replica) fn create_keyspace_as(
        &self,
        name: String,
        kind: KeyspaceKind,
        sequence: Sequence,
        is_certified: bool,
    ) -> Result<Decision, Refusal> {
        self.admission.check_writable()?;
        self.check_name_is_free(&name)?;
        check_creation(&name, kind, sequence, is_certified)?;
        let derived = self.derive_id(&name, kind, sequence, is_certified)?;
        Ok(Decision::new(is_certified, move |dot, created| {
            let id = if seeded_bug("keyspace-id-of-creation") { KeyspaceId { dot, index: 0 } } else { derived };
            let mut changes = creation(id, KeyspaceDefinition { name, kind, created }, sequence, is_certified);
            changes.extend((kind == KeyspaceKind::Doc && !is_certified).then(|| unknown_model(id)));
            changes
        }))
    }

    pub(in crate::replica) fn create_database(&self, database: DatabaseId) -> Result<Decision, Refusal> {
        self.admission.check_writable()?;
        self.check_name_is_free(database.keyspace())?;
        let id = self.derive_redis_id(database.keyspace())?;
        Ok(Decision::new(false, move |_, created| redis_creation(id, database, created)))
    }

    pub(super) fn check_name_is_free(&self, name: &str) -> Result<(), Refusal> {
        match self.view.catalog.keyspace(name) {
            _ if !catalog::is_keyspace_name(name) => Err(Refusal::KeyspaceName(name.to_owned())),
            Some(_) => Err(Refusal::KeyspaceExists(name.to_owned())),
            None if self.view.catalog.certification().is_reserved(name) => Err(Refusal::Converting(name.to_owned())),
            None => Ok(()),
        }
    }

    /// The id of the first generation of this name and these settings that the catalog does not have. Members that create the same
    /// keyspace concurrently derive the same id.
    pub(super) fn derive_id(
        &self,
        name: &str,
        kind: KeyspaceKind,
        sequence: Sequence,
        is_certified: bool,
    ) -> Result<KeyspaceId, Refusal> {
        let settings = if sequence == Sequence::default() {
            kind.as_str().to_owned()
        } else {
            format!("{},{},{}", kind.as_str(), sequence.increment, sequence.span)
        };
        let settings = if is_certified { format!("certified,{settings}") } else { settings };
        self.first_unused_id(|generation| KeyspaceId::derived(name, &settings, generation))
    }

    pub(in crate::replica) fn derive_redis_id(&self, name: &str) -> Result<KeyspaceId, Refusal> {
        self.first_unused_id(|generation| KeyspaceId::derived_redis(name, generation))
    }

    pub(super) fn first_unused_id(&self, of_generation: impl Fn(u64) -> KeyspaceId) -> Result<KeyspaceId, Refusal> {
        // A member that has not caught up may not know of earlier generations.
        if !self.is_active() {
            return Err(Refusal::Joining);
        }
        let is_dropped = |id| self.view.catalog.schema().dropped_name(id).is_some() && !seeded_bug("dropped-id-reused");
        let mut ids = (0..=u64::MAX).map(of_generation);
        Ok(ids.find(|id| self.view.catalog.kind(*id).is_none() && !is_dropped(*id)).expect("the catalog is finite"))
    }

    fn is_active(&self) -> bool {
        self.view.catalog.member(self.view.config.server_id).is_some_and(|member| member.status == MemberStatus::Active)
    }

    pub(in crate::replica) fn drop_keyspace(&mut self, name: &str) -> Result<Decision, Refusal> {
        self.admission.check_sole_process()?;
        self.admission.check_change(true)?;
        // The barrier of a rename can miss a joining member.
        if !self.is_active() {
            return Err(Refusal::Joining);
        }
        self.view.check_not_converting(self.view.keyspace_id(name)?)?;
        self.check_no_history(name)?;
        let changes = self.drop_changes(name)?;
        Ok(Decision::new(self.view.is_certified(name), |_, _| changes))
    }

    /// A drop deletes the definition too. One that is live afterwards was written concurrently.
    pub(super) fn drop_changes(&mut self, name: &str) -> Result<Vec<Change>, Refusal> {
        let (id, definition) = self.view.definition(name)?;
        let dropped = system_change(dropped_key(id), Vec::new(), &SystemRecord::Dropped(definition.name.clone()));
        let settings = [
            catalog::keyspace_key(id),
            catalog::field_rules_key(id),
            expiring_key(id),
            marked_key(id),
            sequence_key(id),
        ];
        let ranges = self.ownership_records(id, id).into_iter().map(|record| record.key);
        let mut changes = self.system_deletes(settings.into_iter().chain(ranges).chain([
            assignment_key(id),
            catalog::size_limit_key(id),
            catalog::strict_key(id),
            catalog::required_key(id),
            catalog::model_key(id),
        ]))?;
        changes.extend(self.system_deletes(self.view.catalog.fields(id).keys(id))?);
        changes.extend(self.index_deletes(id)?);
        changes.extend(self.control_deletes(id)?);
        changes.push(dropped);
        Ok(changes)
    }

    pub(in crate::replica) fn truncate_keyspace(&mut self, name: &str) -> Result<Decision, Refusal> {
        let changes = self.truncation(name)?;
        Ok(Decision::new(self.view.is_certified(name), |_, _| changes))
    }

    /// The changes that replace a keyspace with an empty one.
    pub(in crate::replica) fn truncation(&mut self, name: &str) -> Result<Vec<Change>, Refusal> {
        self.admission.check_sole_process()?;
        self.admission.check_change(true)?;
        let (old, definition) = self.view.definition(name)?;
        let definition = definition.clone();
        let sequence = self.view.catalog.sequence(old);
        self.view.check_not_quiesced(old)?;
        let is_certified = self.view.is_certified(name);
        let new = if old.is_redis() && is_certified {
            self.derive_certified_redis_id(&definition.name)?
        } else if old.is_redis() {
            self.derive_redis_id(&definition.name)?
        } else {
            self.derive_id(&definition.name, definition.kind, sequence, is_certified)?
        };
        let mut changes = self.drop_changes(name)?;
        // With the old timestamp it keeps its rank among keyspaces of the same name.
        changes.extend(creation(new, definition, sequence, is_certified));
        changes.extend(self.ownership_records(old, new));
        changes.extend(
            self.view.catalog.size_limit(old).map(|bytes| super::size_limit::limit_change(new, Vec::new(), bytes)),
        );
        let rules = self.view.catalog.field_rules(old).to_vec();
        if !rules.is_empty() {
            let rules = SystemRecord::FieldRules(FieldRules { rules });
            changes.push(system_change(catalog::field_rules_key(new), Vec::new(), &rules));
        }
        let required = self.required_by_operator(old, &self.view.catalog.declarations(old).required);
        if !required.is_empty() {
            changes.push(system_change(catalog::required_key(new), Vec::new(), &SystemRecord::Required(required)));
        }
        if let Some(model) = self.view.catalog.model(old) {
            changes.push(system_change(catalog::model_key(new), Vec::new(), &SystemRecord::Model(model.clone())));
        }
        changes.extend(self.strict_copy(old, new));
        changes.extend(self.index_copies(old, new));
        changes.extend(self.control_copies(old, new));
        self.view.check_length(&changes)?;
        Ok(changes)
    }

    pub(in crate::replica) fn rename_keyspace(&mut self, name: &str, new: String) -> Result<Decision, Refusal> {
        let (id, kind) = self.check_rename(name, &new)?;
        // A new timestamp, so that a keyspace that was created with this name concurrently keeps it if it is older.
        self.redefine(id, move |created| KeyspaceDefinition { name: new, kind, created })
    }

    pub(in crate::replica) fn check_rename(
        &self,
        name: &str,
        new: &str,
    ) -> Result<(KeyspaceId, KeyspaceKind), Refusal> {
        self.admission.check_writable()?;
        let (id, definition) = self.view.definition(name)?;
        self.check_name_is_free(new)?;
        self.check_no_history(name)?;
        self.view.check_not_converting(id)?;
        if id.is_redis() {
            self.view.check_not_certified(name, "a rename of a Redis database")?;
        }
        Ok((id, definition.kind))
    }

    pub(in crate::replica) fn alter_keyspace(
        &mut self,
        name: &str,
        kind: KeyspaceKind,
        is_dry_run: bool,
    ) -> Result<Decision, Refusal> {
        self.admission.check_writable()?;
        self.view.check_not_certified(name, "a change of kind")?;
        let (id, definition) = self.view.definition(name)?;
        let definition = definition.clone();
        let keyspace = name.to_owned();
        match (definition.kind, kind) {
            _ if id.is_redis() => Err(Refusal::NotForRedis { keyspace, feature: "a change of kind".to_owned() }),
            (from, to) if from == to => Ok(Decision::Nothing),
            (KeyspaceKind::Lww, KeyspaceKind::Mv) | (KeyspaceKind::Mv, KeyspaceKind::Lww) if is_dry_run => {
                Ok(Decision::Nothing)
            }
            (KeyspaceKind::Lww, KeyspaceKind::Mv) | (KeyspaceKind::Mv, KeyspaceKind::Lww) => {
                match self.view.catalog.schema().quiesced_until(Some(id), self.view.state.quiesce_ms()) {
                    Some(_) => self.redefine(id, move |_| KeyspaceDefinition { kind, ..definition }),
                    None => Err(Refusal::NotQuiesced { keyspace }),
                }
            }
            (from, to) => Err(Refusal::KindChange { keyspace, from, to }),
        }
    }

    fn redefine(
        &mut self,
        id: KeyspaceId,
        definition: impl FnOnce(Hlc) -> KeyspaceDefinition + 'static,
    ) -> Result<Decision, Refusal> {
        let key = catalog::keyspace_key(id);
        let held = self.held(&key)?;
        // Only a derived id can be created twice. Members of older releases must be able to read the other definitions.
        let is_certified = self.view.catalog.certification().certifies(id);
        let record = match id.is_derived() {
            true if is_certified => SystemRecord::CertifiedKeyspace,
            true => SystemRecord::Redefined,
            false => SystemRecord::Keyspace,
        };
        Ok(Decision::new(is_certified, move |_, hlc| vec![system_change(key, held, &record(definition(hlc)))]))
    }
}

/// The events for drops, definitions that a drop or a rename has overtaken, and names that several keyspaces now have.
pub(super) fn change_events(before: &Catalog, after: &Catalog) -> Vec<Event> {
    let mut events = Vec::new();
    for id in after.schema().dropped().filter(|id| before.schema().dropped_name(*id).is_none()) {
        if before.kind(id).is_some() && !before.certification().is_converting(id) {
            events.push(Event::KeyspaceDropped { keyspace: after.name_of(id) });
        }
    }
    for (dot, name) in after.schema().dropped_creations() {
        if !before.schema().dropped_creations().contains_key(dot) {
            events.push(Event::CreationDropped { keyspace: name.clone(), dot: *dot });
        }
    }
    for (dot, (id, name)) in after.schema().renamed_creations() {
        if !before.schema().renamed_creations().contains_key(dot) {
            events.push(Event::CreationRenamed { keyspace: name.clone(), name: after.name_of(*id), dot: *dot });
        }
    }
    let standing = |catalog| [shared_name_alarms(catalog), super::ranges::lost_range_alarms(catalog)].concat();
    let known = standing(before);
    events.extend(standing(after).into_iter().filter(|alarm| !known.contains(alarm)));
    events
}

/// Checks the settings of a new keyspace.
pub(in crate::replica) fn check_creation(
    name: &str,
    kind: KeyspaceKind,
    sequence: Sequence,
    is_certified: bool,
) -> Result<(), Refusal> {
    if !catalog::is_keyspace_name(name) {
        Err(Refusal::KeyspaceName(name.to_owned()))
    } else if sequence.capacity() == 0 {
        Err(Refusal::InvalidRange("the id increment must be at least 1, and at most the id span".into()))
    } else if is_certified && !matches!(kind, KeyspaceKind::Lww | KeyspaceKind::Doc) {
        let feature = format!("a kind other than `lww` or `doc` (here `{}`)", kind.as_str());
        Err(Refusal::NotForCertified { keyspace: name.to_owned(), feature })
    } else {
        Ok(())
    }
}

pub(in crate::replica) fn redis_creation(id: KeyspaceId, database: DatabaseId, created: Hlc) -> Vec<Change> {
    let definition = KeyspaceDefinition { name: database.keyspace().to_owned(), kind: KeyspaceKind::Lww, created };
    creation(id, definition, Sequence::default(), false)
}

pub(super) fn creation(
    id: KeyspaceId,
    definition: KeyspaceDefinition,
    sequence: Sequence,
    is_certified: bool,
) -> Vec<Change> {
    let record = if is_certified { SystemRecord::CertifiedKeyspace } else { SystemRecord::Keyspace };
    let definition = system_change(catalog::keyspace_key(id), Vec::new(), &record(definition));
    let settings = || system_change(sequence_key(id), Vec::new(), &SystemRecord::Sequence(sequence));
    [definition].into_iter().chain((sequence != Sequence::default()).then(settings)).collect()
}

/// One alarm for each keyspace whose name resolves to another keyspace.
pub(in crate::replica) fn shared_name_alarms(catalog: &Catalog) -> Vec<Event> {
    let hidden = catalog.keyspaces().filter(|(_, _, has_name)| !has_name);
    hidden.map(|(hidden, definition, _)| Event::NameShared { name: definition.name.clone(), hidden }).collect()
}
