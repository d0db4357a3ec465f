//! The resources of the machine that a node runs on: file descriptors, disk space, memory and the log's destination.

pub(crate) mod addresses;
pub(crate) mod descriptors;
#[cfg(target_os = "macos")]
mod macos;
pub(crate) mod memory;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use polyarch_model::api::disk::DiskView;
use polyarch_store::DiskUsage;
use polyarch_store::state::StateBackend;

/// What a node reports about its host.
pub(crate) struct Host {
    pub(crate) data_dir: PathBuf,
    pub(crate) addresses: Arc<addresses::Addresses>,
    pub(crate) backend: StateBackend,
    pub(crate) dropped_log_lines: Option<LineCounter>,
}

/// Returns how many lines the application's logger has dropped.
#[derive(Clone)]
pub(crate) struct LineCounter(pub(crate) Arc<dyn Fn() -> u64 + Send + Sync>);

impl Host {
    /// Measures the data directory. It blocks while it inspects every file.
    pub(crate) fn disk(&self) -> DiskView {
        let (usage, mut view) = (DiskUsage::of(&self.data_dir), DiskView::default());
        // The node may have converted itself.
        view.backend = StateBackend::of_directory(&self.data_dir).ok().flatten().unwrap_or(self.backend).to_string();
        (view.used_bytes, view.free_bytes) = (usage.used_bytes, usage.free_bytes);
        (view.state_bytes, view.log_bytes) = (usage.state_bytes, usage.log_bytes);
        view
    }

    pub(crate) fn dropped_log_lines(&self) -> u64 {
        self.dropped_log_lines.as_ref().map_or(0, |counter| counter.0())
    }
}

impl fmt::Debug for LineCounter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LineCounter").field(&self.0()).finish()
    }
}
