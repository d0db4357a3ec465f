//! The binary from which the rolling upgrades start. `tests/released/README.md` explains how to use one.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::support::{BINARY, Cluster, eventually, finish};

const VARIABLE: &str = "POLYARCH_OLD_BINARY";
/// Several rounds of reports.
const FINISHED_WITHIN: Duration = Duration::from_secs(90);

/// A release's major and minor version.
type Release = (u32, u32);

/// The binary that `POLYARCH_OLD_BINARY` names.
pub(crate) struct OldBinary {
    pub(crate) path: PathBuf,
}

impl OldBinary {
    /// The start of a rolling upgrade.
    pub(crate) fn previous() -> Self {
        Self::of_release((0, 9))
    }

    /// Fails the test unless the variable names a binary of this release.
    pub(crate) fn of_release(release: Release) -> Self {
        let Some(path) = std::env::var_os(VARIABLE).map(PathBuf::from) else {
            panic!("this test needs a released binary in {VARIABLE}; `.ci/long versions` builds and sets it");
        };
        assert_eq!(release_of(&path), release, "{VARIABLE} names another release");
        Self { path }
    }
}

/// Restarts a node with the binary under test.
pub(crate) fn upgrade(cluster: &mut Cluster, server_id: u32) {
    let node = cluster.node(server_id);
    node.stop();
    node.set_binary(Path::new(BINARY));
    node.serve();
}

/// Waits until these nodes have finished the upgrade. It sends no request that could finish it.
#[track_caller]
pub(crate) fn await_finished(cluster: &Cluster, server_ids: &[u32]) {
    eventually("the upgrade to finish", FINISHED_WITHIN, || {
        let is_finished = |id: &u32| cluster.status(*id).is_some_and(|status| status["upgrade_finished"] == true);
        server_ids.iter().all(is_finished).then_some(())
    });
}

fn release_of(binary: &Path) -> Release {
    let mut command = Command::new(binary);
    command.arg("--version");
    let text = finish(command, b"").ok().text();
    let mut numbers = text.trim_start_matches("polyarch ").split('.').map(|number| number.parse().expect(&text));
    numbers.next().zip(numbers.next()).expect(&text)
}
