//! The definitions of indexes. Each has a record of its own, so that concurrent additions are all kept.

use polyarch_model::api::Refusal;
use polyarch_model::api::causes::IndexError;
use polyarch_model::api::query::INDEXES_MAX;
use polyarch_model::cluster::catalog::{KeyspaceKind, SystemRecord, index_key};
use polyarch_model::model::index::index_paths;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::{CatalogEditor, Decision, system_change};

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn add_index(&mut self, name: &str, paths: Vec<String>) -> Result<Decision, Refusal> {
        let id = self.indexed_keyspace(name, &paths)?;
        let defined = self.view.catalog.indexes(id);
        if defined.contains(&paths) {
            return Ok(Decision::Nothing);
        }
        if defined.len() >= INDEXES_MAX {
            return Err(IndexError::TooMany { max: INDEXES_MAX }.into());
        }
        self.put(index_key(id, &paths), &SystemRecord::Index(paths))
    }

    pub(in crate::replica) fn remove_index(&mut self, name: &str, paths: &[String]) -> Result<Decision, Refusal> {
        let id = self.indexed_keyspace(name, paths)?;
        let deletes = self.system_deletes([index_key(id, paths)])?;
        if deletes.is_empty() {
            return Err(IndexError::Unknown.into());
        }
        Ok(Decision::write(deletes))
    }

    /// The deletes of a dropped keyspace's definitions. A certified write set must not depend on plain ones, so a certified
    /// keyspace leaves its definitions, which the catalog then ignores.
    pub(super) fn index_deletes(&mut self, id: KeyspaceId) -> Result<Vec<Change>, Refusal> {
        let catalog = self.view.catalog;
        let defined = catalog.indexes(id).iter().filter(|_| !catalog.certification().certifies(id));
        self.system_deletes(defined.map(|paths| index_key(id, paths)))
    }

    /// The definitions of a keyspace, for the one that replaces it.
    pub(super) fn index_copies(&self, old: KeyspaceId, new: KeyspaceId) -> Vec<Change> {
        let copy =
            |paths: &Vec<String>| system_change(index_key(new, paths), Vec::new(), &SystemRecord::Index(paths.clone()));
        self.view.catalog.indexes(old).iter().map(copy).collect()
    }

    fn indexed_keyspace(&self, name: &str, paths: &[String]) -> Result<KeyspaceId, Refusal> {
        self.admission.check_administrable()?;
        let (id, definition) = self.view.definition(name)?;
        if definition.kind != KeyspaceKind::Doc {
            let action = "an index".to_owned();
            return Err(Refusal::WrongKind { keyspace: name.to_owned(), kind: definition.kind, action });
        }
        index_paths(paths)?;
        Ok(id)
    }
}
