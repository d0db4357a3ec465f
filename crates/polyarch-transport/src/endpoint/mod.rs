//! An endpoint: one UDP socket from which connections are opened and on which they are accepted.
//!
//! # Admission
//!
//! In TLS 1.3 a client is done before the server has looked at its certificate. So a dialler whose handshake is complete
//! does not know yet whether it is welcome, and would learn it at some later moment as a lost connection. Therefore the
//! accepting side, once it has verified everything, opens the first unidirectional stream, writes the one byte `1` and
//! ends it; otherwise it closes the connection with a [`CloseCode`] of refusal. [`Endpoint::connect`] waits for either.
//! It costs one more half round trip, once a connection, and every refusal has its reason on both sides.
//!
//! # Strangers
//!
//! Anyone can send packets to the socket, so whatever happens before admission is bounded in number
//! ([`pending_handshakes_max`](TransportConfig::pending_handshakes_max)) and time
//! ([`handshake_timeout_ms`](TransportConfig::handshake_timeout_ms)). Handshakes run side by side, each in its own task;
//! [`Endpoint::accept`] sees only the finished ones. When many are pending, callers must prove their address first
//! (QUIC's Retry), which keeps no state here. So an address is one's own, and each has only a part of the places
//! ([`pending_handshakes_per_address_max`](TransportConfig::pending_handshakes_per_address_max)).

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use quinn::crypto::rustls::HandshakeData;
use rustls::pki_types::CertificateDer;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::{Mutex as AsyncMutex, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::config::{ConfigError, TransportConfig};
use crate::congestion::CongestionControl;
use crate::connection::{CloseCode, CloseReason, Connection, canonical};
use crate::credentials::Credentials;
use crate::identity::Identity;
use crate::liveness::{self, Flaps};
use crate::reloadable::ReloadableCredentials;
use crate::revocation::KeyFingerprint;
use crate::tls::{self, Alpn, Expect, PeerRefusal};

/// What the accepting side writes on its first stream.
const ADMITTED: &[u8] = &[1];

/// Identities are in certificates, so the name in the handshake means nothing. It is not even sent.
const SERVER_NAME: &str = "polyarch";

/// Admitted connections that wait for [`Endpoint::accept`]. Beyond it they count as pending handshakes.
const ACCEPT_QUEUE: usize = 16;

/// Bytes that are kept of a caller who was not yet answered at all. A first flight is two packets.
const UNANSWERED_BYTES_MAX: u64 = 16 * 1024;

/// RFC 9000, section 20.1.
const CONNECTION_REFUSED: u64 = 2;

/// RFC 9001, section 4.8: a TLS alert is this plus the alert's number.
const TLS_ALERT: u64 = 0x100;

const CERTIFICATE_REVOKED: u64 = TLS_ALERT + 44;

const NO_APPLICATION_PROTOCOL: u64 = TLS_ALERT + 120;

/// RFC 8446, section 6.2: bad, unsupported, revoked, expired, unknown, of an unknown authority, access denied, badly
/// signed (what an authority of the same name with another key looks like), required.
const CERTIFICATE_ALERTS: [u64; 9] = [
    TLS_ALERT + 42,
    TLS_ALERT + 43,
    TLS_ALERT + 44,
    TLS_ALERT + 45,
    TLS_ALERT + 46,
    TLS_ALERT + 48,
    TLS_ALERT + 49,
    TLS_ALERT + 51,
    TLS_ALERT + 116,
];

const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// One UDP socket for outgoing and, on a node, incoming connections. Cheap to clone.
///
/// When the last clone is dropped no more connections are accepted; those that are open live on. To end them all, and
/// let the peers know, [`close`](Self::close) it.
#[derive(Clone)]
pub struct Endpoint {
    shared: Arc<Shared>,
}

struct Shared {
    quinn: quinn::Endpoint,
    /// The credentials at the start. A reload never changes their identity.
    credentials: Credentials,
    config: TransportConfig,
    transport: Arc<quinn::TransportConfig>,
    peer_transport: Arc<quinn::TransportConfig>,
    gate: Arc<Gate>,
    accepted: AsyncMutex<mpsc::Receiver<Connection>>,
    acceptor: Option<AbortHandle>,
    socket_buffers: SocketBuffers,
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(acceptor) = &self.acceptor {
            acceptor.abort();
        }
    }
}

