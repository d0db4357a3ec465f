//! Offline removal of all that is not a current value: the log, the resolved conflicts, the state store's old files, and
//! the index cache.
//!
//! Each step leaves a valid directory. The log goes last, because it can rebuild a state store whose copy fails.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use polyarch_crdt::register::{self, Register};
use polyarch_crdt::{AppliedSet, Record, expiry};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::frontier::Frontier;
use polyarch_model::model::keyspace::KeyspaceId;

use super::convert::{ConvertError, ConvertPhase, ConvertProgress, replace};
use crate::checkpointer::CheckpointError;
use crate::config::StoreConfig;
use crate::files::{Directory, Files};
use crate::index_cache::{self, INDEX_CACHE};
use crate::lock::DirectoryLock;
use crate::log::LogError;
use crate::open::OpenError;
use crate::state::{ScanBudget, ScanRange, StateDirectory, StateOpener};
use crate::store::{DiskStore, SNAPSHOT};

/// The result of [`purge`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Purged {
    /// The write sets that the state store has.
    pub applied: AppliedSet,
    /// The number of log segments that were deleted.
    pub segments: u64,
    /// The number of deleted or expired registers and documents that are still stored, by the name of their keyspace. Only
    /// the sweeper of a running cluster can remove their keys, expired values and losers.
    pub absent_keys: BTreeMap<String, u64>,
    /// What repairs and rebuilds have left in the directory. It was kept, because it can have the only copy of a write.
    pub kept: Vec<PathBuf>,
}

/// Why a purge is incomplete. The current values are intact, and the purge can be repeated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PurgeError {
    /// The data directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The state store was not rewritten.
    #[error(transparent)]
    Rewrite(#[from] ConvertError),
    /// The state store cannot be brought up to date.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The log cannot be changed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Another file cannot be read or changed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// Leaves only the current values in the store of a data directory. `may_continue` is called regularly, and stops the purge
/// by returning false.
///
/// # Errors
/// See [`PurgeError`].
pub fn purge(
    directory: &Path,
    config: &StoreConfig,
    may_continue: &mut dyn FnMut(ConvertProgress) -> bool,
) -> Result<Purged, PurgeError> {
    let (store, _) = open_checkpointed(directory, config)?;
    let absent_keys = count_absent_keys(&store, may_continue)?;
    drop(store);
    rewrite_state(directory, config, may_continue)?;
    let (mut store, frontier) = open_checkpointed(directory, config)?;
    let segments = store.remove_log_before(store.durable_end())?.len() as u64;
    let snapshot = directory.join(SNAPSHOT);
    remove_files(&snapshot).map_err(|source| PurgeError::Io { path: snapshot, source })?;
    index_cache::clear(directory).map_err(|source| PurgeError::Io { path: directory.join(INDEX_CACHE), source })?;
    let kept = set_aside(directory).map_err(|source| PurgeError::Io { path: directory.to_owned(), source })?;
    Ok(Purged { applied: frontier.heads.applied().clone(), segments, absent_keys, kept })
}

/// Opens the store, and makes it independent of all write sets in its log.
fn open_checkpointed(directory: &Path, config: &StoreConfig) -> Result<(DiskStore, Frontier), PurgeError> {
    let (mut store, frontier, _) = DiskStore::open_directory(directory, config)?;
    store.sync()?;
    store.close_segment(&frontier.heads)?;
    // Twice, because recovery lets a state store roll back by one checkpoint.
    for _ in 0..2 {
        let job = store.begin_checkpoint_now(&frontier).expect("nothing is staged, and no checkpoint runs");
        store.finish_checkpoint(job.run()?);
    }
    Ok((store, frontier))
}

fn count_absent_keys(
    store: &DiskStore,
    may_continue: &mut dyn FnMut(ConvertProgress) -> bool,
) -> Result<BTreeMap<String, u64>, ConvertError> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let reader = store.reader();
    let mut system = Vec::new();
    let mut counts: BTreeMap<KeyspaceId, u64> = BTreeMap::new();
    for (records, entry) in (1..).zip(reader.iter(ScanRange::everything(), ScanBudget::PAGE)) {
        let (key, record) = entry?;
        let keyspace = key.keyspace();
        if keyspace == KeyspaceId::SYSTEM {
            system.push((key, Arc::unwrap_or_clone(record)));
        } else if keyspace.is_of_clients() && !keyspace.is_redis() && awaits_sweep(&record, now_ms) {
            *counts.entry(keyspace).or_default() += 1;
        }
        if !may_continue(ConvertProgress { phase: ConvertPhase::Counting, records, total: None }) {
            return Err(ConvertError::Stopped);
        }
    }
    let catalog = Catalog::load(&system);
    let mut by_name = BTreeMap::new();
    // A truncated keyspace has had several ids.
    for (keyspace, count) in counts {
        *by_name.entry(catalog.name_of(keyspace)).or_default() += count;
    }
    Ok(by_name)
}

