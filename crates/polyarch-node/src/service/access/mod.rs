//! Users: their authentication, their permissions, and the requests that change them.

pub(super) mod filter;
pub(crate) mod passwords;
pub(crate) mod permissions;
pub(crate) mod principal;
pub(crate) mod tokens;
mod unavailable;

use polyarch_protocol::client::Refusal;
use polyarch_protocol::users::{Secret, UserChange, UserUpdate};

use super::Service;

impl Service {
    /// Replaces the secret of a change with its hash. Also returns the id and the text of a generated token.
    pub(super) async fn user_update(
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
