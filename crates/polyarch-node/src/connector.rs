//! The entry point of gateways: authentication, and connections to the request pipeline.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use polyarch_protocol::catalog::Catalog;
use polyarch_protocol::users::{ANONYMOUS, Access};
use polyarch_transport::ReloadableCredentials;
use polyarch_transport::tcp::{ClientCertificate, ServerCertificate};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::availability::{Availability, SharedAvailability};
use crate::config::gateway::Gateway;
use crate::config::settings::NodeSettings;
use crate::gateway_stats::{AllGatewayStats, GatewayStats};
use crate::host::descriptors;
use crate::host::memory::MemoryUse;
use crate::service::Service;
use crate::service::access::passwords::{AuthError, Passwords};
use crate::service::access::principal::{Credential, Principal};
use crate::service::access::tokens;
use crate::service::admission::Clients;
use crate::service::local::LocalConnection;

/// The user name that Redis clients send when they have only a password.
const DEFAULT_USER: &str = "default";

/// Authenticates clients and connects them to a node. From [`Node::connector`](crate::Node::connector); cheap to clone.
#[derive(Clone)]
pub struct Connector(Arc<Shared>);

struct Shared {
    /// Weak, so that a handle does not keep a stopped node's store open.
    service: Weak<Service>,
    server_id: u32,
    clients: Arc<Clients>,
    gateways: Arc<AllGatewayStats>,
    passwords: Arc<Passwords>,
    catalog: watch::Receiver<Arc<Catalog>>,
    availability: SharedAvailability,
    credentials: ReloadableCredentials,
    settings: Arc<NodeSettings>,
    running: watch::Receiver<()>,
    runtime: Handle,
}

/// The credential that a client presents.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum Login<'a> {
    /// A token.
    Token {
        /// The user that must have the token. `None` and `default` accept any user's token.
        user: Option<&'a str>,
        /// The token's text.
        token: &'a [u8],
    },
    /// A token or a password.
    Secret {
        /// The user. `default` accepts any user's token.
        user: &'a str,
        /// The token or password.
        secret: &'a [u8],
    },
    /// A verified client certificate. Only this credential has the role that `[roles]` gives to its name.
    Certificate(&'a ClientCertificate),
}

impl Connector {
    pub(crate) fn new(
        service: &Arc<Service>,
        settings: Arc<NodeSettings>,
        running: watch::Receiver<()>,
        runtime: Handle,
    ) -> Self {
        Self(Arc::new(Shared {
            service: Arc::downgrade(service),
            server_id: service.server_id,
            clients: service.clients.clone(),
            gateways: service.gateways.clone(),
            passwords: service.passwords.clone(),
            catalog: service.view.catalog(),
            availability: service.view.availability.clone(),
            credentials: service.certificates.credentials(),
            settings,
            running,
            runtime,
        }))
    }

    /// Verifies a credential. Failed password attempts are limited for each user and address `from`.
    ///
    /// # Errors
    /// If the credential is invalid, or the limit is reached. A node that serves no data accepts only certificates.
    pub async fn authenticate(&self, login: Login<'_>, from: IpAddr) -> Result<Principal, AuthError> {
        if !matches!(login, Login::Certificate(_))
            && let Some(refusal) = self.availability().refusal()
        {
            return Err(AuthError::Unavailable(refusal));
        }
        let principal = match login {
            Login::Token { user, token } => tokens::hash(token).and_then(|hash| self.token_holder(user, hash)),
            Login::Secret { user, secret } if let Some(hash) = tokens::hash(secret) => {
                self.token_holder(Some(user), hash)
            }
            Login::Secret { user, secret } => {
                let stored = self.0.catalog.borrow().users().get(user).and_then(|user| user.password);
                let verified =
                    self.0.passwords.clone().verify(stored.map(|hash| (user.to_owned(), hash)), secret, from);
                Some(self.principal(user, Credential::Password(verified.await?)))
            }
            Login::Certificate(client) => {
                Some(self.principal(client.name.as_str(), Credential::Certificate(client.key.0)))
            }
        };
        principal.filter(Principal::is_valid).ok_or(AuthError::Rejected)
    }

