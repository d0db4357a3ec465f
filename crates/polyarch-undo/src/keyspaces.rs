//! The keyspaces of an undo, and the settings of those that selected writes have dropped or truncated.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::document::Declarations;
use polyarch_crdt::{AppliedSet, Dot, Hlc, Record};
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind, keyspace_key};
use polyarch_model::cluster::ownership::Ownership;
use polyarch_model::cluster::schema::{created_keyspace, dropped_keyspace};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::range::{Owner, RoutingPolicy};
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_model::replication::snapshot::SnapshotRecord;
use polyarch_model::text::plural;

use crate::cell::Form;
use crate::history::{self, History, ReplayError};
use crate::selection::Selection;

/// A keyspace by its name. A drop or a truncation ends one *generation* of it, and the next has a new id.
#[non_exhaustive]
pub struct SelectedKeyspace {
    /// The name by which requests reach it.
    pub name: String,
    /// The kind of all its generations.
    pub kind: KeyspaceKind,
    pub(crate) form: Form,
    /// The selected drops and truncations, in order.
    pub drops: Vec<Dropped>,
    /// The present generation. `None` until the undo has created it.
    pub id: Option<KeyspaceId>,
    /// The caller restores these before it writes.
    pub missing_settings: Vec<Setting>,
    /// Those that apply once the missing settings are restored.
    pub declarations: Declarations,
    /// Whether the present generation has issued sequence ids that a dropped one had issued too.
    pub(crate) has_repeated_ids: bool,
}

/// A drop or a truncation.
#[non_exhaustive]
pub struct Dropped {
    /// The generation that it has ended.
    pub id: KeyspaceId,
    /// The name of the keyspace.
    pub name: String,
    /// The write set of the drop.
    pub dot: Dot,
    pub(crate) hlc: Hlc,
    /// Whether the same write set defines a keyspace.
    pub(crate) is_truncation: bool,
    /// The keyspaces that were created before.
    earlier: BTreeSet<KeyspaceId>,
    /// The catalog before the drop.
    pub catalog: Box<Catalog>,
}

/// What a dropped or truncated keyspace had, and its successor is missing.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Setting {
    /// The keyspace itself.
    Definition,
    /// The merge rules and declarations.
    Rules,
    /// The required fields.
    Required,
    /// The indexes of queries.
    Indexes,
    /// The size above which keys are evicted.
    SizeLimit,
    /// The owners of key ranges.
    Ranges,
    /// The routing policy.
    Policy,
    /// The number of ids that each server must skip.
    Ids(u64),
    /// The history and the guards.
    Controls,
    /// That it is strict.
    Strict,
}

/// The changes of the catalog and of the id sequences in a history.
#[derive(Default)]
pub(crate) struct CatalogHistory {
    system: BTreeMap<RecordKey, Record>,
    /// The drops that [`CatalogHistory::take_keyspaces`] has left. The undo cannot reach their keyspaces.
    pub(crate) drops: Vec<Dropped>,
    created: BTreeSet<KeyspaceId>,
    /// How many ids each server has reserved, by the key of that record.
    id_marks: BTreeMap<Vec<u8>, u64>,
}

impl CatalogHistory {
    pub(crate) async fn read<H: History>(history: &H) -> Result<Self, H::Error> {
        let mut catalogs = Self::default();
        let mut read_record = |piece: SnapshotRecord| {
            if piece.key.keyspace() == KeyspaceId::SYSTEM {
                catalogs.system.entry(piece.key.clone()).or_default().unite(piece.record);
            } else if piece.key.keyspace() == KeyspaceId::IDS {
                let marks = piece.record.fields().iter().flat_map(|field| field.siblings());
                marks.for_each(|mark| catalogs.raise_id_mark(piece.key.key(), &mark.value));
            }
            piece.key.keyspace() <= KeyspaceId::IDS
        };
        history.read_backup(&mut read_record).await?;
        history::read(history, &mut |write_set, seen| catalogs.apply(&write_set, seen)).await?;
        let catalog = catalogs.catalog();
        catalogs.drops.iter_mut().for_each(|drop| drop.name = catalog.name_of(drop.id));
        Ok(catalogs)
    }

    fn apply(&mut self, write_set: &WriteSet, seen: &AppliedSet) {
        for id in write_set.changes.iter().filter_map(dropped_keyspace) {
            self.note_drop(id, write_set);
        }
        for change in &write_set.changes {
            let Change { keyspace, key, effect, .. } = change;
            if *keyspace == KeyspaceId::SYSTEM {
                let record = self.system.entry(change.record_key()).or_default();
                let _ = record.apply(write_set.dot, write_set.hlc, &change.as_field_change(), seen);
                self.created.extend(created_keyspace(change));
            } else if let (KeyspaceId::IDS, Some(mark)) = (*keyspace, effect.value()) {
                self.raise_id_mark(key, mark);
            }
        }
    }

