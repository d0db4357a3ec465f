use std::any::Any;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

use crate::files::{private_directory, private_file};
use crate::host::CpuClock;

use super::{DiskState, StateBackend, StateConfig, StateError, StateOpener, StateStore, Succession};

/// The state store's directory within a data directory.
pub(crate) const STATE: &str = "state";
/// The marker file that a backend writes next to its own files when it finds damage, for the next open.
const SUSPECT: &str = "DAMAGED";

/// The name prefix of a state store that was set aside.
const SET_ASIDE: &str = "state.damaged-";
/// The suffix of the marker file next to a state store that is not yet current. Removing the file makes it current.
const JOINING: &str = ".joining";

/// The CPU time that an open may use however short the timeout is.
const OPEN_CPU_MIN: Duration = Duration::from_secs(5);
/// A thread is computing if it gets at least one part in this many of a core.
const BUSY_SHARE: u32 = 100;

type Open<S> = dyn Fn(&Path) -> Result<S, StateError> + Send + Sync;

/// A state store in a data directory, opened under a watchdog.
///
/// ```text
/// data/state/0001/            the backend's files
/// data/state/0002/            the target of a snapshot merge, as long as this file exists:
/// data/state/0002.joining     its durable removal makes 0002 the current state store
/// data/state.damaged-1/0001/  a state store that was set aside; the next is data/state/0002/
/// ```
///
/// The current state store is the one with the greatest number and no such marker file. An open removes those with a
/// marker and those with smaller numbers. (Renaming a directory would also work, but sled opens its files by path.)
///
/// The numbers have a second purpose. A hung open cannot be cancelled, only abandoned. If it resumes, it uses paths
/// that no longer exist instead of its successor's files.
pub struct StateDirectory<S> {
    location: Arc<StateLocation<S>>,
}

/// The location of the state stores, and the function that opens one.
struct StateLocation<S> {
    data: PathBuf,
    timeout: Duration,
    open: Arc<Open<S>>,
    /// Held while a state store is marked as not yet current, and while older ones are removed. The removal depends on
    /// these markers and runs on another thread.
    marking: Arc<Mutex<()>>,
}

impl StateDirectory<DiskState> {
    /// The state store in the data directory `data`.
    pub fn on_disk(data: impl Into<PathBuf>, config: StateConfig) -> Self {
        let data = data.into();
        Self::new(data.clone(), config.open_timeout, move |dir| {
            let backend = match config.backend {
                None => StateBackend::of_directory(&data).map_err(StateError::io("found"))?,
                named => named,
            };
            DiskState::open(dir, &StateConfig { backend, ..config.clone() })
        })
    }

    /// Like [`StateOpener::succession`], for successors with other settings.
    pub(crate) fn succession_with(&self, config: StateConfig) -> Arc<dyn Succession<DiskState>> {
        let StateLocation { data, timeout, marking, .. } = &*self.location;
        let open = Arc::new(move |dir: &Path| DiskState::open(dir, &config));
        Arc::new(StateLocation { data: data.clone(), timeout: *timeout, open, marking: Arc::clone(marking) })
    }
}

impl StateBackend {
    /// The backend that a data directory uses: that of its state store, or else of the one that was set aside last.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn of_directory(data: &Path) -> io::Result<Option<Self>> {
        match Self::of_current_state(data)? {
            None => Self::of_current_in(&data.join(set_aside_name(set_aside_count(data)?))),
            current => Ok(current),
        }
    }

    pub(crate) fn of_current_state(data: &Path) -> io::Result<Option<Self>> {
        Self::of_current_in(&data.join(STATE))
    }

    fn of_current_in(states: &Path) -> io::Result<Option<Self>> {
        numbers_in(states)?.current().map_or(Ok(None), |number| Self::of(&states.join(format!("{number:04}"))))
    }
}

impl<S: StateStore> StateDirectory<S> {
    /// A state store that `open` opens in a given directory, within `timeout`.
    pub fn new(
        data: impl Into<PathBuf>,
        timeout: Duration,
        open: impl Fn(&Path) -> Result<S, StateError> + Send + Sync + 'static,
    ) -> Self {
        Self {
            location: Arc::new(StateLocation {
                data: data.into(),
                timeout,
                open: Arc::new(open),
                marking: Arc::default(),
            }),
        }
    }
}

