//! The errors of an endpoint.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use crate::config::ConfigError;
use crate::connection::{CloseCode, CloseReason};
use crate::identity::Identity;
use crate::tls::{Alpn, PeerRefusal, RELEASE_MIN};

/// RFC 9000, section 20.1.
const CONNECTION_REFUSED: u64 = 2;

/// RFC 9001, section 4.8: a TLS alert is this plus the alert's number.
pub(super) const TLS_ALERT: u64 = 0x100;

pub(super) const CERTIFICATE_REVOKED: u64 = TLS_ALERT + 44;

const NO_APPLICATION_PROTOCOL: u64 = TLS_ALERT + 120;

/// RFC 8446, section 6.2: bad, unsupported, revoked, expired, unknown, unknown CA, access denied, bad signature (the
/// result of a CA with the same name and another key), required.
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

/// The reason that an endpoint could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// Only a node accepts connections. Use a node certificate, or [`Endpoint::client`](crate::Endpoint::client).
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

/// The reason that a connection was not opened. Nothing is left open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The handshake did not finish in time. Check that the peer is running and that UDP is allowed, and retry.
    #[error("{address} did not respond within {after:?}")]
    TimedOut {
        /// The address that was dialled.
        address: SocketAddr,
        /// The timeout.
        after: Duration,
    },
    /// This endpoint rejected the peer's identity.
    #[error("rejected the peer at {address}: {refusal}")]
    Peer {
        /// The address that was dialled.
        address: SocketAddr,
        /// The reason.
        refusal: PeerRefusal,
    },
    /// The peer authenticated this endpoint and rejected it.
    #[error("{address} rejected this connection: {reason:?}")]
    Refused {
        /// The address that was dialled.
        address: SocketAddr,
        /// [`CloseCode::NOT_A_NODE`], [`CloseCode::TOO_MANY_CONNECTIONS`] or [`CloseCode::NOT_ACCEPTABLE`].
        code: CloseCode,
        /// The peer's explanation, for display only.
        reason: String,
    },
    /// The peer does not hold the placement.
    #[error("{address}: {reason}")]
    NotHeld {
        /// The address that was dialled.
        address: SocketAddr,
        /// The peer's explanation, with the addresses of the holders. For display only.
        reason: String,
    },
    /// The peer does not accept this endpoint's certificate. The peer's log has details.
    #[error("{address} does not accept our certificate, TLS alert {alert}: {reason:?}")]
    CertificateRefused {
        /// The address that was dialled.
        address: SocketAddr,
        /// The TLS alert of RFC 8446, section 6.2.
        alert: u8,
        /// The peer's explanation, for display only.
        reason: String,
    },
    /// The peer does not support this service or its version. Compare the versions of the two binaries.
    #[error("{address} does not support {alpn}")]
    Alpn {
        /// The address that was dialled.
        address: SocketAddr,
        /// The requested service.
        alpn: Alpn,
    },
    /// The peer runs a release that is no longer supported. Upgrade the peer.
    #[error("{identity} at {address} is too old; upgrade it to release {RELEASE_MIN} or later")]
    TooOld {
        /// The address that was dialled.
        address: SocketAddr,
        /// The peer.
        identity: Identity,
    },
    /// The peer has too many pending handshakes, or is stopping. Retry later.
    #[error("{address} is busy or stopping")]
    Busy {
        /// The address that was dialled.
        address: SocketAddr,
    },
    /// The peer completed the handshake, but did not confirm the admission correctly.
    #[error("the peer sent an invalid connection confirmation")]
    NoAdmission,
    /// The connection was lost in the handshake.
    #[error("the connection to {address} was lost: {reason}")]
    Lost {
        /// The address that was dialled.
        address: SocketAddr,
        /// The reason.
        reason: CloseReason,
    },
    /// The address cannot be dialled from this socket: port 0, or IPv6 from an IPv4 socket.
    #[error("cannot connect to {address}: {detail}")]
    Address {
        /// The address that was dialled.
        address: SocketAddr,
        /// The problem with the address.
        detail: String,
    },
    /// A client tried to open a peer link, which the other side would reject.
    #[error("{identity} is not a node; only a node opens a peer link")]
    NotANode {
        /// The certificate's identity.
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

pub(super) fn connect_error(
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
            CloseReason::ByPeer { code: CloseCode::NOT_HELD, reason } => ConnectError::NotHeld { address, reason },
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

impl ConnectError {
    pub(crate) fn certificate_fault(&self) -> Option<PeerRefusal> {
        match self {
            Self::Peer { refusal, .. } => Some(refusal.clone()),
            Self::CertificateRefused { alert, .. } if TLS_ALERT + u64::from(*alert) == CERTIFICATE_REVOKED => {
                Some(PeerRefusal::Revoked)
            }
            _ => None,
        }
    }
}
