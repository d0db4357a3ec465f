//! An authenticated connection, its close reason and its statistics.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quinn::VarInt;

use crate::certificate::CertificateDetails;
use crate::endpoint::ConnectionPermit;
use crate::identity::Identity;
use crate::liveness;
use crate::placement::PlacementName;
use crate::stream::{FrameReader, FrameWriter};
use crate::tls::{Alpn, Protocol};

/// The peer's reason is only for display, and is truncated to this length.
const REASON_CHARS_MAX: usize = 256;

/// A connection to an authenticated peer. Cheap to clone; all clones share the connection.
///
/// When the last clone and the last stream are dropped, the connection is closed with [`CloseCode::NONE`].
#[derive(Clone)]
pub struct Connection {
    shared: Arc<Shared>,
}

struct Shared {
    quinn: quinn::Connection,
    identity: Identity,
    certificate: CertificateDetails,
    alpn: Alpn,
    version: u8,
    placement: Option<PlacementName>,
    /// Whether the watchdog closed it.
    has_timed_out: AtomicBool,
    is_silent: AtomicBool,
    /// A lower bound on its idle timeout, in milliseconds.
    idle_timeout_ms_min: AtomicU64,
    _permit: ConnectionPermit,
}

/// A handle that does not keep the connection open.
pub(crate) struct WeakConnection(Weak<Shared>);

impl WeakConnection {
    pub(crate) fn upgrade(&self) -> Option<Connection> {
        self.0.upgrade().map(|shared| Connection { shared })
    }
}

impl Connection {
    pub(crate) fn new(
        quinn: quinn::Connection,
        identity: Identity,
        certificate: CertificateDetails,
        Protocol { alpn, version, .. }: Protocol,
        placement: Option<PlacementName>,
        permit: ConnectionPermit,
    ) -> Self {
        let (has_timed_out, idle_timeout_ms_min) = (AtomicBool::new(false), AtomicU64::new(0));
        Self {
            shared: Arc::new(Shared {
                quinn,
                identity,
                certificate,
                alpn,
                version,
                placement,
                has_timed_out,
                is_silent: AtomicBool::new(false),
                idle_timeout_ms_min,
                _permit: permit,
            }),
        }
    }

    pub(crate) fn downgrade(&self) -> WeakConnection {
        WeakConnection(Arc::downgrade(&self.shared))
    }

    pub(crate) fn quinn(&self) -> &quinn::Connection {
        &self.shared.quinn
    }

    /// Closes the connection so that both sides see [`CloseReason::TimedOut`].
    pub(crate) fn time_out(&self) {
        self.shared.has_timed_out.store(true, Ordering::Release);
        self.close(CloseCode::TIMED_OUT, "timed out");
    }

    /// Replaces "closed here" with the timeout, if that was the cause.
    pub(crate) fn explain(&self, reason: impl Into<CloseReason>) -> CloseReason {
        match reason.into() {
            CloseReason::Local if self.shared.has_timed_out.load(Ordering::Acquire) => CloseReason::TimedOut,
            reason => reason,
        }
    }

    /// The peer's authenticated identity. On [`Alpn::Peer`] it is always a node.
    pub fn identity(&self) -> &Identity {
        &self.shared.identity
    }

    /// The peer's certificate.
    pub fn certificate(&self) -> &CertificateDetails {
        &self.shared.certificate
    }

    /// The service that the connection is for.
    pub fn alpn(&self) -> Alpn {
        self.shared.alpn
    }

    /// The placement that the connection belongs to, or `None` for the root. The certificate of each node permits it.
    pub fn placement(&self) -> Option<&PlacementName> {
        self.shared.placement.as_ref()
    }

    /// The protocol version: the newest that both sides support, one of [`Alpn::versions`].
    pub fn version(&self) -> u8 {
        self.shared.version
    }

    /// The address of the peer. It changes when the peer dialled and its NAT rebinds.
    pub fn remote_address(&self) -> SocketAddr {
        canonical(self.shared.quinn.remote_address())
    }

    /// Opens a bidirectional stream. Waits while the peer's stream limit is reached.
    ///
    /// The peer learns of it with the first flushed frame, not before.
    ///
    /// # Errors
    ///
    /// The close reason, if the connection is lost.
    pub async fn open_bi(&self) -> Result<(FrameWriter, FrameReader), CloseReason> {
        let (send, receive) = self.shared.quinn.open_bi().await.map_err(|error| self.explain(error))?;
        Ok((FrameWriter::new(send, self.clone()), FrameReader::new(receive, self.clone())))
    }

    /// The next bidirectional stream that the peer has opened. Cancel safe.
    ///
    /// # Errors
    ///
    /// The close reason, if the connection is lost.
    pub async fn accept_bi(&self) -> Result<(FrameWriter, FrameReader), CloseReason> {
        let (send, receive) = self.shared.quinn.accept_bi().await.map_err(|error| self.explain(error))?;
        Ok((FrameWriter::new(send, self.clone()), FrameReader::new(receive, self.clone())))
    }

