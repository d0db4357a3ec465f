//! The state store backend for sled 1.0.0-alpha.124.
//!
//! Layout: one tree. The checkpoint's metadata is under the key `m`, so that it is written atomically with the records.
//! Long runs of the conflict ledger are in separate files (`run_files.rs`).
//!
//! Relevant behaviour of this version, from its source and from tests:
//!
//! - All writes between two flushes become durable together: a flush ends with one frame in sled's metadata log, and
//!   nothing is evicted to disk earlier. A batch is therefore applied in parts, so that readers do not wait for the
//!   locks of one large batch. It is still atomic *as long as nothing else flushes*, which leads to the next point.
//! - With `flush_every_ms(None)` every drop of a handle flushes, iterators included: each scan by a
//!   reader would sync the half-written batch of a checkpoint. With a period that never ends none
//!   does.
//! - Handles can be sent to other threads but not shared, so they are borrowed from a pool.
//! - Even a failed read makes sled permanently reject everything that is not in its memory, and its lock on the
//!   directory prevents opening a second handle. Only a restart helps.
//! - sled never evicts a leaf that it has written since it was opened, regardless of the cache size: a flush marks the
//!   leaf as not yet flushed, and nothing clears the mark. `memory.rs` estimates that memory. (Rejected: reopening sled
//!   periodically. One checkpoint of random keys writes nearly all leaves, and an open syncs all disks of the machine
//!   twice.)
//! - A handle reports the leaves that it has read to the cache in groups of 32, and each iterator is a new handle. The
//!   leaves of a short scan would never be evicted, so a scan also looks some of its keys up through the pooled handle.
//! - Its errors begin with a location in its source, which is useless to an operator.
//! - A failed flush may have marked unwritten data as clean, so nothing is written after an error. The handles are then
//!   not dropped either, because the last one flushes, and aborts the process when that fails.
//! - That last flush also moves leaves to fill gaps, so it can meet damage or a full disk although nothing was written.
//!   The drop therefore flushes first, where an error can be handled, and does not close a sled with known damage.
//! - Its own comments mention a deadlock between node merges and batches. Batches merge nothing, and
//!   [`Tree::remove`](sled::Tree::remove), which does, is not called.
//! - Leaves that batches empty therefore stay. A forward iterator passes over any number of them, and ignores its upper
//!   bound until it finds a key within its bounds. Only a backward iterator stops at its bound.
//! - It damages some of its own files, which `repair.rs` undoes before each open.
//! - It treats every invalid frame of its index as the end of a torn log, and continues with older locations of leaves.
//!   `check.rs` finds the frame, or the records that no longer match the digest.

mod check;
mod files;
mod leaf;
mod memory;
mod repair;
mod slots;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::mem;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use polyarch_crdt::Record;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use sled::{Batch, InlineArray};

use crate::files::Directory;
use crate::state::directory::caught;
use crate::state::health::Health;
use crate::state::layout::{Layout, RECORD_PREFIX};
use crate::state::run_files::{Pointer, RUNS, RunFiles, RunWriter, is_long_run, is_of_a_run};
use crate::state::watchdog::{Beat, Watchdog};
use crate::state::{
    BatchEntry, Checkpoint, Pace, ScanBudget, ScanPage, ScanRange, StateConfig, StateError, StateStore, StoredPage,
    StoredRecord, WeightVisitor,
};
use memory::MemoryEstimate;
pub(super) use repair::repair;

