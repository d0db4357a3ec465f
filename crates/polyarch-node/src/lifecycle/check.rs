//! The checks that a start makes before it opens the data, without starting a node.

use polyarch_store::OpenError;
use polyarch_store::state::{StateBackend, StateError};
use polyarch_transport::Credentials;

use super::admin_password::admin_password;
use super::bootstrap::NO_FOUNDER;
use super::init::{check_vacant, credentials, identified};
use crate::config::gateway::Gateway;
use crate::config::settings::NodeSettings;
use crate::directory::identity::NodeIdentity;
use crate::error::StartError;
use crate::security::certificates::{expiry_alarms, gateway_expiry_alarm};
use crate::security::jwt::Verifier;

/// The result of [`check`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Checked {
    /// The node's certificates.
    pub credentials: Credentials,
    /// The owner of the data directory; `None` if the directory is empty or missing.
    pub identity: Option<NodeIdentity>,
    /// The messages of the alarms that the certificates would raise, and of what would keep a new cluster from being
    /// created.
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
    let warning_days = settings.certificates.expiry_warning_days;
    let mut alarms: Vec<_> = expiry_alarms(&credentials, warning_days).collect();
    for gateway in Gateway::ALL {
        let certificate = gateway.config(settings).certificate()?;
        alarms.extend(certificate.and_then(|own| gateway_expiry_alarm(*gateway, own.not_after(), warning_days)));
    }
    Verifier::load(&settings.http)?;
    let wanted = config.storage.state_backend;
    if let Ok(Some(found)) = StateBackend::of_directory(&config.data_dir)
        && found != wanted
    {
        return Err(OpenError::State(StateError::OtherBackend { found, wanted }).into());
    }
    let mut warnings: Vec<_> = alarms.iter().map(ToString::to_string).collect();
    // Not an error, because a founder with an empty directory may only have to join.
    if identity.is_none() && settings.bootstrap.founder == credentials.identity().server_id() {
        warnings.extend(admin_password(&settings.bootstrap).err().map(|error| error.to_string()));
    }
    if identity.is_none() && settings.bootstrap.founder.is_none() {
        warnings.push(NO_FOUNDER.to_owned());
    }
    Ok(Checked { credentials, identity, warnings })
}
