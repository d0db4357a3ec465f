//! Dialling several addresses in a staggered race, and the classification of failures.
//!
//! UDP does not report a refused connection: a peer that is down is silent, and the handshake times out. If addresses
//! were dialled in sequence, one dead address would use all of the caller's time. The addresses of a name, or several
//! interchangeable peers, are therefore dialled in a staggered race. When an attempt fails or does not respond quickly,
//! the next one starts too, and the first to respond wins (RFC 8305 does the same with a host's addresses).

use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::{UdpSocket, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::connection::{CloseCode, Connection};
use crate::endpoint::{ConnectError, Endpoint};
use crate::tls::PeerRefusal;
use crate::tls::{Alpn, Expect};

/// The delay before the next attempt starts. A handshake takes two to three round trips.
pub const DIAL_STAGGER: Duration = Duration::from_millis(300);

/// The most addresses of one name that are dialled.
pub const ADDRESSES_MAX: usize = 8;

impl Endpoint {
    /// Opens a connection to a host, `HOST:PORT`. A name is resolved again each time, and its first [`ADDRESSES_MAX`]
    /// addresses race.
    ///
    /// Each address has [`handshake_timeout_ms`](crate::TransportConfig::handshake_timeout_ms). Dropping the future
    /// cancels all attempts.
    ///
    /// # Errors
    ///
    /// [`DialError`]: the name has no address, or each address failed.
    pub async fn connect_host(&self, host: &str, expect: Expect, alpn: Alpn) -> Result<Connection, DialError> {
        let addresses: Vec<SocketAddr> = match lookup_host(host).await {
            Ok(addresses) => addresses.take(ADDRESSES_MAX).collect(),
            Err(cause) => return Err(DialError::Unresolved(cause.to_string())),
        };
        if addresses.is_empty() {
            return Err(DialError::Unresolved("it has no address".to_owned()));
        }
        let attempts = addresses.into_iter().map(|address| {
            let endpoint = self.clone();
            async move { endpoint.connect(address, expect, alpn).await }
        });
        first_success(attempts).await.map_err(DialError::Failed)
    }
}

/// Why no address of a host could be connected to. Nothing is left open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The host's name has no address, or could not be resolved.
    #[error("its name cannot be resolved: {0}")]
    Unresolved(String),
    /// The error of each address. There is at least one.
    #[error("{}", .0.iter().map(ConnectError::to_string).collect::<Vec<_>>().join(", "))]
    Failed(Vec<ConnectError>),
}

/// The reason that a connection failed, as far as the dialling side can determine it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// No usable response: the peer is down, unreachable or busy, or runs an incompatible version.
    NoAnswer,
    /// The peer's certificate was rejected: it is from another CA or cluster, is expired, or has no identity.
    NotTrusted,
    /// The peer rejected this side's certificate.
    Refused,
    /// The peer does not hold the placement.
    NotHeld,
}

impl ConnectError {
    /// The kind of failure.
    pub fn obstacle(&self) -> Obstacle {
        match self {
            Self::Peer { .. } => Obstacle::NotTrusted,
            Self::CertificateRefused { .. } => Obstacle::Refused,
            Self::NotHeld { .. } => Obstacle::NotHeld,
            Self::Refused { code, .. } if *code != CloseCode::TOO_MANY_CONNECTIONS => Obstacle::Refused,
            _ => Obstacle::NoAnswer,
        }
    }

    /// Whether a retry cannot succeed until certificates, versions or addresses change.
    pub fn is_lasting(&self) -> bool {
        matches!(
            self,
            Self::Alpn { .. }
                | Self::TooOld { .. }
                | Self::Address { .. }
                | Self::EndpointClosed
                | Self::Tls(_)
                | Self::Peer { .. }
                | Self::CertificateRefused { .. }
                | Self::NotHeld { .. }
        )
    }
}

impl DialError {
    /// The kind of failure that all addresses share, and otherwise `NoAnswer`.
    pub fn obstacle(&self) -> Obstacle {
        let Self::Failed(errors) = self else { return Obstacle::NoAnswer };
        let first = errors.first().map_or(Obstacle::NoAnswer, ConnectError::obstacle);
        match errors.iter().all(|error| error.obstacle() == first) {
            true => first,
            false => Obstacle::NoAnswer,
        }
    }

    /// What was wrong with a certificate, if that is known.
    pub fn certificate_fault(&self) -> Option<PeerRefusal> {
        let Self::Failed(errors) = self else { return None };
        errors.iter().find_map(ConnectError::certificate_fault)
    }

    /// Whether a retry cannot succeed at any of the addresses.
    pub fn is_lasting(&self) -> bool {
        matches!(self, Self::Failed(errors) if errors.iter().all(ConnectError::is_lasting))
    }
}