impl Endpoint {
    /// Opens a node's endpoint: it accepts connections on `listen`, peers' and clients', and dials from there.
    ///
    /// An IPv6 wildcard address serves IPv4 too. An IPv4 address cannot dial IPv6 ones, and a loopback address reaches
    /// nothing but this machine. Port 0 lets the system choose.
    ///
    /// # Errors
    ///
    /// [`BindError`]; nothing is left open. Also when called outside of a tokio runtime.
    pub fn bind(credentials: Credentials, listen: SocketAddr, config: TransportConfig) -> Result<Self, BindError> {
        Self::bind_with(credentials, listen, config, CongestionControl::default())
    }

    /// [`bind`](Self::bind) with a chosen congestion controller, and credentials that may be reloadable.
    ///
    /// # Errors
    ///
    /// As [`bind`](Self::bind).
    pub fn bind_with(
        credentials: impl Into<ReloadableCredentials>,
        listen: SocketAddr,
        config: TransportConfig,
        congestion: CongestionControl,
    ) -> Result<Self, BindError> {
        let reloadable = credentials.into();
        let credentials = reloadable.current();
        if !credentials.identity().is_node() {
            return Err(BindError::NotANode { identity: credentials.identity().clone() });
        }
        config.check()?;
        let crypto = tls::server_config(&credentials, reloadable.revoked(), Arc::default())
            .map_err(|cause| BindError::Tls(cause.to_string()))?;
        let mut server = quinn::ServerConfig::with_crypto(Arc::new(crypto));
        server
            .transport_config(config.to_quinn_for_accepted(congestion)?)
            .migration(true)
            .max_incoming(config.pending_handshakes_max)
            .incoming_buffer_size(UNANSWERED_BYTES_MAX)
            .incoming_buffer_size_total(UNANSWERED_BYTES_MAX.saturating_mul(config.pending_handshakes_max as u64));
        let socket = open_socket(listen, &config).map_err(|cause| BindError::Socket { address: listen, cause })?;
        Self::start(reloadable, config, congestion, socket, Some(server))
    }

    /// Opens an endpoint that only dials, from a port that the system chooses, over IPv6 and IPv4 as far as the system
    /// has them.
    ///
    /// # Errors
    ///
    /// [`BindError`]; nothing is left open. Also when called outside of a tokio runtime.
    pub fn client(credentials: Credentials, config: TransportConfig) -> Result<Self, BindError> {
        Self::client_with(credentials, config, CongestionControl::default())
    }

    /// [`client`](Self::client) with a chosen congestion controller, and credentials that may be reloadable.
    ///
    /// # Errors
    ///
    /// As [`client`](Self::client).
    pub fn client_with(
        credentials: impl Into<ReloadableCredentials>,
        config: TransportConfig,
        congestion: CongestionControl,
    ) -> Result<Self, BindError> {
        config.check()?;
        let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
        let any_v4 = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let socket = open_socket(any, &config)
            .or_else(|_| open_socket(any_v4, &config))
            .map_err(|cause| BindError::Socket { address: any_v4, cause })?;
        Self::start(credentials.into(), config, congestion, socket, None)
    }

    fn start(
        reloadable: ReloadableCredentials,
        config: TransportConfig,
        congestion: CongestionControl,
        socket: Socket,
        server: Option<quinn::ServerConfig>,
    ) -> Result<Self, BindError> {
        let runtime = tokio::runtime::Handle::try_current().map_err(|_| BindError::NoRuntime)?;
        let (transport, peer_transport) = (config.to_quinn(congestion)?, config.to_quinn_for_peers(congestion)?);
        let credentials = reloadable.current();
        // Many processes may share a client's key, and each restarts on a new port.
        let endpoint_config = match server {
            Some(_) => credentials.reset_key().endpoint_config(),
            None => quinn::EndpointConfig::default(),
        };
        let socket_buffers = SocketBuffers::of(&socket);
        socket_buffers.report(&config);
        let quinn = quinn::Endpoint::new(endpoint_config, server.clone(), socket.into(), Arc::new(quinn::TokioRuntime))
            .map_err(BindError::Start)?;

        let gate = Arc::new(Gate::new(reloadable, &config));
        let (sender, accepted) = mpsc::channel(ACCEPT_QUEUE);
        let acceptor = server
            .map(|server| runtime.spawn(run_acceptor(quinn.clone(), Arc::clone(&gate), server, sender)).abort_handle());
        Ok(Self {
            shared: Arc::new(Shared {
                quinn,
                credentials,
                config,
                transport,
                peer_transport,
                gate,
                accepted: AsyncMutex::new(accepted),
                acceptor,
                socket_buffers,
            }),
        })
    }

    /// Who one is oneself on this endpoint.
    pub fn identity(&self) -> &Identity {
        self.shared.credentials.identity()
    }

