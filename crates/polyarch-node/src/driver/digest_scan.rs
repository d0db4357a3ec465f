//! The background read of all records for a comparison of digests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use polyarch_model::replication::digest_diff::BucketsWanted;
use polyarch_protocol::Input;
use tracing::{error, warn};

use super::committer::Committer;
use crate::view::buckets::keys_of;

/// The last scan's thread, and the flag that stops it.
#[derive(Default)]
pub(super) struct DigestScan {
    scanning: Option<(JoinHandle<()>, Arc<AtomicBool>)>,
}

impl DigestScan {
    /// Reads the buckets for a digest comparison. It uses its own thread, because it reads all records.
    pub(super) fn scan_buckets(&mut self, committer: &mut Committer, wanted: BucketsWanted) {
        let (view, inbox, stop) = (committer.view.clone(), committer.inbox.clone(), Arc::new(AtomicBool::new(false)));
        let stopped = stop.clone();
        let run = move || {
            // The driver may have stopped.
            let _ = inbox.send(Input::BucketsScanned(keys_of(&view, wanted, &stopped)).into());
        };
        match std::thread::Builder::new().name("digest-scan".to_owned()).spawn(run) {
            Ok(thread) => self.scanning = Some((thread, stop)),
            Err(cause) => {
                warn!(%cause, "cannot start a thread to compare records with a member");
                committer.handle(Input::BucketsScanned(None));
            }
        }
    }

    /// Stops the scan and waits for it, because it keeps the state store open.
    pub(super) fn stop(self) {
        let Some((thread, stop)) = self.scanning else { return };
        stop.store(true, Ordering::Relaxed);
        if thread.join().is_err() {
            error!("the thread that read records for a comparison panicked");
        }
    }
}
