//! An authenticated client.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use polyarch_model::api::users::Role;
use polyarch_transport::PlacementName;

use super::Service;
use super::scope::Scope;
use crate::access::admission::Client;
use crate::access::credential::{CachedPermissions, Credential};
use crate::access::permissions::Permissions;
use crate::access::usage::LoginUsage;
use crate::channels::ToDriver;
use crate::config::derived::now;
use crate::security::audit::Source;
use crate::security::jwt::Bearer;

/// An authenticated client, from a [`Connector`](crate::Connector). Its permissions follow changes of users and roles.
///
/// Principals are equal if they have the same name and placement, and logged in with the same credential.
#[derive(Clone)]
pub struct Principal {
    pub(crate) client: Arc<Client>,
    pub(crate) credential: Credential,
    /// Only with a JWT.
    pub(crate) bearer: Option<Arc<Bearer>>,
    pub(crate) scope: Arc<Scope>,
    pub(crate) source: Source,
}

impl Principal {
    pub(crate) fn trusted(client: Arc<Client>, service: &Service) -> Self {
        Self {
            client,
            credential: Credential::Trusted,
            bearer: None,
            scope: service.scope.clone(),
            source: Source::LOCAL,
        }
    }

    /// The name of the user or client, or `anonymous`.
    pub fn name(&self) -> &str {
        &self.client.name
    }

    /// The placement that the client logged in to, or `None` for the root.
    pub fn placement(&self) -> Option<&PlacementName> {
        self.scope.placement.as_ref()
    }

    /// Whether the client presented no credential.
    pub fn is_anonymous(&self) -> bool {
        matches!(self.credential, Credential::Anonymous(_))
    }

    /// Whether the credential is still valid. If not, all requests fail with `Refusal::Unauthenticated`.
    pub fn is_valid(&self) -> bool {
        let catalog = self.scope.catalog.borrow().clone();
        self.credential.is_valid(self.name(), &catalog, &self.scope.root_catalog) && !self.scope.is_closed()
    }

    /// The time until the client's JWT expires, which is zero afterwards. `None` for any other credential.
    pub fn expires_in(&self) -> Option<Duration> {
        self.bearer.as_ref().map(|bearer| Duration::from_millis(bearer.expires_ms.saturating_sub(now().wall_ms)))
    }

    /// What the client may do now.
    pub fn permissions(&self) -> Permissions {
        let catalog = self.scope.catalog.borrow().clone();
        let is_valid = self.credential.is_valid(self.name(), &catalog, &self.scope.root_catalog);
        Permissions::new(&self.client, self.bearer.clone(), is_valid, catalog)
    }

    /// The permissions of a new connection.
    pub(crate) fn cached_permissions(&self) -> CachedPermissions {
        let catalogs = [self.scope.catalog.clone(), self.scope.root_catalog.clone()];
        CachedPermissions::new(self.client.clone(), self.credential, self.bearer.clone(), catalogs)
    }

    /// The same object for all connections of the login.
    pub fn usage(&self) -> &LoginUsage {
        &self.client.usage
    }

    /// Counts a request that has exceeded a share, and raises the alarm.
    pub fn report_rejection(&self, share: &'static str) {
        if let Some(alarm) = self.client.note_rejection(share)
            && let Some(service) = self.scope.service.upgrade()
        {
            // Sending fails only if the node is stopping.
            let _ = service.driver.send(ToDriver::LogEvent(alarm));
        }
    }

    /// Records the login if it is an administrator's. Others log in too often, and can change less.
    pub(crate) fn audit_login(&self) {
        if self.permissions().role() == Some(Role::Admin)
            && let Some(service) = self.scope.service.upgrade()
        {
            service.access.audit.record_login(self.name(), self.source);
        }
    }
}

impl PartialEq for Principal {
    fn eq(&self, other: &Self) -> bool {
        (self.name(), self.credential) == (other.name(), other.credential) && Arc::ptr_eq(&self.scope, &other.scope)
    }
}

impl Eq for Principal {}

impl Hash for Principal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.name(), self.credential).hash(state);
    }
}

impl fmt::Debug for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Principal").field("name", &self.name()).finish_non_exhaustive()
    }
}
