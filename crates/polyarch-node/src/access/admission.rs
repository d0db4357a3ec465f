//! Admission control: limits on the memory that one client's requests and responses can use.
//!
//! A frame uses memory as its bytes arrive, before it is authorized. A client that begins long requests on many streams
//! of many connections, and finishes none, could exhaust a node's memory without any permission. Each request therefore
//! needs a permit from its client's budget before more than its first packets are read. The rest waits in QUIC's
//! bounded windows. A stalled request releases its permit when its connection closes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use polyarch_model::api::users::Access;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::roles::Verb;
use super::usage::LoginUsage;
use crate::config::Roles;
use crate::security::jwt::JWT_NAME_PREFIX;
use crate::view::scans_max;

/// The bytes of incomplete and unanswered requests that all connections of one client may have on a node. Three of the
/// longest requests fit.
const CLIENT_BYTES_MAX: usize = 64 << 20;
/// The streams of one client that may hold responses concurrently, each up to one flush. The streams of a client that
/// reads hold them only briefly.
const ANSWERING_MAX: usize = 32;
/// The granularity of permits.
pub(crate) const PERMIT_UNIT_BYTES: usize = 1 << 10;
/// The least time between two log lines about closing one client's connections.
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Up to this number, no holder of a JWT is forgotten.
const BEARERS_KEPT: usize = 10_000;
const EMBEDDING_NAME: &str = "node:embedded";

/// Every client that has connected, by the name in its certificate.
pub(crate) struct Clients {
    /// Locked before `by_name`.
    roles: RwLock<Roles>,
    by_name: Mutex<HashMap<String, Arc<Client>>>,
    /// Clients without a certificate, to which `[roles]` does not apply.
    unlisted: Mutex<HashMap<NameAndRole, Arc<Client>>>,
    /// The holders of JWTs. Their number has no limit, so idle ones are forgotten if there are many.
    bearers: Mutex<HashMap<String, Arc<Client>>>,
}

type NameAndRole = (String, Option<Access>);

impl Clients {
    pub(crate) fn new(roles: Roles) -> Self {
        Self {
            roles: RwLock::new(roles),
            by_name: Mutex::default(),
            unlisted: Mutex::default(),
            bearers: Mutex::default(),
        }
    }

    pub(crate) fn of(&self, name: &str) -> Arc<Client> {
        let roles = self.roles.read();
        self.by_name
            .lock()
            .entry(name.to_owned())
            .or_insert_with(|| Arc::new(Client::new(name, roles.of(name))))
            .clone()
    }

    /// Like [`Clients::of`], without remembering the client.
    pub(crate) fn unconnected(&self, name: &str) -> Client {
        Client::new(name, self.roles.read().of(name))
    }

    /// A user that logged in with a token or password, or with `role` the anonymous client.
    pub(crate) fn unlisted(&self, name: &str, role: Option<Access>) -> Arc<Client> {
        let new = || Arc::new(Client::new(name, role.map(Verb::from)));
        self.unlisted.lock().entry((name.to_owned(), role)).or_insert_with(new).clone()
    }

    /// The application that embeds the node. No certificate and no user can have its name.
    pub(crate) fn embedding(&self) -> Arc<Client> {
        let new = || Arc::new(Client::new(EMBEDDING_NAME, Some(Verb::Administer)));
        self.unlisted.lock().entry((EMBEDDING_NAME.to_owned(), None)).or_insert_with(new).clone()
    }

    /// The holder of a JWT.
    pub(crate) fn bearer(&self, name: &str) -> Arc<Client> {
        let mut bearers = self.bearers.lock();
        if let Some(client) = bearers.get(name) {
            return client.clone();
        }
        if bearers.len() == bearers.capacity() && bearers.len() >= BEARERS_KEPT {
            bearers.retain(|_, client| Arc::strong_count(client) > 1 || client.usage.is_needed());
            // The next pruning then follows as many insertions as it costs.
            let connected = bearers.len();
            bearers.reserve(connected);
        }
        let client = Arc::new(Client::new(name, None));
        bearers.insert(name.to_owned(), client.clone());
        client
    }

