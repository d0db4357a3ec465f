//! Making a keyspace strict.

use polyarch_model::api::Refusal;
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::cluster::catalog::{SystemRecord, strict_key};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::{CatalogEditor, Decision, system_change};

impl<S: Storage> CatalogEditor<'_, S> {
    /// Of two concurrent changes, the one that makes the keyspace strict wins.
    pub(in crate::replica) fn set_strict(&mut self, name: &str, is_strict: bool) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        let id = self.view.keyspace_id(name)?;
        if id.is_redis() {
            return Err(KeyspaceSchema::refusal(name, "a Redis database cannot be strict"));
        }
        if self.view.catalog.is_strict(id) == is_strict {
            return Ok(Decision::Nothing);
        }
        if is_strict {
            return self.put(strict_key(id), &SystemRecord::Strict);
        }
        Ok(Decision::write(self.system_deletes([strict_key(id)])?))
    }

    /// The record that makes keyspace `to` strict if `from` is.
    pub(super) fn strict_copy(&self, from: KeyspaceId, to: KeyspaceId) -> Option<Change> {
        self.view.catalog.is_strict(from).then(|| system_change(strict_key(to), Vec::new(), &SystemRecord::Strict))
    }
}