/// Entries in a leaf: small enough that a changed record does not rewrite much.
const LEAF_FANOUT: usize = 128;
/// What a scan reads between two lookups. A leaf is smaller only after deletes.
const UNREPORTED_MAX: ScanBudget = ScanBudget::new(LEAF_FANOUT / 4, 32 << 10);
/// Records given to sled at a time; their leaves are locked against readers meanwhile.
const PART_RECORDS: usize = 256;
/// The disk space that a flush can need in addition to the records, because sled occasionally rewrites all of its
/// metadata.
const FLUSH_BYTES: u64 = 8 << 20;
/// A flush period that never ends; see the module's documentation.
const NEVER_MS: usize = usize::MAX;
/// The most flushes before a close. Each frees slots, into which the next can move more leaves.
const CLOSING_FLUSHES_MAX: usize = 8;
const COMPRESSION_LEVEL: i32 = 1;
const METADATA_KEY: &[u8] = b"m";
/// Sorts between the metadata and the records. No flush contains such a key.
const PADDING_PREFIX: u8 = b'n';
const LAYOUT: Layout = Layout { key_bytes_max: usize::MAX };

type Tree = sled::Tree<LEAF_FANOUT>;
type Pair = (InlineArray, InlineArray);

/// A [`StateStore`] in sled.
pub(super) struct SledState {
    // `None` only during the drop.
    handles: Option<Handles>,
    dir: PathBuf,
    /// The number of flushes since the open. It is locked during a flush, the only time at which leaves change on disk.
    flushes: Mutex<u64>,
    runs: RunFiles<Directory>,
    /// Whether some run files may be unused, because runs were removed or a crash left unreferenced files.
    may_reclaim: AtomicBool,
    /// Whether a check has found damage, which no read may have met.
    has_finding: AtomicBool,
    memory: MemoryEstimate,
    health: Health,
    watchdog: Arc<Watchdog>,
}

struct Handles {
    db: Mutex<sled::Db<LEAF_FANOUT>>,
    idle: Mutex<Vec<Handle>>,
}

/// The value that sled stores under a key.
enum StoredValue {
    Here(Option<Record>),
    InFile(Pointer),
}

/// sled's handle, and its user's heartbeat.
struct Handle {
    /// Boxed, because it is large, and each read moves a handle out of the pool and back.
    tree: Box<Tree>,
    beat: Beat,
}

/// A borrowed handle. The watchdog monitors each of its steps, because there is no other way to detect an endless loop
/// in sled.
struct BorrowedHandle<'a> {
    tree: &'a Tree,
    beat: &'a Beat,
    watchdog: &'a Watchdog,
}

impl BorrowedHandle<'_> {
    /// Begins a step, which is an operation on one or a few records.
    fn step(&self) -> &Tree {
        self.watchdog.step(self.beat);
        self.tree
    }

    /// Gives the metadata of an empty tree a leaf of its own. Every flush writes that leaf, which would otherwise have
    /// all records of a small state store, however large they are. A full first leaf splits after its first key.
    fn split_off_metadata(&self, checkpoint: &Checkpoint) -> Result<(), StateError> {
        let mut inserts = Batch::default();
        let mut removals = Batch::default();
        inserts.insert(METADATA_KEY, checkpoint.encode());
        for number in 1..LEAF_FANOUT {
            let key = [PADDING_PREFIX, number as u8];
            inserts.insert(&key[..], &[][..]);
            removals.remove(&key[..]);
        }
        self.step().apply_batch(inserts).map_err(failed("written"))?;
        self.step().apply_batch(removals).map_err(failed("written"))
    }

    /// Like [`BorrowedHandle::entries`], but the first page of a prefix ends without a look at the leaves that follow it.
    /// Later pages do look, because each would otherwise pass over the empty leaves at the end of the range.
    fn entries_of_page(&self, range: &ScanRange) -> Result<impl Iterator<Item = Result<Pair, StateError>>, StateError> {
        let mut last = None;
        let mut is_finished = false;
        if range.is_whole_prefix() {
            let found = self.step().range(LAYOUT.first(range)..LAYOUT.end(range)).next_back();
            last = found.transpose().map_err(failed("read"))?.map(|(key, _)| key);
            is_finished = last.is_none();
        }
        let mut entries = self.entries(range);
        Ok(std::iter::from_fn(move || {
            let entry = if is_finished { None } else { entries.next() }?;
            is_finished = entry.as_ref().is_ok_and(|(key, _)| last.as_ref().is_some_and(|last| key >= last));
            Some(entry)
        }))
    }

    /// Passes on the entries of an iterator, and reports their leaves to the cache.
    fn reporter(&self) -> impl FnMut(io::Result<Pair>) -> Result<Pair, StateError> {
        let mut unreported = ScanBudget::records(0);
        move |entry| {
            let tree = self.step();
            let (key, value) = entry.map_err(failed("read"))?;
            unreported.spend(key.len() + value.len());
            if unreported.is_spent() {
                unreported = UNREPORTED_MAX;
                tree.contains_key(&key).map_err(failed("read"))?;
            }
            Ok((key, value))
        }
    }

    /// The stored entries of records, from the start of a range on.
    fn entries(&self, range: &ScanRange) -> impl Iterator<Item = Result<Pair, StateError>> {
        let (first, end) = (InlineArray::from(LAYOUT.first(range)), InlineArray::from(vec![RECORD_PREFIX + 1]));
        let mut last = Vec::new();
        let mut report = self.reporter();
        self.step().range::<InlineArray, _>(first.clone()..end).map(move |entry| {
            let (key, value) = report(entry)?;
            // If one leaf has taken the position of another, a scan that continues after the last key would never end.
            let is_next = if last.is_empty() { key >= first } else { key[..] > last[..] };
            if !is_next {
                return Err(StateError::Damaged("its keys are not in order".into()));
            }
            key[..].clone_into(&mut last);
            Ok((key, value))
        })
    }
}

