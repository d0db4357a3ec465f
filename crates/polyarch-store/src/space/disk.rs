//! A file system that the stores of this process share: what they need of it, and its ballast file.
//!
//! The file `ballast` has half of the reserve, and at most 64 MiB. A running node creates it only when less than 32
//! times the reserve is left to spare. A disk that was filled suddenly, or while the node was stopped, may therefore
//! have no ballast.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::files::{Directory, Files, LogFile};

/// The file that holds space for a start and for deletes, in case another process fills the disk.
const BALLAST: &str = "ballast";
/// The ballast repeats after this many bytes. File systems compress in smaller units.
const NOISE_BYTES: usize = 1 << 20;
/// The file that exists once a store keeps the space for a copy of its state store.
const COPY_RESERVED: &str = "copy-reserved";
/// The time between two looks of a delete that waits for space.
const POLL_EVERY: Duration = Duration::from_millis(5);

/// By device. The root and the placements of a node are usually on one.
static SHARED: Mutex<BTreeMap<u64, Weak<Shared>>> = Mutex::new(BTreeMap::new());

/// One store's handle of its file system.
#[derive(Clone)]
pub(crate) struct Disk {
    directory: Directory,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// The free space that the stores need to write all that they have accepted into copies of their state stores.
    needed: Arc<AtomicU64>,
    /// The part of that which writes leave free. It omits the copies that are [waived](super::Space::is_waived).
    required: Arc<AtomicU64>,
    /// The space that running checkpoints are about to use.
    claimed: Arc<AtomicU64>,
    /// The space of unfinished copies. It returns when the copy or its original is removed.
    copied: Arc<AtomicU64>,
    /// Held by a delete that waits for the running claims, so that no other claim follows them.
    turn: Mutex<()>,
    ballast_bytes: AtomicU64,
    /// The directory that has the ballast file. It is locked during a claim.
    ballast: Mutex<Option<Directory>>,
}

/// A part of a sum, which a drop subtracts.
pub(crate) struct Share {
    sum: Arc<AtomicU64>,
    bytes: u64,
}

impl Disk {
    /// The file system of a locked data directory, whose ballast file is removed so that the store can open. `None` if
    /// one of its `parts` is a link to another file system.
    pub(crate) fn open(directory: &Directory, parts: &[&str]) -> Option<Self> {
        let own = device(directory.path())?;
        let mut disks = SHARED.lock();
        let shared = disks.get(&own).and_then(Weak::upgrade).unwrap_or_default();
        disks.insert(own, Arc::downgrade(&shared));
        let disk = Self { directory: directory.clone(), shared };
        disk.disown_ballast();
        // There usually is none.
        let _ = directory.remove(BALLAST);
        let mut devices = parts.iter().filter_map(|name| device(&directory.path().join(name)));
        devices.all(|part| part == own).then_some(disk)
    }

    /// A file system that the other tests of the process do not share.
    #[cfg(test)]
    pub(crate) fn unshared(path: &Path) -> Self {
        Self { directory: Directory::unopened(path), shared: Arc::default() }
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        self.directory.free_bytes().unwrap_or(u64::MAX)
    }

    /// The space that the stores hold and will return: the ballast and the unfinished copies.
    pub(crate) fn returning_bytes(&self) -> u64 {
        self.shared.ballast_bytes.load(Ordering::Relaxed) + self.copied_bytes()
    }

    /// The space of the unfinished copies.
    fn copied_bytes(&self) -> u64 {
        self.shared.copied.load(Ordering::Relaxed)
    }

    /// The space that is free or will return.
    pub(crate) fn available_bytes(&self) -> u64 {
        self.free_bytes().saturating_add(self.returning_bytes())
    }

    pub(crate) fn needed_bytes(&self) -> u64 {
        self.shared.needed.load(Ordering::Relaxed)
    }

    pub(crate) fn required_bytes(&self) -> u64 {
        self.shared.required.load(Ordering::Relaxed)
    }

    pub(crate) fn claimed_bytes(&self) -> u64 {
        self.shared.claimed.load(Ordering::Relaxed)
    }

    /// An empty share of [`Disk::needed_bytes`].
    pub(crate) fn need(&self) -> Share {
        Share::of(&self.shared.needed)
    }

