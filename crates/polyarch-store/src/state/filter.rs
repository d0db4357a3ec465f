//! A Bloom filter of a state store's keys, which answers most lookups of absent keys without the backend.
//!
//! The filter is never stored, and belongs to one open backend. A restart or a successor therefore begins without one.
//! After many lookups of absent keys, a thread builds it from a scan.
//!
//! **Architecture Invariant:** a complete filter has every key of the backend. A batch adds its keys before it writes
//! them, and the scan starts after all batches that have not added theirs.
//!
//! The filter is built after 4,096 lookups of absent keys, unless the background check has found damage. When it has
//! more than one key for each of its bytes, it is built again, which drops the deleted keys. If the scan finds more
//! than one key for every two bytes, there is no filter until the next open.

use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use polyarch_crdt::Record;
use polyarch_model::model::keyspace::RecordKey;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{BatchEntry, Checkpoint, Pace, ScanRange, StateError, StateStore};

/// The lookups of absent keys after which the filter is built.
const MISSES_BEFORE_BUILD: u64 = 4_096;
/// With this many keys for each word, the filter passes about 3 % of the absent keys.
const KEYS_PER_WORD_MAX: usize = 8;
/// The keys that a batch adds at a time. Lookups wait meanwhile.
const PART_KEYS: usize = 256;
/// How often a close checks whether the scan has ended.
const CLOSE_POLL: Duration = Duration::from_millis(1);

/// The lookups and batches of a backend. No batch may bypass it.
pub(super) struct KeyFilter {
    shared: Arc<Shared>,
    /// The lookups of absent keys that the backend has answered since the open, or since a full filter was dropped.
    misses: AtomicU64,
    builder: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    backend: Arc<dyn StateStore>,
    /// The keys that the filter covers.
    range: ScanRange,
    words: usize,
    bloom: RwLock<Option<Bloom>>,
    /// Held during a batch.
    writing: Mutex<()>,
    /// Whether the backend is closing or damaged. A running scan then ends, and no other starts.
    forbids_scans: AtomicBool,
}

/// Each key sets four bits of one word.
struct Bloom {
    seed: u64,
    words: Vec<u64>,
    /// The keys that have set a new bit. Deleted keys stay.
    keys: usize,
    is_complete: bool,
}

impl KeyFilter {
    /// A filter of at most `bytes_max` bytes, which it allocates when it is built.
    pub(super) fn new(backend: Arc<dyn StateStore>, bytes_max: usize) -> Self {
        let shared = Shared {
            backend,
            range: ScanRange::everything(),
            words: (bytes_max / size_of::<u64>()).max(1),
            bloom: RwLock::new(None),
            writing: Mutex::new(()),
            forbids_scans: AtomicBool::new(false),
        };
        Self { shared: Arc::new(shared), misses: AtomicU64::new(0), builder: Mutex::new(None) }
    }

    /// See [`StateStore::get`].
    pub(super) fn get(&self, key: &RecordKey) -> Result<Option<Record>, StateError> {
        self.lookup(key, StateStore::get)
    }

    /// Calls `get` unless the key is certainly absent.
    pub(super) fn lookup<R>(
        &self,
        key: &RecordKey,
        get: impl FnOnce(&dyn StateStore, &RecordKey) -> Result<Option<R>, StateError>,
    ) -> Result<Option<R>, StateError> {
        if !self.shared.range.reaches(key.as_bytes()) {
            return get(&*self.shared.backend, key);
        }
        if self.excludes(key) {
            return Ok(None);
        }
        let record = get(&*self.shared.backend, key)?;
        if record.is_none() && self.misses.fetch_add(1, Ordering::Relaxed) + 1 == MISSES_BEFORE_BUILD {
            self.start_build();
        }
        Ok(record)
    }

    /// See [`StateStore::apply_sorted`].
    pub(super) fn apply_sorted(&self, batch: Vec<BatchEntry>, checkpoint: &Checkpoint) -> Result<(), StateError> {
        let _writing = self.shared.writing.lock();
        for part in batch.chunks(PART_KEYS) {
            if let Some(bloom) = self.shared.bloom.write().as_mut() {
                part.iter().filter(|(_, record)| record.is_some()).for_each(|(key, _)| bloom.add(key));
            }
        }
        // Deleted keys may have filled it, and a new scan leaves them out.
        let full = self.shared.bloom.write().take_if(|bloom| bloom.is_complete && bloom.keys > bloom.keys_max());
        if full.is_some() {
            self.misses.store(0, Ordering::Relaxed);
        }
        self.shared.backend.apply_sorted(batch, checkpoint)
    }