impl SledState {
    /// Opens or creates the state store in `dir`. May hang or panic on a damaged directory.
    pub(super) fn open(dir: &Path, config: &StateConfig) -> Result<Self, StateError> {
        repair(dir)?.check()?;
        let sled = sled::Config::new()
            .path(dir)
            .cache_capacity_bytes(config.cache_bytes)
            .zstd_compression_level(COMPRESSION_LEVEL)
            .flush_every_ms(Some(NEVER_MS));
        let db = sled.open().map_err(failed("opened"))?;
        // sled does not sync this file, and does not open if a power failure has left it empty.
        File::open(dir.join(files::COOKIE)).and_then(|file| file.sync_all()).map_err(StateError::io("synced"))?;
        let state = Self {
            memory: MemoryEstimate::default(),
            dir: dir.to_path_buf(),
            flushes: Mutex::new(0),
            runs: RunFiles(Directory::open(dir.join(RUNS)).map_err(StateError::io("opened"))?),
            may_reclaim: AtomicBool::new(true),
            has_finding: AtomicBool::new(false),
            handles: Some(Handles { db: Mutex::new(db), idle: Mutex::default() }),
            health: Health::of(dir),
            watchdog: Watchdog::begin(dir.to_path_buf(), config.open_timeout),
        };
        state.estimate_memory();
        Ok(state)
    }

