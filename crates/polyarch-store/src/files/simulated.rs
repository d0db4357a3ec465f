//! An in-memory disk with the failure modes of real disks. It loses unsynced pages in any order, tears groups of
//! writes, fails, fills up, and reports success for data that is not durable.
//!
//! It keeps two versions of each file: the one that processes see, and the one that a power failure would leave. All
//! randomness comes from its seed, so a run can be repeated.
//!
//! In addition to losing unsynced data:
//!
//! - a page written several times since the last sync can be recovered in any of its versions;
//! - a file that grew can be recovered with any length in between;
//! - each change to a name since the last sync of the directory can be undone, regardless of the file's contents;
//! - a failed sync writes some of the pages and marks *all* of them as clean (Rebello et al., *Can Applications Recover
//!   from fsync Failures?*, 2020): until they are written again no later sync makes them durable, though every process
//!   reads them. File lengths and names are metadata, which the journal keeps trying to write.

mod file_state;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Files, LogFile};
use file_state::FileState;

/// The random numbers of SplitMix64 (Steele, Lea, Flood 2014). It is implemented here so that replaying a seed does not
/// depend on the version of a crate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// The sequence of this seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The next number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `bound`; 0 when `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound.max(1)
    }

    fn is_below(&mut self, count: u64, of: u64) -> bool {
        self.below(of) < count
    }
}

/// One flat directory on a simulated disk. Clones are handles to the same disk.
///
/// ```
/// use polyarch_store::files::simulated::SimulatedDisk;
/// use polyarch_store::files::{Files, LogFile};
///
/// let disk = SimulatedDisk::new(7, 512);
/// disk.create("synced")?.sync()?;
/// disk.sync_directory()?;
/// disk.open("synced")?.write_at(b"kept", 0)?;
/// disk.open("synced")?.sync()?;
/// disk.crash();
/// assert_eq!(disk.contents("synced").as_deref(), Some(&b"kept"[..]));
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug, Clone)]
pub struct SimulatedDisk(Arc<Mutex<Disk>>);

/// Operation counts of a disk since its creation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskCounts {
    /// Calls of [`LogFile::write_at`].
    pub writes: u64,
    /// Calls of [`LogFile::sync`].
    pub syncs: u64,
    /// Calls of [`Files::sync_directory`].
    pub directory_syncs: u64,
    /// All calls that change or sync anything. [`SimulatedDisk::stop_after`] counts the same calls.
    pub changes: u64,
    /// Crashes that kept some unsynced pages of a file and lost others.
    pub torn_crashes: u64,
    /// Torn crashes that kept a page of a file and lost an earlier page.
    pub reordered_crashes: u64,
}

/// Which of the requested faults have occurred.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Struck {
    /// The power failed during a call: see [`SimulatedDisk::stop_after`].
    pub power: bool,
    /// A sync failed: see [`SimulatedDisk::fail_sync_after`].
    pub sync: bool,
    /// A write failed: see [`SimulatedDisk::fail_write_after`].
    pub write: bool,
}

#[derive(Debug)]
struct Disk {
    random: SplitMix64,
    page_bytes: usize,
    /// Handles from before a crash or restart are invalid.
    generation: u64,
    files_made: u64,
    files: BTreeMap<u64, FileState>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    unsynced_names: Vec<NameChange>,
    faults: Faults,
    struck: Struck,
    counts: DiskCounts,
}

#[derive(Debug, Clone)]
enum NameChange {
    Added(String, u64),
    Removed(String),
    Renamed { from: String, to: String, file: u64 },
}

#[derive(Debug, Default)]
struct Faults {
    stop_after: Option<u64>,
    stopped: bool,
    sync_after: Option<u64>,
    write_after: Option<u64>,
    space_bytes: Option<u64>,
}

impl SimulatedDisk {
    /// An empty disk that loses `page_bytes` at a time: 512 for a disk's sectors, 4096 for the
    /// page cache.
    ///
    /// # Panics
    /// When `page_bytes` is 0.
    pub fn new(seed: u64, page_bytes: usize) -> Self {
        assert!(page_bytes > 0, "a page has bytes");
        Self(Arc::new(Mutex::new(Disk {
            random: SplitMix64::new(seed),
            page_bytes,
            generation: 0,
            files_made: 0,
            files: BTreeMap::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            unsynced_names: Vec::new(),
            faults: Faults::default(),
            struck: Struck::default(),
            counts: DiskCounts::default(),
        })))
    }

