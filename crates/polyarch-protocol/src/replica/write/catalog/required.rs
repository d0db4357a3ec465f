//! The required fields of a document keyspace.

use polyarch_crdt::document::Required;
use polyarch_model::api::Refusal;
use polyarch_model::cluster::catalog::{KeyspaceDefinition, KeyspaceKind, SystemRecord, model_key, required_key};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::sequence::Sequence;
use polyarch_model::storage::Storage;

use super::ensure::unknown_model;
use super::schema::{check_creation, creation};
use super::{CatalogEditor, Decision, system_change};

const FEATURE: &str = "a required field";

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn create_requiring(
        &self,
        name: String,
        sequence: Sequence,
        members: &[String],
    ) -> Result<Decision, Refusal> {
        let required = SystemRecord::Required(Required::parse(members)?.patterns().to_vec());
        let kind = KeyspaceKind::Doc;
        self.admission.check_writable()?;
        self.check_name_is_free(&name)?;
        check_creation(&name, kind, sequence, false)?;
        let id = self.derive_id(&name, kind, sequence, false)?;
        let required = vec![system_change(required_key(id), Vec::new(), &required), unknown_model(id)];
        self.view.check_length(&required)?;
        Ok(Decision::new(false, move |_, created| {
            [creation(id, KeyspaceDefinition { name, kind, created }, sequence, false), required].concat()
        }))
    }

    pub(in crate::replica) fn set_required(&mut self, name: &str, members: &[String]) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        self.view.check_not_certified(name, FEATURE)?;
        let (id, definition) = self.view.definition(name)?;
        if self.view.catalog.history_of(id).is_some() && !members.is_empty() {
            return Err(Refusal::FieldRules("a history keyspace cannot have required fields".into()));
        }
        if definition.kind != KeyspaceKind::Doc {
            let keyspace = name.to_owned();
            return Err(Refusal::WrongKind { keyspace, kind: definition.kind, action: FEATURE.to_owned() });
        }
        let required = Required::parse(members)?;
        if required.patterns() == self.view.catalog.declarations(id).required.patterns() {
            return Ok(Decision::Nothing);
        }
        let mut records = vec![(required_key(id), SystemRecord::Required(self.required_by_operator(id, &required)))];
        if let Some(held) = self.view.catalog.model(id) {
            let mut model = held.clone();
            model.required.retain(|field| members.contains(field));
            if model != *held {
                records.push((model_key(id), SystemRecord::Model(model)));
            }
        }
        self.puts(records).map(Decision::write)
    }

    /// A model's fields stay out of the operator's list, where a concurrent model could not make them optional.
    pub(super) fn required_by_operator(&self, id: KeyspaceId, all: &Required) -> Vec<String> {
        let model = self.view.catalog.model(id);
        let is_own = |field: &&String| model.is_none_or(|model| !model.required.contains(*field));
        all.patterns().iter().filter(is_own).cloned().collect()
    }
}
