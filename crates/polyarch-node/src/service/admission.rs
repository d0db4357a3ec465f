//! Admission control: limits on the memory that one client's requests and responses can use.
//!
//! A frame takes memory as its bytes come in, before anybody has looked at it. A client that begins long requests on many
//! streams of many connections, and ends none, would fill a node without being allowed anything. So each request has to
//! find room among those of its client before more than its first packets are read; the rest waits in the windows of
//! QUIC, which are bounded. A request that does not go on gives its room back with its connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use polyarch_protocol::users::Access;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::authorize::Verb;
use crate::config::Roles;

/// Bytes of requests that all connections of one client may have with a node: those that are not yet whole, and those
/// that are not yet answered. Room for three of the longest.
const CLIENT_BYTES_MAX: usize = 64 << 20;
/// Streams of one client that may have answers ready at a time, each as much as one flush takes. Those of
/// clients that read are ready for a moment.
const ANSWERING_MAX: usize = 32;
/// Room is given out in so many bytes.
const ROOM_UNIT_BYTES: usize = 1 << 10;
/// One client's connections that were closed for what it did are told so often at most.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// What is known of each client that was ever here: one for each certificate's name.
pub(crate) struct Clients {
    /// Locked before `by_name`.
    roles: RwLock<Roles>,
    by_name: Mutex<HashMap<String, Arc<Client>>>,
    /// Clients without a certificate, to which `[roles]` does not apply.
    unlisted: Mutex<HashMap<NameAndRole, Arc<Client>>>,
}

type NameAndRole = (String, Option<Access>);

impl Clients {
    pub(crate) fn new(roles: Roles) -> Self {
        Self { roles: RwLock::new(roles), by_name: Mutex::default(), unlisted: Mutex::default() }
    }

    pub(crate) fn of(&self, name: &str) -> Arc<Client> {
        let roles = self.roles.read();
        self.by_name
            .lock()
            .entry(name.to_owned())
            .or_insert_with(|| Arc::new(Client::new(name, roles.of(name))))
            .clone()
    }

    /// A user that logged in with a token or password, or with `role` the anonymous client.
    pub(crate) fn unlisted(&self, name: &str, role: Option<Access>) -> Arc<Client> {
        let new = || Arc::new(Client::new(name, role.map(Verb::from)));
        self.unlisted.lock().entry((name.to_owned(), role)).or_insert_with(new).clone()
    }

    /// Replaces the roles, also for open connections.
    pub(crate) fn set_roles(&self, new: Roles) {
        let mut roles = self.roles.write();
        *roles = new;
        self.by_name.lock().values().for_each(|client| *client.role.write() = roles.of(&client.name));
    }

    /// The bytes of all requests that are not yet answered, in whole units of room.
    pub(crate) fn request_bytes(&self) -> usize {
        let (listed, unlisted) = (self.by_name.lock(), self.unlisted.lock());
        let clients = listed.values().chain(unlisted.values());
        clients.map(|client| CLIENT_BYTES_MAX - client.room.available_permits() * ROOM_UNIT_BYTES).sum()
    }
}

/// What all connections of a client share.
pub(crate) struct Client {
    pub(crate) name: String,
    role: RwLock<Option<Verb>>,
    room: Arc<Semaphore>,
    answering: Semaphore,
    told: Mutex<Option<Instant>>,
}

impl Client {
    pub(crate) fn new(name: &str, role: Option<Verb>) -> Self {
        let room = Arc::new(Semaphore::new(CLIENT_BYTES_MAX / ROOM_UNIT_BYTES));
        Self {
            name: name.to_owned(),
            role: RwLock::new(role),
            room,
            answering: Semaphore::new(ANSWERING_MAX),
            told: Mutex::default(),
        }
    }

    /// The most that it may do.
    pub(crate) fn role(&self) -> Option<Verb> {
        *self.role.read()
    }

    /// Waits for room for a request of this many bytes, which must be at most a frame.
    pub(crate) async fn reserve(&self, len: usize) -> Room {
        Some(self.room.clone().acquire_many_owned(units(len)).await.expect("it is never closed"))
    }

    /// Room for a request that is in memory already, if there is any.
    pub(crate) fn try_reserve(&self, len: usize) -> Room {
        self.room.clone().try_acquire_many_owned(units(len)).ok()
    }

    /// To be held while answers are read from the disk and handed over.
    pub(crate) async fn answering(&self) -> SemaphorePermit<'_> {
        self.answering.acquire().await.expect("it is never closed")
    }

    /// Whether the log may have another line about it: a client is not to fill the disk with them.
    pub(crate) fn may_be_told(&self) -> bool {
        let mut told = self.told.lock();
        let is_due = told.is_none_or(|told| told.elapsed() >= TELL_EVERY);
        if is_due {
            *told = Some(Instant::now());
        }
        is_due
    }
}

/// The room of a request, given back when this is dropped. `None` for one that came whole with the first packets of
/// another while there was none left.
pub(crate) type Room = Option<OwnedSemaphorePermit>;

/// Also a request of no length takes room: it takes up more than its bytes.
fn units(len: usize) -> u32 {
    // A frame is much shorter than 4 GiB.
    (1 + len / ROOM_UNIT_BYTES) as u32
}
