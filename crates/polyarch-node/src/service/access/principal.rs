//! An authenticated client.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use polyarch_protocol::catalog::Catalog;
use polyarch_protocol::users::{Access, PasswordHash, Role};
use polyarch_transport::PlacementName;
use tokio::sync::watch;

use super::permissions::Permissions;
use crate::config::derived::now;
use crate::security::audit::Source;
use crate::security::jwt::Bearer;
use crate::service::Service;
use crate::service::admission::Client;
use crate::service::scope::Scope;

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

/// The proof of a principal's name.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Credential {
    /// A name from this process, or from the QUIC transport, which enforces revocations itself.
    Trusted,
    /// The key of a client certificate.
    Certificate([u8; 32]),
    /// The hash of a token.
    Token([u8; 32]),
    /// The hash of a JWT.
    Jwt([u8; 32]),
    Password(PasswordHash),
    Anonymous(Access),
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
        self.is_valid_in(&catalog) && !self.scope.is_closed()
    }

    /// The time until the client's JWT expires, which is zero afterwards. `None` for any other credential.
    #[doc(hidden)]
    pub fn expires_in(&self) -> Option<Duration> {
        self.bearer.as_ref().map(|bearer| Duration::from_millis(bearer.expires_ms.saturating_sub(now().wall_ms)))
    }

    /// What the client may do now.
    pub fn permissions(&self) -> Permissions {
        let catalog = self.scope.catalog.borrow().clone();
        Permissions::new(&self.client, self.bearer.clone(), self.is_valid_in(&catalog), catalog)
    }

    /// Records the login if it is an administrator's. Others log in too often, and can change less.
    pub(crate) fn audit_login(&self) {
        if self.permissions().role() == Some(Role::Admin)
            && let Some(service) = self.scope.service.upgrade()
        {
            service.access.audit.record_login(self.name(), self.source);
        }
    }

    fn is_valid_in(&self, catalog: &Catalog) -> bool {
        match &self.credential {
            Credential::Trusted | Credential::Anonymous(_) | Credential::Jwt(_) => true,
            Credential::Certificate(key) => !self.scope.root_catalog.borrow().schema().revoked().contains_key(key),
            Credential::Token(hash) => catalog.users().token_holder(hash) == Some(self.name()),
            Credential::Password(hash) => {
                catalog.users().get(self.name()).is_some_and(|user| user.password == Some(*hash))
            }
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

/// A connection's permissions, which are computed again only when the catalog or `[roles]` has changed.
pub(crate) struct CachedPermissions {
    principal: Principal,
    /// The catalogs of the principal's scope and of the root.
    catalogs: [watch::Receiver<Arc<Catalog>>; 2],
    cached: Option<Permissions>,
}

impl CachedPermissions {
    pub(crate) fn new(principal: Principal) -> Self {
        let catalogs = [principal.scope.catalog.clone(), principal.scope.root_catalog.clone()];
        Self { principal, catalogs, cached: None }
    }

    /// The permissions that [`CachedPermissions::current`] has last returned.
    pub(crate) fn last(&self) -> &Permissions {
        self.cached.as_ref().expect("a request was authorized")
    }

    pub(crate) fn current(&mut self) -> &Permissions {
        let Self { principal, catalogs, cached } = self;
        let has_changed = catalogs.iter().any(|catalog| catalog.has_changed().unwrap_or(true));
        cached.take_if(|cached| has_changed || cached.listed != principal.client.role());
        cached.get_or_insert_with(|| {
            catalogs.iter_mut().for_each(watch::Receiver::mark_unchanged);
            principal.permissions()
        })
    }
}