impl<S: StateStore> StateDirectory<S> {
    /// Opens the current state store even if it is marked as damaged, for a caller that then checks all of its records.
    /// The marker is removed, because a stalled disk may have caused it.
    pub(crate) fn open_suspect(&mut self) -> Result<S, StateError> {
        let number = self.location.current().map_err(StateError::io("found"))?;
        clear_suspicion(&self.location.directory(number))?;
        self.open()
    }
}

impl<S: StateStore> StateLocation<S> {
    fn state(&self) -> PathBuf {
        self.data.join(STATE)
    }

    fn directory(&self, number: u64) -> PathBuf {
        self.state().join(format!("{number:04}"))
    }

    fn marker(&self, number: u64) -> PathBuf {
        self.state().join(format!("{number:04}{JOINING}"))
    }

    fn numbers(&self) -> io::Result<Numbers> {
        numbers_in(&self.state())
    }

    /// The number of the current state store, or the number for a new one.
    fn current(&self) -> io::Result<u64> {
        match self.numbers()?.current() {
            Some(number) => Ok(number),
            None => Ok(self.greatest_set_aside()? + 1),
        }
    }

    /// The greatest number of a state store that was set aside.
    fn greatest_set_aside(&self) -> io::Result<u64> {
        let set_aside = set_aside_count(&self.data)?;
        let mut greatest = set_aside;
        for count in 1..=set_aside {
            let numbers = numbers_in(&self.data.join(set_aside_name(count)))?;
            greatest = greatest.max(numbers.directories.last().copied().unwrap_or(0));
        }
        Ok(greatest)
    }

    /// Creates the directory durably.
    fn create(&self, dir: &Path) -> io::Result<()> {
        private_directory().recursive(true).create(dir)?;
        for dir in [dir, &self.state(), &self.data] {
            File::open(dir)?.sync_all()?;
        }
        Ok(())
    }

    fn open(&self, number: u64) -> Result<S, StateError> {
        let dir = self.directory(number);
        self.create(&dir).map_err(StateError::io("created"))?;
        // It can remove the marker of damage. It can also scan all records, which the watchdog would take for a loop.
        let repair = super::sled::repair(&dir)?;
        // The marker comes first, because a sled that has failed in this process keeps its lock.
        if let Some(why) = suspicion(&dir) {
            return Err(StateError::Damaged(why));
        }
        repair.check()?;
        let open = Arc::clone(&self.open);
        let opened_in = dir.clone();
        let state = watched_open(self.timeout, move || open(&opened_in))?;
        // A backend may create directories of its own without syncing their parent.
        File::open(&dir).and_then(|dir| dir.sync_all()).map_err(StateError::io("synced"))?;
        Ok(state)
    }

    fn sync(&self) -> io::Result<()> {
        File::open(self.state())?.sync_all()
    }

    fn begin_next(&self) -> io::Result<u64> {
        let _marking = self.marking.lock();
        let number = self.current()? + 1;
        // The marker is created first, so that the directory is never mistaken for the current state store.
        private_directory().recursive(true).create(self.state())?;
        private_file().create(true).truncate(false).open(self.marker(number))?;
        self.sync()?;
        Ok(number)
    }

    fn adopt_next(&self) -> io::Result<()> {
        let joining = self.numbers()?.joining;
        let number = joining.last().ok_or_else(|| io::Error::other("there is no new state store to install"))?;
        File::open(self.directory(*number))?.sync_all()?;
        fs::remove_file(self.marker(*number))?;
        self.sync()
    }

    /// Removes the state stores that are not yet current.
    fn remove_joining(&self) -> io::Result<()> {
        for number in self.numbers()?.joining {
            remove_directory(&self.directory(number))?;
            // After a power failure, the remains of the directory must still be marked.
            self.sync()?;
            fs::remove_file(self.marker(number))?;
            self.sync()?;
        }
        Ok(())
    }

    fn remove_older(&self) -> io::Result<()> {
        let _marking = self.marking.lock();
        let numbers = self.numbers()?;
        let Some(current) = numbers.current() else { return Ok(()) };
        let older: Vec<u64> = numbers.directories.into_iter().filter(|number| *number < current).collect();
        for number in &older {
            remove_directory(&self.directory(*number))?;
        }
        if older.is_empty() { Ok(()) } else { self.sync() }
    }
}

