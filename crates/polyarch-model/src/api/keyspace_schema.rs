//! All settings of one keyspace, as a cluster has them or a program wants them.

use std::collections::BTreeSet;

use polyarch_crdt::document::{Required, ValueType};
use serde::{Deserialize, Serialize};

use crate::api::Refusal;
use crate::api::controls::{Controls, GUARDS_MAX, check_new_guard};
use crate::api::query::INDEXES_MAX;
use crate::api::redis::DatabaseId;
use crate::cluster::catalog::field_changes::{disables, satisfies};
use crate::cluster::catalog::{
    Aspect, Catalog, FieldSetting, FieldSettings, KeyspaceKind, ModelFields, Setting, StoredControls,
};
use crate::model::index::index_paths;
use crate::model::sequence::Sequence;

/// The most objects, maps and arrays of a model.
const OBJECTS_MAX: usize = 1_024;

/// The settings of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyspaceSchema {
    /// `None` for a Redis database.
    pub kind: Option<KeyspaceKind>,
    /// Whether it is certified.
    pub is_certified: bool,
    /// The settings of its ids.
    pub sequence: Sequence,
    /// The size limit of a Redis database.
    pub max_bytes: Option<u64>,
    /// The required fields.
    pub required: BTreeSet<String>,
    /// The paths of each index.
    pub indexes: BTreeSet<Vec<String>>,
    /// The types, forms and merge rules.
    pub fields: FieldSettings,
    /// The part of `required` that programs have declared.
    pub model: ModelFields,
    /// The history and the guards.
    pub controls: Controls,
    /// Whether it is strict.
    pub is_strict: bool,
}

impl KeyspaceSchema {
    /// The default settings of a kind.
    pub fn new(kind: Option<KeyspaceKind>) -> Self {
        Self {
            kind,
            is_certified: false,
            sequence: Sequence::default(),
            max_bytes: None,
            required: BTreeSet::new(),
            indexes: BTreeSet::new(),
            fields: FieldSettings::default(),
            model: ModelFields::default(),
            controls: Controls::default(),
            is_strict: false,
        }
    }

    /// The settings that a catalog has.
    pub fn of(catalog: &Catalog, name: &str) -> Option<Self> {
        let (id, definition) = catalog.keyspace(name)?;
        Some(Self {
            kind: (!id.is_redis()).then_some(definition.kind),
            is_certified: catalog.certification().certifies(id),
            sequence: catalog.sequence(id),
            max_bytes: catalog.size_limit(id),
            required: catalog.declarations(id).required.patterns().iter().cloned().collect(),
            indexes: catalog.indexes(id).clone(),
            fields: catalog.fields(id).settings().clone(),
            model: catalog.model(id).cloned().unwrap_or_else(ModelFields::unknown),
            controls: catalog.controls().get(&id).map(StoredControls::view).unwrap_or_default(),
            is_strict: catalog.is_strict(id),
        })
    }

    /// What its creation alone gives this keyspace.
    pub fn bare(&self) -> Self {
        Self { is_certified: self.is_certified, sequence: self.sequence, ..Self::new(self.kind) }
    }

    /// The settings of a new keyspace for the entries of this one.
    pub fn for_history(&self) -> Self {
        let time = FieldSetting::new("/time", Setting::Type(ValueType::Time));
        let mut schema = Self::new(Some(KeyspaceKind::Doc));
        schema.is_certified = self.is_certified;
        schema.fields = time.into_iter().collect();
        schema.model = ModelFields::unknown();
        schema
    }

