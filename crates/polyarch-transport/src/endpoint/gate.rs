//! The admission of incoming connections.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::shares::{ConnectionPermit, Holder, LINKS_PER_NODE_MAX, Share, Shares, network_of};
use super::{ADMITTED, peer_details};
use crate::certificate::CertificateDetails;
use crate::config::TransportConfig;
use crate::connection::{CloseCode, Connection, canonical};
use crate::identity::Identity;
use crate::liveness::{self, Flaps};
use crate::placement::PlacementName;
use crate::reloadable::ReloadableCredentials;
use crate::revocation::{KeyFingerprint, RevokedDial};
use crate::tls::{self, Alpn, PeerRefusal, RELEASE_MIN};

const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// A client dials its next node after 300 ms.
const SLOW_ADMISSION: Duration = Duration::from_secs(1);
const PLACEMENT_BYTES_MAX: usize = 63;

/// Whether a node admits connections to a placement. Each text is sent to the dialler.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Holding {
    /// The node serves the placement.
    Open,
    /// The node may serve it later.
    Closed(String),
    /// The node does not hold it.
    NotHeld(String),
}

type HoldingOf = Box<dyn Fn(&PlacementName) -> Holding + Send + Sync>;

/// The limits and counters of incoming connections.
pub(super) struct Gate {
    pub(super) credentials: ReloadableCredentials,
    config: TransportConfig,
    pub(super) pending: AtomicUsize,
    pending_of: Shares<IpAddr>,
    pub(super) connections: Arc<Semaphore>,
    connections_of: Shares<Holder>,
    links_of: Shares<Holder>,
    pub(super) counters: Counters,
    pub(super) admits_clients: AtomicBool,
    pub(super) holding: OnceLock<HoldingOf>,
    pub(super) is_slow: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    pub(super) revoked_dials: Mutex<BTreeMap<KeyFingerprint, RevokedDial>>,
    log: LogLimiter,
    flaps: Flaps,
}

#[derive(Default)]
pub(super) struct Counters {
    pub(super) accepted: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) timed_out: AtomicU64,
    pub(super) turned_away: AtomicU64,
    pub(super) retried: AtomicU64,
    pub(super) connected: AtomicU64,
    pub(super) connects_failed: AtomicU64,
}

impl Gate {
    pub(super) fn new(credentials: ReloadableCredentials, config: &TransportConfig) -> Self {
        Self {
            credentials,
            config: config.clone(),
            pending: AtomicUsize::new(0),
            pending_of: Shares::new(config.pending_handshakes_per_address_max),
            connections: Arc::new(Semaphore::new(config.connections_max)),
            connections_of: Shares::new(config.connections_per_identity_max),
            links_of: Shares::new(LINKS_PER_NODE_MAX),
            counters: Counters::default(),
            admits_clients: AtomicBool::new(true),
            holding: OnceLock::new(),
            is_slow: OnceLock::new(),
            revoked_dials: Mutex::default(),
            log: LogLimiter::default(),
            flaps: Flaps::default(),
        }
    }

