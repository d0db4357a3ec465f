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
        match self.view.availability.get().refusal() {
            Some(refusal) if !is_for_operators(request) || permissions.listed < Some(Verb::of(request)) => Err(refusal),
            _ => permissions.check(request),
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

/// Whether a request shows the node's own state, or can bring the node back into the cluster.
fn is_for_operators(request: &Request) -> bool {
    matches!(
        request,
        Request::Status
            | Request::Condition
            | Request::Alarms
            | Request::Events { .. }
            | Request::ConflictRates
            | Request::Coordination
            | Request::Certificates
            | Request::Disk
            | Request::Digest
            | Request::ScanBuckets(_)
            | Request::ChainHash { .. }
            | Request::CutLink { .. }
            | Request::HealLink { .. }
            | Request::RetryOrigin { .. }
            | Request::SetTopology(_)
            | Request::ChangeMember { .. }
            | Request::Administer { .. }
    )
}