    /// Simulates a power failure that loses any part of the unsynced data. Open files become invalid, and requested
    /// faults other than a full disk are cancelled.
    pub fn crash(&self) {
        self.0.lock().crash();
    }

    /// Simulates a power failure that loses all unsynced data. Otherwise like [`SimulatedDisk::crash`].
    pub fn lose_unsynced(&self) {
        self.0.lock().lose_unsynced();
    }

    /// Simulates the end of all processes while the system keeps running. No data is lost yet, and open files become
    /// invalid.
    pub fn restart(&self) {
        self.0.lock().begin_generation();
    }

    /// Cuts the power during the modifying call that follows the next `changes` such calls. That call takes partial
    /// effect. It and all later calls fail until [`crash`](Self::crash).
    pub fn stop_after(&self, changes: u64) {
        self.0.lock().faults.stop_after = Some(changes);
    }

    /// Makes the sync after the next `syncs` fail. Syncs of files and of the directory both count.
    pub fn fail_sync_after(&self, syncs: u64) {
        self.0.lock().faults.sync_after = Some(syncs);
    }

    /// Makes the write after the next `writes` fail with partial effect.
    pub fn fail_write_after(&self, writes: u64) {
        self.0.lock().faults.write_after = Some(writes);
    }

    /// Limits the total size of all files. `None`, the default, means no limit.
    pub fn set_space(&self, bytes: Option<u64>) {
        self.0.lock().faults.space_bytes = bytes;
    }

    /// Corrupts a file both on disk and in the page cache, for example by flipping bits, truncating it or writing
    /// garbage. Creates the file durably if it does not exist.
    pub fn damage(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut disk = self.0.lock();
        let id = match disk.names.get(name) {
            Some(id) => *id,
            None => {
                let id = disk.add_file(name);
                disk.durable_names.insert(name.into(), id);
                id
            }
        };
        let file = disk.files.get_mut(&id).expect("a name has a file");
        change(&mut file.bytes);
        file.durable = file.bytes.clone();
        file.dirty.clear();
    }

    /// Removes a file durably, bypassing the store.
    pub fn lose(&self, name: &str) {
        let mut disk = self.0.lock();
        disk.names.remove(name);
        disk.durable_names.remove(name);
    }

    /// A file as processes see it.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let disk = self.0.lock();
        disk.names.get(name).map(|id| disk.files[id].bytes.clone())
    }

    /// The faults that have occurred since the last call, or since the disk was created.
    pub fn take_struck(&self) -> Struck {
        std::mem::take(&mut self.0.lock().struck)
    }

    /// The operation counts so far.
    pub fn counts(&self) -> DiskCounts {
        self.0.lock().counts
    }
}

impl Disk {
    fn crash(&mut self) {
        self.begin_generation();
        let keep = self.random.below(5);
        for change in std::mem::take(&mut self.unsynced_names) {
            if self.random.is_below(keep, 4) {
                change.apply(&mut self.durable_names);
            }
        }
        self.names = self.durable_names.clone();
        let names = &self.names;
        self.files.retain(|id, _| names.values().any(|named| named == id));
        let (mut is_torn, mut is_reordered) = (false, false);
        for file in self.files.values_mut() {
            let kept = file.crash(&mut self.random, keep, self.page_bytes);
            is_torn |= kept.contains(&true) && kept.contains(&false);
            is_reordered |= kept.iter().skip_while(|is_kept| **is_kept).any(|is_kept| *is_kept);
        }
        self.counts.torn_crashes += u64::from(is_torn);
        self.counts.reordered_crashes += u64::from(is_reordered);
    }

    fn lose_unsynced(&mut self) {
        self.begin_generation();
        self.unsynced_names.clear();
        self.names = self.durable_names.clone();
        let names = &self.names;
        self.files.retain(|id, _| names.values().any(|named| named == id));
        for file in self.files.values_mut() {
            file.dirty.clear();
            file.bytes.clone_from(&file.durable);
        }
    }

    fn begin_generation(&mut self) {
        self.generation += 1;
        let added = self.unsynced_names.iter().filter_map(NameChange::file);
        let named: Vec<u64> = self.names.values().chain(self.durable_names.values()).copied().chain(added).collect();
        self.files.retain(|id, _| named.contains(id));
        self.faults = Faults { space_bytes: self.faults.space_bytes, ..Faults::default() };
    }

