//! The keyspace that a request names.

use std::sync::Arc;

use polyarch_crdt::document::Declarations;
use polyarch_model::api::Refusal;
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};
use polyarch_model::model::keyspace::KeyspaceId;

use super::View;

/// A keyspace, and the catalog in which it was found.
#[derive(Clone)]
pub(crate) struct Found {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) kind: KeyspaceKind,
    pub(crate) catalog: Arc<Catalog>,
}

impl Found {
    pub(crate) fn declarations(&self) -> &Declarations {
        self.catalog.declarations(self.keyspace)
    }
}

impl View {
    pub(crate) fn resolve(&self, name: &str) -> Result<Found, Refusal> {
        let catalog = self.published().catalog;
        let found = catalog.keyspace(name).map(|(id, definition)| (id, definition.kind));
        let (keyspace, kind) = found.ok_or_else(|| Refusal::UnknownKeyspace(name.to_owned()))?;
        Ok(Found { keyspace, kind, catalog })
    }
}
