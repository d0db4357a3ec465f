//! The state store backend for fjall 3.
//!
//! Layout: one keyspace. The checkpoint's metadata is under the key `z`, so that it is written atomically with the
//! records. It is written only if it has changed, so the tables of records that arrive in order, as in a copy or a
//! snapshot merge, do not overlap and need no compaction.
//!
//! Relevant behaviour of this version, from its source:
//!
//! - fjall normally writes to a journal and to memory, and sorts later. Its persist modes control how that journal is
//!   synced. A checkpoint is already sorted, and the log is its journal, so it is *ingested*: its tables are written
//!   and synced, then a manifest that lists them, and one synced rename makes that manifest current. A crash therefore
//!   leaves all of a batch or none of it. A batch is durable when [`apply_sorted`](StateStore::apply_sorted) returns,
//!   and [`flush`](StateStore::flush) has nothing to do. (Rejected: fjall's batches. They write everything twice, and
//!   use memory for all data that is not in tables yet.)
//! - Its workers compact tables in the background. A worker that finds a full disk or damage exits without reporting
//!   it. This backend therefore has no workers, and compacts before each checkpoint if there is enough disk space.
//! - A failed compaction or ingestion may have installed a manifest that fjall does not know of, so nothing is written
//!   after an error. The next open removes the leftover files.
//! - Reads wait while a manifest is synced, once for each ingestion and compaction.
//! - The checksums of all blocks are verified, but that of the manifest is not. Without the journal's file, older
//!   values are mistaken for newer ones, and a tree without a manifest is removed. [`check_files`] guards against
//!   these.
//!
//! Compactions run on the checkpoint thread, which reports their failures. Without enough free disk space, compaction
//! waits. When 64 tables await compaction, the node rewrites the state store. `lsm-tree` is pinned with fjall, because
//! this module calls its compaction directly.
//!
//! A table has twice the size of the memtable or 1/32 of the state store, whichever is more, and at most 64 MiB. Every
//! fourth checkpoint rewrites the first level of four tables, so large tables would multiply the cost of small
//! checkpoints.
//!
//! Index and filter blocks are partitioned at every level. A state store keeps the options that it was created with
//! until a compaction or a conversion replaces it.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read};
use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fjall::compaction::Leveled;
use fjall::config::{CompressionPolicy, PartitioningPolicy};
use fjall::{CompressionType, Database, Keyspace, KeyspaceCreateOptions, SeqNo};
use lsm_tree::AbstractTree;
use parking_lot::Mutex;
use polyarch_crdt::Record;
use polyarch_model::model::keyspace::RecordKey;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use super::check::check_records;
use super::directory::caught;
use super::health::Health;
use super::layout::Layout;
use super::strays::is_number;
use super::{
    BatchEntry, Checkpoint, Pace, ScanBudget, ScanPage, ScanRange, StateConfig, StateError, StateStore, StoredPage,
    StoredRecord, WeightVisitor,
};
use crate::files::{Directory, Files, exists};
use crate::host::{HostFault, descriptor_limit};

/// Files of tables that are kept open: at least what fjall requires, and otherwise at most a quarter of the process's limit.
const OPEN_FILES_MIN: usize = 10;
const OPEN_FILES_MAX: usize = 256;
/// The disk space that a batch can need in addition to its records: metadata, indexes and filters.
const FLUSH_BYTES: u64 = 8 << 20;
/// The size of the largest tables.
const TABLE_BYTES_MAX: u64 = 64 << 20;