    /// The credentials that new handshakes use.
    pub fn credentials(&self) -> &ReloadableCredentials {
        &self.shared.gate.credentials
    }

    /// [`Credentials::authority_sha256`] of the credentials with which the endpoint was opened.
    pub fn authority_sha256(&self) -> &str {
        self.shared.credentials.authority_sha256()
    }

    /// The address of the socket, with the port that the system chose.
    ///
    /// # Errors
    ///
    /// What the system says; not on a socket that works.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.shared.quinn.local_addr()
    }

    /// The next incoming connection, authenticated and admitted, or `None` once the endpoint is closed or if it only
    /// dials. Cancel safe.
    ///
    /// Nobody who connects, or pretends to, can hold it up. Connections that are not taken from here are held back at
    /// the limit of pending handshakes.
    pub async fn accept(&self) -> Option<Connection> {
        self.shared.accepted.lock().await.recv().await
    }

    /// Opens a connection: both sides are authenticated, and the other has admitted us.
    ///
    /// Gives up after [`handshake_timeout_ms`](TransportConfig::handshake_timeout_ms). Dropping the future gives up at
    /// once.
    ///
    /// # Errors
    ///
    /// [`ConnectError`] says who refused whom, and why.
    pub async fn connect(&self, address: SocketAddr, expect: Expect, alpn: Alpn) -> Result<Connection, ConnectError> {
        if alpn == Alpn::Peer && !self.identity().is_node() {
            return Err(ConnectError::NotANode { identity: self.identity().clone() });
        }
        let Ok(permit) = Arc::clone(&self.shared.gate.connections).try_acquire_owned() else {
            return Err(ConnectError::TooManyConnections { max: self.shared.config.connections_max });
        };
        let result = self.dial(address, expect, alpn, permit).await;
        let counters = &self.shared.gate.counters;
        let counter = if result.is_ok() { &counters.connected } else { &counters.connects_failed };
        counter.fetch_add(1, Ordering::Relaxed);
        result
    }

    async fn dial(
        &self,
        address: SocketAddr,
        expect: Expect,
        alpn: Alpn,
        permit: OwnedSemaphorePermit,
    ) -> Result<Connection, ConnectError> {
        let refusal = Arc::new(OnceLock::new());
        let current = self.credentials().current();
        let crypto = tls::client_config(&current, self.credentials().revoked(), expect, alpn, Arc::clone(&refusal))
            .map_err(|cause| ConnectError::Tls(cause.to_string()))?;
        let mut config = quinn::ClientConfig::new(Arc::new(crypto));
        config.transport_config(Arc::clone(match alpn {
            Alpn::Peer => &self.shared.peer_transport,
            Alpn::Client => &self.shared.transport,
        }));
        config.token_store(Arc::new(quinn::NoneTokenStore));

        let failed = |error| connect_error(address, alpn, error, refusal.get());
        let connecting = self.shared.quinn.connect_with(config, address, SERVER_NAME).map_err(|cause| match cause {
            quinn::ConnectError::EndpointStopping => ConnectError::EndpointClosed,
            cause => ConnectError::Address { address, detail: cause.to_string() },
        })?;
        let after = self.shared.config.handshake_timeout();
        let connected = timeout(after, connecting).await.map_err(|_| ConnectError::TimedOut { address, after })?;
        let quinn = connected.map_err(failed)?;
        let after = after.max(liveness::delay_max(quinn.rtt()));
        let admitted = timeout(after, await_admission(&quinn)).await;
        let admitted = admitted.map_err(|_| ConnectError::TimedOut { address, after })?;
        admitted.map_err(|error| error.map_or_else(|| ConnectError::NoAdmission, failed)).inspect_err(|error| {
            // The handshake has authenticated the sender of this alert.
            if let ConnectError::CertificateRefused { alert, .. } = error
                && TLS_ALERT + u64::from(*alert) == CERTIFICATE_REVOKED
            {
                self.credentials().note_rejected(current.key_fingerprint());
            }
        })?;
        let (identity, key, agreed) = introduction(&quinn, &self.shared.credentials)
            .map_err(|refusal| ConnectError::Peer { address, refusal })?;
        if agreed.0 != alpn {
            return Err(ConnectError::Alpn { address, alpn });
        }
        Ok(self
            .shared
            .gate
            .watched(Connection::new(quinn, identity, agreed, Place { _permit: permit, _share: None }), key))
    }

    /// Closes all connections, tells the peers why, and waits until they know, at most
    /// [`close_timeout_ms`](TransportConfig::close_timeout_ms). [`accept`](Self::accept) gives what was admitted
    /// before, closed, and then `None`.
    pub async fn close(&self, code: CloseCode, reason: &str) {
        self.shared.quinn.close(code.into(), reason.as_bytes());
        let limit = Duration::from_millis(self.shared.config.close_timeout_ms);
        // Peers that did not answer find out by their idle time-out.
        let _ = timeout(limit, self.shared.quinn.wait_idle()).await;
    }

    /// Figures since the endpoint was opened.
    pub fn stats(&self) -> EndpointStats {
        let gate = &self.shared.gate;
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        EndpointStats {
            connections_open: self.shared.config.connections_max - gate.connections.available_permits(),
            handshakes_pending: gate.pending.load(Ordering::Relaxed),
            accepted: count(&gate.counters.accepted),
            refused: count(&gate.counters.refused),
            timed_out: count(&gate.counters.timed_out),
            turned_away: count(&gate.counters.turned_away),
            retried: count(&gate.counters.retried),
            connected: count(&gate.counters.connected),
            connects_failed: count(&gate.counters.connects_failed),
            socket_receive_buffer_bytes: self.shared.socket_buffers.receive,
            socket_send_buffer_bytes: self.shared.socket_buffers.send,
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint")
            .field("identity", self.identity())
            .field("local_address", &self.local_address().ok())
            .finish_non_exhaustive()
    }
}

