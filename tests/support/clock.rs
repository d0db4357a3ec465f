//! Wall clocks with an offset.

use std::fs;
use std::path::PathBuf;

use super::Cluster;

/// The wall clock of one node's processes, controlled through libfaketime.
pub(crate) struct Clock(PathBuf);

impl Clock {
    /// Controls a node's clock from its next start on. The initial offset is zero.
    pub(crate) fn of(cluster: &mut Cluster, server_id: u32, library: &str) -> Self {
        let clock = Self(cluster.directory().join(format!("clock-{server_id}")));
        clock.set_ahead(0);
        let node = cluster.node(server_id);
        node.set_environment("LD_PRELOAD", library);
        node.set_environment("FAKETIME_TIMESTAMP_FILE", clock.0.to_str().expect("test paths are text"));
        node.set_environment("FAKETIME_CACHE_DURATION", "1");
        // Timeouts use the monotonic clock.
        node.set_environment("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        clock
    }

    /// Sets the offset, which may be negative. The file is replaced atomically, because it can be read at any time.
    pub(crate) fn set_ahead(&self, seconds: i64) {
        let next = self.0.with_extension("next");
        fs::write(&next, format!("{seconds:+}\n")).expect("the file can be written");
        fs::rename(next, &self.0).expect("the file can be replaced");
    }
}