/// Runs attempts concurrently until one succeeds, which cancels the others. The next attempt begins when one has failed
/// or [`DIAL_STAGGER`] has passed.
///
/// # Errors
///
/// If all attempts fail, their errors in the order of failure. The list is empty if there were no attempts.
pub async fn first_success<T, E, A>(attempts: impl IntoIterator<Item = A>) -> Result<T, Vec<E>>
where
    T: Send + 'static,
    E: Send + 'static,
    A: Future<Output = Result<T, E>> + Send + 'static,
{
    let mut waiting = attempts.into_iter();
    let mut running = JoinSet::new();
    let mut errors = Vec::new();
    loop {
        if let Some(attempt) = waiting.next() {
            running.spawn(attempt);
        } else if running.is_empty() {
            return Err(errors);
        }
        match timeout(DIAL_STAGGER, running.join_next()).await {
            Ok(Some(Ok(Ok(won)))) => return Ok(won),
            Ok(Some(Ok(Err(error)))) => errors.push(error),
            // A panic counts as a failure without an error. After a timeout, the next attempt starts.
            Ok(Some(Err(_)) | None) | Err(_) => {}
        }
    }
}

/// Completes once all addresses of a host (`HOST:PORT`) have reported a closed port. Otherwise it never completes.
///
/// A dial cannot detect this: the system reports a closed port (ICMP) only to connected sockets, and an endpoint's
/// sockets are not connected. This function therefore sends one byte, which endpoints ignore, from its own socket. It
/// does not work where ICMP is filtered.
pub async fn nobody_listens(host: &str) {
    let Ok(addresses) = lookup_host(host).await else { return std::future::pending().await };
    let addresses: Vec<SocketAddr> = addresses.take(ADDRESSES_MAX).collect();
    if addresses.is_empty() {
        return std::future::pending().await;
    }
    for address in addresses {
        match probe_port(address).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
            _ => return std::future::pending().await,
        }
    }
}

/// Sends a byte, and waits for a response or an error.
async fn probe_port(address: SocketAddr) -> io::Result<()> {
    let any = match address.is_ipv4() {
        true => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        false => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(address).await?;
    socket.send(&[0]).await?;
    socket.recv(&mut [0]).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::PeerRefusal;

    fn address() -> SocketAddr {
        "127.0.0.1:7401".parse().unwrap()
    }

    #[tokio::test]
    async fn a_silent_attempt_does_not_hold_up_the_next() {
        let silent: std::pin::Pin<Box<dyn Future<Output = Result<u8, u8>> + Send>> = Box::pin(std::future::pending());
        assert_eq!(first_success(vec![silent, Box::pin(async { Ok(7) })]).await, Ok(7));
    }

    #[tokio::test]
    async fn all_failures_are_returned() {
        let attempts: Vec<_> = (0..3).map(|n| async move { Err::<(), _>(n) }).collect();
        let mut failures = first_success(attempts).await.unwrap_err();
        failures.sort_unstable();
        assert_eq!(failures, [0, 1, 2]);
    }

    #[test]
    fn an_obstacle_is_reported_only_if_all_addresses_share_it() {
        let not_trusted = || ConnectError::Peer { address: address(), refusal: PeerRefusal::OtherAuthority };
        let refused = ConnectError::CertificateRefused { address: address(), alert: 45, reason: String::new() };
        let busy = || ConnectError::Busy { address: address() };
        for (errors, obstacle, is_lasting) in [
            (vec![not_trusted(), not_trusted()], Obstacle::NotTrusted, true),
            (vec![refused], Obstacle::Refused, true),
            (vec![not_trusted(), busy()], Obstacle::NoAnswer, false),
            (vec![busy()], Obstacle::NoAnswer, false),
        ] {
            let error = DialError::Failed(errors);
            assert_eq!((error.obstacle(), error.is_lasting()), (obstacle, is_lasting), "{error}");
        }
        let full = CloseCode::TOO_MANY_CONNECTIONS;
        let full = ConnectError::Refused { address: address(), code: full, reason: String::new() };
        assert_eq!(full.obstacle(), Obstacle::NoAnswer, "there may be room a moment later");
    }

    #[tokio::test]
    async fn a_closed_port_is_distinguished_from_a_silent_one() {
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let silent_address = silent.local_addr().unwrap().to_string();
        let closed = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let closed_address = closed.local_addr().unwrap().to_string();
        drop(closed);
        tokio::select! {
            biased;
            () = nobody_listens(&silent_address) => panic!("somebody may listen there"),
            () = nobody_listens(&closed_address) => {}
        }
    }
}