    /// Decides by a caller's address alone whether its handshake starts. Otherwise sends a Retry or a rejection.
    fn triage(self: &Arc<Self>, incoming: quinn::Incoming) -> Option<(quinn::Incoming, Pending)> {
        let pending = self.pending.load(Ordering::Relaxed);
        if pending >= self.config.pending_handshakes_before_retry && !incoming.remote_address_validated() {
            self.counters.retried.fetch_add(1, Ordering::Relaxed);
            // Fails only for an address that is validated.
            let _ = incoming.retry();
            return None;
        }
        let share = self.pending_of.take(network_of(incoming.remote_address()));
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

    /// Runs one handshake, and counts its outcome.
    async fn handshake(&self, incoming: quinn::Incoming, server: quinn::ServerConfig) -> Option<Connection> {
        let address = incoming.remote_address();
        match timeout(self.config.handshake_timeout(), self.admit(incoming, server)).await {
            Ok(Ok(connection)) => {
                self.counters.accepted.fetch_add(1, Ordering::Relaxed);
                Some(connection)
            }
            // Clients try each node of their profile.
            Ok(Err(Refusal::Placement(_))) => None,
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
        let quinn = self.verify_caller(incoming, server).await?;
        let refuse = |code: CloseCode, refusal: Refusal| {
            quinn.close(code.into(), refusal.to_string().as_bytes());
            refusal
        };
        let (identity, certificate, protocol) = peer_details(&quinn, &self.credentials.current())
            .map_err(|refusal| refuse(CloseCode::NOT_ACCEPTABLE, refusal.into()))?;
        if protocol.alpn == Alpn::Peer && !identity.is_node() {
            let refusal = PeerRefusal::NotANode { found: identity };
            return Err(refuse(CloseCode::NOT_A_NODE, refusal.into()));
        }
        if !protocol.is_supported() {
            return Err(refuse(CloseCode::NOT_ACCEPTABLE, Refusal::TooOld { identity }));
        }
        if protocol.alpn == Alpn::Client && !self.admits_clients.load(Ordering::Relaxed) {
            // With this code, clients of every release use another node.
            return Err(refuse(CloseCode::TOO_MANY_CONNECTIONS, Refusal::NotJoined));
        }
        let placement = if protocol.is_placed {
            let admitted = self.admit_placement(&quinn, protocol.alpn, &certificate).await;
            Some(admitted.map_err(|(code, refusal)| refuse(code, refusal))?)
        } else {
            None
        };
        let (share, max) = match protocol.alpn {
            Alpn::Peer => (self.links_of.take((identity.clone(), placement.clone())), LINKS_PER_NODE_MAX),
            Alpn::Client => {
                (self.connections_of.take((identity.clone(), None)), self.config.connections_per_identity_max)
            }
        };
        if share.is_none() {
            return Err(refuse(CloseCode::TOO_MANY_CONNECTIONS, Refusal::TooManyOfIdentity { identity, max }));
        }
        if protocol.alpn == Alpn::Client && self.connections.available_permits() <= self.config.kept_for_peers() {
            return Err(refuse(CloseCode::TOO_MANY_CONNECTIONS, Refusal::TooManyConnections));
        }
        let permit = Arc::clone(&self.connections)
            .try_acquire_owned()
            .map_err(|_| refuse(CloseCode::TOO_MANY_CONNECTIONS, Refusal::TooManyConnections))?;
        if protocol.alpn == Alpn::Peer {
            self.config.widen_for_peer(&quinn);
        } else if self.is_slow.get().is_some_and(|is_slow| is_slow()) {
            sleep(SLOW_ADMISSION.min(self.config.handshake_timeout() / 2)).await;
        }

        let mut stream = quinn.open_uni().await?;
        stream.write_all(ADMITTED).await.map_err(|_| Refusal::Gone)?;
        stream.finish().map_err(|_| Refusal::Gone)?;
        let permit = ConnectionPermit { _permit: permit, _share: share };
        Ok(self.watched(Connection::new(quinn, identity, certificate, protocol, placement, permit)))
    }

    /// Reads the name of the connection's placement, and checks that both ends may use it.
    async fn admit_placement(
        &self,
        quinn: &quinn::Connection,
        alpn: Alpn,
        dialler: &CertificateDetails,
    ) -> Result<PlacementName, (CloseCode, Refusal)> {
        let placement = read_placement(quinn).await.ok_or((CloseCode::NOT_ACCEPTABLE, Refusal::NoPlacement))?;
        if alpn == Alpn::Peer && !dialler.permits(&placement) {
            return Err((CloseCode::NOT_ACCEPTABLE, PeerRefusal::PlacementNotPermitted(placement).into()));
        }
        match self.holding.get().map(|holding| holding(&placement)) {
            Some(Holding::Open) => Ok(placement),
            Some(Holding::NotHeld(reason)) => Err((CloseCode::NOT_HELD, Refusal::Placement(reason))),
            // With this code, a client uses another node and retries.
            Some(Holding::Closed(reason)) => Err((CloseCode::TOO_MANY_CONNECTIONS, Refusal::Placement(reason))),
            None => Err((CloseCode::TOO_MANY_CONNECTIONS, Refusal::NotJoined)),
        }
    }

    /// Starts the watchdog of a new connection, which closes it when the peer is silent or the peer's key is revoked.
    pub(super) fn watched(&self, connection: Connection) -> Connection {
        let key = connection.certificate().key;
        let peer = connection.identity().clone();
        let configured = self.config.idle_timeout(connection.alpn());
        let liveness = liveness::watch(connection.downgrade(), peer, configured, self.flaps.clone());
        let watched = connection.downgrade();
        let credentials = self.credentials.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = liveness => {}
                () = credentials.revocation(key) => watched.upgrade().iter().for_each(close_revoked),
            }
        });
        connection
    }

    /// Verifies the caller's certificate. Each caller gets its own TLS settings, which record the reason for a
    /// rejection.
    async fn verify_caller(
        &self,
        incoming: quinn::Incoming,
        mut server: quinn::ServerConfig,
    ) -> Result<quinn::Connection, Refusal> {
        let address = canonical(incoming.remote_address());
        let rejection = Arc::new(tls::Rejection::default());
        let crypto =
            tls::server_config(&self.credentials.current(), self.credentials.revoked(), Arc::clone(&rejection));
        server.crypto = Arc::new(crypto.map_err(|cause| PeerRefusal::Unverified(cause.to_string()))?);
        let shaken = async { incoming.accept_with(Arc::new(server))?.await };
        let shaken = shaken.await;
        if let Some(&(server_id, key)) = rejection.revoked_node.get() {
            let mut dials = self.revoked_dials.lock().unwrap_or_else(PoisonError::into_inner);
            dials.insert(key, RevokedDial { server_id, key, address });
        }
        shaken.map_err(|error| match rejection.refusal.get() {
            Some(refusal) => refusal.clone().into(),
            None => error.into(),
        })
    }
}

