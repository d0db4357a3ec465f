//! The requests that a node accepts while it serves no data.

use polyarch_protocol::client::{Refusal, Request};

use super::permissions::Permissions;
use crate::availability::Availability;
use crate::service::Service;
use crate::service::authorize::Verb;

impl Service {
    /// Authorizes a request. While the node serves no data, its users are incomplete or outdated too, so only the roles
    /// from its configuration apply.
    pub(crate) fn authorize(&self, permissions: &Permissions, request: &Request) -> Result<(), Refusal> {
        if let Some(refusal) = self.view.availability.get().refusal() {
            let class = request.class();
            if !class.needs_no_data || permissions.listed < Some(class.verb) {
                return Err(refusal);
            }
        }
        permissions.check(request)?;
        match (request, &self.scope.placement) {
            (Request::Administer { command, .. }, Some(placement)) if command.needs_root() => {
                Err(Refusal::Placement(format!(
                    "this request concerns the whole cluster, so send it to the root and not to placement `{placement}`"
                )))
            }
            _ => Ok(()),
        }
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
