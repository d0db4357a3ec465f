//! A state store on a real disk is damaged in many ways, and is recovered from the log.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use polyarch_model::frontier::Frontier;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_store::files::Directory;
use polyarch_store::log::LogConfig;
use polyarch_store::state::{
    DiskState, StateBackend, StateConfig, StateDirectory, StateError, StateOpener, StateStore,
};
use polyarch_store::{
    CompactionLimits, DiskStore, LockError, OpenError, OpenReport, StateReport, Store, StoreConfig, StoreFiles,
    VerifyConfig, VerifyError, dump, verify,
};
use tempfile::TempDir;

use crate::support::{Node, Sees, Write, key};

const RECORDS: u32 = 3_000;

type DiskNode = Node<Directory, DiskState>;
type Live = BTreeMap<RecordKey, String>;

pub(crate) const BACKENDS: [StateBackend; 2] = [StateBackend::Sled, StateBackend::Fjall];

fn config() -> StoreConfig {
    config_in(StateBackend::Sled)
}

fn config_in(backend: StateBackend) -> StoreConfig {
    StoreConfig {
        log: LogConfig { segment_bytes: 64 << 10, allocate_bytes: 16 << 10, ..LogConfig::default() },
        state: StateConfig { backend: Some(backend), open_timeout: Duration::from_secs(20), ..StateConfig::default() },
        ..StoreConfig::default()
    }
}

/// A data directory with two checkpoints followed by some log, and its live values.
struct Data {
    dir: TempDir,
    frontier: Frontier,
    live: Live,
    /// The state store as the first checkpoint left it.
    early_state: PathBuf,
}

impl Data {
    fn new() -> Self {
        Self::new_in(StateBackend::Sled)
    }

    fn new_in(backend: StateBackend) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let mut node = open(&data, &config_in(backend)).unwrap();
        write(&mut node, 0..RECORDS, 0);
        node.checkpoint();
        drop(node);
        let early_state = dir.path().join("early");
        copy_tree(&data.join("state"), &early_state);
        let mut node = open(&data, &config_in(backend)).unwrap();
        write(&mut node, RECORDS / 2..RECORDS + 500, 1);
        node.checkpoint();
        write(&mut node, 0..50, 2);
        node.store.sync().unwrap();
        let (frontier, live) = (node.frontier.clone(), node.live());
        Self { dir, frontier, live, early_state }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// The directory that the backend was given.
    fn state(&self) -> PathBuf {
        self.path().join("state/0001")
    }

    fn verify(&self) -> polyarch_store::VerifyReport {
        // With any backend.
        let state = StateConfig { backend: None, ..config().state };
        let config = VerifyConfig { scratch: self.dir.path().into(), state, ..VerifyConfig::default() };
        verify(&self.path(), &config).unwrap()
    }

    fn check(&self, node: &DiskNode) {
        assert_eq!(node.frontier, self.frontier);
        assert_eq!(node.live(), self.live);
    }

    /// Checks that the store recovers its contents, and is consistent after the next checkpoint.
    fn assert_recovers(&self, config: &StoreConfig) -> StateReport {
        let mut node = open(&self.path(), config).unwrap();
        self.check(&node);
        let report = node.report.state.clone();
        node.checkpoint();
        drop(node);
        let after = self.verify();
        assert!(after.is_clean(), "{after:#?}");
        assert!(after.from_the_beginning);
        report
    }

    /// The same, and checks first that `verify` finds a problem.
    fn assert_detected_and_recovers(&self, config: &StoreConfig) -> StateReport {
        let before = self.verify();
        assert!(!before.is_clean());
        self.assert_recovers(config)
    }
}

fn open(path: &Path, config: &StoreConfig) -> Result<DiskNode, OpenError> {
    let (store, frontier, report) = DiskStore::open_directory(path, config)?;
    Ok(Node { store, frontier, report })
}

/// Opens the store with a custom function for opening the state store.
fn open_with(path: &Path, state: StateDirectory<DiskState>) -> Result<(DiskStore, Frontier, OpenReport), OpenError> {
    let log = Directory::open(path.join("log")).unwrap();
    let snapshot = Directory::open(path.join("snapshot")).unwrap();
    Store::open(StoreFiles { data: Directory::open(path).unwrap(), log, snapshot }, state, &config())
}