    /// An empty share of [`Disk::required_bytes`].
    pub(crate) fn requirement(&self) -> Share {
        Share::of(&self.shared.required)
    }

    /// Whether this store has ever kept the space for its copy.
    pub(crate) fn is_copy_reserved(&self) -> bool {
        self.directory.path().join(COPY_RESERVED).exists()
    }

    pub(crate) fn mark_copy_reserved(&self) -> io::Result<()> {
        self.directory.write_atomically(COPY_RESERVED, b"")
    }

    /// An empty share of the unfinished copies.
    pub(crate) fn copy(&self) -> Share {
        Share::of(&self.shared.copied)
    }

    /// Keeps other writers of this process from using `bytes`, if `kept_bytes` are free in addition. Removes the ballast
    /// if that is enough. The error is the space that is free and not claimed. The caller must hold no other claim.
    pub(crate) fn claim(&self, bytes: u64, kept_bytes: u64) -> Result<Share, u64> {
        let _turn = self.shared.turn.lock();
        let mut ballast = self.shared.ballast.lock();
        let unclaimed_bytes = || self.free_bytes().saturating_sub(self.claimed_bytes());
        let missing_bytes = (bytes + kept_bytes).saturating_sub(unclaimed_bytes());
        if (1..=self.shared.ballast_bytes.load(Ordering::Relaxed)).contains(&missing_bytes) {
            self.remove_ballast(&mut ballast);
        }
        let free_bytes = unclaimed_bytes();
        if free_bytes < bytes + kept_bytes {
            return Err(free_bytes);
        }
        let mut claim = Share::of(&self.shared.claimed);
        claim.set(bytes);
        Ok(claim)
    }

    /// Repeats `write` until it returns true, or until this process has no more space to return. It goes before all
    /// checkpoints and rewrites that have yet to claim their next step. A rewrite that no longer fits then removes its copy.
    pub(crate) fn write_first(&self, mut write: impl FnMut() -> bool) {
        self.release_ballast();
        while !write() {
            let turn = self.await_claims();
            self.release_ballast();
            let is_copying = self.copied_bytes() > 0;
            if write() || !is_copying {
                return;
            }
            drop(turn);
            thread::sleep(POLL_EVERY);
        }
    }

    /// Waits until nothing is claimed. Further claims wait for the result's drop.
    fn await_claims(&self) -> MutexGuard<'_, ()> {
        let turn = self.shared.turn.lock();
        while self.claimed_bytes() > 0 {
            thread::sleep(POLL_EVERY);
        }
        turn
    }

    /// Creates the ballast file in this store's directory, unless the disk has one or a checkpoint is using the space.
    pub(crate) fn create_ballast(&self, bytes: u64) -> io::Result<()> {
        let mut ballast = self.shared.ballast.lock();
        if ballast.is_some() || self.claimed_bytes() > 0 || self.returning_bytes() > 0 {
            return Ok(());
        }
        let created = self.directory.create(BALLAST).and_then(|file| write_noise(&file, bytes));
        *ballast = Some(self.directory.clone());
        self.shared.ballast_bytes.store(bytes, Ordering::Relaxed);
        created.inspect_err(|_| _ = self.remove_ballast(&mut ballast))
    }

    /// Returns whether there was a ballast file.
    pub(crate) fn release_ballast(&self) -> bool {
        self.remove_ballast(&mut self.shared.ballast.lock())
    }

    /// Leaves a ballast file in this store's directory to the store's next open.
    pub(crate) fn disown_ballast(&self) {
        let mut ballast = self.shared.ballast.lock();
        if ballast.take_if(|owner| owner.path() == self.directory.path()).is_some() {
            self.shared.ballast_bytes.store(0, Ordering::Relaxed);
        }
    }

    fn remove_ballast(&self, ballast: &mut Option<Directory>) -> bool {
        self.shared.ballast_bytes.store(0, Ordering::Relaxed);
        ballast.take().is_some_and(|directory| directory.remove(BALLAST).is_ok())
    }
}

/// The free space of a directory's file system, without what running checkpoints of this process are about to use.
pub fn unclaimed_bytes(directory: &Directory) -> Option<u64> {
    let shared = device(directory.path()).and_then(|device| SHARED.lock().get(&device)?.upgrade());
    let claimed_bytes = shared.map_or(0, |shared| shared.claimed.load(Ordering::Relaxed));
    Some(directory.free_bytes()?.saturating_sub(claimed_bytes))
}

