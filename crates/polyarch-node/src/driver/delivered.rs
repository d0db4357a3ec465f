//! The file from which a node that restarts without links counts its unsent write sets. It is only a hint.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::Committer;

const FILE: &str = "delivered";
/// After a crash, the write sets of this period can count as unsent.
const INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Delivered {
    path: PathBuf,
    stored: u64,
    checked: Instant,
}

impl Delivered {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self { path: data_dir.join(FILE), stored: 0, checked: Instant::now() }
    }

    /// Without the file, only new write sets count.
    pub(super) fn load(&mut self, committer: &mut Committer) {
        let stored = fs::read_to_string(&self.path).ok().and_then(|text| text.parse().ok());
        self.stored = stored.unwrap_or(u64::MAX);
        committer.replica.restore_delivered(self.stored);
    }

    pub(super) fn tick(&mut self, committer: &Committer) {
        if self.checked.elapsed() >= INTERVAL {
            self.store(committer);
        }
    }

    pub(super) fn store(&mut self, committer: &Committer) {
        self.checked = Instant::now();
        let delivered = committer.replica.delivered();
        if delivered == self.stored || committer.failed || committer.replica.catalog().members().nth(1).is_none() {
            return;
        }
        // In place and with a fixed width, so that neither a crash nor a full disk leaves it empty.
        let file = fs::OpenOptions::new().write(true).create(true).truncate(false).open(&self.path);
        if file.and_then(|mut file| file.write_all(format!("{delivered:020}").as_bytes())).is_ok() {
            self.stored = delivered;
        }
    }
}