    fn add_file(&mut self, name: &str) -> u64 {
        self.files_made += 1;
        self.files.insert(self.files_made, FileState::default());
        self.names.insert(name.into(), self.files_made);
        self.files_made
    }

    fn file(&mut self, id: u64) -> &mut FileState {
        self.files.get_mut(&id).expect("files go only with the handles to them")
    }

    /// Begins a call that changes something.
    fn change(&mut self) -> Outcome {
        if self.faults.stopped {
            return Outcome::Refused(no_power());
        }
        self.counts.changes += 1;
        if countdown(&mut self.faults.stop_after) {
            self.faults.stopped = true;
            self.struck.power = true;
            return Outcome::InPart(no_power());
        }
        Outcome::Done
    }

    fn change_names(&mut self, change: NameChange) -> io::Result<()> {
        let outcome = self.change();
        let happens = match outcome {
            Outcome::Done => true,
            Outcome::InPart(_) => self.random.is_below(1, 2),
            Outcome::Refused(_) => false,
        };
        if happens {
            change.clone().apply(&mut self.names);
            self.unsynced_names.push(change);
        }
        outcome.into_result()
    }

    fn write(&mut self, id: u64, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.counts.writes += 1;
        let outcome = match self.change() {
            Outcome::Done if countdown(&mut self.faults.write_after) => {
                self.struck.write = true;
                Outcome::InPart(io::Error::other("simulated: the write failed"))
            }
            outcome => outcome,
        };
        let len = match outcome {
            Outcome::Done => bytes.len(),
            Outcome::InPart(_) => self.random.below(bytes.len() as u64 + 1) as usize,
            Outcome::Refused(_) => 0,
        };
        let end = self.end_within_space(id, offset + len as u64);
        let len = end.saturating_sub(offset) as usize;
        let page_bytes = self.page_bytes;
        self.file(id).write(&bytes[..len], offset as usize, page_bytes);
        match outcome {
            Outcome::Done if len < bytes.len() => {
                Err(io::Error::new(io::ErrorKind::StorageFull, "simulated: the disk is full"))
            }
            outcome => outcome.into_result(),
        }
    }

    fn allocate(&mut self, id: u64, len: u64) -> io::Result<()> {
        let outcome = self.change();
        if let Outcome::Done = outcome {
            let end = self.end_within_space(id, len);
            let file = self.file(id);
            // Unwritten ranges read as zeros, before and after a crash.
            file.bytes.resize(file.bytes.len().max(end as usize), 0);
            if end < len {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "simulated: the disk is full"));
            }
        }
        outcome.into_result()
    }

    /// `end`, or less where the disk is full.
    fn end_within_space(&self, id: u64, end: u64) -> u64 {
        let free = self.free_bytes().unwrap_or(u64::MAX);
        end.min((self.files[&id].bytes.len() as u64).saturating_add(free))
    }

    fn free_bytes(&self) -> Option<u64> {
        let used: u64 = self.names.values().map(|id| self.files[id].bytes.len() as u64).sum();
        self.faults.space_bytes.map(|space| space.saturating_sub(used))
    }

    fn sync(&mut self, id: u64) -> io::Result<()> {
        self.counts.syncs += 1;
        let outcome = self.begin_sync();
        let page_bytes = self.page_bytes;
        let mut random = self.random.clone();
        match &outcome {
            Outcome::Done => self.file(id).sync(page_bytes),
            Outcome::InPart(_) => self.file(id).fail_sync(&mut random, page_bytes),
            Outcome::Refused(_) => {}
        }
        self.random = random;
        outcome.into_result()
    }

    fn sync_names(&mut self) -> io::Result<()> {
        self.counts.directory_syncs += 1;
        let outcome = self.begin_sync();
        if let Outcome::Done = outcome {
            self.unsynced_names.clear();
            self.durable_names = self.names.clone();
        }
        outcome.into_result()
    }

    fn begin_sync(&mut self) -> Outcome {
        match self.change() {
            Outcome::Done if countdown(&mut self.faults.sync_after) => {
                self.struck.sync = true;
                Outcome::InPart(io::Error::other("simulated: the sync failed"))
            }
            outcome => outcome,
        }
    }
}

