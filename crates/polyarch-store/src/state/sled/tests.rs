//! Leaves of exact sizes, written by sled itself and read after a reopen.

use std::time::Duration;
use std::{fs, thread};

use polyarch_crdt::{Dot, FieldChange, FieldPath, Hlc, Origin};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use super::files::{Entry, Index};
use super::leaf::{CLIPPED_BYTES, Leaf};
use super::*;
use crate::state::check::add_to_digest;
use crate::state::directory::{suspect, suspicion};
use crate::state::{DiskState, StateBackend, StateDirectory, StateOpener, for_each_record};

/// A state store, and what it must contain.
struct Fixture {
    data: TempDir,
    state: Option<DiskState>,
    records: BTreeMap<RecordKey, Record>,
    checkpoint: Checkpoint,
}

fn key(number: usize) -> RecordKey {
    RecordKey::new(KeyspaceId::SYSTEM, format!("{number:08}").as_bytes())
}

/// Bytes that do not compress. A longer value begins with a shorter one of the same seed.
fn random(seed: usize, len: usize) -> Vec<u8> {
    let words =
        (0..len.div_ceil(8) as u64).flat_map(|at| xxh3_64(&((seed as u64) << 32 | at).to_le_bytes()).to_le_bytes());
    words.take(len).collect()
}

/// Random bytes between repeated ones. In long runs of random bytes zstd skips ahead, and some sizes cannot be reached.
fn random_in_parts(seed: usize, len: usize) -> Vec<u8> {
    random(seed, len).chunks(100).flat_map(|part| [&b"................"[..], part]).flatten().copied().collect()
}