/// Figures of an endpoint. Counts are since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointStats {
    /// Authenticated connections now, in both directions.
    pub connections_open: usize,
    /// Incoming connections now that are not admitted yet.
    pub handshakes_pending: usize,
    /// Incoming connections that were admitted.
    pub accepted: u64,
    /// Incoming connections that failed, or were refused for their certificate, service or number.
    pub refused: u64,
    /// Incoming connections that were not done in time.
    pub timed_out: u64,
    /// Incoming connections that were told to come back later: too many were pending.
    pub turned_away: u64,
    /// Incoming connections that had to prove their address first.
    pub retried: u64,
    /// Outgoing connections that were opened.
    pub connected: u64,
    /// Outgoing connections that failed.
    pub connects_failed: u64,
    /// The socket's receive buffer as the system reports it (Linux: twice of what was granted). Bytes.
    pub socket_receive_buffer_bytes: usize,
    /// The socket's send buffer as the system reports it. Bytes.
    pub socket_send_buffer_bytes: usize,
}

/// The reason that an endpoint could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// Only a node accepts connections. Use a node certificate, or [`Endpoint::client`].
    #[error("{identity} is not a node; only a node accepts connections")]
    NotANode {
        /// The certificate's identity.
        identity: Identity,
    },
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The address is in use, not local, or not permitted.
    #[error("cannot use the address {address}: {cause}")]
    Socket {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        cause: io::Error,
    },
    /// The endpoint cannot be started on the socket.
    #[error("cannot start on the socket: {0}")]
    Start(#[source] io::Error),
    /// The credentials are not usable for TLS.
    #[error("cannot set up TLS: {0}")]
    Tls(String),
    /// The caller is not inside a tokio runtime with I/O and time enabled.
    #[error("must be called inside a tokio runtime")]
    NoRuntime,
}

