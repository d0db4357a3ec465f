use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use polyarch_crdt::TokenError;
use polyarch_model::api::Response;
use polyarch_model::api::commit::WriteConcern;
use polyarch_transport::{Connection, ConnectionStats, Credentials};

use crate::address::NodeAddress;
use crate::builder::Builder;
use crate::deadline::Timeout;
use crate::error::Error;
use crate::idempotency::Keyed;
use crate::nodes::Nodes;
use crate::profile::Profile;
use crate::session::{Seen, Session};

/// The longest timeout. Larger values are reduced to this.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A handle for reading and writing a cluster.
///
/// A client is cheap to clone. All clones share their connections, and any number of tasks can use them concurrently. A
/// client must be used on the tokio runtime that created it.
///
/// A plain client does **not** guarantee read-your-writes: after a failover, the next node may not have received the
/// client's writes yet. Use a [`Session`] for that guarantee.
///
/// In `mv` keyspaces, a client is one *writer* with all handles that derive from it: its login, and the server that it
/// first reached. A failover does not change that. See [`Client::put`].
///
/// | To | See |
/// |---|---|
/// | start | [connections and sessions](#connections-and-sessions) |
/// | store the application's types | [`documents`](Self::documents), which is all that most applications need |
/// | store other data | [keys and values](#keys-and-values), [sets and counters](#sets-and-counters) |
/// | change several keys | [`batch`](Self::batch), [`transaction`](Self::transaction) |
/// | define keyspaces, rules and indexes | the sections from [Schema](#schema-keyspaces) |
/// | operate a cluster | the sections from [Operations](#operations-backups) |
#[derive(Clone)]
pub struct Client {
    pub(crate) nodes: Arc<Nodes>,
    pub(crate) timeout: Timeout,
    pub(crate) seen: Option<Arc<Seen>>,
    pub(crate) concern: Option<WriteConcern>,
    pub(crate) keyed: Keyed,
    pub(crate) has_stale_reads: bool,
    /// See [`Client::reporting_on`].
    pub(crate) reported: Option<u32>,
}

/// # Connections and sessions
impl Client {
    /// Creates a client with the default settings. The first call connects to the first reachable node of the profile.
    ///
    /// # Errors
    /// [`Error::Profile`] or [`Error::Credentials`] if the settings are invalid. [`Error::Socket`] if no UDP socket can
    /// be opened, or if there is no tokio runtime.
    pub fn connect(profile: Profile) -> Result<Self, Error> {
        Self::builder(profile).connect()
    }

    /// Returns a builder for a client with non-default settings.
    pub fn builder(profile: Profile) -> Builder {
        Builder::from_profile(profile)
    }

    /// Creates a client from node addresses and credentials in memory, such as [`Credentials::from_pem`] returns. No file
    /// is read. The client has the default timeout, which [`Client::with_timeout`] changes.
    ///
    /// # Errors
    /// [`Error::Profile`] unless there are 1 to 64 nodes. [`Error::Socket`] as for [`Client::connect`].
    pub fn connect_with(nodes: impl IntoIterator<Item = NodeAddress>, credentials: Credentials) -> Result<Self, Error> {
        Self::builder_with(nodes, credentials).connect()
    }

    /// Returns a builder for a client with credentials in memory and non-default settings.
    pub fn builder_with(nodes: impl IntoIterator<Item = NodeAddress>, credentials: Credentials) -> Builder {
        Builder::from_credentials(nodes.into_iter().collect(), credentials)
    }