    /// See [`StateStore::check`]. A finding leaves sled in use, but a scan that reads the damage would stop it.
    pub(super) fn check(&self, pace: &mut Pace<'_>) -> Result<(), StateError> {
        let checked = self.shared.backend.check(pace);
        if checked.as_ref().is_err_and(StateError::is_damage) {
            self.shared.forbids_scans.store(true, Ordering::Relaxed);
        }
        checked
    }

    fn excludes(&self, key: &RecordKey) -> bool {
        self.shared.bloom.read().as_ref().is_some_and(|bloom| bloom.is_complete && !bloom.may_contain(key))
    }

    fn start_build(&self) {
        if self.shared.forbids_scans.load(Ordering::Relaxed) {
            return;
        }
        let mut builder = self.builder.lock();
        if let Some(previous) = builder.take() {
            // Its filter was complete, so it has nothing more to do.
            let _ = previous.join();
        }
        let shared = Arc::clone(&self.shared);
        match thread::Builder::new().name("state-filter".into()).spawn(move || shared.build()) {
            Ok(started) => *builder = Some(started),
            Err(error) => tracing::warn!(%error, "cannot start a thread for the key filter; reads work without it"),
        }
    }
}

/// The backend must be closed when its owner is dropped, because its directory may then be removed or opened again.
impl Drop for KeyFilter {
    fn drop(&mut self) {
        self.shared.forbids_scans.store(true, Ordering::Relaxed);
        let Some(builder) = self.builder.get_mut().take() else { return };
        while !builder.is_finished() {
            // A failed backend is never closed, and its scan may never end.
            if self.shared.backend.failure().is_some() {
                return;
            }
            thread::sleep(CLOSE_POLL);
        }
        let _ = builder.join();
    }
}

impl Shared {
    /// If the scan fails, or its keys fill half of the filter, there is no filter until the next open.
    fn build(&self) {
        let empty = Bloom::new(self.words);
        let mut keys_left = empty.keys_max() / 2;
        {
            let _writing = self.writing.lock();
            *self.bloom.write() = Some(empty);
        }
        let mut is_stopped = false;
        // The backend reports its own failure.
        let scanned = self.backend.weigh(&self.range, &mut |key, _| {
            is_stopped = keys_left == 0 || self.forbids_scans.load(Ordering::Relaxed);
            if is_stopped {
                return ControlFlow::Break(());
            }
            keys_left -= 1;
            if let Some(bloom) = self.bloom.write().as_mut() {
                bloom.add(&key);
            }
            ControlFlow::Continue(())
        });
        let mut bloom = self.bloom.write();
        match bloom.as_mut() {
            Some(built) if scanned.is_ok() && !is_stopped => built.is_complete = true,
            _ => *bloom = None,
        }
    }
}

impl Bloom {
    fn new(words: usize) -> Self {
        Self { seed: RandomState::new().hash_one(0), words: vec![0; words], keys: 0, is_complete: false }
    }

    fn keys_max(&self) -> usize {
        self.words.len() * KEYS_PER_WORD_MAX
    }

    fn add(&mut self, key: &RecordKey) {
        let (word, bits) = self.locate(key);
        self.keys += usize::from(self.words[word] & bits != bits);
        self.words[word] |= bits;
    }

    fn may_contain(&self, key: &RecordKey) -> bool {
        let (word, bits) = self.locate(key);
        self.words[word] & bits == bits
    }

    /// The low 24 bits of the hash choose the bits, and the others the word.
    fn locate(&self, key: &RecordKey) -> (usize, u64) {
        let hash = xxh3_64_with_seed(key.as_bytes(), self.seed);
        let bit = |shift: u32| 1_u64 << ((hash >> shift) % 64);
        let word = (hash >> 24) % self.words.len() as u64;
        (word as usize, bit(0) | bit(6) | bit(12) | bit(18))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::ops::Range;

    use bytes::Bytes;
    use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Sibling};
    use polyarch_model::model::keyspace::KeyspaceId;

