use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use super::StateError;
use super::directory::{caught, suspect};

/// The failures of a state store since it was opened. After a failure it rejects writes, and after a panic also reads.
/// After damage, the next open rejects it.
pub(super) struct Health {
    dir: PathBuf,
    // The first failure: a write, a read or a panic.
    stopped: OnceLock<Stop>,
    // The first failure that was damage.
    damage: OnceLock<String>,
    panicked: AtomicBool,
}

struct Stop {
    cause: String,
    // Whether the disk was full.
    is_full: bool,
}

impl Health {
    /// The health of the state store that is opened in `dir`.
    pub(super) fn of(dir: &Path) -> Self {
        Self {
            dir: dir.to_path_buf(),
            stopped: OnceLock::new(),
            damage: OnceLock::new(),
            panicked: AtomicBool::new(false),
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.stopped.get().is_some()
    }

    pub(super) fn damage(&self) -> Option<String> {
        self.damage.get().cloned()
    }

    /// Checks that the state store can be read.
    pub(super) fn check_read(&self) -> Result<(), StateError> {
        match self.panicked.load(Ordering::Acquire) {
            true => Err(StateError::Panicked("earlier; restart the node".into())),
            false => Ok(()),
        }
    }

    /// Checks that the state store can be written.
    pub(super) fn check_write(&self) -> Result<(), StateError> {
        match self.stopped.get() {
            Some(Stop { cause, is_full: true }) => Err(StateError::StoppedFull(cause.clone())),
            Some(Stop { cause, .. }) => Err(StateError::Stopped(cause.clone())),
            None => Ok(()),
        }
    }

    /// Records a failure. Damage marks the state store for a rebuild.
    pub(super) fn note(&self, error: &StateError) {
        let stop = Stop { cause: error.to_string(), is_full: error.is_full() };
        if self.stopped.set(stop).is_ok() {
            tracing::error!(
                directory = %self.dir.display(),
                %error,
                "the state store failed and accepts no checkpoints until the node restarts; the log has the writes \
                 since the last checkpoint"
            );
        }
        self.panicked.fetch_or(matches!(error, StateError::Panicked(_)), Ordering::AcqRel);
        if error.is_damage() {
            let _ = self.damage.set(error.to_string());
            suspect(&self.dir, &error.to_string());
        }
    }

    /// Closes the backend's handles. A panic of the backend is contained.
    pub(super) fn close<T>(&self, handles: T) {
        let closed = caught(|| {
            drop(handles);
            Ok(())
        });
        if let Err(error) = closed {
            tracing::error!(directory = %self.dir.display(), %error, "cannot close the state store");
        }
    }
}
