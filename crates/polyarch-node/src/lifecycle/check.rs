//! The checks that a start makes before it opens the data, without starting a node.

use polyarch_store::OpenError;
use polyarch_store::state::{StateBackend, StateError};
use polyarch_transport::Credentials;

use super::init::{NodeIdentity, check_vacant, credentials, identified};
use crate::certificates::expiry_alarms;
use crate::config::gateway::Gateway;
use crate::config::settings::NodeSettings;
use crate::error::StartError;

/// The result of [`check`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Checked {
    /// The node's certificates.
    pub credentials: Credentials,
    /// The owner of the data directory; `None` if the directory is empty or missing.
    pub identity: Option<NodeIdentity>,
    /// The messages of the alarms that the certificates would raise.
    pub warnings: Vec<String>,
}

/// Checks a node's certificates, and that its data directory is empty or belongs to it. Changes nothing, and works while
/// the node runs.
///
/// # Errors
/// The error that a start would return for these files, except that the directory need not be initialized.
pub fn check(settings: &NodeSettings) -> Result<Checked, StartError> {
    let config = &settings.config;
    let (credentials, identity) = match identified(config) {
        Ok((credentials, identity)) => (credentials, Some(identity)),
        Err(StartError::NotFounded { directory }) => {
            check_vacant(&directory)?;
            (credentials(config)?.0, None)
        }
        Err(error) => return Err(error),
    };
    Gateway::ALL.iter().try_for_each(|gateway| gateway.config(settings).certificate().map(drop))?;
    let wanted = config.storage.state_backend;
    if let Ok(Some(found)) = StateBackend::of_directory(&config.data_dir)
        && found != wanted
    {
        return Err(OpenError::State(StateError::OtherBackend { found, wanted }).into());
    }
    let alarms = expiry_alarms(&credentials, settings.certificates.expiry_warning_days);
    let warnings = alarms.map(|alarm| alarm.to_string()).collect();
    Ok(Checked { credentials, identity, warnings })
}
