//! The entry point of gateways: authentication, and connections to the request pipeline.

mod jwt;
mod sentinels;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use polyarch_model::api::Refusal;
use polyarch_model::api::users::{ANONYMOUS, Access};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_transport::tcp::{ClientCertificate, ServerCertificate};
use polyarch_transport::{PlacementName, ReloadableCredentials};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::access::credential::Credential;
use crate::access::passwords::{AuthError, Passwords};
use crate::access::tokens;
use crate::config::gateway::Gateway;
use crate::config::settings::NodeSettings;
use crate::host::descriptors;
use crate::host::memory::{self, MemoryUse};
use crate::security::audit::{Category, Source};
use crate::security::jwt::Verifier;
use crate::service::Service;
use crate::service::local::LocalConnection;
use crate::service::placements::Registry;
use crate::service::principal::Principal;
use crate::service::repetition::adds_to_sum;
use crate::service::scope::Scope;
use crate::telemetry::gateway_stats::{AllGatewayStats, GatewayStats};
use crate::view::availability::Availability;

/// The user name that Redis clients send when they have only a password.
const DEFAULT_USER: &str = "default";

/// Authenticates clients and connects them to a node. From [`Node::connector`](crate::Node::connector); cheap to clone.
///
/// A connector belongs to the root or to one placement. Its methods about users, keyspaces and availability refer to that.
#[derive(Clone)]
pub struct Connector {
    shared: Arc<Shared>,
    scope: Arc<Scope>,
}