    /// Opens a unidirectional stream to the peer. Waits while the peer's stream limit is reached.
    ///
    /// The peer learns of it with the first flushed frame, not before.
    ///
    /// # Errors
    ///
    /// The close reason, if the connection is lost.
    pub async fn open_uni(&self) -> Result<FrameWriter, CloseReason> {
        let send = self.shared.quinn.open_uni().await.map_err(|error| self.explain(error))?;
        Ok(FrameWriter::new(send, self.clone()))
    }

    /// The next stream from the peer. Cancel safe.
    ///
    /// # Errors
    ///
    /// The close reason, if the connection is lost.
    pub async fn accept_uni(&self) -> Result<FrameReader, CloseReason> {
        let receive = self.shared.quinn.accept_uni().await.map_err(|error| self.explain(error))?;
        Ok(FrameReader::new(receive, self.clone()))
    }

    /// Closes the connection immediately. The peer receives the code and up to a few hundred bytes of the reason. All
    /// streams end, and undelivered data may be lost; [`FrameWriter::delivered`] waits for its delivery.
    pub fn close(&self, code: CloseCode, reason: &str) {
        self.shared.quinn.close(code.into(), reason.as_bytes());
    }

    /// Waits until the connection ends, and returns the reason.
    pub async fn closed(&self) -> CloseReason {
        self.explain(self.shared.quinn.closed().await)
    }

    /// How the connection ended, or `None` while it is open.
    pub fn close_reason(&self) -> Option<CloseReason> {
        self.shared.quinn.close_reason().map(|error| self.explain(error))
    }

    /// Raises this side's idle timeout for this connection. More than a minute has no effect.
    pub fn extend_idle_timeout(&self, timeout: Duration) {
        self.shared.idle_timeout_ms_min.store(timeout.as_millis() as u64, Ordering::Relaxed);
    }

    pub(crate) fn idle_timeout_min(&self) -> Duration {
        Duration::from_millis(self.shared.idle_timeout_ms_min.load(Ordering::Relaxed))
    }

    /// Whether nothing has been received for so long that only a doubled or [raised](Self::extend_idle_timeout) timeout
    /// keeps the connection open. It can still recover.
    pub fn is_silent(&self) -> bool {
        self.shared.is_silent.load(Ordering::Relaxed)
    }

    pub(crate) fn set_silent(&self, is_silent: bool) {
        self.shared.is_silent.store(is_silent, Ordering::Relaxed);
    }

    /// The current estimate of the round-trip time, queueing included.
    pub fn round_trip(&self) -> Duration {
        self.shared.quinn.rtt()
    }

    /// The longest that a short message is expected to take on this path, retransmissions included: 20 round trips, at
    /// most a minute. Add it to a timeout that was chosen for a LAN.
    pub fn delay_max(&self) -> Duration {
        liveness::delay_max(self.round_trip())
    }

    /// How much stream data was transferred, on all streams. Keep-alives and acknowledgements do not count.
    pub fn stream_frames(&self) -> StreamFrames {
        let stats = self.shared.quinn.stats();
        StreamFrames {
            sent: stats.frame_tx.stream.saturating_sub(stats.path.lost_packets),
            received: stats.frame_rx.stream,
        }
    }

    /// Statistics since the connection was opened.
    pub fn stats(&self) -> ConnectionStats {
        let stats = self.shared.quinn.stats();
        // The headers of IP and UDP.
        let header_bytes = if self.remote_address().is_ipv4() { 28 } else { 48 };
        ConnectionStats {
            bytes_sent: stats.udp_tx.bytes + header_bytes * stats.udp_tx.datagrams,
            bytes_received: stats.udp_rx.bytes + header_bytes * stats.udp_rx.datagrams,
            datagrams_sent: stats.udp_tx.datagrams,
            datagrams_received: stats.udp_rx.datagrams,
            packets_sent: stats.path.sent_packets,
            packets_lost: stats.path.lost_packets,
            round_trip_time: stats.path.rtt,
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("identity", &self.shared.identity)
            .field("alpn", &self.shared.alpn)
            .field("version", &self.shared.version)
            .field("remote_address", &self.remote_address())
            .finish_non_exhaustive()
    }
}

/// Counts of QUIC STREAM frames, each at most a packet. They show progress within a long message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamFrames {
    /// Frames that were sent and are not known to be lost. It can decrease.
    pub sent: u64,
    /// Frames that were received.
    pub received: u64,
}

/// Statistics of one connection since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionStats {
    /// Bytes sent, including retransmissions and IP and UDP headers.
    pub bytes_sent: u64,
    /// Bytes received, including retransmissions and IP and UDP headers.
    pub bytes_received: u64,
    /// UDP datagrams sent.
    pub datagrams_sent: u64,
    /// UDP datagrams received.
    pub datagrams_received: u64,
    /// QUIC packets sent; a datagram may hold several during the handshake.
    pub packets_sent: u64,
    /// QUIC packets that were declared lost and whose content was sent again.
    pub packets_lost: u64,
    /// The current estimate of the round-trip time.
    pub round_trip_time: Duration,
}

