//! The file with the password of a new cluster's first administrator.

use polyarch_model::api::users::Secret;

use crate::access::passwords;
use crate::config::bootstrap::BootstrapConfig;
use crate::error::StartError;

const PASSWORD_FILE_BYTES_MAX: u64 = 4 << 10;

/// Reads the administrator's password. An error omits the path, which may be the password by mistake.
pub(super) fn admin_password(config: &BootstrapConfig) -> Result<Option<Secret>, StartError> {
    let Some(file) = &config.admin_password_file else { return Ok(None) };
    let invalid = |problem: String| StartError::AdminPassword { problem };
    let text = polyarch_toml::read(file, PASSWORD_FILE_BYTES_MAX).map_err(|error| invalid(error.to_string()))?;
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    let line = lines.next().unwrap_or_default();
    if lines.next().is_some() {
        return Err(invalid("it has more than one line".to_owned()));
    }
    if line != line.trim() || line.contains(char::is_control) {
        return Err(invalid("the password begins or ends with a space, or has a control character".to_owned()));
    }
    let password = Secret::from(line);
    match passwords::problem(&password) {
        Some(problem) => Err(invalid(problem)),
        None => Ok(Some(password)),
    }
}
