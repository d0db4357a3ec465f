//! From an administrator's command to changes of the system keyspace.

mod blocks;
mod controls;
pub(in crate::replica) mod databases;
mod directory;
mod enrolment;
mod ensure;
mod indexes;
pub(in crate::replica) mod ranges;
mod required;
mod restrictions;
pub(in crate::replica) mod rules;
pub(in crate::replica) mod schema;
pub(in crate::replica) mod size_limit;
pub(in crate::replica) mod stored_rules;
mod strict;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use polyarch_crdt::{ClusterKey, Dot, FieldPath, Hlc};
use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::{Catalog, Member, SystemRecord, cluster_key_key, member_key};
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::schema::level_key;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, Effect};
use polyarch_model::storage::Storage;

use super::admission::Admission;
use super::view::WriteView;

/// Decides how a command changes the catalog.
pub(in crate::replica) struct CatalogEditor<'a, S> {
    pub(super) view: WriteView<'a>,
    pub(super) admission: Admission<'a>,
    pub(super) storage: &'a mut S,
}

/// What a command writes.
#[must_use]
pub(in crate::replica) enum Decision {
    Nothing,
    /// A write set of this process's epoch.
    Write(Changes),
    /// A write set that this node proposes as the leader.
    Propose(Changes),
}

/// Builds changes from the GTID and the timestamp of their write set.
type Changes = Box<dyn FnOnce(Dot, Hlc) -> Vec<Change>>;

impl Decision {
    fn new(is_certified: bool, changes: impl FnOnce(Dot, Hlc) -> Vec<Change> + 'static) -> Self {
        if is_certified { Self::Propose(Box::new(changes)) } else { Self::Write(Box::new(changes)) }
    }

    fn write(changes: Vec<Change>) -> Self {
        Self::new(false, |_, _| changes)
    }
}

impl<S: Storage> CatalogEditor<'_, S> {
    /// Writes a system record, superseding all values under its key.
    pub(in crate::replica) fn put(&mut self, key: Bytes, record: &SystemRecord) -> Result<Decision, Refusal> {
        let held = self.held(&key)?;
        let changes = vec![system_change(key, held, record)];
        self.view.check_length(&changes)?;
        Ok(Decision::write(changes))
    }

    /// The changes that write several records in that way.
    pub(in crate::replica) fn puts(&mut self, records: Vec<(Bytes, SystemRecord)>) -> Result<Vec<Change>, Refusal> {
        let mut changes = Vec::new();
        for (key, record) in records {
            let held = self.held(&key)?;
            changes.push(system_change(key, held, &record));
        }
        self.view.check_length(&changes)?;
        Ok(changes)
    }

    /// The deletes of those of these system records that exist.
    pub(in crate::replica) fn system_deletes(
        &mut self,
        keys: impl IntoIterator<Item = Bytes>,
    ) -> Result<Vec<Change>, Refusal> {
        let mut changes = Vec::new();
        for key in keys {
            let supersedes = self.held(&key)?;
            if !supersedes.is_empty() {
                let keyspace = KeyspaceId::SYSTEM;
                let field = FieldPath::opaque();
                changes.push(Change { keyspace, key, field, supersedes, effect: Effect::Delete });
            }
        }
        Ok(changes)
    }

    /// The dots under a key of the system keyspace.
    ///
    /// This is the editor's only source of [`Refusal::StorageFailed`], after which the replica fails the storage.
    fn held(&mut self, key: &[u8]) -> Result<Vec<Dot>, Refusal> {
        let record = self.storage.record(&RecordKey::new(KeyspaceId::SYSTEM, key));
        let record = record.map_err(|error| Refusal::StorageFailed(error.into_reason()))?;
        Ok(record.siblings(&FieldPath::opaque()).iter().map(|sibling| sibling.dot).collect())
    }
}

/// The first records of a cluster.
pub(super) fn founding(key: ClusterKey, level: Level, founder: Member) -> Vec<Change> {
    vec![
        system_change(cluster_key_key(key.id), Vec::new(), &SystemRecord::ClusterKey(key)),
        system_change(member_key(founder.server_id), Vec::new(), &SystemRecord::Member(founder)),
        system_change(level_key(), Vec::new(), &SystemRecord::Level(level.number())),
    ]
}

/// The events for changes of merge rules, keyspaces and ranges between two catalogs.
pub(in crate::replica) fn change_events(before: &Catalog, after: &Catalog) -> Vec<Event> {
    let mut events = rules::change_events(before, after);
    events.extend(schema::change_events(before, after));
    events
}

pub(in crate::replica) fn system_change(key: Bytes, supersedes: Vec<Dot>, record: &SystemRecord) -> Change {
    Change {
        keyspace: KeyspaceId::SYSTEM,
        key,
        field: FieldPath::opaque(),
        supersedes,
        effect: Effect::Put(record.encode()),
    }
}