/// The reason code for closing a connection or stream. The application protocol chooses it.
///
/// Codes from `0x7000_0000` to `0x7000_00ff` belong to this crate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CloseCode(u64);

impl CloseCode {
    /// No particular reason. A peer also sees this when a connection or stream was dropped.
    pub const NONE: Self = Self(0);
    /// Rejected by the accepting side: a client certificate cannot open a peer link.
    pub const NOT_A_NODE: Self = Self(0x7000_0001);
    /// Rejected by the accepting side: it has reached its connection limit. Retry later, or use another node.
    pub const TOO_MANY_CONNECTIONS: Self = Self(0x7000_0002);
    /// Rejected by the accepting side: the certificate or the service was found unacceptable after the handshake.
    pub const NOT_ACCEPTABLE: Self = Self(0x7000_0003);
    /// Nothing was received for the idle timeout.
    const TIMED_OUT: Self = Self(0x7000_0004);
    /// Rejected by the accepting side: it does not hold the placement.
    pub const NOT_HELD: Self = Self(0x7000_0005);

    /// A code of the application protocol.
    pub const fn new(code: u32) -> Self {
        Self(code as u64)
    }

    /// The number. A peer may send up to 62 bits of it.
    pub const fn as_u64(self) -> u64 {
        self.0
    }

    pub(crate) fn is_refusal(self) -> bool {
        [Self::NOT_A_NODE, Self::TOO_MANY_CONNECTIONS, Self::NOT_ACCEPTABLE, Self::NOT_HELD].contains(&self)
    }
}

impl fmt::Display for CloseCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "code {}", self.0)
    }
}

impl From<VarInt> for CloseCode {
    fn from(code: VarInt) -> Self {
        Self(code.into_inner())
    }
}

impl From<CloseCode> for VarInt {
    fn from(code: CloseCode) -> Self {
        VarInt::from_u64(code.0).expect("a code comes from a u32 or from a VarInt")
    }
}

/// How a connection ended. Flushed data that is not known to be delivered may or may not have arrived.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CloseReason {
    /// The peer's application closed it.
    #[error("closed by the peer, {code}: {reason:?}")]
    ByPeer {
        /// The application protocol's reason code.
        code: CloseCode,
        /// The peer's message, shortened and without control characters. For display only.
        reason: String,
    },
    /// It was closed here.
    #[error("closed locally")]
    Local,
    /// Nothing was received for the idle timeout: the peer or the network is down.
    #[error("timed out")]
    TimedOut,
    /// The peer does not know the connection any more.
    #[error("reset: the peer has restarted, or has timed the connection out")]
    Reset,
    /// The peer's QUIC or TLS layer ended it, not its application.
    #[error("aborted by the peer's transport, error {error:#x}: {reason:?}")]
    AbortedByPeer {
        /// The error code of RFC 9000, section 20.1.
        error: u64,
        /// The peer's message, shortened and without control characters. For display only.
        reason: String,
    },
    /// The peer violated QUIC or TLS, or uses another version, and this side closed the connection.
    #[error("protocol error: {detail}")]
    Protocol {
        /// What was wrong.
        detail: String,
    },
}

impl From<quinn::ConnectionError> for CloseReason {
    fn from(error: quinn::ConnectionError) -> Self {
        use quinn::ConnectionError as E;
        match error {
            E::ApplicationClosed(close) if CloseCode::from(close.error_code) == CloseCode::TIMED_OUT => Self::TimedOut,
            E::ApplicationClosed(close) => {
                Self::ByPeer { code: close.error_code.into(), reason: printable(&close.reason) }
            }
            E::ConnectionClosed(close) => {
                Self::AbortedByPeer { error: close.error_code.into(), reason: printable(&close.reason) }
            }
            E::LocallyClosed => Self::Local,
            E::TimedOut => Self::TimedOut,
            E::Reset => Self::Reset,
            error @ (E::VersionMismatch | E::TransportError(_) | E::CidsExhausted) => {
                Self::Protocol { detail: printable(error.to_string().as_bytes()) }
            }
        }
    }
}

/// An IPv4 peer of a socket that serves both families appears as `::ffff:a.b.c.d`; callers expect `a.b.c.d`.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::from((ip, address.port())),
        IpAddr::V6(_) => address,
    }
}

/// A peer's text, made safe for a log line.
fn printable(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    text.chars().map(|c| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c }).take(REASON_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peers_text_cannot_forge_a_log_line() {
        assert_eq!(printable(b"bye\r\n2026 ERROR"), "bye\u{fffd}\u{fffd}2026 ERROR");
        assert_eq!(printable(&[0xff; 4]), "\u{fffd}".repeat(4));
        assert_eq!(printable(&[b'a'; 1000]).len(), REASON_CHARS_MAX);
    }

    #[test]
    fn addresses_of_a_dual_stack_socket_look_as_expected() {
        assert_eq!(canonical("[::ffff:10.0.0.1]:7".parse().unwrap()), "10.0.0.1:7".parse().unwrap());
        assert_eq!(canonical("[::1]:7".parse().unwrap()), "[::1]:7".parse().unwrap());
    }
}
