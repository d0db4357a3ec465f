//! The requests that a node accepts while it serves no data.

use polyarch_protocol::admin::Command;
use polyarch_protocol::client::{Refusal, Request, RequestClass, RequestV3};

use super::permissions::Permissions;
use crate::availability::Availability;
use crate::service::Service;
use crate::service::authorize::Verb;

impl Service {
    /// Authorizes a request of any client protocol.
    pub(crate) fn authorize_v3(&self, permissions: &Permissions, request: &RequestV3) -> Result<(), Refusal> {
        if request.commit().is_some_and(polyarch_protocol::commit::Commit::is_undo) {
            permissions.require_role(crate::Verb::Administer)?;
        }
        if let Some(request) = request.frozen() {
            return self.authorize(permissions, request);
        }
        self.check_available(permissions, || request.class())?;
        permissions.check_v3(request)
    }

    /// Authorizes a frozen request.
    pub(crate) fn authorize(&self, permissions: &Permissions, request: &Request) -> Result<(), Refusal> {
        self.check_available(permissions, || request.class())?;
        permissions.check(request)?;
        match (request, &self.scope.placement) {
            (Request::Administer { command, .. }, Some(placement)) if self.needs_root(command) => {
                Err(Refusal::Placement(format!(
                    "this request concerns the whole cluster, so send it to the root and not to placement `{placement}`"
                )))
            }
            _ => Ok(()),
        }
    }

    /// A placement must not finish the upgrade before the root, because its barrier reaches only its holders.
    fn needs_root(&self, command: &Command) -> bool {
        let is_root_finished = || self.scope.root_catalog.borrow().schema().is_upgrade_finished();
        command.needs_root() || (matches!(command, Command::FinishUpgrade) && !is_root_finished())
    }

    /// While the node serves no data, its users are incomplete or outdated too, so only the roles from its configuration
    /// apply.
    fn check_available(&self, permissions: &Permissions, class: impl FnOnce() -> RequestClass) -> Result<(), Refusal> {
        let Some(refusal) = self.view.availability.get().refusal() else { return Ok(()) };
        let class = class();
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
}