/// Smaller tables grow with the state store, so that it has about this many. fjall skips a compaction that would rewrite
/// more than 50 times the table size.
const SMALL_TABLES_MAX: u64 = 32;
/// The most compactions before each batch. Each moves the batch's records down one level. There are three levels from
/// about 3 GB on, and four from 30 GB. A compaction with nothing to do costs nothing.
const COMPACTIONS_MAX: usize = 4;
/// The most tables of the next level that a compaction rewrites. A level has ten times as many as the one above it.
const OVERLAPPING_TABLES: u64 = 16;
/// The most overlapping tables that can wait for the disk space to compact them. A read looks into each, and a manifest
/// can list at most 255.
const WAITING_TABLES_MAX: usize = 64;
/// A key in fjall has at most 65,535 bytes, the prefix included.
const LAYOUT: Layout = Layout { key_bytes_max: u16::MAX as usize - 1 };
const METADATA_KEY: &[u8] = b"z";
/// fjall's files and directories.
const VERSION_FILE: &str = "version";
const JOURNAL: &str = "0.jnl";
const TREES: &str = "keyspaces";
/// The bytes of a table that a check reads at a time.
const CHECK_BYTES: usize = 1 << 20;

/// A [`StateStore`] in fjall.
pub(super) struct FjallState {
    // `None` only during the drop.
    handles: Option<Handles>,
    health: Health,
    memtable_bytes: u64,
    /// Held during a write, the only time at which the manifest changes.
    writing: Mutex<()>,
    /// The checksums of the files that do not change after the open.
    constant_files: Vec<(PathBuf, u128)>,
}

struct Handles {
    records: Keyspace,
    // Closed when it is dropped.
    _database: Database,
    directory: Directory,
}

impl FjallState {
    /// Opens or creates the state store in `dir`. May panic on a damaged directory.
    pub(super) fn open(dir: &Path, config: &StateConfig) -> Result<Self, StateError> {
        check_files(dir)?;
        let open_files = config.open_files_max.unwrap_or(descriptor_limit() / 4);
        let database = Database::builder(dir)
            .cache_size(config.cache_bytes as u64)
            .max_cached_files(Some(open_files.clamp(OPEN_FILES_MIN, OPEN_FILES_MAX)))
            .worker_threads_unchecked(0)
            .open()
            .map_err(failed("opened"))?;
        let records = database.keyspace("records", options).map_err(failed("opened"))?;
        // fjall does not sync the directory of its trees. Later writes would be lost with its entries.
        sync(&dir.join(TREES))?;
        let handles = Handles { records, _database: database, directory: Directory::unopened(dir) };
        Ok(Self {
            handles: Some(handles),
            health: Health::of(dir),
            memtable_bytes: config.memtable_bytes,
            writing: Mutex::default(),
            constant_files: constant_files(dir)?,
        })
    }

    /// A panic disables this state store. Damage is recorded for the next open.
    fn read<T>(&self, work: impl FnOnce(&Handles) -> Result<T, StateError>) -> Result<T, StateError> {
        self.health.check_read()?;
        let handles = self.handles.as_ref().expect("only the drop takes them");
        caught(|| work(handles)).inspect_err(|error| self.health.note(error))
    }

    /// Writes, unless the state store has failed.
    fn write(&self, work: impl FnOnce(&Handles) -> Result<(), StateError>) -> Result<(), StateError> {
        let _writing = self.writing.lock();
        self.health.check_write()?;
        self.read(work)
    }

    /// The files that a restart needs, apart from the records' manifest, with the checksums that they must have.
    fn needed_files(&self) -> Result<Vec<(PathBuf, u128)>, StateError> {
        let version = self.read(|handles| Ok(handles.records.tree.current_version()))?;
        let tables = version.iter_tables().map(|table| (table.path.to_path_buf(), table.checksum().into_u128()));
        Ok(tables.chain(self.constant_files.iter().cloned()).collect())
    }

    /// Reads the files without fjall, whose cache would hide damage.
    fn check_checksums(&self, pace: &mut Pace<'_>) -> Result<(), StateError> {
        let tree = self.read(|handles| Ok(handles.records.path().to_path_buf()))?;
        {
            let _writing = self.writing.lock();
            self.health.check_write()?;
            check_manifest(&tree)?;
        }
        for needed in self.needed_files()? {
            let (path, expected) = &needed;
            let error = match checksum(path, pace) {
                Ok(found) if found == *expected => continue,
                Ok(_) => StateError::Damaged(format!("its file {} has a wrong checksum", path.display())),
                Err(error) => error,
            };
            // A compaction may have removed the table.
            if !error.is_damage() || self.needed_files()?.contains(&needed) {
                return Err(error);
            }
        }
        Ok(())
    }
}