    /// The write set that has dropped each keyspace.
    pub(crate) fn drop_dots(&self) -> BTreeMap<KeyspaceId, Dot> {
        self.drops.iter().map(|drop| (drop.id, drop.dot)).collect()
    }

    /// Whether a keyspace was created in the history, which then has all its values.
    pub(crate) fn has_created(&self, id: KeyspaceId) -> bool {
        self.created.contains(&id)
    }

    /// The selected keyspaces, each with the selected drops that no other drop follows.
    pub(crate) async fn take_keyspaces<H: History>(
        &mut self,
        history: &H,
        selection: &Selection,
    ) -> Result<Vec<SelectedKeyspace>, H::Error> {
        let mut keyspaces = BTreeMap::new();
        for view in history.keyspaces().await? {
            let name = if view.by_name { view.name } else { view.id.to_string() };
            keyspaces.insert(name.clone(), SelectedKeyspace::new(name, view.kind, view.id, Some(view.id)));
        }
        let is_known = |name: &String| keyspaces.contains_key(name) || self.drops.iter().any(|drop| drop.name == *name);
        if let Some(name) = selection.keyspaces.iter().find(|name| !is_known(name)) {
            return Err(ReplayError::UnknownKeyspace(name.clone()).into());
        }
        keyspaces.retain(|name, _| selection.has_keyspace(name));
        let mut ended = BTreeSet::new();
        for drop in std::mem::take(&mut self.drops).into_iter().rev() {
            if !selection.has_keyspace(&drop.name) {
                continue;
            }
            if !selection.has_write(drop.dot, drop.hlc) || ended.contains(&drop.name) {
                ended.insert(drop.name.clone());
                self.drops.push(drop);
                continue;
            }
            let is_in_history = history.is_complete() || self.has_created(drop.id);
            let Some(kind) = drop.catalog.kind(drop.id).filter(|_| is_in_history) else {
                return Err(ReplayError::OldKeyspace(drop.name).into());
            };
            let absent = || SelectedKeyspace::new(drop.name.clone(), kind, drop.id, None);
            keyspaces.entry(drop.name.clone()).or_insert_with(absent).drops.insert(0, drop);
        }
        for keyspace in keyspaces.values_mut().filter(|keyspace| keyspace.form == Form::Doc && keyspace.id.is_some()) {
            keyspace.declarations = history.declarations(&keyspace.name).await?;
        }
        let catalog = self.catalog();
        for keyspace in keyspaces.values_mut().filter(|keyspace| !keyspace.drops.is_empty()) {
            self.check_generations(keyspace, &catalog)?;
            self.find_missing_settings(keyspace, &catalog);
        }
        Ok(keyspaces.into_values().collect())
    }

    /// Each generation must be a new keyspace of the same kind, or else its data has nothing to do with the old data.
    fn check_generations(&self, keyspace: &SelectedKeyspace, now: &Catalog) -> Result<(), ReplayError> {
        let kind = |id, catalog: &Catalog| (catalog.kind(id), id.is_redis(), catalog.certification().certifies(id));
        let successors = keyspace.drops.iter().skip(1).map(|drop| (drop.id, &*drop.catalog));
        for (drop, (id, catalog)) in keyspace.drops.iter().zip(successors.chain(keyspace.id.map(|id| (id, now)))) {
            if drop.earlier.contains(&id) || !self.has_created(id) || kind(id, catalog) != kind(drop.id, &drop.catalog)
            {
                return Err(ReplayError::NameTaken(keyspace.name.clone(), drop.dot));
            }
        }
        Ok(())
    }

