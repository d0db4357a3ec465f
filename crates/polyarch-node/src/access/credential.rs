//! The credential of a connection, and the permissions that follow from it at each moment.

use std::sync::Arc;

use polyarch_model::api::users::{Access, PasswordHash};
use polyarch_model::cluster::catalog::Catalog;
use tokio::sync::watch;

use super::admission::Client;
use super::permissions::Permissions;
use crate::security::jwt::Bearer;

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

impl Credential {
    /// Whether it still proves a name. The revoked keys of the root apply to placements too.
    pub(crate) fn is_valid(&self, name: &str, catalog: &Catalog, root: &watch::Receiver<Arc<Catalog>>) -> bool {
        match self {
            Self::Trusted | Self::Anonymous(_) | Self::Jwt(_) => true,
            Self::Certificate(key) => !root.borrow().schema().revoked().contains_key(key),
            Self::Token(hash) => catalog.users().token_holder(hash) == Some(name),
            Self::Password(hash) => catalog.users().get(name).is_some_and(|user| user.password == Some(*hash)),
        }
    }
}

/// A connection's permissions, which are computed again only when the catalog or `[roles]` has changed.
pub(crate) struct CachedPermissions {
    client: Arc<Client>,
    credential: Credential,
    bearer: Option<Arc<Bearer>>,
    /// The catalogs of the client's scope and of the root.
    catalogs: [watch::Receiver<Arc<Catalog>>; 2],
    cached: Option<Permissions>,
}

impl CachedPermissions {
    pub(crate) fn new(
        client: Arc<Client>,
        credential: Credential,
        bearer: Option<Arc<Bearer>>,
        catalogs: [watch::Receiver<Arc<Catalog>>; 2],
    ) -> Self {
        Self { client, credential, bearer, catalogs, cached: None }
    }

    /// The permissions that [`CachedPermissions::current`] has last returned.
    pub(crate) fn last(&self) -> &Permissions {
        self.cached.as_ref().expect("a request was authorized")
    }

    pub(crate) fn current(&mut self) -> &Permissions {
        let Self { client, credential, bearer, catalogs, cached } = self;
        let has_changed = catalogs.iter().any(|catalog| catalog.has_changed().unwrap_or(true));
        cached.take_if(|cached| has_changed || cached.listed != client.role());
        cached.get_or_insert_with(|| {
            let [own, root] = catalogs;
            root.mark_unchanged();
            let catalog = own.borrow_and_update().clone();
            Permissions::new(client, bearer.clone(), credential.is_valid(&client.name, &catalog, root), catalog)
        })
    }
}