impl Handles {
    fn value(&self, key: &[u8]) -> Result<Option<fjall::Slice>, StateError> {
        self.records.get(key).map_err(failed("read"))
    }

    /// The stored entries of records, from the start of a range on.
    fn entries(&self, range: &ScanRange) -> impl Iterator<Item = Result<fjall::KvPair, StateError>> {
        // Without an upper bound, fjall would pass over all tombstones up to the next live record.
        let entries = self.records.range(LAYOUT.first(range)..LAYOUT.end(range));
        entries.map(|entry| entry.into_inner().map_err(failed("read")))
    }

    /// Whether there is disk space for a compaction, and as much again for concurrent writes to the log.
    fn has_space_to_compact(&self) -> bool {
        let tables = self.records.l0_table_count() as u64 + OVERLAPPING_TABLES;
        let bytes = self.records.disk_space().min(tables * TABLE_BYTES_MAX);
        self.directory.free_bytes().is_none_or(|free| free / 2 >= bytes)
    }

    /// Every fourth checkpoint rewrites the first level, which holds four tables. Small checkpoints therefore need small
    /// tables.
    fn compact(&self, memtable_bytes: u64) -> Result<(), StateError> {
        let table_bytes = (2 * memtable_bytes).max(self.records.disk_space() / SMALL_TABLES_MAX).min(TABLE_BYTES_MAX);
        let strategy = Arc::new(Leveled::default().with_table_target_size(table_bytes));
        for _ in 0..COMPACTIONS_MAX {
            // Readers need the newest value only, and keep the tables that they began with.
            let compacted = self.records.tree.compact(strategy.clone(), SeqNo::MAX);
            compacted.map_err(|error| failed("compacted")(error.into()))?;
        }
        Ok(())
    }

    fn ingest(&self, batch: &[BatchEntry], checkpoint: &Checkpoint) -> Result<(), StateError> {
        let mut tables = self.records.start_ingestion().map_err(failed("written"))?;
        LAYOUT.write(
            batch,
            |place| self.value(place),
            |place, value| {
                let written = match value {
                    Some(value) => tables.write(place, value),
                    None => tables.write_tombstone(place),
                };
                written.map_err(failed("written"))
            },
        )?;
        let metadata = checkpoint.encode();
        if batch.is_empty() || self.value(METADATA_KEY)?.is_none_or(|stored| *stored != *metadata) {
            tables.write(METADATA_KEY, metadata).map_err(failed("written"))?;
        }
        tables.finish().map_err(failed("written"))
    }
}

impl StateStore for FjallState {
    fn get(&self, key: &RecordKey) -> Result<Option<Record>, StateError> {
        self.read(|handles| {
            let value = handles.value(&LAYOUT.place(key))?;
            Ok(value.map(|value| LAYOUT.record(key, &value)).transpose()?.flatten())
        })
    }