fn write(node: &mut DiskNode, numbers: std::ops::Range<u32>, origin: u32) {
    for number in numbers {
        node.write(&Write { origin, changes: vec![(number, Sees::All, !number.is_multiple_of(7))] });
        if number % 100 == 0 {
            node.store.sync().unwrap();
        }
    }
    node.store.sync().unwrap();
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        match entry.file_type().unwrap().is_dir() {
            true => found.extend(files_below(&entry.path())),
            false => found.push(entry.path()),
        }
    }
    found.sort();
    found
}

fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        match entry.file_type().unwrap().is_dir() {
            true => copy_tree(&entry.path(), &to.join(entry.file_name())),
            false => drop(fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

/// Everything below a directory, byte by byte.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    files_below(dir).into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// The files that hold the records.
fn records(data: &Data, backend: StateBackend) -> Vec<PathBuf> {
    let files = files_below(&data.state().join(match backend {
        StateBackend::Fjall => "keyspaces/1/tables",
        _ => "slabs",
    }));
    files.into_iter().filter(|path| fs::metadata(path).unwrap().len() > 0).collect()
}

/// The files in which sled records where each leaf is.
fn metadata(data: &Data) -> Vec<PathBuf> {
    let files = files_below(&data.state().join("metadata"));
    files
        .into_iter()
        .filter(|path| fs::metadata(path).unwrap().len() > 0 && !path.ends_with("DO_NOT_PUT_YOUR_FILES_HERE"))
        .collect()
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

#[test]
fn an_intact_state_is_kept_and_verifies() {
    for backend in BACKENDS {
        let data = Data::new_in(backend);
        let before = contents(&data.path());
        let report = data.verify();
        assert!(report.is_clean(), "{report:#?}");
        assert!(report.from_the_beginning && report.segments > 1 && report.state_records > 2_000);
        assert_eq!(report.frontier.as_ref(), Some(&data.frontier));
        assert!(contents(&data.path()) == before, "nothing was changed");
        assert_eq!(data.assert_recovers(&config_in(backend)), StateReport::Intact);
    }
}

#[test]
fn a_state_whose_directory_is_gone_is_rebuilt() {
    for backend in BACKENDS {
        let data = Data::new_in(backend);
        fs::remove_dir_all(data.path().join("state")).unwrap();
        assert!(matches!(data.assert_detected_and_recovers(&config_in(backend)), StateReport::Behind { .. }));
    }
}

#[test]
fn a_state_whose_leaves_are_gone_is_rebuilt() {
    let data = Data::new();
    records(&data, StateBackend::Sled).iter().for_each(|path| fs::remove_file(path).unwrap());
    assert!(matches!(data.assert_detected_and_recovers(&config()), StateReport::Rebuilt { .. }));
}

#[test]
fn a_state_whose_index_is_gone_is_rebuilt() {
    let data = Data::new();
    metadata(&data).iter().for_each(|path| fs::remove_file(path).unwrap());
    assert!(!matches!(data.assert_detected_and_recovers(&config()), StateReport::Intact));
}

#[test]
fn a_flipped_byte_in_the_records_is_found_when_the_state_is_checked() {
    for backend in BACKENDS {
        let data = Data::new_in(backend);
        for path in records(&data, backend) {
            change(&path, |bytes| {
                let middle = bytes.len() / 2;
                bytes[middle] ^= 1;
            });
        }
        let config = StoreConfig { check_state_at_open: true, ..config_in(backend) };
        assert!(matches!(data.assert_detected_and_recovers(&config), StateReport::Rebuilt { .. }));
    }
}

#[test]
fn a_flipped_byte_that_a_reader_finds_is_repaired_at_the_next_open() {
    BACKENDS.into_iter().for_each(a_reader_meets_a_flipped_byte);
}

fn a_reader_meets_a_flipped_byte(backend: StateBackend) {
    let data = Data::new_in(backend);
    for path in records(&data, backend) {
        change(&path, |bytes| {
            // Skip sled's leaf with the metadata, which every open reads. It is larger than the others.
            let half = bytes.len() / 2;
            if !path.to_str().is_some_and(|path| bytes.len() > 60_000 && path.contains("slabs")) {
                bytes[half] ^= 1;
            }
        });
    }
    let config = config_in(backend);
    let met = match open(&data.path(), &config) {
        // The leaves' locations differ between runs, and the log may continue with a key of this leaf.
        Err(OpenError::Replay(_)) => true,
        Err(error) => panic!("{error}"),
        Ok(node) if matches!(node.report.state, StateReport::Rebuilt { .. }) => true,
        Ok(mut node) => {
            let reader = node.store.reader();
            let met = (0..RECORDS + 500).any(|number| reader.get(&key(number)).is_err());
            let job = node.store.begin_checkpoint_now(&node.frontier).expect("nothing is staged or running");
            let failed = job.run().err().map(|error| error.to_string()).unwrap_or_default();
            assert_eq!(met, failed.contains("accepts no more writes because it failed (the state"), "{failed}");
            assert!(!failed.contains(".rs"), "no places of a source: {failed}");
            met
        }
    };
    assert!(met, "some reader meets it");
    data.assert_recovers(&config);
}

/// The files that the next open needs, each with the position of a byte in use.
fn bytes_in_use(state: &Path) -> Vec<(PathBuf, usize)> {
    let in_use = |path: PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        let is_old_manifest = name
            .strip_prefix('v')
            .and_then(|number| number.parse::<u64>().ok())
            .is_some_and(|number| fs::read(path.with_file_name("current")).unwrap()[..8] != number.to_le_bytes());
        let len = fs::metadata(&path).unwrap().len() as usize;
        (len > 0 && !is_old_manifest && !name.ends_with(".jnl")).then_some((path, len / 2))
    };
    files_below(state).into_iter().filter_map(in_use).collect()
}

#[test]
fn the_check_of_an_open_state_finds_a_flipped_bit_in_each_file_and_a_missing_file() {
    for backend in BACKENDS {
        let dir = tempfile::tempdir().unwrap();
        let mut node = open(dir.path(), &config_in(backend)).unwrap();
        write(&mut node, 0..RECORDS, 0);
        // With one checkpoint, no slot of sled is free. sled's first snapshot is empty, but needed.
        node.checkpoint();
        let (reader, live) = (node.store.reader(), node.live());
        let check = || reader.check_state(&mut || true);
        let files = bytes_in_use(&dir.path().join("state"));
        assert!(files.len() >= 5, "{files:?}");
        for (path, at) in files.iter().cloned() {
            check().unwrap();
            change(&path, |bytes| bytes[at] ^= 4);
            assert!(check().is_err_and(|error| error.is_damage()), "{}", path.display());
            change(&path, |bytes| bytes[at] ^= 4);
        }
        let largest = files.iter().max_by_key(|(_, at)| at).unwrap();
        fs::remove_file(&largest.0).unwrap();
        assert!(check().unwrap_err().to_string().ends_with("is missing or truncated"));
        assert_eq!(node.live(), live, "a finding does not stop the state store");
        node.checkpoint();
    }
}

#[test]
fn the_check_finds_records_that_do_not_match_the_digest_although_all_checksums_do() {
    for backend in BACKENDS {
        let data = Data::new_in(backend);
        let state = StateDirectory::on_disk(data.path(), StateConfig::default()).open().unwrap();
        state.check(&mut || Ok(())).unwrap();
        state.apply_sorted(vec![(key(100), None)], &state.checkpoint().unwrap().unwrap()).unwrap();
        state.flush().unwrap();
        let error = state.check(&mut || Ok(())).unwrap_err();
        assert_eq!(error.to_string(), "the state store is damaged: its records do not match its checkpoint");
    }
}

#[test]
fn checkpoints_during_a_check_cause_no_finding_and_hide_no_damage() {
    for backend in BACKENDS {
        let data = Data::new_in(backend);
        let mut node = open(&data.path(), &config_in(backend)).unwrap();
        let reader = node.store.reader();
        let mut checkpoints = 0;
        let mut write_a_checkpoint = || {
            checkpoints += 1;
            let first = RECORDS - checkpoints * 300 % 1_500;
            write(&mut node, first..first + 300, 0);
            node.checkpoint();
            true
        };
        reader.check_state(&mut write_a_checkpoint).unwrap();
        // No checkpoint rewrites the first half of sled's leaves. fjall would compact a damaged table.
        if backend == StateBackend::Sled {
            let flip = |bytes: &mut Vec<u8>| bytes.iter_mut().step_by(64).for_each(|byte| *byte ^= 1);
            let mut steps = 0;
            let checked = reader.check_state(&mut || {
                steps += 1;
                if steps == 1 && write_a_checkpoint() {
                    records(&data, backend).iter().for_each(|path| change(path, flip));
                }
                true
            });
            assert!(checked.unwrap_err().is_damage());
        }
    }
}

#[test]
fn an_index_with_flipped_bytes_is_rebuilt_or_recovered_by_replay() {
    for place in 0..4 {
        let data = Data::new();
        for path in metadata(&data) {
            change(&path, |bytes| {
                let at = bytes.len() * place / 4;
                bytes[at] ^= 0x10;
            });
        }
        assert_ne!(data.assert_recovers(&config()), StateReport::Intact, "a flip at {place}/4");
    }
}

#[test]
fn a_truncated_index_is_rebuilt_or_recovered_by_replay() {
    for cut in [1, 64, 4_096] {
        let data = Data::new();
        for path in metadata(&data) {
            change(&path, |bytes| bytes.truncate(bytes.len().saturating_sub(cut)));
        }
        assert_ne!(data.assert_recovers(&config()), StateReport::Intact, "cut by {cut}");
    }
}

#[test]
fn truncated_leaves_are_rebuilt() {
    let data = Data::new();
    for path in records(&data, StateBackend::Sled) {
        change(&path, |bytes| bytes.truncate(bytes.len() / 2));
    }
    let config = StoreConfig { check_state_at_open: true, ..config() };
    assert!(matches!(data.assert_detected_and_recovers(&config), StateReport::Rebuilt { .. }));
}

#[test]
fn garbage_instead_of_a_state_is_set_aside() {
    for backend in BACKENDS {
        let data = Data::new_in(backend);
        for path in files_below(&data.state()) {
            fs::write(path, b"rubbish").unwrap();
        }
        assert!(matches!(data.assert_detected_and_recovers(&config_in(backend)), StateReport::Rebuilt { .. }));
        assert!(data.path().join("state.damaged-1/0001").is_dir());
        assert!(data.path().join("state/0002").is_dir());
    }
}

#[test]
fn a_state_that_rolled_back_is_recovered_by_replay() {
    for backend in BACKENDS {
        let data = Data::new_in(backend);
        fs::remove_dir_all(data.path().join("state")).unwrap();
        copy_tree(&data.early_state, &data.path().join("state"));
        assert!(matches!(data.assert_detected_and_recovers(&config_in(backend)), StateReport::Behind { .. }));
    }
}

/// fjall does not check these files, although the order of values depends on them, or it starts empty without them.
#[test]
fn files_that_fjall_takes_on_trust_are_checked_at_the_open() {
    let is_manifest = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with('v');
    let flip = |path: &Path| {
        change(path, |bytes| {
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
        });
    };
    let removed = |path: PathBuf| fs::remove_file(path).unwrap();
    let damages: [&dyn Fn(&Path); 7] = [
        &|state| {
            files_below(&state.join("keyspaces/1")).iter().filter(|path| is_manifest(path)).for_each(|path| flip(path));
        },
        &|state| flip(&state.join("keyspaces/1/current")),
        &|state| removed(state.join("0.jnl")),
        &|state| removed(state.join("version")),
        &|state| removed(state.join("keyspaces/1/current")),
        &|state| removed(state.join("keyspaces/0/current")),
        &|state| fs::remove_dir_all(state.join("keyspaces/0")).unwrap(),
    ];
    for damage in damages {
        let data = Data::new_in(StateBackend::Fjall);
        damage(&data.state());
        let report = data.assert_detected_and_recovers(&config_in(StateBackend::Fjall));
        assert!(matches!(report, StateReport::Rebuilt { .. }), "{report:?}");
    }
}

/// Simulates a process that was killed while it created the state store.
#[test]
fn a_state_that_fjall_began_and_did_not_finish_is_begun_anew() {
    let dir = tempfile::tempdir().unwrap();
    let state = dir.path().join("state/0001");
    fs::create_dir_all(state.join("keyspaces")).unwrap();
    ["lock", "0.jnl", "version"].iter().for_each(|name| fs::write(state.join(name), b"").unwrap());
    let node = open(dir.path(), &config_in(StateBackend::Fjall)).unwrap();
    assert_eq!(node.report.state, StateReport::New);
    drop(node);
    assert_eq!(open(dir.path(), &config_in(StateBackend::Fjall)).unwrap().report.state, StateReport::New);
}

#[test]
fn a_state_keeps_the_backend_that_it_was_created_with() {
    for (backend, other) in [(StateBackend::Sled, StateBackend::Fjall), (StateBackend::Fjall, StateBackend::Sled)] {
        let data = Data::new_in(backend);
        let before = contents(&data.path().join("state"));
        let refused = open(&data.path(), &config_in(other)).err().expect("it is in another");
        assert!(matches!(refused, OpenError::State(StateError::OtherBackend { .. })), "{refused}");
        assert!(refused.to_string().contains(&format!("`storage.state_backend = \"{backend}\"`")), "{refused}");
        assert!(contents(&data.path().join("state")) == before, "nothing was changed");
        assert_eq!(data.assert_recovers(&config_in(backend)), StateReport::Intact);

        // Its replacement keeps the backend too, even if none is configured.
        let mut unnamed = StateDirectory::on_disk(data.path(), StateConfig::default());
        let states = (unnamed.open().unwrap(), unnamed.succession().begin().unwrap());
        drop(states);
        let wanted = StateConfig { backend: Some(other), ..StateConfig::default() };
        let refused = DiskState::open(&data.path().join("state/0002"), &wanted).err().expect("it is in another");
        assert!(matches!(refused, StateError::OtherBackend { .. }), "{refused}");
    }
}

#[test]
fn a_rebuilt_state_keeps_its_backend_if_none_is_configured() {
    let data = Data::new_in(StateBackend::Fjall);
    fs::write(data.state().join("DAMAGED"), "a reader found damage").unwrap();
    let config = StoreConfig { state: StateConfig::default(), ..config() };
    assert!(matches!(data.assert_recovers(&config), StateReport::Rebuilt { .. }));
    assert!(data.path().join("state/0002/keyspaces").is_dir());
}

#[test]
fn a_compaction_keeps_concurrent_writes_and_yields_to_a_checkpoint() {
    let always = CompactionLimits { amplification_min: 1, slack_bytes: 0, live_bytes_max: u64::MAX, free_bytes_min: 0 };
    for backend in BACKENDS {
        let data = Data::new_in(backend);
        let mut node = open(&data.path(), &config_in(backend)).unwrap();
        for number in 10..RECORDS + 500 {
            node.write(&Write { origin: 0, changes: vec![(number, Sees::All, false)] });
        }
        node.store.sync().unwrap();
        node.checkpoint();
        let compact = |node: &mut DiskNode| node.store.begin_compaction(always).unwrap().run(|| true).unwrap().unwrap();

        let superseded = compact(&mut node);
        write(&mut node, 0..20, 1);
        node.checkpoint();
        assert!(!node.store.finish_compaction(superseded).unwrap());

        let compacted = compact(&mut node);
        write(&mut node, 15..30, 2);
        let live = node.live();
        assert!(node.store.finish_compaction(compacted).unwrap());
        assert_eq!(node.live(), live);
        // A crash before the original is removed.
        drop(node);
        let node = open(&data.path(), &config_in(backend)).unwrap();
        assert_eq!((node.live(), &node.report.state), (live, &StateReport::Intact));
        drop(node);
        assert!(data.verify().is_clean() && !data.state().exists());
    }
}

#[test]
fn a_state_that_rolled_back_in_part_is_rebuilt() {
    let data = Data::new();
    // An older index over current leaves, whose checksums sled accepts.
    fs::remove_dir_all(data.state().join("metadata")).unwrap();
    copy_tree(&data.early_state.join("0001/metadata"), &data.state().join("metadata"));
    assert_ne!(data.assert_detected_and_recovers(&config()), StateReport::Intact);
}

#[test]
fn an_open_that_times_out_sets_nothing_aside() {
    let data = Data::new();
    let (_never, wait) = mpsc::channel::<()>();
    let wait = parking_lot::Mutex::new(wait);
    let state = StateDirectory::new(data.path(), Duration::from_millis(100), move |_| {
        let _ = wait.lock().recv();
        Err(StateError::Damaged("the test has ended".into()))
    });
    assert!(matches!(open_with(&data.path(), state), Err(OpenError::State(StateError::Hung(_)))));
    assert_eq!(data.assert_recovers(&config()), StateReport::Intact);
}

#[test]
fn an_open_that_panics_is_abandoned_and_the_state_rebuilt() {
    let data = Data::new();
    let calls = AtomicU32::new(0);
    let state = StateDirectory::new(data.path(), Duration::from_secs(20), move |dir| {
        assert!(calls.fetch_add(1, Ordering::Relaxed) > 0, "a panic within the backend");
        DiskState::open(dir, &config().state)
    });
    let (store, frontier, report) = open_with(&data.path(), state).unwrap();
    assert!(matches!(&report.state, StateReport::Rebuilt { why, .. } if why.contains("a panic within")));
    data.check(&Node { store, frontier, report });
}

#[test]
fn an_open_that_the_system_denies_sets_nothing_aside() {
    let data = Data::new();
    for code in [libc::EACCES, libc::EMFILE, libc::ENOMEM, libc::EAGAIN, libc::EROFS, libc::EIO] {
        for panics in [false, true] {
            let refused = move |_: &Path| {
                let source = io::Error::from_raw_os_error(code);
                assert!(!panics, "the backend unwrapped {source:?}");
                Err(StateError::Io { doing: "opened", source })
            };
            let state = StateDirectory::new(data.path(), Duration::from_secs(20), refused);
            assert!(matches!(open_with(&data.path(), state), Err(OpenError::State(_))), "{code}");
        }
    }
    assert_eq!(data.assert_recovers(&config()), StateReport::Intact);
}

#[test]
fn a_lost_state_whose_log_was_cut_is_an_error_that_changes_nothing() {
    let data = Data::new();
    let mut node = open(&data.path(), &config()).unwrap();
    write(&mut node, 0..1_000, 0);
    node.checkpoint();
    write(&mut node, 0..1_000, 0);
    node.checkpoint();
    let end = node.store.durable_end();
    assert!(!node.store.remove_log_before(end).unwrap().is_empty());
    write(&mut node, 0..1, 0);
    drop(node);
    fs::write(data.state().join("metadata/log_0000000000000001"), b"rubbish").unwrap();
    files_below(&data.state()).iter().for_each(|path| fs::write(path, b"rubbish").unwrap());
    // A damaged end looks like one that was never synced, and would be truncated.
    let last = files_below(&data.path().join("log")).into_iter().max().unwrap();
    let mut bytes = fs::read(&last).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[end] ^= 1;
    fs::write(&last, &bytes).unwrap();
    let refused = open(&data.path(), &config()).err().expect("the state is lost");
    assert!(matches!(refused, OpenError::StateLost { .. }), "{refused}");
    assert!(refused.to_string().contains("backup"), "{refused}");
    fs::remove_dir_all(data.path().join("state")).unwrap();
    let refused = open(&data.path(), &config()).err().expect("the state is gone");
    assert!(matches!(refused, OpenError::StateLost { .. }), "{refused}");
    assert!(fs::read(&last).unwrap() == bytes, "the log is left to a repair as it was");
}

#[test]
fn a_directory_in_use_is_rejected_and_named_in_the_error() {
    let data = Data::new();
    let _node = open(&data.path(), &config()).unwrap();
    let refused = open(&data.path(), &config()).err().expect("it is in use");
    assert!(matches!(refused, OpenError::Locked(LockError::InUse(_))));
    assert!(refused.to_string().contains(&data.path().display().to_string()), "{refused}");
    let refused = verify(&data.path(), &VerifyConfig::default()).unwrap_err();
    assert!(matches!(refused, VerifyError::Locked(_)));
    assert!(dump(&data.path()).is_err());
}

#[test]
fn a_log_is_dumped_in_order() {
    let data = Data::new();
    let entries: Vec<_> = dump(&data.path()).unwrap().map(Result::unwrap).collect();
    assert_eq!(entries.len() as u64, data.frontier.heads.applied().write_sets());
    assert!(entries.windows(2).all(|pair| pair[0].end <= pair[1].start && pair[0].start < pair[0].end));
    let first = entries[0].write_set.as_ref().unwrap();
    assert_eq!((first.dot.seq, first.changes.len()), (1, 1));
    assert!(dump(data.dir.path()).is_err(), "no data directory");
}

#[test]
fn a_flipped_bit_in_the_log_is_found_with_file_and_offset() {
    let data = Data::new();
    let path = data.path().join("log/0000000001.log");
    change(&path, |bytes| bytes[5_000] ^= 1);
    let report = data.verify();
    let named = report.problems.iter().any(|problem| problem.to_string().contains("0000000001.log"));
    assert!(named, "{report:#?}");
}
