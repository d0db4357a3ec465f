//! The changes of the catalog by which a Redis database becomes certified.

use polyarch_crdt::Hlc;
use polyarch_model::api::Refusal;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::cluster::catalog::{self, Catalog, KeyspaceDefinition, KeyspaceKind, SystemRecord};
use polyarch_model::cluster::certification::{COPY_SUFFIX, reservation_key};
use polyarch_model::cluster::schema::dropped_key;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::sequence::Sequence;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::schema::creation;
use super::{CatalogEditor, system_change};

impl<S: Storage> CatalogEditor<'_, S> {
    pub(super) fn derive_certified_redis_id(&self, name: &str) -> Result<KeyspaceId, Refusal> {
        self.first_unused_id(|generation| KeyspaceId::derived_certified_redis(name, generation))
    }

    /// The changes that create an empty keyspace for the copy of a database.
    pub(in crate::replica) fn copy_creation(&self, database: DatabaseId) -> Result<Vec<Change>, Refusal> {
        let name = copy_name(database);
        self.check_name_is_free(&name)?;
        let id = self.derive_certified_redis_id(database.keyspace())?;
        Ok(creation(id, definition(name, self.view.state.next_timestamp_min()), Sequence::default(), true))
    }

    /// The changes that drop the unfinished copy of a database, if there is one.
    pub(in crate::replica) fn copy_removal(&mut self, database: DatabaseId) -> Result<Vec<Change>, Refusal> {
        if copy_of(self.view.catalog, database).is_none() {
            return Ok(Vec::new());
        }
        self.drop_changes(&copy_name(database))
    }

    /// The changes that drop a database, and give its name to its finished copy.
    pub(in crate::replica) fn replacement(
        &mut self,
        database: DatabaseId,
        copy: KeyspaceId,
    ) -> Result<Vec<Change>, Refusal> {
        let name = database.keyspace();
        let mut changes = if database.resolve(self.view.catalog)?.is_some() {
            self.drop_changes(name)?
        } else {
            // A member that is restored from before the conversion can still create the database.
            let dropped = SystemRecord::Dropped(name.to_owned());
            vec![system_change(dropped_key(self.derive_redis_id(name)?), Vec::new(), &dropped)]
        };
        let key = catalog::keyspace_key(copy);
        let held = self.held(&key)?;
        let renamed = definition(name.to_owned(), self.view.state.next_timestamp_min());
        changes.push(system_change(key, held, &SystemRecord::CertifiedKeyspace(renamed)));
        Ok(changes)
    }

    /// The changes that undo an unfinished conversion.
    pub(in crate::replica) fn cancellation(&mut self, database: DatabaseId) -> Result<Vec<Change>, Refusal> {
        let mut changes = self.copy_removal(database)?;
        changes.extend(self.system_deletes([reservation_key(database.keyspace())])?);
        Ok(changes)
    }
}

/// The keyspace that holds the unfinished copy of a database, if there is one.
pub(in crate::replica) fn copy_of(catalog: &Catalog, database: DatabaseId) -> Option<KeyspaceId> {
    let (id, _) = catalog.keyspace(&copy_name(database))?;
    catalog.certification().certifies_database(id).then_some(id)
}

/// The change after which only a certified database may have the name.
pub(in crate::replica) fn reservation(database: DatabaseId) -> Change {
    system_change(reservation_key(database.keyspace()), Vec::new(), &SystemRecord::CertifiedDatabase)
}

fn copy_name(database: DatabaseId) -> String {
    format!("{}{COPY_SUFFIX}", database.keyspace())
}

fn definition(name: String, created: Hlc) -> KeyspaceDefinition {
    KeyspaceDefinition { name, kind: KeyspaceKind::Lww, created }
}
