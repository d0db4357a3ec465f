//! The settings with which a node creates its cluster: `[bootstrap]`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use polyarch_protocol::certification::VOTERS_MAX;
use polyarch_protocol::users::{ANONYMOUS, Secret};
use polyarch_transport::ClientName;
use serde::Deserialize;

use crate::error::StartError;
use crate::service::access::passwords;

const PASSWORD_FILE_BYTES_MAX: u64 = 4 << 10;

/// `[bootstrap]`: how [`bootstrap`](crate::bootstrap) creates a cluster. It has no effect on an existing cluster.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct BootstrapConfig {
    /// The server id of the only node that may create the cluster. Default: none, so every node joins.
    pub founder: Option<u32>,
    /// The server ids of the first voters. Default: none.
    pub voters: Vec<u32>,
    /// The name of the first administrator. Default `"admin"`.
    pub admin_user: String,
    /// The file with the password of the first administrator. Default: none, so no user is created.
    pub admin_password_file: Option<PathBuf>,
}

impl Default for BootstrapConfig {
    fn default() -> Self {
        Self { founder: None, voters: Vec::new(), admin_user: "admin".to_owned(), admin_password_file: None }
    }
}

impl BootstrapConfig {
    /// The first setting with an invalid value, and a description of the problem.
    pub(super) fn problem(&self) -> Option<(&'static str, String)> {
        if self.founder == Some(0) {
            return Some(("bootstrap.founder", "is 0, but server ids start at 1".to_owned()));
        }
        let voters: BTreeSet<_> = self.voters.iter().collect();
        if voters.len() != self.voters.len() || voters.len() > VOTERS_MAX || voters.contains(&0) {
            return Some(("bootstrap.voters", format!("must be at most {VOTERS_MAX} different server ids")));
        }
        if self.admin_user.parse::<ClientName>().is_err() || self.admin_user == ANONYMOUS {
            let problem = format!("must be a user name: 1 to 63 characters of a-z0-9._-, and not `{ANONYMOUS}`");
            return Some(("bootstrap.admin_user", problem));
        }
        None
    }

    /// Reads the administrator's password. An error omits the path, which may be the password by mistake.
    pub(crate) fn admin_password(&self) -> Result<Option<Secret>, StartError> {
        let Some(file) = &self.admin_password_file else { return Ok(None) };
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
}