    /// Lends a handle to `work`. A panic or an endless step disables this state store. Damage is recorded for the next
    /// open.
    fn with_tree<T>(&self, work: impl FnOnce(&BorrowedHandle<'_>) -> Result<T, StateError>) -> Result<T, StateError> {
        self.health.check_read()?;
        if self.watchdog.is_stuck() {
            return Err(StateError::Hung(self.watchdog.timeout()));
        }
        let handles = self.handles();
        let idle = handles.idle.lock().pop();
        let new = || Handle { tree: Box::new(Tree::clone(&handles.db.lock())), beat: self.watchdog.beat() };
        let handle = idle.unwrap_or_else(new);
        handle.beat.enter();
        let lent = BorrowedHandle { tree: &handle.tree, beat: &handle.beat, watchdog: &self.watchdog };
        let result = caught(|| work(&lent));
        handle.beat.leave();
        handles.idle.lock().push(handle);
        result.inspect_err(|error| self.health.note(error))
    }

    fn handles(&self) -> &Handles {
        self.handles.as_ref().expect("only the drop takes them")
    }

    /// Writes, unless the state store has failed.
    fn write(&self, work: impl FnOnce(&BorrowedHandle<'_>) -> Result<(), StateError>) -> Result<(), StateError> {
        self.health.check_write()?;
        self.with_tree(work)
    }

    /// The writes to sled for one part of a batch. The runs that they point to are already readable.
    fn writes_of(
        &self,
        part: &[BatchEntry],
        lent: &BorrowedHandle<'_>,
        runs: &mut RunWriter<'_, Directory>,
    ) -> Result<Batch, StateError> {
        let mut writes = Batch::default();
        let held = |place: &[u8]| lent.step().get(place).map_err(failed("read"));
        LAYOUT.write(part, held, |place, value| {
            // A removal frees an unknown amount.
            self.memory.note_written(place.len() + value.map_or(1 << 10, <[u8]>::len));
            match value {
                Some(value) if is_long_run(&place[1..], value) => {
                    writes.insert(place, runs.append(value).map_err(failed("written"))?);
                }
                Some(value) => writes.insert(place, value),
                None => {
                    self.may_reclaim.fetch_or(is_of_a_run(&place[1..]), Ordering::Relaxed);
                    writes.remove(place);
                }
            }
            Ok(())
        })?;
        runs.write_out().map_err(failed("written"))?;
        Ok(writes)
    }

    /// Calls `visit` with each pointer and its backend key.
    fn for_each_pointer(&self, mut visit: impl FnMut(InlineArray, Pointer)) -> Result<(), StateError> {
        self.with_tree(|lent| {
            for entry in lent.entries(&ScanRange::settled()) {
                let (place, value) = entry?;
                Pointer::of(&value).into_iter().for_each(|pointer| visit(place.clone(), pointer));
            }
            Ok(())
        })
    }

    /// Reclaims the disk space of pruned runs, once everything is flushed. A failed file operation is retried after the
    /// next flush.
    fn reclaim(&self) -> Result<(), StateError> {
        let Some(mut sparse) = self.remove_unused_files()? else { return Ok(()) };
        if !sparse.is_empty() {
            let mut moved = Vec::new();
            self.for_each_pointer(|place, pointer| {
                moved.extend(sparse.contains(&pointer.file).then_some((place, pointer)));
            })?;
            let Some(moved) = unless_failed(self.runs.copy(moved)) else { return Ok(()) };
            self.write(|lent| {
                let insert = |(place, pointer): (_, Vec<u8>)| lent.step().insert(place, pointer).map(drop);
                moved.into_iter().try_for_each(insert).map_err(failed("written"))
            })?;
            self.flush_tree()?;
            sparse = self.remove_unused_files()?.unwrap_or(sparse);
        }
        self.may_reclaim.store(!sparse.is_empty(), Ordering::Relaxed);
        Ok(())
    }

    /// Removes the unused run files, and returns those whose runs should be moved.
    fn remove_unused_files(&self) -> Result<Option<BTreeSet<u64>>, StateError> {
        let mut used_bytes = BTreeMap::new();
        self.for_each_pointer(|_, pointer| *used_bytes.entry(pointer.file).or_default() += pointer.len as u64)?;
        Ok(unless_failed(self.runs.remove_unused(&used_bytes)))
    }

    fn flush_tree(&self) -> Result<(), StateError> {
        let mut flushes = self.flushes.lock();
        *flushes += 1;
        // This waits for the disk without a timeout.
        self.write(|lent| lent.tree.flush().map(drop).map_err(failed("flushed")))
    }

    /// Leaves no work for sled's own last flush. Returns whether sled can be closed.
    fn prepare_close(&self) -> bool {
        if self.health.has_failed() || self.watchdog.is_stuck() || self.has_finding.load(Ordering::Relaxed) {
            return false;
        }
        for _ in 0..CLOSING_FLUSHES_MAX {
            match caught(|| self.handles().db.lock().flush().map_err(failed("flushed"))) {
                Ok(flushed) if flushed.objects_flushed == 0 => break,
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(directory = %self.dir.display(), %error, "cannot close the state store");
                    return false;
                }
            }
        }
        true
    }
}

impl StateStore for SledState {
    fn get(&self, key: &RecordKey) -> Result<Option<Record>, StateError> {
        let mut gone = None;
        loop {
            let stored_value = self.with_tree(|lent| {
                let value = lent.step().get(LAYOUT.place(key)).map_err(failed("read"))?;
                match value.as_deref().and_then(Pointer::of) {
                    Some(pointer) => Ok(StoredValue::InFile(pointer)),
                    None => Ok(StoredValue::Here(value.map_or(Ok(None), |value| LAYOUT.record(key, &value))?)),
                }
            })?;
            let pointer = match stored_value {
                StoredValue::Here(record) => return Ok(record),
                StoredValue::InFile(pointer) if gone.as_ref() == Some(&pointer) => return Ok(None),
                StoredValue::InFile(pointer) => pointer,
            };
            // Read without a handle: a damaged run file is no evidence about sled, which stays in use.
            if let Some(value) = self.runs.read(&pointer)? {
                return LAYOUT.record(key, &value);
            }
            // It may have been moved a moment ago.
            gone = Some(pointer);
        }
    }