/// How much of a modifying call takes effect.
enum Outcome {
    Done,
    InPart(io::Error),
    Refused(io::Error),
}

impl Outcome {
    fn into_result(self) -> io::Result<()> {
        match self {
            Self::Done => Ok(()),
            Self::InPart(error) | Self::Refused(error) => Err(error),
        }
    }
}

/// Whether a one-time fault is due.
fn countdown(after: &mut Option<u64>) -> bool {
    let now = *after == Some(0);
    *after = after.and_then(|left| left.checked_sub(1));
    now
}

fn no_power() -> io::Error {
    io::Error::other("simulated: there is no power")
}

impl NameChange {
    fn file(&self) -> Option<u64> {
        match self {
            Self::Added(_, file) | Self::Renamed { file, .. } => Some(*file),
            Self::Removed(_) => None,
        }
    }

    fn apply(self, names: &mut BTreeMap<String, u64>) {
        match self {
            Self::Added(name, file) => {
                names.insert(name, file);
            }
            Self::Removed(name) => {
                names.remove(&name);
            }
            Self::Renamed { from, to, file } => {
                names.remove(&from);
                names.insert(to, file);
            }
        }
    }
}

impl Files for SimulatedDisk {
    type File = SimulatedFile;

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().names.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<SimulatedFile> {
        let mut disk = self.0.lock();
        if disk.names.contains_key(name) {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("simulated: {name} exists")));
        }
        disk.files_made += 1;
        let id = disk.files_made;
        disk.files.insert(id, FileState::default());
        disk.change_names(NameChange::Added(name.into(), id))?;
        Ok(self.handle(id, &disk))
    }

    fn open(&self, name: &str) -> io::Result<SimulatedFile> {
        let disk = self.0.lock();
        let id = disk.names.get(name).ok_or_else(|| no_file(name))?;
        Ok(self.handle(*id, &disk))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut disk = self.0.lock();
        if !disk.names.contains_key(name) {
            return Err(no_file(name));
        }
        disk.change_names(NameChange::Removed(name.into()))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut disk = self.0.lock();
        let file = *disk.names.get(from).ok_or_else(|| no_file(from))?;
        disk.change_names(NameChange::Renamed { from: from.into(), to: to.into(), file })
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.0.lock().sync_names()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.0.lock().free_bytes()
    }
}

fn no_file(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("simulated: there is no {name}"))
}

/// An open file of a [`SimulatedDisk`].
#[derive(Debug)]
pub struct SimulatedFile {
    disk: SimulatedDisk,
    id: u64,
    generation: u64,
}

impl SimulatedDisk {
    fn handle(&self, id: u64, disk: &Disk) -> SimulatedFile {
        SimulatedFile { disk: self.clone(), id, generation: disk.generation }
    }
}

impl SimulatedFile {
    fn with<T>(&self, f: impl FnOnce(&mut Disk, u64) -> io::Result<T>) -> io::Result<T> {
        let mut disk = self.disk.0.lock();
        match disk.generation == self.generation {
            true => f(&mut disk, self.id),
            false => Err(io::Error::other("simulated: opened before a crash or restart")),
        }
    }
}

impl LogFile for SimulatedFile {
    fn len(&self) -> io::Result<u64> {
        self.with(|disk, id| Ok(disk.file(id).bytes.len() as u64))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.with(|disk, id| disk.allocate(id, len))
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.with(|disk, id| {
            let bytes = &disk.file(id).bytes;
            let from = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
            let read = buf.len().min(bytes.len() - from);
            buf[..read].copy_from_slice(&bytes[from..from + read]);
            Ok(read)
        })
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.with(|disk, id| disk.write(id, bytes, offset))
    }