async fn read_placement(quinn: &quinn::Connection) -> Option<PlacementName> {
    let name = quinn.accept_uni().await.ok()?.read_to_end(PLACEMENT_BYTES_MAX).await.ok()?;
    std::str::from_utf8(&name).ok()?.parse().ok()
}

fn close_revoked(connection: &Connection) {
    let peer = connection.identity();
    let address = connection.remote_address();
    tracing::warn!(%peer, %address, "closing a connection whose certificate is revoked");
    connection.close(CloseCode::NOT_ACCEPTABLE, &PeerRefusal::Revoked.to_string());
}

/// The reason that an incoming connection was not admitted, for the log.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("{0}")]
    Handshake(#[from] quinn::ConnectionError),
    #[error("{0}")]
    Peer(#[from] PeerRefusal),
    #[error("{identity} is too old for this node; upgrade it to release {RELEASE_MIN} or later")]
    TooOld { identity: Identity },
    #[error("too many connections")]
    TooManyConnections,
    #[error(
        "{identity} has reached the limit of {max} connections per identity{}",
        if identity.client_name().is_some() { "; raise `limits.client_connections_max` on the node" } else { "" }
    )]
    TooManyOfIdentity { identity: Identity, max: usize },
    #[error("this node is waiting to join its cluster")]
    NotJoined,
    #[error("the peer sent no valid name of a placement")]
    NoPlacement,
    #[error("{0}")]
    Placement(String),
    #[error("the peer disconnected before it was admitted")]
    Gone,
}

/// Counts a pending handshake until it is dropped.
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

/// Logs at most one rejection per second as a warning, so that unauthenticated clients cannot fill the disk.
#[derive(Default)]
struct LogLimiter {
    state: Mutex<(Option<Instant>, u64)>,
}

impl LogLimiter {
    fn refused(&self, address: SocketAddr, cause: &dyn fmt::Display) {
        let address = canonical(address);
        match self.pass(Instant::now()) {
            Some(0) => tracing::warn!(%address, %cause, "an incoming connection was not established"),
            Some(not_shown) => tracing::warn!(%address, %cause, not_shown, "incoming connections were not established"),
            None => tracing::debug!(%address, %cause, "an incoming connection was not established"),
        }
    }

    /// The number of warnings suppressed since the last one, or `None` if this one is suppressed too.
    fn pass(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (last, suppressed) = &mut *state;
        if last.is_some_and(|last| now.saturating_duration_since(last) < LOG_INTERVAL) {
            *suppressed += 1;
            return None;
        }
        *last = Some(now);
        Some(std::mem::take(suppressed))
    }
}

/// Accepts callers, and runs their handshakes concurrently.
pub(super) async fn run_acceptor(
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
                let server = server.clone();
                let accepted = accepted.clone();
                handshakes.spawn(async move {
                    if let Some(connection) = pending.gate.handshake(incoming, server).await {
                        // The connection counts as pending until it is queued. An error means that the endpoint is
                        // gone.
                        let _ = accepted.send(connection).await;
                    }
                });
            }
            Some(_) = handshakes.join_next() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_rejection_per_second_is_a_warning_and_the_rest_are_counted() {
        let gate = LogLimiter::default();
        let start = Instant::now();
        assert_eq!(gate.pass(start), Some(0));
        for _ in 0..5 {
            assert_eq!(gate.pass(start + LOG_INTERVAL / 2), None);
        }
        assert_eq!(gate.pass(start + LOG_INTERVAL), Some(5));
        assert_eq!(gate.pass(start + LOG_INTERVAL * 3), Some(0));
    }
}
