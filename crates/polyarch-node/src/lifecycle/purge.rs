//! Offline removal of deleted and replaced values from a node's data directory.

use polyarch_certify::VoterConfig;
use polyarch_store::{ConvertProgress, DirectoryLock, OpenError, PurgeError, Purged};

use crate::config::NodeConfig;
use crate::config::derived::store_config;
use crate::directory::raft_log::{RAFT_DIRECTORY, purge_raft_log};
use crate::error::StartError;
use crate::host::descriptors;
use crate::lifecycle::init::identified;
use crate::random::random_u64;
use crate::security::audit::AuditTrail;

/// Why a node's data directory was not purged completely. It stays usable.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PurgeDataError {
    /// The configuration, the certificate, the data directory or the host would not let the node start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The purge failed or was stopped.
    #[error(transparent)]
    Purge(#[from] PurgeError),
}

/// Leaves only the current values in the data directory of a stopped node, or of one of its placements. It deletes the
/// log, the resolved conflicts and the applied part of the Raft log, and rewrites the state store. `may_continue` is
/// called regularly, and stops the purge by returning false.
///
/// # Errors
/// See [`PurgeDataError`].
pub fn purge(
    config: &NodeConfig,
    may_continue: &mut dyn FnMut(ConvertProgress) -> bool,
) -> Result<Purged, PurgeDataError> {
    descriptors::ensure_enough()?;
    let (_, identity) = identified(config)?;
    let directory = &config.data_dir;
    let purged = polyarch_store::purge(directory, &store_config(config), may_continue)?;
    let _lock = DirectoryLock::acquire(directory).map_err(|error| PurgeError::Open(OpenError::from(error)))?;
    let voter = VoterConfig::new(identity.server_id, random_u64());
    purge_raft_log(directory, &voter, &purged.applied)
        .map_err(|source| PurgeError::Io { path: directory.join(RAFT_DIRECTORY), source })?;
    AuditTrail::record_offline(directory, "storage-purge", String::new());
    Ok(purged)
}