    fn scan(&self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Record>, StateError> {
        self.read(|handles| LAYOUT.scan(range, budget, handles.entries(range)))
    }

    fn get_stored(&self, key: &RecordKey) -> Result<Option<StoredRecord>, StateError> {
        self.read(|handles| handles.value(&LAYOUT.place(key))?.map_or(Ok(None), |value| LAYOUT.stored(key, &value)))
    }

    fn scan_stored(&self, range: &ScanRange, budget: ScanBudget) -> Result<StoredPage, StateError> {
        self.read(|handles| LAYOUT.scan_stored(range, budget, handles.entries(range)))
    }

    fn last_keys(
        &self,
        range: &ScanRange,
        before: Option<&RecordKey>,
        limit: usize,
    ) -> Result<Vec<RecordKey>, StateError> {
        self.read(|handles| {
            let entries = handles.records.range(LAYOUT.places_before(range, before)).rev();
            LAYOUT.last_keys(range, before, limit, entries.map(|entry| entry.into_inner().map_err(failed("read"))))
        })
    }

    fn weigh(&self, range: &ScanRange, visit: &mut WeightVisitor<'_>) -> Result<(), StateError> {
        self.read(|handles| LAYOUT.weigh(range, handles.entries(range), <[u8]>::len, visit))
    }

    fn apply_sorted(&self, batch: Vec<BatchEntry>, checkpoint: &Checkpoint) -> Result<(), StateError> {
        debug_assert!(batch.windows(2).all(|pair| pair[0].0 < pair[1].0), "a batch is sorted");
        self.health.check_write()?;
        let (has_room, waiting) =
            self.read(|handles| Ok((handles.has_space_to_compact(), handles.records.tree.l0_run_count())))?;
        if !has_room && waiting > WAITING_TABLES_MAX {
            // The state store has not failed, and continues once there is space.
            let why = format!("not enough disk space to compact {waiting} of its tables");
            return Err(StateError::io("written")(io::Error::new(io::ErrorKind::StorageFull, why)));
        }
        self.write(|handles| {
            if has_room {
                handles.compact(self.memtable_bytes)?;
            }
            handles.ingest(&batch, checkpoint)
        })
    }

    fn flush(&self) -> Result<(), StateError> {
        self.health.check_write()
    }

    fn checkpoint(&self) -> Result<Option<Checkpoint>, StateError> {
        self.read(|handles| {
            let value = handles.records.get(METADATA_KEY).map_err(failed("read"))?;
            value.map(|value| Checkpoint::decode(&value)).transpose()
        })
    }

    fn size(&self) -> Result<u64, StateError> {
        self.read(|handles| Ok(handles.records.disk_space()))
    }

    fn flush_bytes(&self) -> u64 {
        FLUSH_BYTES
    }

    fn failure(&self) -> Option<StateError> {
        self.health.check_write().err()
    }

    fn damage(&self) -> Option<String> {
        self.health.damage()
    }

    fn check(&self, pace: &mut Pace<'_>) -> Result<(), StateError> {
        self.check_checksums(pace)?;
        check_records(self, pace)
    }
}

impl Drop for FjallState {
    fn drop(&mut self) {
        self.health.close(self.handles.take());
    }
}

/// The options of a new state store. An existing one keeps those that it was created with.
///
/// The cache has more and smaller shards on a machine with many cores. A table's whole index or filter then fits in no
/// shard, and would be read again by every lookup. Partitions have the size of a data block.
fn options() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
}

/// Checks the files that fjall would trust or remove. Data that a killed process left in the page cache is synced
/// before fjall removes the files that it replaced.
fn check_files(dir: &Path) -> Result<(), StateError> {
    let trees = entries(&dir.join(TREES))?;
    if trees.is_empty() {
        // Creation never began or was interrupted. fjall starts again only if these files do not exist.
        return [VERSION_FILE, JOURNAL].iter().try_for_each(|name| match fs::remove_file(dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(StateError::io("recreated")(error)),
            _ => Ok(()),
        });
    }
    // The first tree lists the others.
    let first_manifest = format!("{TREES}/0/current");
    let holds_tables = trees.iter().map(|tree| has_tables(tree)).collect::<Result<Vec<_>, _>>()?.contains(&true);
    for name in [VERSION_FILE, JOURNAL].into_iter().chain(holds_tables.then_some(first_manifest.as_str())) {
        if !exists(&dir.join(name)).map_err(StateError::io("read"))? {
            return Err(StateError::Damaged(format!("its file {name} is missing")));
        }
    }
    trees.iter().try_for_each(|tree| sync(tree).and_then(|()| check_manifest(tree)))
}

/// The version file and the files of the first tree, which lists the others, with their checksums.
fn constant_files(dir: &Path) -> Result<Vec<(PathBuf, u128)>, StateError> {
    let first = dir.join(TREES).join("0");
    let paths = [vec![dir.join(VERSION_FILE)], entries(&first)?, entries(&first.join("tables"))?].concat();
    let with_checksum = |path: PathBuf| checksum(&path, &mut || Ok(())).map(|checksum| (path, checksum));
    // A stray file may change or disappear.
    let is_own = |name: &str| [VERSION_FILE, "current"].contains(&name) || is_number(name.trim_start_matches('v'));
    let own = paths.into_iter().filter(|path| path.file_name().and_then(|name| name.to_str()).is_some_and(is_own));
    own.filter(|path| path.is_file()).map(with_checksum).collect()
}