    /// Returns a clone with a total timeout for each call, retries included. The maximum is one day.
    ///
    /// Scans and other paged reads treat the timeout like [`with_idle_timeout`](Self::with_idle_timeout).
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Timeout::Total(timeout.min(TIMEOUT_MAX)), ..self.clone() }
    }

    /// Returns a clone whose calls fail after this long without progress. The maximum is one day.
    ///
    /// A call continues while its request is being sent or responses are arriving. Once connected, 20 round trips are
    /// added to the limit.
    #[must_use]
    pub fn with_idle_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Timeout::Idle(timeout.min(TIMEOUT_MAX)), ..self.clone() }
    }

    /// Returns a clone that reads certified keyspaces from its node alone. Such reads need no quorum, and can miss
    /// committed transactions. In a session they still include the session's own writes.
    #[must_use]
    pub fn with_stale_reads(&self) -> Self {
        Self { has_stale_reads: true, ..self.clone() }
    }

    /// Returns a clone that sends increments and edits of documents without an idempotency key. They cost less, but
    /// one whose response is lost ends as [`Error::OutcomeUnknown`].
    #[must_use]
    pub fn with_plain_increments(&self) -> Self {
        Self { keyed: Keyed::None, ..self.clone() }
    }

    /// Returns a client that uses only this node, over a separate connection, and never fails over.
    ///
    /// The address does not have to be in the profile. If `self` is a session, the new client is part of that session.
    /// [`Client::conflicts`] still fetches missing values from other members.
    #[must_use]
    pub fn only(&self, node: &NodeAddress) -> Self {
        Self { nodes: Arc::new(Nodes::new(self.nodes.dialler().clone(), [node.clone()], 0)), ..self.clone() }
    }

    /// Starts a session, which guarantees read-your-writes and monotonic reads on any node.
    pub fn session(&self) -> Session {
        Session::new(self, Arc::default())
    }

    /// Resumes a session from its [`Session::token`], which may come from another process.
    ///
    /// # Errors
    /// [`TokenError`] if the bytes are not a session token.
    pub fn resume(&self, token: &[u8]) -> Result<Session, TokenError> {
        Ok(Session::new(self, Arc::new(Seen::resumed(token)?)))
    }

    /// The server id of the node that the client is connected to.
    #[doc(hidden)]
    pub fn connected_server_id(&self) -> Option<u32> {
        self.nodes.current_link()?.1.server_id()
    }

    /// The name of the cluster in this client's certificate.
    pub fn cluster(&self) -> &str {
        self.nodes.dialler().credentials.identity().cluster().as_str()
    }

    /// The SHA-256 fingerprint of the CA that issued the certificate with which this client was created, as 64
    /// hexadecimal digits.
    pub fn authority_sha256(&self) -> &str {
        self.nodes.dialler().credentials.authority_sha256()
    }

    /// Statistics of the current connection since it was opened, or `None` if there is no QUIC connection.
    pub fn connection_stats(&self) -> Option<ConnectionStats> {
        self.nodes.current_link()?.1.connection().map(Connection::stats)
    }

    /// Closes all connections, including those of clones and sessions, and notifies the nodes. Requests in flight fail.
    ///
    /// Without this call, the connections close when the last clone is dropped. If the process exits first, the nodes
    /// close them after their idle timeout. For the client of an embedded node, this does nothing.
    pub async fn close(&self) {
        self.nodes.dialler().close().await;
    }

    pub(crate) fn new(nodes: Nodes, timeout: Timeout) -> Self {
        Self {
            nodes: Arc::new(nodes),
            timeout,
            seen: None,
            concern: None,
            keyed: Keyed::Increments,
            has_stale_reads: false,
            reported: None,
        }
    }

    /// This client if it is a session, and otherwise a new session: for an operation of several calls.
    pub(crate) fn in_session(&self) -> Self {
        Self { seen: Some(self.seen.clone().unwrap_or_default()), ..self.clone() }
    }

    pub(crate) fn within(self, seen: Arc<Seen>) -> Self {
        Self { seen: Some(seen), ..self }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("nodes", &self.nodes).field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

// All extractors take the response by value.
#[allow(clippy::needless_pass_by_value)]
pub(crate) fn done(response: Response) -> Option<()> {
    matches!(response, Response::Done).then_some(())
}
