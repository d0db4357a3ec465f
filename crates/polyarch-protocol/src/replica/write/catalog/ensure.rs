//! The settings that a program adds at its start.

use polyarch_model::api::Refusal;
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::cluster::catalog::{
    KeyspaceDefinition, ModelFields, SystemRecord, history_of_key, index_key, model_key,
};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::schema::creation;
use super::{CatalogEditor, Decision, system_change};

impl<S: Storage> CatalogEditor<'_, S> {
    /// One write set has the keyspace and its settings, so no member accepts a document without them.
    pub(in crate::replica) fn ensure(&mut self, name: &str, wanted: &KeyspaceSchema) -> Result<Decision, Refusal> {
        if let Some(held) = KeyspaceSchema::of(self.view.catalog, name) {
            self.admission.check_administrable()?;
            let changes = self.additions(name, self.view.keyspace_id(name)?, &held, wanted)?;
            return Ok(if changes.is_empty() { Decision::Nothing } else { Decision::write(changes) });
        }
        let Some(kind) = wanted.kind.filter(|_| !wanted.is_certified) else {
            return Err(Refusal::UnknownKeyspace(name.to_owned()));
        };
        self.admission.check_writable()?;
        self.check_name_is_free(name)?;
        let sequence = wanted.sequence;
        let id = self.derive_id(name, kind, sequence, false)?;
        let changes = self.additions(name, id, &wanted.bare(), wanted)?;
        let name = name.to_owned();
        Ok(Decision::new(false, move |_, created| {
            [creation(id, KeyspaceDefinition { name, kind, created }, sequence, false), changes].concat()
        }))
    }

    fn additions(
        &mut self,
        name: &str,
        id: KeyspaceId,
        held: &KeyspaceSchema,
        wanted: &KeyspaceSchema,
    ) -> Result<Vec<Change>, Refusal> {
        let target = held.ensuring(name, wanted).map_err(|cause| KeyspaceSchema::refusal(name, &cause))?;
        target.fields.missing_from(&held.fields).try_for_each(|new| self.check_rule_exists(new))?;
        let mut records = Vec::new();
        if target.fields != held.fields {
            let changes = self.view.catalog.fields(id).changes_to(&target.fields, |_| false);
            records = self.field_records(id, target.fields, changes);
        }
        if target.model != held.model {
            records.push((model_key(id), SystemRecord::Model(target.model)));
        }
        if let Some(source) = target.controls.history_of.filter(|_| held.controls.history_of.is_none()) {
            if self.has_documents(id)? {
                return Err(KeyspaceSchema::refusal(name, "it has documents, so it cannot store a history"));
            }
            records.push((history_of_key(id), SystemRecord::HistoryOf(source)));
        }
        for paths in target.indexes.difference(&held.indexes) {
            records.push((index_key(id, paths), SystemRecord::Index(paths.clone())));
        }
        self.puts(records)
    }
}

/// For a creation without a model: the record that keeps a concurrent `ensure` from hiding its documents.
pub(super) fn unknown_model(id: KeyspaceId) -> Change {
    system_change(model_key(id), Vec::new(), &SystemRecord::Model(ModelFields::unknown()))
}
