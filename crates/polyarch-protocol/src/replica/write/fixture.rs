//! What the handlers of the write path borrow, for their unit tests.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{ClusterKey, Dot, Hlc, Record};
use polyarch_model::api::Refusal;
use polyarch_model::cluster::catalog::{
    Catalog, KeyspaceKind, MemberStatus, SystemRecord, cluster_key_key, member_key,
};
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::schema::level_key;
use polyarch_model::frontier::Frontier;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::sequence::Sequence;
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_model::storage::{LogPosition, Records, Storage, StorageError};

use super::WritePath;
use super::admission::{Admission, Standing};
use super::catalog::{CatalogEditor, Decision, system_change};
use super::edits::Editor;
use super::epoch::Sequencer;
use super::staged::Staged;
use super::view::WriteView;
use crate::replica::conflicts::Conflicts;
use crate::replica::faults::Faults;
use crate::replica::fixture::{Fixture, at};
use crate::replica::peers::Peers;
use crate::replica::redis::RequestLimits;
use crate::replica::{Now, ReplicaConfig};

pub(super) const NOW: Now = Now { wall_ms: 1_700_000_000_000, mono_ms: 0 };

/// Records without a log.
#[derive(Default)]
pub(super) struct Memory {
    records: BTreeMap<RecordKey, Record>,
    pub(super) is_unreadable: bool,
}

impl Records for Memory {
    fn record_mut(&mut self, key: &RecordKey) -> Result<&mut Record, StorageError> {
        Ok(self.records.entry(key.clone()).or_default())
    }
}

impl Storage for Memory {
    fn record(&mut self, key: &RecordKey) -> Result<Record, StorageError> {
        if self.is_unreadable {
            return Err(StorageError::Failed("bad sector".to_owned()));
        }
        Ok(self.records.get(key).cloned().unwrap_or_default())
    }

    fn append(&mut self, _: &Bytes, _: &ChainHeads) -> Result<LogPosition, StorageError> {
        unreachable!("a handler never writes")
    }

    fn has_room(&mut self, _: usize, _: &ChainHeads) -> Result<bool, StorageError> {
        Ok(true)
    }

    fn staged_end(&self) -> LogPosition {
        LogPosition::default()
    }

    fn records(
        &mut self,
        keyspace: KeyspaceId,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Vec<(RecordKey, Record)>, StorageError> {
        let found = self.records.iter().filter(|(key, _)| key.keyspace() == keyspace && key.key().starts_with(prefix));
        Ok(found.take(limit).map(|(key, record)| (key.clone(), record.clone())).collect())
    }
}

/// Member 1 of three active members, at the newest level and without links.
pub(super) struct Node {
    pub(super) state: WritePath,
    pub(super) config: ReplicaConfig,
    pub(super) catalog: Catalog,
    pub(super) frontier: Frontier,
    pub(super) storage: Memory,
    pub(super) standing: Standing,
    pub(super) faults: Faults,
    pub(super) peers: Peers,
    pub(super) redis_limits: RequestLimits,
    conflicts: Conflicts,
    parsed: super::edits::ParsedWrites,
}

impl Node {
    /// A node with these keyspaces.
    pub(super) fn new(keyspaces: &[(&str, KeyspaceKind)]) -> Self {
        let Fixture { config, catalog, peers, .. } = Fixture::new([]);
        let members =
            catalog.members().map(|member| (member_key(member.server_id), SystemRecord::Member(member.clone())));
        let records = members.chain([
            (cluster_key_key(1), SystemRecord::ClusterKey(ClusterKey { id: 1, secret: [7; 32] })),
            (level_key(), SystemRecord::Level(Level::NEWEST.number())),
        ]);
        let changes = records.map(|(key, record)| system_change(key, Vec::new(), &record)).collect();
        let frontier = Frontier::default();
        let mut node = Self {
            state: WritePath::new(&frontier, &config, NOW),
            standing: Standing {
                server_id: config.server_id,
                status: Some(MemberStatus::Active),
                is_reported_removed: false,
                is_loading: false,
                only_follows: false,
                is_in_reserve: false,
                is_too_full_to_certify: false,
            },
            config,
            catalog,
            frontier,
            storage: Memory::default(),
            faults: Faults::default(),
            peers,
            redis_limits: RequestLimits::default(),
            conflicts: Conflicts::new(at(0)),
            parsed: super::edits::ParsedWrites::default(),
        };
        node.write(changes);
        for &(name, kind) in keyspaces {
            node.run(|editor| editor.create_keyspace(name.to_owned(), kind, Sequence::default())).unwrap();
        }
        node
    }

    pub(super) fn view(&self) -> WriteView<'_> {
        WriteView::new(&self.state, &self.config, &self.catalog, &self.frontier, &self.redis_limits)
    }

    pub(super) fn admission(&self) -> Admission<'_> {
        Admission {
            standing: self.standing,
            catalog: &self.catalog,
            faults: &self.faults,
            clock: &self.state.clock,
            twins: None,
        }
    }

    pub(super) fn sequencer(&mut self) -> Sequencer<'_> {
        Sequencer { state: &mut self.state.epochs, config: &self.config, frontier: &self.frontier, peers: &self.peers }
    }

    pub(super) fn editor(&mut self) -> Editor<'_, Memory> {
        let view = WriteView::new(&self.state, &self.config, &self.catalog, &self.frontier, &self.redis_limits);
        Editor {
            restores: false,
            is_update: false,
            well_typed: Default::default(),
            login: polyarch_model::api::controls::Login::NONE,
            registers: Default::default(),
            view,
            staged: Staged { storage: &mut self.storage, proposals: None },
            conflicts: &self.conflicts,
            parsed: &mut self.parsed,
        }
    }

    pub(super) fn catalog_editor(&mut self) -> CatalogEditor<'_, Memory> {
        let view = WriteView::new(&self.state, &self.config, &self.catalog, &self.frontier, &self.redis_limits);
        let admission = Admission {
            standing: self.standing,
            catalog: &self.catalog,
            faults: &self.faults,
            clock: &self.state.clock,
            twins: None,
        };
        CatalogEditor { view, admission, storage: &mut self.storage }
    }

    /// Applies a decision of the catalog editor. Returns whether it wrote anything.
    pub(super) fn run(
        &mut self,
        decide: impl FnOnce(&mut CatalogEditor<'_, Memory>) -> Result<Decision, Refusal>,
    ) -> Result<bool, Refusal> {
        let decision = decide(&mut self.catalog_editor())?;
        let (Decision::Write(changes) | Decision::Propose(changes)) = decision else { return Ok(false) };
        self.apply(changes);
        Ok(true)
    }

    pub(super) fn write(&mut self, changes: Vec<Change>) -> Dot {
        self.apply(|_, _| changes)
    }

    fn apply(&mut self, changes: impl FnOnce(Dot, Hlc) -> Vec<Change>) -> Dot {
        let (dot, _) = self.sequencer().next_dot(NOW);
        let hlc = self.state.next_timestamp(NOW);
        let dependencies = self.sequencer().dependencies(dot);
        let write_set = WriteSet { dot, hlc, dependencies, changes: changes(dot, hlc) };
        assert_eq!(write_set.check(), Ok(()));
        let _ = self.frontier.apply(&mut self.storage, &write_set, &write_set.encode()).unwrap();
        self.catalog = Catalog::load(&self.storage.keyspace_records(KeyspaceId::SYSTEM).unwrap());
        assert!(self.catalog.unreadable().is_empty(), "{:?}", self.catalog.unreadable());
        assert_eq!(self.state.validate(self.config.server_id), Ok(()));
        dot
    }
}