/// The checksum of a file, as fjall computes it for a table.
fn checksum(path: &Path, pace: &mut Pace<'_>) -> Result<u128, StateError> {
    let mut file = File::open(path).map_err(StateError::unreadable(path))?;
    let mut hasher = Xxh3Default::new();
    let mut buffer = vec![0; CHECK_BYTES];
    loop {
        pace()?;
        match file.read(&mut buffer).map_err(StateError::unreadable(path))? {
            0 => return Ok(hasher.digest128()),
            read => hasher.update(&buffer[..read]),
        }
    }
}

/// `current` names the manifest by its number (8 bytes), and its checksum (16), both little-endian.
fn check_manifest(tree: &Path) -> Result<(), StateError> {
    let damaged = || StateError::Damaged("its manifest is not the one that was written".into());
    let current = match fs::read(tree.join("current")) {
        // A tree that was never finished, which fjall removes.
        Err(error) if error.kind() == io::ErrorKind::NotFound && !has_tables(tree)? => return Ok(()),
        current => current.map_err(StateError::unreadable(&tree.join("current")))?,
    };
    let (number, rest) = current.split_first_chunk().ok_or_else(damaged)?;
    let checksum = rest.first_chunk().ok_or_else(damaged)?;
    let path = tree.join(format!("v{}", u64::from_le_bytes(*number)));
    let manifest = fs::read(&path).map_err(StateError::unreadable(&path))?;
    match xxh3_128(&manifest) == u128::from_le_bytes(*checksum) {
        true => Ok(()),
        false => Err(damaged()),
    }
}

fn has_tables(tree: &Path) -> Result<bool, StateError> {
    Ok(!entries(&tree.join("tables"))?.is_empty())
}

/// The entries of a directory, which need not exist.
fn entries(dir: &Path) -> Result<Vec<PathBuf>, StateError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(StateError::io("read"))?,
    };
    entries.map(|entry| entry.map(|entry| entry.path()).map_err(StateError::io("read"))).collect()
}

fn sync(dir: &Path) -> Result<(), StateError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(StateError::io("synced"))
}

