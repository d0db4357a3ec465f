//! Offline conversion of a node's state store to another backend.

use polyarch_store::state::StateBackend;
use polyarch_store::{ConvertError, ConvertProgress, Converted};

use crate::config::NodeConfig;
use crate::config::derived::store_config;
use crate::error::StartError;
use crate::host::descriptors;
use crate::lifecycle::init::identified;

/// Why a node's state store was not converted. The data directory stays usable.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConvertDataError {
    /// The configuration, the certificate, the data directory or the host would not let the node start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The conversion failed or was stopped.
    #[error(transparent)]
    Convert(#[from] ConvertError),
}

/// Converts the state store of a stopped node in place: see [`polyarch_store::convert()`].
///
/// # Errors
/// See [`ConvertDataError`].
pub fn convert(
    config: &NodeConfig,
    to: StateBackend,
    may_continue: impl FnMut(ConvertProgress) -> bool,
) -> Result<Converted, ConvertDataError> {
    descriptors::ensure_enough()?;
    identified(config)?;
    Ok(polyarch_store::convert(&config.data_dir, &store_config(config).state, to, may_continue)?)
}