/// The numbers of state stores.
#[derive(Default)]
struct Numbers {
    directories: BTreeSet<u64>,
    /// The numbers that have a marker file, with or without a directory.
    joining: BTreeSet<u64>,
}

impl Numbers {
    fn current(&self) -> Option<u64> {
        self.directories.difference(&self.joining).last().copied()
    }
}

/// The numbers in a directory of state stores, which need not exist.
fn numbers_in(dir: &Path) -> io::Result<Numbers> {
    let mut numbers = Numbers::default();
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(numbers),
        entries => entries?,
    };
    // A stray entry that counted as the newest state store would have the real one removed.
    let parse = |name: &str| name.parse::<u64>().ok().filter(|number| format!("{number:04}") == name);
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        match name.strip_suffix(JOINING) {
            Some(number) => numbers.joining.extend(parse(number)),
            None if entry.file_type()?.is_file() => {}
            None => numbers.directories.extend(parse(name)),
        }
    }
    Ok(numbers)
}

fn set_aside_count(data: &Path) -> io::Result<u64> {
    let numbers = fs::read_dir(data)?.map(|entry| {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(SET_ASIDE));
        Ok(number.and_then(|number| number.parse().ok()).unwrap_or(0))
    });
    Ok(numbers.collect::<io::Result<Vec<u64>>>()?.into_iter().max().unwrap_or(0))
}

/// How many state stores that were set aside are still in a data directory.
pub(crate) fn set_aside_stores(data: &Path) -> io::Result<usize> {
    Ok((1..=set_aside_count(data)?).filter(|count| data.join(set_aside_name(*count)).exists()).count())
}

fn set_aside_name(count: u64) -> String {
    format!("{SET_ASIDE}{count}")
}

fn remove_directory(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

impl<S: StateStore> Succession<S> for StateLocation<S> {
    fn begin(&self) -> Result<S, StateError> {
        self.abandon()?;
        let number = self.begin_next().map_err(StateError::io("prepared for a snapshot merge"))?;
        self.open(number)
    }

    fn adopt(&self) -> Result<(), StateError> {
        self.adopt_next().map_err(StateError::io("replaced"))
    }

    fn abandon(&self) -> Result<(), StateError> {
        self.remove_joining().map_err(StateError::io("cleared of an unfinished snapshot merge"))
    }

    fn remove_previous(&self) -> Result<(), StateError> {
        self.remove_older().map_err(StateError::io("cleared of its older version"))
    }
}

impl<S: StateStore> StateOpener for StateDirectory<S> {
    type State = S;

    fn open(&mut self) -> Result<S, StateError> {
        self.location.abandon()?;
        self.location.remove_previous()?;
        self.location.open(self.location.current().map_err(StateError::io("found"))?)
    }

    fn set_aside(&mut self) -> Result<String, StateError> {
        let location = &self.location;
        let rename = || {
            let aside = location.data.join(set_aside_name(set_aside_count(&location.data)? + 1));
            // The indexes may have been built from damaged records.
            crate::index_cache::clear(&location.data)?;
            fs::rename(location.state(), &aside)?;
            File::open(&location.data)?.sync_all()?;
            Ok(aside.display().to_string())
        };
        rename().map_err(StateError::io("set aside"))
    }

    fn succession(&self) -> Arc<dyn Succession<S>> {
        Arc::clone(&self.location) as Arc<dyn Succession<S>>
    }

    fn guarded<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StateError> {
        // A read scans all records, whereas an open reads only an index.
        watched(self.location.timeout.saturating_mul(10), read).map_err(|error| {
            // The backend's own watchdog may have found the read in an endless loop.
            let current = self.location.current().ok().filter(|_| matches!(error, StateError::Hung(_)));
            current.and_then(|number| suspicion(&self.location.directory(number))).map_or(error, StateError::Damaged)
        })
    }
}

/// Marks the state store in `dir` as damaged. The next open rejects it, and it is rebuilt.
pub(super) fn suspect(dir: &Path, why: &str) {
    let noted = fs::write(dir.join(SUSPECT), why).and_then(|()| File::open(dir)?.sync_all());
    if let Err(error) = noted {
        tracing::error!(directory = %dir.display(), %error, "cannot mark the state store as damaged");
    }
}

/// Durably removes the marker of damage, if there is one.
pub(super) fn clear_suspicion(dir: &Path) -> Result<(), StateError> {
    match fs::remove_file(dir.join(SUSPECT)).and_then(|()| File::open(dir)?.sync_all()) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StateError::io("cleared of its damage marker")(error))
        }
        _ => Ok(()),
    }
}

