//! The replacement of a restricted site's root, which has write sets that the hubs have lost.
//!
//! The site keeps working until a hub's snapshot is on its disk, and then restarts. Its placements are not touched.

use std::path::PathBuf;

use polyarch_crdt::AppliedSet;
use polyarch_protocol::peer::ClusterId;
use polyarch_store::Rebuild;
use tracing::{error, warn};

use super::replacement::Replacement;
use crate::driver::committer::Committer;
use crate::driver::links::LinkTable;

const REASON: &str = "the hubs have lost writes of the root that this restricted site has, as after their restore";

/// The progress of a replacement.
pub(super) struct RootReload {
    directory: PathBuf,
    floor_bytes: u64,
    snapshot: Replacement,
    is_logged: bool,
    is_requested: bool,
}

impl RootReload {
    pub(super) fn new(directory: PathBuf, cluster_id: ClusterId, floor_bytes: u64) -> Self {
        Self { directory, floor_bytes, snapshot: Replacement::new(cluster_id), is_logged: false, is_requested: false }
    }

    /// Returns whether the next start replaces the root.
    pub(super) fn advance(&mut self, committer: &Committer, links: &LinkTable) -> bool {
        if self.is_requested {
            return true;
        }
        if !committer.replica.is_ahead_of_hubs(committer.now()) {
            self.discard();
            return false;
        }
        if !std::mem::replace(&mut self.is_logged, true) {
            warn!("{REASON}; fetching their copy");
        }
        if !self.snapshot.has_all(&AppliedSet::new()) {
            self.snapshot.fetch(&self.directory, self.floor_bytes, &links.established(&committer.replica));
            return false;
        }
        let applied = self.snapshot.applied().unwrap_or_default();
        match Rebuild::replacement(REASON.to_owned(), applied).request(&self.directory) {
            Ok(()) => self.is_requested = true,
            Err(error) => error!(%error, "cannot store the request to replace the root; retrying"),
        }
        self.is_requested
    }

    /// Removes what was fetched, which a rebuild would take for its own snapshot.
    pub(super) fn discard(&mut self) {
        if std::mem::take(&mut self.is_logged) {
            self.snapshot.discard();
        }
    }

    pub(super) fn stop(&mut self) {
        self.snapshot.stop();
    }
}
