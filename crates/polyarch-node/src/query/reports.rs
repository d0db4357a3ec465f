//! What a node reports about its indexes.

use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;
use polyarch_model::api::query::{IndexReport, IndexState, IndexView};
use polyarch_model::api::users::Access;

use super::Indexes;
use crate::access::permissions::Permissions;

impl Indexes {
    /// Why the indexes keep the node from being ready, if they do.
    pub(crate) fn unready(&self) -> Option<String> {
        let awaited = self.awaited();
        let entries: u64 = awaited.iter().filter_map(|index| index.entries).sum();
        (!awaited.is_empty()).then(|| format!("this node is building its indexes, which have {entries} entries so far"))
    }

    /// The indexes of one keyspace, or of all.
    pub(crate) fn report(&self, keyspace: Option<&str>, permissions: &Permissions) -> Result<IndexReport, Refusal> {
        let catalog = self.reads.view.published().catalog;
        let only = keyspace.map(|name| self.reads.view.resolve(name)).transpose()?.map(|found| found.keyspace);
        let mut report = IndexReport::default();
        for keyspace in catalog.indexed_keyspaces().filter(|id| only.is_none_or(|only| only == *id)) {
            report.indexes.extend(self.views(&catalog, keyspace));
        }
        for view in &mut report.indexes {
            if !permissions.may_inspect() && !permissions.allows(&view.keyspace, b"", Access::Read) {
                view.entries = None;
                view.bytes = None;
            }
        }
        if only.is_none() {
            report.suggestions = self.scans.suggestions(&catalog);
        }
        Ok(report)
    }

    /// The indexes of all keyspaces.
    pub(crate) fn all_views(&self) -> Vec<IndexView> {
        let catalog = self.reads.view.published().catalog;
        catalog.indexed_keyspaces().flat_map(|keyspace| self.views(&catalog, keyspace)).collect()
    }

    /// An alarm for each index that is dropped.
    pub(crate) fn alarms(&self) -> Vec<Event> {
        let dropped = self.all_views().into_iter().filter(|view| view.state == IndexState::Dropped);
        dropped.map(|view| Event::IndexDropped { keyspace: view.keyspace, paths: view.paths }).collect()
    }
}
