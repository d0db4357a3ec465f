//! Setting, removing and showing the size limit of a Redis database.

use polyarch_crdt::Dot;
use polyarch_model::api::Refusal;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::cluster::catalog::{Catalog, SystemRecord, size_limit_key};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::schema::redis_creation;
use super::{CatalogEditor, Decision, system_change};

const FEATURE: &str = "a size limit";

/// The database that a command names.
enum Target {
    Existing(KeyspaceId),
    /// It has had no write yet.
    Unused(DatabaseId),
}

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn set_size_limit(&mut self, name: &str, bytes: Option<u64>) -> Result<Decision, Refusal> {
        self.admission.check_writable()?;
        self.view.check_not_certified(name, FEATURE)?;
        match (limit_target(self.view.catalog, name)?, bytes) {
            (_, Some(_)) if self.view.catalog.certification().is_reserved(name) => {
                Err(Refusal::Converting(name.to_owned()))
            }
            (_, Some(0)) => Err(Refusal::InvalidRange("a size limit of 0 would evict every key".into())),
            (Target::Existing(id), Some(bytes)) => {
                let held = self.held(&size_limit_key(id))?;
                Ok(Decision::write(vec![limit_change(id, held, bytes)]))
            }
            (Target::Unused(database), Some(bytes)) => {
                let id = self.derive_redis_id(name)?;
                Ok(Decision::new(false, move |_, created| {
                    let mut changes = redis_creation(id, database, created);
                    changes.push(limit_change(id, Vec::new(), bytes));
                    changes
                }))
            }
            (Target::Existing(id), None) if self.view.catalog.size_limit(id).is_some() => {
                let deletes = self.system_deletes([size_limit_key(id)])?;
                Ok(Decision::write(deletes))
            }
            (_, None) => Ok(Decision::Nothing),
        }
    }
}

/// The size limit of a Redis database in bytes, if it has one.
///
/// # Errors
/// If `name` is not a Redis database.
pub fn size_limit_of(catalog: &Catalog, name: &str) -> Result<Option<u64>, Refusal> {
    match limit_target(catalog, name)? {
        Target::Existing(id) => Ok(catalog.size_limit(id)),
        Target::Unused(_) => Ok(None),
    }
}

fn limit_target(catalog: &Catalog, name: &str) -> Result<Target, Refusal> {
    match catalog.keyspace(name) {
        Some((id, _)) if id.is_redis() => Ok(Target::Existing(id)),
        Some((_, definition)) => Err(Refusal::InvalidRange(
            format!(
                "only a Redis database can have {FEATURE}, and keyspace `{name}` has the kind `{}`",
                definition.kind.as_str()
            )
            .into(),
        )),
        None => DatabaseId::named(name).map(Target::Unused).ok_or_else(|| Refusal::UnknownKeyspace(name.to_owned())),
    }
}

pub(super) fn limit_change(id: KeyspaceId, supersedes: Vec<Dot>, bytes: u64) -> Change {
    system_change(size_limit_key(id), supersedes, &SystemRecord::SizeLimit(bytes))
}