    use super::*;
    use crate::state::sled::SledState;
    use crate::state::{BatchRecord, MemoryState, StateConfig};

    const KEYSPACE: KeyspaceId = KeyspaceId { dot: Dot::new(Origin::new(1, 1), 1), index: 0 };
    /// Keys that no test writes.
    const ABSENT: Range<u32> = 1_000_000..1_000_000 + MISSES_BEFORE_BUILD as u32;

    fn key(number: u32) -> RecordKey {
        RecordKey::new(KEYSPACE, &number.to_be_bytes())
    }

    fn write(filter: &KeyFilter, numbers: impl Iterator<Item = u32>, is_put: bool) {
        let mut record = Record::default();
        let sibling = Sibling { dot: KEYSPACE.dot, hlc: Hlc::new(1, 0), value: Bytes::from_static(b"v") };
        record.add_siblings(&FieldPath::opaque(), [sibling]);
        let record = is_put.then(|| BatchRecord::Decoded(Arc::new(record)));
        let batch = numbers.map(|number| (key(number), record.clone())).collect();
        filter.apply_sorted(batch, &Checkpoint::default()).unwrap();
    }

    fn look_up_absent_keys(filter: &KeyFilter) {
        assert!(ABSENT.map(key).all(|key| filter.get(&key).unwrap().is_none()));
    }

    fn finish_build(filter: &KeyFilter) {
        let builder = filter.builder.lock().take();
        builder.expect("the lookups have started it").join().unwrap();
    }

    fn finds_all(filter: &KeyFilter, mut numbers: Range<u32>) -> bool {
        numbers.all(|number| filter.get(&key(number)).unwrap().is_some())
    }

    fn excludes_most_absent_keys(filter: &KeyFilter) -> bool {
        ABSENT.map(key).filter(|key| filter.excludes(key)).count() > ABSENT.len() / 2
    }

    #[test]
    fn keys_from_before_during_and_after_the_scan_are_found_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let open = || KeyFilter::new(Arc::new(SledState::open(dir.path(), &StateConfig::default()).unwrap()), 1 << 16);
        let filter = open();
        let fourth = |first: u32| (first..8_000).step_by(4);
        write(&filter, fourth(0), true);
        thread::scope(|scope| {
            scope.spawn(|| look_up_absent_keys(&filter));
            write(&filter, fourth(1), true);
        });
        write(&filter, fourth(2), true);
        finish_build(&filter);
        write(&filter, fourth(3), true);
        assert!(finds_all(&filter, 0..8_000));
        assert!(excludes_most_absent_keys(&filter));
        filter.shared.backend.flush().unwrap();
        drop(filter);

        let filter = open();
        assert!(finds_all(&filter, 0..8_000));
        look_up_absent_keys(&filter);
        assert!(finds_all(&filter, 0..8_000));
        let backend = Arc::downgrade(&filter.shared.backend);
        drop(filter);
        assert_eq!(backend.strong_count(), 0, "the scan does not keep the backend open");
    }

    #[test]
    fn no_scan_starts_after_a_check_has_found_damage() {
        let dir = tempfile::tempdir().unwrap();
        let filter = KeyFilter::new(Arc::new(SledState::open(dir.path(), &StateConfig::default()).unwrap()), 1_024);
        write(&filter, 0..100, true);
        fs::remove_file(dir.path().join("durability_cookie")).unwrap();
        assert!(filter.check(&mut || Ok(())).unwrap_err().is_damage());
        look_up_absent_keys(&filter);
        assert!(filter.builder.lock().is_none());
        assert!(finds_all(&filter, 0..100));
    }

    #[test]
    fn a_full_filter_is_built_again_without_the_deleted_keys_unless_too_many_remain() {
        let filter = KeyFilter::new(Arc::new(MemoryState::new()), 1_024);
        look_up_absent_keys(&filter);
        finish_build(&filter);
        write(&filter, 0..5_000, true);
        write(&filter, 100..5_000, false);
        look_up_absent_keys(&filter);
        finish_build(&filter);
        assert!(finds_all(&filter, 0..100));
        assert!(excludes_most_absent_keys(&filter));

        write(&filter, 100..5_000, true);
        look_up_absent_keys(&filter);
        finish_build(&filter);
        assert!(filter.shared.bloom.read().is_none());
        assert!(finds_all(&filter, 0..5_000));
    }
}
