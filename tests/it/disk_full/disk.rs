use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;

use super::namespace::{mount_tmpfs, unmount};
use crate::support::{Cluster, ClusterNode, eventually};

/// The sizes of ballast writes. Each size is repeated until it no longer fits.
const PIECES: [usize; 3] = [64 << 10, 4 << 10, 1];
const IDLE_WITHIN: Duration = Duration::from_secs(120);

/// A node's own small disk, with a ballast file that consumes its space. Dropping it unmounts lazily, so processes that
/// still use the disk keep it.
pub(crate) struct SmallDisk {
    mounted_at: PathBuf,
    ballast: PathBuf,
}

impl SmallDisk {
    /// Puts the data directory of an uninitialized node on an empty disk of `mib` MiB.
    pub(crate) fn under(cluster: &mut Cluster, server_id: u32, mib: u64) -> Self {
        let mounted_at = cluster.directory().join(format!("disk-{server_id}"));
        let data = cluster.node(server_id).data_dir();
        fs::create_dir(&mounted_at).expect("a mount point");
        mount_tmpfs(mib, &mounted_at);
        fs::create_dir(mounted_at.join("data")).expect("there is room");
        fs::create_dir_all(data.parent().expect("it lies in the cluster's directory")).expect("there is room");
        symlink(mounted_at.join("data"), data).expect("the data directory is not there yet");
        Self { ballast: mounted_at.join("ballast"), mounted_at }
    }

    /// Adds `mib` MiB of ballast.
    pub(crate) fn take(&self, mib: usize) {
        let mut ballast = self.open();
        (0..mib).for_each(|_| ballast.write_all(&vec![b'b'; 1 << 20]).expect("there is room"));
    }

    /// Fills the disk, and then frees `bytes` bytes.
    pub(crate) fn fill_leaving(&self, bytes: u64) {
        let mut ballast = self.open();
        for piece in PIECES {
            let piece = vec![b'b'; piece];
            loop {
                match ballast.write(&piece) {
                    Ok(_) => {}
                    Err(error) if error.kind() == ErrorKind::StorageFull => break,
                    Err(error) => panic!("the ballast: {error}"),
                }
            }
        }
        let taken = ballast.metadata().expect("it is open").len();
        ballast.set_len(taken.saturating_sub(bytes)).expect("a file can be cut");
    }

    /// Like `fill_leaving`, at a moment when the node holds its own ballast file and writes no checkpoint. A checkpoint
    /// can release that file, and fails if its space is taken.
    pub(crate) fn fill_beside_idle(&self, node: &ClusterNode, ballast_mib: u64, bytes: u64) {
        let ballast = node.data_dir().join("ballast");
        eventually("the node's ballast", IDLE_WITHIN, || {
            node.pause();
            let has_ballast = ballast.metadata().is_ok_and(|metadata| metadata.len() == ballast_mib << 20);
            let is_idle = has_ballast && !is_checkpointing(node);
            if is_idle {
                self.fill_leaving(bytes);
            }
            node.signal("CONT");
            is_idle.then_some(())
        });
    }

    /// Removes all ballast.
    pub(crate) fn remove_ballast(&self) {
        fs::remove_file(&self.ballast).expect("there is ballast");
    }

    fn open(&self) -> File {
        File::options().create(true).append(true).open(&self.ballast).expect("the ballast can be opened")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount(&self.mounted_at);
    }
}

fn is_checkpointing(node: &ClusterNode) -> bool {
    let pid = node.pid().expect("the node runs");
    let mut threads = fs::read_dir(format!("/proc/{pid}/task")).expect("a process has threads").flatten();
    threads.any(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.trim() == "checkpoint"))
}
