//! Offline reads of a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldChange, Record, expiry};
use polyarch_model::api::{RecordView, SiblingView};
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey, split_element};
use polyarch_model::model::write_set::{Change, Effect, WriteSet};
use polyarch_model::watch::key_change;
use polyarch_redis::{Invocation, Source, SourcePage, Transaction, Value};
use polyarch_store::state::{ScanBudget, ScanRange, StateBackend, StateError};
use polyarch_store::{
    AdoptError, BackupChain, BackupLink, ChainError, DiskStore, JoinError, JoinProgress, OpenError, SnapshotError,
    StoreConfig, VerifyError,
};

use crate::node::NodeBuilder;
use crate::reads::readable::Readable;
use crate::reads::render;
use crate::reads::render::Renderer;
use crate::rules::merge::Merging;

/// The records that are in memory at a time.
const PAGE: ScanBudget = ScanBudget::new(1_000, PAGE_BYTES);
const PAGE_BYTES: usize = 1 << 20;

/// Receives a key, its record and the siblings' deadlines. It stops the scan by returning `false`.
type Visitor<'a> = dyn FnMut(&[u8], &RecordView, &[Option<u64>]) -> bool + 'a;

/// The records of a backup, as a node restored from it would return them. From [`NodeBuilder::read_backup`].
pub struct BackupReader {
    store: DiskStore,
    catalog: Catalog,
    merging: Merging,
    chain: BackupChain,
}

/// Why a backup cannot be read. The backup is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupReadError {
    /// The directory cannot be read.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// The backup is incomplete or corrupt.
    #[error("{} is not an intact backup: {problems}", backup.display())]
    Damaged {
        /// The backup's directory.
        backup: PathBuf,
        /// The problems that verification found.
        problems: String,
    },
    /// The backup has no keyspace with this name or id.
    #[error("the backup has no keyspace `{name}`; its keyspaces are: {}", known.join(", "))]
    UnknownKeyspace {
        /// The requested name.
        name: String,
        /// The names of the backup's keyspaces.
        known: Vec<String>,
    },
    /// The keyspace has the kind `redis`, whose keys are not single records.
    #[error("keyspace `{0}` has the kind redis, whose keys can be read only with Redis commands")]
    Redis(String),
    /// The backup's snapshot file cannot be read.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The temporary store cannot be created.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The caller stopped the read, or the temporary store cannot be written.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The temporary store cannot be completed.
    #[error(transparent)]
    Adopt(#[from] AdoptError),
    /// The temporary store cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The backups are not a chain, or it cannot stop at the requested point.
    #[error(transparent)]
    Chain(ChainError),
}

impl From<ChainError> for BackupReadError {
    fn from(error: ChainError) -> Self {
        match error {
            ChainError::Verify(error) => Self::Verify(error),
            ChainError::Damaged { backup, problems } => Self::Damaged { backup, problems },
            error => Self::Chain(error),
        }
    }
}

impl NodeBuilder {
    /// Verifies the backup in the directory `backup` and opens it for reading, with this builder's merge rules. Needs no
    /// certificate and no network, and does not write to the backup.
    ///
    /// A backup consists of records and of the write sets that arrived while they were copied. Both are merged into a
    /// temporary store in the empty directory `scratch`, which the caller removes after dropping the reader. `proceed`
    /// is called every few thousand records, and stops the merge by returning `false`.
    ///
    /// # Errors
    /// See [`BackupReadError`].
    pub fn read_backup(
        self,
        backup: &Path,
        scratch: &Path,
        mut proceed: impl FnMut(&JoinProgress) -> bool,
    ) -> Result<BackupReader, BackupReadError> {
        self.read_backup_chain(BackupChain::new(BackupLink::verify(backup, backup)?)?, scratch, &mut proceed)
    }

    /// Like [`read_backup`](Self::read_backup), for a chain up to its stop point.
    ///
    /// # Errors
    /// See [`BackupReadError`].
    pub fn read_backup_chain(
        self,
        chain: BackupChain,
        scratch: &Path,
        proceed: &mut dyn FnMut(&JoinProgress) -> bool,
    ) -> Result<BackupReader, BackupReadError> {
        let mut config = StoreConfig::default();
        // The backend with bounded memory, if this build has it.
        config.state.backend = Some(StateBackend::Fjall).filter(|backend| backend.is_built());
        let (mut store, frontier, _) = DiskStore::open_directory(scratch, &config)?;
        store.sync().map_err(OpenError::Log)?;
        let joined = chain.merge(&mut store, &frontier, proceed)?;
        store.adopt(joined, &frontier)?;
        store.publish_staged();

        let catalog = Catalog::load(&system_records(&store)?);
        // There is no driver to report a failing rule to.
        let merging = Merging::new(self.rules, mpsc::channel().0);
        Ok(BackupReader { store, catalog, merging, chain })
    }
}

