//! Offline repair of a node's data directory.

use std::io;

use polyarch_crdt::Dot;
use polyarch_model::model::write_set::{WriteSet, WriteSetError};
use polyarch_model::storage::{LogPosition, LogReadError};
use polyarch_store::log::LogError;
use polyarch_store::{
    DirectoryLock, DiskStore, LeftOut, OpenError, Parting, Rebuild, RepairError, RepairReport, Salvage, VerifyConfig,
    VerifyError, VerifyReport, verify,
};

use crate::config::NodeConfig;
use crate::config::derived::store_config;
use crate::directory::availability_files::AvailabilityFiles;
use crate::error::StartError;
use crate::host::descriptors;
use crate::lifecycle::init::identified;

/// Bytes of write sets that are read at a time.
const BATCH_BYTES: usize = 1 << 20;

/// Why a data directory was not repaired, or its salvage was not abandoned.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepairDataError {
    /// The configuration, the certificate and the data directory do not match.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The directory could not be verified.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// The repair failed.
    #[error(transparent)]
    Repair(#[from] RepairError),
    /// The data cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The salvage cannot be opened.
    #[error("cannot read the recovered write sets: {0}")]
    Salvage(#[from] LogError),
    /// The salvage cannot be read.
    #[error("cannot read the recovered write sets: {0}")]
    SalvageRead(#[from] LogReadError),
    /// A write set can be applied now, so the node has not yet checked whether other members have the missing
    /// dependencies.
    #[error(
        "{0} is waiting but can be applied now; start the node, and use --abandon only after an alarm reports that \
         no linked member has the missing dependencies"
    )]
    Due(Dot),
    /// A write set in the salvage has a newer version.
    #[error("a recovered write set cannot be read, so none was abandoned: {0}")]
    WriteSet(#[from] WriteSetError),
    /// The caller could not store the write sets. The salvage is kept.
    #[error("cannot write the abandoned write sets: {0}")]
    LeftOut(io::Error),
    /// The caller stored the write sets, but the salvage cannot be removed and is kept.
    #[error("cannot remove the abandoned write sets: {0}")]
    Remove(io::Error),
}

/// Verifies a node's data directory, and that it belongs to the node.
///
/// # Errors
/// When the directory could not be verified, or belongs to another node. All other problems are in the report.
pub fn survey(config: &NodeConfig) -> Result<VerifyReport, RepairDataError> {
    descriptors::ensure_enough()?;
    identified(config)?;
    // A directory that cannot be written is why the node does not start, and a repair would fail too.
    drop(DirectoryLock::acquire(&config.data_dir).map_err(VerifyError::from)?);
    let mut verification = VerifyConfig::default();
    verification.state.open_timeout = store_config(config).state.open_timeout;
    Ok(verify(&config.data_dir, &verification)?)
}

/// Repairs the data directory of a node, or chooses one side of a fork: see [`polyarch_store::repair()`].
///
/// # Errors
/// See [`RepairDataError`].
pub fn repair(
    config: &NodeConfig,
    parting: Option<Parting<'_>>,
    may_continue: impl FnMut(u64) -> bool,
) -> Result<RepairReport, RepairDataError> {
    descriptors::ensure_enough()?;
    identified(config)?;
    crate::directory::markers::discard_confirmation(&config.data_dir)?;
    // Such a request relies on the log that the repair replaces.
    Rebuild::withdraw(&config.data_dir).map_err(|source| RepairError::Io { path: config.data_dir.clone(), source })?;
    Ok(polyarch_store::repair(&config.data_dir, &store_config(config), parting, may_continue)?)
}

/// Finishes a repair that was interrupted after it had written all its data; `None` if there is no such repair.
///
/// # Errors
/// See [`RepairDataError`].
pub fn resume_repair(config: &NodeConfig) -> Result<Option<RepairReport>, RepairDataError> {
    identified(config)?;
    Ok(polyarch_store::resume_repair(&config.data_dir, &store_config(config))?)
}

/// Passes the unapplied write sets of the salvage to `left_out` and removes them, because no member has their
/// dependencies. Returns their number, or `None` if there is no salvage.
///
/// # Errors
/// See [`RepairDataError`].
pub fn abandon_salvage(config: &NodeConfig, left_out: &mut dyn LeftOut) -> Result<Option<u64>, RepairDataError> {
    identified(config)?;
    let (_store, frontier, _) = DiskStore::open_directory(&config.data_dir, &store_config(config))?;
    let Some(salvage) = Salvage::open(&config.data_dir)? else { return Ok(None) };
    let (mut at, mut given) = (LogPosition::default(), 0);
    loop {
        let (write_sets, next) = salvage.read(at, BATCH_BYTES)?;
        if write_sets.is_empty() {
            break;
        }
        at = next;
        for bytes in write_sets {
            let write_set = WriteSet::decode(&bytes)?;
            let applied = frontier.heads.applied();
            let is_next = write_set.dot.seq == applied.seq(write_set.dot.origin) + 1;
            if is_next && applied.includes_all(write_set.dependencies.applied()) {
                return Err(RepairDataError::Due(write_set.dot));
            }
            if !applied.includes(write_set.dot) {
                left_out.take(&write_set).map_err(RepairDataError::LeftOut)?;
                given += 1;
            }
        }
    }
    left_out.sync().map_err(RepairDataError::LeftOut)?;
    AvailabilityFiles::forget_former_applied(&config.data_dir)?;
    salvage.remove().map_err(RepairDataError::Remove)?;
    Ok(Some(given))
}
