//! The agreement of the root and the placements to restart their process.
//!
//! All clients have to reconnect after the restart, also those of other placements. If several state stores of the node
//! are damaged, the restart waits until all of them are ready for their rebuild.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tokio::sync::watch;

/// The data directories with a damaged state store, and whether each is ready for a restart. Clones share them.
///
/// A restart waits for all of them, because the memory of one that is not ready may hold its only intact copy.
#[derive(Clone, Default)]
pub(crate) struct RestartVotes(watch::Sender<BTreeMap<PathBuf, bool>>);

impl RestartVotes {
    pub(super) fn cast(&self, directory: &Path, is_ready: bool) {
        self.0.send_if_modified(|votes| votes.insert(directory.to_owned(), is_ready) != Some(is_ready));
    }

    pub(super) fn withdraw(&self, directory: &Path) {
        self.0.send_if_modified(|votes| votes.remove(directory).is_some());
    }

    /// Waits until a state store is damaged, and all that are damaged are ready.
    pub(crate) async fn unanimous(&self) {
        // This holds a sender, so the channel stays open.
        let _ =
            self.0.subscribe().wait_for(|votes| !votes.is_empty() && votes.values().all(|is_ready| *is_ready)).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_restart_waits_for_every_damaged_state_store() {
        let votes = RestartVotes::default();
        let is_due = || votes.unanimous().now_or_never().is_some();
        assert!(!is_due());
        votes.cast(Path::new("root"), false);
        votes.cast(Path::new("eu"), true);
        assert!(!is_due());
        votes.cast(Path::new("root"), true);
        assert!(is_due());
        votes.cast(Path::new("us"), false);
        votes.withdraw(Path::new("us"));
        assert!(is_due());
    }
}