/// Why a connection was not opened. Nothing is left open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// Nobody answered, or not to the end. Is the peer up, is UDP let through? Try again later.
    #[error("{address} did not respond within {after:?}")]
    TimedOut {
        /// The address that was dialled.
        address: SocketAddr,
        /// How long was waited.
        after: Duration,
    },
    /// The peer was found and is not who it should be; it was refused here.
    #[error("rejected the peer at {address}: {refusal}")]
    Peer {
        /// The address that was dialled.
        address: SocketAddr,
        /// Why.
        refusal: PeerRefusal,
    },
    /// The peer knows who we are and refused us.
    #[error("{address} rejected this connection, {code}: {reason:?}")]
    Refused {
        /// The address that was dialled.
        address: SocketAddr,
        /// [`CloseCode::NOT_A_NODE`], [`CloseCode::TOO_MANY_CONNECTIONS`] or [`CloseCode::NOT_ACCEPTABLE`].
        code: CloseCode,
        /// The peer's words. For people only.
        reason: String,
    },
    /// The peer does not accept our certificate. Its log says more.
    #[error("{address} does not accept our certificate, TLS alert {alert}: {reason:?}")]
    CertificateRefused {
        /// The address that was dialled.
        address: SocketAddr,
        /// The TLS alert of RFC 8446, section 6.2.
        alert: u8,
        /// The peer's words. For people only.
        reason: String,
    },
    /// The peer does not serve this, or not in this version. Compare the versions of the two programs.
    #[error("{address} does not support {alpn}")]
    Alpn {
        /// The address that was dialled.
        address: SocketAddr,
        /// What was asked for.
        alpn: Alpn,
    },
    /// The peer has too many handshakes under way, or is stopping. Try again later.
    #[error("{address} is busy or stopping")]
    Busy {
        /// The address that was dialled.
        address: SocketAddr,
    },
    /// The peer completed the handshake and then did not say that we are welcome in the way it should.
    #[error("the peer sent an invalid connection confirmation")]
    NoAdmission,
    /// The connection was lost in the handshake.
    #[error("the connection to {address} was lost: {reason}")]
    Lost {
        /// The address that was dialled.
        address: SocketAddr,
        /// How.
        reason: CloseReason,
    },
    /// The address cannot be dialled from this socket: port 0, or IPv6 from an IPv4 socket.
    #[error("cannot connect to {address}: {detail}")]
    Address {
        /// The address that was dialled.
        address: SocketAddr,
        /// What is wrong with it.
        detail: String,
    },
    /// A client asked for a peer link. The other side would refuse it.
    #[error("{identity} is not a node; only a node opens a peer link")]
    NotANode {
        /// Whose certificate it is.
        identity: Identity,
    },
    /// This endpoint has as many connections as its settings allow.
    #[error("the limit of {max} connections is reached")]
    TooManyConnections {
        /// The limit.
        max: usize,
    },
    /// The endpoint is closed.
    #[error("the endpoint is closed")]
    EndpointClosed,
    /// The credentials are not usable for TLS.
    #[error("cannot set up TLS: {0}")]
    Tls(String),
}

/// What incoming connections have to pass, and the counts of it.
struct Gate {
    credentials: ReloadableCredentials,
    config: TransportConfig,
    pending: AtomicUsize,
    pending_of: Shares<IpAddr>,
    connections: Arc<Semaphore>,
    connections_of: Shares<Identity>,
    counters: Counters,
    log: LogGate,
    flaps: Flaps,
}

#[derive(Default)]
struct Counters {
    accepted: AtomicU64,
    refused: AtomicU64,
    timed_out: AtomicU64,
    turned_away: AtomicU64,
    retried: AtomicU64,
    connected: AtomicU64,
    connects_failed: AtomicU64,
}

impl Gate {
    fn new(credentials: ReloadableCredentials, config: &TransportConfig) -> Self {
        Self {
            credentials,
            config: config.clone(),
            pending: AtomicUsize::new(0),
            pending_of: Shares::new(config.pending_handshakes_per_address_max),
            connections: Arc::new(Semaphore::new(config.connections_max)),
            connections_of: Shares::new(config.connections_per_identity_max),
            counters: Counters::default(),
            log: LogGate::default(),
            flaps: Flaps::default(),
        }
    }

    /// Decides about a caller of whom nothing but the address is known. Gives it a place, or answers it.
    fn triage(self: &Arc<Self>, incoming: quinn::Incoming) -> Option<(quinn::Incoming, Pending)> {
        let pending = self.pending.load(Ordering::Relaxed);
        if pending >= self.config.pending_handshakes_before_retry && !incoming.remote_address_validated() {
            self.counters.retried.fetch_add(1, Ordering::Relaxed);
            // Fails only for an address that is validated.
            let _ = incoming.retry();
            return None;
        }
        let share = self.pending_of.take(place_of(incoming.remote_address()));
        let reason = match share {
            _ if pending >= self.config.pending_handshakes_max => "too many pending handshakes",
            None => "too many pending handshakes from its address",
            Some(share) => return Some((incoming, Pending::new(self, share))),
        };
        self.counters.turned_away.fetch_add(1, Ordering::Relaxed);
        self.log.refused(incoming.remote_address(), &reason);
        incoming.refuse();
        None
    }

    /// Runs one handshake to its end, whatever that is.
    async fn handshake(&self, incoming: quinn::Incoming, server: quinn::ServerConfig) -> Option<Connection> {
        let address = incoming.remote_address();
        match timeout(self.config.handshake_timeout(), self.admit(incoming, server)).await {
            Ok(Ok(connection)) => {
                self.counters.accepted.fetch_add(1, Ordering::Relaxed);
                Some(connection)
            }
            Ok(Err(refusal)) => {
                self.counters.refused.fetch_add(1, Ordering::Relaxed);
                self.log.refused(address, &refusal);
                None
            }
            Err(_) => {
                self.counters.timed_out.fetch_add(1, Ordering::Relaxed);
                self.log.refused(address, &"the handshake timed out");
                None
            }
        }
    }

