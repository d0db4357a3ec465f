//! An endpoint: one UDP socket from which connections are opened and on which they are accepted.
//!
//! # Admission
//!
//! In TLS 1.3 a client finishes its handshake before the server has checked the client's certificate. The dialling side
//! would therefore learn of a rejection only later, as a lost connection. Instead, the accepting side verifies
//! everything, opens the first unidirectional stream, writes the byte `1` and ends the stream. Otherwise it closes the
//! connection with a [`CloseCode`] of rejection. [`Endpoint::connect`] waits for either. This costs half a round trip
//! for each connection, and both sides know the reason for every rejection.
//!
//! The dialler of a placement first sends its name, on its own first unidirectional stream. Each side then checks that the
//! certificate of the other permits the placement, unless that is a client.
//!
//! # Unauthenticated clients
//!
//! Anyone can send packets to the socket, so the work before admission is limited in number
//! ([`pending_handshakes_max`](TransportConfig::pending_handshakes_max)) and time
//! ([`handshake_timeout_ms`](TransportConfig::handshake_timeout_ms)). Each handshake runs in its own task, and
//! [`Endpoint::accept`] sees only finished ones. When many are pending, callers must first prove their address with
//! QUIC's Retry, which keeps no state here. Addresses then cannot be spoofed, and each gets only a share of the pending
//! handshakes ([`pending_handshakes_per_address_max`](TransportConfig::pending_handshakes_per_address_max)).

mod error;
mod gate;
mod shares;
mod socket;

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;

use quinn::crypto::rustls::HandshakeData;
use rustls::pki_types::CertificateDer;
use socket2::Socket;
use tokio::sync::{Mutex as AsyncMutex, OwnedSemaphorePermit, mpsc};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::certificate::CertificateDetails;
use crate::config::TransportConfig;
use crate::congestion::CongestionControl;
use crate::connection::{CloseCode, Connection};
use crate::credentials::Credentials;
use crate::identity::Identity;
use crate::liveness;
use crate::placement::PlacementName;
use crate::reloadable::ReloadableCredentials;
use crate::revocation::RevokedDial;
use crate::tls::{self, Alpn, Expect, PeerRefusal, Protocol, RELEASE_MIN};
pub use error::{BindError, ConnectError};
use error::{CERTIFICATE_REVOKED, TLS_ALERT, connect_error};
pub use gate::Holding;
use gate::{Gate, run_acceptor};
pub(crate) use shares::ConnectionPermit;
use socket::{SocketBuffers, open_socket};

/// What the accepting side writes on its first stream.
const ADMITTED: &[u8] = &[1];

/// Identities are in certificates, so this name is unused and is not sent.
const SERVER_NAME: &str = "polyarch";

/// Admitted connections that wait for [`Endpoint::accept`]. Beyond it they count as pending handshakes.
const ACCEPT_QUEUE: usize = 16;

/// The bytes that are buffered for a caller before the first response. A first flight has two packets.
const UNANSWERED_BYTES_MAX: u64 = 16 * 1024;