    /// The roles that apply in placements too. With the others, one site's client could open the data of all sites.
    pub(crate) fn placement_roles(&self) -> Roles {
        Roles { admin: self.roles.read().admin.clone(), write: Vec::new(), read: Vec::new() }
    }

    /// Replaces the roles, also for open connections.
    pub(crate) fn set_roles(&self, new: Roles) {
        let mut roles = self.roles.write();
        *roles = new;
        self.by_name.lock().values().for_each(|client| *client.role.write() = roles.of(&client.name));
    }

    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        let mut clients: Vec<_> = self.by_name.lock().values().cloned().collect();
        clients.extend(self.unlisted.lock().values().cloned());
        clients.extend(self.bearers.lock().values().cloned());
        clients
    }

    /// The bytes of all unanswered requests, rounded up to whole permits.
    pub(crate) fn request_bytes(&self) -> usize {
        self.all().iter().map(|client| CLIENT_BYTES_MAX - client.budget.available_permits() * PERMIT_UNIT_BYTES).sum()
    }
}

/// What all connections of a client share.
pub(crate) struct Client {
    pub(crate) name: String,
    pub(crate) usage: LoginUsage,
    role: RwLock<Option<Verb>>,
    budget: Arc<Semaphore>,
    answering: Semaphore,
    logged_at: Mutex<Option<Instant>>,
}

impl Client {
    pub(crate) fn new(name: &str, role: Option<Verb>) -> Self {
        let budget = Arc::new(Semaphore::new(CLIENT_BYTES_MAX / PERMIT_UNIT_BYTES));
        Self {
            name: name.to_owned(),
            usage: LoginUsage::new(if name.starts_with(JWT_NAME_PREFIX) { scans_max() / 2 } else { scans_max() }),
            role: RwLock::new(role),
            budget,
            answering: Semaphore::new(ANSWERING_MAX),
            logged_at: Mutex::default(),
        }
    }

    /// Its role.
    pub(crate) fn role(&self) -> Option<Verb> {
        *self.role.read()
    }

    /// Waits for the permit for a request of this many bytes.
    pub(crate) async fn reserve(&self, len: usize) -> RequestPermit {
        Some(self.budget.clone().acquire_many_owned(units(len)).await.expect("it is never closed"))
    }

    /// The permit for a request that is already in memory, if the budget allows it.
    pub(crate) fn try_reserve(&self, len: usize) -> RequestPermit {
        self.budget.clone().try_acquire_many_owned(units(len)).ok()
    }

    /// The permit to hold while responses are read from disk and sent.
    pub(crate) async fn answering(&self) -> SemaphorePermit<'_> {
        self.answering.acquire().await.expect("it is never closed")
    }

    /// Whether another line about this client may be logged. The limit keeps a client from filling the disk.
    pub(crate) fn may_log(&self) -> bool {
        let mut logged_at = self.logged_at.lock();
        let is_due = logged_at.is_none_or(|logged_at| logged_at.elapsed() >= LOG_INTERVAL);
        if is_due {
            *logged_at = Some(Instant::now());
        }
        is_due
    }
}

/// A request's share of its client's budget, which is released on drop. `None` for a request that arrived complete with
/// the first packets of another while the budget was exhausted.
pub(crate) type RequestPermit = Option<OwnedSemaphorePermit>;

/// An empty request also needs a permit, because a request uses more memory than its bytes.
fn units(len: usize) -> u32 {
    // A large Redis transaction is in memory already. It excludes a second one, but not the client's small requests.
    (1 + len.min(CLIENT_BYTES_MAX / 2) / PERMIT_UNIT_BYTES) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_of_a_jwt_has_one_budget_and_is_forgotten_after_its_connections() {
        let clients = Clients::new(Roles { read: vec!["*".to_owned()], ..Roles::default() });
        let connected = clients.bearer("jwt:ada");
        for subject in 0..4 * BEARERS_KEPT {
            clients.bearer(&format!("jwt:{subject}"));
        }
        assert!(clients.bearers.lock().len() < 2 * BEARERS_KEPT);
        assert!(Arc::ptr_eq(&connected, &clients.bearer("jwt:ada")));
        assert_eq!(connected.role(), None);
    }
}