    fn sync(&self) -> io::Result<()> {
        self.with(|disk, id| disk.sync(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk_with_file(seed: u64) -> (SimulatedDisk, SimulatedFile) {
        let disk = SimulatedDisk::new(seed, 512);
        let file = disk.create("a").unwrap();
        file.write_at(&[1; 4096], 0).unwrap();
        file.sync().unwrap();
        disk.sync_directory().unwrap();
        (disk, file)
    }

    #[test]
    fn synced_data_survives_a_crash_and_any_part_of_the_rest_can() {
        let mut torn = 0;
        for seed in 0..100 {
            let (disk, file) = disk_with_file(seed);
            file.write_at(&[2; 2048], 1024).unwrap();
            file.write_at(&[2; 1000], 4096).unwrap();
            disk.crash();
            let bytes = disk.contents("a").unwrap();
            assert!(bytes.len() >= 4096 && bytes.len() <= 5096);
            assert!(bytes[..1024].iter().chain(&bytes[3072..4096]).all(|byte| *byte == 1));
            torn += u64::from(bytes[1024..3072].contains(&1) && bytes[1024..3072].contains(&2));
            assert!(file.len().is_err(), "the handle is of another life");
        }
        assert!(torn > 20, "{torn} of 100 were torn");
    }

    #[test]
    fn name_changes_are_durable_only_after_a_directory_sync() {
        let (mut kept, mut lost) = (0, 0);
        for seed in 0..100 {
            let (disk, _) = disk_with_file(seed);
            disk.create("b").unwrap().sync().unwrap();
            disk.remove("a").unwrap();
            disk.crash();
            kept += u64::from(disk.contents("b").is_some());
            lost += u64::from(disk.contents("a").is_none());
        }
        assert!((20..80).contains(&kept) && (20..80).contains(&lost), "{kept} {lost}");
    }

    #[test]
    fn after_a_failed_sync_only_rewritten_data_becomes_durable() {
        let lost = (0..100).filter(|seed| {
            let (disk, file) = disk_with_file(*seed);
            file.write_at(&[2; 1024], 0).unwrap();
            disk.fail_sync_after(0);
            assert!(file.sync().is_err());
            assert_eq!(file.sync().ok(), Some(()), "the second sync lies");
            assert_eq!(disk.contents("a").unwrap()[..1024], [2; 1024]);
            disk.crash();
            disk.contents("a").unwrap()[..1024] != [2; 1024]
        });
        assert!(lost.count() > 20);
        let (disk, file) = disk_with_file(1);
        file.write_at(&[2; 1024], 0).unwrap();
        disk.fail_sync_after(0);
        assert_eq!(disk.take_struck(), Struck::default(), "it is yet to come");
        assert!(file.sync().is_err());
        assert_eq!(disk.take_struck(), Struck { sync: true, ..Struck::default() });
        file.write_at(&[2; 1024], 0).unwrap();
        file.sync().unwrap();
        disk.crash();
        assert_eq!(disk.contents("a").unwrap()[..1024], [2; 1024]);
    }

    #[test]
    fn a_full_disk_and_a_power_failure_fail_the_current_call() {
        let (disk, file) = disk_with_file(3);
        disk.set_space(Some(5000));
        assert_eq!(file.write_at(&[2; 1000], 4096).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(file.len().unwrap(), 5000);
        assert_eq!(file.allocate(9000).unwrap_err().kind(), io::ErrorKind::StorageFull);
        disk.set_space(None);
        file.allocate(9000).unwrap();

        disk.stop_after(1);
        file.sync().unwrap();
        assert!(file.write_at(&[3; 10], 0).is_err());
        assert!(file.sync().is_err() && disk.create("c").is_err());
        disk.crash();
        assert_eq!(disk.open("a").unwrap().len().unwrap(), 9000);
    }

    #[test]
    fn the_same_seed_gives_the_same_disk() {
        let run = |seed| {
            let (disk, file) = disk_with_file(seed);
            file.write_at(&[2; 9000], 700).unwrap();
            disk.crash();
            disk.contents("a")
        };
        assert_eq!(run(5), run(5));
        assert!((0..50).any(|seed| run(seed) != run(5)));
    }

    #[test]
    fn a_small_file_is_the_old_or_the_new_one() {
        for (seed, stop) in (0..200).map(|seed| (seed, seed % 8)) {
            let disk = SimulatedDisk::new(seed, 512);
            disk.write_atomically("small", b"old").unwrap();
            disk.stop_after(stop);
            let done = disk.write_atomically("small", b"newer").is_ok();
            disk.crash();
            let read = disk.read_small("small", 100).unwrap().unwrap();
            assert!(read == b"newer" || read == b"old" && !done, "{read:?}");
            disk.write_atomically("small", b"newest").unwrap();
            assert_eq!(disk.read_small("small", 100).unwrap().as_deref(), Some(&b"newest"[..]));
            assert!(disk.read_small("small", 3).is_err());
            assert_eq!(disk.read_small("none", 3).unwrap(), None);
        }
    }
}
