//! The authorization of requests, by the client's permissions and the state of the node.

use std::sync::Arc;

use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::controls::Login;
use polyarch_model::api::redis::Commands;
use polyarch_model::api::{Admin, Batch, Read, Refusal, Request, RequestClass, Write};

use super::principal::Principal;
use crate::access::permissions::Permissions;
use crate::access::roles::Verb;
use crate::security::jwt::JWT_NAME_PREFIX;
use crate::service::Service;
use crate::view::availability::Availability;

impl Service {
    /// No grant in a placement helps if the keyspace is in the root.
    #[cold]
    fn naming_the_root(&self, request: &Request, refusal: Refusal) -> Refusal {
        let (Some(placement), Refusal::Forbidden { name, verb, .. }) = (&self.scope.placement, &refusal) else {
            return refusal;
        };
        let keyspace = match request {
            Request::Read(Read::Get { keyspace, .. } | Read::FieldRules { keyspace }) => keyspace,
            Request::Read(Read::Scan(scan)) => &scan.keyspace,
            Request::Read(Read::Query(query)) => &query.keyspace,
            Request::Read(Read::Watch(watch)) => &watch.keyspace,
            Request::Write(Write::Batch(batch)) if let [edit, ..] = batch.edits() => &edit.keyspace,
            _ => return refusal,
        };
        if self.scope.catalog.borrow().keyspace(keyspace).is_some()
            || self.scope.root_catalog.borrow().keyspace(keyspace).is_none()
        {
            return refusal;
        }
        Refusal::Forbidden { name: name.clone(), verb: verb.clone(), placement: Some(placement.to_string()) }
    }

    /// Authorizes a request that bypasses the pipeline.
    pub(super) fn authorize_direct(&self, permissions: &Permissions, request: &Request) -> Result<(), Refusal> {
        self.authorize(permissions, request, request.class())
    }

    /// Authorizes a request of this class.
    pub(crate) fn authorize(
        &self,
        permissions: &Permissions,
        request: &Request,
        class: RequestClass,
    ) -> Result<(), Refusal> {
        if let Request::Write(Write::Batch(batch)) = request
            && batch.commit().is_some_and(Commit::restores)
        {
            permissions.require_role(Verb::Administer)?;
        }
        self.check_available(permissions, class)?;
        permissions.check(request, class).map_err(|refusal| self.naming_the_root(request, refusal))?;
        match (request, &self.scope.placement) {
            (Request::Admin(Admin::Command { command, .. }), Some(placement)) if self.needs_root(command) => {
                Err(Refusal::Placement(format!(
                    "this request concerns the whole cluster, so send it to the root and not to placement `{placement}`"
                )))
            }
            _ => Ok(()),
        }
    }

    /// [`authorize`](Self::authorize) for Redis commands that their sender keeps.
    pub(crate) fn authorize_commands(
        &self,
        permissions: &Permissions,
        commands: &Commands,
        class: RequestClass,
    ) -> Result<(), Refusal> {
        self.check_available(permissions, class)?;
        permissions.check_commands(commands, class)
    }

    /// A placement must not finish the upgrade before the root, because only the root has the reports of all machines.
    fn needs_root(&self, command: &Command) -> bool {
        let is_root_finished = || self.scope.root_catalog.borrow().schema().is_upgrade_finished();
        command.needs_root() || (matches!(command, Command::FinishUpgrade { .. }) && !is_root_finished())
    }

    /// While the node serves no data, its users are incomplete or outdated too, so only the roles from its configuration
    /// apply.
    fn check_available(&self, permissions: &Permissions, class: RequestClass) -> Result<(), Refusal> {
        let Some(refusal) = self.view.availability.get().refusal() else { return Ok(()) };
        if class.needs_no_data && permissions.listed >= Some(class.verb) { Ok(()) } else { Err(refusal) }
    }

    /// Authorizes a backup. That of a loading node would be incomplete. That of a removed node can rescue its writes.
    pub(crate) fn authorize_backup(&self, permissions: &Permissions) -> Result<(), Refusal> {
        let availability = self.view.availability.get();
        match availability.refusal() {
            Some(refusal) if availability == Availability::Loading => Err(refusal),
            Some(refusal) if permissions.listed < Some(Verb::Administer) => Err(refusal),
            _ => permissions.require_role(Verb::Administer),
        }
    }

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
