//! The thread that runs the scans of the sweeper, of eviction and of quiesce proofs, one at a time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use polyarch_model::model::keyspace::RecordKey;
use polyarch_protocol::{BackgroundScan, Input};
use polyarch_store::state::ScanRange;
use tracing::{error, warn};

use super::committer::Committer;

/// The thread, once there has been a scan.
#[derive(Default)]
pub(super) struct BackgroundScans {
    worker: Option<(mpsc::Sender<BackgroundScan>, JoinHandle<()>)>,
    is_stopping: Arc<AtomicBool>,
}

impl BackgroundScans {
    /// Queues a scan. The replica limits how many it requests.
    pub(super) fn run(&mut self, committer: &mut Committer, scan: BackgroundScan) {
        if self.worker.is_none() {
            self.worker =
                self.start(committer).inspect_err(|cause| warn!(%cause, "cannot start a thread for scans")).ok();
        }
        let unsent = match &self.worker {
            Some((scans, _)) => scans.send(scan).err().map(|unsent| unsent.0),
            None => Some(scan),
        };
        if let Some(scan) = unsent {
            committer.handle(Input::Scanned(scan.run(|_, _| None, |_| None)));
        }
    }

    fn start(&self, committer: &Committer) -> std::io::Result<(mpsc::Sender<BackgroundScan>, JoinHandle<()>)> {
        let (view, inbox, is_stopping) = (committer.view.clone(), committer.inbox.clone(), self.is_stopping.clone());
        let (sender, scans) = mpsc::channel::<BackgroundScan>();
        let work = move || {
            for scan in scans {
                let read = |after: &RecordKey, budget| {
                    let range = ScanRange::prefix(scan.keyspace(), b"").after(after.clone());
                    let page = (!is_stopping.load(Ordering::Relaxed)).then(|| view.records.scan(&range, budget))?;
                    page.inspect_err(|error| warn!(%error, keyspace = %scan.keyspace(), "cannot scan a keyspace")).ok()
                };
                let get = |key: &RecordKey| {
                    let record = view.records.get(key);
                    record.inspect_err(|error| warn!(%error, keyspace = %scan.keyspace(), "cannot read a record")).ok()
                };
                let scanned = scan.run(read, get);
                // The driver may have stopped.
                let _ = inbox.send(Input::Scanned(scanned).into());
            }
        };
        Ok((sender, std::thread::Builder::new().name("scans".to_owned()).spawn(work)?))
    }

    /// Ends the thread and waits for it, because it keeps the state store open.
    pub(super) fn stop(self) {
        let Some((scans, thread)) = self.worker else { return };
        self.is_stopping.store(true, Ordering::Relaxed);
        drop(scans);
        if thread.join().is_err() {
            error!("the thread for scans panicked");
        }
    }
}
