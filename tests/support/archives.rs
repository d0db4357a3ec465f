//! The archives in `tests/released/fixtures`.

use std::fs::{self, File};
use std::path::Path;

use flate2::read::GzDecoder;
use tempfile::TempDir;

use super::Cluster;

/// Unpacks an archive of a release into a new temporary directory.
pub(crate) fn unpack_released(version: &str, name: &str) -> TempDir {
    let directory = TempDir::with_prefix("polyarch-test-").expect("a temporary directory can be made");
    let path = format!("{}/tests/released/fixtures/{version}/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(&path).expect(&path)));
    archive.unpack(directory.path()).expect(&path);
    directory
}

/// Returns a stopped cluster whose node is the hub of an unpacked `sites.tar.gz`, with the fixture's CA.
pub(crate) fn install_released_hub(fixture: &Path) -> Cluster {
    let mut cluster = Cluster::prepare(1);
    for name in ["ca.pem", "ca.key", "node-1.pem", "node-1.key", "client-admin.pem", "client-admin.key"] {
        fs::copy(fixture.join("certs").join(name), cluster.directory().join(name)).expect(name);
    }
    let hub = cluster.node(1);
    fs::create_dir_all(hub.data_dir()).expect("a directory can be made");
    fs::rename(fixture.join("data"), hub.data_dir()).expect("the data directory can be moved");
    // The mirror's cursor needs the fixture's log, however old it is.
    hub.set_environment("POLYARCH_STORAGE_LOG_RETENTION", "all");
    cluster
}