/// A block of zstd with `len` random bytes, and a second one with JSON.
fn random_and_json(seed: usize, len: usize) -> Vec<u8> {
    let order = |byte: &u8| format!(r#"{{"customer": "c-{byte}", "state": "shipped", "items": [{}]}}"#, byte % 7);
    let json: String = random(seed, 20 + 7 * (seed % 60)).iter().map(order).collect();
    let mut value = random_in_parts(seed, len);
    value.resize(128 << 10, b'.');
    [value, json.into_bytes()].concat()
}

fn record(value: Vec<u8>) -> Record {
    let mut record = Record::default();
    let path = FieldPath::opaque();
    let change = FieldChange { path: &path, supersedes: &[], put: Some(&value.into()) };
    let _ = record.apply(Dot::new(Origin::new(1, 1), 1), Hlc::new(1, 0), &change, &Default::default());
    record
}

impl Fixture {
    fn new(backend: StateBackend) -> Self {
        let data = tempfile::tempdir().unwrap();
        let config = StateConfig { backend: Some(backend), ..StateConfig::default() };
        let state = Some(StateDirectory::on_disk(data.path(), config).open().unwrap());
        Self { data, state, records: BTreeMap::new(), checkpoint: Checkpoint::default() }
    }

    /// A sled whose returned keys are each alone in a leaf.
    fn with_leaves(count: usize) -> (Self, Vec<RecordKey>) {
        let mut fixture = Self::new(StateBackend::Sled);
        let numbers = 0..count * 2 * LEAF_FANOUT;
        fixture.write(numbers.clone().map(|number| (key(number), Some(record(vec![0])))));
        let is_kept = |number: &usize| number % (2 * LEAF_FANOUT) == LEAF_FANOUT;
        fixture.write(numbers.clone().filter(|number| !is_kept(number)).map(|number| (key(number), None)));
        (fixture, numbers.filter(is_kept).map(key).collect())
    }

    fn with_clipped_leaves(count: usize) -> Self {
        let (mut fixture, keys) = Self::with_leaves(count);
        fixture.fit(&keys, &vec![CLIPPED_BYTES; count], random_and_json);
        fixture
    }

    fn dir(&self) -> PathBuf {
        self.data.path().join("state/0001")
    }

    fn write(&mut self, changes: impl Iterator<Item = (RecordKey, Option<Record>)>) {
        let mut batch = Vec::new();
        for (key, record) in changes {
            let digest = &mut self.checkpoint.frontier.digest;
            for field in self.records.remove(&key).unwrap_or_default().fields() {
                digest.remove(&key, field.path(), &field.siblings()[0]);
            }
            if let Some(record) = &record {
                add_to_digest(digest, &key, record);
                self.records.insert(key.clone(), record.clone());
            }
            batch.push((key, record.map(|record| Arc::new(record).into())));
        }
        let state = self.state.as_ref().unwrap();
        state.apply_sorted(batch, &self.checkpoint).unwrap();
        state.flush().unwrap();
    }

    /// The leaves with these keys of sled.
    fn leaves(&self, places: impl Iterator<Item = Vec<u8>>) -> Vec<Entry> {
        let entries = Index::read(&self.dir()).unwrap().entries;
        places.map(|place| entries.iter().rfind(|entry| entry.low_key <= place).unwrap().clone()).collect()
    }

    /// Rewrites each key with `value(seed, len)` until its leaf has exactly the wanted size on disk.
    fn fit(&mut self, keys: &[RecordKey], sizes: &[usize], value: fn(usize, usize) -> Vec<u8>) {
        let mut lens: BTreeMap<usize, usize> = sizes.iter().copied().enumerate().collect();
        for attempt in 0..100 {
            // One more byte can add two on disk, so some sizes need another ending, or other bytes.
            let value = |at, len| [value(at + attempt / 25 * keys.len(), len), vec![b' '; attempt / 3]].concat();
            self.write(lens.iter().map(|(at, len)| (keys[*at].clone(), Some(record(value(*at, *len))))));
            let leaves = self.leaves(keys.iter().map(|key| LAYOUT.place(key)));
            lens.retain(|at, len| {
                let size = leaves[*at].location.leaf_bytes(&self.dir()).unwrap();
                *len = (*len + sizes[*at]).saturating_sub(size);
                size != sizes[*at]
            });
            if lens.is_empty() {
                return;
            }
        }
        panic!("no values give these leaves their sizes: {lens:?}");
    }

    fn close(&mut self) {
        self.state = None;
    }

    fn reopen(&mut self) -> Result<(), StateError> {
        self.close();
        self.state = Some(StateDirectory::on_disk(self.data.path(), StateConfig::default()).open()?);
        Ok(())
    }

    fn check(&self) -> Result<(), StateError> {
        self.state.as_ref().unwrap().check(&mut || Ok(()))
    }

    #[track_caller]
    fn assert_survives_a_reopen(&mut self) {
        self.reopen().unwrap();
        let state = self.state.as_ref().unwrap();
        let mut found = BTreeMap::new();
        for_each_record(state, |key, record| drop(found.insert(key.clone(), record.clone()))).unwrap();
        assert!(found == self.records, "the records differ");
        assert!(state.checkpoint().unwrap().as_ref() == Some(&self.checkpoint), "the checkpoint differs");
        self.check().unwrap();
    }
}

/// Writes a leaf of each size around the largest that fits in each of these slabs, and the same records to fjall.
fn sweep(slot_bytes: std::ops::RangeInclusive<usize>) {
    let empty = Fixture::new(StateBackend::Sled);
    let slots = fs::read_dir(empty.dir().join("slabs"))
        .unwrap()
        .map(|slab| slab.unwrap().file_name().to_str().unwrap().parse().unwrap());
    let sizes: Vec<usize> =
        slots.filter(|slot| slot_bytes.contains(slot)).flat_map(|slot| slot - 9..=slot - 4).collect();
    assert!(!sizes.is_empty());
    let (mut sled, keys) = Fixture::with_leaves(sizes.len());
    sled.fit(&keys, &sizes, random_in_parts);
    sled.check().unwrap();
    sled.assert_survives_a_reopen();
    let mut fjall = Fixture::new(StateBackend::Fjall);
    fjall.write(sled.records.iter().map(|(key, record)| (key.clone(), Some(record.clone()))));
    fjall.assert_survives_a_reopen();
}

/// A leaf with a record fits in no smaller slab.
#[test]
fn leaves_at_the_boundaries_of_the_slabs_survive_a_reopen() {
    sweep(160..=1 << 20);
}

#[test]
fn records_of_many_sizes_survive_checkpoints_and_reopens_in_both_backends() {
    for backend in [StateBackend::Sled, StateBackend::Fjall] {
        let mut fixture = Fixture::new(backend);
        for round in 0..12 {
            let change = |number: usize| {
                let seed = round * 10_000 + number;
                let sample = xxh3_64(&seed.to_le_bytes()) as usize;
                let len = (sample >> 32) % (1 << (sample % 16));
                let value = match (sample >> 8) % 400 {
                    0 => Some(random_and_json(seed, len)),
                    1..100 => Some(random(seed, len)),
                    100..160 => Some(vec![b'x'; len]),
                    160..200 => None,
                    _ => return None,
                };
                Some((key(number), value.map(record)))
            };
            fixture.write((round * 100..2_000 + round * 100).filter_map(change));
            if round % 4 == 3 {
                fixture.assert_survives_a_reopen();
            }
        }
    }
}

#[test]
fn clipped_leaves_are_restored_exactly_even_if_several_last_bytes_give_a_valid_leaf() {
    let mut fixture = Fixture::with_clipped_leaves(60);
    let leaves = fixture.leaves(fixture.records.keys().map(|key| LAYOUT.place(key)));
    let balances =
        |entry| Leaf::read(&fixture.dir(), entry).unwrap().iter().map(Leaf::balance).collect::<BTreeSet<_>>();
    assert!(leaves.iter().any(|entry| balances(entry).len() > 1), "some leaf is ambiguous");
    fixture.check().unwrap();
    fixture.assert_survives_a_reopen();
    fixture.assert_survives_a_reopen();
}

#[test]
fn a_clipped_leaf_with_the_checkpoint_is_restored() {
    let mut fixture = Fixture::new(StateBackend::Sled);
    fixture.write((0..6_000).map(|number| (key(number), Some(record(random(number, 20))))));
    let mut len = 0;
    for attempt in 0.. {
        let size = fixture.leaves([METADATA_KEY.to_vec()].into_iter())[0].location.leaf_bytes(&fixture.dir()).unwrap();
        if size == CLIPPED_BYTES {
            break;
        }
        assert!(attempt < 100);
        len = len + CLIPPED_BYTES - size;
        fixture.checkpoint.absorbing = [RecordKey::new(KeyspaceId::SYSTEM, &random(0, len))].into();
        fixture.write([].into_iter());
    }
    fixture.assert_survives_a_reopen();
}

#[test]
fn a_marker_of_damage_is_removed_only_if_the_clipped_leaves_explain_it() {
    let mut fixture = Fixture::with_clipped_leaves(2);
    suspect(&fixture.dir(), "Data corruption detected");
    fixture.assert_survives_a_reopen();
    assert_eq!(suspicion(&fixture.dir()), None);

    let mut fixture = Fixture::with_clipped_leaves(2);
    add_to_digest(&mut fixture.checkpoint.frontier.digest, &key(0), &record(b"lost".to_vec()));
    fixture.write([].into_iter());
    suspect(&fixture.dir(), "Data corruption detected");
    assert!(matches!(fixture.reopen(), Err(StateError::Damaged(_))));
}

#[test]
fn a_repair_that_a_crash_has_interrupted_is_repeated() {
    let mut fixture = Fixture::with_clipped_leaves(3);
    fixture.close();
    let dir = fixture.dir();
    let truncate = |path: &Path, by: u64| {
        let file = File::options().write(true).open(path).unwrap();
        file.set_len(file.metadata().unwrap().len().saturating_sub(by)).unwrap();
    };
    // A torn log, an empty log, and an empty log after a torn slot.
    for (log_by, slab_by) in [(1, 0), (u64::MAX, 0), (u64::MAX, 4_096)] {
        let before = Index::read(&dir).unwrap().entries;
        repair(&dir).unwrap().check().unwrap();
        let after = Index::read(&dir).unwrap();
        assert_eq!(after.entries.difference(&before).count(), 3);
        truncate(&dir.join(after.logs.last().unwrap()), log_by);
        truncate(&dir.join("slabs/98304"), slab_by);
    }
    fixture.assert_survives_a_reopen();
}

#[test]
fn a_crash_before_an_open_has_created_its_log_loses_nothing() {
    let (mut fixture, _) = Fixture::with_leaves(3);
    fixture.reopen().unwrap();
    fixture.close();
    let [log] = &Index::read(&fixture.dir()).unwrap().logs[..] else { panic!("an open leaves one log") };
    assert!(fs::read(fixture.dir().join(log)).unwrap().is_empty());
    fs::remove_file(fixture.dir().join(log)).unwrap();
    fixture.reopen().unwrap();
    fixture.assert_survives_a_reopen();
}

/// A child process shares the locks of its parent until it calls `exec`, also those of a sled that has been closed.
#[test]
fn a_directory_that_is_locked_for_a_moment_is_repaired() {
    let mut fixture = Fixture::with_clipped_leaves(2);
    fixture.close();
    let dir = fixture.dir();
    let before = Index::read(&dir).unwrap().entries;
    let shared = File::open(&dir).unwrap();
    shared.lock().unwrap();
    let child = thread::spawn(move || {
        thread::sleep(Duration::from_millis(100));
        shared.unlock().unwrap();
    });
    repair(&dir).unwrap().check().unwrap();
    assert_eq!(Index::read(&dir).unwrap().entries.difference(&before).count(), 2);
    child.join().unwrap();
    fixture.assert_survives_a_reopen();
}

#[test]
fn a_directory_that_stays_locked_is_rejected_and_its_marker_of_damage_comes_first() {
    let fixture = Fixture::new(StateBackend::Sled);
    // The wait for the lock does not count as a hung open.
    let config = StateConfig { open_timeout: Duration::from_millis(100), ..StateConfig::default() };
    let open = || StateDirectory::on_disk(fixture.data.path(), config.clone()).open().err().unwrap();
    let refused = open();
    assert!(refused.host_fault().is_some() && refused.to_string().contains("still open"), "{refused}");
    suspect(&fixture.dir(), "a wrong checksum");
    assert!(matches!(open(), StateError::Damaged(why) if why == "a wrong checksum"));
}

/// sled's last flush moves leaves into the free slots before them, and aborts the process if it fails.
#[test]
fn a_close_survives_damage_in_a_leaf_that_sled_is_about_to_move() {
    for (rewrites, is_checked) in [(1, true), (2, true), (3, true), (1, false), (2, false), (3, false)] {
        let (mut fixture, keys) = Fixture::with_leaves(60);
        for seed in 0..=rewrites {
            fixture.write(keys.iter().map(|key| (key.clone(), Some(record(random(seed, 1_100))))));
        }
        let leaves = fixture.leaves(keys.iter().map(|key| LAYOUT.place(key)));
        let slab = fixture.dir().join(format!("slabs/{}", leaves[0].location.slot_bytes()));
        let mut bytes = fs::read(&slab).unwrap();
        bytes.iter_mut().step_by(10 * leaves[0].location.slot_bytes()).for_each(|byte| *byte ^= 1);
        fs::write(&slab, bytes).unwrap();
        if is_checked {
            assert!(fixture.check().unwrap_err().is_damage());
        }
        fixture.close();
        assert!(!Index::read(&fixture.dir()).unwrap().entries.is_empty());
    }
}

#[test]
fn a_batch_moves_only_the_leaves_of_its_keys() {
    let (mut fixture, keys) = Fixture::with_leaves(10);
    fixture.write(keys.iter().enumerate().map(|(seed, key)| (key.clone(), Some(record(random(seed, 30_000))))));
    let state = fixture.state.as_ref().unwrap();
    let moved = |keys: &[RecordKey]| state.moved_bytes(&Vec::from_iter(keys.iter().map(|key| (key.clone(), None))));
    assert_eq!([0, 1, 3, 10].map(|count| moved(&keys[..count]).unwrap() >> 15), [0, 1, 3, 10]);
    assert!((10 << 15..15 << 15).contains(&state.copy_bytes().unwrap()));
}

#[test]
fn leaves_that_move_into_free_slots_need_no_more_space() {
    let (mut fixture, keys) = Fixture::with_leaves(10);
    let records = || keys.iter().enumerate().map(|(seed, key)| (key.clone(), Some(record(random(seed, 30_000)))));
    let batch = Vec::from_iter(keys.iter().map(|key| (key.clone(), None)));
    let growth = |fixture: &Fixture| fixture.state.as_ref().unwrap().growth_bytes(&batch).unwrap() >> 15;
    fixture.write(records());
    assert_eq!(growth(&fixture), 10);
    fixture.write(records());
    assert_eq!(growth(&fixture), 0);
}

#[test]
fn a_batch_without_records_writes_no_record_again() {
    let mut fixture = Fixture::new(StateBackend::Sled);
    fixture.write((0..4).map(|number| (key(number), Some(record(random(number, 1 << 20))))));
    let size = |fixture: &Fixture| fixture.state.as_ref().unwrap().size().unwrap();
    let before = size(&fixture);
    fixture.write(std::iter::empty());
    assert!(size(&fixture) < before + (64 << 10), "{} after {before}", size(&fixture));
    fixture.check().unwrap();
}

#[test]
fn errors_omit_the_locations_in_sleds_source() {
    let said = |text: &str| failed("read")(io::Error::new(io::ErrorKind::InvalidData, text)).to_string();
    assert_eq!(
        said("sled:/home/u/.cargo/sled-1.0.0/src/heap.rs:875 -> sled:/home/u/.cargo/src/heap.rs:523 -> crc mismatch"),
        "the state store cannot be read: crc mismatch"
    );
    assert_eq!(said("a -> b"), "the state store cannot be read: a -> b");
}

/// An entry beyond the range would show that the scan has passed over the empty leaves before it.
#[test]
fn the_first_page_of_a_prefix_ends_without_reading_the_leaves_after_it() {
    let data = tempfile::tempdir().unwrap();
    let state = SledState::open(data.path(), &StateConfig::default()).unwrap();
    let write = |numbers: Vec<usize>, record: Option<Record>| {
        let batch = numbers.into_iter().map(|number| (key(number), record.clone().map(|one| Arc::new(one).into())));
        state.apply_sorted(batch.collect(), &Checkpoint::default()).unwrap();
    };
    let is_kept = |number: &usize| (1_100..1_400).contains(number) || [2_000, 3_999, 5_999].contains(number);
    write((0..6_000).collect(), Some(record(vec![0])));
    write((0..6_000).filter(|number| !is_kept(number)).collect(), None);
    for width in [1, 100, 1_000] {
        for start in (0..7_000).step_by(width.max(100)) {
            let prefix = &format!("{start:08}")[..8 - width.ilog10() as usize];
            let range = ScanRange::prefix(KeyspaceId::SYSTEM, prefix.as_bytes());
            let expected: Vec<RecordKey> = (start..start + width).filter(is_kept).map(key).collect();
            let page = state.scan(&range, ScanBudget::new(1_000, usize::MAX)).unwrap();
            assert!(page.records.iter().map(|(key, _)| key).eq(&expected), "{prefix}");
            let read = state.with_tree(|lent| Ok(lent.entries_of_page(&range)?.count())).unwrap();
            assert_eq!(read, expected.len(), "{prefix}");
        }
    }
}

/// About 12 MiB of records that compress well, reopened with the smallest cache, which keeps a leaf in each of 256 shards.
fn reopened_without_cache() -> Fixture {
    let mut fixture = Fixture::new(StateBackend::Sled);
    fixture.write((0..100_000).map(|number| (key(number), Some(record([random(number, 8), vec![0; 60]].concat())))));
    fixture.state = None;
    fixture.state =
        Some(DiskState::open(&fixture.dir(), &StateConfig { cache_bytes: 256, ..StateConfig::default() }).unwrap());
    fixture
}

#[test]
fn the_memory_of_compressed_records_is_known_before_they_are_read() {
    let fixture = reopened_without_cache();
    let bytes = fixture.state.as_ref().unwrap().unbounded_memory_bytes().unwrap();
    assert!((12 << 20..20 << 20).contains(&bytes), "{bytes}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_scan_in_short_pages_does_not_keep_its_leaves_in_memory() {
    let fixture = reopened_without_cache();
    let read_bytes = || -> u64 {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
    };
    let [first, second] = [(); 2].map(|()| {
        let before = read_bytes();
        for_each_record(fixture.state.as_ref().unwrap(), |_, _| {}).unwrap();
        read_bytes() - before
    });
    assert!(second > first / 4, "{second} bytes after {first}");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "writes 3 GB"]
    fn leaves_at_the_boundaries_of_the_large_slabs_survive_a_reopen() {
        sweep((1 << 20) + 1..=32 << 20);
    }
}
