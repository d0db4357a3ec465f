//! The login as which an administrator tries a write.

use std::sync::Arc;

use polyarch_protocol::client::Refusal;
use polyarch_protocol::commit::Commit;
use polyarch_protocol::controls::Login;

use super::principal::Principal;
use crate::request::Batch;
use crate::security::jwt::JWT_NAME_PREFIX;
use crate::service::Service;
use crate::service::authorize::Verb;

impl Service {
    /// Checks the grants of a user or a certificate, and adds its groups and role. Those of a JWT depend on its claims.
    pub(crate) fn complete_login(&self, login: &mut Login, commit: &Commit) -> Result<(), Refusal> {
        if login.name.starts_with(JWT_NAME_PREFIX) {
            return Ok(());
        }
        let client = Arc::new(self.scope.clients.unconnected(&login.name));
        let permissions = Principal::trusted(client, self).permissions();
        if permissions.listed.is_none() && self.view.published().catalog.users().get(&login.name).is_none() {
            return Err(Refusal::NoSuchUser(login.name.chars().take(128).collect()));
        }
        if !permissions.has(Verb::Write) {
            permissions.check_batch(&Batch::of_commit(Box::new(commit.clone()), None))?;
        }
        login.groups.extend_from_slice(permissions.groups());
        login.is_admin = permissions.login().is_admin;
        Ok(())
    }
}