pub(super) fn suspicion(dir: &Path) -> Option<String> {
    fs::read(dir.join(SUSPECT)).ok().map(|why| String::from_utf8_lossy(&why).into_owned())
}

/// Runs `work` on its own thread, and abandons it if it panics or takes longer than `timeout`.
///
/// # Errors
/// The errors of `work`, [`StateError::Panicked`] and [`StateError::Hung`]. After a timeout the thread keeps running,
/// because it cannot be cancelled, and its result is dropped.
pub fn watched<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> Result<T, StateError> + Send + 'static,
) -> Result<T, StateError> {
    wait(&spawn(work)?, timeout).unwrap_or(Err(StateError::Hung(timeout)))
}

/// Like [`watched`], but keeps waiting while the thread computes. A thread that only waits has met a slow disk, and one
/// that computes endlessly has met damaged pages.
fn watched_open<T: Send + 'static>(
    timeout: Duration,
    open: impl FnOnce() -> Result<T, StateError> + Send + 'static,
) -> Result<T, StateError> {
    let clock = Arc::new(OnceLock::new());
    let shared = Arc::clone(&clock);
    let outcome = spawn(move || {
        shared.get_or_init(CpuClock::of_this_thread);
        open()
    })?;
    let used = || clock.get().copied().flatten().map_or(Duration::ZERO, CpuClock::used);
    let mut period = timeout;
    loop {
        let before = used();
        if let Some(result) = wait(&outcome, period) {
            return result;
        }
        if used() >= timeout.max(OPEN_CPU_MIN) {
            return Err(StateError::Damaged("opening it loops endlessly".into()));
        }
        if used().saturating_sub(before) < period / BUSY_SHARE {
            return wait(&outcome, Duration::ZERO).unwrap_or(Err(StateError::Hung(timeout)));
        }
        period = Duration::from_secs(1);
    }
}

fn spawn<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StateError> + Send + 'static,
) -> Result<Receiver<Result<T, StateError>>, StateError> {
    let (done, outcome) = mpsc::sync_channel(1);
    let spawned = thread::Builder::new().name("state-watched".into()).spawn(move || {
        let _ = done.send(caught(work));
    });
    spawned.map(|_| outcome).map_err(StateError::io("opened on a thread"))
}

/// `None` after a timeout.
fn wait<T>(outcome: &Receiver<Result<T, StateError>>, timeout: Duration) -> Option<Result<T, StateError>> {
    match outcome.recv_timeout(timeout) {
        Ok(result) => Some(result),
        Err(RecvTimeoutError::Timeout) => None,
        Err(RecvTimeoutError::Disconnected) => Some(Err(StateError::Panicked("its thread ended".into()))),
    }
}

/// Turns a panic of `work` into an error. The caller must not reuse anything that a panic may have left half changed.
pub(super) fn caught<T>(work: impl FnOnce() -> Result<T, StateError>) -> Result<T, StateError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(StateError::Panicked(panic_message(&*panic))))
}

/// The message of a panic.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("without a message").chars().take(400).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_and_a_hang_are_errors() {
        let hour = Duration::from_secs(3_600);
        assert!(matches!(watched(hour, || Ok(7)), Ok(7)));
        let panicked = watched::<()>(hour, || panic!("no {}", "way"));
        assert!(matches!(panicked, Err(StateError::Panicked(text)) if text == "no way"));
        let (_never, wait) = mpsc::channel::<()>();
        let hung = watched(Duration::from_millis(10), move || Ok(wait.recv().is_ok()));
        assert!(matches!(hung, Err(StateError::Hung(_))));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn an_open_that_loops_is_damage() {
        let running = Arc::new(());
        let watched = Arc::downgrade(&running);
        let looped = watched_open(Duration::from_secs(1), move || {
            while watched.strong_count() > 0 {
                std::hint::spin_loop();
            }
            Ok(())
        });
        assert!(matches!(looped, Err(StateError::Damaged(_))), "{looped:?}");
    }
}