    fn scan(&self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Record>, StateError> {
        let records = range.clone().before_settled();
        let mut found = self.with_tree(|lent| LAYOUT.scan(&records, budget, lent.entries_of_page(range)?))?;
        if found.is_full() || !range.reaches_into(KeyspaceId::SETTLED) {
            return Ok(found);
        }
        // Runs may be stored in files.
        let (runs, mut read) = (range.clone().from(RecordKey::new(KeyspaceId::SETTLED, b"")), Ok(()));
        self.weigh(&runs, &mut |key, _| {
            read = self.get(&key).map(|run| found.fill(run.map(|run| (key, run))));
            if read.is_ok() && !found.is_full() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        read.map(|()| found)
    }

    fn get_stored(&self, key: &RecordKey) -> Result<Option<StoredRecord>, StateError> {
        self.with_tree(|lent| {
            let value = lent.step().get(LAYOUT.place(key)).map_err(failed("read"))?;
            value.map_or(Ok(None), |value| LAYOUT.stored(key, &value))
        })
    }

    fn scan_stored(&self, range: &ScanRange, budget: ScanBudget) -> Result<StoredPage, StateError> {
        self.with_tree(|lent| LAYOUT.scan_stored(range, budget, lent.entries_of_page(range)?))
    }

    fn last_keys(
        &self,
        range: &ScanRange,
        before: Option<&RecordKey>,
        limit: usize,
    ) -> Result<Vec<RecordKey>, StateError> {
        self.with_tree(|lent| {
            let entries = lent.step().range(LAYOUT.places_before(range, before)).rev().map(lent.reporter());
            LAYOUT.last_keys(range, before, limit, entries)
        })
    }

    fn weigh(&self, range: &ScanRange, visit: &mut WeightVisitor<'_>) -> Result<(), StateError> {
        let len = |value: &[u8]| Pointer::of(value).map_or(value.len(), |pointer| pointer.len);
        self.with_tree(|lent| LAYOUT.weigh(range, lent.entries(range), len, visit))
    }

    fn apply_sorted(&self, batch: Vec<BatchEntry>, checkpoint: &Checkpoint) -> Result<(), StateError> {
        debug_assert!(batch.windows(2).all(|pair| pair[0].0 < pair[1].0), "a batch is sorted");
        let mut runs = self.runs.writer();
        self.write(|lent| {
            // An operator who was advised to move a damaged file away may have moved the entire directory.
            Directory::open(self.runs.0.path()).map_err(failed("written"))?;
            if !lent.step().contains_key(METADATA_KEY).map_err(failed("read"))? {
                lent.split_off_metadata(checkpoint)?;
            }
            for part in batch.chunks(PART_RECORDS) {
                let writes = self.writes_of(part, lent, &mut runs)?;
                lent.step().apply_batch(writes).map_err(failed("written"))?;
            }
            let mut writes = Batch::default();
            writes.insert(METADATA_KEY, checkpoint.encode());
            lent.step().apply_batch(writes).map_err(failed("written"))
        })?;
        // This waits for the disk without a timeout. After a failure nothing is flushed.
        self.write(|_| runs.finish().map_err(failed("written")))
    }

    fn flush(&self) -> Result<(), StateError> {
        self.flush_tree()?;
        if self.may_reclaim.load(Ordering::Relaxed) {
            self.reclaim()?;
        }
        if self.memory.is_outdated() {
            self.estimate_memory();
        }
        Ok(())
    }

    fn checkpoint(&self) -> Result<Option<Checkpoint>, StateError> {
        self.with_tree(|lent| {
            let value = lent.step().get(METADATA_KEY).map_err(failed("read"))?;
            value.map(|value| Checkpoint::decode(&value)).transpose()
        })
    }

    fn unbounded_memory_bytes(&self) -> Option<u64> {
        Some(self.memory.bytes())
    }

    fn leaf_len(&self) -> usize {
        LEAF_FANOUT
    }

    fn flush_bytes(&self) -> u64 {
        FLUSH_BYTES
    }

    fn moved_bytes(&self, batch: &[BatchEntry]) -> Result<u64, StateError> {
        self.changed_slot_bytes(batch)
    }

    fn growth_bytes(&self, batch: &[BatchEntry]) -> Result<u64, StateError> {
        self.missing_slot_bytes(batch)
    }

    fn copy_bytes(&self) -> Result<u64, StateError> {
        self.copied_slot_bytes()
    }

    fn failure(&self) -> Option<StateError> {
        let hung = || self.watchdog.is_stuck().then(|| StateError::Hung(self.watchdog.timeout()));
        self.health.check_write().err().or_else(hung)
    }

    fn damage(&self) -> Option<String> {
        self.health.damage()
    }

    fn check(&self, pace: &mut Pace<'_>) -> Result<(), StateError> {
        let checked = self.check_files(pace);
        self.has_finding.fetch_or(checked.as_ref().is_err_and(StateError::is_damage), Ordering::Relaxed);
        checked
    }

    fn size(&self) -> Result<u64, StateError> {
        self.handles().db.lock().size_on_disk().map_err(failed("measured"))
    }
}

impl Drop for SledState {
    fn drop(&mut self) {
        let can_close = self.prepare_close();
        let handles = self.handles.take();
        if !can_close {
            // The last handle would flush, and abort the process when that fails.
            mem::forget(handles);
            return;
        }
        self.health.close(handles);
    }
}

fn unless_failed<T>(reclaimed: io::Result<T>) -> Option<T> {
    let warn = |error: &io::Error| {
        tracing::warn!(%error, "pruned conflicts still use disk space; the next checkpoint retries their removal");
    };
    reclaimed.inspect_err(warn).ok()
}

/// Converts an error of sled, and removes the source locations from its message.
fn failed(doing: &'static str) -> impl FnOnce(io::Error) -> StateError {
    move |error| {
        let text = error.to_string();
        let source = match text.rsplit_once(" -> ") {
            Some((places, plain)) if places.contains(".rs:") => io::Error::new(error.kind(), plain),
            _ => error,
        };
        StateError::Io { doing, source }
    }
}

/// Checks that the pool and its owner can be shared between threads.
const _: () = {
    const fn shared<T: Send + Sync>() {}
    shared::<SledState>();
};