/// One UDP socket for outgoing and, on a node, incoming connections. Cheap to clone.
///
/// When the last clone is dropped, no more connections are accepted, but open ones continue. [`close`](Self::close)
/// ends them all and notifies the peers.
#[derive(Clone)]
pub struct Endpoint {
    shared: Arc<Shared>,
    /// The placement that this handle dials.
    placement: Option<PlacementName>,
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
    /// Opens a node's endpoint, which accepts peers and clients on `listen` and dials from that address.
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
        let transport = config.to_quinn(congestion)?;
        let peer_transport = config.to_quinn_for_peers(congestion)?;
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
            placement: None,
        })
    }

    /// Admits only peers from now on, for a node that has no cluster yet. Clients are rejected before they can send a
    /// request, so that no write has an unknown outcome.
    pub fn turn_away_clients(&self) {
        self.shared.gate.admits_clients.store(false, Ordering::Relaxed);
    }

    /// A handle to the same socket whose outgoing connections belong to a placement, or with `None` to the root.
    #[must_use]
    pub fn for_placement(&self, placement: Option<PlacementName>) -> Self {
        Self { shared: Arc::clone(&self.shared), placement }
    }

    /// The placement of this handle's outgoing connections.
    pub fn placement(&self) -> Option<&PlacementName> {
        self.placement.as_ref()
    }

    /// Sets the function that decides whether a connection to a placement is admitted. Only the first call has an effect.
    /// Until then, all such connections receive a retry request.
    pub fn admit_placements(&self, holding: impl Fn(&PlacementName) -> Holding + Send + Sync + 'static) {
        let _ = self.shared.gate.holding.set(Box::new(holding));
    }

    /// Sets the function that decides whether clients are admitted a second late, so that they prefer their other nodes.
    /// Only the first call has an effect.
    pub fn delay_clients_while(&self, is_slow: impl Fn() -> bool + Send + Sync + 'static) {
        let _ = self.shared.gate.is_slow.set(Box::new(is_slow));
    }

    /// The nodes that have dialled with a revoked key since the last call, once for each key.
    pub fn take_revoked_dials(&self) -> Vec<RevokedDial> {
        let mut dials = self.shared.gate.revoked_dials.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *dials).into_values().collect()
    }

    /// The identity of this endpoint.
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
    /// The error of the operating system, which a working socket does not return.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.shared.quinn.local_addr()
    }

    /// The next incoming connection, authenticated and admitted, or `None` once the endpoint is closed or if it only
    /// dials. Cancel safe.
    ///
    /// No caller can block this. Connections that are not accepted count against the limit of pending handshakes.
    pub async fn accept(&self) -> Option<Connection> {
        self.shared.accepted.lock().await.recv().await
    }

    /// Opens a connection. On success, both sides are authenticated and the peer has admitted this endpoint.
    ///
    /// Times out after [`handshake_timeout_ms`](TransportConfig::handshake_timeout_ms). Dropping the future cancels the
    /// attempt immediately.
    ///
    /// # Errors
    ///
    /// [`ConnectError`] states which side rejected the other, and why.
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
        let is_placed = self.placement.is_some();
        let crypto =
            tls::client_config(&current, self.credentials().revoked(), expect, alpn, is_placed, Arc::clone(&refusal))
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
        let admitted = timeout(after, await_admission(&quinn, self.placement())).await;
        let admitted = admitted.map_err(|_| ConnectError::TimedOut { address, after })?;
        admitted.map_err(|error| error.map_or_else(|| ConnectError::NoAdmission, failed)).inspect_err(|error| {
            // The handshake has authenticated the sender of this alert.
            if let ConnectError::CertificateRefused { alert, .. } = error
                && TLS_ALERT + u64::from(*alert) == CERTIFICATE_REVOKED
            {
                self.credentials().note_rejected(current.key_fingerprint());
            }
        })?;
        let rejected = |refusal| ConnectError::Peer { address, refusal };
        let (identity, certificate, protocol) = peer_details(&quinn, &self.shared.credentials).map_err(rejected)?;
        if protocol.alpn != alpn || protocol.is_placed != is_placed {
            return Err(ConnectError::Alpn { address, alpn });
        }
        if !protocol.is_supported() {
            let reason = format!("this node is too old; upgrade it to release {RELEASE_MIN} or later");
            quinn.close(CloseCode::NOT_ACCEPTABLE.into(), reason.as_bytes());
            return Err(ConnectError::TooOld { address, identity });
        }
        if let Some(placement) = self.placement().filter(|placement| !certificate.permits(placement)) {
            return Err(rejected(PeerRefusal::PlacementNotPermitted(placement.clone())));
        }
        let permit = ConnectionPermit { _permit: permit, _share: None };
        let connection = Connection::new(quinn, identity, certificate, protocol, self.placement.clone(), permit);
        Ok(self.shared.gate.watched(connection))
    }

    /// Closes all connections with a reason, and waits until the peers have it, at most
    /// [`close_timeout_ms`](TransportConfig::close_timeout_ms). [`accept`](Self::accept) then returns the already
    /// admitted connections, closed, and finally `None`.
    pub async fn close(&self, code: CloseCode, reason: &str) {
        self.shared.quinn.close(code.into(), reason.as_bytes());
        let limit = Duration::from_millis(self.shared.config.close_timeout_ms);
        // Peers that do not respond notice the close by their idle timeout.
        if timeout(limit, self.shared.quinn.wait_idle()).await.is_err() && self.shared.acceptor.is_some() {
            // After an error, the port is free when the connections have ended.
            let _ = self.release_port();
        }
    }

    /// Moves the endpoint to another address.
    ///
    /// # Errors
    /// If the address cannot be bound. The endpoint then keeps its socket.
    pub fn rebind(&self, address: SocketAddr) -> io::Result<()> {
        self.shared.quinn.rebind(open_socket(address, &self.shared.config)?.into())
    }

    /// Frees the port soon, even if connections or handles remain. One that its peer aborted during the handshake can
    /// remain for over 30 s.
    ///
    /// # Errors
    /// If no other socket can be opened.
    pub fn release_port(&self) -> io::Result<()> {
        let any_port = SocketAddr::new(self.local_address()?.ip(), 0);
        // The host may have lost that address.
        let bind =
            || std::net::UdpSocket::bind(any_port).or_else(|_| std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)));
        // quinn also keeps the previous socket.
        (0..2).try_for_each(|_| self.shared.quinn.rebind(bind()?))
    }

    /// Statistics since the endpoint was opened.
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