/// Converts an error of fjall: to an I/O error if the system caused it, and otherwise to damage.
fn failed(doing: &'static str) -> impl FnOnce(fjall::Error) -> StateError {
    move |error| {
        if matches!(error, fjall::Error::Locked) {
            return StateError::Io { doing, source: io::ErrorKind::ResourceBusy.into() };
        }
        let mut causes = iter::successors(Some(&error as &(dyn Error + 'static)), |error| (*error).source());
        match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
            Some(source) => StateError::Io { doing, source: io::Error::new(source.kind(), source.to_string()) },
            // Not every variant exposes its cause.
            None if HostFault::in_message(&error.to_string()).is_some() => {
                StateError::Io { doing, source: io::Error::other(error.to_string()) }
            }
            None => StateError::Damaged(error.to_string()),
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::borrow::Cow;
    use std::collections::BTreeMap;

    use polyarch_model::model::keyspace::KeyspaceId;
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;
    use crate::state::BatchRecord;

    /// The bytes that this thread has read from files (`rchar`) or written to them (`wchar`).
    fn io_bytes(counter: &str) -> u64 {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix(counter)?.strip_prefix(": ")).unwrap().parse().unwrap()
    }

    #[test]
    fn a_prefix_scan_takes_no_later_entry_from_fjall() {
        let dir = tempfile::tempdir().unwrap();
        let state = FjallState::open(dir.path(), &StateConfig::default()).unwrap();
        let keys: [&[u8]; _] = [b"a", b"a\xff", b"a\xff\xff", b"b", b"c"];
        let entry = |key| (RecordKey::new(KeyspaceId::SYSTEM, key), Some(BatchRecord::Encoded(Cow::Borrowed(&[7]))));
        state.apply_sorted(keys.map(entry).into(), &Checkpoint::default()).unwrap();
        let count = |prefix: &[u8], after: Option<&[u8]>| {
            let range = ScanRange::prefix_after(KeyspaceId::SYSTEM, prefix, after);
            state.read(|handles| Ok(handles.entries(&range).count())).unwrap()
        };
        assert_eq!([count(b"", None), count(b"a", None), count(b"a\xff", None), count(b"a", Some(b"c"))], [5, 3, 2, 0]);
    }

    /// A tiny cache stands in for the small shards of a machine with many cores.
    #[test]
    fn a_lookup_reads_a_few_small_blocks_although_the_index_does_not_fit_in_the_cache() {
        let dir = tempfile::tempdir().unwrap();
        let config = StateConfig { cache_bytes: 16 << 10, ..StateConfig::default() };
        let state = FjallState::open(dir.path(), &config).unwrap();
        let key = |number: u64| RecordKey::new(KeyspaceId::SYSTEM, &xxh3_64(&number.to_be_bytes()).to_be_bytes());
        let mut keys: Vec<_> = (0..20_000).map(key).collect();
        keys.sort_unstable();
        let entry = |key: &RecordKey| (key.clone(), Some(BatchRecord::Encoded(Cow::Borrowed(&[7; 1_000]))));
        state.apply_sorted(keys.iter().map(entry).collect(), &Checkpoint::default()).unwrap();
        // Moves the table out of the first level, whose indexes stay in memory.
        state.write(|handles| handles.records.major_compact().map_err(failed("compacted"))).unwrap();
        let before = io_bytes("rchar");
        for number in 0..100 {
            assert!(state.read(|handles| handles.value(&LAYOUT.place(&key(number)))).unwrap().is_some());
        }
        let per_lookup = (io_bytes("rchar") - before) / 100;
        assert!(per_lookup < 20 << 10, "{per_lookup} bytes");
    }

    /// Starts from one large table, as after `memtable_mib` was lowered.
    #[test]
    fn small_checkpoints_rewrite_a_small_part_of_the_state_and_keep_the_latest_values() {
        const KEYS: u64 = 4_000;
        const CHECKPOINTS: u64 = 120;
        let dir = tempfile::tempdir().unwrap();
        let config = StateConfig { memtable_bytes: 16 << 10, ..StateConfig::default() };
        let state = FjallState::open(dir.path(), &config).unwrap();
        let hash = |number: u64| xxh3_64(&number.to_be_bytes());
        let key = |number: u64| RecordKey::new(KeyspaceId::SYSTEM, &(number % KEYS).to_be_bytes());
        let value = |seed: u64| (0..64).flat_map(|at| hash(seed << 8 | at).to_be_bytes()).collect::<Vec<_>>();
        let mut expected = BTreeMap::new();
        let mut apply = |changes: BTreeMap<RecordKey, Option<Vec<u8>>>| {
            expected.extend(changes.clone());
            let batch = changes.into_iter().map(|(key, value)| (key, value.map(Cow::Owned).map(BatchRecord::Encoded)));
            state.apply_sorted(batch.collect(), &Checkpoint::default()).unwrap();
        };
        apply((0..KEYS).map(|number| (key(number), Some(value(number)))).collect());

        let (size, before) = (state.size().unwrap(), io_bytes("wchar"));
        for checkpoint in 0..CHECKPOINTS {
            let seeds = (0..12).map(|change| KEYS + checkpoint * 12 + change);
            apply(seeds.map(|seed| (key(hash(seed)), (seed % 4 > 0).then(|| value(seed)))).collect());
        }
        let per_checkpoint = (io_bytes("wchar") - before) / CHECKPOINTS;
        assert!(per_checkpoint < size / 10, "{per_checkpoint} of {size} bytes");

        drop(state);
        let state = FjallState::open(dir.path(), &StateConfig::default()).unwrap();
        for (key, value) in expected {
            let stored = state.read(|handles| handles.value(&LAYOUT.place(&key))).unwrap();
            assert_eq!(stored.as_deref(), value.as_deref(), "{key:?}");
        }
    }
}
