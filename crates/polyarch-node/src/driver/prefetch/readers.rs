//! The threads that read records ahead of the driver.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{self, JoinHandle};

use polyarch_model::model::keyspace::RecordKey;
use polyarch_store::host::thread_disk_read_bytes;
use tracing::error;

/// They wait for the disk, so their number does not depend on the cores.
const THREADS: usize = 8;
/// A thread that is further behind gets no more keys, because the driver would read those first.
const WAITING_GROUPS_MAX: usize = 1;

/// A drop ends the threads, and waits for their running reads.
#[derive(Default)]
pub(super) struct Readers {
    queues: Vec<SyncSender<Vec<RecordKey>>>,
    threads: Vec<JoinHandle<()>>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    disk_bytes: AtomicU64,
    is_stopping: AtomicBool,
}

impl Readers {
    pub(super) fn start(read: impl Fn(&RecordKey) + Clone + Send + 'static) -> io::Result<Self> {
        let mut readers = Self::default();
        for _ in 0..THREADS {
            let (queue, groups) = mpsc::sync_channel(WAITING_GROUPS_MAX);
            let shared = readers.shared.clone();
            let read = read.clone();
            let work = move || shared.serve(&groups, read);
            readers.threads.push(thread::Builder::new().name("prefetch".to_owned()).spawn(work)?);
            readers.queues.push(queue);
        }
        Ok(readers)
    }

    /// Divides keys among the threads so that the first are read first. It never waits.
    pub(super) fn read(&self, keys: &[RecordKey]) {
        for (first, queue) in self.queues.iter().enumerate().take(keys.len()) {
            // The driver itself reads the keys that do not fit a thread's queue.
            let _ = queue.try_send(keys[first..].iter().step_by(THREADS).cloned().collect());
        }
    }

    /// What the threads have read from disks so far.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.shared.disk_bytes.load(Ordering::Relaxed)
    }
}

impl Shared {
    fn serve(&self, groups: &Receiver<Vec<RecordKey>>, read: impl Fn(&RecordKey)) {
        for keys in groups {
            let before = thread_disk_read_bytes();
            keys.iter().take_while(|_| !self.is_stopping.load(Ordering::Relaxed)).for_each(&read);
            self.disk_bytes.fetch_add(thread_disk_read_bytes().saturating_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for Readers {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.queues.clear();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                error!("a thread that reads ahead panicked");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::time::Duration;

    use polyarch_model::model::keyspace::KeyspaceId;

    use super::*;

    #[test]
    fn each_key_is_read_once_with_all_threads_waiting_together_and_a_drop_releases_the_store() {
        let keys: Vec<_> = (0..2 * THREADS).map(|number| RecordKey::new(KeyspaceId::SYSTEM, &[number as u8])).collect();
        let disk = Arc::new(Barrier::new(THREADS));
        let (sender, finished) = mpsc::channel();
        let readers = Readers::start(move |key: &RecordKey| {
            disk.wait();
            sender.send(key.clone()).unwrap();
        });
        let readers = readers.unwrap();
        readers.read(&keys);
        let mut read: Vec<_> = keys.iter().map(|_| finished.recv_timeout(Duration::from_secs(120)).unwrap()).collect();
        read.sort();
        assert_eq!(read, keys);
        drop(readers);
        assert_eq!(finished.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    }
}