impl BackupReader {
    /// Passes each record of a keyspace to `visit`, in key order. As in a scan, each element of a set is a record,
    /// and expired values are omitted. Expiry is judged at the chain's stop point, or else by this machine's clock.
    ///
    /// # Errors
    /// [`BackupReadError::UnknownKeyspace`], [`BackupReadError::Redis`], [`BackupReadError::State`], and the first
    /// error of `visit`.
    pub fn scan<E: From<BackupReadError>>(
        &self,
        keyspace: &str,
        mut visit: impl FnMut(&[u8], &RecordView) -> Result<(), E>,
    ) -> Result<(), E> {
        self.scan_with_deadlines(keyspace, |key, record, _| visit(key, record))
    }

    /// Like [`scan`](Self::scan), and also passes the deadline of each sibling in Unix milliseconds. The deadline of a
    /// document is that of its last field to expire.
    ///
    /// # Errors
    /// As for [`scan`](Self::scan).
    pub fn scan_with_deadlines<E: From<BackupReadError>>(
        &self,
        keyspace: &str,
        mut visit: impl FnMut(&[u8], &RecordView, &[Option<u64>]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut visited = Ok(());
        self.scan_while(keyspace, &mut |key, record, deadlines| {
            visited = visit(key, record, deadlines);
            visited.is_ok()
        })?;
        visited
    }

    /// Not generic, so that the store is not compiled again in the caller's crate.
    fn scan_while(&self, keyspace: &str, visit: &mut Visitor<'_>) -> Result<(), BackupReadError> {
        let renderer = self.renderer(keyspace)?;
        let now_ms = self.time_ms();
        for entry in self.store.reader().iter(ScanRange::prefix(renderer.keyspace, b""), PAGE) {
            let (key, record) = entry.map_err(BackupReadError::State)?;
            let (key, view) = rendered(&renderer, &key, &record, now_ms);
            let deadlines: Vec<_> =
                view.siblings.iter().map(|sibling| deadline_of(sibling, &record, renderer.kind, now_ms)).collect();
            if !view.siblings.is_empty() && !visit(&key, &view, &deadlines) {
                break;
            }
        }
        Ok(())
    }

    /// The number of documents of which a scan omits all or a part, because a required field is missing.
    ///
    /// # Errors
    /// As for [`scan`](Self::scan).
    pub fn count_remnants(&self, keyspace: &str) -> Result<u64, BackupReadError> {
        let keyspace = self.renderer(keyspace)?.keyspace;
        let required = &self.catalog.declarations(keyspace).required;
        if required.is_empty() {
            return Ok(0);
        }
        let now_ms = self.time_ms();
        let mut count = 0;
        for entry in self.store.reader().iter(ScanRange::prefix(keyspace, b""), PAGE) {
            let (_, record) = entry.map_err(BackupReadError::State)?;
            count += u64::from(!required.split(&record.visible(now_ms)).remnants.is_empty());
        }
        Ok(count)
    }

    /// Whether the backup has a keyspace of kind `redis` with this name or id.
    pub fn is_redis(&self, keyspace: &str) -> bool {
        self.catalog.keyspace(keyspace).is_some_and(|(id, _)| id.is_redis())
    }

    /// Runs Redis commands on a keyspace of kind `redis`, at the time of a [scan](Self::scan). Their writes are discarded.
    ///
    /// # Errors
    /// [`BackupReadError::UnknownKeyspace`] if there is no such keyspace of that kind, and [`BackupReadError::State`].
    pub fn redis_call(&self, keyspace: &str, commands: Vec<Invocation>) -> Result<Vec<Value>, BackupReadError> {
        let found = self.catalog.keyspace(keyspace).filter(|(id, _)| id.is_redis());
        let (keyspace, _) = found.ok_or_else(|| self.unknown_keyspace(keyspace))?;
        let mut transaction = Transaction::read_only(self.time_ms());
        let source = || StoredRecords { store: &self.store, keyspace };
        commands.into_iter().map(|mut command| Ok(transaction.run(source(), &mut command)?)).collect()
    }

    /// Passes the keys of a keyspace that were written after the chain's stop point, and then lost that value, field or
    /// element to a delete. A key can be passed several times.
    ///
    /// # Errors
    /// [`BackupReadError::UnknownKeyspace`], or if the chain cannot be read.
    pub fn deleted_later(&self, keyspace: &str, visit: &mut dyn FnMut(&[u8])) -> Result<(), BackupReadError> {
        let (id, definition) = self.catalog.keyspace(keyspace).ok_or_else(|| self.unknown_keyspace(keyspace))?;
        // A truncation gives the name a new id.
        let mut ids = BTreeSet::from([id]);
        let mut system: BTreeMap<RecordKey, Record> = system_records(&self.store)?.into_iter().collect();
        let kept = self.chain.kept();
        let mut applied = kept.clone();
        // The removal of a marker loses no value.
        let mut markers = BTreeSet::new();
        self.chain.read_omitted(&mut |WriteSet { dot, hlc, changes, .. }| {
            let mut changes_catalog = false;
            for change in changes {
                if change.keyspace == KeyspaceId::SYSTEM {
                    let Change { field, supersedes, effect, .. } = &change;
                    let field_change = FieldChange { path: field, supersedes, put: effect.value() };
                    let _ = system.entry(change.record_key()).or_default().apply(dot, hlc, &field_change, &applied);
                    changes_catalog = true;
                } else if ids.contains(&change.keyspace) && change.is_delete() {
                    let is_later_value =
                        |one: &Dot| !kept.includes(*one) && !markers.contains(&(change.record_key(), *one));
                    let has_lost_value = change.supersedes.iter().any(is_later_value);
                    if change.effect != Effect::Delete {
                        markers.insert((change.record_key(), dot));
                    }
                    if has_lost_value && let Some(deleted) = key_change(change, definition.kind) {
                        visit(&deleted.key);
                    }
                }
            }
            applied.reach(dot);
            if changes_catalog {
                let records: Vec<_> = system.clone().into_iter().collect();
                ids.extend(Catalog::load(&records).keyspace(&definition.name).map(|(id, _)| id));
            }
        })?;
        Ok(())
    }

    /// The time at which expiry is judged. A stop point in the future stands for the end of the chain.
    fn time_ms(&self) -> u64 {
        now_ms().min(self.chain.stop_ms().unwrap_or(u64::MAX))
    }

    fn unknown_keyspace(&self, name: &str) -> BackupReadError {
        let mut known: Vec<String> =
            self.catalog.keyspaces().map(|(_, definition, _)| definition.name.clone()).collect();
        known.sort_unstable();
        BackupReadError::UnknownKeyspace { name: name.to_owned(), known }
    }

    fn renderer(&self, name: &str) -> Result<Renderer<'_>, BackupReadError> {
        let Self { catalog, merging, chain, .. } = self;
        let (keyspace, definition) = catalog.keyspace(name).ok_or_else(|| self.unknown_keyspace(name))?;
        if keyspace.is_redis() {
            return Err(BackupReadError::Redis(name.to_owned()));
        }
        Ok(Renderer { catalog, merging, cluster_id: chain.cluster_id(), keyspace, kind: definition.kind })
    }
}