/// Whether a record is stored only for its markers, losers or expired values.
fn awaits_sweep(record: &Record, now_ms: u64) -> bool {
    if register::has_own_forms(record) {
        Register::at(record, now_ms).is_absent()
    } else {
        record.has_expiry() && expiry::deadline(record, now_ms).is_none()
    }
}

/// Both backends keep deleted values in their files, so the records are copied to new ones.
fn rewrite_state(
    directory: &Path,
    config: &StoreConfig,
    may_continue: &mut dyn FnMut(ConvertProgress) -> bool,
) -> Result<(), ConvertError> {
    let _lock = DirectoryLock::acquire(directory).map_err(OpenError::from)?;
    let mut opener = StateDirectory::on_disk(directory, config.state.clone());
    let source = opener.open()?;
    let succession = opener.succession();
    replace(&source, ScanRange::with_ledger().before_settled(), Arc::clone(&succession), directory, may_continue)?;
    drop(source);
    Ok(succession.remove_previous()?)
}

/// The node fetches an incoming snapshot again.
fn remove_files(directory: &Path) -> io::Result<()> {
    let files = Directory::existing(directory)?;
    for name in files.list()? {
        files.remove(&name)?;
    }
    files.sync_directory()
}

fn set_aside(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_set_aside = name.contains(".damaged-") || name.starts_with("salvage") || name.starts_with("rebuild");
        if is_set_aside && fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_some()) {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_crdt::expiry::Expiry;
    use polyarch_crdt::marker::Marker;
    use polyarch_crdt::{Dot, Hlc, Origin, Sibling};

    use super::*;

    /// Each sibling has its field, and the time of its write.
    fn record(siblings: &[(&str, u64, Bytes)]) -> Record {
        let mut record = Record::default();
        for (path, at_ms, value) in siblings {
            let dot = Dot::new(Origin::new(1, 1), *at_ms);
            record.add_siblings(&(*path).into(), [Sibling { dot, hlc: Hlc::new(*at_ms, 0), value: value.clone() }]);
        }
        record
    }

    #[test]
    fn markers_losers_and_expired_values_await_a_sweep_only_if_their_key_is_absent() {
        let marker = ("", 2_000, Marker::Latest.encode());
        assert!(awaits_sweep(&record(std::slice::from_ref(&marker)), 0));
        assert!(awaits_sweep(&record(&[("", 1_000, "loser".into()), marker.clone()]), 0));
        assert!(!awaits_sweep(&record(&[marker, ("", 3_000, "winner".into())]), 0));

        let expiry = Expiry { deadline_ms: 5_000, dots: Vec::new() }.encode();
        let document = record(&[("/name", 1_000, "1".into()), (expiry::FIELD, 1_000, expiry)]);
        assert!(!awaits_sweep(&document, 4_999));
        assert!(awaits_sweep(&document, 5_000));
    }
}