    fn find_missing_settings(&self, keyspace: &mut SelectedKeyspace, now: &Catalog) {
        let Dropped { id: old, catalog: before, .. } = &keyspace.drops[0];
        let new = keyspace.id;
        let is_missing =
            |has: fn(&Catalog, KeyspaceId) -> bool| has(before, *old) && !new.is_some_and(|id| has(now, id));
        let mut missing = Vec::new();
        if !keyspace.drops.iter().all(|drop| drop.is_truncation) {
            missing.extend(new.is_none().then_some(Setting::Definition));
            missing
                .extend(is_missing(|catalog, id| catalog.field_rules_version(id).is_some()).then_some(Setting::Rules));
            let requires = |catalog: &Catalog, id| !catalog.declarations(id).required.patterns().is_empty();
            missing.extend(is_missing(requires).then_some(Setting::Required));
            let has_indexes = new.is_some_and(|id| before.indexes(*old).is_subset(now.indexes(id)));
            missing.extend((!has_indexes && !before.indexes(*old).is_empty()).then_some(Setting::Indexes));
            missing.extend(is_missing(|catalog, id| catalog.size_limit(id).is_some()).then_some(Setting::SizeLimit));
            missing.extend(is_missing(Catalog::is_strict).then_some(Setting::Strict));
            missing.extend(
                is_missing(|catalog, id| catalog.ownership(id).is_some_and(has_owner)).then_some(Setting::Ranges),
            );
            let has_policy = |catalog: &Catalog, id| {
                catalog.ownership(id).is_some_and(|one| one.policy() != RoutingPolicy::default())
            };
            missing.extend(is_missing(has_policy).then_some(Setting::Policy));
            let controls = |catalog: &Catalog, id| catalog.controls().get(&id).cloned().unwrap_or_default();
            let had = controls(before, *old);
            let has = new.map(|id| controls(now, id)).unwrap_or_default();
            let misses_guard = had.guards.keys().any(|name| !has.guards.contains_key(name));
            let misses_history = had.history.is_some() && has.history.is_none();
            let misses_source = had.history_of.is_some() && has.history_of.is_none();
            missing.extend((misses_guard || misses_history || misses_source).then_some(Setting::Controls));
        }
        let mut skipped = 0;
        for (server, mark) in keyspace.drops.iter().flat_map(|drop| self.id_marks_of(drop.id)) {
            let reached = new.and_then(|id| self.id_marks.get(&[&id.to_bytes(), server].concat())).copied();
            keyspace.has_repeated_ids |= reached.is_some();
            skipped = skipped.max(mark.saturating_sub(reached.unwrap_or(0)));
        }
        missing.extend((skipped > 0).then_some(Setting::Ids(skipped)));
        for setting in &missing {
            match setting {
                Setting::Rules => keyspace.declarations.forms.clone_from(&before.declarations(*old).forms),
                Setting::Required => keyspace.declarations.required = before.declarations(*old).required.clone(),
                _ => {}
            }
        }
        keyspace.missing_settings = missing;
    }

    /// Two nodes can drop a keyspace concurrently, and the first drop counts. The creation of a certified Redis database
    /// drops an id that was never defined.
    fn note_drop(&mut self, id: KeyspaceId, write_set: &WriteSet) {
        let is_definition = |change: &Change| change.keyspace == KeyspaceId::SYSTEM && change.key == keyspace_key(id);
        if write_set.changes.iter().any(is_definition) && self.drops.iter().all(|drop| drop.id != id) {
            self.drops.push(Dropped {
                id,
                name: String::new(),
                dot: write_set.dot,
                hlc: write_set.hlc,
                is_truncation: write_set.changes.iter().any(|change| created_keyspace(change).is_some()),
                earlier: self.created.clone(),
                catalog: Box::new(self.catalog()),
            });
        }
    }

    fn catalog(&self) -> Catalog {
        Catalog::load(&self.system.clone().into_iter().collect::<Vec<_>>())
    }

    fn raise_id_mark(&mut self, key: &[u8], value: &[u8]) {
        let mark = self.id_marks.entry(key.to_vec()).or_default();
        *mark = value.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)).max(*mark);
    }

    /// Each mark with the bytes of its server id.
    fn id_marks_of(&self, id: KeyspaceId) -> impl Iterator<Item = (&[u8], u64)> {
        self.id_marks.iter().filter_map(move |(key, mark)| Some((key.strip_prefix(&id.to_bytes())?, *mark)))
    }
}

impl SelectedKeyspace {
    fn new(name: String, kind: KeyspaceKind, any_id: KeyspaceId, id: Option<KeyspaceId>) -> Self {
        let form = Form::of(any_id, kind);
        Self {
            name,
            kind,
            form,
            drops: Vec::new(),
            id,
            missing_settings: Vec::new(),
            declarations: Declarations::NONE,
            has_repeated_ids: false,
        }
    }

    /// The ids of all generations, oldest first.
    pub(crate) fn generations(&self) -> impl Iterator<Item = KeyspaceId> {
        self.drops.iter().map(|drop| drop.id).chain(self.id)
    }

    /// Whether the revert of a key needs the context of a read.
    pub fn needs_context(&self) -> bool {
        matches!(self.form, Form::Lww | Form::Mv | Form::Doc)
    }

    /// Whether it is a Redis database.
    pub fn is_redis(&self) -> bool {
        self.form == Form::Redis
    }
}

impl Setting {
    /// The step that restores it, for the plan.
    pub fn step(self) -> String {
        match self {
            Self::Definition => "create the keyspace".to_owned(),
            Self::Rules => "restore the merge rules".to_owned(),
            Self::Required => "restore the required fields".to_owned(),
            Self::Indexes => "restore the indexes".to_owned(),
            Self::Strict => "make it strict".to_owned(),
            Self::SizeLimit => "restore the size limit".to_owned(),
            Self::Ranges => "restore the key ranges".to_owned(),
            Self::Controls => "restore the history setting and the guards".to_owned(),
            Self::Policy => "restore the routing policy".to_owned(),
            Self::Ids(count) => format!("skip {}", plural(count, "id")),
        }
    }
}

fn has_owner(ownership: &Ownership) -> bool {
    ownership.owners().values().any(|owner| matches!(owner, Owner::Server(_)))
}
