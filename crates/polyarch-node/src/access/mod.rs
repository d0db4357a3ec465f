//! Clients: their authentication, their permissions, their shares of the node, and the requests that change users.

pub(crate) mod admission;
pub(crate) mod credential;
pub(crate) mod cursors;
mod events;
mod filter;
pub(crate) mod passwords;
pub(crate) mod permissions;
pub(crate) mod roles;
pub(crate) mod tokens;
pub(crate) mod usage;

use std::sync::Arc;

use polyarch_model::api::Refusal;
use polyarch_model::api::users::{Secret, UserChange, UserUpdate};

use crate::security::audit::AuditTrail;
use crate::security::certificates::Certificates;

/// The service's credentials, and its audit trail.
pub(crate) struct AccessControl {
    pub(crate) passwords: Arc<passwords::Passwords>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) audit: Arc<AuditTrail>,
}

impl AccessControl {
    /// Replaces the secret of a change with its hash. Also returns the id and the text of a generated token.
    pub(crate) async fn user_update(
        &self,
        change: UserChange,
    ) -> Result<(UserUpdate, Option<(String, Secret)>), Refusal> {
        Ok(match change {
            UserChange::CreateToken { label } => {
                let (token, secret) = tokens::generate(label);
                let id = token.id();
                (UserUpdate::Token(token), Some((id, secret)))
            }
            UserChange::SetPassword(Some(password)) => {
                (UserUpdate::Password(self.passwords.hash(password).await?), None)
            }
            change => (UserUpdate::Change(change), None),
        })
    }
}
