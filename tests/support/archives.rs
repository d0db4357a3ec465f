//! The archives in `tests/released/fixtures`.

use std::fs::File;

use flate2::read::GzDecoder;
use tempfile::TempDir;

/// Unpacks an archive of a release into a new temporary directory.
pub(crate) fn unpack_released(version: &str, name: &str) -> TempDir {
    let directory = TempDir::with_prefix("polyarch-test-").expect("a temporary directory can be made");
    let path = format!("{}/tests/released/fixtures/{version}/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(&path).expect(&path)));
    archive.unpack(directory.path()).expect(&path);
    directory
}