/// One keyspace as the source of Redis commands.
struct StoredRecords<'a> {
    store: &'a DiskStore,
    keyspace: KeyspaceId,
}

impl Source for StoredRecords<'_> {
    type Error = StateError;

    fn get(&mut self, key: &[u8]) -> Result<Record, StateError> {
        self.store.reader().get(&RecordKey::new(self.keyspace, key)).map(Arc::unwrap_or_clone)
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, StateError> {
        let range = ScanRange::prefix_after(self.keyspace, prefix, after);
        self.store.reader().scan(&range, ScanBudget::new(limit, PAGE_BYTES)).map(SourcePage::from)
    }

    fn reserve(&mut self, _bytes: usize) -> Result<(), StateError> {
        Ok(())
    }
}

fn system_records(store: &DiskStore) -> Result<Vec<(RecordKey, Record)>, StateError> {
    let mut system = Vec::new();
    for entry in store.reader().iter(ScanRange::prefix(KeyspaceId::SYSTEM, b""), PAGE) {
        let (key, record) = entry?;
        system.push((key, Arc::unwrap_or_clone(record)));
    }
    Ok(system)
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

/// The deadline of a value that was rendered from `record`. `None` if the value does not expire.
fn deadline_of(shown: &SiblingView, record: &Record, kind: KeyspaceKind, now_ms: u64) -> Option<u64> {
    if !record.has_expiry() {
        return None;
    }
    let deadline_ms = if kind == KeyspaceKind::Doc {
        expiry::deadline(record, now_ms)
    } else {
        Some(expiry::deadline_of_value(record, shown.dot))
    };
    deadline_ms.filter(|deadline_ms| *deadline_ms != expiry::NEVER)
}

fn rendered(renderer: &Renderer<'_>, key: &RecordKey, record: &Record, now_ms: u64) -> (Bytes, RecordView) {
    match split_element(key.key()).filter(|_| renderer.kind == KeyspaceKind::Set) {
        Some((set, element)) => (set.into(), render::set([(element, record)])),
        None => (key.key_bytes(), renderer.read(key, &Readable::new(renderer.kind, record, now_ms)).view),
    }
}
