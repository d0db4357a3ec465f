//! The start of a node whose previous process found its state store damaged and requested a rebuild.

use std::path::Path;

use polyarch_store::{Rebuild, StoreConfig};
use tracing::warn;

use crate::directory::availability_files::AvailabilityFiles;
use crate::directory::markers::discard_confirmation;
use crate::error::StartError;

/// Prepares the rebuild, if one was requested, and returns the damage that caused it.
pub(crate) fn rebuild_if_requested(directory: &Path, config: &StoreConfig) -> Result<Option<String>, StartError> {
    let Some(rebuild) = Rebuild::requested(directory).map_err(StartError::Rebuild)? else { return Ok(None) };
    if rebuild.is_replacement {
        warn!(reason = %rebuild.reason, "replacing this site's copy of the root");
    } else {
        warn!(reason = %rebuild.reason, "setting the damaged state store aside and rebuilding it");
    }
    if rebuild.needs_members {
        discard_confirmation(directory)?;
        AvailabilityFiles::begin_rebuilding(directory, &rebuild.applied)?;
    }
    rebuild.run(directory, config).map_err(StartError::Rebuild)?;
    Ok((!rebuild.is_replacement).then_some(rebuild.reason))
}