/// The part of [`unclaimed_bytes`] that the stores of this process do not need for copies of their state stores.
pub fn spare_bytes(directory: &Directory) -> Option<u64> {
    let shared = device(directory.path()).and_then(|device| SHARED.lock().get(&device)?.upgrade());
    let needed_bytes = shared.map_or(0, |shared| shared.needed.load(Ordering::Relaxed));
    Some(unclaimed_bytes(directory)?.saturating_sub(needed_bytes))
}

/// Zeros would take no space on a file system that compresses.
fn write_noise(file: &impl LogFile, bytes: u64) -> io::Result<()> {
    let mut noise = vec![0; NOISE_BYTES];
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    for offset in (0..bytes).step_by(NOISE_BYTES) {
        let len = (bytes - offset).min(NOISE_BYTES as u64) as usize;
        file.write_at(&noise[..len], offset)?;
    }
    Ok(())
}

fn device(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|metadata| metadata.dev())
}

impl Share {
    fn of(sum: &Arc<AtomicU64>) -> Self {
        Self { sum: Arc::clone(sum), bytes: 0 }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn set(&mut self, bytes: u64) {
        // The addition wraps, so it also subtracts.
        self.sum.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two stores on a disk that the other tests of the process do not share.
    fn two_stores(directories: &[tempfile::TempDir; 2]) -> [Disk; 2] {
        let shared = Arc::new(Shared::default());
        directories.each_ref().map(|at| Disk { directory: Directory::unopened(at.path()), shared: shared.clone() })
    }

    #[test]
    fn the_needs_of_open_stores_add_up() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [root, placement] = two_stores(&directories);
        let [mut one, mut other] = [root.need(), placement.need()];
        one.set(70);
        other.set(5);
        one.set(30);
        assert_eq!(placement.needed_bytes(), 35);
        drop(other);
        assert_eq!(root.needed_bytes(), 30);
    }

    #[test]
    fn a_delete_waits_for_claims_and_copies_and_for_nothing_else() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [root, placement] = two_stores(&directories);
        root.write_first(|| false);

        let mut copy = placement.copy();
        copy.set(100);
        let claim = placement.claim(100, 0).unwrap();
        let (rejected, rejections) = std::sync::mpsc::channel();
        let mut is_written = false;
        thread::scope(|scope| {
            scope.spawn(|| {
                root.write_first(|| {
                    is_written = root.claimed_bytes() + root.copied_bytes() == 0;
                    rejected.send(()).unwrap();
                    is_written
                });
            });
            // A rewrite that is slower than the delete at each step.
            for share in [claim, copy] {
                rejections.recv_timeout(Duration::from_secs(60)).unwrap();
                drop(share);
            }
        });
        assert!(is_written);
    }

    #[test]
    fn any_store_of_the_disk_removes_the_ballast_when_it_is_short_of_space() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [root, placement] = two_stores(&directories);
        let ballast = directories[0].path().join(BALLAST);
        root.create_ballast(4_096).unwrap();
        let claim = placement.claim(100, 0).unwrap();
        assert!(ballast.exists());
        assert_eq!((root.claimed_bytes(), root.returning_bytes()), (100, 4_096));
        assert!(placement.claim(u64::MAX / 4, 0).is_err());
        assert!(ballast.exists(), "it is too small to help");
        root.shared.ballast_bytes.store(u64::MAX / 4, Ordering::Relaxed);
        assert!(placement.claim(u64::MAX / 4, 0).is_err());
        assert!(!ballast.exists());
        drop(claim);
        assert_eq!((root.claimed_bytes(), root.returning_bytes()), (0, 0));
    }

    #[test]
    fn the_ballast_does_not_compress() {
        let directory = tempfile::tempdir().unwrap();
        Disk::unshared(directory.path()).create_ballast(1_200_000).unwrap();
        let ballast = fs::read(directory.path().join(BALLAST)).unwrap();
        assert_eq!(ballast.len(), 1_200_000);
        for extent in ballast.chunks(128 << 10) {
            assert!(zstd::bulk::compress(extent, 3).unwrap().len() >= extent.len());
        }
    }
}
