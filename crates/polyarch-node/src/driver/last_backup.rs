//! The last backup that this node sent, and the warning when the log no longer reaches back to it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use polyarch_model::api::event::Event;
use polyarch_store::files::{Directory, Files};
use tracing::debug;

use super::committer::Committer;
use crate::channels::SentBackup;

const FILE: &str = "last-backup.json";
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A file that cannot be read or written costs only the warning.
pub(super) struct LastBackup {
    data_dir: PathBuf,
    /// `None` after the warning.
    sent: Option<SentBackup>,
    checked: Instant,
}

impl LastBackup {
    pub(super) fn open(data_dir: &Path) -> Self {
        let sent = fs::read(data_dir.join(FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { data_dir: data_dir.to_owned(), sent, checked: Instant::now() }
    }

    pub(super) fn set(&mut self, sent: Option<SentBackup>) {
        self.sent = sent;
        if let Err(error) = self.store() {
            debug!(%error, "cannot store the position of the last backup");
        }
    }

    pub(super) fn tick(&mut self, committer: &mut Committer) {
        let Some(sent) = self.sent.as_ref().filter(|_| self.checked.elapsed() >= CHECK_EVERY) else { return };
        self.checked = Instant::now();
        let unlogged = committer.replica.storage().unlogged();
        if !sent.applied.includes_all(&unlogged) {
            committer.events.log(&Event::BackupGap { is_increment: sent.is_increment });
            self.set(None);
        }
    }

    fn store(&self) -> io::Result<()> {
        let files = Directory::existing(&self.data_dir)?;
        match &self.sent {
            Some(sent) => files.write_atomically(FILE, &serde_json::to_vec(sent)?),
            None => files.remove(FILE),
        }
    }
}