    /// The name of its kind.
    pub fn kind_name(&self) -> &'static str {
        self.kind.map_or("redis", KeyspaceKind::as_str)
    }

    /// The settings of [`bare`](Self::bare), for a message.
    pub fn definition(&self) -> String {
        let mut text = format!("{}{}", if self.is_certified { "certified " } else { "" }, self.kind_name());
        if self.sequence != Sequence::default() {
            text += &format!(" with the id increment {} and span {}", self.sequence.increment, self.sequence.span);
        }
        text
    }

    /// These settings with those of a program added. Nothing is removed, and only the type `integer` is replaced.
    ///
    /// # Errors
    /// Both sides of a contradiction, or the limit that the result would exceed.
    pub fn ensuring(&self, name: &str, wanted: &Self) -> Result<Self, String> {
        let differs = |own: String, other: String| {
            format!("it has {own}, and the program needs {other}. Change the program, or use `polyarch schema apply`")
        };
        if self.bare() != wanted.bare() {
            return Err(format!("it exists as {}, and the program needs {}", self.definition(), wanted.definition()));
        }
        // Only the guards that are added are checked, with the result.
        wanted.check(name, &Self { controls: wanted.controls.clone(), ..wanted.bare() })?;
        if let Some((own, other)) = self.max_bytes.zip(wanted.max_bytes).filter(|(own, other)| own != other) {
            return Err(differs(format!("a size limit of {own} bytes"), other.to_string()));
        }
        let mut result = self.clone();
        for new in wanted.fields.all() {
            let applying = self.fields.covering(new);
            if applying.is_some_and(|own| satisfies(own, new)) {
                continue;
            }
            // An integer can become any number.
            if applying.is_some_and(|own| satisfies(new, own)) {
                result.fields.assign(new.clone());
                continue;
            }
            // A general rule is only the fallback for the fields that have none.
            let replaced = applying.filter(|own| own.pattern == new.pattern || own.aspect() != Aspect::Rule);
            let is_exception = |own: &FieldSetting| {
                own.aspect() != Aspect::Rule && wanted.fields.covering(own) == Some(new) && !satisfies(own, new)
            };
            let nested =
                || self.fields.all().iter().find(|own| disables(own, new) || disables(new, own) || is_exception(own));
            if let Some(own) = replaced.or_else(nested) {
                let quoted = |one: &FieldSetting| format!("`{}`", one.to_string().escape_debug());
                return Err(differs(quoted(own), quoted(new)));
            }
            result.fields.assign(new.clone());
        }
        // An added pattern can hide the general one that satisfied a setting.
        for new in wanted.fields.effective().all().iter().rev() {
            if !result.fields.covering(new).is_some_and(|own| satisfies(own, new)) {
                result.fields.assign(new.clone());
            }
        }
        for (name, guard) in &wanted.controls.guards {
            let own = result.controls.guards.entry(name.clone()).or_insert_with(|| guard.clone());
            if own != guard && *own != guard.as_stored_by_0_8() {
                return Err(differs(format!("a guard `{name}`"), "another one of that name".to_owned()));
            }
        }
        if let Some(history) = &wanted.controls.history {
            let own = result.controls.history.get_or_insert_with(|| history.clone());
            if own != history {
                return Err(differs(format!("a {own}"), format!("a {history}")));
            }
        }
        result.controls.history_of = self.controls.history_of.clone().or_else(|| wanted.controls.history_of.clone());
        result.max_bytes = self.max_bytes.or(wanted.max_bytes);
        result.is_strict |= wanted.is_strict;
        result.indexes.extend(wanted.indexes.iter().cloned());
        result.model.extend(&wanted.model);
        result.required.extend(result.model.required.iter().cloned());
        result.check(name, self)?;
        Ok(result)
    }

    /// The error for settings that a keyspace cannot get.
    pub fn refusal(name: &str, cause: &str) -> Refusal {
        Refusal::FieldRules(format!("the schema of keyspace `{}` is unchanged: {cause}", name.escape_debug()).into())
    }

    /// Checks these settings as the successors of `before`, which concurrent additions can have taken past a limit.
    ///
    /// # Errors
    /// The reason.
    pub fn check(&self, name: &str, before: &Self) -> Result<(), String> {
        self.fields.check(&before.fields)?;
        for required in
            [&self.required, &self.model.required].into_iter().filter(|one| !one.is_subset(&before.required))
        {
            Required::parse(&Vec::from_iter(required.clone())).map_err(|error| error.to_string())?;
        }
        let indexes = self.indexes.len();
        if indexes > INDEXES_MAX.max(before.indexes.len()) {
            return Err(format!("{indexes} indexes, the limit is {INDEXES_MAX}"));
        }
        for paths in &self.indexes {
            index_paths(paths).map_err(|error| Refusal::from(error).to_string())?;
        }
        let objects = self.model.objects.len();
        if objects > OBJECTS_MAX.max(before.model.objects.len()) {
            return Err(format!("{objects} objects, maps and arrays, the limit is {OBJECTS_MAX}"));
        }
        let guards = &self.controls.guards;
        if guards.len() > GUARDS_MAX.max(before.controls.guards.len()) {
            return Err(format!("{} guards, the limit is {GUARDS_MAX}", guards.len()));
        }
        let declarations = self.fields.declarations();
        for (name, guard) in guards.iter().filter(|(name, guard)| before.controls.guards.get(*name) != Some(guard)) {
            check_new_guard(name, guard, &before.controls, &declarations)?;
        }
        self.unsupported(name).map_or(Ok(()), |cause| Err(cause.to_owned()))
    }

    /// Why its kind cannot have its other settings.
    pub fn unsupported(&self, name: &str) -> Option<&'static str> {
        let merges = !self.required.is_empty() || self.fields.all().iter().any(|one| one.aspect() != Aspect::Type);
        let is_redis = self.kind.is_none();
        let history = self.controls.history.as_ref();
        if self.kind != Some(KeyspaceKind::Doc) && (merges || !self.fields.all().is_empty() || !self.indexes.is_empty())
        {
            Some("`fields`, `require` and `indexes` need the kind doc")
        } else if self.kind != Some(KeyspaceKind::Doc) && !self.controls.is_empty() {
            Some("a history and guards need the kind doc")
        } else if self.controls.history_of.is_some() && (!self.required.is_empty() || !self.controls.is_empty()) {
            Some("a history keyspace cannot have required fields, guards or a history")
        } else if history
            .is_some_and(|history| history.into == name || !crate::cluster::catalog::is_keyspace_name(&history.into))
        {
            Some("a history needs the name of another keyspace")
        } else if self.is_certified && history.is_some_and(|history| history.keep_ms.is_some()) {
            Some("a certified keyspace has no deadlines, so its history cannot have `keep`")
        } else if self.is_certified && merges {
            Some("a certified keyspace has no concurrent writes, so it cannot have `merge`, `rule` or `require`")
        } else if self.is_certified && !matches!(self.kind, Some(KeyspaceKind::Lww | KeyspaceKind::Doc) | None) {
            Some("a certified keyspace needs the kind lww, doc or redis")
        } else if self.is_certified && is_redis && self.max_bytes.is_some() {
            Some("a certified database cannot have `max_bytes`")
        } else if self.sequence.capacity() == 0 {
            Some("`id_increment` must be at least 1, and at most `id_span`")
        } else if is_redis && (DatabaseId::named(name).is_none() || self.sequence != Sequence::default()) {
            Some("a keyspace of the kind redis is named redis-0 to redis-15, and has no id settings")
        } else if is_redis && self.is_strict {
            Some("a Redis database cannot be strict")
        } else {
            (self.max_bytes.is_some() && !is_redis).then_some("`max_bytes` needs the kind redis")
        }
    }
}