struct Shared {
    server_id: u32,
    placements: Arc<Registry>,
    gateways: Arc<AllGatewayStats>,
    passwords: Arc<Passwords>,
    jwt: Option<Arc<Verifier>>,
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
        /// The user, or `USER@PLACEMENT`. `default` accepts any user's token.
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
        jwt: Option<Arc<Verifier>>,
        running: watch::Receiver<()>,
        runtime: Handle,
    ) -> Self {
        let shared = Shared {
            server_id: service.server_id,
            placements: service.placements.clone(),
            gateways: service.meters.gateways.clone(),
            passwords: service.access.passwords.clone(),
            jwt,
            credentials: service.access.certificates.credentials(),
            settings,
            running,
            runtime,
        };
        Self { shared: Arc::new(shared), scope: service.scope.clone() }
    }

    /// The connector of a placement on the same node.
    ///
    /// # Errors
    /// If the node does not hold the placement, or does not serve it now.
    pub fn placement(&self, name: &str) -> Result<Self, Refusal> {
        match self.shared.placements.find(name) {
            Err(Refusal::PlacementClosed(_)) if self.shared.placements.is_loading(name) => Err(Refusal::NotJoined),
            found => found.map(|scope| self.with_scope(scope)),
        }
    }

    /// The connector of the root or the placement that a client logged in to.
    #[must_use]
    pub fn of(&self, principal: &Principal) -> Self {
        self.with_scope(principal.scope.clone())
    }

    /// The placements that the node serves, in order.
    pub fn open_placements(&self) -> Vec<PlacementName> {
        self.shared.placements.open().iter().filter_map(|scope| scope.placement.clone()).collect()
    }

    /// Whether the cluster has placements, or this node's certificate permits any.
    pub fn has_placements(&self) -> bool {
        !self.scope.root_catalog.borrow().directory().is_empty() || self.shared.placements.is_any_permitted()
    }

    /// Verifies a credential. Failed password attempts are limited for each user and address `from`.
    ///
    /// The root's connector also accepts the tokens of all open placements, and `USER@PLACEMENT` with a password.
    ///
    /// # Errors
    /// If the credential is invalid, or the limit is reached. A node that serves no data accepts only certificates.
    pub async fn authenticate(&self, login: Login<'_>, from: IpAddr) -> Result<Principal, AuthError> {
        self.authenticate_at(None, login, from).await
    }

    async fn authenticate_at(
        &self,
        gateway: Option<Gateway>,
        login: Login<'_>,
        from: IpAddr,
    ) -> Result<Principal, AuthError> {
        let source = Source::remote(gateway.map(Gateway::as_str), from);
        let (connector, login) = self.select(login).map_err(AuthError::Unavailable)?;
        let principal =
            connector.verify(login, from).await.inspect_err(|error| connector.audit_login(login, source, error))?;
        let principal = Principal { source, ..principal };
        principal.audit_login();
        Ok(principal)
    }

    /// The entry has the name only if a user has it. Any other name could be a password in the wrong field.
    fn audit_login(&self, login: Login<'_>, source: Source, error: &AuthError) {
        let outcome = match error {
            AuthError::Rejected | AuthError::Jwt(_) | AuthError::Blocked => "unauthenticated",
            AuthError::RateLimited { .. } => "rate-limited",
            AuthError::Unavailable(_) => return,
        };
        let exists = |name: &&str| self.scope.catalog.borrow().users().get(name).is_some();
        let (user, credential) = match login {
            Login::Token { user, .. } => (user.filter(exists), "token"),
            Login::Secret { user, .. } => (Some(user).filter(exists), "password or token"),
            Login::Certificate(client) => (Some(client.name.as_str()), "certificate"),
        };
        let mut entry = source.entry(user, "login", format!("with a {credential}"));
        outcome.clone_into(&mut entry.outcome);
        if let Some(service) = self.scope.service.upgrade() {
            service.access.audit.record(Category::Rejections, entry);
        }
    }

    /// The connector that a login is for, and the login without the name of a placement.
    fn select<'a>(&self, login: Login<'a>) -> Result<(Self, Login<'a>), Refusal> {
        let token = match login {
            _ if self.scope.placement.is_some() => None,
            Login::Secret { user, secret } if let Some((user, placement)) = user.split_once('@') => {
                return Ok((self.placement(placement)?, Login::Secret { user, secret }));
            }
            Login::Token { token, .. } | Login::Secret { secret: token, .. } => tokens::hash(token),
            Login::Certificate(_) => None,
        };
        let has_token =
            |scope: &Arc<Scope>| token.is_some_and(|hash| scope.catalog.borrow().users().token_holder(&hash).is_some());
        if token.is_none() || has_token(&self.scope) {
            return Ok((self.clone(), login));
        }
        let placements = &self.shared.placements;
        let search = || placements.open().into_iter().find(has_token);
        if let Some(scope) = search() {
            return Ok((self.with_scope(scope), login));
        }
        let refusal = self.availability().refusal().or_else(|| placements.unknown_token_refusal());
        // A placement may have finished loading since the first search.
        match (search(), refusal) {
            (Some(scope), _) => Ok((self.with_scope(scope), login)),
            (None, Some(refusal)) => Err(refusal),
            (None, None) => Ok((self.clone(), login)),
        }
    }

    async fn verify(&self, login: Login<'_>, from: IpAddr) -> Result<Principal, AuthError> {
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
                let stored = self.scope.catalog.borrow().users().get(user).and_then(|user| user.password);
                let name = self
                    .scope
                    .placement
                    .as_ref()
                    .map_or_else(|| user.to_owned(), |placement| format!("{user}@{placement}"));
                let verified = self.shared.passwords.clone().verify(stored.map(|hash| (name, hash)), secret, from);
                Some(self.principal(user, Credential::Password(verified.await?)))
            }
            Login::Certificate(client) => {
                Some(self.principal(client.name.as_str(), Credential::Certificate(client.key.0)))
            }
        };
        principal.filter(Principal::is_valid).ok_or(AuthError::Rejected)
    }

    /// The holder of a client certificate, as a client of this connector's placement. `None` for any other credential.
    pub fn admit_certificate(&self, principal: &Principal) -> Option<Principal> {
        let is_certificate = matches!(principal.credential, Credential::Certificate(_));
        is_certificate.then(|| self.principal(principal.name(), principal.credential)).filter(Principal::is_valid)
    }

    /// [`authenticate`](Self::authenticate) for a client of a gateway, whose statistics count a failure.
    ///
    /// # Errors
    /// As for that method.
    pub async fn log_in(&self, gateway: Gateway, login: Login<'_>, from: IpAddr) -> Result<Principal, AuthError> {
        let result = self.authenticate_at(Some(gateway), login, from).await;
        if matches!(result, Err(AuthError::Rejected | AuthError::RateLimited { .. })) {
            self.stats(gateway).failed_logins.add(1);
        }
        result
    }

    /// The counters that a gateway keeps for the node's metrics.
    pub fn stats(&self, gateway: Gateway) -> &GatewayStats {
        self.shared.gateways.of(gateway)
    }

    /// The anonymous memory of the process, in bytes. `None` if the system does not report it.
    pub fn memory_bytes(&self) -> Option<u64> {
        MemoryUse::measure().map(|memory| memory.used_bytes)
    }

    /// The most memory that the process has had resident, in bytes. `None` if the system does not report it.
    pub fn peak_memory_bytes(&self) -> Option<u64> {
        memory::peak_bytes()
    }

    /// The memory of the machine, in bytes. `None` if the system does not report it.
    pub fn machine_memory_bytes(&self) -> Option<u64> {
        memory::machine_bytes()
    }

    /// A client without credentials, which may do what a client with this role in `[roles]` may do.
    pub fn anonymous(&self, role: Access) -> Principal {
        self.principal(ANONYMOUS, Credential::Anonymous(role))
    }

    /// Opens a connection whose requests are authorized for `principal`, in the placement that it logged in to.
    pub fn connect(&self, principal: &Principal) -> LocalConnection {
        match principal.scope.service.upgrade() {
            Some(service) => LocalConnection::open(service, principal.clone(), &self.shared.runtime),
            None => LocalConnection::closed(principal.client.clone()),
        }
    }

    /// [`connect`](Self::connect) for a client of a gateway, whose address the audit trail records.
    pub fn connect_from(&self, principal: &Principal, gateway: Gateway, from: IpAddr) -> LocalConnection {
        self.connect(&Principal { source: Source::remote(Some(gateway.as_str()), from), ..principal.clone() })
    }

    /// Whether this connector's placement has been closed. Its clients must then connect again.
    pub fn is_closed(&self) -> bool {
        self.scope.is_closed()
    }

    /// The requests that the node serves now.
    pub fn availability(&self) -> Availability {
        self.scope.availability.get()
    }

    /// Whether the node reaches a majority of the voters, and their leader. It stays true during an ordinary election.
    pub fn has_quorum(&self) -> bool {
        self.scope.service.upgrade().is_some_and(|service| service.view.has_quorum())
    }

    /// Whether the thread that commits writes counts as failed. The availability does not show that.
    pub fn is_stuck(&self) -> bool {
        self.scope.service.upgrade().is_some_and(|service| service.view.stalls.is_stuck())
    }

    /// The number of members that the node reaches, including itself.
    pub fn reachable_members(&self) -> usize {
        self.scope.service.upgrade().map_or(0, |service| service.view.reachable_members.load(Ordering::Relaxed))
    }

    /// Whether the keyspace of this name is certified.
    pub fn is_certified(&self, keyspace: &str) -> bool {
        let catalog = self.scope.catalog.borrow();
        catalog.keyspace(keyspace).is_some_and(|(id, _)| catalog.certification().certifies(id))
    }

    /// Whether the keyspace of this name is strict.
    pub fn is_strict(&self, keyspace: &str) -> bool {
        let catalog = self.scope.catalog.borrow();
        catalog.keyspace(keyspace).is_some_and(|(id, _)| catalog.is_strict(id))
    }

    /// Whether all members have this release, and the cluster uses its features.
    pub fn is_upgrade_finished(&self) -> bool {
        self.scope.catalog.borrow().schema().is_upgrade_finished()
    }

    /// Whether the keyspace of this name has documents whose fields can conflict.
    pub fn has_mergeable_documents(&self, keyspace: &str) -> bool {
        let catalog = self.scope.catalog.borrow();
        let found = catalog.keyspace(keyspace);
        found.is_some_and(|(id, definition)| {
            definition.kind == KeyspaceKind::Doc && !catalog.certification().certifies(id)
        })
    }

    /// The kind of the keyspace with this name, and whether its keys can have deadlines.
    pub fn kind_and_expiry(&self, keyspace: &str) -> Option<(KeyspaceKind, bool)> {
        let catalog = self.scope.catalog.borrow();
        let (id, definition) = catalog.keyspace(keyspace)?;
        Some((definition.kind, id.is_redis() || catalog.schema().expiring().contains(&id)))
    }

    /// A function from the text of a keyspace's document to the patterns and types that show which strings are numbers.
    pub fn types_of_strings(&self, keyspace: &str) -> Option<impl Fn(&[u8]) -> Vec<[String; 2]> + Send + Sync + use<>> {
        let found = self.scope.service.upgrade()?.view.resolve(keyspace).ok()?;
        Some(move |printed: &[u8]| {
            let types = found.declarations().types_of_strings(printed).into_iter();
            types.map(|(pattern, declared)| [pattern.to_owned(), declared.to_string()]).collect()
        })
    }

    /// Whether a put or a patch would add to a sum, so that its repetition would count twice.
    pub fn adds_to_sum(&self, edit: &polyarch_model::api::edit::Edit) -> bool {
        self.scope.service.upgrade().and_then(|service| adds_to_sum(&service.reads, edit)).unwrap_or(false)
    }

    /// Stops the attempts to reach a leader for the Redis commands that wait on a [connection](LocalConnection::number).
    pub fn stop_retries(&self, connection: u64) {
        if let Some(service) = self.scope.service.upgrade() {
            service.stop_retries(connection);
        }
    }

    /// The size limit of the Redis database with this keyspace name, in bytes.
    pub fn size_limit(&self, keyspace: &str) -> Option<u64> {
        let catalog = self.scope.catalog.borrow();
        catalog.size_limit(catalog.keyspace(keyspace)?.0)
    }

    /// The node's server id.
    pub fn server_id(&self) -> u32 {
        self.shared.server_id
    }

    /// The settings with which the node was started.
    pub fn settings(&self) -> &NodeSettings {
        &self.shared.settings
    }

    /// The node's certificates and revoked keys, which follow reloads and revocations.
    pub fn credentials(&self) -> ReloadableCredentials {
        self.shared.credentials.clone()
    }

    /// Reports the expiry of a gateway's own certificate in the node's alarms and metrics.
    pub fn monitor_certificate(&self, gateway: Gateway, certificate: ServerCertificate) {
        if let Some(service) = self.scope.service.upgrade() {
            service.access.certificates.monitor(gateway, certificate);
        }
    }

    /// How many file descriptors each enabled gateway may use.
    pub fn descriptors_max(&self) -> usize {
        let configs = Gateway::ALL.iter().map(|gateway| gateway.config(self.settings()));
        let enabled: Vec<_> = configs.filter(|config| config.listen.is_some()).collect();
        let share = descriptors::for_gateways(self.shared.placements.descriptors()) / enabled.len().max(1);
        // A listener also keeps an eighth as many connections open that it is rejecting.
        let used = enabled.iter().map(|config| share.min(config.connections_max + config.connections_max / 8)).sum();
        self.shared.placements.gateway_descriptors.fetch_max(used, Ordering::Relaxed);
        share
    }

    /// Completes when the node has stopped accepting requests. Cancel safe.
    pub async fn stopped(&self) {
        let mut running = self.shared.running.clone();
        while running.changed().await.is_ok() {}
    }

    fn with_scope(&self, scope: Arc<Scope>) -> Self {
        Self { shared: self.shared.clone(), scope }
    }

    fn token_holder(&self, user: Option<&str>, hash: [u8; 32]) -> Option<Principal> {
        let catalog = self.scope.catalog.borrow().clone();
        let holder = catalog.users().token_holder(&hash)?;
        user.is_none_or(|user| user == holder || user == DEFAULT_USER)
            .then(|| self.principal(holder, Credential::Token(hash)))
    }

    fn principal(&self, name: &str, credential: Credential) -> Principal {
        let client = match credential {
            Credential::Trusted | Credential::Certificate(_) => self.scope.clients.of(name),
            Credential::Token(_) | Credential::Password(_) => self.scope.clients.unlisted(name, None),
            Credential::Anonymous(role) => self.scope.clients.unlisted(name, Some(role)),
            Credential::Jwt(_) => self.scope.clients.bearer(name),
        };
        Principal { client, credential, bearer: None, scope: self.scope.clone(), source: Source::LOCAL }
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("server_id", &self.shared.server_id).finish_non_exhaustive()
    }
}
