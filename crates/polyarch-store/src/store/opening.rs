//! The order in which a store's parts are opened and recovered.

use std::path::Path;
use std::sync::{Arc, Weak};

use polyarch_model::frontier::Frontier;
use polyarch_model::storage::Records;

use super::open_entries::missing_open_entries;
use super::{Conversion, DiskStore, LOG, SNAPSHOT, Store, StoreFiles};
use crate::checkpointer::Checkpointer;
use crate::config::StoreConfig;
use crate::files::{Directory, Files};
use crate::lock::DirectoryLock;
use crate::log::Survey;
use crate::markers::{read_log_begins, read_mark};
use crate::memtable::published::Published;
use crate::memtable::staged::StagedRecords;
use crate::open::{
    OpenError, OpenReport, Opened, Replay, StateReport, begin_missing_boundary, check_no_repair, open_state,
};
use crate::pins::Pins;
use crate::space::{Budget, Disk, Space};
use crate::state::{STATE, StateBackend, StateConfig, StateDirectory, StateOpener, StateStore};

impl DiskStore {
    /// Opens the store in a data directory, and locks the directory. The directory is created if necessary, but its
    /// parent is not.
    ///
    /// # Errors
    /// When another process has locked it, and as [`Store::open`].
    pub fn open_directory(directory: &Path, config: &StoreConfig) -> Result<(Self, Frontier, OpenReport), OpenError> {
        Self::open_locked(directory, config, None)
    }

    /// `memory_bytes` is as for [`DiskStore::open_within`].
    pub(super) fn open_locked(
        directory: &Path,
        config: &StoreConfig,
        memory_bytes: Option<u64>,
    ) -> Result<(Self, Frontier, OpenReport), OpenError> {
        let opened = |path: &Path| {
            Directory::open(path)
                .map_err(|source| OpenError::Directory { directory: path.display().to_string(), source })
        };
        let data = opened(directory)?;
        let lock = DirectoryLock::acquire(directory)?;
        let disk = Disk::open(&data, &[LOG, STATE]);
        check_no_repair(directory)?;
        let log = opened(&directory.join(LOG))?;
        let snapshot = opened(&directory.join(SNAPSHOT))?;
        let state = StateDirectory::on_disk(directory, config.state.clone());
        let succession =
            state.succession_with(StateConfig { backend: Some(StateBackend::Fjall), ..config.state.clone() });
        let conversion = memory_bytes.map(|memory_bytes| Conversion { succession, memory_bytes });
        let (mut store, frontier, report) =
            Self::open_on(disk, conversion, StoreFiles { data, log, snapshot }, state, config)?;
        store._lock = Some(lock);
        Ok((store, frontier, report))
    }
}

impl<F: Files, S: StateStore> Store<F, S> {
    /// Opens the log and the state store, repairs or rebuilds the state store if possible, and replays the write sets
    /// that it is missing. Returns the frontier of the records.
    ///
    /// The caller must ensure that no other process uses the files: see [`DirectoryLock`].
    ///
    /// # Errors
    /// When a part cannot be opened, is damaged, or does not match the others: see [`OpenError`].
    pub fn open<O: StateOpener<State = S>>(
        files: impl Into<StoreFiles<F>>,
        state: O,
        config: &StoreConfig,
    ) -> Result<(Self, Frontier, OpenReport), OpenError> {
        Self::open_on(None, None, files.into(), state, config)
    }

    fn open_on<O: StateOpener<State = S>>(
        disk: Option<Disk>,
        conversion: Option<Conversion<S>>,
        files: StoreFiles<F>,
        mut state: O,
        config: &StoreConfig,
    ) -> Result<(Self, Frontier, OpenReport), OpenError> {
        let mark = read_mark(&files.data)?;
        // Check all evidence before changing anything. A log that lost synced data must not continue, and above all
        // must not replace a state store that still has the data.
        let survey = Survey::new(files.log, config.log.clone(), mark)?;
        survey.check_begins(read_log_begins(&files.data)?)?;
        let opened = Opened::new(&mut state);
        opened.position().map_or(Ok(()), |position| survey.check_reaches(position))?;
        opened.check_rebuildable(&survey)?;
        let (mut log, recovery) = survey.resume()?;
        let base = open_state(&mut state, opened, &log, mark, config)?;
        begin_missing_boundary(&mut log, &base.held)?;
        #[cfg(feature = "seeded-bugs")]
        let pins = Pins::with_bugs(config.bugs);
        #[cfg(not(feature = "seeded-bugs"))]
        let pins = Pins::default();
        let owed = missing_open_entries(&state, &base);
        let mut space = Space::new(disk, config.log.reserve_bytes);
        space.measure(&*base.state);
        // Only a running store can rewrite, so a replay that cannot wait for that keeps no space for it.
        let may_defer = space.budget().is_some() && matches!(base.report, StateReport::Intact | StateReport::New);
        let reserve_bytes = if may_defer { config.log.reserve_bytes } else { 0 };
        let budget = space.budget().map(|budget| Budget { reserve_bytes, ..budget.clone() });
        let deferred_bytes = conversion.as_ref().map_or(0, |conversion| conversion.deferred_bytes(&base.state));
        let published = Arc::new(Published::new(base.state));
        let mut staged_records = StagedRecords::new(Arc::clone(&published));
        owed.into_iter()
            .try_for_each(|(key, entry)| staged_records.set_record(&key, entry))
            .map_err(OpenError::Replay)?;
        let frontier = base.held.frontier.clone();
        let mut replay = Replay {
            staged_records,
            checkpointer: Checkpointer::new(config.checkpoint.clone(), published, base.held),
            frontier,
            replayed: 0,
            data: &files.data,
            pins: &pins,
            budget,
            may_defer,
            deferred_bytes,
            #[cfg(feature = "seeded-bugs")]
            bugs: config.bugs,
        };
        log.replay(base.from, &mut |end, bytes| replay.apply(end, &bytes))?;
        replay.staged_records.publish();
        replay.staged_records.end_replay();
        let report =
            OpenReport { log: recovery, state: base.report, replayed_from: base.from, replayed: replay.replayed };
        let Replay { staged_records, checkpointer, frontier, .. } = replay;
        let memtable = &staged_records.published().memtable;
        if report.replayed > 0 {
            space.measure(&*memtable.state());
        }
        space.set_memtable_bytes(memtable.unwritten_bytes());
        let store = Self {
            data: files.data,
            snapshot: files.snapshot,
            log,
            staged_records,
            checkpointer,
            pins,
            succession: state.succession(),
            conversion,
            join: config.join.clone(),
            joining: Weak::new(),
            retired: None,
            log_check: None,
            held: None,
            history_end: Default::default(),
            space,
            _lock: None,
            #[cfg(feature = "seeded-bugs")]
            bugs: config.bugs,
        };
        Ok((store, frontier, report))
    }
}
