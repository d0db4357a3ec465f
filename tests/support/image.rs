//! Disk images of nodes.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::ClusterNode;

impl ClusterNode {
    /// Stops the node and copies its data directory.
    pub(crate) fn stop_and_take_image(&mut self) -> PathBuf {
        self.stop();
        let image = self.directory.join(format!("image-of-{}", self.server_id));
        copy(&self.data_dir(), &image);
        image
    }

    /// Replaces the data directory. The node must not be running.
    pub(crate) fn restore_image(&self, image: &Path) {
        std::fs::remove_dir_all(self.data_dir()).expect("the data directory can be removed");
        copy(image, &self.data_dir());
    }
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().expect("every Unix has cp");
    assert!(copied.success(), "cp -a {} {}", from.display(), to.display());
}