/// The statistics of an endpoint. Counts are since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointStats {
    /// Authenticated connections now, in both directions.
    pub connections_open: usize,
    /// Incoming connections now that are not admitted yet.
    pub handshakes_pending: usize,
    /// Incoming connections that were admitted.
    pub accepted: u64,
    /// Incoming connections that failed, or were rejected for their certificate, their service or a connection limit.
    pub refused: u64,
    /// Incoming connections whose handshake timed out.
    pub timed_out: u64,
    /// Incoming connections that were rejected because too many handshakes were pending.
    pub turned_away: u64,
    /// Incoming connections that had to prove their address first.
    pub retried: u64,
    /// Outgoing connections that were opened.
    pub connected: u64,
    /// Outgoing connections that failed.
    pub connects_failed: u64,
    /// The socket's receive buffer in bytes, as the system reports it. Linux reports twice the granted size.
    pub socket_receive_buffer_bytes: usize,
    /// The socket's send buffer in bytes, as the system reports it.
    pub socket_send_buffer_bytes: usize,
}

/// The peer's identity and certificate, and the agreed protocol, once the handshake has verified its certificate.
fn peer_details(
    quinn: &quinn::Connection,
    credentials: &Credentials,
) -> Result<(Identity, CertificateDetails, Protocol), PeerRefusal> {
    let certificates = quinn.peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    let certificate = certificates.as_ref().and_then(|certificates| certificates.first());
    let certificate = certificate.ok_or_else(|| PeerRefusal::Unverified("the peer sent no certificate".to_owned()))?;
    let identity = tls::check_member(certificate, credentials.identity().cluster())?;

    let data = quinn.handshake_data().and_then(|any| any.downcast::<HandshakeData>().ok());
    let agreed = data.and_then(|data| data.protocol).and_then(|protocol| Protocol::parse(&protocol));
    let agreed = agreed.ok_or_else(|| PeerRefusal::Unverified("no application protocol was negotiated".to_owned()))?;
    Ok((identity, CertificateDetails::from_der(certificate)?, agreed))
}

/// Waits until the accepting side confirms the admission. Returns `Err(None)` if it sends anything else.
async fn await_admission(
    quinn: &quinn::Connection,
    placement: Option<&PlacementName>,
) -> Result<(), Option<quinn::ConnectionError>> {
    if let Some(placement) = placement {
        let mut stream = quinn.open_uni().await.map_err(Some)?;
        stream.write_all(placement.as_str().as_bytes()).await.map_err(|_| quinn.close_reason())?;
        stream.finish().map_err(|_| quinn.close_reason())?;
    }
    let mut stream = quinn.accept_uni().await.map_err(Some)?;
    match stream.read_to_end(ADMITTED.len()).await {
        Ok(bytes) if bytes == ADMITTED => Ok(()),
        Err(quinn::ReadToEndError::Read(quinn::ReadError::ConnectionLost(cause))) => Err(Some(cause)),
        _ => Err(None),
    }
}