    async fn admit(&self, incoming: quinn::Incoming, server: quinn::ServerConfig) -> Result<Connection, Refusal> {
        let quinn = self.shake_hands(incoming, server).await?;
        let refuse = |code: CloseCode, refusal: Refusal| {
            quinn.close(code.into(), refusal.to_string().as_bytes());
            refusal
        };
        let (identity, key, agreed) = introduction(&quinn, &self.credentials.current())
            .map_err(|refusal| refuse(CloseCode::NOT_ACCEPTABLE, refusal.into()))?;
        if agreed.0 == Alpn::Peer && !identity.is_node() {
            let refusal = PeerRefusal::NotANode { found: identity };
            return Err(refuse(CloseCode::NOT_A_NODE, refusal.into()));
        }
        let share = match agreed.0 {
            // A member that was restarted, and a twin, come while their older connections are still there.
            Alpn::Peer => None,
            Alpn::Client => Some(self.connections_of.take(identity.clone()).ok_or_else(|| {
                let max = self.config.connections_per_identity_max;
                refuse(CloseCode::TOO_MANY_CONNECTIONS, Refusal::TooManyOfOne { identity: identity.clone(), max })
            })?),
        };
        if agreed.0 == Alpn::Client && self.connections.available_permits() <= self.config.kept_for_peers() {
            return Err(refuse(CloseCode::TOO_MANY_CONNECTIONS, Refusal::TooManyConnections));
        }
        let permit = Arc::clone(&self.connections)
            .try_acquire_owned()
            .map_err(|_| refuse(CloseCode::TOO_MANY_CONNECTIONS, Refusal::TooManyConnections))?;
        if agreed.0 == Alpn::Peer {
            self.config.widen_for_peer(&quinn);
        }

        let mut stream = quinn.open_uni().await?;
        stream.write_all(ADMITTED).await.map_err(|_| Refusal::Gone)?;
        stream.finish().map_err(|_| Refusal::Gone)?;
        Ok(self.watched(Connection::new(quinn, identity, agreed, Place { _permit: permit, _share: share }), key))
    }

    /// Starts the watchdog of a new connection, which closes it when the peer is silent or the peer's key is revoked.
    fn watched(&self, connection: Connection, key: KeyFingerprint) -> Connection {
        let (peer, configured) = (connection.identity().clone(), self.config.idle_timeout(connection.alpn()));
        let liveness = liveness::watch(connection.downgrade(), peer, configured, self.flaps.clone());
        let (watched, credentials) = (connection.downgrade(), self.credentials.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = liveness => {}
                () = credentials.revocation(key) => watched.upgrade().iter().for_each(close_revoked),
            }
        });
        connection
    }

    /// Verifies the caller's certificate. With settings of its own for each caller, which learn why it was refused.
    async fn shake_hands(
        &self,
        incoming: quinn::Incoming,
        mut server: quinn::ServerConfig,
    ) -> Result<quinn::Connection, Refusal> {
        let refusal = Arc::new(OnceLock::new());
        let crypto = tls::server_config(&self.credentials.current(), self.credentials.revoked(), Arc::clone(&refusal));
        server.crypto = Arc::new(crypto.map_err(|cause| PeerRefusal::Unverified(cause.to_string()))?);
        let shaken = async { incoming.accept_with(Arc::new(server))?.await };
        shaken.await.map_err(|error| match refusal.get() {
            Some(refusal) => refusal.clone().into(),
            None => error.into(),
        })
    }
}

fn close_revoked(connection: &Connection) {
    let (peer, address) = (connection.identity(), connection.remote_address());
    tracing::warn!(%peer, %address, "closing a connection whose certificate is revoked");
    connection.close(CloseCode::NOT_ACCEPTABLE, &PeerRefusal::Revoked.to_string());
}

/// From where a caller comes, as far as one caller has one such place: an IPv6 host has a whole network to choose from.
fn place_of(address: SocketAddr) -> IpAddr {
    match address.ip().to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}

/// Counts what each of many has of something of which each may have only so much.
struct Shares<K> {
    max: usize,
    taken: Arc<Mutex<HashMap<K, usize>>>,
}

impl<K: Clone + Eq + Hash> Shares<K> {
    fn new(max: usize) -> Self {
        Self { max, taken: Arc::default() }
    }