    /// [`authenticate`](Self::authenticate) for a client of a gateway, whose statistics count a failure.
    ///
    /// # Errors
    /// As for that method.
    pub async fn log_in(&self, gateway: Gateway, login: Login<'_>, from: IpAddr) -> Result<Principal, AuthError> {
        let result = self.authenticate(login, from).await;
        if matches!(result, Err(AuthError::Rejected | AuthError::RateLimited { .. })) {
            self.stats(gateway).failed_logins.add(1);
        }
        result
    }

    /// The counters that a gateway keeps for the node's metrics.
    pub fn stats(&self, gateway: Gateway) -> &GatewayStats {
        self.0.gateways.of(gateway)
    }

    /// The anonymous memory of the process, in bytes. `None` if the system does not report it.
    pub fn memory_bytes(&self) -> Option<u64> {
        MemoryUse::measure().map(|memory| memory.used_bytes)
    }

    /// A client without credentials, which may do what a client with this role in `[roles]` may do.
    pub fn anonymous(&self, role: Access) -> Principal {
        self.principal(ANONYMOUS, Credential::Anonymous(role))
    }

    /// Opens a connection whose requests are authorized for `principal`, which must come from the same node.
    pub fn connect(&self, principal: &Principal) -> LocalConnection {
        match self.0.service.upgrade() {
            Some(service) => LocalConnection::open(service, principal.clone(), &self.0.runtime),
            None => LocalConnection::closed(principal.client.clone()),
        }
    }

    /// The requests that the node serves now.
    pub fn availability(&self) -> Availability {
        self.0.availability.get()
    }

    /// Whether the keyspace of this name is certified.
    pub fn is_certified(&self, keyspace: &str) -> bool {
        let catalog = self.0.catalog.borrow();
        catalog.keyspace(keyspace).is_some_and(|(id, _)| catalog.certification().certifies(id))
    }

    /// Stops the attempts to reach a leader for the Redis commands that wait on a [connection](LocalConnection::number).
    #[doc(hidden)]
    pub fn stop_retries(&self, connection: u64) {
        if let Some(service) = self.0.service.upgrade() {
            service.stop_retries(connection);
        }
    }

    /// The size limit of the Redis database with this keyspace name, in bytes.
    pub fn size_limit(&self, keyspace: &str) -> Option<u64> {
        let catalog = self.0.catalog.borrow();
        catalog.size_limit(catalog.keyspace(keyspace)?.0)
    }

    /// The node's server id.
    pub fn server_id(&self) -> u32 {
        self.0.server_id
    }

    /// The settings with which the node was started.
    pub fn settings(&self) -> &NodeSettings {
        &self.0.settings
    }

    /// The node's certificates and revoked keys, which follow reloads and revocations.
    pub fn credentials(&self) -> ReloadableCredentials {
        self.0.credentials.clone()
    }

    /// Reports the expiry of a gateway's own certificate in the node's alarms and metrics.
    pub fn monitor_certificate(&self, gateway: Gateway, certificate: ServerCertificate) {
        if let Some(service) = self.0.service.upgrade() {
            service.certificates.monitor(gateway, certificate);
        }
    }

    /// How many file descriptors each enabled gateway may use.
    pub fn descriptors_max(&self) -> usize {
        let enabled = Gateway::ALL.iter().filter(|gateway| gateway.config(self.settings()).listen.is_some());
        descriptors::for_gateways() / enabled.count().max(1)
    }

    /// Completes when the node has stopped accepting requests. Cancel safe.
    pub async fn stopped(&self) {
        let mut running = self.0.running.clone();
        while running.changed().await.is_ok() {}
    }

    fn token_holder(&self, user: Option<&str>, hash: [u8; 32]) -> Option<Principal> {
        let catalog = self.0.catalog.borrow().clone();
        let holder = catalog.users().token_holder(&hash)?;
        user.is_none_or(|user| user == holder || user == DEFAULT_USER)
            .then(|| self.principal(holder, Credential::Token(hash)))
    }

    fn principal(&self, name: &str, credential: Credential) -> Principal {
        let client = match credential {
            Credential::Trusted | Credential::Certificate(_) => self.0.clients.of(name),
            Credential::Token(_) | Credential::Password(_) => self.0.clients.unlisted(name, None),
            Credential::Anonymous(role) => self.0.clients.unlisted(name, Some(role)),
        };
        Principal { client, credential, catalog: self.0.catalog.clone() }
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("server_id", &self.0.server_id).finish_non_exhaustive()
    }
}
