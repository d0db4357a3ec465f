//! Tests of snapshots, which one node scans and another fetches into a file and merges while its store runs.

mod backup;
mod chains;
mod crashes;
mod file;
pub(crate) mod joins;
mod model;
mod walk;