    /// One more, unless this one has its share.
    fn take(&self, key: K) -> Option<Share<K>> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let count = taken.entry(key.clone()).or_default();
        if *count >= self.max {
            return None;
        }
        *count += 1;
        Some(Share { key, taken: Arc::clone(&self.taken) })
    }
}

/// Given back when it is dropped.
struct Share<K: Eq + Hash> {
    key: K,
    taken: Arc<Mutex<HashMap<K, usize>>>,
}

impl<K: Eq + Hash> Drop for Share<K> {
    fn drop(&mut self) {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = taken.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                taken.remove(&self.key);
            }
        }
    }
}

/// What a connection counts against until its last handle is gone.
pub(crate) struct Place {
    _permit: OwnedSemaphorePermit,
    /// Only of those that were accepted.
    _share: Option<Share<Identity>>,
}

/// Why an incoming connection was not admitted. For the log.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("{0}")]
    Handshake(#[from] quinn::ConnectionError),
    #[error("{0}")]
    Peer(#[from] PeerRefusal),
    #[error("too many connections")]
    TooManyConnections,
    #[error("{identity} has reached the limit of {max} connections per identity")]
    TooManyOfOne { identity: Identity, max: usize },
    #[error("the peer disconnected before it was admitted")]
    Gone,
}

/// Counts a pending handshake for as long as it lives, however it ends.
struct Pending {
    gate: Arc<Gate>,
    _share: Share<IpAddr>,
}

impl Pending {
    fn new(gate: &Arc<Gate>, share: Share<IpAddr>) -> Self {
        gate.pending.fetch_add(1, Ordering::Relaxed);
        Self { gate: Arc::clone(gate), _share: share }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.gate.pending.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Lets one refusal a second into the log as a warning. Otherwise strangers write the log, and fill the disk.
#[derive(Default)]
struct LogGate {
    state: Mutex<(Option<Instant>, u64)>,
}

impl LogGate {
    fn refused(&self, address: SocketAddr, cause: &dyn fmt::Display) {
        let address = canonical(address);
        match self.pass(Instant::now()) {
            Some(0) => tracing::warn!(%address, %cause, "an incoming connection was not established"),
            Some(not_shown) => tracing::warn!(%address, %cause, not_shown, "incoming connections were not established"),
            None => tracing::debug!(%address, %cause, "an incoming connection was not established"),
        }
    }

    /// How many were held back since the last that passed, or `None` if this one is held back too.
    fn pass(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (last, held_back) = &mut *state;
        if last.is_some_and(|last| now.saturating_duration_since(last) < LOG_INTERVAL) {
            *held_back += 1;
            return None;
        }
        *last = Some(now);
        Some(std::mem::take(held_back))
    }
}

#[derive(Clone, Copy)]
struct SocketBuffers {
    receive: usize,
    send: usize,
}

impl SocketBuffers {
    fn of(socket: &Socket) -> Self {
        Self {
            receive: socket.recv_buffer_size().unwrap_or_default(),
            send: socket.send_buffer_size().unwrap_or_default(),
        }
    }

    fn report(self, config: &TransportConfig) {
        if self.receive.min(self.send) < config.socket_buffer_bytes {
            tracing::info!(
                asked_bytes = config.socket_buffer_bytes,
                receive_bytes = self.receive,
                send_bytes = self.send,
                "the socket buffers are smaller than requested, so bursts of packets may be lost (on Linux, raise \
                 net.core.rmem_max and net.core.wmem_max)"
            );
        }
    }
}

/// Takes callers as they come, and runs their handshakes side by side.
async fn run_acceptor(
    quinn: quinn::Endpoint,
    gate: Arc<Gate>,
    server: quinn::ServerConfig,
    accepted: mpsc::Sender<Connection>,
) {
    let mut handshakes = JoinSet::new();
    loop {
        tokio::select! {
            incoming = quinn.accept() => {
                let Some(incoming) = incoming else { return };
                let Some((incoming, pending)) = gate.triage(incoming) else { continue };
                let (server, accepted) = (server.clone(), accepted.clone());
                handshakes.spawn(async move {
                    if let Some(connection) = pending.gate.handshake(incoming, server).await {
                        // Still pending while nobody takes it. An error says that the endpoint is gone.
                        let _ = accepted.send(connection).await;
                    }
                });
            }
            Some(_) = handshakes.join_next() => {}
        }
    }
}

/// The peer's identity and key, and the agreed service and version, once the handshake has verified its certificate.
fn introduction(
    quinn: &quinn::Connection,
    credentials: &Credentials,
) -> Result<(Identity, KeyFingerprint, (Alpn, u8)), PeerRefusal> {
    let certificates = quinn.peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    let certificate = certificates.as_ref().and_then(|certificates| certificates.first());
    let certificate = certificate.ok_or_else(|| PeerRefusal::Unverified("the peer sent no certificate".to_owned()))?;
    let identity = tls::check_member(certificate, credentials.identity().cluster())?;

    let data = quinn.handshake_data().and_then(|any| any.downcast::<HandshakeData>().ok());
    let agreed = data.and_then(|data| data.protocol).and_then(|protocol| Alpn::parse(&protocol));
    let agreed = agreed.ok_or_else(|| PeerRefusal::Unverified("no application protocol was negotiated".to_owned()))?;
    Ok((identity, KeyFingerprint::of_certificate(certificate)?, agreed))
}

/// Waits until the accepting side says that we are welcome. `Err(None)`: it says something else.
async fn await_admission(quinn: &quinn::Connection) -> Result<(), Option<quinn::ConnectionError>> {
    let mut stream = quinn.accept_uni().await.map_err(Some)?;
    match stream.read_to_end(ADMITTED.len()).await {
        Ok(bytes) if bytes == ADMITTED => Ok(()),
        Err(quinn::ReadToEndError::Read(quinn::ReadError::ConnectionLost(cause))) => Err(Some(cause)),
        _ => Err(None),
    }
}

fn connect_error(
    address: SocketAddr,
    alpn: Alpn,
    error: quinn::ConnectionError,
    refusal: Option<&PeerRefusal>,
) -> ConnectError {
    if let Some(refusal) = refusal {
        return ConnectError::Peer { address, refusal: refusal.clone() };
    }
    let no_service = |code| u64::from(code) == NO_APPLICATION_PROTOCOL;
    match error {
        quinn::ConnectionError::TransportError(cause) if no_service(cause.code) => ConnectError::Alpn { address, alpn },
        error => match CloseReason::from(error) {
            CloseReason::ByPeer { code, reason } if code.is_refusal() => {
                ConnectError::Refused { address, code, reason }
            }
            CloseReason::AbortedByPeer { error: CONNECTION_REFUSED, .. } => ConnectError::Busy { address },
            CloseReason::AbortedByPeer { error: NO_APPLICATION_PROTOCOL, .. } => ConnectError::Alpn { address, alpn },
            CloseReason::AbortedByPeer { error, reason } if CERTIFICATE_ALERTS.contains(&error) => {
                let reason = if error == CERTIFICATE_REVOKED { PeerRefusal::Revoked.to_string() } else { reason };
                ConnectError::CertificateRefused { address, alert: (error - TLS_ALERT) as u8, reason }
            }
            reason => ConnectError::Lost { address, reason },
        },
    }
}

fn open_socket(address: SocketAddr, config: &TransportConfig) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        // Best effort: then it serves IPv6 alone.
        let _ = socket.set_only_v6(false);
    }
    // Best effort: the system caps it, and what it gave is in the statistics.
    let _ = socket.set_recv_buffer_size(config.socket_buffer_bytes);
    let _ = socket.set_send_buffer_size(config.socket_buffer_bytes);
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_its_share_and_gives_it_back() {
        let shares = Shares::new(2);
        let of_one = [shares.take(1), shares.take(1)];
        assert!(of_one.iter().all(Option::is_some) && shares.take(1).is_none() && shares.take(2).is_some());
        drop(of_one);
        assert!(shares.taken.lock().unwrap().is_empty());
    }

    #[test]
    fn a_caller_has_one_place_whatever_address_of_its_network_it_uses() {
        let place = |text: &str| place_of(text.parse().unwrap());
        assert_eq!(place("[2001:db8::1]:1"), place("[2001:db8::ffff:1]:2"));
        assert_ne!(place("[2001:db8::1]:1"), place("[2001:db8:0:1::1]:1"));
        assert_eq!(place("[::ffff:10.0.0.1]:1"), place("10.0.0.1:2"));
        assert_ne!(place("10.0.0.1:1"), place("10.0.0.2:1"));
    }

    #[test]
    fn one_refusal_a_second_is_a_warning_and_the_rest_is_counted() {
        let (gate, start) = (LogGate::default(), Instant::now());
        assert_eq!(gate.pass(start), Some(0));
        for _ in 0..5 {
            assert_eq!(gate.pass(start + LOG_INTERVAL / 2), None);
        }
        assert_eq!(gate.pass(start + LOG_INTERVAL), Some(5));
        assert_eq!(gate.pass(start + LOG_INTERVAL * 3), Some(0));
    }
}
